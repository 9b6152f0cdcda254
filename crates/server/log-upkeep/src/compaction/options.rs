//! The current values of the `log.cleaner.*` keys.

use std::time::Duration;

use replica_manager::partition::Durability;
use storage::CleanerOptions;

use super::Compaction;

/// The minimum size of the offset map. Kafka does not start with less.
const SMALLEST_TABLE_BYTES: usize = 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Options {
    /// 0: nothing is compacted.
    pub(super) threads: usize,
    pub(super) backoff: Duration,
    pub(super) bytes_per_second: f64,
    dedupe_bytes: usize,
    load_factor: f64,
    io_bytes: usize,
    /// False if acknowledgements never wait for the disk either (`vltava.durability=kafka`).
    fsyncs_first: bool,
}

impl Options {
    pub(super) fn of(compaction: &Compaction) -> Options {
        let settings = compaction.logs.live_settings();
        let size = |bytes: i64| usize::try_from(bytes).unwrap_or(0);
        let enabled = settings.get_bool("log.cleaner.enable");
        Options {
            threads: if enabled { settings.get_int("log.cleaner.threads").max(0) as usize } else { 0 },
            backoff: Duration::from_millis(settings.get_long("log.cleaner.backoff.ms").max(0) as u64),
            bytes_per_second: settings.get_double("log.cleaner.io.max.bytes.per.second"),
            dedupe_bytes: size(settings.get_long("log.cleaner.dedupe.buffer.size")),
            load_factor: settings.get_double("log.cleaner.io.buffer.load.factor"),
            io_bytes: size(i64::from(settings.get_int("log.cleaner.io.buffer.size"))),
            fsyncs_first: compaction.logs.durability != Durability::Kafka,
        }
    }

    /// What one thread may use.
    pub(super) fn cleaner(&self) -> CleanerOptions {
        let threads = self.threads.max(1);
        CleanerOptions {
            dedupe_bytes: (self.dedupe_bytes / threads).max(SMALLEST_TABLE_BYTES),
            load_factor: self.load_factor,
            // One half to read, one to write.
            io_bytes: self.io_bytes / threads / 2,
            fsyncs_first: self.fsyncs_first,
        }
    }
}
