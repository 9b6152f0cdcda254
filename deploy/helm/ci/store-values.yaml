# A tiered and a diskless topic on an S3-compatible store.
store:
  url: s3://kafka/shop
  endpoint: http://minio.storage:9000
  secretName: store-keys
topics:
  - {name: events, partitions: 3, config: {remote.storage.enable: true, local.retention.ms: 3600000}}
  - {name: logs, partitions: 3, config: {diskless.enable: true}}
