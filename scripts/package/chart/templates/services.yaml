{{- include "tenure.isolateDrill" . }}
{{- define "tenure.service" -}}
selector:
  {{- include "tenure.selector" (list . "node") | nindent 2 }}
ports:
  # Service meshes and ingress controllers would take the name for plain HTTP.
  - { name: http, port: 7601, appProtocol: https }
  - { name: rpc, port: 7701, appProtocol: tls }
{{- end }}
# For clients, and for nodes that join: any node that is ready takes any request.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}
  {{- include "tenure.metadata" (list . "service") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- include "tenure.service" . | nindent 2 }}
---
# A name for each node. They must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}-nodes
  {{- include "tenure.metadata" (list . "node") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  {{- include "tenure.service" . | nindent 2 }}
{{- if (.Values.loadBalancer).enabled }}
{{- $balancer := .Values.loadBalancer }}
---
# For clients outside Kubernetes. The RPC port, which nodes use for replication, stays inside.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}-http
  {{- include "tenure.metadata" (list . "service") | nindent 2 }}
  {{- with $balancer.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: LoadBalancer
  {{- with $balancer.className }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $balancer.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "tenure.selector" (list . "node") | nindent 4 }}
  ports:
    - { name: http, port: 7601, appProtocol: https }
{{- end }}
