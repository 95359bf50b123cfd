{{/* The prefix of all names. The alerts look for "tenure" in it. */}}
{{- define "tenure.name" -}}
{{ .Release.Name }}{{ if not (contains "tenure" .Release.Name) }}-tenure{{ end }}
{{- end }}

{{/* The ID of the cluster whose backups this release reads. */}}
{{- define "tenure.sourceId" -}}
{{ .Values.clusterId | default (printf "%s.%s" (include "tenure.name" .) .Release.Namespace) }}
{{- end }}

{{- define "tenure.clusterId" -}}
{{ include "tenure.sourceId" . }}{{ if .Values.drill }}-drill{{ end }}
{{- end }}

{{- define "tenure.serviceHost" -}}
{{ include "tenure.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "tenure.nodesDomain" -}}
{{ include "tenure.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain of the names that the pods advertise. */}}
{{- define "tenure.advertisedDomain" -}}
{{ (.Values.site).domain | default (include "tenure.nodesDomain" .) }}
{{- end }}

{{/* `site.join`, which is a list or one address, with commas. */}}
{{- define "tenure.siteJoin" -}}
{{ (.Values.site).join | default list | join "," }}
{{- end }}

{{/* The DNS names of the one certificate that all nodes have. */}}
{{- define "tenure.hosts" -}}
{{- $name := include "tenure.name" . }}
{{- $hosts := list $name (printf "%s.%s" $name .Release.Namespace) "localhost" }}
{{- range list (include "tenure.serviceHost" .) (print "*." (include "tenure.nodesDomain" .)) }}
{{- $hosts = concat $hosts (list . (printf "%s.%s" . $.Values.clusterDomain)) }}
{{- end }}
{{- with (.Values.site).domain }}{{ $hosts = append $hosts (print "*." .) }}{{ end }}
{{- concat $hosts .Values.tls.extraHosts | toJson }}
{{- end }}

{{- define "tenure.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (print (include "tenure.name" .) "-tls") }}
{{- end }}

{{- define "tenure.caSecret" -}}
{{ .Values.tls.caSecret | default (print (include "tenure.name" .) "-ca") }}
{{- end }}

{{/* The source of `ca.crt` in a projected volume. */}}
{{- define "tenure.trustSource" -}}
{{- if .Values.tls.trustedCAs -}}
configMap: { name: {{ include "tenure.name" . }}-trust }
{{- else -}}
secret: { name: {{ include "tenure.tlsSecret" . | quote }}, items: [{ key: ca.crt, path: ca.crt }] }
{{- end }}
{{- end }}

{{/*
A drill is installed with production's values. This overrides those through which it could affect production,
or be taken for it. Each template that reads one of them includes this first.
*/}}
{{- define "tenure.isolateDrill" -}}
{{- if .Values.drill }}
{{- $_ := set .Values.backup "enabled" false }}
{{- if (.Values.backup.rclone).remote }}{{ $_ := set .Values.backup "existingClaim" "" }}{{ end }}
{{- $_ := set .Values "tls" (dict "extraHosts" list "extraIPs" list) }}
{{- $_ := set .Values "service" (dict "type" "ClusterIP") }}
{{- $_ := set .Values "monitoring" (dict "labels" dict) }}
{{- $_ := set .Values "loadBalancer" dict }}
{{- $_ := set .Values "apply" dict }}
{{- $_ := set .Values "site" dict }}
{{- end }}
{{- end }}

{{- define "tenure.backupClaim" -}}
{{ .Values.backup.existingClaim | default (print (include "tenure.name" .) "-backup") }}
{{- end }}

{{- define "tenure.serviceAccount" -}}
{{ (.Values.serviceAccount).name | default (include "tenure.name" .) }}
{{- end }}

{{/* The templates from here to "tenure.options" take a list: the root context, and a component. */}}
{{- define "tenure.selector" -}}
app.kubernetes.io/name: tenure
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "tenure.labels" -}}
{{ merge (include "tenure.selector" . | fromYaml) ((first .).Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{- define "tenure.metadata" -}}
{{- $root := first . }}
{{- $own := dict "app.kubernetes.io/version" $root.Chart.AppVersion "app.kubernetes.io/managed-by" $root.Release.Service -}}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- merge $own (include "tenure.labels" . | fromYaml) | toYaml | nindent 2 }}
{{- end }}

{{/* The values for this component's pods: the top level for the nodes, and `jobs` for all others. */}}
{{- define "tenure.options" -}}
{{ eq (last .) "node" | ternary (first .).Values ((first .).Values.jobs | default dict) | toJson }}
{{- end }}

{{/*
A pod template with all conventional values. Takes the root context, a component, and the pod's own
spec as YAML. A container runs Tenure unless it names an image.
*/}}
{{- define "tenure.pod" -}}
{{- $root := first . }}
{{- $of := slice . 0 2 }}
{{- $values := $root.Values }}
{{- $options := include "tenure.options" $of | fromJson }}
{{- $spec := last . | fromYaml }}
{{- with $spec.Error }}{{ fail . }}{{ end }}

{{- $repository := required "image.repository is required: only the chart in a release's registry has a default" $values.image.repository }}
{{- $defaults := dict
  "image" (printf "%s:%s" $repository ($values.image.tag | default $root.Chart.AppVersion))
  "imagePullPolicy" $values.image.pullPolicy
  "resources" $values.jobResources
  "terminationMessagePolicy" "FallbackToLogsOnError"
  "securityContext" (dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")))
}}
{{- range $container := concat ($spec.initContainers | default list) $spec.containers }}
{{- range $key, $value := $defaults }}
{{- if not (hasKey $container $key) }}{{ $_ := set $container $key $value }}{{ end }}
{{- end }}
{{- range $key, $extra := dict "env" $options.extraEnv "volumeMounts" $options.extraVolumeMounts }}
{{- with $extra }}{{ $_ := set $container $key (concat (get $container $key | default list) .) }}{{ end }}
{{- end }}
{{- end }}
{{- range $key, $extra := dict "containers" $options.extraContainers "volumes" $options.extraVolumes }}
{{- with $extra }}{{ $_ := set $spec $key (concat (get $spec $key | default list) .) }}{{ end }}
{{- end }}
{{- with $options.initContainers }}
{{- $_ := set $spec "initContainers" (concat . ($spec.initContainers | default list)) }}
{{- end }}

{{- /* The user's affinity replaces ours only for the same kind, such as podAntiAffinity. */}}
{{- range $kind, $rules := $options.affinity }}
{{- $_ := set $spec "affinity" (set ($spec.affinity | default dict) $kind $rules) }}
{{- end }}
{{- range $key, $value := pick $values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with $value }}{{ $_ := set $spec $key . }}{{ end }}
{{- end }}
{{- $security := $values.podSecurityContext | default dict }}
{{- if $values.openshift }}{{ $security = omit $security "runAsUser" "runAsGroup" "fsGroup" }}{{ end }}
{{- $_ := set $spec "securityContext" $security }}
{{- $_ := set $spec "serviceAccountName" ($spec.serviceAccountName | default (include "tenure.serviceAccount" $root)) }}
{{- /* Service links would be variables that begin with TENURE_, as settings do. */}}
{{- $_ := set $spec "enableServiceLinks" false }}

{{- $labels := merge (include "tenure.selector" $of | fromYaml) ($options.podLabels | default dict) (include "tenure.labels" $of | fromYaml) }}
{{- $metadata := dict "labels" $labels }}
{{- with $options.podAnnotations }}{{ $_ := set $metadata "annotations" . }}{{ end }}
{{- dict "metadata" $metadata "spec" $spec | toYaml }}
{{- end }}

{{/* Lets a container decide without the Kubernetes API, once the cluster is bootstrapped. */}}
{{- define "tenure.founderVariable" -}}
name: CLUSTER_FOUNDER
valueFrom:
  configMapKeyRef: { name: {{ include "tenure.name" . }}-state, key: founder, optional: true }
{{- end }}

{{/* The variables and the volume `access` with which a job calls the cluster as its admin. */}}
{{- define "tenure.accessVariables" -}}
- { name: TENURE_ENDPOINTS, value: "{{ include "tenure.serviceHost" . }}:7601" }
- { name: TENURE_CA, value: /etc/tenure/ca.crt }
- { name: TENURE_CREDENTIAL_FILE, value: /etc/tenure/credential }
{{- end }}

{{- define "tenure.accessVolume" -}}
name: access
projected:
  defaultMode: 288 # 0440
  sources:
    - secret:
        name: {{ include "tenure.name" . }}-admin
        items: [{ key: credential, path: credential }]
    - {{ include "tenure.trustSource" . }}
{{- end }}

{{/* A container that runs files/bucket.sh. Takes the root context, and the script's action. */}}
{{- define "tenure.rclone" -}}
{{- $backup := (first .).Values.backup -}}
name: {{ last . }}
image: {{ quote $backup.rclone.image }}
command: [/bin/sh, -c, {{ (first .).Files.Get "files/bucket.sh" | toJson }}, bucket.sh]
args: [{{ last . }}, {{ quote $backup.rclone.remote }}, "{{ int $backup.keep }}"]
volumeMounts:
  - { name: backup, mountPath: /backup }
  - { name: bucket, mountPath: /bucket }
  - { name: rclone, mountPath: /etc/rclone, readOnly: true }
{{- end }}

{{- define "tenure.backupVolumes" -}}
- name: backup
  persistentVolumeClaim:
    claimName: {{ include "tenure.backupClaim" . }}
{{- if (.Values.backup.rclone).remote }}
- name: bucket
  emptyDir: {}
- name: rclone
  secret:
    secretName: {{ quote .Values.backup.rclone.secret }}
    defaultMode: 288 # 0440
{{- end }}
{{- end }}

{{- define "tenure.nodeResources" -}}
{{ merge (deepCopy (.Values.resources | default dict)) (dict "requests" (dict "memory" .Values.memory)) | toJson }}
{{- end }}

{{/* Takes a `storage` of the values. */}}
{{- define "tenure.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ quote .size }}
{{- end }}

{{- define "tenure.keep" -}}
annotations:
  helm.sh/resource-policy: keep
  argocd.argoproj.io/sync-options: Prune=false,Delete=false
{{- end }}
