# One node, its data in a volume, metrics in Prometheus and a dashboard in Grafana:
#
#   docker compose -f deploy/compose.yaml up
#
# Clients on this machine use localhost:9092, other containers vltava:29092.
# Nothing here has authentication, so the ports are published only on the loopback address.
services:
  vltava:
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://:9092,INTERNAL://:29092,CONTROLLER://127.0.0.1:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092,INTERNAL://vltava:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: "0"
    read_only: true
    ports:
      - "127.0.0.1:9092:9092"
      - "127.0.0.1:9644:9644"
    volumes:
      - data:/var/lib/kafka/data
    stop_grace_period: 1m
    restart: unless-stopped
  prometheus:
    image: prom/prometheus:v3.5.0
    configs:
      - source: prometheus
        target: /etc/prometheus/prometheus.yml
    ports:
      - "127.0.0.1:9090:9090"
  grafana:
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_ANONYMOUS_ORG_ROLE: Viewer
    configs:
      - source: datasource
        target: /etc/grafana/provisioning/datasources/prometheus.yaml
      - source: dashboards
        target: /etc/grafana/provisioning/dashboards/vltava.yaml
    volumes:
      - ./grafana-dashboard.json:/var/lib/grafana/dashboards/vltava.json:ro
    ports:
      - "127.0.0.1:3000:3000"
configs:
  prometheus:
    content: |
      scrape_configs:
        - job_name: vltava
          scrape_interval: 5s
          static_configs:
            - targets: ["vltava:9644"]
  datasource:
    content: |
      apiVersion: 1
      datasources:
        - name: Prometheus
          type: prometheus
          uid: prometheus
          url: http://prometheus:9090
          isDefault: true
  dashboards:
    content: |
      apiVersion: 1
      providers:
        - name: vltava
          type: file
          options:
            path: /var/lib/grafana/dashboards
volumes:
  data: {}
