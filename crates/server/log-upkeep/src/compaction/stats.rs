//! The compaction metrics, under Kafka's names.

use std::time::Duration;

use observe::{Counter, Page};
use parking_lot::Mutex;
use storage::CleanStats;
use types::TimestampMs;

use super::Compaction;
use super::choose::uncleanable;

#[derive(Debug, Default)]
pub struct Stats {
    numbers: Mutex<Numbers>,
    /// Bytes that all runs have read and written.
    bytes: Counter,
}

#[derive(Clone, Copy, Debug, Default)]
struct Numbers {
    /// When the logs were last scanned.
    last_look_ms: TimestampMs,
    /// The highest dirty ratio in that scan, from 0 to 1.
    dirtiest: f64,
    /// The longest time for which a log in that scan had had records older than `max.compaction.lag.ms`.
    longest_delay_ms: i64,
    /// The last finished run. The `max_*` gauges of runs show only this one.
    last: CleanStats,
    last_took: Duration,
}

impl Stats {
    /// Records the result of a scan of all logs.
    pub(super) fn record_scan(&self, now_ms: TimestampMs, dirtiest: f64, longest_delay_ms: i64) {
        let mut numbers = self.numbers.lock();
        numbers.last_look_ms = now_ms;
        numbers.dirtiest = dirtiest;
        numbers.longest_delay_ms = longest_delay_ms;
    }

    /// Counts bytes that a run has read or written.
    pub(super) fn moved(&self, bytes: u64) {
        self.bytes.add(bytes);
    }

    /// Records a finished run.
    pub(super) fn record(&self, stats: &CleanStats, took: Duration) {
        let mut numbers = self.numbers.lock();
        numbers.last = *stats;
        numbers.last_took = took;
    }

    /// Adds the metrics to `page`, the response to a Prometheus scrape. A run is the compaction of one log.
    pub fn print(&self, compaction: &Compaction, page: &mut Page) {
        let numbers = *self.numbers.lock();
        page.counter("kafka_utils_throttler_cleaner_io_count", &[], self.bytes.value());

        let mut cleaner = |name: &str, value: f64| page.gauge(&format!("kafka_log_logcleaner_{name}"), &[], value);
        let percent = |part: u64, all: u64| if all == 0 { 0.0 } else { (100.0 * part as f64 / all as f64).trunc() };
        // Kafka counts its dead cleaner threads. Here the threads belong to the runtime, which replaces dead ones.
        cleaner("deadthreadcount", 0.0);
        cleaner("cleaner_recopy_percent", percent(numbers.last.bytes_written, numbers.last.bytes_read));
        // The buffer is the offset map, which has the latest offset of each key.
        cleaner("max_buffer_utilization_percent", (100.0 * numbers.last.map_utilization).trunc());
        cleaner("max_clean_time_secs", numbers.last_took.as_secs() as f64);
        cleaner("max_compaction_delay_secs", (numbers.longest_delay_ms / 1000) as f64);

        let since = compaction.logs.clock.now_ms().saturating_sub(numbers.last_look_ms);
        page.gauge("kafka_log_logcleanermanager_max_dirty_percent", &[], (100.0 * numbers.dirtiest).trunc());
        page.gauge("kafka_log_logcleanermanager_time_since_last_run_ms", &[], since as f64);

        // A compacted log is uncleanable if its compaction has failed or it is corrupt. `bytes` counts only the dirty
        // part of these logs.
        for (directory, count, bytes) in uncleanable(compaction) {
            let path = directory.path().display().to_string();
            let labels = [("logDirectory", path.as_str())];
            page.gauge("kafka_log_logcleanermanager_uncleanable_partitions_count", &labels, count as f64);
            page.gauge("kafka_log_logcleanermanager_uncleanable_bytes", &labels, bytes as f64);
        }
    }
}
