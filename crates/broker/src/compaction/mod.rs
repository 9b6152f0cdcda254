//! Log compaction as a node does it: the dirtiest log first, on so many blocking threads as `log.cleaner.threads` says.
//!
//! ```text
//!  every log.cleaner.backoff.ms, and after each run:  dirtiest log that is due? ─▶ Log::clean ─▶ cleaner-offset-checkpoint
//! ```
//!
//! What a run does is `storage`'s business. Here are the choice of the log, the pace, and what is told of it. A log whose batches cannot
//! be read is not tried again before the next start; one whose disk was full is.

mod choose;
mod options;
mod stats;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use storage::{Cleaned, StorageError};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::node::Node;
use crate::pace::Pace;
use choose::{Choice, Taken};
use options::Options;
pub(crate) use stats::Stats;

/// The shortest pause between two looks for work.
const SHORTEST_BACKOFF: Duration = Duration::from_millis(10);
/// A log that could not be compacted for lack of room is left alone for so long at least.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The node's compaction.
#[derive(Debug, Default)]
pub(crate) struct Compaction {
    taken: Mutex<Taken>,
    pace: Pace,
    pub(crate) stats: Stats,
}

/// Compacts logs until the node stops.
pub(crate) async fn run(node: Arc<Node>, tasks: TaskTracker, stop: CancellationToken) {
    let mut running: JoinSet<()> = JoinSet::new();
    loop {
        let options = Options::of(&node);
        while running.len() < options.threads {
            let looking = node.clone();
            // An error means that the work panicked, which was reported when it happened.
            let choice = tasks.spawn_blocking(move || choose::dirtiest(&looking)).await.ok().flatten();
            let Some(choice) = choice.filter(|_| !stop.is_cancelled()) else { break };
            let (working, stopping, counted) = (node.clone(), stop.clone(), tasks.clone());
            running.spawn(async move {
                let name = choice.log.partition().clone();
                let cleaning = working.clone();
                let (waiting, halted) = (counted.clone(), stopping.clone());
                let done = counted.spawn_blocking(move || clean(&cleaning, &choice, &options, &stopping)).await;
                let done = done.unwrap_or(Done::Uncleanable);
                if done != Done::Nothing {
                    working.compaction.taken.lock().give_back(&name, done == Done::Further);
                    return;
                }
                // Nobody else waits for this: the thread is free for other logs meanwhile.
                waiting.spawn(async move {
                    tokio::select! {
                        () = tokio::time::sleep(options.backoff.max(RETRY_AFTER)) => {}
                        () = halted.cancelled() => {}
                    }
                    working.compaction.taken.lock().give_back(&name, true);
                });
            });
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            Some(_) = running.join_next(), if !running.is_empty() => {}
            () = tokio::time::sleep(options.backoff.max(SHORTEST_BACKOFF)) => {}
        }
    }
}

/// Compacts the dirtiest log that is due, on this thread; false where none is.
#[cfg(test)]
pub(crate) fn compact_one(node: &Node) -> bool {
    let Some(choice) = choose::dirtiest(node) else { return false };
    let done = clean(node, &choice, &Options::of(node), &CancellationToken::new());
    node.compaction.taken.lock().give_back(choice.log.partition(), done != Done::Uncleanable);
    done == Done::Further
}

/// What became of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    /// The log is cleaner than before.
    Further,
    /// It is not, and would not be at once: a disk is full, for example.
    Nothing,
    /// The log cannot be compacted.
    Uncleanable,
}

/// One run.
fn clean(node: &Node, choice: &Choice, options: &Options, stop: &CancellationToken) -> Done {
    let partition = choice.log.partition();
    let started = node.clock.monotonic();
    let pace = |bytes| {
        node.compaction.stats.moved(bytes);
        node.compaction.pace.take(bytes, options.bytes_per_second, &node.clock, stop)
    };
    let replaced = |removal| node.directories.later(removal);
    match choice.log.clean(&choice.cleanable, &options.cleaner(), node.clock.now_ms(), &pace, &replaced) {
        Ok(Some(cleaned)) => {
            if let Err(error) = choice.directory.set_cleaned_to(&choice.log, cleaned.end) {
                tracing::error!(%partition, %error, "how far compaction has come cannot be written");
            }
            let done = if cleaned.end > choice.cleanable.first_dirty { Done::Further } else { Done::Nothing };
            tell(node, choice, &cleaned, node.clock.monotonic().saturating_sub(started));
            done
        }
        Ok(None) => Done::Further,
        // Room, descriptors or a healthy disk are all that is missing; a deleted log needs nothing.
        Err(
            error @ (StorageError::DiskFull { .. }
            | StorageError::Io { .. }
            | StorageError::TooManyFiles
            | StorageError::Offline { .. }
            | StorageError::Deleted { .. }),
        ) => {
            tracing::warn!(%partition, %error, "compaction ended early");
            Done::Nothing
        }
        Err(error) => {
            tracing::error!(%partition, %error, "the log cannot be compacted, and is not tried again before the next start");
            Done::Uncleanable
        }
    }
}

fn tell(node: &Node, choice: &Choice, cleaned: &Cleaned, took: Duration) {
    let (partition, stats) = (choice.log.partition(), cleaned.stats);
    node.compaction.stats.record(&stats, took);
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
