//! What the producer and the brokers would reject, and the warning of records that retention soon deletes.

use std::cell::Cell;

use batch::BatchBuilder;
use runtime::Clock;
use terminal::output::{partition_range, time};
use types::ErrorCode;
use vltava_client::{Admin, CompressionType, ConfigResource, DescribeConfigs, ProducerConfig};

use crate::stdio::line_format::Outgoing;

/// An upper bound on what a batch adds to the bytes of a record, and of each of its headers.
const OVERHEAD_BYTES: usize = 100;

/// A limit that the caller may not see is absent, and only the broker checks it.
pub(super) struct Limits {
    topic: String,
    max_request_size: usize,
    /// It is absent with compression, because it limits the compressed batch.
    max_message_bytes: Option<usize>,
    partitions: Option<usize>,
    is_compacted: bool,
    /// The keys that limit timestamps, with the earliest and the latest time.
    times: [(&'static str, i64); 2],
    /// Retention deletes older records. It is taken by the one warning.
    retained_from_ms: Cell<Option<i64>>,
    /// Why the topic's limits are unknown.
    pub(super) unknown: Option<String>,
}

impl Limits {
    /// Those of the topic, or if it does not exist, those that it would be created with.
    pub(super) async fn of(admin: &Admin, topic: &str, config: &ProducerConfig) -> Limits {
        let mut unknown = None;
        let mut partitions = None;
        let resource = match admin.describe_topics([topic]).await.into_values().next().transpose() {
            Ok(described) => {
                partitions = described.map(|it| it.partitions.len());
                Some(ConfigResource::topic(topic))
            }
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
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
        let value = |key: &str| exact(key).or_else(|| exact(&format!("log.{key}")));
        let number = |key: &str| value(key)?.parse::<i64>().ok();
        let now_ms = Clock::system().now_ms();
        let keeps_times = value("message.timestamp.type") == Some("CreateTime");
        let time = |key: &'static str, sign: i64| {
            (key, now_ms.saturating_add(sign * number(key).filter(|_| keeps_times).unwrap_or(i64::MAX)))
        };
        let policy = value("cleanup.policy").unwrap_or_default();
        let retention_ms = number("retention.ms")
            .or_else(|| Some(number("retention.minutes")? * 60_000))
            .or_else(|| Some(number("retention.hours")? * 3_600_000))
            .filter(|ms| *ms >= 0 && keeps_times && policy.contains("delete"));
        let max_message_bytes = number("max.message.bytes").or_else(|| number("message.max.bytes"));
        Limits {
            topic: topic.to_owned(),
            max_request_size: config.max_request_size,
            max_message_bytes: max_message_bytes
                .filter(|_| config.compression == CompressionType::None)
                .map(|bytes| bytes as usize),
            partitions,
            is_compacted: policy.contains("compact"),
            times: [time("message.timestamp.before.max.ms", -1), time("message.timestamp.after.max.ms", 1)],
            retained_from_ms: Cell::new(retention_ms.map(|ms| now_ms - ms)),
            unknown,
        }
    }

    pub(super) fn check(&self, record: &Outgoing, warns_of_expiry: bool) -> Result<(), String> {
        let topic = &self.topic;
        if let (Some(partition), Some(count)) = (record.partition, self.partitions)
            && !usize::try_from(partition).is_ok_and(|partition| partition < count)
        {
            let range = partition_range(count);
            return Err(format!(
                "{topic} has no partition {partition}: {range}. Omit --partition, or add --ignore-partitions"
            ));
        }
        if self.is_compacted && record.key.is_none() {
            return Err(format!(
                "the record has no key, and {topic} is compacted; use --key-column or --key-separator"
            ));
        }
        if let Some(time_ms) = record.timestamp_ms.filter(|time_ms| *time_ms >= 0) {
            let [(before_key, earliest), (after_key, latest)] = self.times;
            if time_ms < earliest || time_ms > latest {
                let key = if time_ms < earliest { before_key } else { after_key };
                return Err(format!("the timestamp {} is beyond the topic's `{key}`", time::format(time_ms)));
            }
            if warns_of_expiry {
                self.warn_of_expiry(time_ms);
            }
        }
        self.check_size(record)
    }

    fn check_size(&self, record: &Outgoing) -> Result<(), String> {
        let (limit, key) = match self.max_message_bytes {
            Some(limit) if limit < self.max_request_size => (limit, "max.message.bytes"),
            _ => (self.max_request_size, "max.request.size"),
        };
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len) + OVERHEAD_BYTES;
        let of_headers: usize = record.headers.iter().map(|(name, value)| name.len() + length(value)).sum();
        if length(&record.key) + length(&record.value) + of_headers <= limit {
            return Ok(());
        }

        let headers: Vec<_> = record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
        let size = BatchBuilder::new(0).append(0, record.key.as_deref(), record.value.as_deref(), &headers).size();
        if size > limit {
            return Err(format!("the record has {size} bytes, which exceeds the limit of {limit} set by `{key}`"));
        }
        Ok(())
    }

    pub(super) fn warn_of_expiry(&self, timestamp_ms: i64) {
        if self.retained_from_ms.get().is_some_and(|retained_from_ms| timestamp_ms < retained_from_ms) {
            self.retained_from_ms.take();
            terminal::warn(&format!(
                "a record has the time {}, which is older than the topic's `retention.ms`, so it may be deleted within \
                 minutes; to keep it, run `vltava configs alter --topic {} --set retention.ms=-1`",
                time::format(timestamp_ms),
                self.topic
            ));
        }
    }
}
