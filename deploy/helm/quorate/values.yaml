# See docs/operate/kubernetes.md.

image:
  repository: quorate
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Raise this value to grow the cluster. The new pods add themselves, and no other pod restarts.
replicas: 3
# So many pods bootstrap the cluster, and must be a majority of its voters then. Do not change it afterwards.
initialMembers: 3
# Pods beyond this count join as data nodes, which need redis, kafka or the setting shards.
voters: 5
# To lower `replicas`, drain and remove the last members, and then name the new count here too.
shrinkTo: 0

# The APIs beside etcd's.
redis: false
kafka: false
consul: false
# The registry's DNS at port 8600. It needs consul, and has neither logins nor TLS.
dns: false

# TLS for clients and peers, and a login for each request. Do not change it afterwards.
secure: true
# With false, you provide the Secrets NAME-server, NAME-peer, NAME-root and NAME-password.
# Argo CD and other users of `helm template` need false, because each rendering would make new keys.
generateSecrets: true
tls:
  days: 365
  # More DNS names for the servers' certificate.
  extraHosts: []
  # With true, a password alone is not enough to connect.
  requireClientCertificates: false

networkPolicy:
  # Only members reach the peer port.
  enabled: true
  # The NetworkPolicyPeers that reach the other ports. An empty list means all.
  clients: []

# Each pod's request and limit. The node's memory budget is three quarters of it.
memory: 2Gi
cpu: 500m
storage:
  size: 20Gi
  className: ""
# The most data of each API on one node. Leave room for the logs and for compactions.
quotas:
  etcd: 4Gi
  redis: 4Gi
  kafka: 4Gi

# With DoNotSchedule, a pod waits if it would make the spread uneven.
spread:
  zones: ScheduleAnyway
  hosts: ScheduleAnyway

archive:
  # s3://BUCKET/PREFIX, or /archive/FOLDER with `claim`. Without a URL there are no backups.
  url: ""
  retention: 7d
  # Public keys to encrypt to.
  recipients: []
  # A Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. For a role, use serviceAccountAnnotations.
  credentialsSecret: ""
  # A ReadWriteMany PersistentVolumeClaim to mount at /archive.
  claim: ""

standby:
  # The archive that new pods follow until they are promoted. It takes `credentialsSecret` and `claim` from `archive`.
  of: ""
  # The standby's name. It must differ from that of the cluster that writes the archive.
  name: ""
  # For how long the standby stays behind, such as 1h.
  delay: ""
  # A Secret whose entry `key` has the private key of an encrypted archive.
  identitySecret: ""

# Any flags of `quorate serve`, by their names. They replace the chart's own.
settings:
  auto-compaction-retention: 1h

clusterDomain: cluster.local
# With true, a pod's URLs lack the namespace and the domain, as in the manifest before 0.4.0. Do not change it afterwards.
shortNames: false
# With true, a container of root gives each volume to the pod's user before the node starts.
chownVolumes: false
serviceAccountAnnotations: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
nodeSelector: {}
tolerations: []
priorityClassName: ""
