{{- $node := dict "root" . "component" "node" -}}
{{- $name := include "psp-edge.name" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "psp-edge.metadata" $node | nindent 2 }}
spec:
  {{- if eq .Values.autoscaling.provider "kubernetes" }}
  replicas: {{ include "psp-edge.scaledReplicas" (dict "root" . "kind" "StatefulSet" "name" $name "initial" .Values.autoscaling.minNodes) }}
  {{- else }}
  {{- $present := include "psp-edge.scaledReplicas" (dict "root" . "kind" "StatefulSet" "name" $name "initial" 0) | int }}
  {{- if gt $present (add1 .Values.nodes.replicas) }}
  {{- fail (printf "nodes.replicas is %d, but %d nodes run, and any two may be the majority of a shard: set it to %d, then drain and remove one node at a time" (int .Values.nodes.replicas) $present $present) }}
  {{- end }}
  replicas: {{ int .Values.nodes.replicas }}
  {{- end }}
  serviceName: {{ $name }}-peers
  # No node is ready before the first three run.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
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
