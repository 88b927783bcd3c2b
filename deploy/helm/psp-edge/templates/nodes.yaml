{{- $node := dict "root" . "component" "node" -}}
{{- $name := include "psp-edge.name" . -}}
{{- /*
The manifest has no number of replicas, so no upgrade, rollback or `kubectl apply` changes it. size-job.yaml raises it.

The chart of 0.9.0 had one, and a tool that takes it out of its manifest resets it to 1. So a StatefulSet of that chart
keeps its present number in the manifest, until a server-side apply no longer owns it. Without `lookup`, the selector
protects it: it has one label less than in 0.9.0 and is immutable, so an apply that would take the number out is refused.
*/ -}}
{{- $selector := include "psp-edge.selector" $node | fromYaml -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $replicas := .Values.nodes.presentReplicas | default 0 -}}
{{- $hasOldSelector := ne (int $replicas) 0 -}}
{{- if $live -}}
{{- $hasOldSelector = hasKey $live.spec.selector.matchLabels "app.kubernetes.io/name" -}}
{{- $managers := list -}}
{{- range $live.metadata.managedFields -}}
{{- $managers = append $managers (.subresource | default (print .manager " " .operation)) -}}
{{- end -}}
{{- $replicas = ternary $live.spec.replicas 0 (and $hasOldSelector (not (and (has "helm Apply" $managers) (has "scale" $managers)))) -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "psp-edge.metadata" $node | nindent 2 }}
    {{- if not (include "psp-edge.isGuarded" .) }}
    psp-edge/guard: "off"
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
    matchLabels: {{- ternary $selector (omit $selector "app.kubernetes.io/name") $hasOldSelector | toYaml | nindent 6 }}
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
