//! Avro, Protobuf and JSON Schema codecs, the Schema Registry's wire format and its client.

pub mod avro;
mod compatibility;
pub mod json;
pub mod protobuf;
pub mod schema;
mod tree;
