{{- include "tondo.validate" . }}
{{- $name := include "tondo.clusterName" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
{{- if not (or (dig "storage" "url" "" .Values.settings) .Values.home.existingClaim) }}
---
# Without object storage, all pods share the home. Its file system needs working locks.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-home
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: {{ toJson .Values.home.size }}}}
  {{- with .Values.home.storageClass }}
  storageClassName: {{ toJson . }}
  {{- end }}
{{- end }}
---
apiVersion: ray.io/v1
kind: RayCluster
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/instance: {{ .Release.Name }}, app.kubernetes.io/part-of: tondo}
  annotations:
    ray.io/overwrite-container-cmd: "true"
    helm.sh/resource-policy: keep # it serves until its successor does; then a Job removes it
spec:
  {{- include "tondo.clusterSpec" (dict "root" . "address" (printf "%s-head-svc" $name)) | nindent 2 }}
