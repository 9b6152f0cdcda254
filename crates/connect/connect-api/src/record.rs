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
    /// A record with a value and nothing else.
    pub fn new(topic: Text, value: Data) -> Record {
        Record { topic, partition: None, offset: None, timestamp_ms: None, key: Data::NULL, value, headers: Vec::new() }
    }
}
