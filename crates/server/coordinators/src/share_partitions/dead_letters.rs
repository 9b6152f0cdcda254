//! Writes dead letters (KIP-1191). A record is archived only after the dead-letter topic has acknowledged its letter
//! with `acks=all`. Until then it stays in flight, and the write is retried.

use std::convert::Infallible;
use std::time::Duration;

use batch::{BatchBuilder, BatchError, BatchView, Codec, Compression, DecompressionLimit, Record, Records};
use bytes::Bytes;
use config::TopicOptions;
use metadata::ConfigResource;
use observe::Seldom;
use replicas::live_config::{LiveConfig, set_for};
use replicas::partition::{Isolation, Partition};
use shares::partition::DeadLetter;
use types::{Backoff, ErrorCode, Offset, Str, Uuid};

use super::{LedPartition, ShareParts, scan, truncation};

/// The limits of one batch of dead letters. Its first letter may be larger.
const MAX_LETTERS: usize = 1_000;
const MAX_BATCH_BYTES: usize = 256 * 1024;
/// Limits the memory for decoding a record that is copied.
const MAX_HEADERS: i32 = 500_000;
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Marks a letter whose record should be copied, but was deleted or compacted away.
const MISSING_HEADER: &str = "vltava.dlq.missing";
const NEW_TOPIC_CONFIGS: [(&str, &str); 2] =
    [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.type", "LogAppendTime")];

#[derive(Debug, thiserror::Error)]
enum DeadLetterError {
    #[error("the record failed while the group had a dead-letter topic; set errors.deadletterqueue.topic.name again")]
    Unset,
    #[error("the name must start with `{0}` (errors.deadletterqueue.topic.name.prefix), and not with `__`")]
    Name(String),
    #[error("the topic does not exist; create it, or set errors.deadletterqueue.auto.create.topics.enable=true")]
    NoTopic,
    #[error("creating the topic failed with {0}; create it with errors.deadletterqueue.group.enable=true")]
    Create(ErrorCode),
    #[error("set errors.deadletterqueue.group.enable=true on the topic")]
    NotEnabled,
    #[error("reading the record failed with {0}; errors.deadletterqueue.copy.record.enable=false omits it")]
    Read(ErrorCode),
    #[error("the record is being downloaded from the object store")]
    Downloading,
    #[error("reading the partition's leader epochs failed with {0}; check its leader and its log directory")]
    Epochs(ErrorCode),
    #[error("the record cannot be copied: {0}; errors.deadletterqueue.copy.record.enable=false omits it")]
    Batch(#[from] BatchError),
    #[error("the write failed with {0}; check the topic's leader, ISR, max.message.bytes, cleanup.policy and ACLs")]
    Produce(ErrorCode),
}

/// A partition of the dead-letter topic.
struct Target {
    topic_id: Uuid,
    partition: i32,
    max_bytes: usize,
}

impl LedPartition {
    pub(super) async fn write_dead_letters(&self) -> Infallible {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let due: Option<Vec<_>> =
                self.state.lock().machine.as_ref().map(|it| it.dead_letters().take(MAX_LETTERS).collect());
            let Some(due) = due.filter(|due| !due.is_empty()) else {
                self.archiver.notified().await;
                continue;
            };
            let config = self.state.lock().config.clone();
            let written = Box::pin(self.write_batch(&config.dead_letter_topic, config.copies_records, &due)).await;
            if matches!(written, Err(DeadLetterError::Downloading)) {
                tasks::sleep(MIN_BACKOFF).await;
                continue;
            }
            self.shares.metrics.count_dead_letters(&self.key.group, written.as_ref().ok().copied());
            match written {
                Ok(count) => {
                    self.change(|machine, _| machine.archive(&due[..count]));
                    backoff.reset();
                }
                Err(error) => {
                    self.report_failure(&config.dead_letter_topic, due[0].offset, &error);
                    tasks::sleep(backoff.next_delay(self.shares.parts.client.random.next_u64())).await;
                }
            }
        }
    }

    fn report_failure(&self, topic: &str, offset: Offset, error: &DeadLetterError) {
        static LINE: Seldom = Seldom::new();
        LINE.say(self.shares.parts.clock.monotonic(), |left_out| {
            tracing::warn!(
                group = %self.key.group, partition = %self.partition, offset, topic, %error, left_out,
                "cannot write a dead letter; keeping the record and retrying"
            );
        });
        // This ends the retries if the group was deleted.
        self.state.lock().reads_requested += 1;
        self.writer.notify_one();
    }

    /// Writes the first of these letters, and returns their number.
    async fn write_batch(&self, topic: &Str, copies: bool, due: &[DeadLetter]) -> Result<usize, DeadLetterError> {
        let parts = &self.shares.parts;
        if parts.target(topic, self.key.partition)?.is_none() {
            let own = |key: &str| parts.settings.explicit(key).map_or(-1, |_| parts.settings.get_int(key));
            let (partitions, replicas) = (own("num.partitions"), own("default.replication.factor") as i16);
            parts
                .client
                .create_topic(topic, partitions, replicas, &NEW_TOPIC_CONFIGS)
                .await
                .map_err(DeadLetterError::Create)?;
        }
        let target = parts.target(topic, self.key.partition)?.ok_or(DeadLetterError::NoTopic)?;
        let _permit = self.shares.dead_letter_writes.acquire().await;
        let build = || self.build(due, copies, target.max_bytes);
        // Copying reads the disk and decompresses.
        let (batch, count) = if copies { tasks::block_in_place(|| parts.work.in_turn(build)) } else { build() }?;
        let produced = parts.client.produce(target.topic_id, target.partition, batch).await;
        produced.map(|_| count).map_err(DeadLetterError::Produce)
    }

    fn build(&self, due: &[DeadLetter], copies: bool, max_bytes: usize) -> Result<(Bytes, usize), DeadLetterError> {
        let (mut builder, now_ms) = (BatchBuilder::new(0), self.shares.parts.clock.now_ms());
        let mut originals = Originals { partition: &self.partition, batch: None };
        let (number, topic_id) = (self.key.partition.to_string(), self.key.topic_id.to_string());
        let epochs = truncation::epochs_of(&self.partition).map_err(DeadLetterError::Epochs)?;
        for letter in due {
            let record = match copies.then(|| originals.find(letter.offset)).transpose() {
                Err(_) if !builder.is_empty() => break,
                found => found?.flatten(),
            };
            let (offset, count) = (letter.offset.to_string(), letter.delivery_count.to_string());
            let epoch = truncation::epoch_at(&epochs, letter.offset).to_string();
            let headers = [
                ("__dlq.errors.topic", self.partition.topic_name()),
                ("__dlq.errors.partition", number.as_str()),
                ("__dlq.errors.offset", offset.as_str()),
                ("__dlq.errors.group", self.key.group.as_str()),
                ("__dlq.errors.delivery.count", count.as_str()),
                ("__dlq.errors.message", letter.cause.message()),
                // A recreated topic and an unclean leader reuse offsets.
                ("vltava.dlq.topic.id", topic_id.as_str()),
                ("vltava.dlq.leader.epoch", epoch.as_str()),
            ];
            let missing = (copies && record.is_none()).then_some((MISSING_HEADER, "true"));
            let headers =
                headers.into_iter().chain(missing).map(|(key, value)| (key.as_bytes(), Some(value.as_bytes())));
            let (key, value) = record.as_ref().map_or((None, None), |it| (it.key.as_deref(), it.value.as_deref()));
            let size = builder.size() + builder.size_of_record(now_ms, key, value, headers.clone());
            if size > max_bytes.min(MAX_BATCH_BYTES) && !builder.is_empty() {
                break;
            }
            builder.append_record(now_ms, key, value, headers);
        }
        // The record may have fitted into its own topic only because it was compressed.
        let codec = if builder.size() > max_bytes { Codec::Zstd } else { Codec::None };
        let count = builder.count() as usize;
        Ok((builder.compression(Compression::new(codec)).build()?, count))
    }
}

/// Finds records by ascending offsets.
struct Originals<'p> {
    partition: &'p Partition,
    /// The offset after the last batch that was read, and its remaining records.
    batch: Option<(Offset, std::iter::Peekable<Records>)>,
}

impl Originals<'_> {
    fn find(&mut self, offset: Offset) -> Result<Option<Record>, DeadLetterError> {
        if self.batch.as_ref().is_none_or(|(end, _)| offset >= *end) {
            if !(self.partition.log_start()..self.partition.log_end()).contains(&offset) {
                return Ok(None);
            }
            let read =
                scan::read(self.partition, offset, 1, true, Isolation::Uncommitted).map_err(DeadLetterError::Read)?;
            if offset >= read.high_watermark {
                // A new leader's high watermark can lag.
                return Err(DeadLetterError::Read(ErrorCode::OffsetNotAvailable));
            }
            if read.data.is_none() && self.partition.is_remote(offset) {
                return Err(DeadLetterError::Downloading);
            }
            let Some(data) = read.data else {
                return scan::check_empty(self.partition, offset..offset + 1)
                    .map(|()| None)
                    .map_err(DeadLetterError::Read);
            };
            scan::check_first(self.partition, &data, offset..read.high_watermark).map_err(DeadLetterError::Read)?;
            let bytes = data.read().map_err(|_| DeadLetterError::Read(ErrorCode::KafkaStorageError))?;
            BatchView::parse_stored(&bytes)?.check_crc()?;
            let records = Records::with_limit(&bytes, DecompressionLimit::for_stored(bytes.len()))?;
            self.batch = Some((records.header().next_offset(), records.limit_headers(MAX_HEADERS).peekable()));
        }
        let Some((_, records)) = &mut self.batch else { return Ok(None) };
        while records.next_if(|it| it.as_ref().is_ok_and(|it| it.offset < offset)).is_some() {}
        Ok(records.next_if(|it| !it.as_ref().is_ok_and(|it| it.offset > offset)).transpose()?)
    }
}

impl ShareParts {
    /// Where the letters of a partition with this number go. `None` if the topic must be created first.
    fn target(&self, name: &Str, source: i32) -> Result<Option<Target>, DeadLetterError> {
        if name.is_empty() {
            return Err(DeadLetterError::Unset);
        }
        let image = self.cluster.image();
        let live = LiveConfig::of(&image, self.settings.node_id());
        let layers = live.layers(&self.settings);
        let prefix = layers.value("errors.deadletterqueue.topic.name.prefix").unwrap_or_default();
        if name.starts_with("__") || !name.starts_with(prefix.trim()) {
            return Err(DeadLetterError::Name(prefix));
        }
        let Some(topic) = image.topic(name) else {
            let creates = layers.value("errors.deadletterqueue.auto.create.topics.enable").unwrap_or_default();
            return if creates.trim().eq_ignore_ascii_case("true") { Ok(None) } else { Err(DeadLetterError::NoTopic) };
        };
        let options = TopicOptions::resolve(&set_for(&image, &ConfigResource::topic(name)), |key| layers.value(key));
        if !options.errors_deadletterqueue_group_enable {
            return Err(DeadLetterError::NotEnabled);
        }
        let partition = source % topic.partitions.len().max(1) as i32;
        Ok(Some(Target { topic_id: topic.id, partition, max_bytes: options.max_message_bytes as usize }))
    }
}
