//! Avro: the schema tree, the binary encoding, and conversion to and from JSON and serde's types.

pub mod binary;
pub mod container;
mod deserialize;
mod encode;
mod logical;
mod parse;
mod print;
mod schema;
mod to_json;

pub use self::schema::{AvroSchema, Enum, Field, Fixed, Kind, Logical, Name, Node, NodeId, Record, TimeUnit};
