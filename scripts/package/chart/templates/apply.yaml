{{- include "tenure.isolateDrill" . }}
{{- /* Runs `tenure apply` after each install, upgrade and rollback. A hook also runs when only a Secret has changed. */}}
{{- /* Takes the root context with `isRollback`. Secrets are not rolled back, so they must not block a rollback. */}}
{{- define "tenure.applyPod" -}}
restartPolicy: Never
automountServiceAccountToken: false
containers:
  - name: apply
    args: [apply, /etc/tenure-apply/apply.toml{{ if .isRollback }}, --skip-refused{{ end }}]
    env:
      {{- include "tenure.accessVariables" . | nindent 6 }}
    volumeMounts:
      - { name: access, mountPath: /etc/tenure, readOnly: true }
      - { name: apply, mountPath: /etc/tenure-apply, readOnly: true }
volumes:
  - {{ include "tenure.accessVolume" . | indent 4 | trim }}
  - name: apply
    projected:
      defaultMode: 288 # 0440
      sources:
        - configMap:
            name: {{ include "tenure.name" . }}-apply
        {{- range .Values.apply.secrets }}
        - secret:
            name: {{ quote . }}
            optional: {{ $.isRollback }}
            items: [{ key: credential, path: {{ print "secrets/" . | quote }} }]
        {{- end }}
{{- end }}

{{- if and (.Values.apply).file (not .Values.restore.from) }}
{{- $name := print (include "tenure.name" .) "-apply" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "tenure.metadata" (list . "apply") | nindent 2 }}
data:
  apply.toml: {{ toJson .Values.apply.file }}
{{- range $isRollback := list false true }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}{{ if $isRollback }}-rollback{{ end }}
  {{- include "tenure.metadata" (list $ "apply") | nindent 2 }}
  annotations:
    helm.sh/hook: {{ $isRollback | ternary "post-rollback" "post-install,post-upgrade" }}
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # It fails until the nodes are up. Exit code 2 means that the file is refused.
  backoffLimit: 6
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: { containerName: apply, operator: In, values: [2] }
  template:
    {{- $pod := include "tenure.applyPod" (set (omit $ "isRollback") "isRollback" $isRollback) }}
    {{- include "tenure.pod" (list $ "apply" $pod) | nindent 4 }}
{{- end }}
{{- end }}
