# Alerts on the platform's metrics, for Prometheus. The platform's own alerts (drift, rollouts, error
# budgets of each deployment) come by webhook and need no Prometheus.

groups:
  - name: tondo
    rules:
      # Ray exports a counter only once it is above zero, and increase() ignores the first sample.
      # So a series that is new in the window counts in full, unless Prometheus itself is as new.
      - record: tondo:requests:increase5m
        expr: >
          sum by (route, status) (
            (
              last_over_time(ray_tondo_requests_total[5m])
              unless last_over_time(ray_tondo_requests_total[1h] offset 5m)
              and on () up offset 5m
            )
            or increase(ray_tondo_requests_total[5m])
          )
      - record: tondo:requests:increase1h
        expr: >
          sum by (route, status) (
            (
              last_over_time(ray_tondo_requests_total[1h])
              unless last_over_time(ray_tondo_requests_total[1h] offset 1h)
              and on () up offset 1h
            )
            or increase(ray_tondo_requests_total[1h])
          )
      - record: tondo:degraded:increase5m
        expr: >
          sum by (level) (
            (
              last_over_time(ray_tondo_degraded_total[5m])
              unless last_over_time(ray_tondo_degraded_total[1h] offset 5m)
              and on () up offset 5m
            )
            or increase(ray_tondo_degraded_total[5m])
          )
      - record: tondo:refused:increase5m
        expr: >
          sum(
            (
              last_over_time(ray_tondo_refused_total[5m])
              unless last_over_time(ray_tondo_refused_total[1h] offset 5m)
              and on () up offset 5m
            )
            or increase(ray_tondo_refused_total[5m])
          )
      - record: tondo:reconcile_actions:increase15m
        expr: >
          sum by (action) (
            (
              last_over_time(ray_tondo_reconcile_actions_total[15m])
              unless last_over_time(ray_tondo_reconcile_actions_total[1h] offset 15m)
              and on () up offset 15m
            )
            or increase(ray_tondo_reconcile_actions_total[15m])
          )
      - record: tondo:llm_requests:increase10m
        expr: >
          sum by (model, outcome) (
            (
              last_over_time(ray_tondo_llm_requests_total[10m])
              unless last_over_time(ray_tondo_llm_requests_total[1h] offset 10m)
              and on () up offset 10m
            )
            or increase(ray_tondo_llm_requests_total[10m])
          )

      - record: tondo:failed_share:5m
        expr: >
          sum(tondo:requests:increase5m{route=~"predict|infer|features", status=~"5.."})
          / sum(tondo:requests:increase5m{route=~"predict|infer|features"})
      - record: tondo:failed_share:1h
        expr: >
          sum(tondo:requests:increase1h{route=~"predict|infer|features", status=~"5.."})
          / sum(tondo:requests:increase1h{route=~"predict|infer|features"})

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
          sum(tondo:degraded:increase5m{level="4"})
          > 0.01 * sum(tondo:requests:increase5m{route="predict"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: More than 1% of predictions use the constant fallback because models or features are unavailable
          runbook: docs/troubleshooting.md#requests-fail

      - alert: TondoOverloaded
        expr: >
          sum(tondo:refused:increase5m)
          > 0.05 * sum(tondo:requests:increase5m{route=~"predict|infer|features"})
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: More than 5% of requests are rejected because of overload
          runbook: docs/troubleshooting.md#requests-fail

      - alert: TondoModelDoesNotLoad
        # A replica's counter appears with its first failure, which increase() alone would miss.
        expr: >
          increase(ray_tondo_model_cache_total{event="failures"}[15m]) > 0
          or (
            last_over_time(ray_tondo_model_cache_total{event="failures"}[15m]) > 0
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
        expr: tondo:reconcile_actions:increase15m{action="Failure"} > 20
        labels: {severity: ticket}
        annotations:
          summary: Control loop actions are failing repeatedly
          runbook: docs/troubleshooting.md#the-control-plane-does-not-answer

      - alert: TondoLanguageModelsFail
        expr: >
          sum by (model) (tondo:llm_requests:increase10m{outcome="failed"})
          > 0.1 * sum by (model) (tondo:llm_requests:increase10m)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "More than 10% of the requests to {{ $labels.model }} fail"
          runbook: docs/reference/gateway.md#failover-and-errors
