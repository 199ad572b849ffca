{{/* KubeRay does not replace running pods, so a changed spec is a new RayCluster. */}}
{{- define "tondo.clusterName" }}
{{- .Release.Name }}-{{ include "tondo.clusterSpec" (dict "root" . "address" "head") | fromYaml | toJson | sha256sum | trunc 8 }}
{{- end }}

{{- define "tondo.startParams" }}
object-store-memory: "{{ dig "ray" "object_store_bytes" 1000000000 .Values.settings | int }}"
metrics-export-port: "{{ dig "metrics" "port" 9102 .Values.settings }}"
{{- end }}

{{/* The spec of the RayCluster whose head has the host name `address`. */}}
{{- define "tondo.clusterSpec" }}
{{- $settings := .root.Values.settings }}
{{- $hasAutoscaler := false }}
{{- $pools := dict }}
workerGroupSpecs:
{{- range $name, $pool := .root.Values.pools }}
{{- $min := dig "min" 0 $pool | int }}
{{- if and (eq $name "tier-1") (dig "serving" "reserved_nodes" false $settings) }}
{{- $min = $min | default 2 }}
{{- end }}
{{- $max := dig "max" $min $pool | int }}
{{- if gt $min $max }}
{{- fail (printf "pool %s has a min above its max: raise pools.%s.max" $name $name) }}
{{- end }}
{{- $hasAutoscaler = or $hasAutoscaler (gt $max $min) }}
{{- $labels := merge (dict) ($pool.labels | default (dict)) (dict "tondo-pool" $name) }}
{{- $poolName := dig "tondo-pool" "" $labels }}
{{- $isReserved := or (eq $poolName "tier-1") (and (eq $poolName "serving") (hasKey $.root.Values.pools "jobs")) }}
{{- $pools = merge $pools (dict $name (dict "min" $min "max" $max "cpus" $pool.cpus "reserved" $isReserved "labels" $labels "limits" $pool.resources.limits)) }}
- groupName: {{ toJson $name }}
  replicas: {{ $min }}
  minReplicas: {{ $min }}
  maxReplicas: {{ $max }}
  numOfHosts: 1
  scaleStrategy: {}
  labels: {{ toJson $labels }}
  rayStartParams:
    {{- include "tondo.startParams" $.root | nindent 4 }}
    {{- if $isReserved }}
    num-cpus: "0" # so that Ray schedules no other work here
    resources: '"{\"tondo-reserved-cpu\": {{ $pool.cpus }}}"'
    {{- else }}
    num-cpus: "{{ $pool.cpus }}"
    {{- end }}
  template:
    {{- include "tondo.pod" (dict "root" $.root "name" $name "group" $pool) | nindent 4 }}
{{- end }}
headGroupSpec:
  rayStartParams:
    {{- include "tondo.startParams" .root | nindent 4 }}
    num-cpus: "0"
    dashboard-host: 127.0.0.1 # it has no TLS
    dashboard-port: "{{ dig "dashboard" "port" 8265 $settings }}"
  template:
    {{- include "tondo.pod" (dict "root" .root "name" "" "group" .root.Values.head "address" .address "pools" $pools "hasAutoscaler" $hasAutoscaler) | nindent 4 }}
{{- if $hasAutoscaler }}
enableInTreeAutoscaling: true
autoscalerOptions:
  version: v2
  idleTimeoutSeconds: 600
  {{- include "tondo.container" .root | nindent 2 }}
{{- end }}
{{- with dig "ray" "redis_url" "" $settings }}
{{- $url := urlParse . }}
# KubeRay gives each RayCluster its own keys in this Redis, and deletes them with it.
gcsFaultToleranceOptions:
  redisAddress: {{ $url.scheme }}://{{ $url.host }}{{ if not (regexMatch ":[0-9]+$" $url.host) }}:6379{{ end }}
  {{- with $url.userinfo }}
  {{- if regexMatch ":" . }}
  {{- fail "ray.redis_url contains a password: put it into the Secret, and set ray.redis_password_file" }}
  {{- end }}
  redisUsername: {value: {{ toJson . }}}
  {{- end }}
  {{- with dig "ray" "redis_password_file" "" $settings }}
  redisPassword: {valueFrom: {secretKeyRef: {name: {{ toJson $.root.Values.secret }}, key: {{ base . | toJson }}}}}
  {{- end }}
{{- end }}
{{- end }}
