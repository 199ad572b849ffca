{{/* `tondo kubernetes` renders this chart too, so use only what its go_template.py supports. */}}

{{/* The pods' settings file: the user's settings, and what the chart decides. */}}
{{- define "tondo.settings" }}
{{- $chart := dict "http" (dict "host" "0.0.0.0") "stream" (dict "checkpoint_dir" "/var/tmp/tondo/streams") }}
{{- if hasKey .Values.pools "jobs" }}
{{- $chart = merge $chart (dict "serving" (dict "reserved_pool" true)) }}
{{- end }}
{{- if .Values.tls.secret }}
{{- $chart = merge $chart (dict "tls" (dict "certificate_file" "/etc/tondo/tls/tls.crt" "key_file" "/etc/tondo/tls/tls.key")) }}
{{- end }}
{{- if .Values.tls.nodeCaSecret }}
{{- $chart = merge $chart (dict "tls" (dict "node_ca_file" "/etc/tondo/node-ca/tls.crt" "node_ca_key_file" "/etc/tondo/node-ca/tls.key")) }}
{{- end }}
{{- if include "tondo.isBehindIngress" . }}
{{- $chart = merge $chart (dict "tls" (dict "proxy" true)) }}
{{- end }}
{{- merge $chart .Values.settings | toJson }}
{{- end }}

{{- define "tondo.hasCertificate" }}
{{- if or .Values.tls.secret (dig "tls" "certificate_file" "" .Values.settings) }}true{{ end }}
{{- end }}

{{/* Whether the only way in from outside the cluster is an Ingress that ends TLS for the pods. */}}
{{- define "tondo.isBehindIngress" }}
{{- $ingress := .Values.ingress | default (dict) }}
{{- if and (and $ingress.host $ingress.tlsSecret) (eq .Values.service.type "ClusterIP") }}
{{- if not (include "tondo.hasCertificate" .) }}true{{ end }}
{{- end }}
{{- end }}

{{/* Without a certificate or a proxy, each pod generates a certificate. */}}
{{- define "tondo.scheme" }}
{{- $hasProxy := or (include "tondo.isBehindIngress" .) (dig "tls" "proxy" false .Values.settings) }}
{{- if and $hasProxy (not (include "tondo.hasCertificate" .)) }}http{{ else }}https{{ end }}
{{- end }}

{{- define "tondo.validate" }}
{{- $settings := .Values.settings }}
{{- if eq "embedded" (dig "online" "store" "embedded" $settings) (dig "stream" "log" "embedded" $settings) }}
{{- fail "pods need servers for their state: set settings.online.store and settings.stream.log, as in docs/operate/kubernetes.md" }}
{{- end }}
{{- if and (dig "serving" "reserved_nodes" false $settings) (not (hasKey .Values.pools "tier-1")) }}
{{- fail "serving.reserved_nodes needs a pool for tier 1: add pools.tier-1, as in configs/kubernetes/large.yaml" }}
{{- end }}
{{- if and (dig "host" "" (.Values.ingress | default (dict))) (eq (include "tondo.scheme" .) "https") }}
{{- if not (include "tondo.hasCertificate" .) }}
{{- fail "API keys could reach the pods without TLS: set ingress.tlsSecret and keep service.type ClusterIP, or set settings.tls.proxy=true if your proxy gets its certificate in another way" }}
{{- end }}
{{- end }}
{{- if gt (len .Release.Name) 40 }}
{{- fail "the release's name is too long for KubeRay: use at most 40 characters" }}
{{- end }}
{{- end }}
