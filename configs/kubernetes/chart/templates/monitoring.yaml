{{- with .Values.monitoring }}
{{- if .podMonitor }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {name: {{ $.Release.Name }}, labels: {{ toJson .labels }}}
spec:
  selector: {matchLabels: {app.kubernetes.io/instance: {{ $.Release.Name }}, app.kubernetes.io/part-of: tondo}}
  podMetricsEndpoints: [{port: metrics}, {port: haproxy}]
{{- end }}
{{- if .rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: {{ $.Release.Name }}, labels: {{ toJson .labels }}}
spec:
  {{- .rules | nindent 2 }}
{{- end }}
{{- end }}
