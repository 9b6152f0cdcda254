# docs/how-to/kubernetes.md explains these values, and values.schema.json checks them.

image:
  repository: vltava
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# combined: one StatefulSet of brokers, whose first pods are also the controllers.
# separate: one StatefulSet for each role.
# The mode and the number of controllers cannot change after the installation.
mode: combined

# Empty: derived from the namespace and the release name.
clusterId: ""
clusterDomain: cluster.local
# For all Services. Empty: the Kubernetes cluster's primary address family. PreferDualStack: both.
ipFamilyPolicy: ""
# The wait between two pods of an upgrade. It should cover the time for which DNS caches keep a pod's old address.
minReadySeconds: 30
# OnDelete: an upgrade stops no pod, and a pod gets the new values when you delete it. Use it to repair a pod that is down.
updateStrategy: RollingUpdate

controllers:
  count: 3
  # These two apply in separate mode only.
  volumeSize: 5Gi
  resources:
    requests: {cpu: 100m, memory: 512Mi}
    limits: {memory: 1Gi}

brokers:
  count: 3
  volumeSize: 20Gi
  # A node uses at most half of the memory limit, and leaves the rest to the page cache. The minimum is 256Mi.
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 2Gi}

# Empty: the Kubernetes cluster's default class.
storageClass: ""

# Keys of server.properties for all nodes, such as `log.retention.hours: 72`.
config: {}

# The object store of tiered and diskless topics, and of the backup. The backup has the records of all topics, unless
# `config` has `vltava.backup.all.topics: false`.
store:
  # s3://bucket/prefix, gs://bucket/prefix or az://container/prefix. Do not change it while topics use it.
  url: ""
  endpoint: ""
  region: ""
  # A Secret with accessKeyId and secretAccessKey. For Azure these are the account's name and key. Google needs only
  # secretAccessKey, with a JSON key. Empty: the cloud identity of `serviceAccount`.
  secretName: ""
  # Pods with empty volumes restore the cluster from the bucket. It needs a new installation with a new clusterId.
  restore: false
  # Restore although objects are missing or corrupt.
  acceptLoss: false

# Access from outside Kubernetes, with one Service for each broker.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # Broker N gets the node port firstNodePort + N.
  firstNodePort: 31090
  # The advertised host of each broker. LoadBalancer needs them. For NodePort, empty means the Kubernetes node's address.
  hosts: []
  annotations: {}
  # Must be true for outside access without auth.enabled.
  allowUnauthenticated: false

# Sets broker.rack from a label of the Kubernetes node. This creates a ClusterRole that may read nodes.
rack:
  enabled: false
  nodeLabel: topology.kubernetes.io/zone

# Turns on tls or auth in a running cluster, by moving it to the other set of listeners.
listeners:
  # The set with the protocol of tls and auth. 1: ports 9092 to 9095. 2: ports 9192 to 9195, and node ports + 100.
  set: 1
  # open: both sets listen, and the nodes use the previous one. switch: the nodes use the new one. done: only it listens.
  step: done
  # The protocol of the other set until the step `done`: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL.
  previousProtocol: ""

# TLS on all listeners. Set either secretName or certManager.issuerName.
tls:
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt.
  secretName: ""
  certManager:
    issuerName: ""
    issuerKind: Issuer

# SCRAM-SHA-512 for clients, and ACLs. The nodes and the job authenticate as the super user `admin`.
auth:
  enabled: false
  # Must be true without tls.enabled, because the nodes then send their password unencrypted.
  allowPlaintext: false
  # A Secret whose key `password` is the password of `admin`.
  adminSecretName: ""
  # A Secret with a second password that the nodes accept during a rotation. Do not edit a Secret that is in use.
  alternateSecretName: ""
  # For example {name: alice, secretName: alice}. The Secret's key is `password`.
  users: []
  # For example {principal: "User:alice", operations: [read, write], topic: orders}.
  # Resources are topic, group, transactionalId and `cluster: true`. Options are prefixed and deny.
  acls: []
  # A Secret with the ca.crt that signs clients' certificates. It opens port 9096 for mutual TLS, and needs tls.enabled.
  clientCaSecretName: ""

# For example {name: orders, partitions: 6, config: {retention.ms: 86400000}}. replicationFactor is optional.
topics: []

provision:
  # Fail the job for `topics` and `auth`, and so the upgrade, if a topic's config would delete records or lower a limit.
  rejectRisky: false

# A Deployment that reconciles Strimzi's KafkaTopic, KafkaUser and KafkaConnector resources (docs/reference/operator.md).
operator:
  enabled: false
  # One replica works, and the others stand by.
  replicas: 1
  # The resources' label strimzi.io/cluster. Empty: the release's name.
  cluster: ""
  # The namespace of the resources. The operator may read and write its Secrets. Empty: the release's.
  namespace: ""
  # With auth.enabled: a Secret whose key `password` becomes the password of the user `operator`.
  passwordSecretName: ""
  # Delete a topic, with its records, when its KafkaTopic is deleted.
  deleteTopics: false
  # The Secret with the ca.key for TLS users. The one with the suffix -cert has ca.crt. Empty: CLUSTER-clients-ca.
  clientsCaSecretName: ""
  # The text before a user's name in the name of its Secret, like Strimzi's secretPrefix.
  secretPrefix: ""
  # The workers that run the KafkaConnectors: connect or apacheConnect. Empty: connectors are not reconciled.
  connect: ""
  # The connectors' label strimzi.io/cluster. Empty: the same as `cluster`.
  connectCluster: ""
  # Install the CustomResourceDefinitions where they are absent. `helm template` cannot see existing ones.
  installDefinitions: true
  # Further flags of `vltava operator`.
  extraArgs: []
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 256Mi}

# The web console on every broker, behind the Service NAME-console on port 9080. It uses HTTPS with tls.enabled, and
# requires a login with auth.enabled.
console:
  enabled: false
  readOnly: false
  # Further host names under which browsers reach it, such as that of an Ingress.
  hosts: []

# A Deployment of Connect workers, behind the Service NAME-connect on port 8083.
connect:
  enabled: false
  replicas: 2
  # Keys of the worker's properties file. Connectors may use the files under /mnt.
  config: {}
  # With auth.enabled: a Secret whose key `password` becomes the password of the user `connect`.
  passwordSecretName: ""
  # With tls.secretName: a Secret with tls.crt, tls.key and ca.crt for HTTPS.
  tlsSecretName: ""
  # An existing account. Empty: the namespace's default, so that connectors lack the nodes' cloud identity.
  serviceAccountName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []

# A Deployment of Apache Kafka's own Connect workers, for Java plug-ins, behind the Service NAME-apache-connect on port
# 8083. It takes all values of `connect`, and its user and its group are `apache-connect`.
apacheConnect:
  enabled: false
  replicas: 1
  # An image with bash, keytool and Apache Kafka in /opt/kafka.
  image: apache/kafka:4.3.1
  # Jars or .tar.gz archives that each pod downloads into /plugins/NAME: {name: NAME, url: URL, sha256: HEX}.
  # A volume with plug-ins can be mounted there too.
  plugins: []
  # With auth.enabled: those of auth.users who may call the REST API. Each has all permissions in it.
  restUsers: []
  config: {}
  resources:
    requests: {cpu: 250m, memory: 1Gi}
    limits: {memory: 2Gi}

# A Deployment of Schema Registries, behind the Service NAME-registry on port 8081. It takes all values of `connect`,
# and its user is `registry`.
registry:
  enabled: false
  replicas: 2
  config: {}
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 512Mi}

# A Deployment that writes topics to Iceberg tables, with their REST catalog behind the Service NAME-tables on port 8181.
# It takes all values of `connect`, and its user is `tables`. With auth.enabled, give that user read and
# describe-configs on the topics in auth.acls.
tables:
  enabled: false
  replicas: 2
  # It needs catalog.uri, or store.url with another bucket than the backup's, and perhaps store.endpoint and store.region.
  config: {}
  # A Secret like store.secretName, whose keys need access only to the tables. Empty: the identity of serviceAccountName.
  storeSecretName: ""
  # A Secret whose key `credential` is ID:SECRET for an external catalog.
  catalogSecretName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# A Deployment of REST proxies, behind the Service NAME-proxy on port 8082. It takes all values of `connect`, and its user
# is `proxy`. Callers act with their own ACLs. Behind an Ingress, set config.advertised.listeners to its URL.
proxy:
  enabled: false
  replicas: 2
  config: {}
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

# An alert for each condition (docs/reference/conditions.md). It needs the Prometheus Operator, and serviceMonitor.enabled.
prometheusRule:
  enabled: false
  # The URL of a copy of the folder `docs`, for each alert's runbook_url. By default, it leads to the files of the package.
  manualUrl: ""
  labels: {}

disruptionBudget:
  enabled: true

# A producer and a consumer Deployment.
examples:
  enabled: false
  # Also the consumer's group id.
  topic: example
  # With auth.enabled: one of auth.users, with ACLs for that topic and group.
  user: ""

# The nodes' account. A name without `create` selects an existing one. Annotations without a name imply `create`.
serviceAccount:
  create: false
  name: ""
  annotations: {}

# Added to the nodes' pods, in the format of Kubernetes. A variable KAFKA_SOME_KEY sets some.key, also from a Secret.
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
nodeSelector: {}
tolerations: []
# Without it and without racks, two brokers share a Kubernetes node only if every eligible node has a broker.
affinity: {}
terminationGracePeriodSeconds: 90
