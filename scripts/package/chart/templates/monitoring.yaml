{{- include "tenure.isolateDrill" . }}
{{- $name := include "tenure.name" . }}
{{- $metadata := include "tenure.metadata" (list . "monitoring") | fromYaml }}
{{- $metadata = merge $metadata (dict "name" $name "labels" .Values.monitoring.labels) }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{ toJson $metadata }}
spec:
  selector:
    matchLabels:
      {{- include "tenure.selector" (list . "node") | nindent 6 }}
  endpoints:
    - port: http
      scheme: https
      tlsConfig:
        serverName: {{ include "tenure.serviceHost" . }}
        ca:
          {{- range $kind, $source := include "tenure.trustSource" . | fromYaml }}
          {{ $kind }}:
            name: {{ quote $source.name }}
          {{- end }}
            key: ca.crt
      {{- with .Values.monitoring.credentialSecret }}
      authorization:
        credentials:
          name: {{ quote . }}
          key: credential
      {{- end }}
      relabelings:
        # The alerts take each job for one cluster.
        - targetLabel: job
          {{- if (.Values.site).domain }}
          replacement: tenure/{{ .Values.clusterId }}
          {{- else }}
          replacement: {{ .Release.Namespace }}/{{ $name }}
          {{- end }}
        # A pod's address changes with each restart.
        - targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
          {{- with (.Values.site).domain }}
          replacement: ${1}.{{ . }}
          {{- end }}
{{- end }}
{{- if .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{ toJson $metadata }}
spec:
  {{- .Files.Get "files/alerts.yml" | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{ merge (dict "name" (print $name "-dashboard") "labels" (dict "grafana_dashboard" "1")) $metadata | toJson }}
data:
  tenure.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end }}
