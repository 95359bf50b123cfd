{{- /* Refuses values that the schema cannot. The setup job refuses unsafe changes of a running release. */}}
{{- $name := include "tenure.name" . }}

{{- if not (regexMatch "^[a-z][-a-z0-9]{0,44}$" $name) }}
{{- fail (printf "the name %s must begin with a letter, and have at most 45 letters, digits and dashes" $name) }}
{{- end }}

{{- if and .Values.tls.existingSecret .Values.tls.issuerRef }}
{{- fail "tls.existingSecret and tls.issuerRef exclude each other" }}
{{- end }}

{{- with .Values.monitoring }}
{{- if and .serviceMonitor (not .credentialSecret) (not $.Values.settings.metrics_open) }}
{{- fail "monitoring.serviceMonitor needs monitoring.credentialSecret, or settings.metrics_open=true" }}
{{- end }}
{{- end }}

{{- if and (.Values.backup.rclone).remote (not (.Values.backup.rclone).secret) }}
{{- fail "backup.rclone.remote needs backup.rclone.secret" }}
{{- end }}

{{- /* Before the setup job could say this, Helm would refuse with advice to adopt the claim. */}}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name) }}
{{- if and .Values.restore.from $claim (not (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $claim)) }}
{{- fail "restore.from needs a stopped cluster: run `helm uninstall`, and delete the data volumes" }}
{{- end }}
