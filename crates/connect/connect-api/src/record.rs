//! Records as connectors and transforms see them.

use crate::{Schema, Text, Value};

/// A value with its schema, if it has one. A null without a schema is a tombstone.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Data {
    /// The schema.
    pub schema: Option<Schema>,
    /// The value.
    pub value: Value,
}

impl Data {
    /// A null without a schema.
    pub const NULL: Data = Data { schema: None, value: Value::Null };

    /// A value with a schema.
    pub fn new(schema: Schema, value: impl Into<Value>) -> Data {
        Data { schema: Some(schema), value: value.into() }
    }

    /// A value without a schema.
    pub fn schemaless(value: impl Into<Value>) -> Data {
        Data { schema: None, value: value.into() }
    }
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq)]
pub struct Header {
    /// The key.
    pub key: Text,
    /// The value.
    pub data: Data,
}

/// A record.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Record {
    /// The topic. A transform may change it.
    pub topic: Text,
    /// The partition. In a source, `None` leaves the choice to the producer.
    pub partition: Option<i32>,
    /// The offset in Kafka. Only a sink's records have one.
    pub offset: Option<i64>,
    /// Milliseconds since 1970 UTC. In a source, `None` means now.
    pub timestamp_ms: Option<i64>,
    /// The key.
    pub key: Data,
    /// The value.
    pub value: Data,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

impl Record {
    /// As a source record's partition: the worker writes the record to every partition of its topic. If there are
    /// several, it adds the headers [`BROADCAST_ID`](Record::BROADCAST_ID) and
    /// [`BROADCAST_PARTITIONS`](Record::BROADCAST_PARTITIONS).
    pub const ALL_PARTITIONS: i32 = i32::MIN;
    /// The header with a number that the copies of one record share. A later record has a larger one.
    pub const BROADCAST_ID: &str = "__vltava.broadcast.id";
    /// The header with the number of the copies.
    pub const BROADCAST_PARTITIONS: &str = "__vltava.broadcast.partitions";

    /// A record with a value and nothing else.
    pub fn new(topic: Text, value: Data) -> Record {
        Record { topic, partition: None, offset: None, timestamp_ms: None, key: Data::NULL, value, headers: Vec::new() }
    }
}
