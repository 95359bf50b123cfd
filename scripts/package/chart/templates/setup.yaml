{{- include "tenure.isolateDrill" . }}
{{- /*
The job refuses unsafe changes, and creates the Secrets and the ConfigMap. Helm does not own those, so it
never replaces or deletes them.
*/}}
{{- define "tenure.setupPod" -}}
{{- $name := include "tenure.name" . }}
{{- /* Argo CD would prune an object that has the release's label but is not in Git. */}}
{{- $annotations := set (include "tenure.keep" . | fromYaml).annotations "argocd.argoproj.io/compare-options" "IgnoreExtraneous" -}}
restartPolicy: Never
serviceAccountName: {{ $name }}-setup
containers:
  - name: setup
    args:
      - kubernetes
      - setup
      - --name={{ $name }}
      - --cluster-id={{ include "tenure.clusterId" . }}
      - --replicas={{ int .Values.replicas }}
      - --service={{ include "tenure.serviceHost" . }}:7601
      - --tls-secret={{ include "tenure.tlsSecret" . }}
      {{- $bootstrap := .Values.bootstrap | default "auto" }}
      {{- with (.Values.site).domain }}
      - --site-domain={{ . }}
      {{- if not $.Values.site.founder }}{{ $bootstrap = "never" }}{{ end }}
      {{- end }}
      - --bootstrap={{ and (eq $bootstrap "auto") (not .Values.backup.enabled) | ternary "ignoreBackups" $bootstrap }}
      - {{ include "tenure.labels" (list . "state") | fromYaml | toJson | print "--labels=" | quote }}
      - {{ toJson $annotations | print "--annotations=" | quote }}
      {{- if not (or .Values.tls.existingSecret .Values.tls.issuerRef) }}
      {{- range concat (include "tenure.hosts" . | fromJsonArray) .Values.tls.extraIPs }}
      - {{ print "--host=" . | quote }}
      {{- end }}
      {{- end }}
      {{- with .Values.tls.caSecret }}
      - {{ print "--ca-secret=" . | quote }}
      {{- end }}
      {{- with .Values.tls.trustedCAs }}
      - {{ print "--trusted-cas=" . | toJson }}
      {{- end }}
      {{- if .Values.drill }}
      - --drill
      {{- end }}
      {{- if .Values.restore.from }}
      - --restoring
      {{- end }}
{{- end }}

{{- $name := include "tenure.name" . }}
{{- define "tenure.setupMetadata" -}}
name: {{ include "tenure.name" . }}-setup
{{ include "tenure.metadata" (list . "setup") }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade,pre-rollback
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
  helm.sh/hook-output-log-policy: hook-failed
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "tenure.setupMetadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "tenure.setupMetadata" . | nindent 2 }}
rules:
  # Kubernetes cannot limit this verb by name.
  - apiGroups: [""]
    resources: [configmaps, secrets]
    verbs: [create]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ $name }}-admin, {{ include "tenure.caSecret" . | quote }}, {{ $name }}-tls]
    verbs: [get, update]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-state]
    verbs: [get, update]
  # For the checks before a scale-down, a restore or a change of the CA.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-trust]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "tenure.tlsSecret" . | quote }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list]
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ $name }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "tenure.setupMetadata" . | nindent 2 }}
    helm.sh/hook-weight: "1"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-setup
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-setup
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "tenure.setupMetadata" . | nindent 2 }}
    helm.sh/hook-weight: "2"
spec:
  backoffLimit: 2
  # Exit code 2 is a refusal, which a retry would only repeat.
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: { containerName: setup, operator: In, values: [2] }
  template:
    {{- include "tenure.pod" (list . "setup" (include "tenure.setupPod" .)) | nindent 4 }}
