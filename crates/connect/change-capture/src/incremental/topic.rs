//! Signals from partition 0 of a Kafka topic. A signal is a JSON command to a connector, such as to start an
//! incremental snapshot. Connectors can share the topic: a record's key is the `topic.prefix` of its connector.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConfigError, ConnectorContext, Error, Result, TaskHost, TopicPartition};
use connector_support::net;
use runtime::Random;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use types::Backoff;
use vltava_client::{Consumer, ConsumerConfig};

use super::{Signal, has_channel};

pub(super) const SERVERS: &str = "signal.kafka.bootstrap.servers";
/// After a failure, a poll that lasts this long without an error shows that the consumer works again.
const RECOVERY_POLL_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_secs(5);

/// Which records are new.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Position {
    topic: String,
    /// When the connector first read the topic, which need not have existed then. Older records are ignored.
    since_ms: i64,
    /// The next offset to read.
    offset: i64,
}

/// A signal or the reason why its record is invalid, and the position after it.
pub(crate) type Received = (Result<Signal>, Position);

/// Where to start, if the channel is enabled.
pub(crate) fn start(context: &ConnectorContext, stored: Option<Position>) -> Option<Position> {
    let config = &context.config;
    let default = format!("{}-signal", config.text("topic.prefix"));
    let topic = config.get("signal.kafka.topic").map_or(default, str::to_owned);
    let first = Position { topic, since_ms: jiff::Timestamp::now().as_millisecond(), offset: 0 };
    // A position in another topic is discarded.
    has_channel(config, "kafka").then(|| stored.filter(|stored| stored.topic == first.topic).unwrap_or(first))
}

/// Reads until the receiver is dropped. A failure is a warning, because the changes must continue to flow.
pub(crate) async fn read(
    context: ConnectorContext,
    host: Arc<dyn TaskHost>,
    mut position: Position,
    signals: mpsc::Sender<Received>,
) {
    let mut backoff = Backoff::constant(RETRY_BACKOFF);
    let mut retrying = context.config.warnings().retrying_in_background("read signals");
    while let Err(error) = consume(&context, &*host, &mut position, &signals, &mut retrying).await {
        retrying.failed(&error);
        context.config.warnings().warn("signal.kafka.topic", error.context("cannot read signals"));
        tokio::time::sleep(backoff.next_delay(Random::system().next_u64())).await;
    }
}

/// Sends this connector's signals from `position` on, and advances that. Returns `Ok` only when the receiver is
/// dropped. `retrying` reports to the worker whether the reads fail.
async fn consume(
    context: &ConnectorContext,
    host: &dyn TaskHost,
    position: &mut Position,
    signals: &mpsc::Sender<Received>,
    retrying: &mut connect_api::Retrying,
) -> Result<()> {
    let mut consumer = consumer(context)?;
    let partition = TopicPartition::new(position.topic.as_str(), 0);
    consumer.assign([partition.clone()]).map_err(Error::failed)?;
    consumer.seek(&partition, position.offset).map_err(Error::failed)?;
    let own_key = context.config.text("topic.prefix").as_bytes();

    loop {
        let timeout = if retrying.is_failing() { RECOVERY_POLL_TIMEOUT } else { POLL_TIMEOUT };
        let records = consumer.poll(timeout).await.map_err(Error::failed)?;
        retrying.succeeded();

        for record in records {
            position.offset = record.offset + 1;
            let is_own = record.key.as_deref() == Some(own_key);
            if is_own && record.timestamp_ms < position.since_ms {
                let reason = "the signal is older than the connector's first start with this topic; send it again";
                // The worker counts this one record as skipped, and logs it.
                host.skip_at(&format_args!("{partition} at offset {}", record.offset), 1, reason);
            } else if is_own {
                let signal = serde_json::from_slice(record.value.as_deref().unwrap_or_default());
                let signal =
                    signal.map_err(|why| Error::data(format!("{partition} at offset {}: {why}", record.offset)));
                // The receiver stores the position in the source offset, so that a restart continues after this signal.
                // An invalid signal is sent as an error, and does not end the read.
                if signals.send((signal, position.clone())).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
}

/// Builds the consumer from the keys `signal.consumer.*`.
fn consumer(context: &ConnectorContext) -> Result<Consumer, ConfigError> {
    const PREFIX: &str = "signal.consumer.";
    let mut properties = context.config.with_prefix(PREFIX);
    // The position is part of the source offset, so the consumer uses no group and commits nothing.
    properties.remove("group.id");
    properties.entry("client.id".to_owned()).or_insert_with(|| format!("connector-signals-{}", context.name));
    for (key, value) in [("bootstrap.servers", context.config.text(SERVERS)), ("isolation.level", "read_committed")] {
        properties.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
    // Fails if the keys name files or a login that a connector may not use.
    net::check_client_files(PREFIX, &mut properties, &*context.files)?;
    let fixed = [("enable.auto.commit", "false"), ("auto.offset.reset", "earliest")];
    properties.extend(fixed.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let invalid = |error| ConfigError::new(SERVERS, error);
    let (config, warnings) = ConsumerConfig::from_properties(properties).map_err(invalid)?;
    for warning in warnings.iter() {
        context.config.warnings().warn("signal.consumer.*", warning);
    }
    Consumer::new(config).map_err(invalid)
}
