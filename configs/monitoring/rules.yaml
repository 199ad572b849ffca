# Alerts on the platform's metrics, for Prometheus. The platform's own alerts (drift, rollouts, error
# budgets of each deployment) come by webhook and need no Prometheus.

groups:
  - name: tondo
    rules:
      - record: tondo:failed_share:5m
        expr: >
          sum(rate(ray_tondo_requests_total{route=~"predict|infer|features", status=~"5.."}[5m]))
          / sum(rate(ray_tondo_requests_total{route=~"predict|infer|features"}[5m]))
      - record: tondo:failed_share:1h
        expr: >
          sum(rate(ray_tondo_requests_total{route=~"predict|infer|features", status=~"5.."}[1h]))
          / sum(rate(ray_tondo_requests_total{route=~"predict|infer|features"}[1h]))

      - alert: TondoRequestsFail
        # At 14.4 times the allowed share, the error budget of 30 days lasts two days.
        expr: tondo:failed_share:1h > 14.4 * 0.001 and tondo:failed_share:5m > 14.4 * 0.001
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests failed in the last hour"
          runbook: docs/troubleshooting.md#requests-fail

      - alert: TondoSilent
        expr: absent(ray_tondo_busy_share)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: No replica reports its load
          runbook: docs/troubleshooting.md#requests-fail

      - alert: TondoConstantAnswers
        expr: >
          sum(rate(ray_tondo_degraded_total{level="4"}[5m]))
          > 0.01 * sum(rate(ray_tondo_requests_total{route="predict"}[5m]))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: More than 1% of the answers are constants, because models or features are not there
          runbook: docs/troubleshooting.md#requests-fail

      - alert: TondoOverloaded
        expr: >
          sum(rate(ray_tondo_refused_total[5m]))
          > 0.05 * sum(rate(ray_tondo_requests_total{route=~"predict|infer|features"}[5m]))
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: More than 5% of the requests are refused under load
          runbook: docs/troubleshooting.md#requests-fail

      - alert: TondoModelDoesNotLoad
        # A replica's counter appears with its first failure, which increase() alone would miss.
        expr: >
          increase(ray_tondo_model_cache_total{event="failures"}[15m]) > 0
          or (
            ray_tondo_model_cache_total{event="failures"} > 0
            unless last_over_time(ray_tondo_model_cache_total{event="failures"}[1h] offset 15m)
          )
        labels: {severity: ticket}
        annotations:
          summary: A replica could not load a model
          runbook: docs/troubleshooting.md#a-new-version-is-not-served

      - alert: TondoStreamBehind
        expr: max by (stream, partition) (ray_tondo_stream_behind_seconds) > 300
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Stream {{ $labels.stream }}/{{ $labels.partition }} is {{ $value | humanizeDuration }} behind"
          runbook: docs/troubleshooting.md#a-stream-is-behind

      - alert: TondoControlLoopFails
        expr: increase(ray_tondo_reconcile_actions_total{action="Failure"}[15m]) > 20
        labels: {severity: ticket}
        annotations:
          summary: Actions of the control loop fail again and again
          runbook: docs/troubleshooting.md#the-control-plane-does-not-answer

      - alert: TondoLanguageModelsFail
        expr: >
          sum by (model) (rate(ray_tondo_llm_requests_total{outcome="failed"}[10m]))
          > 0.1 * sum by (model) (rate(ray_tondo_llm_requests_total[10m]))
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "More than 10% of the requests to {{ $labels.model }} fail"
          runbook: docs/gateway.md
