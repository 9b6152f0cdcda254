//! Starts connectors and builds records for the tests of the S3 and SQL connectors.

use std::sync::Arc;

use connect_api::testing::TestHost;
use connect_api::{ConsumerRecord, Data, Record, Result, SinkRecord, SinkTask, Task, TopicPartition, json};

pub async fn start(host: &Arc<TestHost>, name: &str, config: &[(&str, &str)]) -> Result<Task> {
    host.start(&*crate::connector(name), config).await
}

pub fn sink(task: Task) -> Box<dyn SinkTask> {
    match task {
        Task::Sink(task) => task,
        Task::Source(_) => panic!("the task is a source"),
    }
}

/// JSON without a schema.
pub fn plain(text: &str) -> Data {
    Data::schemaless(json::parse(&text.to_owned().into()).unwrap())
}

/// A payload with its schema, both as the JSON converter reads them.
pub fn typed(schema: &str, payload: &str) -> Data {
    let schema = json::parse_schema(&schema.to_owned().into()).unwrap();
    let options = json::Options { replace_null_with_default: false, ..json::Options::default() };
    Data { value: json::parse_payload(&payload.to_owned().into(), schema.as_ref(), options).unwrap(), schema }
}

/// A record of partition 0, whose timestamp is `offset` minutes after 2024 began.
pub fn record(topic: &str, offset: i64, key: Data, value: Data) -> SinkRecord {
    let timestamp_ms = 1_704_067_200_000 + offset * 60_000;
    let origin = ConsumerRecord {
        partition: TopicPartition::new(topic, 0),
        offset,
        timestamp_ms,
        timestamp_type: vltava_client::TimestampType::CreateTime,
        leader_epoch: None,
        key: None,
        value: None,
        headers: Vec::new(),
    };
    SinkRecord { record: Record { key, timestamp_ms: Some(timestamp_ms), ..Record::new(topic.into(), value) }, origin }
}

/// Records without keys, from offset 0.
pub fn records(topic: &str, values: impl IntoIterator<Item = Data>) -> Vec<SinkRecord> {
    (0..).zip(values).map(|(offset, value)| record(topic, offset, Data::NULL, value)).collect()
}

/// The offsets of the rejected records.
pub fn rejected(host: &TestHost) -> Vec<i64> {
    host.stored().rejected.iter().map(|(record, _)| record.origin.offset).collect()
}
