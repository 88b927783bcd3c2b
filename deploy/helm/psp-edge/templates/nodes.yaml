{{- $node := dict "root" . "component" "node" -}}
{{- $name := include "psp-edge.name" . -}}
{{- /*
The manifest has no number of replicas, so no upgrade, rollback or `kubectl apply` changes it. size-job.yaml raises it.

The chart of 0.9.0 had one, and a tool that takes it out of its manifest resets it to 1. So a StatefulSet of that chart
keeps its present number in the manifest, until a server-side apply no longer owns it or scripts/migrate.sh has run. Only
the guards refuse a rollback to a lower one.

Without `lookup`, the selector protects such a StatefulSet. It is immutable and has an expression that 0.9.0 lacks, so
every kind of apply is refused. Else the first one could reset the number, or begin a rollout before the guards act.
*/ -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $isOld := and $live (not $live.spec.selector.matchExpressions) -}}
{{- $whyUnguarded := include "psp-edge.whyUnguarded" . -}}
{{- $replicas := 0 -}}
{{- if $isOld -}}
{{- if $whyUnguarded -}}
{{- fail (printf "the StatefulSet %s is from the chart of 0.9.0, so without guards (%s) a rollback could remove nodes without a drain. Replacing it (--force-replace, kubectl replace) stops all nodes but one, even after the migration. Run this script of the chart, which stops no pod, and upgrade again: sh scripts/migrate.sh %s %s --without-guards" $name $whyUnguarded .Release.Namespace $name) -}}
{{- end -}}
{{- $managers := list -}}
{{- range $live.metadata.managedFields -}}
{{- $managers = append $managers (.subresource | default (print .manager " " .operation)) -}}
{{- end -}}
{{- $replicas = ternary 0 $live.spec.replicas (and (has "helm Apply" $managers) (has "scale" $managers)) -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "psp-edge.metadata" $node | nindent 2 }}
    {{- if not (include "psp-edge.wantsGuards" .) }}
    psp-edge/guard: "off"
    {{- end }}
  {{- with $whyUnguarded }}
  {{- /* For tools that show no notes. */}}
  annotations:
    psp-edge/missing-guards: {{ printf "%s: %s" (include "psp-edge.guards" $ | fromYaml | keys | sortAlpha | join ", ") . | quote }}
  {{- end }}
spec:
  {{- with $replicas }}
  replicas: {{ int . }}
  {{- end }}
  serviceName: {{ $name }}-peers
  # No node is ready before the first three run.
  podManagementPolicy: Parallel
  # With a partition, a deleted pod returns with the newest revision, also while a rollout waits for it.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  # The controller looks again this long after a pod became ready. Else it may take minutes to repeat a refused deletion.
  minReadySeconds: 2
  selector:
    {{- if not $isOld }}
    # Kubernetes forbids this update of a StatefulSet from the chart of 0.9.0: run the chart's scripts/migrate.sh first.
    matchExpressions: [{key: app.kubernetes.io/component, operator: Exists}]
    {{- end }}
    matchLabels: {{- include "psp-edge.selector" $node | nindent 6 }}
  template: {{- include "psp-edge.server" $node | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.nodes.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.nodes.storage.size }}}
