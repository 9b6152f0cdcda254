//! A Kafka client: [`Producer`], [`Consumer`], [`ShareConsumer`] and [`Admin`], with the configuration keys and
//! defaults of Kafka's Java client.
//!
//! The clients run on tokio. Create and use them within a runtime. Dropping a client stops its background tasks.
//!
//! ```
//! # use testkit::TestBroker;
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use vltava_client::{
//!     Admin, AdminConfig, Consumer, ConsumerConfig, Execution, NewTopic, OffsetReset, Producer, ProducerConfig, ProducerRecord,
//! };
//!
//! let servers = "localhost:9092";
//! # let broker = TestBroker::in_memory().await;
//! # let servers = broker.address().to_string();
//! # let servers = servers.as_str();
//! let admin = Admin::new(AdminConfig::new(servers))?;
//! for outcome in admin.create_topics([NewTopic::new("orders", 3, 1)], Execution::Apply).await.into_values() {
//!     outcome?;
//! }
//!
//! let producer = Producer::new(ProducerConfig::new(servers))?;
//! let delivery = producer.send(ProducerRecord::to("orders").key("customer-7").value("3 x tea")).await?;
//! println!("written to {}", delivery.await?.partition);
//!
//! let config = ConsumerConfig::new(servers).in_group("readers").offset_reset(OffsetReset::Earliest);
//! let mut consumer = Consumer::new(config)?;
//! consumer.subscribe(["orders"])?;
//! let mut records = consumer.poll(Duration::from_secs(1)).await?;
//! # while records.is_empty() {
//! #     records = consumer.poll(Duration::from_secs(1)).await?;
//! # }
//! for record in &records {
//!     println!("{} {}: {:?}", record.partition, record.offset, record.value);
//! }
//! # assert_eq!(records.iter().next().and_then(|record| record.value.as_deref()), Some(&b"3 x tea"[..]));
//! consumer.close().await?;
//! # Ok(())
//! # }
//! ```
//!
//! There are further examples for [transactions](Producer::send_offsets_to_transaction), [queues](ShareConsumer) and
//! [admin calls](Admin).
//!
//! # Configuration
//!
//! Configure a client either through its typed configuration or with a map of Kafka's keys
//! ([`ProducerConfig::from_properties`]). An unknown key produces a warning that suggests the closest known key.
//!
//! ```
//! use std::time::Duration;
//! use vltava_client::{ClientConfig, CompressionType, ProducerConfig};
//!
//! let fields = ProducerConfig::new(ClientConfig::new("a:9092,b:9092").client_id("shop"))
//!     .compression(CompressionType::Lz4)
//!     .linger(Duration::from_millis(20));
//! let keys = [
//!     ("bootstrap.servers", "a:9092,b:9092"),
//!     ("client.id", "shop"),
//!     ("compression.type", "lz4"),
//!     ("linger.ms", "20"),
//!     ("batch.sise", "65536"),
//! ];
//! let (config, warnings) = ProducerConfig::from_properties(keys)?;
//! assert_eq!(config.linger, fields.linger);
//! assert_eq!(warnings[0].to_string(), "the key `batch.sise` is unknown: did you mean `batch.size`?");
//! # Ok::<(), vltava_client::ConfigError>(())
//! ```
//!
//! # Errors
//!
//! Each kind of operation has its own error enum: [`SendError`], [`TransactionError`], [`ConsumerError`],
//! [`CommitError`] and [`AdminError`]. Network errors are [`RequestError`] and [`ConnectError`]. `code()` returns the
//! Kafka error code, if there is one.
//!
//! Messages name the cause, the affected resource and the remedy. The client recognizes common mistakes: a closed port,
//! a service that is not Kafka, a controller listener and a listener that expects TLS.
//!
//! # Not supported
//!
//! There are no interceptors or serializers. Keys and values are bytes.
//!
//! # Source layout
//!
//! | question | file |
//! |---|---|
//! | Which configuration keys are supported? | `config/` |
//! | How does a connection work? | `connection/`, with a diagram in `task.rs` |
//! | How are brokers discovered and reconnected? | `cluster/` |
//! | What happens to a record between `send` and the broker? | `producer/`, starting at `mod.rs` |
//! | How does a consumer fetch and take part in a group? | `consumer/`, starting at `mod.rs` |
//! | How does a share consumer fetch and acknowledge? | `share/` |
//! | How does a member of a classic group join, and handle errors? | `classic_member.rs` |
//! | How does the client run in a simulation? | `environment.rs` |
//! | How is an admin call routed to brokers? | `admin/rounds.rs` |

mod admin;
mod classic_member;
mod cluster;
pub mod config;
mod connection;
mod consumer;
mod coordinator_link;
#[doc(hidden)]
pub mod environment;
mod fetch_records;
mod group;
mod isolation;
mod join_all;
mod long_wait;
mod producer;
mod share;
mod stream;
#[doc(hidden)]
pub mod watch;

pub use admin::*;
pub use classic_member::{ClassicMember, MemberError};
pub use cluster::Node;
pub use config::{
    Acks, AcquireMode, AdminConfig, AssignmentStrategy, ClientConfig, CompressionType, ConfigError, ConsumerConfig,
    GroupProtocol, KeyWarning, OffsetReset, Partitioner, ProducerConfig, RecoveryStrategy, Secret, SecurityProtocol,
    ShareConsumerConfig,
};
pub use connection::{ConnectError, ConnectFailure, Features, RequestError, raw};
#[doc(hidden)]
pub use connection::{Count, Traffic};
pub use consumer::*;
pub use coordinator_link::{CoordinatorError, CoordinatorLink};
pub use fetch_records::{FetchedBatch, FetchedRecords};
pub use group::{CommittedOffset, ConsumerGroupMetadata};
pub use isolation::IsolationLevel;
#[doc(hidden)]
pub use long_wait::LongWait;
pub use producer::*;
pub use share::{AcknowledgeError, ShareConsumer, ShareRecord};
pub use types::{ErrorCode, TopicPartition, Uuid};
pub use wire::{DescribeActivityRequest, DescribeActivityResponse, describe_activity_response};

/// Compiles the Rust blocks of the manual's guide as doc tests.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/how-to/rust-client.md")]
pub struct Guide;
