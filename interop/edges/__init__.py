"""Sets each field of the common requests to its edge values, and compares Vltava with Apache Kafka."""
