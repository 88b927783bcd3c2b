# docs/operate/kubernetes.md explains the chart. values.schema.json refuses unknown keys and wrong values.

# Start of every object's name. Default: the release's name, with "-psp-edge" unless it contains that.
fullnameOverride: ""
# DNS suffix of the Kubernetes cluster.
clusterDomain: cluster.local

# The image of deploy/docker/Dockerfile. The pods use its pspd, sh, curl, jq and openssl.
image:
  repository: psp-edge
  tag: "" # Default: the chart's appVersion.
  digest: "" # If set, it takes the place of the tag.
  pullPolicy: IfNotPresent
  pullSecrets: [] # Names of secrets.

# Fixed at the first installation.
cluster:
  name: psp-edge # In the certificates.
  regionName: local
  shards: 3 # The number with which the region begins. It splits them as it grows.

# Names of secrets of your own. A Job makes each one that is not named here, once.
existingSecrets:
  masterKey: "" # With `master-key`.
  keys: "" # With `cluster-secret`, `api-key` and `operator-key`.
  authority: "" # With `ca.crt` and `ca.key`, from `pspd node init-ca --cluster` and cluster.name.
  adminAuthority: "" # With `admin-ca.crt` and `admin-ca.key`, from `pspd node issue-admin`. Only for adminTls.

# A secret with `tls.crt` and `tls.key`. With it, clients use HTTPS and HTTP/3.
tlsSecret: ""

# TLS on the nodes' admin port: true, false or auto. With auto, `helm install` turns it on, and `helm upgrade` keeps
# what the release has. `helm template` and Argo CD cannot tell a new release from an old one, so there auto is false.
# Named operators need no value: see "Add operators" in docs/operate/kubernetes.md.
adminTls: auto

# The addresses that clients discover, each a URL or a list: see docs/operate/public-addresses.md.
publicUrl:
  cluster: "" # As in https://psp.example.com.
  regions: {} # By name, as in {eu: https://eu.psp.example.com}.

# The nodes that store sessions: a StatefulSet.
nodes:
  replicas: 3 # The least number: a lower one stops no node. Not used with autoscaling.provider "kubernetes".
  storage: # Kubernetes allows no change of these after the installation.
    size: 20Gi
    className: "" # Default: the cluster's default class.
  resources: # Threads and the measured load follow the limit of processors, or else the request.
    requests: {cpu: "1", memory: 1Gi}
    limits: {memory: 2Gi}
  service:
    type: ClusterIP
    port: 7300
    udp: true # For HTTP/3. Some load balancers refuse a service with both TCP and UDP.
    annotations: {}
    url: "" # The URL that clients use, if not the service's. Its port is announced for HTTP/3.
  # Keys of docs/reference/configuration.md, as in {storage: {memory: 512MiB}}.
  config: {}
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Gateways without storage: a Deployment. They get neither the master key nor the authority's key.
edges:
  enabled: false
  replicas: 2 # Not used while autoscaling.maxEdges sets the number.
  removeAfter: 10m # Each start is a new node. The cluster removes an edge that is silent for this long.
  tokenSchedule: "17 3 * * *" # When a CronJob looks whether the edges' join token needs renewal.
  resources:
    requests: {cpu: 250m, memory: 256Mi}
    limits: {memory: 1Gi}
  service:
    type: ClusterIP
    port: 7300
    udp: true
    annotations: {}
    url: ""
  config: {}
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Hosted browsers: a Deployment, for Kubernetes 1.33 or later. See docs/operate/workers.md.
workers:
  enabled: false
  existingSecret: "" # With `worker-key`. The nodes read it also without `enabled`, for workers that run elsewhere.
  image: # That of deploy/docker/worker.Dockerfile. The pull policy and secrets are those above.
    repository: psp-edge-worker
    tag: ""
    digest: ""
  endpoint: "" # Default: the URL of the nodes' service. With TLS, the certificate must be valid for it.
  replicas: 2 # With autoscaling, the least number.
  autoscaling:
    maxReplicas: 0 # 0: workers are not scaled.
    metric: browsers # "browsers" needs an adapter for custom metrics, "cpu" only the metrics server.
  browsers: 4 # Of each worker.
  memoryMiB: 2048 # The limit of each browser.
  drainSeconds: 300 # How long a stopping worker lets its browsers run.
  resources: # The default limit of memory is browsers times memoryMiB, plus 1 GiB.
    requests: {cpu: "2", memory: 4Gi}
  # The runtime's default profiles forbid the namespaces and mounts of a sandbox.
  seccompProfile: {type: Unconfined}
  appArmorProfile: {type: Unconfined}
  egressTo: [] # NetworkPolicy peers, besides DNS, the nodes and public addresses.
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  extraArgs: [] # Options of `psp-edge worker`, as in --allow=10.1.0.0/16.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# Scheduled backups. See docs/operate/back-up.md.
backup:
  to: "" # A bucket as in s3://bucket/psp, or a folder on the claim as in /var/backups/pspd/main. Empty: no backups.
  schedule: "" # A time of each day in UTC, or an interval as in 6h. Default: "03:00".
  keep: {} # Default: {last: 3, daily: 7, weekly: 4, monthly: 12}.
  existingSecret: "" # For a bucket: a secret whose keys are the AWS_ variables.
  existingClaim: "" # For a folder: a ReadWriteMany claim. All nodes mount it at /var/backups/pspd.

# Sign-up and `psp-edge auth`, on nodes and edges. See docs/operate/accounts.md.
accounts:
  url: "" # The cluster's address in links, as in https://psp.example.com. Mail and Stripe need it.
  signUp: false
  plans: [] # Default: [free, payg, professional, enterprise]. New accounts get the first.
  seller: "" # Your name and address on invoices.
  support: "" # An e-mail address or an https URL. Pages and mails show it.
  ceilingDollars: null # What a new account can use before it has paid. Default: 100.
  termsUrl: ""
  trustedProxies: [] # Address ranges whose X-Forwarded-For counts for the limits on codes.

mail:
  smtp: "" # As in smtp://user@mail.example.com:587. Empty: no mail.
  from: ""
  existingSecret: "" # With `password`, if the URL has a user.

# See docs/operate/payments.md.
stripe:
  existingSecret: "" # With `key` and `webhook-secret`. Empty: no payments.
  automaticTax: true

# See docs/operate/scale.md. Further keys of [scale] go into nodes.config.scale.
autoscaling:
  provider: none # "kubernetes": the region sets its own size. "none": it only reports the size that it wants.
  minNodes: 3
  maxNodes: 9
  minEdges: 1
  maxEdges: 0 # 0: edges are not scaled.

zones:
  # Where a pod learns its zone. "node": from its machine's label, which needs a ClusterRole to read nodes.
  # "pod": from its own label, which Kubernetes 1.35 and later sets. "none": nodes have no zone.
  from: node
  label: topology.kubernetes.io/zone
  # "DoNotSchedule" leaves a pod pending instead of spreading unevenly.
  spreadOverZones: ScheduleAnyway
  spreadOverMachines: ScheduleAnyway

# The steps of a stop. The grace period of a pod is their sum and 5 seconds.
stop:
  noticeSeconds: 10
  drainSeconds: 3
  graceSeconds: 5
  closeSeconds: 10

# Admission policies: no rollout stops a node while another is down, and no manifest lowers the number of nodes.
# Helm needs the right to create them. Before Kubernetes 1.30, the chart leaves them out and warns.
guards:
  enabled: true

disruptionBudget:
  enabled: true

# Lists of NetworkPolicy peers.
networkPolicy:
  enabled: true
  clientsFrom: [] # Empty: any address.
  adminFrom: [] # Besides the nodes. The admin port shows metrics and the cluster's state without a key.

# Needs the Prometheus operator, and Prometheus in networkPolicy.adminFrom.
serviceMonitor:
  enabled: false
  interval: 10s
  cluster: "" # The label psp_cluster of the targets. Default: NAMESPACE/NAME.
  labels: {}

# The alerts, for the Prometheus operator. See docs/operate/monitor.md.
prometheusRule:
  enabled: false
  labels: {}

# One ConfigMap for each of Grafana's dashboards.
dashboards:
  enabled: false
  labels: {} # What Grafana's sidecar selects. Default: {grafana_dashboard: "1"}.

# Of all pods. Containers also drop all capabilities and have a read-only root file system.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
