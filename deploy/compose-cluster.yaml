# Three nodes, each both broker and controller:
#
#   docker compose -f deploy/compose-cluster.yaml up --wait
#
# Clients on this machine use localhost:9092, localhost:9192 and localhost:9292. Other containers use vltava-1:29092.
# The nodes have no authentication, so the ports are published only on the loopback address.
services:
  vltava-1:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      CLUSTER_ID: dmx0YXZhLWNvbXBvc2UtMw
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@vltava-1:9093,2@vltava-2:9093,3@vltava-3:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_LISTENERS: PLAINTEXT://:9092,INTERNAL://:29092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092,INTERNAL://vltava-1:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
      KAFKA_MIN_INSYNC_REPLICAS: "2"
      KAFKA_VLTAVA_QUORUM_UNANIMOUS_BOOTSTRAP: "true"
    read_only: true
    ports:
      - "127.0.0.1:9092:9092"
    volumes:
      - data-1:/var/lib/kafka/data
    stop_grace_period: 1m
    restart: unless-stopped
  vltava-2:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      CLUSTER_ID: dmx0YXZhLWNvbXBvc2UtMw
      KAFKA_NODE_ID: "2"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@vltava-1:9093,2@vltava-2:9093,3@vltava-3:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_LISTENERS: PLAINTEXT://:9092,INTERNAL://:29092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9192,INTERNAL://vltava-2:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
      KAFKA_MIN_INSYNC_REPLICAS: "2"
      KAFKA_VLTAVA_QUORUM_UNANIMOUS_BOOTSTRAP: "true"
    read_only: true
    ports:
      - "127.0.0.1:9192:9092"
    volumes:
      - data-2:/var/lib/kafka/data
    stop_grace_period: 1m
    restart: unless-stopped
  vltava-3:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      CLUSTER_ID: dmx0YXZhLWNvbXBvc2UtMw
      KAFKA_NODE_ID: "3"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@vltava-1:9093,2@vltava-2:9093,3@vltava-3:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
      KAFKA_LISTENERS: PLAINTEXT://:9092,INTERNAL://:29092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9292,INTERNAL://vltava-3:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_DEFAULT_REPLICATION_FACTOR: "3"
      KAFKA_MIN_INSYNC_REPLICAS: "2"
      KAFKA_VLTAVA_QUORUM_UNANIMOUS_BOOTSTRAP: "true"
    read_only: true
    ports:
      - "127.0.0.1:9292:9092"
    volumes:
      - data-3:/var/lib/kafka/data
    stop_grace_period: 1m
    restart: unless-stopped
volumes:
  data-1: {}
  data-2: {}
  data-3: {}
