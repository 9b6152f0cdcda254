"""Clusters of Apache Kafka and Vltava nodes."""
