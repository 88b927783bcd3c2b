{{- if .Values.edges.enabled }}
{{- $edge := dict "root" . "component" "edge" "suffix" "edge" }}
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "psp-edge.metadata" $edge | nindent 2 }}
spec:
  {{- if include "psp-edge.scalesEdges" . }}
  {{- $live := lookup "apps/v1" "Deployment" .Release.Namespace (include "psp-edge.service" $edge) }}
  replicas: {{ dig "spec" "replicas" .Values.autoscaling.minEdges $live | int }}
  {{- else }}
  replicas: {{ int .Values.edges.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels: {{- include "psp-edge.selector" $edge | nindent 6 }}
  template: {{- include "psp-edge.server" $edge | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "psp-edge.metadata" $edge | nindent 2 }}
{{- end }}
