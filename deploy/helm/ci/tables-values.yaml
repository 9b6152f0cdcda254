# A topic as an Iceberg table. The table service has keys of its own, which reach only s3://kafka/shop/tables.
store:
  url: s3://kafka/shop
  endpoint: http://minio.storage:9000
  secretName: store-keys
tables: {enabled: true, storeSecretName: table-keys}
registry: {enabled: true}
console: {enabled: true}
topics:
  - {name: orders, partitions: 3, config: {vltava.table.enable: true}}
