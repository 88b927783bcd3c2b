{{- $metadata := include "psp-edge.metadata" (dict "root" . "component" "node") -}}
{{- $name := include "psp-edge.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata | nindent 2 }}
{{- if eq .Values.autoscaling.provider "kubernetes" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}], verbs: [get, patch]}
  {{- if include "psp-edge.scalesEdges" . }}
  - {apiGroups: [apps], resources: [deployments/scale], resourceNames: [{{ $name }}-edge], verbs: [get, patch]}
  {{- end }}
  # Every claim that scaling down can leave, also after maxNodes was lowered. Never those of the first three pods.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, delete]
    resourceNames: [{{ range untilStep 3 256 1 }}{{ if gt . 3 }}, {{ end }}data-{{ $name }}-{{ . }}{{ end }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
{{- if eq .Values.zones.from "node" }}
{{- $global := printf "%s:%s:zones" .Release.Namespace $name }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global | quote }}
  labels: {{- (fromYaml $metadata).labels | toYaml | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $global | quote }}
  labels: {{- (fromYaml $metadata).labels | toYaml | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $global | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
