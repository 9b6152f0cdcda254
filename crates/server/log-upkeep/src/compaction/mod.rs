//! Schedules log compaction: the dirtiest log first, on `log.cleaner.threads` blocking threads.
//!
//! ```text
//!  every log.cleaner.backoff.ms: scan ─▶ queue, the dirtiest first ─▶ still due? ─▶ Log::clean ─▶ cleaner-offset-checkpoint
//! ```
//!
//! `storage` implements a run. This module chooses the log, limits the rate and reports the metrics. A log whose
//! batches cannot be read waits for its repair, and one whose disk was full is retried.

mod choose;
mod options;
mod other_replicas;
mod stats;

use std::sync::Arc;
use std::time::Duration;

use metadata::ClusterImage;
use parking_lot::Mutex;
use replica_manager::partition::Partition;
use replica_manager::peers::BrokerClient;
use storage::{Cleaned, StorageError};
use tasks::TaskGroup;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use types::NodeId;

use crate::log_manager::LogManager;
use crate::moves::Moves;
use crate::pace::Pace;
use choose::{Choice, Taken};
use options::Options;
use other_replicas::Replicated;
pub use stats::Stats;

/// The minimum pause between two scans for work.
const SHORTEST_BACKOFF: Duration = Duration::from_millis(10);
/// A scan replaces a queue that still has logs only after this time, so that its cost is spread over many runs.
const QUEUE_LIFETIME: Duration = Duration::from_secs(15);
/// The minimum delay before a log is retried whose compaction lacked disk space.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The node's compaction.
#[derive(Debug)]
pub struct Compaction {
    logs: LogManager,
    moves: Arc<Moves>,
    brokers: BrokerClient,
    /// The queue of logs that are due, and the logs that a scan skips: those in a run, and those that are uncleanable.
    taken: Mutex<Taken>,
    pace: Pace,
    pub stats: Stats,
}

impl Compaction {
    pub fn new(logs: LogManager, moves: Arc<Moves>, brokers: BrokerClient) -> Compaction {
        Compaction { logs, moves, brokers, taken: Mutex::default(), pace: Pace::default(), stats: Stats::default() }
    }
}

/// The brokers for which a replica has kept expired tombstones or transaction markers at its last compaction. A broker
/// is left out once it is no replica any more, or has rejoined the ISR. One that was in the ISR and did not respond
/// (`is_silent`) stays.
pub fn awaited(image: &ClusterImage, partition: &Partition) -> Vec<NodeId> {
    let still_behind = partition.awaited().into_iter().filter(|awaited| {
        let registration = image.partition(partition.topic_name(), partition.number());
        registration.is_some_and(|registration| {
            registration.replicas.contains(&awaited.node)
                && (awaited.is_silent || !registration.isr.contains(&awaited.node))
        })
    });
    still_behind.map(|awaited| awaited.node).collect()
}

/// Compacts logs until the group stops.
pub async fn run(compaction: Arc<Compaction>, group: TaskGroup) {
    // One message for each run that has ended.
    let (ended, mut ends) = mpsc::unbounded_channel();
    let mut running = 0;
    let mut scanned_at = None;
    loop {
        let options = Options::of(&compaction);
        let backoff = options.backoff.max(SHORTEST_BACKOFF);
        let interval = if compaction.taken.lock().queue.is_empty() { backoff } else { backoff.max(QUEUE_LIFETIME) };
        if scanned_at.is_none_or(|at| tasks::now() - at >= interval) {
            let scanning = compaction.clone();
            // An error means that the work panicked, which was reported when it happened.
            let with_silent_replicas = group.blocking(move || scan(&scanning)).await.unwrap_or_default();
            // A silent replica is an ISR member that did not respond in a log's last run. One that responds now is
            // taken off the list for `awaited`, because the next run may be days away.
            other_replicas::query_silent_again(&compaction, &with_silent_replicas).await;
            scanned_at = Some(tasks::now());
        }

        while running < options.threads && !compaction.taken.lock().queue.is_empty() {
            let choosing = compaction.clone();
            let Ok(Some(choice)) = group.blocking(move || choose::next(&choosing)).await else { break };
            running += 1;
            group.spawn(run_one(compaction.clone(), choice, options, group.clone(), ended.clone()));
        }

        let age = scanned_at.map_or(Duration::ZERO, |at| tasks::now() - at);
        // With a free thread, wait until the next scan is due. Otherwise a scan is useless before a run ends.
        let wait = if running < options.threads { backoff.saturating_sub(age).max(SHORTEST_BACKOFF) } else { backoff };
        if tasks::timeout(wait, ends.recv()).await.is_some() {
            running -= 1;
        }
    }
}

/// Stores the progress since the last scan, and queues the logs that are due. Returns the partitions in whose last
/// run a member of the ISR did not respond.
fn scan(compaction: &Compaction) -> Vec<Arc<Partition>> {
    let directories = (0..).map_while(|index| compaction.logs.directories.at(index));
    for directory in directories.filter(|directory| directory.failure().is_none()) {
        if let Err(error) = directory.write_cleaned_offsets() {
            tracing::error!(directory = %directory.path().display(), %error, "cannot write cleaner-offset-checkpoint");
        }
    }
    choose::scan(compaction)
}

/// Compacts one log, and releases it for the next run. `ended` tells the scheduler that the thread is free.
async fn run_one(
    compaction: Arc<Compaction>,
    choice: Choice,
    options: Options,
    group: TaskGroup,
    ended: mpsc::UnboundedSender<()>,
) {
    let log = choice.log.clone();
    let cleaning = compaction.clone();
    let stop = group.token().clone();
    // Tombstones and transaction markers must stay until all other replicas have them.
    let replicated = other_replicas::query(&compaction, &choice.partition).await;
    let done = group.blocking(move || clean(&cleaning, &choice, replicated, &options, &stop)).await;
    let done = done.unwrap_or_else(|_| {
        // A broker that stops skips the work.
        if !group.token().is_cancelled() {
            choose::mark_uncleanable(&compaction, &log, &"the compaction has panicked");
        }
        Done::Uncleanable
    });

    let give_back = || compaction.taken.lock().give_back(log.partition());
    // A log without progress stays taken during a pause, so that it is not chosen again at once.
    if done != Done::Nothing {
        give_back();
    }
    if done == Done::Further {
        // The offset map may have been too small for all dirty records.
        compaction.taken.lock().queue.push_back(log.partition().clone());
    }
    // The receiver ends with the group.
    let _ = ended.send(());
    if done == Done::Nothing {
        // The thread is free for other logs meanwhile.
        tasks::sleep(options.backoff.max(RETRY_AFTER)).await;
        give_back();
    }
}

/// Compacts the dirtiest log that is due, on this thread. Returns false if none is due.
#[cfg(feature = "simulation")]
pub fn compact_one(compaction: &Compaction) -> bool {
    scan(compaction);
    let Some(choice) = choose::next(compaction) else { return false };
    // This thread cannot wait for other replicas, so it assumes that they have nothing.
    let is_alone =
        compaction.logs.registration(&choice.partition).is_some_and(|registration| registration.replicas.len() == 1);
    let replicated = Replicated { offset: (!is_alone).then_some(0), behind: Vec::new() };
    let done = clean(compaction, &choice, replicated, &Options::of(compaction), &CancellationToken::new());
    compaction.taken.lock().give_back(choice.log.partition());
    done == Done::Further
}

/// The result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    /// The log is cleaner than before.
    Further,
    /// The run made no progress, and an immediate retry would not either, for example because a disk is full.
    Nothing,
    /// The log cannot be compacted.
    Uncleanable,
}

/// Compacts one log on this thread, and stores how far it is clean. All other replicas have the log up to
/// `replicated.offset`, which is `None` if there is no other replica.
/// `choice.cleanable` is the range to compact, whose records from `first_dirty` on have not been compacted before.
fn clean(
    compaction: &Compaction,
    choice: &Choice,
    replicated: Replicated,
    options: &Options,
    stop: &CancellationToken,
) -> Done {
    let partition = choice.log.partition();
    let started = compaction.logs.clock.monotonic();
    // This throttles the run, which ends when it returns false.
    let pace = |bytes| {
        compaction.stats.moved(bytes);
        compaction.pace.take(bytes, options.bytes_per_second, &compaction.logs.clock, stop)
    };
    // The files of replaced segments are deleted after a delay that lets their readers finish.
    let remove_later = |removal| compaction.logs.directories.later(removal);
    match choice.log.clean_replica(
        &choice.cleanable,
        replicated.offset,
        &options.cleaner(),
        compaction.logs.clock.now_ms(),
        &pace,
        &remove_later,
    ) {
        Ok(Some(cleaned)) => {
            // `awaits_replicas` means that the run has kept expired tombstones or markers for other replicas. The
            // partition then remembers those outside the ISR or without a response (`behind`), for `awaited` to report.
            let awaited = if cleaned.awaits_replicas { replicated.behind } else { Vec::new() };
            choice.partition.set_awaited(awaited);
            // The checkpoint says how far the log is compacted, and a truncation into those records must find that
            // offset there, also after a crash. If every replica has them, no election causes such a truncation, so
            // `raise_cleaned_to` may defer the write to the next scan. `set_cleaned_to` writes at once.
            let stored = if replicated.offset.is_none_or(|offset| offset >= cleaned.end) {
                choice.directory.raise_cleaned_to(&choice.log, cleaned.end)
            } else {
                choice.directory.set_cleaned_to(&choice.log, cleaned.end)
            };
            if let Err(error) = stored {
                tracing::error!(%partition, %error, "cannot write cleaner-offset-checkpoint");
            }
            let done = if cleaned.end > choice.cleanable.first_dirty { Done::Further } else { Done::Nothing };
            // This ends the report of an earlier failure, if the log was marked as uncleanable.
            choose::mark_cleanable(compaction, partition);
            report_run(compaction, choice, &cleaned, compaction.logs.clock.monotonic().saturating_sub(started));
            done
        }
        // The run was interrupted, or the log was busy. It is queued again.
        Ok(None) => Done::Further,
        Err(error @ StorageError::Corrupt { .. }) => {
            // This starts the repair of the segment.
            choice.partition.note_damage(&error);
            Done::Nothing
        }
        // These errors say nothing about the log's content, so it is not marked as uncleanable. They mean a lack of
        // disk space or file descriptors, a failed disk, or a deleted log.
        Err(
            error @ (StorageError::DiskFull { .. }
            | StorageError::Io { .. }
            | StorageError::TooManyFiles
            | StorageError::Offline { .. }
            | StorageError::Deleted { .. }),
        ) => {
            tracing::warn!(%partition, %error, "compaction was aborted");
            Done::Nothing
        }
        Err(error) => {
            choose::mark_uncleanable(compaction, &choice.log, &error);
            Done::Uncleanable
        }
    }
}

/// Records a finished run in the metrics, and logs it. A run reads the log once to build the offset map
/// (`map_bytes_read`), and again to rewrite the segments (`bytes_read`).
fn report_run(compaction: &Compaction, choice: &Choice, cleaned: &Cleaned, took: Duration) {
    let partition = choice.log.partition();
    let stats = cleaned.stats;
    compaction.stats.record(&stats, took);
    if cleaned.lacks_space {
        tracing::warn!(%partition, "compaction has skipped a segment whose copy does not fit; free some disk space");
    }
    tracing::info!(
        %partition,
        from = choice.cleanable.first_dirty,
        to = cleaned.end,
        seconds = took.as_secs_f64(),
        bytes_read = stats.map_bytes_read + stats.bytes_read,
        bytes_before = stats.bytes_read,
        bytes_after = stats.bytes_written,
        records_before = stats.records_read,
        records_after = stats.records_written,
        map_utilization = stats.map_utilization,
        "compacted"
    );
}
