{{- /* `helm upgrade --reuse-values` from an older chart lacks these values. */}}
{{- $values := .Values.prometheusRule | default dict }}
{{- if $values.enabled }}
{{- $spec := .Files.Get "monitoring/alerts.yml" | fromYaml }}
{{- /* The rules see only the cluster that the ServiceMonitor labels. Without one, the targets' labels are not known. */}}
{{- if .Values.serviceMonitor.enabled }}
{{- $matcher := printf "psp_cluster=%q" (include "psp-edge.monitoredCluster" .) }}
{{- range $spec.groups }}
{{- range .rules }}
{{- $_ := set . "expr" (replace `psp_cluster=~".*"` $matcher .expr) }}
{{- /* An AlertmanagerConfig gets only alerts with the label of its namespace, which sums drop. */}}
{{- $_ := set .labels "namespace" $.Release.Namespace }}
{{- end }}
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
