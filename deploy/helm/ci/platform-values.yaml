# Connect and the registry, with a cloud identity and secrets from Kubernetes.
serviceAccount:
  annotations: {example.com/role: kafka}
podLabels: {team: data}
extraEnv:
  - {name: TZ, value: UTC}
extraVolumes:
  - {name: keys, secret: {secretName: keys}}
extraVolumeMounts:
  - {name: keys, mountPath: /mnt/keys, readOnly: true}
registry: {enabled: true}
connect:
  enabled: true
  config:
    exactly.once.source.support: enabled
    config.providers: env
    config.providers.env.class: org.apache.kafka.common.config.provider.EnvVarConfigProvider
    config.providers.env.param.allowlist.pattern: SHOP_PASSWORD
  extraEnv:
    - {name: SHOP_PASSWORD, valueFrom: {secretKeyRef: {name: shop, key: password}}}
