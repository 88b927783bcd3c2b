{{- if .Values.disruptionBudget.enabled }}
{{- range $component := ternary (list "node" "edge") (list "node") .Values.edges.enabled }}
{{- $of := dict "root" $ "component" $component "suffix" (ternary "edge" "" (eq $component "edge")) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "psp-edge.metadata" $of | nindent 2 }}
spec:
  # One, however many nodes there are: any two may be the majority of a group.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "psp-edge.selector" $of | nindent 6 }}
{{- end }}
{{- end }}
