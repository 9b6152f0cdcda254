//! The data model and the traits of connectors, converters and transforms.
//!
//! A [`Connector`] checks its configuration, divides the work and starts tasks. A [`SourceTask`] returns batches of
//! records with the offsets to resume from. A [`SinkTask`] takes batches and reports which offsets are safe to commit.
//! The worker does the rest: transforms, converters, Kafka clients, offsets, transactions and restarts.

mod config;
mod connector;
mod date_pattern;
mod decimal;
mod error;
pub mod json;
mod pattern;
mod record;
mod schema;
mod sink;
mod source;
mod stages;
pub mod testing;
mod value;

pub use async_trait::async_trait;
pub use bytes::Bytes;
pub use config::{Config, ConfigError, Importance, Key, KeyType, Properties};
pub use connector::{Connector, ConnectorContext, ConnectorType, Description, FileAccess, Task, TaskContext, TaskHost};
pub use date_pattern::DatePattern;
pub use decimal::Decimal;
pub use error::{Error, ErrorKind, Result};
pub use pattern::Pattern;
pub use record::{Data, Header, Record};
pub use schema::{Field, Logical, Schema, SchemaParts, Type};
pub use sink::{SinkOffsets, SinkRecord, SinkTask};
pub use source::{Delivered, SourceBatch, SourceOffset, SourcePartition, SourceTask};
pub use stages::{Converter, Encoded, Predicate, RawHeader, Role, Step, Transform, Verdict};
pub use value::{Struct, Text, Value, java_float};
pub use vltava_client::{CommittedOffset, ConsumerRecord, TopicPartition};
