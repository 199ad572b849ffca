{{- $release := .Release.Name }}
{{- $scheme := include "tondo.scheme" . }}
{{- $grpcPort := dig "serving" "grpc_port" 0 .Values.settings }}
{{- $pods := printf "app.kubernetes.io/instance: %s, app.kubernetes.io/part-of: tondo" $release }}
{{- $services := dict $release "serving" }}
{{- if dig "serving" "reserved_nodes" false .Values.settings }}
{{- $services = dict $release "serving" (printf "%s-tier-1" $release) "tier-1" }}
{{- end }}
{{- range $name, $pool := $services }}
---
# During an upgrade, it selects the ready pods of both Ray clusters.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  annotations: {{ toJson $.Values.service.annotations }}
spec:
  type: {{ $.Values.service.type }}
  selector: { {{- $pods }}, ray.io/group: {{ $pool }}}
  ports:
  - {name: {{ $scheme }}, port: {{ if eq $scheme "https" }}443{{ else }}80{{ end }}, targetPort: http}
  {{- with $grpcPort }}
  - {name: grpc, port: {{ . }}, targetPort: grpc}
  {{- end }}
{{- if gt (dig $pool "min" 0 $.Values.pools | default 2 | int) 1 }}
---
# The head and a single worker have no budget, since it would block every drain.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $release }}-{{ $pool }}}
spec:
  minAvailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector: {matchLabels: { {{- $pods }}, ray.io/group: {{ $pool }}}}
{{- end }}
{{- end }}
{{- if .Values.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: {{ $release }}}
spec:
  podSelector: {matchLabels: { {{- $pods }}}}
  policyTypes: [Ingress]
  ingress:
  - from: [{podSelector: {matchLabels: { {{- $pods }}}}}]
  - ports: [{port: http}, {port: grpc}, {port: metrics}, {port: haproxy}]
{{- end }}
{{- with .Values.ingress }}
{{- if .host }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $release }}
  annotations: {{ toJson .annotations }}
spec:
  {{- with .className }}
  ingressClassName: {{ toJson . }}
  {{- end }}
  {{- if .tlsSecret }}
  tls: [{hosts: [{{ toJson .host }}], secretName: {{ toJson .tlsSecret }}}]
  {{- end }}
  rules:
  - host: {{ toJson .host }}
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: {{ $release }}, port: {name: {{ $scheme }}}}}}
{{- end }}
{{- end }}
