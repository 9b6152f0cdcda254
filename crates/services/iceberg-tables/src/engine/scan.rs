//! Reads a topic again for a writer that must reconcile its table with the log. The writer continues meanwhile.
//!
//! A writer has "doubts" if it may have missed deletes, as when compaction has removed a tombstone before it was read.
//! A scan collects the keys that the log still has, and the writer then removes the rows of the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conditions::Raiser;
use conditions::table::tables::TABLE_UNMAINTAINED;
use futures_util::FutureExt;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use types::TopicPartition;
use vltava_client::{IsolationLevel, OffsetSpec};

use super::ranges::{RangeReader, failed};
use crate::Shared;
use crate::error::{Error, Result};
use crate::writer::{LogKeys, LogScan, Writer};

/// The pause after a scan, as a multiple of its duration. It limits the cost if scans are needed repeatedly.
const PAUSE_FACTOR: u32 = 9;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The scans of one table.
pub(super) struct Scans {
    /// It also returns how long it has read.
    running: Option<AbortOnDropHandle<(Result<LogKeys>, Duration)>>,
    not_before: Instant,
    /// It holds the condition `table-unmaintained` while the scans fail.
    failure: Raiser,
}

impl Scans {
    pub(super) fn new(shared: &Shared) -> Scans {
        Scans { running: None, not_before: Instant::now(), failure: shared.conditions.raiser() }
    }

    /// A scan is valid only for the writer that has begun it, and only until a truncation.
    pub(super) fn cancel(&mut self) {
        self.running = None;
        self.failure.clear();
    }

    /// Starts the scan that the writer needs, or gives it the result.
    pub(super) fn follow(&mut self, shared: &Arc<Shared>, writer: &mut Writer) {
        let now = Instant::now();
        if writer.progress.doubts.is_empty() {
            // Without doubts, an earlier failure no longer matters.
            self.failure.set(None);
        }
        let Some(running) = &mut self.running else {
            let scan = if now >= self.not_before { writer.begin_scan() } else { None };
            self.running = scan.map(|scan| AbortOnDropHandle::new(tokio::spawn(run(shared.clone(), scan))));
            return;
        };
        // This polls the task once, and returns if it is still running.
        let Some(joined) = running.now_or_never() else { return };
        let panicked = |_| (Err(Error::Unavailable("it has panicked; see the log".to_owned())), Duration::ZERO);
        let (outcome, duration) = joined.unwrap_or_else(panicked);
        self.running = None;
        self.not_before = now + if outcome.is_ok() { duration * PAUSE_FACTOR } else { RETRY_PAUSE };
        self.failure.set(outcome.as_ref().err().map(|error| {
            let cause = format!("cannot read the topic to find deleted keys: {error}");
            TABLE_UNMAINTAINED.because(cause).topic(&writer.topic.name).key("deleted keys")
        }));
        if let Ok(keys) = outcome {
            writer.end_scan(keys);
        }
    }
}

/// Scans the log, after any scan of another table. The returned duration excludes that wait.
async fn run(shared: Arc<Shared>, scan: LogScan) -> (Result<LogKeys>, Duration) {
    let _only_scan = shared.scanning.lock().await;
    let start = Instant::now();
    (read(&shared, scan).await, start.elapsed())
}

/// Feeds the scan with the records of its ranges, and returns their keys.
async fn read(shared: &Shared, mut scan: LogScan) -> Result<LogKeys> {
    let name = scan.topic.name.clone();
    let mut specs = Vec::new();
    let mut ends = BTreeMap::new();
    // Each partition to read comes with the offset at which to stop, and with a time if older records do not matter.
    for (index, since_ms, end) in scan.ranges() {
        let partition = TopicPartition::new(name.as_str(), index);
        specs.push((partition.clone(), since_ms.map_or(OffsetSpec::Earliest, OffsetSpec::Timestamp)));
        ends.insert(partition, end);
    }

    let mut ranges = BTreeMap::new();
    for (partition, listed) in shared.admin.list_offsets(specs, IsolationLevel::ReadCommitted).await {
        let end = ends[&partition];
        // Without an offset, no record is as new as the requested time, so the range is empty.
        let start = listed.map_err(failed)?.offset.unwrap_or(end);
        // The scan must know where it has begun, because it proves nothing about the records before that offset.
        scan.begin_at(partition.partition, start);
        ranges.insert(partition, start..end);
    }

    let mut reader = RangeReader::new(shared, ranges)?;
    while let Some(records) = reader.next().await? {
        for record in records.iter() {
            scan.add(record).await?;
        }
    }

    // `describe_whole` describes the topic with the state of each log. From that, `finish` learns whether retention has
    // deleted records during the scan. It fails if a truncation or a recreation has made the scan invalid.
    let topic = shared.describe_whole(&name).await?.ok_or_else(|| failed("it has been deleted"))?;
    scan.finish(&topic)
}
