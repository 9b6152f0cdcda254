# Separate roles, with every feature that needs no operator.
mode: separate
config:
  log.retention.bytes: 10737418240
  log.cleaner.min.cleanable.ratio: 0.25
  auto.create.topics.enable: false
  offsets.topic.num.partitions: 3
brokers:
  resources:
    requests: {cpu: 100m}
external: {enabled: true}
console: {enabled: true, readOnly: true, hosts: [kafka.example.com]}
rack: {enabled: true}
tls: {enabled: true, secretName: node-certificate}
auth:
  enabled: true
  adminSecretName: admin
  users:
    - {name: alice, secretName: alice}
  acls:
    - {principal: "User:alice", operations: [read, write, describe], topic: example, group: example}
    - {principal: "User:alice", operations: [all], topic: ord, prefixed: true}
    - {principal: "User:o'brien", operations: [read], topic: "*", deny: true}
topics:
  - {name: orders, partitions: 2, replicationFactor: 3, config: {retention.ms: 86400000, cleanup.policy: delete}}
examples: {enabled: true, user: alice}
