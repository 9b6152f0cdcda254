"""One data directory for Apache Kafka and Vltava."""
