"""Apache Kafka's tools beside Vltava's."""
