{{- include "tenure.isolateDrill" . }}
{{- /* Refuses values with which a site would not be part of the other sites' cluster. The setup job checks the Secrets. */}}
{{- $site := .Values.site | default dict }}
{{- $join := include "tenure.siteJoin" . | splitList "," | compact }}
{{- $services := $site.podServices | default dict }}

{{- if not $site.domain }}
{{- if or $join $site.voters $site.founder $services.type $site.networkPeers }}
{{- fail "site needs site.domain: without it, this release would be an independent cluster" }}
{{- end }}
{{- else }}

{{- if not .Values.clusterId }}
{{- fail "site needs clusterId, with the same value at all sites" }}
{{- end }}

{{- if not (or .Values.tls.caSecret .Values.tls.existingSecret .Values.tls.issuerRef) }}
{{- fail "site needs the CA of all sites: set tls.caSecret, tls.issuerRef or tls.existingSecret" }}
{{- end }}

{{- if not (and (.Values.settings).region (.Values.settings).profile) }}
{{- fail "site needs settings.region and settings.profile, which is `wan` across regions" }}
{{- end }}

{{- $elsewhere := list }}
{{- range $join }}
{{- if ne (regexReplaceAll "^[^.]*[.]|:[0-9]+$" . "") $site.domain }}{{ $elsewhere = append $elsewhere . }}{{ end }}
{{- end }}
{{- if not $elsewhere }}
{{- fail "site.join needs the address of another site, also at the founder, which rejoins through it" }}
{{- end }}

{{- if and $site.voters (gt (int .Values.replicas) (int $site.voters)) }}
{{- fail "replicas exceeds site.voters: the replicas of all voting sites must add up to it" }}
{{- end }}

{{- if and (not $site.voters) (or $site.founder .Values.restore.from) }}
{{- fail "a site of learners cannot found or restore the cluster: set site.voters" }}
{{- end }}

{{- if and (.Values.networkPolicy).enabled (not $site.networkPeers) }}
{{- fail "networkPolicy.enabled needs site.networkPeers, or it would shut out the other sites" }}
{{- end }}

{{- if and .Values.restore.from (not .Values.restore.otherSitesStopped) }}
{{- fail "restore.from cannot check the other sites: uninstall them, delete their data volumes, and set restore.otherSitesStopped=true" }}
{{- end }}
{{- end }}

{{- if $services.type }}
{{- range until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "tenure.name" $) . }}
---
# The other sites reach this pod here. After a full stop, no pod is ready until they do.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}
  {{- include "tenure.metadata" (list $ "service") | nindent 2 }}
  {{- with $services.annotations }}
  annotations: {{ toJson . | replace "$(POD_HOST)" (printf "%s.%s" $pod $site.domain) }}
  {{- end }}
spec:
  type: {{ $services.type }}
  {{- with $services.className }}
  loadBalancerClass: {{ quote . }}
  {{- end }}
  {{- with $services.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  {{- if and $services.externalTrafficPolicy (eq $services.type "LoadBalancer") }}
  externalTrafficPolicy: {{ $services.externalTrafficPolicy }}
  {{- end }}
  publishNotReadyAddresses: true
  {{- $service := include "tenure.service" $ | fromYaml }}
  {{- $_ := set $service.selector "statefulset.kubernetes.io/pod-name" $pod }}
  {{- toYaml $service | nindent 2 }}
{{- end }}
{{- end }}
