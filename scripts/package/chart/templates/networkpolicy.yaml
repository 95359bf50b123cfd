{{- include "tenure.isolateDrill" . }}
{{- if (.Values.networkPolicy).enabled }}
{{- $selector := include "tenure.selector" (list . "node") | fromYaml }}
{{- $release := dict "podSelector" (dict "matchLabels" (omit $selector "app.kubernetes.io/component")) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tenure.name" . }}
  {{- include "tenure.metadata" (list . "node") | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{ toJson $selector }}
  policyTypes: [Ingress]
  ingress:
    - from: {{ concat (list $release) (.Values.networkPolicy.clients | default list) ((.Values.site).networkPeers | default list) | toJson }}
      ports: [{ port: 7601 }, { port: 7701 }]
    {{- /* A rule with an empty `from` would admit everyone. */}}
    {{- with .Values.networkPolicy.httpClients }}
    - from: {{ toJson . }}
      ports: [{ port: 7601 }]
    {{- end }}
{{- end }}
