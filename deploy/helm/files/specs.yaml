# The schemas of the resources' `spec`, with the types, limits and rules of Strimzi's version v1.
#
# Unlike there, each object keeps unknown fields, so that the operator reports them. Otherwise the API server would drop
# a misspelt `config` that Helm or Argo CD sends, and the operator would remove the topic's overrides.
KafkaTopic:
  <<: &object {type: object, x-kubernetes-preserve-unknown-fields: true}
  properties:
    topicName: &string {type: string}
    partitions: &positive {type: integer, minimum: 1}
    replicas: {type: integer, minimum: 1, maximum: 32767}
    config: *object

KafkaUser:
  <<: *object
  properties:
    authentication:
      <<: *object
      required: [type]
      properties:
        type: {type: string, enum: [scram-sha-512, tls, tls-external]}
        validityDays: *positive
        renewalDays: *positive
        password:
          <<: *object
          required: [valueFrom]
          properties:
            valueFrom:
              <<: *object
              properties:
                secretKeyRef:
                  <<: *object
                  properties: {name: *string, key: *string, optional: {type: boolean}}
      x-kubernetes-validations:
        - rule: "has(self.validityDays) == has(self.renewalDays)"
          message: set both or neither of validityDays and renewalDays
        - rule: "has(self.validityDays) ? self.type == 'tls' : true"
          message: validityDays and renewalDays need the type tls
        - rule: "has(self.validityDays) && has(self.renewalDays) ? self.validityDays > self.renewalDays : true"
          message: validityDays must exceed renewalDays
    authorization:
      <<: *object
      required: [type, acls]
      properties:
        type: {type: string, enum: [simple]}
        acls:
          type: array
          items:
            <<: *object
            required: [resource, operations]
            properties:
              type: {type: string, enum: [allow, deny]}
              # An empty one is kept, so that the operator can warn that it means every host.
              host: {type: string, nullable: true}
              resource:
                <<: *object
                required: [type]
                properties:
                  type: {type: string, enum: [topic, group, cluster, transactionalId]}
                  name: *string
                  patternType: {type: string, enum: [literal, prefix]}
              operations:
                type: array
                items:
                  type: string
                  enum: [All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
                         IdempotentWrite, Read, Write]
    quotas:
      <<: *object
      properties:
        producerByteRate: &quota {type: integer, minimum: 0}
        consumerByteRate: *quota
        requestPercentage: *quota
        controllerMutationRate: {type: number, minimum: 0}
    template:
      <<: *object
      properties:
        secret:
          <<: *object
          properties:
            metadata:
              <<: *object
              properties:
                labels: &texts {type: object, additionalProperties: *string}
                annotations: *texts

KafkaConnector:
  <<: *object
  properties:
    class: *string
    tasksMax: *positive
    version: *string
    config: *object
    state: {type: string, enum: [running, paused, stopped]}
    autoRestart:
      <<: *object
      properties: {enabled: {type: boolean}, maxRestarts: {type: integer}}
    listOffsets:
      <<: *object
      required: [toConfigMap]
      properties:
        toConfigMap: &reference {<<: *object, properties: {name: *string}}
    alterOffsets:
      <<: *object
      required: [fromConfigMap]
      properties: {fromConfigMap: *reference}
