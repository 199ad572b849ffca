{{- define "tondo.podSecurity" }}
enableServiceLinks: false # TONDO_PORT and the Service's other variables would count as settings
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
securityContext: {runAsNonRoot: true, runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}
{{- end }}

{{- define "tondo.containerSecurity" -}}
securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
{{- end }}

{{/* What all containers of a Ray pod share. KubeRay copies it to its container wait-gcs-ready. */}}
{{- define "tondo.container" }}
{{ include "tondo.containerSecurity" . }}
{{- with .Values.envFrom }}
envFrom: {{ toJson . }}
{{- end }}
env:
- {name: HOME, value: /home/tondo}
- {name: TONDO_HOME, value: /var/lib/tondo}
- {name: TONDO_CONFIG, value: /etc/tondo/settings/settings.yaml}
- {name: RAY_AUTH_MODE, value: token}
# The output of `tondo env`. Bash reads it first, also in the containers that KubeRay adds.
- {name: BASH_ENV, value: /var/tmp/environment}
{{- range .Values.env }}
- {{ toJson . }}
{{- end }}
volumeMounts:
- {name: user, mountPath: /home/tondo}
- {name: local, mountPath: /var/tmp}
- {name: settings, mountPath: /etc/tondo/settings, readOnly: true}
- {name: secrets, mountPath: /etc/tondo/secrets, readOnly: true}
{{- if .Values.tls.secret }}
- {name: tls, mountPath: /etc/tondo/tls, readOnly: true}
{{- end }}
{{- if .Values.tls.nodeCaSecret }}
- {name: node-ca, mountPath: /etc/tondo/node-ca, readOnly: true}
{{- end }}
{{- end }}

{{/* The pod of a `group`, whose `name` is empty for the head. */}}
{{- define "tondo.pod" }}
{{- $values := .root.Values }}
{{- $settings := $values.settings }}
{{- $release := .root.Release.Name }}
{{- $image := .group.image | default $values.image | toJson }}
{{- $hasStorage := dig "storage" "url" "" $settings }}
metadata:
  labels: {app.kubernetes.io/instance: {{ $release }}, app.kubernetes.io/part-of: tondo}
  # A ConfigMap would also change the settings of the old pods during an upgrade.
  annotations: {{ merge (dict "tondo/settings" (include "tondo.settings" .root)) $values.podAnnotations | toJson }}
spec:
  {{- include "tondo.podSecurity" .root | nindent 2 }}
  serviceAccountName: {{ $release }}
  automountServiceAccountToken: {{ .hasAutoscaler | default false }}
  restartPolicy: Never # KubeRay replaces the pod
  shareProcessNamespace: true # so that orphaned processes are reaped
  terminationGracePeriodSeconds: 90
  {{- range $key, $value := pick .group "nodeSelector" "tolerations" "affinity" "runtimeClassName" }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- if eq .name "serving" "tier-1" }}
  topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: kubernetes.io/hostname
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: {matchLabels: {ray.io/group: {{ .name }}}}
    matchLabelKeys: [ray.io/cluster]
  {{- end }}
  volumes:
  - {name: user, emptyDir: {}}
  - {name: local, emptyDir: {}}
  - name: settings
    downwardAPI: {items: [{path: settings.yaml, fieldRef: {fieldPath: "metadata.annotations['tondo/settings']"}}]}
  - {name: secrets, secret: {secretName: {{ toJson $values.secret }}, defaultMode: 288}} # 0440
  {{- with $values.tls.secret }}
  - {name: tls, secret: {secretName: {{ toJson . }}, defaultMode: 288}}
  {{- end }}
  {{- with $values.tls.nodeCaSecret }}
  - {name: node-ca, secret: {secretName: {{ toJson . }}, defaultMode: 288}}
  {{- end }}
  {{- if not $hasStorage }}
  - {name: home, persistentVolumeClaim: {claimName: {{ $values.home.existingClaim | default (printf "%s-home" $release) | toJson }}}}
  {{- end }}
  initContainers:
  - name: environment
    image: {{ $image }}
    resources: # some clusters refuse an init container with a GPU
      {{- range $kind, $amounts := pick .group.resources "limits" "requests" }}
      {{ $kind }}: {{ pick ($amounts | default (dict)) "cpu" "memory" | toJson }}
      {{- end }}
    {{- include "tondo.container" .root | nindent 4 }}
    {{- if not $hasStorage }}
    # The kubelet may have opened its files to the group, and `tondo env` closes them again.
    - {name: home, mountPath: /var/lib/tondo}
    {{- end }}
    command: [bash, -ec]
    args:
    - |
      # Volumes belong to root, and the home and the token must be private.
      install -d -m 700 /var/tmp/home ~/.ray
      install -m 600 /etc/tondo/secrets/ray-token ~/.ray/auth_token
      # Without this file, Ray's head queries the metadata addresses of several clouds.
      echo '{}' > ~/ray_bootstrap_config.yaml
      # The first search domain is NAMESPACE.svc.DOMAIN.
      domain=$(awk '$1 == "search" {print $2}' /etc/resolv.conf)
      {{- with .address }}
      # Workers use the Service's full name.
      tondo env --name "{{ . }}.$domain" > "$BASH_ENV"
      {{- else }}
      # Clients use any name of the Service.
      service={{ $release }}{{ if eq .name "tier-1" }}-tier-1{{ end }} namespace=${domain%%.*}
      tondo env --name=$service{,.$namespace,.$namespace.svc,.$domain} > "$BASH_ENV"
      {{- end }}
  containers:
  - name: ray-{{ if .name }}worker{{ else }}head{{ end }}
    image: {{ $image }}
    resources: {{ toJson .group.resources }}
    workingDir: /home/tondo
    {{- include "tondo.container" .root | nindent 4 }}
    {{- if $hasStorage }}
    - {name: local, subPath: home, mountPath: /var/lib/tondo}
    {{- else }}
    - {name: home, mountPath: /var/lib/tondo}
    {{- end }}
    command: [bash, -c]
    args:
    - |
      unset BASH_ENV # or it would reset the variables of jobs
      ulimit -n 65536 2>/dev/null || ulimit -n hard
      {{- if not .name }}
      until python -m tondo.app.cluster.lifecycle.service.kubernetes.start '{{ toJson .pools }}'
      do sleep 5; done && touch /var/tmp/up &
      {{- end }}
      eval "exec $KUBERAY_GEN_RAY_START_CMD"
    ports:
    - {name: http, containerPort: {{ dig "http" "port" 8000 $settings }}, protocol: TCP}
    - {name: metrics, containerPort: {{ dig "metrics" "port" 9102 $settings }}, protocol: TCP}
    {{- with dig "serving" "grpc_port" 0 $settings }}
    - {name: grpc, containerPort: {{ . }}, protocol: TCP}
    {{- end }}
    {{- if not .name }}
    - {name: gcs, containerPort: 6379, protocol: TCP}
    {{- else if eq .name "serving" "tier-1" }}
    - {name: haproxy, containerPort: {{ dig "serving" "haproxy_metrics_port" 9101 $settings }}, protocol: TCP}
    {{- end }}
    livenessProbe: # of the node; Ray itself restarts what runs on it
      httpGet: {path: /api/local_raylet_healthz, port: 52365}
      initialDelaySeconds: 60
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 12
    readinessProbe:
      {{- if not .name }}
      exec: {command: [test, -e, /var/tmp/up]}
      {{- else if eq .name "serving" "tier-1" }}
      httpGet: {path: /-/healthz, port: http, scheme: {{ include "tondo.scheme" .root | upper }}}
      {{- else }}
      httpGet: {path: /api/local_raylet_healthz, port: 52365}
      {{- end }}
      periodSeconds: 2
      timeoutSeconds: 2
      failureThreshold: 3
    {{- if .name }}
    # The Service stops sending requests, and then Ray drains the node for up to 30 seconds.
    lifecycle: {preStop: {exec: {command: [sleep, "15"]}}}
    {{- end }}
{{- end }}
