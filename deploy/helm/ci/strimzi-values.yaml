# The operator for the resources of Strimzi's cluster `shop`, with its TLS users and a Connect cluster.
tls: {enabled: true, secretName: node-certificate}
auth: {enabled: true, adminSecretName: admin, clientCaSecretName: shop-clients-ca-cert}
connect: {enabled: true, passwordSecretName: connect, tlsSecretName: node-certificate}
operator:
  enabled: true
  replicas: 2
  cluster: shop
  passwordSecretName: operator
  connect: connect
  connectCluster: shop-connect
