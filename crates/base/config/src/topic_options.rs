//! The keys of a topic as typed values. The topic's overrides take precedence over the broker's defaults.

use std::collections::BTreeMap;

use crate::key;
use crate::key::Scope;
use crate::layered::Layered;

/// `cleanup.policy`. If neither flag is set, all records are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Segments past retention are removed.
    pub delete: bool,
    /// The latest record of each key is kept.
    pub compact: bool,
}

/// How records are compressed on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// As the producer sent them.
    Producer,
    /// Not at all.
    Uncompressed,
    /// With gzip.
    Gzip,
    /// With snappy.
    Snappy,
    /// With lz4.
    Lz4,
    /// With zstd.
    Zstd,
}

/// The source of a record's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's.
    CreateTime,
    /// The broker's.
    LogAppendTime,
}

/// The settings of one topic. Each field is the topic key of the same name, with `_` for `.`. The values -1 and -2 have
/// the same meaning as in the key.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicOptions {
    /// What happens to old segments.
    pub cleanup_policy: CleanupPolicy,
    /// How records are compressed on disk.
    pub compression_type: CompressionType,
    /// The level for gzip; -1 is the library's own.
    pub compression_gzip_level: i32,
    /// The level for lz4.
    pub compression_lz4_level: i32,
    /// The level for zstd.
    pub compression_zstd_level: i32,
    /// How long a tombstone stays readable.
    pub delete_retention_ms: i64,
    /// Whether share groups can write dead letters to the topic.
    pub errors_deadletterqueue_group_enable: bool,
    /// How long removed files stay before they are deleted.
    pub file_delete_delay_ms: i64,
    /// The number of records after which the log is flushed to disk.
    pub flush_messages: i64,
    /// The time after which written records are flushed to disk.
    pub flush_ms: i64,
    /// Replicas that copy at the throttled rate, as `partition:broker`, or `*`.
    pub follower_replication_throttled_replicas: Vec<String>,
    /// The approximate number of bytes between two entries of the offset index.
    pub index_interval_bytes: i32,
    /// Replaces `segment_bytes` in tests.
    pub internal_segment_bytes: Option<i32>,
    /// Replicas whose leaders send at the throttled rate, as `partition:broker`, or `*`.
    pub leader_replication_throttled_replicas: Vec<String>,
    /// The bytes to keep on local disk. -2 means `retention_bytes`.
    pub local_retention_bytes: i64,
    /// The time to keep records on local disk. -2 means `retention_ms`.
    pub local_retention_ms: i64,
    /// How long a record may stay uncompacted.
    pub max_compaction_lag_ms: i64,
    /// The largest record accepted in a compressed batch.
    pub max_decompressed_message_bytes: i32,
    /// The largest record batch accepted.
    pub max_message_bytes: i32,
    /// How far a record's timestamp may be in the future.
    pub message_timestamp_after_max_ms: i64,
    /// How far a record's timestamp may be in the past.
    pub message_timestamp_before_max_ms: i64,
    /// The source of a record's timestamp.
    pub message_timestamp_type: TimestampType,
    /// The fraction of a log that must be dirty before it is compacted.
    pub min_cleanable_dirty_ratio: f64,
    /// The minimum time that a record stays uncompacted.
    pub min_compaction_lag_ms: i64,
    /// How many replicas must be in sync for acks=all.
    pub min_insync_replicas: i32,
    /// Whether a new segment's file is preallocated.
    pub preallocate: bool,
    /// Whether copying to remote storage stops.
    pub remote_log_copy_disable: bool,
    /// Whether remote segments are deleted when remote storage is switched off.
    pub remote_log_delete_on_disable: bool,
    /// Whether segments move to remote storage.
    pub remote_storage_enable: bool,
    /// The bytes to keep for each partition. -1 means no limit.
    pub retention_bytes: i64,
    /// How long records are kept; -1 forever.
    pub retention_ms: i64,
    /// The size at which the log rolls a new segment.
    pub segment_bytes: i32,
    /// The largest size of an offset or time index.
    pub segment_index_bytes: i32,
    /// The maximum random jitter that is subtracted from `segment_ms`.
    pub segment_jitter_ms: i64,
    /// The age at which the log rolls a new segment.
    pub segment_ms: i64,
    /// Whether a replica outside the ISR may become the leader.
    pub unclean_leader_election_enable: bool,
}

impl TopicOptions {
    /// Resolves a topic's settings from its overrides and the broker's values. `broker_value` returns the value of a
    /// broker key on this node, which may be that key's default.
    pub fn resolve(
        overrides: &BTreeMap<String, String>,
        broker_value: impl Fn(&str) -> Option<String>,
    ) -> TopicOptions {
        // For each key, `Layered` takes the first valid value among the topic's override, the broker keys that the key
        // falls back to, and its default. `key!` checks a name at compile time.
        let topic = Layered { scope: Scope::Topic, overrides, broker_value };
        let cleanup_policy = topic.list(key!(Topic, "cleanup.policy"));
        let has = |policy: &str| cleanup_policy.iter().any(|one| one == policy);
        TopicOptions {
            cleanup_policy: CleanupPolicy { delete: has("delete"), compact: has("compact") },
            compression_type: compression_type(&topic.text(key!(Topic, "compression.type"))),
            compression_gzip_level: topic.int(key!(Topic, "compression.gzip.level")),
            compression_lz4_level: topic.int(key!(Topic, "compression.lz4.level")),
            compression_zstd_level: topic.int(key!(Topic, "compression.zstd.level")),
            delete_retention_ms: topic.long(key!(Topic, "delete.retention.ms")),
            errors_deadletterqueue_group_enable: topic.boolean(key!(Topic, "errors.deadletterqueue.group.enable")),
            file_delete_delay_ms: topic.long(key!(Topic, "file.delete.delay.ms")),
            flush_messages: topic.long(key!(Topic, "flush.messages")),
            flush_ms: topic.long(key!(Topic, "flush.ms")),
            follower_replication_throttled_replicas: topic.list(key!(Topic, "follower.replication.throttled.replicas")),
            index_interval_bytes: topic.int(key!(Topic, "index.interval.bytes")),
            internal_segment_bytes: topic.optional_int(key!(Topic, "internal.segment.bytes")),
            leader_replication_throttled_replicas: topic.list(key!(Topic, "leader.replication.throttled.replicas")),
            local_retention_bytes: topic.long(key!(Topic, "local.retention.bytes")),
            local_retention_ms: topic.long(key!(Topic, "local.retention.ms")),
            max_compaction_lag_ms: topic.long(key!(Topic, "max.compaction.lag.ms")),
            max_decompressed_message_bytes: topic.int(key!(Topic, "max.decompressed.message.bytes")),
            max_message_bytes: topic.int(key!(Topic, "max.message.bytes")),
            message_timestamp_after_max_ms: topic.long(key!(Topic, "message.timestamp.after.max.ms")),
            message_timestamp_before_max_ms: topic.long(key!(Topic, "message.timestamp.before.max.ms")),
            message_timestamp_type: timestamp_type(&topic.text(key!(Topic, "message.timestamp.type"))),
            min_cleanable_dirty_ratio: topic.double(key!(Topic, "min.cleanable.dirty.ratio")),
            min_compaction_lag_ms: topic.long(key!(Topic, "min.compaction.lag.ms")),
            min_insync_replicas: topic.int(key!(Topic, "min.insync.replicas")),
            preallocate: topic.boolean(key!(Topic, "preallocate")),
            remote_log_copy_disable: topic.boolean(key!(Topic, "remote.log.copy.disable")),
            remote_log_delete_on_disable: topic.boolean(key!(Topic, "remote.log.delete.on.disable")),
            remote_storage_enable: topic.boolean(key!(Topic, "remote.storage.enable")),
            retention_bytes: topic.long(key!(Topic, "retention.bytes")),
            retention_ms: topic.long(key!(Topic, "retention.ms")),
            segment_bytes: topic.int(key!(Topic, "segment.bytes")),
            segment_index_bytes: topic.int(key!(Topic, "segment.index.bytes")),
            segment_jitter_ms: topic.long(key!(Topic, "segment.jitter.ms")),
            segment_ms: topic.long(key!(Topic, "segment.ms")),
            unclean_leader_election_enable: topic.boolean(key!(Topic, "unclean.leader.election.enable")),
        }
    }

    /// The size at which the log rolls: `internal.segment.bytes` if a test has set it, otherwise `segment.bytes`.
    pub fn effective_segment_bytes(&self) -> i32 {
        self.internal_segment_bytes.unwrap_or(self.segment_bytes)
    }
}

impl Default for TopicOptions {
    /// The settings of a topic if no topic or broker key is set.
    fn default() -> TopicOptions {
        TopicOptions::resolve(&BTreeMap::new(), |_| None)
    }
}

/// The key's validation allows only these texts and `producer`.
fn compression_type(text: &str) -> CompressionType {
    match text {
        "uncompressed" => CompressionType::Uncompressed,
        "gzip" => CompressionType::Gzip,
        "snappy" => CompressionType::Snappy,
        "lz4" => CompressionType::Lz4,
        "zstd" => CompressionType::Zstd,
        _ => CompressionType::Producer,
    }
}

fn timestamp_type(text: &str) -> TimestampType {
    match text {
        "LogAppendTime" => TimestampType::LogAppendTime,
        _ => TimestampType::CreateTime,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Kind;
    use crate::table::keys;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn without_settings_a_topic_has_kafkas_defaults() {
        let options = TopicOptions::default();
        assert_eq!(options.cleanup_policy, CleanupPolicy { delete: true, compact: false });
        assert_eq!(options.compression_type, CompressionType::Producer);
        assert_eq!(options.retention_ms, 604_800_000);
        assert_eq!(options.effective_segment_bytes(), 1_073_741_824);
        assert_eq!(options.max_message_bytes, 1_048_588);
        assert_eq!(options.flush_ms, i64::MAX);
        assert_eq!(options.internal_segment_bytes, None);
    }

    #[test]
    fn a_topics_own_settings_win_over_the_brokers() {
        let broker =
            map(&[("log.retention.hours", "1"), ("log.segment.bytes", "2000000"), ("compression.type", "lz4")]);
        let overrides = map(&[("compression.type", "zstd"), ("internal.segment.bytes", "1000")]);
        let options = TopicOptions::resolve(&overrides, |name| broker.get(name).cloned());
        assert_eq!(options.retention_ms, 3_600_000);
        assert_eq!(options.segment_bytes, 2_000_000);
        assert_eq!(options.effective_segment_bytes(), 1000);
        assert_eq!(options.compression_type, CompressionType::Zstd);
    }

    #[test]
    fn the_finest_unit_of_the_broker_wins() {
        let broker = map(&[("log.retention.hours", "1"), ("log.retention.minutes", "1"), ("log.roll.ms", "9")]);
        let options = TopicOptions::resolve(&map(&[]), |name| broker.get(name).cloned());
        assert_eq!(options.retention_ms, 60_000);
        assert_eq!(options.segment_ms, 9);
    }

    #[test]
    fn negative_retention_of_the_broker_means_forever() {
        let options = TopicOptions::resolve(&map(&[]), |name| (name == "log.retention.ms").then(|| "-7".to_owned()));
        assert_eq!(options.retention_ms, -1);
    }

    #[test]
    fn both_cleanup_policies_or_none_can_be_set() {
        let policy = |text| TopicOptions::resolve(&map(&[("cleanup.policy", text)]), |_| None).cleanup_policy;
        assert_eq!(policy("compact,delete"), CleanupPolicy { delete: true, compact: true });
        assert_eq!(policy(""), CleanupPolicy { delete: false, compact: false });
    }

    #[test]
    fn invalid_value_is_skipped_for_every_key() {
        for key in keys(Scope::Topic).filter(|key| !matches!(key.kind, Kind::List)) {
            let options = TopicOptions::resolve(&map(&[(key.name, "never allowed")]), |_| Some("neither".to_owned()));
            assert_eq!(options, TopicOptions::default(), "{}", key.name);
        }
    }
}
