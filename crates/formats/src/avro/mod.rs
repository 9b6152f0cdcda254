//! Avro: the schema tree, the binary encoding, and conversion to and from JSON.

mod parse;
mod print;
mod schema;

pub use self::schema::{AvroSchema, Enum, Field, Fixed, Kind, Logical, Name, Node, NodeId, Record, TimeUnit};
