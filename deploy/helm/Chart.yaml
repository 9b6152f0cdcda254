apiVersion: v2
name: vltava
description: A Vltava cluster, compatible with Apache Kafka
type: application
version: 0.5.0
appVersion: 0.3.0
kubeVersion: ">=1.27.0-0"
