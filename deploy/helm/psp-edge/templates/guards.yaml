{{- /*
Admission policies with which the API server refuses what would cost a group its majority.

They outlive the release. So they also hold against a rollback to a chart without them. And an API server never sees a
change of a parameter again once no binding has named its kind (kubernetes/kubernetes#130887).
*/ -}}
{{- if not (include "psp-edge.whyUnguarded" .) }}
{{- $name := include "psp-edge.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $node := dict "root" . "component" "node" }}
{{- $nodesExist := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $isAnyHook := false }}

{{- /* Helm's own upgrade is not refused, so it needs no guard against force, which would also refuse `helm uninstall`. */}}
{{- range $guard, $spec := omit (include "psp-edge.guards" . | fromYaml) (ternary "" "deletion" (empty $nodesExist)) }}
{{- $global := printf "%s.%s.%s" $guard $name $namespace }}
{{- $binding := dict "policyName" $global "validationActions" (list "Deny") }}
{{- with $spec.paramKind }}
{{- $_ := set $binding "paramRef" (dict "name" $name "namespace" $namespace "parameterNotFoundAction" "Allow") }}
{{- end }}
{{- /* With its defaults, and those of its rules: a server-side apply compares this field as a whole. */}}
{{- $_ := set $spec.matchConstraints "matchPolicy" "Equivalent" }}
{{- $_ = set $spec.matchConstraints "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" $namespace)) }}
{{- if not (hasKey $spec.matchConstraints "objectSelector") }}
{{- $_ = set $spec.matchConstraints "objectSelector" (dict "matchLabels" (include "psp-edge.selector" $node | fromYaml) "matchExpressions" (list (dict "key" "psp-edge/guard" "operator" "NotIn" "values" (list "off")))) }}
{{- end }}

{{- range $kind, $body := dict "ValidatingAdmissionPolicy" $spec "ValidatingAdmissionPolicyBinding" $binding }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $global }}
  labels: {{- (include "psp-edge.metadata" $node | fromYaml).labels | toYaml | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-wave: "-1"
    {{- if and $nodesExist (not (lookup "admissionregistration.k8s.io/v1" $kind "" $global)) }}
    {{- $isAnyHook = true }}
    # Helm would create it after it has changed the StatefulSet. The next upgrade adopts it.
    helm.sh/hook: pre-upgrade
    meta.helm.sh/release-name: {{ $.Release.Name | quote }}
    meta.helm.sh/release-namespace: {{ $namespace | quote }}
    {{- end }}
spec: {{- toYaml $body | nindent 2 }}
{{- end }}
{{- end }}

{{- if $isAnyHook }}
{{- $job := dict "root" . "component" "guards" "suffix" "guards" }}
---
# An API server takes about a second to enforce a new policy, and does not report when it does.
apiVersion: batch/v1
kind: Job
metadata: {{- include "psp-edge.metadata" $job | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  template:
    metadata:
      labels: {{- include "psp-edge.selector" $job | nindent 8 }}
    spec:
      {{- include "psp-edge.pod" . | nindent 6 }}
      {{- include "psp-edge.machines" .Values.nodes | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: OnFailure
      containers:
        - name: wait
          {{- include "psp-edge.container" . | nindent 10 }}
          {{- include "psp-edge.jobResources" . | nindent 10 }}
          command: [sleep, "5"]
{{- end }}
{{- end }}
