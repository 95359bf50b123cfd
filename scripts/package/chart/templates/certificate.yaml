{{- include "tenure.isolateDrill" . }}
{{- if .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "tenure.name" . }}
  {{- include "tenure.metadata" (list . "node") | nindent 2 }}
spec:
  secretName: {{ include "tenure.tlsSecret" . }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  commonName: {{ include "tenure.name" . }}
  uris: ["urn:tenure:peer:{{ include "tenure.clusterId" . }}"]
  dnsNames: {{ include "tenure.hosts" . }}
  ipAddresses: {{ prepend .Values.tls.extraIPs "127.0.0.1" | toJson }}
  usages: [digital signature, server auth, client auth]
  privateKey:
    algorithm: ECDSA
  # 35 days: before the nodes and the alert warn.
  renewBefore: 840h
{{- end }}
{{- with .Values.tls.trustedCAs }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tenure.name" $ }}-trust
  {{- include "tenure.metadata" (list $ "node") | nindent 2 }}
data:
  ca.crt: {{ toJson . }}
{{- end }}
