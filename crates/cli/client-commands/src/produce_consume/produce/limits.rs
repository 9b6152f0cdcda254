//! Checks records against the limits of the producer and the brokers, and warns if retention would soon delete them.

use std::cell::Cell;

use batch::BatchBuilder;
use runtime::Clock;
use terminal::output::{counted, time};
use types::ErrorCode;
use vltava_client::{Admin, CompressionType, ConfigResource, DescribeConfigs, ProducerConfig};

use crate::produce_consume::line_format::Outgoing;
use crate::produce_consume::sending::{never_created, no_partition};

/// An upper bound on what a batch adds to the bytes of a record, and of each of its headers.
const OVERHEAD_BYTES: usize = 100;

/// The limits for the records of one topic. One that the user may not read is absent, and only the broker checks it.
pub(super) struct Limits {
    topic: String,
    /// When these limits were looked up, in milliseconds since 1970.
    pub(super) read_ms: i64,
    max_request_size: usize,
    /// It is absent with compression, because it limits the compressed batch.
    max_message_bytes: Option<usize>,
    partitions: Option<usize>,
    pub(super) is_compacted: bool,
    /// For a topic that does not exist, whether the brokers would create it.
    would_be_created: Option<bool>,
    /// The keys that limit timestamps, with the earliest and the latest time.
    times: [(&'static str, i64); 2],
    /// Retention deletes records that are older than this time. The warning clears it, so that it is printed once.
    retained_from_ms: Cell<Option<i64>>,
    /// True if the topic has `LogAppendTime`. The warning clears it, so that it is printed once.
    replaces_times: Cell<bool>,
    /// Why the topic's limits are unknown.
    unknown: Option<String>,
}

impl Limits {
    /// Looks up the limits of the topic, or if it does not exist, those that it would be created with. A failed
    /// request leaves the limits that depend on it absent.
    pub(super) async fn of(admin: &Admin, topic: &str, config: &ProducerConfig) -> Limits {
        let mut unknown = None;
        let mut partitions = None;
        let mut is_missing = false;
        let resource = match admin.describe_topics([topic]).await.into_values().next().transpose() {
            Ok(described) => {
                partitions = described.map(|topic| topic.partitions.len());
                Some(ConfigResource::topic(topic))
            }
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                is_missing = true;
                // A new topic would get the brokers' defaults, so those of any broker stand in.
                admin.nodes().await.unwrap_or_default().first().map(|node| ConfigResource::broker(node.id))
            }
            Err(error) => {
                unknown = Some(error.to_string());
                None
            }
        };

        let mut entries = Vec::new();
        if let Some(resource) = resource {
            for described in admin.describe_configs([resource], DescribeConfigs::default()).await.into_values() {
                entries = described.map_err(|error| unknown = Some(error.to_string())).unwrap_or_default();
            }
        }

        let exact = |key: &str| entries.iter().find(|entry| entry.name == key)?.value.as_deref();
        // A broker has most topic keys with the prefix `log.`.
        let value = |key: &str| exact(key).or_else(|| exact(&format!("log.{key}")));
        let number = |key: &str| value(key)?.parse::<i64>().ok();
        let now_ms = Clock::system().now_ms();
        // With `LogAppendTime`, the broker replaces the timestamps, so neither their bounds nor retention apply to
        // them.
        let keeps_times = value("message.timestamp.type") == Some("CreateTime");
        // The key with its bound, which is before now for `sign` -1 and after it for 1. An unknown bound excludes
        // nothing.
        let time = |key: &'static str, sign: i64| {
            (key, now_ms.saturating_add(sign * number(key).filter(|_| keeps_times).unwrap_or(i64::MAX)))
        };
        let policy = value("cleanup.policy").unwrap_or_default();
        // A broker's default may be in minutes or hours. A negative value means no limit.
        let retention_ms = number("retention.ms")
            .or_else(|| Some(number("retention.minutes")? * 60_000))
            .or_else(|| Some(number("retention.hours")? * 3_600_000))
            .filter(|ms| *ms >= 0 && keeps_times && policy.contains("delete"));
        // The first is the topic's key, and the second is the broker's key for the same limit.
        let max_message_bytes = number("max.message.bytes").or_else(|| number("message.max.bytes"));
        // If the broker's configuration cannot be read, automatic creation counts as enabled, which is Kafka's default.
        let would_be_created = is_missing.then(|| exact("auto.create.topics.enable") != Some("false"));
        let new_partitions = number("num.partitions").filter(|_| would_be_created == Some(true));

        Limits {
            topic: topic.to_owned(),
            read_ms: now_ms,
            max_request_size: config.max_request_size,
            max_message_bytes: max_message_bytes
                .filter(|_| config.compression == CompressionType::None)
                .map(|bytes| bytes as usize),
            partitions: partitions.or(new_partitions.map(|count| count as usize)),
            would_be_created,
            is_compacted: policy.contains("compact"),
            times: [time("message.timestamp.before.max.ms", -1), time("message.timestamp.after.max.ms", 1)],
            retained_from_ms: Cell::new(retention_ms.map(|ms| now_ms - ms)),
            replaces_times: Cell::new(value("message.timestamp.type") == Some("LogAppendTime")),
            unknown,
        }
    }

    /// An unreachable cluster is left to the sending, which reports it.
    /// So a real run warns only if the topic was described and its configuration was not.
    pub(super) fn warn_if_unknown(&self, is_dry_run: bool) {
        if let Some(cause) = self.unknown.as_ref().filter(|_| is_dry_run || self.partitions.is_some()) {
            terminal::warn(&format!("the topic's limits are not checked, which needs DescribeConfigs: {cause}"));
        }
    }

    /// Warns if the topic is missing and would be created, and fails if it would not be created.
    pub(super) fn check_topic(&self) -> Result<(), String> {
        let topic = &self.topic;
        match self.would_be_created {
            Some(true) => terminal::warn(&format!("the topic {topic} does not exist, and would be created")),
            Some(false) => {
                return Err(never_created(topic) + &format!("; create it with `vltava topics create {topic}`"));
            }
            None => {}
        }
        Ok(())
    }

    /// Fails for a record that would be rejected for its partition, its missing key, its timestamp or its size, and as
    /// `check_expiry` says.
    pub(super) fn check(&self, record: &Outgoing) -> Result<(), String> {
        let topic = &self.topic;
        if let (Some(partition), Some(count)) = (record.partition, self.partitions)
            && !usize::try_from(partition).is_ok_and(|partition| partition < count)
        {
            return Err(match self.would_be_created {
                None => no_partition(topic, partition, count),
                Some(_) => format!(
                    "{topic} does not exist, and would be created with {}, so without partition {partition}; create it \
                     with `vltava topics create {topic} --partitions N`, or add --ignore-partitions",
                    counted(count, "partition")
                ),
            });
        }
        if self.is_compacted && record.key.is_none() {
            return Err(format!(
                "the record has no key, and {topic} is compacted; give each record one, as with --key-column or --key-separator"
            ));
        }
        // -1 means that the record has no timestamp.
        if let Some(time_ms) = record.timestamp_ms.filter(|time_ms| *time_ms >= 0) {
            let [(before_key, earliest), (after_key, latest)] = self.times;
            if time_ms < earliest || time_ms > latest {
                let key = if time_ms < earliest { before_key } else { after_key };
                return Err(format!("the timestamp {} is beyond the topic's `{key}`", time::format(time_ms)));
            }
            self.check_expiry(time_ms)?;
            if self.replaces_times.take() {
                terminal::warn(&format!(
                    "{topic} has `message.timestamp.type=LogAppendTime`, so it replaces the records' times"
                ));
            }
        }
        self.check_size(record)
    }

    /// Fails if a batch with this record alone exceeds the lower of the producer's and the topic's size limit.
    fn check_size(&self, record: &Outgoing) -> Result<(), String> {
        let (limit, key) = match self.max_message_bytes {
            Some(limit) if limit < self.max_request_size => (limit, "max.message.bytes"),
            _ => (self.max_request_size, "max.request.size"),
        };
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len) + OVERHEAD_BYTES;
        let of_headers: usize = record.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        // The upper bound saves encoding a batch for most records.
        if length(&record.key) + length(&record.value) + of_headers <= limit {
            return Ok(());
        }

        let headers: Vec<_> = record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
        // The base offset and the timestamp, both 0, do not affect the size of a batch with one record.
        let size = BatchBuilder::new(0).append(0, record.key.as_deref(), record.value.as_deref(), &headers).size();
        if size > limit {
            return Err(format!("the record has {size} bytes, which exceeds the limit of {limit} set by `{key}`"));
        }
        Ok(())
    }

    /// Warns once of a record that is so old that retention would soon delete it. The user has not chosen the retention
    /// of a topic that the records would create, so there it is an error.
    pub(super) fn check_expiry(&self, timestamp_ms: i64) -> Result<(), String> {
        if self.retained_from_ms.get().is_none_or(|retained_from_ms| timestamp_ms >= retained_from_ms) {
            return Ok(());
        }
        let topic = &self.topic;
        let cause = format!(
            "a record has the time {}, which is older than the topic's `retention.ms`, so it may be deleted within minutes",
            time::format(timestamp_ms)
        );
        if self.would_be_created.is_some() {
            return Err(format!("{cause}; first run `vltava topics create {topic} --config retention.ms=-1`"));
        }
        self.retained_from_ms.take();
        // Erase the progress line, so that the warning has a line of its own.
        terminal::end_progress();
        terminal::warn(&format!(
            "{cause}; to keep it, run `vltava configs alter --topic {topic} --set retention.ms=-1`"
        ));
        Ok(())
    }
}
