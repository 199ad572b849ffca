{{- $name := printf "%s-prune" .Release.Name }}
{{- $cluster := include "tondo.clusterName" . }}
{{- $isHelm := eq .Release.Service "Helm" }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $name }}}
rules:
- {apiGroups: [ray.io], resources: [rayclusters], verbs: [list, delete]}
- {apiGroups: [""], resources: [pods], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}}]
{{- $jobs := dict $cluster "" }}
{{- if $isHelm }}
{{- $jobs = dict (printf "%s-upgrade" .Release.Name) "post-upgrade,post-rollback" (printf "%s-uninstall" .Release.Name) "pre-delete" }}
{{- end }}
{{- range $job, $hook := $jobs }}
---
# Removes the Ray clusters that are no longer needed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $job }}
  {{- if $isHelm }}
  annotations:
    helm.sh/hook: {{ $hook }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  {{- end }}
spec:
  # Without Helm, it must be gone before the same manifests are applied again.
  ttlSecondsAfterFinished: {{ if $isHelm }}86400{{ else }}0{{ end }}
  template:
    spec:
      {{- include "tondo.podSecurity" $ | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      {{- range $key, $value := pick $.Values.head "nodeSelector" "tolerations" "affinity" }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      containers:
      - name: prune
        image: {{ toJson $.Values.image }}
        {{ include "tondo.containerSecurity" $ }}
        resources: {requests: {cpu: 50m, memory: 128Mi}, limits: {memory: 256Mi}}
        command: [python, -m, tondo.app.cluster.lifecycle.service.kubernetes.prune]
        args:
        - {{ $.Release.Name }}
        {{- if not (eq $hook "pre-delete") }}
        - --keep={{ $cluster }}
        {{- if and (eq $.Values.upgrade "overlap") (dig "storage" "url" "" $.Values.settings) }}
        - --overlap
        {{- end }}
        {{- end }}
{{- end }}
