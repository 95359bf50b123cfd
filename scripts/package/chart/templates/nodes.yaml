{{- include "tenure.isolateDrill" . }}
{{- define "tenure.nodePod" -}}
{{- $name := include "tenure.name" . }}
{{- $selector := include "tenure.selector" (list . "node") | fromYaml }}
{{- $host := print "$(POD_NAME)." (include "tenure.advertisedDomain" .) }}
{{- $voters := int .Values.replicas }}
{{- if (.Values.site).domain }}{{ $voters = int .Values.site.voters }}{{ end }}
{{- /* Fewer than three voters can never spare one. */}}
{{- $stopWait := ge $voters 3 | ternary (int .Values.safeToStopSeconds) 0 }}
{{- $settings := dict
  "id" "auto"
  "cluster_id" (include "tenure.clusterId" .)
  "join" (list (print (include "tenure.serviceHost" .) ":7701") (include "tenure.siteJoin" .) | compact | join ",")
  "voters" $voters
  "memory" .Values.memory
  "http" (print $host ":7601")
  "rpc" (print $host ":7701")
  "bind_http" (print .Values.bindAddress ":7601")
  "bind_rpc" (print .Values.bindAddress ":7701")
  "data_dir" "/var/lib/tenure/data"
  "audit_log" (eq (toString .Values.auditLog) "stdout" | ternary "-" "/var/lib/tenure/audit.log")
  "admin_socket" "/run/tenure/admin.sock"
  "tls_cert" "/etc/tenure/tls.crt"
  "tls_key" "/etc/tenure/tls.key"
  "tls_ca" "/etc/tenure/ca.crt"
}}
{{- if (.Values.site).voters }}
{{- /* The founder ignores `join`, so only this lets it find a second founder's cluster. */}}
{{- $_ := set $settings "expected_peers" (include "tenure.siteJoin" .) }}
{{- end }}
{{- range $key, $value := .Values.settings }}
{{- $key = $key | replace "-" "_" | lower }}
{{- if or (hasKey $settings $key) (has $key (list "bootstrap" "first_admin")) }}
{{- fail (printf "settings.%s is set by the chart" $key) }}
{{- end }}
{{- $_ := set $settings $key (kindIs "slice" $value | ternary (join "," $value) $value) }}
{{- end }}
{{- /* The leader never promotes a node without this setting. */}}
{{- if not $voters }}{{ $_ := unset $settings "voters" }}{{ end }}
affinity:
  podAntiAffinity:
    {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) }}
    {{- if eq .Values.spread.hosts "required" }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - {{ toJson $term }}
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 100
        podAffinityTerm: {{ toJson $term }}
    {{- end }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ eq .Values.spread.zones "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
    labelSelector:
      matchLabels: {{ toJson $selector }}
# After the preStop hook, a node hands over its leadership, and ends by itself within 20 s.
terminationGracePeriodSeconds: {{ add $stopWait 30 }}
containers:
  - name: tenure
    resources: {{ include "tenure.nodeResources" . }}
    args: [kubernetes, node, --config-map={{ $name }}-state, --pod=$(POD_NAME)]
    # Variables, so that `kubectl exec POD -- tenure doctor` has the settings, too.
    env:
      - name: POD_NAME
        valueFrom:
          fieldRef:
            fieldPath: metadata.name
      - name: POD_IP
        valueFrom:
          fieldRef:
            fieldPath: status.podIP
      - {{ include "tenure.founderVariable" . | indent 8 | trim }}
      {{- if .Values.tls.trustedCAs }}
      # Each step of a CA rotation restarts the pods, so that it is complete when the rollout is.
      - name: TLS_CHECKSUM
        value: {{ pick .Values.tls "trustedCAs" "caSecret" | toJson | sha256sum | quote }}
      {{- end }}
      - name: TENURE_FIRST_ADMIN
        valueFrom:
          configMapKeyRef:
            name: {{ $name }}-state
            key: first-admin
            optional: true
      {{- range $key, $value := $settings }}
      - name: TENURE_{{ upper $key }}
        {{- /* `quote` alone would write a million as 1e+06. */}}
        value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
      {{- end }}
    ports:
      - name: http
        containerPort: 7601
      - name: rpc
        containerPort: 7701
    # A node may first have to apply its log again, or wait for a cluster to join.
    startupProbe:
      httpGet: { path: /livez, port: http, scheme: HTTPS }
      periodSeconds: 2
      timeoutSeconds: 2
      failureThreshold: 450
    livenessProbe:
      httpGet: { path: /livez, port: http, scheme: HTTPS }
      periodSeconds: 10
      timeoutSeconds: 5
      failureThreshold: 6
    readinessProbe:
      httpGet: { path: /readyz, port: http, scheme: HTTPS }
      periodSeconds: 2
      timeoutSeconds: 2
    {{- if $stopWait }}
    # Ready pods can forward requests, but may be unable to replace this one in the majority.
    lifecycle:
      preStop:
        httpGet: { path: "/stopz?wait_ms={{ mul $stopWait 1000 }}", port: http, scheme: HTTPS }
    {{- end }}
    volumeMounts:
      - name: data
        mountPath: /var/lib/tenure
      - name: run
        mountPath: /run/tenure
      - name: tls
        mountPath: /etc/tenure
        readOnly: true
volumes:
  - name: run
    emptyDir:
      medium: Memory
      sizeLimit: 1Mi
  - name: tls
    {{- if .Values.tls.trustedCAs }}
    projected:
      defaultMode: 288 # 0440
      sources:
        - {{ include "tenure.trustSource" . }}
        - secret:
            name: {{ include "tenure.tlsSecret" . }}
            items: [{ key: tls.crt, path: tls.crt }, { key: tls.key, path: tls.key }]
    {{- else }}
    secret:
      secretName: {{ include "tenure.tlsSecret" . }}
      defaultMode: 288 # 0440
    {{- end }}
{{- end }}

{{- $name := include "tenure.name" . }}
{{- $selector := include "tenure.selector" (list . "node") | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "tenure.metadata" (list . "node") | nindent 2 }}
spec:
  replicas: {{ if .Values.restore.from }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-nodes
  # After a full stop, no pod is ready until a majority runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    {{- include "tenure.pod" (list . "node" (include "tenure.nodePod" .)) | nindent 4 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        {{- include "tenure.claim" .Values.storage | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "tenure.metadata" (list . "node") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ toJson $selector }}
