{{- /*
Runs at an installation only. After an upgrade, a secret that was deleted by mistake must be missed, not made anew.
The secrets are no objects of the release, so they outlive it, as the volumes do.
*/ -}}
{{- $existing := .Values.existingSecrets }}
{{- if not (and $existing.masterKey $existing.keys $existing.authority) }}
{{- $job := dict "root" . "component" "secrets" "suffix" "secrets" }}
{{- $name := printf "%s-secrets" (include "psp-edge.name" .) }}
{{- $hook := dict "helm.sh/hook" "pre-install" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "psp-edge.metadata" $job | nindent 2 }}
  annotations: {{- toYaml $hook | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "psp-edge.metadata" $job | nindent 2 }}
  annotations: {{- toYaml $hook | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "psp-edge.metadata" $job | nindent 2 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "psp-edge.metadata" $job | nindent 2 }}
  annotations: {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "2"
spec:
  activeDeadlineSeconds: 600
  template:
    metadata:
      labels: {{- include "psp-edge.selector" $job | nindent 8 }}
    spec:
      {{- include "psp-edge.pod" . | nindent 6 }}
      {{- include "psp-edge.machines" .Values.nodes | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: OnFailure
      containers:
        - name: create
          {{- include "psp-edge.container" . | nindent 10 }}
          {{- include "psp-edge.jobResources" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              {{- print (.Files.Get "scripts/common.sh") (.Files.Get "scripts/make-secrets.sh") | trim | nindent 14 }}
          env:
            - {name: CLUSTER_NAME, value: {{ .Values.cluster.name | quote }}}
            - {name: LABELS, value: {{ include "psp-edge.selector" (dict "root" .) | fromYaml | toJson | quote }}}
            - {name: MASTER_KEY_SECRET, value: "{{ if not $existing.masterKey }}{{ include "psp-edge.masterKeySecret" . }}{{ end }}"}
            - {name: KEYS_SECRET, value: "{{ if not $existing.keys }}{{ include "psp-edge.keysSecret" . }}{{ end }}"}
            - {name: AUTHORITY_SECRET, value: "{{ if not $existing.authority }}{{ include "psp-edge.authoritySecret" . }}{{ end }}"}
          volumeMounts:
            - {name: run, mountPath: /run/pspd}
      volumes:
        - name: run
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
{{- end }}
