{{- include "tenure.isolateDrill" . }}
{{- /* Takes the root context, with `isFirst` for the job that precedes a bootstrap, or with `isSurvivor`. */}}
{{- define "tenure.backupPod" -}}
{{- $hasBucket := (.Values.backup.rclone).remote -}}
# Kubernetes deletes a pod that it restarts in place, or that is running at its job's deadline, and the log with it.
restartPolicy: Never
activeDeadlineSeconds: {{ int .Values.backup.timeoutSeconds }}
containers:
{{- if $hasBucket }}
  - {{ include "tenure.rclone" (list . "upload") | indent 4 | trim }}
initContainers:
{{- /* A scheduled backup must not depend on the bucket. */}}
{{- if .isFirst }}
  - {{ include "tenure.rclone" (list . "list") | indent 4 | trim }}
{{- end }}
{{- end }}
  - name: backup
    args:
      - kubernetes
      - backup
      - /backup
      - --keep={{ int .Values.backup.keep }}
      - --config-map={{ include "tenure.name" . }}-state
      - --output=json
      {{- if $hasBucket }}
      - --bucket=/bucket
      {{- end }}
      {{- if .isSurvivor }}
      - "--"
      - --node-cert=/etc/tenure-node/tls.crt
      - --node-key=/etc/tenure-node/tls.key
      {{- end }}
    env:
      {{- include "tenure.accessVariables" . | nindent 6 }}
      - {{ include "tenure.founderVariable" . | indent 8 | trim }}
    volumeMounts:
      - { name: backup, mountPath: /backup }
      - { name: access, mountPath: /etc/tenure, readOnly: true }
      {{- if .isSurvivor }}
      - { name: node, mountPath: /etc/tenure-node, readOnly: true }
      {{- end }}
      {{- if $hasBucket }}
      - { name: bucket, mountPath: /bucket }
      {{- end }}
volumes:
  {{- include "tenure.backupVolumes" . | nindent 2 }}
  - {{ include "tenure.accessVolume" . | indent 4 | trim }}
  {{- if .isSurvivor }}
  - name: node
    secret:
      secretName: {{ include "tenure.tlsSecret" . }}
      defaultMode: 288 # 0440
  {{- end }}
{{- end }}

{{- define "tenure.backupJob" -}}
activeDeadlineSeconds: {{ add (int .Values.backup.timeoutSeconds) 120 }}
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
      {{- include "tenure.backupJob" . | nindent 6 }}
---
# Never scheduled. A job from it backs up the node in SURVIVOR. Without a leader, that needs the nodes' certificate.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "tenure.name" . }}-rescue
  {{- include "tenure.metadata" (list . "backup") | nindent 2 }}
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      {{- include "tenure.backupJob" (set (omit . "isSurvivor") "isSurvivor" true) | nindent 6 }}
{{- /* `lookup` only saves a backup that is not needed. Without it, each change of the job takes one. */}}
{{- $phase := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (include "tenure.backupClaim" .) | dig "status" "phase" "" }}
{{- $founder := lookup "v1" "ConfigMap" .Release.Namespace (print (include "tenure.name" .) "-state") | dig "data" "founder" "undecided" }}
{{- if and (or (ne $phase "Bound") (has $founder (list "undecided" "unclaimed"))) (not .Values.restore.from) }}
{{- $job := include "tenure.backupJob" (set (omit . "isFirst") "isFirst" true) }}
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
