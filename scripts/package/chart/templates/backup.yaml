{{- define "tenure.backupPod" -}}
{{- $isMirrored := (.Values.backup.rclone).remote -}}
restartPolicy: OnFailure
{{- if $isMirrored }}
containers:
  - {{ include "tenure.rclone" (list . "upload") | indent 4 | trim }}
initContainers:
  - {{ include "tenure.rclone" (list . "download") | indent 4 | trim }}
{{- else }}
containers:
{{- end }}
  - name: backup
    args:
      - kubernetes
      - backup
      - /backup
      - --keep={{ int .Values.backup.keep }}
      - --config-map={{ include "tenure.name" . }}-state
      - --output=json
    env:
      {{- include "tenure.accessVariables" . | nindent 6 }}
      - {{ include "tenure.founderVariable" . | indent 8 | trim }}
    volumeMounts:
      - { name: backup, mountPath: /backup }
      - { name: access, mountPath: /etc/tenure, readOnly: true }
volumes:
  {{- include "tenure.backupVolumes" . | nindent 2 }}
  - {{ include "tenure.accessVolume" . | indent 4 | trim }}
{{- end }}

{{- define "tenure.backupJob" -}}
activeDeadlineSeconds: {{ int .Values.backup.timeoutSeconds }}
template:
  {{- include "tenure.pod" (list . "backup" (include "tenure.backupPod" .)) | nindent 2 }}
{{- end }}

{{- $name := print (include "tenure.name" .) "-backup" }}
{{- $isRestoreTarget := and .Values.restore.from (.Values.backup.rclone).remote }}
{{- if and (or .Values.backup.enabled $isRestoreTarget) (not .Values.backup.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  {{- include "tenure.metadata" (list . "backup") | nindent 2 }}
  {{- include "tenure.keep" . | nindent 2 }}
spec:
  {{- include "tenure.claim" .Values.backup.storage | nindent 2 }}
{{- end }}
{{- if .Values.backup.enabled }}
{{- $job := include "tenure.backupJob" . }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  {{- include "tenure.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  suspend: {{ not (empty .Values.restore.from) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- $job | nindent 6 }}
{{- /* `lookup` only saves a backup that is not needed. Without it, each change of the job takes one. */}}
{{- $phase := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "tenure.backupClaim" .) | dig "status" "phase" "" }}
{{- $founder := lookup "v1" "ConfigMap" .Release.Namespace (print (include "tenure.name" .) "-state") | dig "data" "founder" "undecided" }}
{{- if and (or (ne $phase "Bound") (has $founder (list "undecided" "unclaimed"))) (not .Values.restore.from) }}
---
# The first backup. Before it, the job tells the nodes whether an earlier cluster has left backups.
# Also, most claims are bound only when a pod uses them, and `helm --wait` waits for that.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ list $job .Values.bootstrap | toJson | sha256sum | trunc 8 }}
  {{- include "tenure.metadata" (list . "backup") | nindent 2 }}
spec:
  # It fails until the nodes are up.
  backoffLimit: 100
  {{- $job | nindent 2 }}
{{- end }}
{{- end }}
