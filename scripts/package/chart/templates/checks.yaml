{{- include "tenure.isolateDrill" . }}
{{- /* Refuses values that the schema cannot. The setup job refuses unsafe changes of a running release. */}}
{{- $name := include "tenure.name" . }}

{{- if not (regexMatch "^[a-z][-a-z0-9]{0,44}$" $name) }}
{{- fail (printf "the name %s must begin with a letter, and have at most 45 letters, digits and dashes" $name) }}
{{- end }}

{{- if and .Values.tls.existingSecret .Values.tls.issuerRef }}
{{- fail "tls.existingSecret and tls.issuerRef exclude each other" }}
{{- end }}

{{- if eq (toString (.Values.tls.issuerRef).kind) "ClusterIssuer" }}
{{- fail "tls.issuerRef must be an Issuer: any namespace can get a node's certificate from a ClusterIssuer, and act as a node" }}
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

{{- if contains "PRIVATE KEY" (.Values.tls.trustedCAs | default "") }}
{{- fail "tls.trustedCAs must contain only certificates, because it is stored in a ConfigMap" }}
{{- end }}

{{- if and .Values.tls.caSecret (or .Values.tls.existingSecret .Values.tls.issuerRef) }}
{{- fail "tls.caSecret cannot be combined with tls.existingSecret or tls.issuerRef" }}
{{- end }}

{{- if and .Values.drill (not (or (.Values.backup.rclone).remote .Values.backup.existingClaim)) }}
{{- fail "a drill needs backups to read: set backup.rclone.remote or backup.existingClaim" }}
{{- end }}

{{- /* After a restore into a new namespace, the apply job would wait for these Secrets without a message. */}}
{{- $replicas := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 1 }}
{{- if and (not $replicas) (.Values.apply).file (not .Values.restore.from) }}
{{- $missing := list }}
{{- range .Values.apply.secrets }}
{{- if not (lookup "v1" "Secret" $.Release.Namespace .) }}{{ $missing = append $missing . }}{{ end }}
{{- end }}
{{- with $missing }}
{{- fail (printf "these Secrets of apply.secrets are missing: %s. Create them, or add `--set apply.file=` to start with the backup's credentials" (join ", " .)) }}
{{- end }}
{{- end }}
