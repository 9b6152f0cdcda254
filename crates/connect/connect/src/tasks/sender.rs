//! Takes a source's records through the pipeline to the producer.

use std::sync::Arc;

use connect_api::{Error, ErrorKind, Record, Result, SourceBatch, Text, Verdict};
use runtime::Clock;
use vltava_client::{Delivery, ErrorCode, Producer, ProducerConfig, ProducerRecord, SendError};

use super::control::Control;
use super::errors::{Attempts, BadRecord, ErrorHandler, Remedy};
use super::host::Start;
use super::keys::check_topic;
use super::output_topics::OutputTopics;
use super::pipeline::{Failure, Pipeline, Stage, add_filler_key, ends_read};
use super::table_topics::TableTopics;
use super::topics::{ActiveTopics, TopicCreator};
use crate::offsets::Change;
use crate::stores::log::send_error;

/// The source partitions that a message about a batch names.
const MAX_LOGGED_OFFSETS: usize = 4;

/// The bytes that a source may have in flight. `buffer.memory` itself cannot be that small, because the producer reserves
/// `batch.size` of it for each partition that has a record waiting.
pub(super) fn max_bytes_in_flight(config: &ProducerConfig) -> usize {
    config.buffer_memory / 8
}

/// A batch whose records are with the producer.
pub(super) struct Sent {
    /// One entry per record, which is `None` if the record was dropped.
    pub deliveries: Vec<Option<Delivery>>,
    /// The records as the task returned them, if they are needed to report one that the broker rejects.
    pub originals: Vec<Record>,
    /// The size of the keys and values.
    pub bytes: usize,
    /// The source partitions with their new offsets, to store once the batch is delivered.
    pub offsets: Vec<Change>,
    /// The source's number for the batch, which it gets back when the batch is delivered and when it is stored.
    pub ticket: Option<u64>,
    pub ends_transaction: bool,
}

impl Sent {
    /// The number of records that the producer has taken.
    pub fn count(&self) -> usize {
        self.deliveries.iter().flatten().count()
    }
}

pub(super) struct Sender {
    producer: Producer,
    pipeline: Pipeline,
    errors: Arc<ErrorHandler>,
    control: Arc<Control>,
    /// Reports the topics that the task uses, for the connector's list of topics.
    active: ActiveTopics,
    /// Watches the topics that the source writes, to notice one that is missing or was recreated.
    outputs: Arc<OutputTopics>,
    /// The topic of the batch's previous record, which `outputs` knows already.
    last_topic: Option<Text>,
    /// `None` if the connector or the worker leaves the creation of topics to the broker.
    creator: Option<TopicCreator>,
    tables: TableTopics,
    is_transactional: bool,
    /// A transform takes each record's topic from its content. Only then is an invalid name the fault of one record.
    routes_by_content: bool,
    /// The bytes that the current batch has had so far.
    bytes: usize,
    clock: Clock,
    /// The last value of [`Record::BROADCAST_ID`].
    broadcast_id: i64,
    /// The number of records that have got a filler key.
    filled: u64,
}

impl Sender {
    pub fn new(
        start: &Start,
        producer: Producer,
        errors: Arc<ErrorHandler>,
        outputs: Arc<OutputTopics>,
    ) -> Result<Sender> {
        let may_create = start.environment.settings.topic_creation;
        Ok(Sender {
            tables: TableTopics::new(producer.clone(), outputs.clone(), start.control.clone(), may_create),
            producer,
            pipeline: start.pipeline()?,
            errors,
            control: start.control.clone(),
            active: ActiveTopics::new(start.control.owner.clone()),
            outputs,
            last_topic: None,
            creator: TopicCreator::new(start)?,
            is_transactional: start.environment.settings.exactly_once,
            routes_by_content: start.context.config.routes_by_content(),
            bytes: 0,
            clock: vltava_client::environment::clock(),
            broadcast_id: 0,
            filled: 0,
        })
    }

    pub fn producer(&self) -> &Producer {
        &self.producer
    }

    /// Transforms and encodes the records of a batch, and gives them to the producer. The result has their pending
    /// acknowledgements.
    pub async fn send(&mut self, batch: SourceBatch) -> Result<Sent> {
        let SourceBatch { records, offsets, ticket, ends_transaction } = batch;
        self.tables.check_declared().await?;
        self.control.metrics.add_batch(records.len());
        // Each batch reports its topics again, because a user may have reset the connector's list of topics.
        self.active.begin_batch();
        self.last_topic = None;
        let now_ms = self.clock.now_ms();
        // The transforms change a record in place, but a retry or a report of a bad record needs it as it was.
        let mut originals = if self.errors.needs_originals() { records.clone() } else { Vec::new() };
        let mut deliveries = Vec::with_capacity(records.len());
        // The number of records that transforms have dropped, and the topic of the first.
        let mut filtered = None;

        for (index, mut record) in records.into_iter().enumerate() {
            let outcome = match self.send_record(&mut record, now_ms).await {
                Ok(None) => {
                    filtered.get_or_insert((0, record.topic)).0 += 1;
                    Ok(None)
                }
                Ok(delivery) => Ok(delivery),
                Err(failure) => {
                    // Without `originals` there is no retry, and no report shows the record's content, so the
                    // transformed record is enough.
                    Box::pin(self.recover(located(failure, &offsets), originals.get(index).unwrap_or(&record), now_ms))
                        .await
                }
            };
            match outcome {
                Ok(delivery) => deliveries.push(delivery),
                // The earlier records of the batch are written, but its offsets are not stored, so a restart repeats
                // them. After the note, the worker restarts the task only once by itself, to limit the duplicates.
                Err(error) if !self.is_transactional && deliveries.iter().any(Option::is_some) => {
                    self.control.note_records_to_repeat();
                    return Err(without_restart(error));
                }
                Err(error) => return Err(error),
            }
        }

        // The dropped records are counted and logged once for the whole batch.
        if let Some((count, topic)) = filtered {
            self.errors.filtered(count, || format!("a record for the topic {topic}{}", position(&offsets)));
        }
        // If the content of a bad record is neither logged nor sent to a dead letter queue, only retries needed the
        // copies.
        if !self.errors.reports_records() {
            originals = Vec::new();
        }
        Ok(Sent { deliveries, originals, bytes: std::mem::take(&mut self.bytes), offsets, ticket, ends_transaction })
    }

    /// Retries a failed record from its `original`, as far as `errors.retry.timeout` allows. `None` means that it was
    /// skipped or dropped.
    #[cold]
    async fn recover(&mut self, mut failure: Failure, original: &Record, now_ms: i64) -> Result<Option<Delivery>> {
        let mut attempts = Attempts::default();
        while self.errors.handle(failure, BadRecord::Polled(original), &mut attempts).await? == Remedy::Retry {
            match self.send_record(&mut original.clone(), now_ms).await {
                Ok(delivery) => return Ok(delivery),
                Err(next) => failure = next,
            }
        }
        Ok(None)
    }

    /// Transforms a record and produces it. `None` means that a transform has dropped it.
    async fn send_record(&mut self, record: &mut Record, now_ms: i64) -> Result<Option<Delivery>, Failure> {
        // The marker that ends a new read of a captured table skips the transforms, which expect rows. The source has
        // named its topic as they would.
        if !ends_read(record) && self.pipeline.transform(record)? == Verdict::Drop {
            return Ok(None);
        }
        if self.last_topic.as_ref() != Some(&record.topic) {
            self.outputs.note(&record.topic);
            if self.tables.is_missing(&record.topic) {
                self.check_name(&record.topic)?;
                Box::pin(self.tables.create(&record.topic, self.creator.as_ref())).await.map_err(produce_failure)?;
            }
            self.last_topic = Some(record.topic.clone());
        }
        if record.partition == Some(Record::ALL_PARTITIONS) {
            return Box::pin(self.broadcast(record, now_ms)).await;
        }
        if self.tables.needs_filler_key(record) {
            if self.tables.must_end_compaction(&record.topic) {
                Box::pin(self.tables.end_compaction(&record.topic)).await.map_err(produce_failure)?;
            }
            self.filled += 1;
            add_filler_key(record, format_args!("row.{now_ms}.{}", self.filled));
        }
        self.produce(record, now_ms).await
    }

    /// Writes a record to each partition of its topic. It waits for all deliveries but the last, which it returns.
    async fn broadcast(&mut self, record: &Record, now_ms: i64) -> Result<Option<Delivery>, Failure> {
        if let Some(creator) = self.creator.as_mut().filter(|creator| !creator.knows(&record.topic)) {
            // Such a record does not show whether the others have keys. In doubt, the topic is created as configured.
            let has_key = self.tables.has_key(&record.topic).unwrap_or(true);
            creator.ensure(&record.topic, has_key).await.map_err(produce_failure)?;
        }

        let count = self.producer.partitions_for(&record.topic).await.map_err(|error| send_failure(&error))?;
        let mut copy = record.clone();
        // The copies share an id that grows with each broadcast. It follows the clock, so that it also grows across
        // restarts.
        self.broadcast_id = now_ms.max(self.broadcast_id + 1);
        // A compacted topic rejects a record without a key.
        if self.tables.needs_filler_key(record)
            || record.key.value.is_null() && self.outputs.is_compacted(&record.topic).await.map_err(produce_failure)?
        {
            add_filler_key(&mut copy, format_args!("broadcast.{}", self.broadcast_id));
        }

        // These headers let a reader recognize the copies of one record.
        if count > 1 {
            let numbers = [(Record::BROADCAST_ID, self.broadcast_id), (Record::BROADCAST_PARTITIONS, count as i64)];
            copy.headers.extend(numbers.map(|(key, number)| connect_api::Header {
                key: key.into(),
                data: connect_api::Data::new(connect_api::Schema::of(connect_api::Type::Int64), number),
            }));
        }

        let mut deliveries = Vec::new();
        for partition in 0..count as i32 {
            deliveries.extend(self.produce(&mut Record { partition: Some(partition), ..copy.clone() }, now_ms).await?);
        }
        let last = deliveries.pop();
        for delivery in deliveries {
            delivery.await.map_err(|error| send_failure(&error))?;
        }
        Ok(last)
    }

    /// Encodes a record, creates its topic if necessary, and gives the record to the producer. It waits while the
    /// producer's buffer is full.
    async fn produce(&mut self, record: &mut Record, now_ms: i64) -> Result<Option<Delivery>, Failure> {
        let encoded = self.pipeline.encode(record).await?;
        // The name is checked before a topic is created. Otherwise it is checked only after a failed send.
        if self.creator.as_ref().is_some_and(|creator| !creator.knows(&record.topic)) {
            self.check_name(&record.topic)?;
        }
        if let Some(creator) = self.creator.as_mut().filter(|creator| !creator.knows(&record.topic)) {
            Box::pin(creator.ensure(&record.topic, !record.key.value.is_null())).await.map_err(produce_failure)?;
        }
        let (key, value, headers) = self.pipeline.bytes(encoded);
        let headers: Vec<_> = headers
            .iter()
            .map(|header| (str::from_utf8(&header.key).unwrap_or_default(), header.value.as_deref()))
            .collect();
        self.bytes += key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        let timestamp_ms = record.timestamp_ms.or(Some(now_ms));
        let produced = ProducerRecord {
            topic: &record.topic,
            partition: record.partition,
            timestamp_ms,
            key,
            value,
            headers: &headers,
        };
        loop {
            match self.producer.send(produced).await {
                Ok(delivery) => {
                    // Only now is the name known to be a topic's. It becomes the key of a status record.
                    self.active.note(&record.topic);
                    return Ok(Some(delivery));
                }
                Err(error @ SendError::BufferFull(_)) => self.errors.warn(&error.to_string(), "waiting for Kafka"),
                // An invalid topic name explains the failure better than the producer's error.
                Err(error) => return self.check_name(&record.topic).and(Err(send_failure(&error))),
            }
        }
    }

    /// An invalid name of a table's or a collection's topic concerns all its records, so it is never tolerated.
    /// The exception is a name that a transform has taken from the record's content.
    #[cold]
    fn check_name(&self, topic: &str) -> Result<(), Failure> {
        let Some(invalid) = check_topic("topic", topic) else { return Ok(()) };
        let message = format!(
            "{}. Rename it with the transform RegexRouter, or with a key such as `topic.namespace.map` or \
             `route.topic.regex`",
            invalid.message
        );
        Err(produce_failure(if self.routes_by_content { Error::data(message) } else { Error::fatal(message) }))
    }
}

/// Describes where a batch is in its source. Single records have no source offsets.
fn position(offsets: &[Change]) -> String {
    let mut shown = offsets[..offsets.len().min(MAX_LOGGED_OFFSETS)].to_vec();
    if shown.is_empty() {
        return String::new();
    }
    // These keys hold a connector's own state, which is long and says nothing about the position.
    for offset in shown.iter_mut().filter_map(|(_, offset)| offset.as_mut()) {
        offset.retain(|key, _| !key.starts_with("vltava_"));
    }
    format!(" (its batch ends at the source offsets {})", serde_json::json!(shown))
}

/// Adds the position of a record's batch to its failure, unless Kafka would have failed any record.
pub(super) fn located(mut failure: Failure, offsets: &[Change]) -> Failure {
    let is_of_kafka = matches!(failure.stage, Stage::Produce) && failure.error.kind != ErrorKind::Data;
    if !is_of_kafka && !is_denied_write(&failure.error) {
        failure.error.message.push_str(&position(offsets));
    }
    failure
}

/// In a transaction, the code arrives as the text of the reason to abort.
fn is_denied_write(error: &Error) -> bool {
    error.message.contains(ErrorCode::TopicAuthorizationFailed.name())
}

fn produce_failure(error: Error) -> Failure {
    Failure { stage: Stage::Produce, class: "org.apache.kafka.clients.producer.KafkaProducer".into(), error }
}

/// Classifies a failed send. It is an error of the kind `Data` only if the record itself is the cause.
pub(super) fn send_failure(error: &SendError) -> Failure {
    use ErrorCode::{InvalidRecord, InvalidTimestamp, MessageTooLarge, RecordListTooLarge};
    produce_failure(match error.code() {
        Some(MessageTooLarge | RecordListTooLarge) => Error::data(format!(
            "{error}; raise `producer.override.max.request.size` and the topic's `max.message.bytes`"
        )),
        Some(InvalidTimestamp) => Error::data(format!(
            "{error}; check the time zone of the timestamp, or raise the topic's `message.timestamp.after.max.ms` or \
             `message.timestamp.before.max.ms`"
        )),
        Some(InvalidRecord) if has_failed_schema_validation(error) => Error::data(format!(
            "{error}; use a converter that registers schemas, such as `avro`, with the topic's subject name strategy"
        )),
        Some(InvalidRecord) => Error::data(format!(
            "{error}; if the topic is compacted, add a key with ValueToKey, or run \
             `vltava configs alter --topic TOPIC --set cleanup.policy=delete` and restart the task; a truncate event \
             gets a key if the connector has the permission DescribeConfigs on the topic"
        )),
        Some(ErrorCode::UnknownTopicOrPartition) => Error::failed(format!(
            "{error}; create the topic, or set `topic.creation.default.partitions` and \
             `topic.creation.default.replication.factor`"
        )),
        _ => send_error(error),
    })
}

/// Only the message distinguishes this cause of INVALID_RECORD from a missing key.
fn has_failed_schema_validation(error: &SendError) -> bool {
    matches!(error, SendError::Refused { message: Some(message), .. } if message.contains("schema validation"))
}

/// Makes the error of a bad record fatal, so that the worker does not restart the task. A restart would meet the same
/// record again, and write the records before it once more each time.
pub(super) fn without_restart(error: Error) -> Error {
    if error.kind == ErrorKind::Data { Error::fatal(error) } else { error }
}

#[cfg(test)]
mod tests {
    use vltava_client::TopicPartition;

    use super::*;

    #[test]
    fn advice_for_an_invalid_record_follows_its_cause() {
        let advice = |message: &str| {
            let partition = TopicPartition::new("t", 0);
            let message = Some(message.to_owned());
            send_failure(&SendError::Refused { partition, code: ErrorCode::InvalidRecord, message }).error.message
        };
        assert!(advice("the record has no key").contains("cleanup.policy"));

        let advice = advice("record 0 of the batch fails the schema validation: its value has no schema id");
        assert!(advice.contains("converter") && !advice.contains("cleanup.policy"), "{advice}");
    }
}
