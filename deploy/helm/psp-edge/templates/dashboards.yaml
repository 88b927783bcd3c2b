{{- /* `helm upgrade --reuse-values` from an older chart lacks these values. */}}
{{- $values := .Values.dashboards | default dict }}
{{- if $values.enabled }}
{{- range $path, $_ := .Files.Glob "monitoring/*.json" }}
{{- $name := base $path | trimPrefix "pspd-" | trimSuffix ".json" }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "psp-edge.metadata" (dict "root" $ "suffix" (printf "dashboard-%s" $name)) | nindent 2 }}
    {{- $values.labels | default (dict "grafana_dashboard" "1") | toYaml | nindent 4 }}
data:
  {{ base $path }}: |
    {{- $.Files.Get $path | trim | nindent 4 }}
{{- end }}
{{- end }}
