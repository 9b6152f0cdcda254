//! The current values of the `log.cleaner.*` keys.

use std::time::Duration;

use replica_manager::partition::Durability;
use storage::CleanerOptions;

use super::Compaction;

/// The minimum size of the offset map. Kafka does not start with less.
const SMALLEST_TABLE_BYTES: usize = 1024 * 1024;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Options {
    /// The number of cleaner threads. With 0, which `log.cleaner.enable=false` also gives, nothing is compacted.
    pub(super) threads: usize,
    /// How long the cleaner sleeps when no log needs compaction.
    pub(super) backoff: Duration,
    pub(super) bytes_per_second: f64,
    /// The memory for the offset maps of all threads. Such a map has the last offset of each key.
    dedupe_bytes: usize,
    /// How full an offset map may get.
    load_factor: f64,
    /// The memory for the read and write buffers of all threads.
    io_bytes: usize,
    /// Whether a run fsyncs the log first, so that a power failure cannot lose both a removed record and its successor.
    /// It is false with `vltava.durability=kafka`, where acknowledgements never wait for the disk either.
    fsyncs_first: bool,
}

impl Options {
    /// Reads the broker's settings, including its dynamic configs. A negative count, time or size counts as 0.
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
