# Outages as series, and the alerts that each must raise; run by tests/unit/app/monitoring/diagnostics/test_observing.py.

rule_files: [rules.yaml]
evaluation_interval: 1m

tests:
  - name: Nothing is wrong, although a few requests fail
    interval: 1m
    input_series:
      - {series: 'ray_tondo_requests_total{route="predict", status="200"}', values: 0+60000x120}
      - {series: 'ray_tondo_requests_total{route="predict", status="500"}', values: 0+60x120}
      - {series: 'ray_tondo_requests_total{route="other", status="500"}', values: 0+60000x120}
      - {series: 'ray_tondo_busy_share{WorkerId="a"}', values: 0.3x120}
      - {series: 'ray_tondo_stream_behind_seconds{stream="landings", partition="0"}', values: 20x120}
    alert_rule_test:
      - {eval_time: 2h, alertname: TondoRequestsFail, exp_alerts: []}
      - {eval_time: 2h, alertname: TondoSilent, exp_alerts: []}
      - {eval_time: 2h, alertname: TondoStreamBehind, exp_alerts: []}
      - {eval_time: 2h, alertname: TondoConstantAnswers, exp_alerts: []}
      - {eval_time: 2h, alertname: TondoOverloaded, exp_alerts: []}

  - name: One request in twenty fails
    interval: 1m
    input_series:
      - {series: 'ray_tondo_requests_total{route="predict", status="200"}', values: 0+950x120}
      - {series: 'ray_tondo_requests_total{route="predict", status="503"}', values: 0+50x120}
    alert_rule_test:
      - eval_time: 2h
        alertname: TondoRequestsFail
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: 5% of the requests failed in the last hour
              runbook: docs/troubleshooting.md#requests-fail

  - name: The online store is silent, so that constants are answered, and a stream stands still
    interval: 1m
    input_series:
      - {series: 'ray_tondo_requests_total{route="predict", status="200"}', values: 0+1000x30}
      - {series: 'ray_tondo_degraded_total{level="4"}', values: 0+500x30}
      - {series: 'ray_tondo_stream_behind_seconds{stream="landings", partition="0"}', values: 0+60x30}
    alert_rule_test:
      - {eval_time: 20m, alertname: TondoRequestsFail, exp_alerts: []}
      - eval_time: 20m
        alertname: TondoConstantAnswers
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: More than 1% of predictions use the constant fallback because models or features are unavailable
              runbook: docs/troubleshooting.md#requests-fail
      - eval_time: 20m
        alertname: TondoStreamBehind
        exp_alerts:
          - exp_labels: {severity: ticket, stream: landings, partition: "0"}
            exp_annotations:
              summary: Stream landings/0 is 20m 0s behind
              runbook: docs/troubleshooting.md#a-stream-is-behind

  - name: All replicas are gone
    interval: 1m
    input_series:
      - {series: 'ray_tondo_busy_share{WorkerId="a"}', values: 0.3x10 _x20}
    alert_rule_test:
      - eval_time: 30m
        alertname: TondoSilent
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: No replica reports its load
              runbook: docs/troubleshooting.md#requests-fail

  - name: A replica fails to load a model once, before its counter was ever scraped
    interval: 1m
    input_series:
      - {series: 'ray_tondo_model_cache_total{event="failures", WorkerId="a"}', values: _x20 1x60}
    alert_rule_test:
      - {eval_time: 15m, alertname: TondoModelDoesNotLoad, exp_alerts: []}
      - eval_time: 25m
        alertname: TondoModelDoesNotLoad
        exp_alerts:
          - exp_labels: {severity: ticket, event: failures, WorkerId: a}
            exp_annotations:
              summary: A replica could not load a model
              runbook: docs/troubleshooting.md#a-new-version-is-not-served
      - {eval_time: 40m, alertname: TondoModelDoesNotLoad, exp_alerts: []}

  - name: Every counter appears with a burst of failures, and its process ends soon after
    interval: 1m
    input_series:
      - {series: 'up{job="ray"}', values: 1x120}
      - {series: 'ray_tondo_requests_total{route="predict", status="200"}', values: 0+10x120}
      - {series: 'ray_tondo_requests_total{route="predict", status="500"}', values: _x90 600 stale}
      - {series: 'ray_tondo_reconcile_actions_total{action="Failure"}', values: _x90 25 stale}
      - {series: 'ray_tondo_model_cache_total{event="failures"}', values: _x90 1 stale}
      - {series: 'ray_tondo_degraded_total{level="4"}', values: _x90 7 stale}
      - {series: 'ray_tondo_refused_total{reason="Overloaded"}', values: _x90 80 stale}
      - {series: 'ray_tondo_llm_requests_total{model="m", outcome="failed"}', values: _x90 9 stale}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 92m
        exp_samples:
          - {labels: '{alertname="TondoConstantAnswers"}', value: 1}
          - {labels: '{alertname="TondoControlLoopFails"}', value: 1}
          - {labels: '{alertname="TondoLanguageModelsFail"}', value: 1}
          - {labels: '{alertname="TondoModelDoesNotLoad"}', value: 1}
          - {labels: '{alertname="TondoOverloaded"}', value: 1}
          - {labels: '{alertname="TondoRequestsFail"}', value: 1}
          - {labels: '{alertname="TondoSilent"}', value: 1}
      - expr: ALERTS{alertname!="TondoSilent"}
        eval_time: 110m
        exp_samples: []

  - name: A new Prometheus does not take old failures for recent ones
    interval: 1m
    input_series:
      - {series: 'up{job="ray"}', values: _x90 1x30}
      - {series: 'ray_tondo_requests_total{route="predict", status="200"}', values: _x90 1000+10x30}
      - {series: 'ray_tondo_requests_total{route="predict", status="500"}', values: _x90 600x30}
      - {series: 'ray_tondo_reconcile_actions_total{action="Failure"}', values: _x90 25x30}
    alert_rule_test:
      - {eval_time: 92m, alertname: TondoRequestsFail, exp_alerts: []}
      - {eval_time: 92m, alertname: TondoControlLoopFails, exp_alerts: []}
