# A topic as an Iceberg table. The table service has a bucket and keys of its own.
store:
  url: s3://kafka/shop
  endpoint: http://minio.storage:9000
  secretName: store-keys
tables:
  enabled: true
  storeSecretName: table-keys
  config: {store.url: s3://lake/shop, store.endpoint: http://minio.storage:9000}
registry: {enabled: true}
console: {enabled: true}
topics:
  - {name: orders, partitions: 3, config: {vltava.table.enable: true}}
