{{- /* `helm upgrade --reuse-values` from an older chart lacks these values. */}}
{{- $values := .Values.prometheusRule | default dict }}
{{- if $values.enabled }}
{{- /* The rules see only the cluster that the ServiceMonitor labels. Without one, the targets' labels are not known. */}}
{{- $any := `psp_cluster=~".*"` }}
{{- $matcher := $any }}
{{- $monitor := include (print .Template.BasePath "/service-monitor.yaml") . | fromYaml }}
{{- range dig "spec" "endpoints" list $monitor }}
{{- range .relabelings }}
{{- if eq (get . "targetLabel") "psp_cluster" }}
{{- $matcher = printf "psp_cluster=%q" .replacement }}
{{- end }}
{{- end }}
{{- end }}
{{- $spec := .Files.Get "monitoring/alerts.yml" | fromYaml }}
{{- range $spec.groups }}
{{- range .rules }}
{{- $_ := set . "expr" (replace $any $matcher .expr) }}
{{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "psp-edge.metadata" (dict "root" .) | nindent 2 }}
    {{- with $values.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec: {{- toYaml $spec | nindent 2 }}
{{- end }}
