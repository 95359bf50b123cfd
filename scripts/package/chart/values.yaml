# docs/operate/kubernetes.md has the procedures.

image:
  # Where the image of the tarball's Containerfile is. Required, except in the chart from a release's registry.
  repository: ""
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes, and their --voters. Remove members before you lower it.
replicas: 3
# When the release starts a new, empty cluster:
#   auto           only if the volumes of all pods are empty, and there are no backups
#   ignoreBackups  also if there are backups. Set it back afterwards
#   never          only a restore creates the cluster. Set this in Git after the first install
bootstrap: auto
# How long a pod delays its stop while the other nodes are no healthy majority. 0 turns the check off.
safeToStopSeconds: 300
# Default: NAME.NAMESPACE. It never changes. To restore another cluster's backup, give that one's id.
clusterId: ""
# The nodes' --memory, and their memory request.
memory: 1Gi
resources:
  requests:
    cpu: 500m
# A plain upgrade cannot change these: see "Enlarge the volumes" in the manual.
storage:
  size: 20Gi
  className: ""
# Further settings of `tenure server`, like `profile: wan`, `expire_in_outages: true` or
# `max_result_size: ["*=16KiB"]`.
# With a service mesh whose sidecars restart, consider `ignore_refused_connections: true`. If CPU limits
# pause the leader for over 300 ms, raise `silent_leader_timeout_ms`.
settings: {}
# `file` is audit.log on each node's volume. `stdout` is for your log collector.
auditLog: file

# Makes this release one site of a cluster that spans Kubernetes clusters: see docs/operate/sites.md.
# Without it, each release is an independent cluster. `replicas` then counts the nodes of this site.
site:
  # The pods advertise POD.DOMAIN, which all sites must resolve and reach on ports 7601 and 7701.
  domain: ""
  # RPC addresses of pods at other sites. All sites may have the same list.
  join: []
  # The voters of the whole cluster, which is the sum of the voting sites' replicas. 0 for a site of learners.
  # A new cluster grants no lease until it has them all, so a second founder's cluster runs no action.
  voters: 0
  # Lets this site start a new cluster if no address in `join` responds. At one site, for the first install only.
  founder: false
  # A Service for each pod, named as the pod. Omit it where pods are routable.
  podServices:
    # LoadBalancer, or ClusterIP where Services are routable.
    type: ""
    # $(POD_HOST) in a value stands for POD.DOMAIN.
    annotations: {}
    className: ""
    sourceRanges: []
    # For LoadBalancer. `Local` keeps the source addresses, which `networkPeers` must match. Default: Cluster.
    externalTrafficPolicy: ""
  # With networkPolicy.enabled: the addresses from which all sites connect, as in a NetworkPolicy's `from`.
  networkPeers: []

# Runs `tenure apply` after each install, upgrade and rollback. With sites, set it at one site only.
apply:
  # The text of the file, which declares quotas, takeover policies and credentials.
  file: ""
  # Secrets with the key `credential`. The file refers to each as `secret_file = "secrets/NAME"`.
  secrets: []

# "[::]" for IPv6. "$(POD_IP)" also works, but not with `kubectl port-forward`.
bindAddress: 0.0.0.0
clusterDomain: cluster.local
# It has both ports. For clients outside Kubernetes, prefer `loadBalancer`.
service:
  type: ClusterIP
  annotations: {}
# A second Service, NAME-http, with only the HTTP port. Add its name to tls.extraHosts.
loadBalancer:
  enabled: false
  annotations: {}
  className: ""
  sourceRanges: []
# Admits only this release's pods, and these peers, written as in a NetworkPolicy's `from`.
networkPolicy:
  enabled: false
  # Both ports.
  clients: []
  # Only the HTTP port, for example Prometheus and the load balancer's clients.
  httpClients: []

tls:
  # Further names and addresses that clients dial, like those of a load balancer.
  extraHosts: []
  extraIPs: []
  # All CAs that the nodes and jobs trust, in PEM, including the current one. Default: only that one.
  trustedCAs: ""
  # By default, the chart issues the certificate with the CA in this Secret. Default: NAME-ca, which it creates.
  caSecret: ""
  # Or name a Secret with tls.crt, tls.key and ca.crt,
  existingSecret: ""
  # or a cert-manager Issuer in this namespace, like `{kind: Issuer, name: tenure}`. A
  # ClusterIssuer is refused, because it would give a node's certificate to any namespace.
  issuerRef: {}

# `required` or `preferred`. With `required`, a pod stays pending rather than break the rule.
spread:
  # One node on each machine.
  hosts: required
  # Evenly over the zones. With `required`, machines need a zone label.
  zones: preferred

# For the nodes' pods.
podAnnotations: {}
podLabels: {}
# A podAntiAffinity here replaces spread.hosts.
affinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
initContainers: []

# The same for the pods of all jobs: setup, backup, restore and apply.
jobs:
  podAnnotations: {}
  podLabels: {}
  affinity: {}
  extraEnv: []
  # The setup job runs first, so it cannot mount what the release itself creates.
  extraVolumes: []
  extraVolumeMounts: []
  # They must exit. List a sidecar under initContainers, with `restartPolicy: Always`.
  extraContainers: []
  initContainers: []

# For every object and pod.
commonLabels: {}
# For all pods except the setup job's, which has its own account because it creates Secrets.
serviceAccount:
  create: true
  # Default: the release's name.
  name: ""
  annotations: {}

# For all pods.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# Leaves runAsUser, runAsGroup and fsGroup unset, so that OpenShift assigns them.
openshift: false

# For the jobs. A restore has the nodes' resources.
jobResources:
  requests:
    cpu: 100m
    memory: 128Mi

backup:
  enabled: true
  schedule: "17 * * * *"
  # The volume needs space for one more, and for the last backup of each earlier incarnation.
  keep: 24
  # A backup that takes longer is stopped, so that the next one can start.
  timeoutSeconds: 3300
  # Choose a class that does not fail together with the nodes' disks.
  storage:
    size: 100Gi
    className: ""
  existingClaim: ""
  # Copies each backup to object storage.
  rclone:
    # A folder that only this cluster uses, like `s3:my-bucket/tenure`.
    remote: ""
    # A Secret with the key `rclone.conf`.
    secret: ""
    # It needs /bin/sh.
    image: rclone/rclone:1.73.3

# Makes this release a restore drill, which only reads the backups. It gets its own CA and cluster ID, and
# ignores `tls`, `site`, `service`, `loadBalancer`, `apply` and `monitoring`.
drill: false

restore:
  # `latest`, or a file on the backup volume or in the bucket. While it is set, no node runs.
  # A file in the bucket must be named as by `tenure backup save DIR --keep N`: tenure-TIME.backup.
  from: ""
  # Further flags of `tenure restore`, like --hold=5m.
  args: []
  # With `site`: confirms that the nodes of all other sites are stopped, and their volumes deleted.
  # An address that stays silent for 30 s then counts as stopped. A ready voter still prevents the restore.
  otherSitesStopped: false

monitoring:
  # For the selectors of your Prometheus.
  labels: {}
  serviceMonitor: false
  # A Secret whose key `credential` has the role `monitoring`. Or set `settings.metrics_open`.
  credentialSecret: ""
  # A PrometheusRule. It covers all releases, so enable it in one.
  alerts: false
  # A ConfigMap for Grafana's sidecar.
  dashboard: false
