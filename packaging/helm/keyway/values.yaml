# docs/operating/kubernetes.md describes the use of this chart.

image:
  # The name under which your registry has the image of the release.
  repository: keyway
  # Empty: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

clusterDomain: cluster.local

# The name under which the product is stored. Empty: the name of the release. Never change it.
productName: ""

# Survive the loss of any node: three dashboards, three members of etcd, and the pods of each set on different nodes.
# It needs three nodes. With `dashboard.coordinator`, that coordinator is used instead.
highAvailability: false

# Existing servers, as one list for each group: [["primary:6379", "replica:6379"], ["other:6379"]].
groups: []

# Passwords consist of letters, digits and punctuation other than commas and quotes.
auth:
  # A secret with the keys below. Empty: the chart creates one with random passwords.
  secret: ""
  # For the admin API of the proxies, and the user `admin` of the dashboard.
  adminKey: admin-password
  # For Prometheus, the live page, and the user `viewer` of the dashboard.
  viewerKey: viewer-password
  # Empty: clients need no password.
  clientKey: client-password
  # Empty: the servers have no password.
  serverKey: server-password
  # Another password that the pods of Valkey accept while you change `serverKey`. Empty: none.
  secondServerKey: ""
  # `user:password` for ZooKeeper or etcd. Empty: none.
  coordinatorKey: ""
  # The content of `acl_file`: users for clients. Empty: none.
  aclFileKey: ""

tls:
  # A secret with tls.crt, tls.key and ca.crt. The certificate is for servers and for clients.
  secret: ""
  # The connections that use it.
  clients: false
  admin: false
  servers: false
  coordinator: false

proxy:
  replicas: 2
  # How long a proxy that stops still accepts clients, until its service has removed it.
  drainSeconds: 10
  maxUnavailable: 1
  service: { type: ClusterIP, port: 6379, annotations: {} }
  # Any settings of a proxy, except secrets. A new release that is no cache has `server_failures: disconnect` by default.
  settings: { workers: 2, proxy_max_clients: 10000 }
  resources:
    requests: { cpu: 250m, memory: 128Mi }
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  # Empty: other nodes are preferred for the pods of one set.
  affinity: {}

dashboard:
  # More than one need a coordinator. With `highAvailability`, at least three run.
  replicas: 1
  coordinator:
    # `etcd` or `zookeeper`. Empty: the product is stored on a volume.
    name: ""
    # host:port, separated by commas.
    addresses: ""
  volume: { size: 1Gi, storageClass: "" }
  # Any settings of a dashboard, except secrets. With `valkey.enabled`, `failover` is "on" by default.
  # A new release that is no cache has `failover_hold: 12s` by default.
  settings: {}
  resources:
    requests: { cpu: 100m, memory: 128Mi }
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# The coordinator of `highAvailability`.
etcd:
  image: quay.io/coreos/etcd:v3.5.33
  # Set it for an image of your own that contains etcdctl. An update then pauses while another member is down.
  hasEtcdctl: false
  # A secret with tls.crt, tls.key and ca.crt, for the members and their clients. Empty: the chart creates one.
  secret: ""
  # A member with an empty volume joins the running ones, and founds no cluster. Set it to replace a member.
  join: false
  # `OnDelete`: an upgrade stops no member. A pod gets the changes when you delete it.
  updateStrategy: RollingUpdate
  volume: { size: 4Gi, storageClass: "" }
  resources:
    requests: { cpu: 100m, memory: 256Mi }
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

valkey:
  enabled: false
  # It must have the C library of Debian 12 or later, because its probe and its hook run `keyway`.
  # Name a full version, such as 9.1.0, so that a new pod cannot get another one than its group has.
  image: valkey/valkey:9
  # If you change this number, the keys are spread over the new number of groups.
  groups: 2
  # The replicas of each primary.
  replicas: 1
  # `OnDelete`: an upgrade stops no server. A pod gets the changes when you delete it.
  updateStrategy: RollingUpdate
  volume: { size: 8Gi, storageClass: "" }
  # Such as `4gb`. Empty: half of the memory limit of the pod, or else of its request, which leaves room for forks.
  # Servers that run without `maxmemory`, or find existing volumes, only get it from this value.
  maxmemory: ""
  # `always`: with durable writes, a power failure of all nodes loses no acknowledged write. Writes are slower.
  fsync: everysec
  # Any settings of Valkey.
  settings: { appendonly: "yes", repl-ping-replica-period: 1 }
  resources:
    requests: { cpu: 250m, memory: 512Mi }
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

# Backups of all keys.
backup:
  # The schedule of a CronJob, such as "0 3 * * *". Empty: none.
  schedule: ""
  # An existing PersistentVolumeClaim with room for `keep` + 1 backups.
  claim: ""
  keep: 7
  # An encrypted copy of each backup, such as in S3.
  restic:
    # An existing Secret with the variables of restic: RESTIC_REPOSITORY, RESTIC_PASSWORD and the keys of the storage. Empty: no copy.
    secret: ""
    image: docker.io/restic/restic:0.18.1

# These need the Prometheus Operator.
monitoring:
  serviceMonitor: false
  # The rules cover all releases, so one release for each Prometheus is sufficient.
  alertRules: false
  labels: {}
