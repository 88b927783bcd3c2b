{{- if .Values.edges.enabled }}
{{- $metadata := include "psp-edge.metadata" (dict "root" . "component" "edge-token" "suffix" "edge-token") }}
{{- $name := printf "%s-edge-token" (include "psp-edge.name" .) }}
# The jobs below fill it.
apiVersion: v1
kind: Secret
metadata: {{- $metadata | nindent 2 }}
---
# No hook: `helm install --wait` runs hooks after the edges are ready, and the edges wait for this job.
apiVersion: batch/v1
kind: Job
metadata: {{- include "psp-edge.metadata" (dict "root" . "component" "edge-token" "suffix" (printf "edge-token-%s" (print .Release.Revision (include "psp-edge.tokenJob" .) | sha256sum | trunc 8))) | nindent 2 }}
spec: {{- include "psp-edge.tokenJob" . | nindent 2 }}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{- $metadata | nindent 2 }}
spec:
  schedule: {{ .Values.edges.tokenSchedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec: {{- include "psp-edge.tokenJob" . | nindent 6 }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
