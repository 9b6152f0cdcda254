"""Apache Flink and Apache Spark as clients."""
