//! Avro, Protobuf and JSON Schema codecs, the Schema Registry's wire format and its client.
