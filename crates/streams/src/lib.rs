//! Stream processing with the semantics of Kafka Streams.
