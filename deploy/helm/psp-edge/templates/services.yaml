{{- range $component := ternary (list "node" "edge") (list "node") .Values.edges.enabled }}
{{- $isEdge := eq $component "edge" }}
{{- $of := dict "root" $ "component" $component "suffix" (ternary "edge" "" $isEdge) }}
{{- $service := (get $.Values (printf "%ss" $component)).service }}
---
apiVersion: v1
kind: Service
metadata: {{- include "psp-edge.metadata" $of | nindent 2 }}
  {{- with $service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  selector: {{- include "psp-edge.selector" $of | nindent 4 }}
  ports:
    - {name: http, port: {{ int $service.port }}, targetPort: http, protocol: TCP}
    {{- if $service.udp }}
    - {name: http3, port: {{ int $service.port }}, targetPort: http3, protocol: UDP}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata: {{- include "psp-edge.metadata" (dict "root" $ "component" $component "suffix" (ternary "edge-peers" "peers" $isEdge)) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{- include "psp-edge.selector" $of | nindent 4 }}
  ports:
    - {name: peer, port: 7500, targetPort: peer, protocol: UDP}
    - {name: admin, port: 7400, targetPort: admin, protocol: TCP}
{{- end }}
