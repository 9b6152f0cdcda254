//! The task of a subprocess source: the requests `poll` and `stored`.

use std::time::Duration;

use bytes::Bytes;
use connect_api::json::{self, Options};
use connect_api::{
    Data, Error, Header, Record, Result, SourceBatch, SourceOffset, SourcePartition, SourceTask, Value, async_trait,
};
use serde::Deserialize;
use serde_json::json;

use super::process::{Object, Process, violation};
use crate::schema_cache::{DEFAULT_CAPACITY, ParsedSchemas};

/// The pause after an empty batch, so that a process that responds at once does not take a whole core.
const IDLE_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn new(process: Process) -> Box<dyn SourceTask> {
    Box::new(Source { process, schemas: ParsedSchemas::new(DEFAULT_CAPACITY), batch: 0 })
}

struct Source {
    process: Process,
    schemas: ParsedSchemas,
    /// The number of the last batch.
    batch: u64,
}

#[derive(Deserialize)]
struct OffsetEntry {
    partition: SourcePartition,
    offset: Option<SourceOffset>,
}

/// The JSON text of each item of an array. A missing or null member has none.
fn list(object: &Object, name: &str) -> Result<Vec<Bytes>> {
    let Some(text) = object.raw(name) else { return Ok(Vec::new()) };
    json::items(text)?.ok_or_else(|| Error::data(format!("`{name}` must be an array")))
}

/// A member's value, read without a schema.
fn plain(object: &Object, name: &str) -> Result<Value> {
    object.raw(name).map_or(Ok(Value::Null), json::parse)
}

/// A member that must be a number from 0 that fits `T`. It is `None` if it is missing or null.
fn integer<T: TryFrom<i64>>(object: &Object, name: &str) -> Result<Option<T>> {
    let value = plain(object, name)?;
    let number = value.as_i64().filter(|number| *number >= 0).and_then(|number| number.try_into().ok());
    if number.is_none() && !value.is_null() {
        return Err(Error::data(format!("`{name}` must be a whole number from 0")));
    }
    Ok(number)
}

impl Source {
    /// Reads the member `name` with the schema in the member `schema_name`, if there is one.
    fn data(&mut self, object: &Object, name: &str, schema_name: &str) -> Result<Data> {
        let schema =
            object.raw(schema_name).map(|text| self.schemas.get(text)).transpose()?.and_then(|(_, schema)| schema);
        let text = object.raw(name).cloned().unwrap_or(Bytes::from_static(b"null"));
        let options = Options { replace_null_with_default: false, ..Options::default() };
        let value = json::parse_payload(&text, schema.as_ref(), options);
        Ok(Data { value: value.map_err(|error| error.context(format_args!("`{name}`")))?, schema })
    }

    fn header(&mut self, text: &Bytes) -> Result<Header> {
        let object = Object::parse(text)?;
        let Value::String(key) = plain(&object, "key")? else { return Err(Error::data("a header needs a `key`")) };
        Ok(Header { key, data: self.data(&object, "value", "value_schema")? })
    }

    /// Parses one item of `records` in the process's response to `poll`.
    fn record(&mut self, text: &Bytes) -> Result<Record> {
        let object = Object::parse(text)?;
        let Value::String(topic) = plain(&object, "topic")? else {
            return Err(Error::data("a record needs a `topic`"));
        };
        // `offset` is a record's offset in Kafka, which only a sink's records have.
        Ok(Record {
            topic,
            partition: integer(&object, "partition")?,
            offset: None,
            timestamp_ms: integer(&object, "timestamp")?,
            key: self.data(&object, "key", "key_schema")?,
            value: self.data(&object, "value", "value_schema")?,
            headers: list(&object, "headers")?.iter().map(|header| self.header(header)).collect::<Result<_>>()?,
        })
    }
}

/// The source offsets of a response to `poll`. A null offset removes the partition's.
fn offsets(response: &Object) -> Result<Vec<(SourcePartition, Option<SourceOffset>)>> {
    let entries = response.get::<Option<Vec<OffsetEntry>>>("offsets")?.unwrap_or_default();
    let is_nested = |map: &SourceOffset| map.values().any(|value| value.is_array() || value.is_object());
    if entries.iter().any(|entry| is_nested(&entry.partition) || entry.offset.iter().any(is_nested)) {
        return Err(violation("a partition or an offset must not contain arrays or objects"));
    }
    Ok(entries.into_iter().map(|entry| (entry.partition, entry.offset)).collect())
}

#[async_trait]
impl SourceTask for Source {
    async fn poll(&mut self) -> Result<SourceBatch> {
        self.batch += 1;
        let response = self.process.call_json(&json!({ "op": "poll", "batch": self.batch })).await?;
        let records = list(&response, "records").and_then(|list| list.iter().map(|entry| self.record(entry)).collect());
        // `violation` reports an invalid record as a breach of the protocol, which fails the task.
        let (records, offsets): (Vec<Record>, _) = (records.map_err(violation)?, offsets(&response)?);
        let is_empty = records.is_empty() && offsets.is_empty();
        if is_empty {
            tokio::time::sleep(IDLE_INTERVAL).await;
        }
        // The worker passes the ticket to `stored` when the batch is in Kafka and its offsets are stored.
        Ok(SourceBatch { records, offsets, ticket: (!is_empty).then_some(self.batch), ends_transaction: false })
    }

    async fn stored(&mut self, ticket: u64) -> Result<()> {
        self.process.call_json(&json!({ "op": "stored", "batch": ticket })).await.map(drop)
    }

    async fn stop(&mut self) {
        self.process.end().await;
    }
}
