//! The metrics of tiered storage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use observe::Page;
use parking_lot::Mutex;
use replica_manager::partition::Partition;

use super::{Remote, RemoteError};

const PREFIX: &str = "kafka_server_brokertopicmetrics_remote";

/// A problem that has not occurred for this long is over.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(7);

/// Totals since the start of the process.
#[derive(Debug, Default)]
pub struct Stats {
    pub copies: Requests,
    /// The loads of the leader epochs and the producer snapshot with which a follower skips remote records.
    pub starts: Requests,
    pub(crate) compactions: Requests,
    pub(super) fetches: Requests,
    pub(super) deletions: Requests,
    /// The bytes of local segments that were deleted early, because a disk was nearly full.
    pub(crate) evicted_bytes: AtomicU64,
    /// The object store is marked as belonging to another cluster.
    pub(super) is_foreign: AtomicBool,
    /// The last error, with the time at which it is over.
    problem: Mutex<Option<(Duration, RemoteError)>>,
}

/// The operations of one kind.
#[derive(Debug, Default)]
pub struct Requests {
    all: AtomicU64,
    failed: AtomicU64,
}

impl Requests {
    pub fn count<T, E>(&self, result: &Result<T, E>) {
        self.all.fetch_add(1, Ordering::Relaxed);
        self.failed.fetch_add(result.is_err().into(), Ordering::Relaxed);
    }

    fn print(&self, prefix: &str, page: &mut Page) {
        page.counter(&format!("{prefix}requests_total"), &[], self.all.load(Ordering::Relaxed));
        page.counter(&format!("{prefix}errors_total"), &[], self.failed.load(Ordering::Relaxed));
    }
}

impl Remote {
    /// The last recent error that needs an operator, apart from those that the store reports itself.
    pub fn problem(&self) -> Option<RemoteError> {
        let recent = self.stats.problem.lock().clone().filter(|(until, _)| self.logs.clock.monotonic() < *until);
        // A problem with the store's owner, such as a store that belongs to another cluster, comes first.
        self.ownership.problem.lock().clone().or(recent.map(|(_, problem)| problem))
    }

    /// Why this broker cannot use the store. A missing or corrupt object is no such reason, because the store has
    /// responded. The read or the tiering task that needs the object reports it.
    pub fn failure(&self) -> Option<RemoteError> {
        let of_owner = self.ownership.problem.lock().clone();
        let problem = of_owner.or_else(|| self.problem().filter(|error| !error.is_loss()));
        problem.or_else(|| self.store.failure().map(Into::into))
    }

    /// Whether the store is this cluster's, and its last requests have succeeded.
    pub(crate) fn is_usable(&self) -> bool {
        let are_uploads_failing = self.logs.partitions.store().uploads.are_failing.load(Ordering::Relaxed);
        self.ownership.problem.lock().is_none() && self.store.failure().is_none() && !are_uploads_failing
    }

    /// Records an error for `problem`. The check of the store's owner keeps its errors itself.
    pub(crate) fn note_problem(&self, error: &RemoteError) {
        // An error of the local log says nothing about the store. Its directory or its partition reports it.
        if !error.is_about_owner() && !matches!(error, RemoteError::Log(_)) {
            *self.stats.problem.lock() = Some((self.logs.clock.monotonic() + PROBLEM_LIFETIME, error.clone()));
        }
    }

    /// Writes the metrics to the page that Prometheus scrapes. `partitions` are the broker's replicas. The names that
    /// start with `kafka_` are those of Kafka's MBeans.
    pub fn print(&self, partitions: &[Arc<Partition>], page: &mut Page) {
        let stats = &self.stats;
        for (kind, requests) in [("copy", &stats.copies), ("fetch", &stats.fetches), ("delete", &stats.deletions)] {
            requests.print(&format!("{PREFIX}{kind}"), page);
        }
        stats.starts.print("kafka_server_brokertopicmetrics_buildremotelogauxstate", page);
        stats.compactions.print("vltava_remote_compaction_", page);
        // The rate limiters count all bytes, even without a limit.
        page.counter(&format!("{PREFIX}copybytes_total"), &[], self.throttles.remote_copy.total());
        page.counter(&format!("{PREFIX}fetchbytes_total"), &[], self.throttles.remote_fetch.total());
        page.counter("vltava_remote_evicted_bytes_total", &[], stats.evicted_bytes.load(Ordering::Relaxed));

        // Only leaders count, so that a sum over the brokers has each partition once. A partition whose remote segments
        // are not known yet adds zeros.
        let mut topics = BTreeMap::<&str, [u64; 6]>::new();
        for partition in partitions.iter().filter(|partition| partition.log().is_tiered() && partition.is_leader()) {
            let sums = topics.entry(partition.topic_name()).or_default();
            for (sum, value) in sums.iter_mut().zip(self.gauges(partition).unwrap_or_default()) {
                *sum += value;
            }
        }

        // In the order of the values of `gauges`.
        let names = [
            "logmetadatacount",
            "logsizebytes",
            "copylagsegments",
            "copylagbytes",
            "deletelagsegments",
            "deletelagbytes",
        ];
        // Each gauge has a total, and a value for each topic.
        for (index, name) in names.map(|name| format!("{PREFIX}{name}")).iter().enumerate() {
            page.gauge(name, &[], topics.values().map(|sums| sums[index]).sum::<u64>() as f64);
            for (topic, sums) in topics.iter() {
                page.gauge(name, &[("topic", *topic)], sums[index] as f64);
            }
        }

        let mut segments = 0;
        // The catalog lists the remote segments of each partition. `each` visits those lists, and returns how many
        // partitions of `__remote_log_metadata`, from which they are loaded, are still being read.
        let loading = self.catalog.each(|_, partition| segments += partition.all().len());
        page.gauge("vltava_remote_catalog_segments", &[], segments as f64);
        page.gauge("vltava_remote_catalog_loading_partitions", &[], loading as f64);
        page.gauge("vltava_remote_pending_reads", &[], self.fetches.pending() as f64);
        page.gauge("vltava_remote_foreign_owner", &[], u8::from(stats.is_foreign.load(Ordering::Relaxed)).into());
        page.gauge("vltava_memory_used_bytes", &[("for", "store_cache")], self.cache.bytes() as f64);
        page.gauge("vltava_memory_limit_bytes", &[("for", "store_cache")], self.cache.capacity as f64);
    }

    /// The count and the bytes of the segments that are remote, that await their copy, and that await their deletion.
    /// Returns `None` while the remote segments are unknown.
    fn gauges(&self, partition: &Partition) -> Option<[u64; 6]> {
        // The chain is the remote part of the log. `covered_from` returns the first offset that it lacks, and
        // `closed_from` the number and the bytes of the closed segments from there on.
        let chain = self.chain(partition).ok()?;
        let (pending, pending_bytes) = partition.log().closed_from(chain.covered_from(partition.local_start()));
        // Garbage is what the log does not use, such as segments below the log start offset or replaced by compaction.
        let garbage = self.catalog.with(partition.key(), |catalog| catalog.garbage(&chain)).ok()?.unwrap_or_default();
        let garbage_bytes = garbage.iter().map(|(segment, _)| u64::from(segment.size)).sum();
        Some([
            chain.pieces().len() as u64,
            chain.size_below(i64::MAX),
            pending,
            pending_bytes,
            garbage.len() as u64,
            garbage_bytes,
        ])
    }
}
