{{- $name := include "psp-edge.name" . }}
{{- $job := dict "root" . "component" "size" "suffix" "size" }}
{{- $metadata := include "psp-edge.metadata" $job }}
{{- $isScaled := eq .Values.autoscaling.provider "kubernetes" }}
{{- define "psp-edge.sizeJob" -}}
{{- $root := .root -}}
{{- $name := include "psp-edge.name" $root -}}
activeDeadlineSeconds: 3600
ttlSecondsAfterFinished: {{ ternary 86400 30 .hasLookup }}
template:
  metadata:
    labels: {{- include "psp-edge.selector" (dict "root" $root "component" "size") | nindent 6 }}
  spec:
    {{- include "psp-edge.pod" $root | nindent 4 }}
    {{- include "psp-edge.machines" $root.Values.nodes | nindent 4 }}
    serviceAccountName: {{ $name }}-size
    restartPolicy: OnFailure
    containers:
      - name: raise
        {{- include "psp-edge.container" $root | nindent 8 }}
        {{- include "psp-edge.jobResources" $root | nindent 8 }}
        {{- include "psp-edge.inlineScript" (dict "root" $root "script" "raise-size.sh") | nindent 8 }}
        env:
          - {name: NODES, value: {{ $name | quote }}}
          - {name: FIRST_SIZE, value: "{{ int .first }}"}
          - {name: LEAST_SIZE, value: "{{ int .least }}"}
        volumeMounts:
          - {name: run, mountPath: /run/pspd}
    volumes:
      - name: run
        emptyDir: {medium: Memory, sizeLimit: 4Mi}
{{- end }}
{{- $sizes := ternary (dict "first" .Values.autoscaling.minNodes "least" 3) (dict "first" .Values.nodes.replicas "least" .Values.nodes.replicas) $isScaled }}
{{- /*
Under `helm template`, the revision and so the name never change: the job must be gone for the next apply to run it.
Helm itself would wait in vain for a job that is gone.
*/}}
{{- $hasLookup := not (empty (lookup "apps/v1" "StatefulSet" .Release.Namespace "")) }}
{{- $spec := include "psp-edge.sizeJob" (set (set $sizes "root" .) "hasLookup" $hasLookup) }}
# No hook: `helm install --wait` runs hooks after the nodes are ready, and the nodes wait for this job.
apiVersion: batch/v1
kind: Job
metadata: {{- include "psp-edge.metadata" (dict "root" . "component" "size" "suffix" (printf "size-%s" (print .Release.Revision $spec | sha256sum | trunc 8))) | nindent 2 }}
  # Argo CD runs it with each sync, and does not miss it afterwards.
  annotations: {argocd.argoproj.io/hook: Sync}
spec: {{- $spec | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}], verbs: [get, patch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-size}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-size, namespace: {{ .Release.Namespace | quote }}}
