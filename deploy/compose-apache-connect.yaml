# Adds Apache Kafka's Connect worker with your Java plug-ins to compose.yaml, and the console at localhost:9080:
#
#   CONNECT_PLUGINS=$PWD/plugins docker compose -f deploy/compose.yaml -f deploy/compose-apache-connect.yaml up
#
# The REST API is at localhost:8083. For a cluster with TLS or SASL, set the CONNECT_* variables below; callers of the
# REST API then authenticate as CONNECT_USER. The worker starts with the scripts of the Helm chart.
services:
  vltava:
    environment:
      KAFKA_VLTAVA_CONSOLE_LISTENER: 0.0.0.0:9080
      KAFKA_VLTAVA_CONSOLE_CONNECT_URL: http://apache-connect:8083
    ports:
      - "127.0.0.1:9080:9080"
  apache-connect:
    image: apache/kafka:4.3.1
    command: [bash, /etc/vltava/service.sh, apache-connect]
    environment:
      BOOTSTRAP_SERVERS: ${CONNECT_BOOTSTRAP_SERVERS:-vltava:29092}
      SECURITY_PROTOCOL: ${CONNECT_SECURITY_PROTOCOL:-PLAINTEXT}
      SASL_MECHANISM: ${CONNECT_SASL_MECHANISM:-SCRAM-SHA-512}
      SASL_USER: ${CONNECT_USER:-}
      SASL_PASSWORD: ${CONNECT_PASSWORD:-}
      POD_IP: apache-connect
      PROPERTIES: |
        listeners=http://0.0.0.0:8083
        group.id=apache-connect
        plugin.path=/plugins
        key.converter=org.apache.kafka.connect.json.JsonConverter
        value.converter=org.apache.kafka.connect.json.JsonConverter
        config.storage.topic=apache-connect-configs
        offset.storage.topic=apache-connect-offsets
        status.storage.topic=apache-connect-status
        config.storage.replication.factor=-1
        offset.storage.replication.factor=-1
        status.storage.replication.factor=-1
    tmpfs:
      - /run/vltava:mode=1777
    volumes:
      - ./helm/files:/etc/vltava:ro
      - ${CONNECT_PLUGINS:?set it to the absolute path of a directory of plug-ins}:/plugins:ro
      - ${CONNECT_CA_FILE:-/dev/null}:/etc/vltava-tls/ca.crt:ro
    ports:
      - "127.0.0.1:8083:8083"
    restart: unless-stopped
