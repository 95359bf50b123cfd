{{- include "tenure.isolateDrill" . }}
{{- /* Fills the volume of the first pod while no node runs. The other pods then join it. */}}
{{- define "tenure.restorePod" -}}
{{- $name := include "tenure.name" . }}
{{- $hasBucket := (.Values.backup.rclone).remote }}
{{- $host := printf "%s-0.%s" $name (include "tenure.advertisedDomain" .) -}}
restartPolicy: Never
automountServiceAccountToken: false
{{- if $hasBucket }}
# The bucket may hold more than fits on the volume, so only one backup is downloaded.
initContainers:
  - {{ include "tenure.rclone" (list . "list") | indent 4 | trim }}
  - name: choose
    args: [kubernetes, restore, /backup, {{ quote .Values.restore.from }}, --bucket=/bucket, --choose]
    volumeMounts:
      - { name: backup, mountPath: /backup, readOnly: true }
      - { name: bucket, mountPath: /bucket }
  - {{ include "tenure.rclone" (list . "download") | indent 4 | trim }}
{{- end }}
containers:
  - name: restore
    resources: {{ include "tenure.nodeResources" . }}
    args:
      - kubernetes
      - restore
      - /backup
      - {{ quote .Values.restore.from }}
      {{- if $hasBucket }}
      - --bucket=/bucket
      {{- end }}
      - "--"
      - --data-dir=/var/lib/tenure/data
      - --id=1
      - --http={{ $host }}:7601
      - --rpc={{ $host }}:7701
      - --cluster-id={{ include "tenure.sourceId" . }}
      {{- if .Values.drill }}
      - --drill={{ include "tenure.clusterId" . }}
      {{- end }}
      - --admin-credential-file=/etc/tenure/credential
      - --admin-secret={{ $name }}-admin
      - --old-cluster-stopped
      {{- range .Values.restore.args }}
      - {{ quote . }}
      {{- end }}
    {{- if .Values.restore.otherSitesStopped }}
    env:
      - { name: OTHER_SITES_STOPPED, value: "true" }
    {{- end }}
    volumeMounts:
      - { name: data, mountPath: /var/lib/tenure }
      - { name: backup, mountPath: /backup, readOnly: true }
      - { name: admin, mountPath: /etc/tenure, readOnly: true }
      {{- if $hasBucket }}
      - { name: bucket, mountPath: /bucket, readOnly: true }
      {{- end }}
volumes:
  - name: data
    persistentVolumeClaim:
      claimName: data-{{ $name }}-0
  - name: admin
    secret:
      secretName: {{ $name }}-admin
      defaultMode: 288 # 0440
  {{- include "tenure.backupVolumes" . | nindent 2 }}
{{- end }}

{{- if .Values.restore.from }}
{{- $name := include "tenure.name" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  {{- include "tenure.metadata" (list . "node") | nindent 2 }}
  {{- include "tenure.keep" . | nindent 2 }}
spec:
  {{- include "tenure.claim" .Values.storage | nindent 2 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # A job cannot be changed, so each attempt has its own.
  name: {{ $name }}-restore-{{ list .Values .Release.Revision | toJson | sha256sum | trunc 8 }}
  {{- include "tenure.metadata" (list . "restore") | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    {{- include "tenure.pod" (list . "restore" (include "tenure.restorePod" .)) | nindent 4 }}
{{- end }}
