//! The topic configuration that applies to a log.

use crate::LogAccounts;

/// Options of a log, with Kafka's defaults.
#[derive(Clone, Debug, PartialEq)]
pub struct LogOptions {
    /// `segment.bytes`: a segment is rolled before it exceeds this size.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment is rolled when it exceeds this age.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: the maximum jitter subtracted from `segment.ms`, so that segments do not all roll at once.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: a segment is rolled before one of its indexes exceeds this size.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the bytes of batches between two index entries.
    pub index_interval_bytes: u32,
    /// `cleanup.policy` contains delete: [`LogOptions::retention_ms`] and [`LogOptions::retention_bytes`] apply.
    pub delete: bool,
    /// `cleanup.policy` contains compact: only the last record of each key is kept.
    pub compact: bool,
    /// `min.cleanable.dirty.ratio`: a log is compacted when its dirty fraction (0 to 1) exceeds this.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: the minimum time for which a record stays uncompacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: a log with a dirty record of this age is compacted regardless of the ratio.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long a tombstone is kept after compaction, for slow consumers.
    pub delete_retention_ms: i64,
    /// `retention.ms`: older segments are deleted; -1 keeps them.
    pub retention_ms: i64,
    /// `retention.bytes`: the oldest segments are deleted while the log is larger; -1 keeps them.
    pub retention_bytes: i64,
    /// `file.delete.delay.ms`: how long deleted files keep their content, for reads in flight.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`: the maximum number of records between two fsyncs.
    pub flush_messages: i64,
    /// `flush.ms`: the maximum time for which a record may wait for an fsync.
    pub flush_ms: i64,
    /// `preallocate`: accepted but ignored. Segment files grow as they are written.
    pub preallocate: bool,
    /// `vltava.log.padding.writes.per.second`: a log with this write rate gets zero padding after its last batch, which
    /// halves the time of appends and fsyncs. `None` disables padding.
    pub padding_writes_per_second: Option<u32>,
    /// `producer.id.expiration.ms`: a producer's state expires after this idle time.
    pub producer_id_expiration_ms: i64,
    /// `transaction.partition.verification.enable`: the first batch of a transaction needs a [`crate::VerificationGuard`].
    pub transaction_verification: bool,
    /// The maximum number of producers per log. Beyond it, those that have been idle longest are evicted.
    pub max_producers: usize,
    /// The memory accounting that all logs of the node share.
    pub memory: LogAccounts,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions {
            segment_bytes: 1024 * 1024 * 1024,
            segment_ms: 7 * 24 * 60 * 60 * 1000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 * 1024 * 1024,
            index_interval_bytes: 4096,
            delete: true,
            compact: false,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 60 * 60 * 1000,
            retention_ms: 7 * 24 * 60 * 60 * 1000,
            retention_bytes: -1,
            file_delete_delay_ms: 60_000,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            preallocate: false,
            // The broker's configuration sets this; its own default turns padding on.
            padding_writes_per_second: None,
            producer_id_expiration_ms: LogOptions::DEFAULT_PRODUCER_ID_EXPIRATION_MS,
            transaction_verification: true,
            max_producers: 1_000_000,
            memory: LogAccounts::default(),
        }
    }
}

impl LogOptions {
    /// The default of `producer.id.expiration.ms`.
    pub const DEFAULT_PRODUCER_ID_EXPIRATION_MS: i64 = 24 * 60 * 60 * 1000;

    /// Returns true if `flush.messages` or `flush.ms` is set. Both default to `i64::MAX`.
    pub(crate) fn has_flush_rule(&self) -> bool {
        self.flush_messages.min(self.flush_ms) < i64::MAX
    }

    /// Entries that fit in an offset index.
    pub(crate) fn max_offset_entries(&self) -> usize {
        self.segment_index_bytes as usize / crate::format::index::OFFSET_ENTRY_LENGTH
    }

    /// Entries that fit in a time index.
    pub(crate) fn max_time_entries(&self) -> usize {
        self.segment_index_bytes as usize / crate::format::index::TIME_ENTRY_LENGTH
    }
}
