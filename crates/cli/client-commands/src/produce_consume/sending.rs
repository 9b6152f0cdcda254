//! Sends records, many at a time, until the first one fails. However sending ends, it waits for the records in flight.
//!
//! A record's *position* is its number in the input. `Stop::finish` gives work a grace period after a stop signal, and
//! returns `None` if that is not enough.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use terminal::connect::warn_while_unreachable;
use terminal::exit::Failure;
use terminal::output::partition_range;
use terminal::stop::Stop;
use terminal::waiting;
use tokio::time::timeout;
use types::ErrorCode;
use vltava_client::{
    Admin, ConfigResource, Delivery, DescribeConfigs, Producer, ProducerConfig, ProducerRecord, RecordMetadata,
    SendError,
};

use super::line_format::Outgoing;
use super::positions::Positions;

/// The maximum number of unacknowledged records.
const MAX_IN_FLIGHT: usize = 10_000;
/// How long a missing topic or partition may take to appear in the metadata before that is reported.
const APPEARS_WITHIN: Duration = Duration::from_millis(500);
/// How long the lookup of the topic may delay the first record, unless `max.block.ms` is shorter.
const MAX_LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

const UNACKNOWLEDGED: &str = "the brokers have not acknowledged the last records";

/// What is known about the records that were sent.
#[derive(Default)]
pub(super) struct Written {
    pub(super) count: u64,
    pub(super) positions: Positions,
    /// For each partition, the offset after its last acknowledged record.
    pub(super) next_offsets: BTreeMap<i32, i64>,
    /// True if a record may have been written without an acknowledgement.
    pub(super) is_uncertain: bool,
}

/// A producer and its records in flight.
pub struct Sending {
    producer: Producer,
    topic: String,
    /// Each with its position in the input.
    pending: VecDeque<(u64, Delivery)>,
    /// The position of the record that is sent next.
    pub(super) position: u64,
    pub(super) written: Written,
    /// The last known number of partitions; 0 before the first record.
    pub(super) partitions: usize,
    /// True if a missing topic is waited for even when the broker will not create it.
    is_patient: bool,
    lookup_timeout: Duration,
}

impl Sending {
    /// Sends to this topic.
    /// With `is_patient`, it waits for a missing topic even if the brokers will not create it.
    pub fn new(config: ProducerConfig, topic: String, is_patient: bool) -> Result<Sending, Failure> {
        let lookup_timeout = config.max_block.min(MAX_LOOKUP_TIMEOUT);
        let producer = Producer::new(config)?;
        if is_patient {
            // A background task prints the cause once if no bootstrap address accepts connections.
            warn_while_unreachable(&producer.admin());
        }
        Ok(Sending {
            producer,
            topic,
            pending: VecDeque::new(),
            position: 0,
            written: Written::default(),
            partitions: 0,
            is_patient,
            lookup_timeout,
        })
    }

    /// Sends a record. It waits only if too many are in flight or the producer accepts no more, and only briefly after
    /// a stop signal.
    pub async fn send(&mut self, record: &Outgoing, stop: &mut Stop) -> Result<(), Failure> {
        stop.finish(self.hand_over(record)).await.unwrap_or_else(|| Err(interrupted()))
    }

    /// The warning to print if the first record creates the topic, because its name may be misspelt.
    /// `None` if the topic exists, or if that cannot be found out.
    pub(super) async fn creation_warning(&self) -> Option<String> {
        let admin = self.admin();
        let topic = &self.topic;
        let error = admin.describe_topics([topic.as_str()]).await.into_values().next()?.err()?;
        if error.code() != Some(ErrorCode::UnknownTopicOrPartition) {
            return None;
        }
        let others = admin.list_topics().await.unwrap_or_default();
        let names = others.iter().map(|other| other.name.as_str()).filter(|name| name != topic);
        let guess = config::nearest_of(names, topic).map(|name| format!("; did you mean {name}?")).unwrap_or_default();
        Some(format!("the topic {topic} did not exist and was created{guess}"))
    }

    /// An admin for lookups that may fail.
    pub(super) fn admin(&self) -> Admin {
        self.producer.admin().within(self.lookup_timeout)
    }

    /// Waits for the topic's metadata, which may create it.
    pub(super) async fn find_topic(&mut self) -> Result<(), Failure> {
        self.partitions = self.count_partitions().await?;
        Ok(())
    }

    /// Passes a record to the producer, and queues its delivery. Beyond `MAX_IN_FLIGHT`, it waits for the oldest one.
    async fn hand_over(&mut self, record: &Outgoing) -> Result<(), Failure> {
        // This gives the record's partition if a topic with `count` partitions lacks it.
        let missing_partition = |count: usize| {
            record.partition.filter(|partition| !usize::try_from(*partition).is_ok_and(|index| index < count))
        };
        // The partitions are counted before the first record, and again if the topic may have grown to have this one.
        if self.partitions == 0 || missing_partition(self.partitions).is_some() {
            self.find_topic().await?;
        }
        let headers: Vec<(&str, Option<&[u8]>)> =
            record.headers.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
        let sent = ProducerRecord {
            topic: &self.topic,
            partition: record.partition,
            timestamp_ms: record.timestamp_ms,
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
        };
        let delivery = match missing_partition(self.partitions) {
            None => self.producer.send(sent).await?,
            // The topic may have just grown, so the producer gets a short time to refresh its metadata. Without the
            // timeout, it would wait `max.block.ms` for a partition that does not exist.
            Some(number) => match timeout(APPEARS_WITHIN, self.producer.send(sent)).await {
                Ok(sent) => sent?,
                Err(_) => return Err(Failure::new(no_partition(&self.topic, number, self.partitions))),
            },
        };
        self.pending.push_back((self.position, delivery));
        self.position += 1;
        if self.pending.len() > MAX_IN_FLIGHT {
            self.settle_oldest().await?;
        }
        Ok(())
    }

    /// Waits for the topic's metadata, and reports early if the topic does not exist.
    async fn count_partitions(&self) -> Result<usize, Failure> {
        let count = self.producer.partitions_for(&self.topic);
        // `explained` prints this text if the wait takes long.
        let mut count = pin!(waiting::explained("the topic's metadata has not arrived", count));
        let missing = async {
            tokio::time::sleep(APPEARS_WITHIN).await;
            self.is_never_created().await
        };
        // If `missing` gives false, its branch is disabled, and the wait for the metadata continues.
        tokio::select! {
            biased;
            count = &mut count => return Ok(count?),
            true = missing => {}
        }

        let topic = &self.topic;
        let cause = never_created(topic);
        if !self.is_patient {
            return Err(Failure::new(format!("{cause}; create it with `vltava topics create {topic}`")));
        }
        waiting::report(&cause);
        Ok(count.await?)
    }

    /// True if the topic is known to be missing and the brokers are known not to create it.
    async fn is_never_created(&self) -> bool {
        let admin = self.producer.admin();
        let described = admin.describe_topics([self.topic.as_str()]).await;
        let is_missing = described.values().any(|outcome| {
            outcome.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition))
        });
        if !is_missing {
            return false;
        }
        // The first broker's configuration stands for that of all.
        let broker = admin.nodes().await.unwrap_or_default().first().map(|node| ConfigResource::broker(node.id));
        let mut entries =
            admin.describe_configs(broker, DescribeConfigs::default()).await.into_values().flatten().flatten();
        entries.any(|entry| entry.name == "auto.create.topics.enable" && entry.value.as_deref() == Some("false"))
    }

    /// Completes when a record in flight fails, so that a command that waits for input notices it. It can be cancelled
    /// at any time.
    pub async fn failure(&mut self) -> Failure {
        while !self.pending.is_empty() {
            if let Err(failure) = self.settle_oldest().await {
                return failure;
            }
        }
        // Nothing is in flight, so nothing can fail.
        std::future::pending().await
    }

    /// Waits for all records in flight, but only briefly after a stop signal.
    pub async fn settle(&mut self, stop: &mut Stop) -> Result<(), Failure> {
        stop.finish(self.settle_all()).await.unwrap_or_else(|| Err(interrupted()))
    }

    /// Waits for every record in flight, also after a failure, so that all written ones are counted. Returns the first
    /// failure.
    async fn settle_all(&mut self) -> Result<(), Failure> {
        let mut settled = Ok(());
        while !self.pending.is_empty() {
            settled = settled.and(self.settle_oldest().await);
        }
        settled
    }

    /// Waits for the oldest record in flight, and records its outcome. It can be cancelled at any time, because the
    /// record leaves the queue only after the wait.
    async fn settle_oldest(&mut self) -> Result<(), Failure> {
        let Some((position, oldest)) = self.pending.front_mut() else { return Ok(()) };
        let position = *position;
        let outcome = acknowledgement(oldest).await;
        self.pending.pop_front();
        let metadata = outcome.inspect_err(|error| self.written.is_uncertain |= !is_rejected(error))?;
        // With `acks=0`, no offset is known.
        if let Some(offset) = metadata.offset {
            self.written.next_offsets.insert(metadata.partition.partition, offset + 1);
        }
        self.written.count += 1;
        self.written.positions.add(position..=position);
        Ok(())
    }

    /// Waits until every record in flight is written or has failed, but only briefly after a stop signal. Returns the
    /// number of acknowledged records, and the result for the others.
    pub async fn end(self, stop: &mut Stop) -> (u64, Result<(), Failure>) {
        let (written, settled) = self.finish(stop).await;
        (written.count, settled)
    }

    /// Like [`Self::end`], with the positions of the written records.
    pub(super) async fn finish(mut self, stop: &mut Stop) -> (Written, Result<(), Failure>) {
        if let Some(settled) = stop.finish(self.settle_all()).await {
            // Every record has its outcome already, so it does not matter if a signal cuts the close short.
            stop.finish(self.producer.close()).await;
            return (self.written, settled);
        }
        // A signal has ended the wait, so only the acknowledgements that have already arrived count.
        // Other partitions may have acknowledged later records.
        for (position, delivery) in self.pending {
            if let Some(Ok(_)) = delivery.now_or_never() {
                self.written.count += 1;
                self.written.positions.add(position..=position);
            }
        }
        (Written { is_uncertain: true, ..self.written }, Err(interrupted()))
    }
}

pub(super) fn never_created(topic: &str) -> String {
    format!("the topic {topic} does not exist, and `auto.create.topics.enable` is off")
}

pub(super) fn no_partition(topic: &str, number: i32, count: usize) -> String {
    format!(
        "{topic} has no partition {number}: {}. Omit --partition, or add --ignore-partitions to ignore the partitions \
         in JSON lines",
        partition_range(count)
    )
}

/// Whether the record is known not to be in the log.
fn is_rejected(error: &SendError) -> bool {
    use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge, TopicAuthorizationFailed};
    matches!(
        error.code(),
        Some(InvalidRecord | InvalidTimestamp | MessageTooLarge | RecordListTooLarge | TopicAuthorizationFailed)
    )
}

/// Most records are acknowledged by the time that they are awaited, and need no timer.
async fn acknowledgement(delivery: &mut Delivery) -> Result<RecordMetadata, SendError> {
    match (&mut *delivery).now_or_never() {
        Some(outcome) => outcome,
        None => waiting::explained(UNACKNOWLEDGED, delivery).await,
    }
}

fn interrupted() -> Failure {
    Failure::new("interrupted: the last records sent were not acknowledged, so they may or may not have been written")
}
