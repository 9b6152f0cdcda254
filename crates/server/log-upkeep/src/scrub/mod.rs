//! Finds corrupt segments in the background (`scan`), and repairs them from the other replicas (`repair`).
//! Both use `compare` and `other_replicas` to find out what the other replicas have.

mod compare;
mod log_start;
mod other_replicas;
mod repair;
mod scan;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use replica_manager::partition::{Partition, gaps};
use replica_manager::peers::BrokerClient;
use storage::{GapLimits, Gaps, Log, LogDirectory, ScanFile, StorageError, Verified};
use tasks::TaskGroup;
use types::{Offset, TopicPartition};

use crate::log_manager::LogManager;
pub use other_replicas::{Doubt, Finding, OtherReplicas};

/// The size of one verified read.
pub const READ_BYTES: usize = 1024 * 1024;

/// The scan and the repairs of one broker.
#[derive(Debug)]
pub struct Scrubber {
    logs: LogManager,
    brokers: BrokerClient,
    tasks: TaskGroup,
    pub counts: Counts,
}

/// Totals since the start of the process.
#[derive(Debug, Default)]
pub struct Counts {
    pub scanned_bytes: AtomicU64,
    pub passes: AtomicU64,
    pub repaired_segments: AtomicU64,
}

/// Why another replica did not supply a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unavailable {
    Corrupt,
    /// The broker runs Apache Kafka or an earlier version.
    Unsupported,
    /// The broker is down or lacks the offsets.
    Absent,
}

impl Scrubber {
    pub fn new(logs: LogManager, brokers: BrokerClient, tasks: TaskGroup) -> Scrubber {
        Scrubber { logs, brokers, tasks, counts: Counts::default() }
    }

    pub fn start(self: &Arc<Scrubber>) {
        self.tasks.spawn(scan::run(self.clone()));
        self.tasks.spawn(log_start::run(self.clone()));
        self.tasks.spawn(repair::run(self.clone()));
    }

    /// Runs disk work on a log. `None` if it failed or the broker is stopping.
    async fn with_log<T: Send + 'static>(
        &self,
        partition: &Partition,
        work: impl FnOnce(&Log) -> Result<T, StorageError> + Send + 'static,
    ) -> Option<T> {
        let log = partition.log().clone();
        self.tasks.blocking(move || work(&log)).await.ok()?.ok()
    }

    /// Reads the first batches of a range with all checks. `gaps` says whether a gap within the log's limits is
    /// accepted.
    async fn read(&self, partition: &Partition, range: Range<Offset>, gaps: Gaps) -> Option<Verified> {
        self.with_log(partition, move |log| log.read_verified(range, READ_BYTES, gaps)).await
    }

    /// The offsets below which the log may have gaps: for a known cause, or inherited from a broker that recorded none.
    async fn gap_limits(&self, partition: &Partition) -> Option<GapLimits> {
        let directory = self.logs.directories.at(partition.directory()).cloned();
        self.with_log(partition, move |log| gaps::explained(log, directory.as_deref())).await
    }

    fn others<'r>(&'r self, partition: &'r Partition) -> OtherReplicas<'r> {
        OtherReplicas { logs: &self.logs, brokers: &self.brokers, partition }
    }

    /// The directory that holds the scan's files for the whole broker: the first one that is online.
    fn directory(&self) -> Option<Arc<LogDirectory>> {
        self.logs.directories.with_metadata().find(|directory| directory.failure().is_none()).cloned()
    }

    /// Reads the scan's position or its list of corrupt segments. It is empty if no directory is online.
    async fn load(&self, file: ScanFile) -> BTreeMap<TopicPartition, Offset> {
        let Some(directory) = self.directory() else { return BTreeMap::new() };
        self.tasks.blocking(move || directory.read_scan_file(file)).await.unwrap_or_default()
    }

    async fn save(&self, file: ScanFile, entries: BTreeMap<TopicPartition, Offset>) {
        let Some(directory) = self.directory() else { return };
        if let Ok(Err(error)) = self.tasks.blocking(move || directory.write_scan_file(file, &entries)).await {
            tracing::warn!(%error, "cannot save the state of the background scan");
        }
    }
}
