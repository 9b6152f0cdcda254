//! The data model and the traits of connectors, converters and transforms.
//!
//! A [`Connector`] checks its configuration, divides the work and starts tasks. A [`SourceTask`] returns batches of
//! records with the offsets to resume from. A [`SinkTask`] takes batches and reports which offsets are safe to commit.
//! The worker does the rest: transforms, converters, Kafka clients, offsets, transactions and restarts.
//!
//! # Example
//!
//! A source that counts upwards and resumes after its last stored number:
//!
//! ```
//! use std::sync::Arc;
//!
//! use vltava_connect_api::testing::TestHost;
//! use vltava_connect_api::*;
//!
//! struct Counter;
//!
//! #[async_trait]
//! impl Connector for Counter {
//!     fn description(&self) -> Description {
//!         let topic = Key::new("topic", KeyType::String, "The topic for the numbers.").required();
//!         Description::new("com.example.CounterConnector", &["counter"], vec![topic])
//!     }
//!
//!     fn connector_type(&self) -> ConnectorType {
//!         ConnectorType::Source
//!     }
//!
//!     async fn start(&self, context: TaskContext) -> Result<Task> {
//!         let offset = context.host.offset(&SourcePartition::new()).await?;
//!         let last = offset.and_then(|offset| offset.get("last")?.as_i64()).unwrap_or(0);
//!         let topic = context.connector.config.text("topic").into();
//!         Ok(Task::Source(Box::new(CounterTask { topic, last })))
//!     }
//! }
//!
//! struct CounterTask {
//!     topic: Text,
//!     last: i64,
//! }
//!
//! #[async_trait]
//! impl SourceTask for CounterTask {
//!     async fn poll(&mut self) -> Result<SourceBatch> {
//!         self.last += 1;
//!         let offset = SourceOffset::from_iter([("last".to_owned(), self.last.into())]);
//!         Ok(SourceBatch {
//!             records: vec![Record::new(self.topic.clone(), Data::schemaless(self.last))],
//!             offsets: vec![(SourcePartition::new(), Some(offset))],
//!             ..SourceBatch::default()
//!         })
//!     }
//! }
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<()> {
//!     let host = Arc::new(TestHost::default());
//!     for expected in [1, 2] {
//!         let Task::Source(mut task) = host.start(&Counter, &[("topic", "numbers")]).await? else { unreachable!() };
//!         let batch = task.poll().await?;
//!         assert_eq!(batch.records[0].value.value, Value::Int64(expected));
//!         host.store(&batch);
//!     }
//!     Ok(())
//! }
//! ```

mod config;
mod connector;
mod date_pattern;
mod names;
mod observer;
mod pattern;
mod record;
mod sink;
mod source;
mod stages;
pub mod testing;
mod warnings;

pub use async_trait::async_trait;
pub use bytes::Bytes;
pub use config::{Config, ConfigError, Importance, Key, KeyType, Properties};
pub use connector::{
    Connector, ConnectorContext, ConnectorType, Description, FileAccess, RecreatedTopic, TableKey, Task, TaskContext,
    TaskHost,
};
pub use data::read;
pub use data::{
    Decimal, Error, ErrorKind, Field, Logical, Loss, Losses, Result, Schema, SchemaParts, Struct, Text, Type, Value,
    java_float, json,
};
pub use date_pattern::DatePattern;
pub use names::avro_name;
pub use observer::{Observer, RetryListener, Retrying};
pub use pattern::Pattern;
pub use record::{Data, Header, Record};
pub use sink::{SinkOffsets, SinkRecord, SinkTask};
pub use source::{Delivered, SourceBatch, SourceOffset, SourcePartition, SourceTask};
pub use stages::{Converter, Encoded, Predicate, RawHeader, Role, Step, Transform, Verdict};
pub use vltava_client::{CommittedOffset, ConsumerRecord, TopicPartition};
pub use warnings::Warnings;

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Error {
        Error::fatal(error)
    }
}
