//! Replicas that move between the log directories of this node (KIP-113).
//!
//! ```text
//!  AlterReplicaLogDirs ─▶ begin ─▶ table ─▶ concurrency limit ─▶ LogDirectory::move_log (blocking thread)
//!  a copy was left at the last stop ─┘                                    │ the log is in its new directory
//!  DescribeLogDirs ◀── under_way                                          └─▶ report: reports to the controller
//! ```
//!
//! `storage` implements the move of a log. This module tracks the targets, runs the moves of one partition in sequence,
//! limits the rate and reports the progress. A request for another directory replaces a move, and a request for the
//! current one cancels it. A shutdown leaves the copy's directory as a marker, so the next start restarts the move, as
//! it does after a crash.
//!
//! The *balancer* is the background task that evens out the use of the disks. Its moves also keep to its own rate, and
//! end when it is turned off.

mod report;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use config::key;
use controller_client::controller_link::ControllerLink;
use parking_lot::Mutex;
use replica_manager::partition::Partition;
use storage::{Move, MoveProgress, StorageError};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use types::{ErrorCode, TopicPartition};

use crate::log_manager::LogManager;
use crate::pace::Pace;

pub use report::{assignment_due, keep_reported, report_now, unreported};

/// The moves of a node. There is at most one for each partition.
#[derive(Debug)]
pub struct Moves {
    logs: LogManager,
    controller: Arc<ControllerLink>,
    table: Mutex<Table>,
    /// `num.replica.alter.log.dirs.threads`: moves that copy at a time.
    slots: Arc<Semaphore>,
    pace: Pace,
    tasks: TaskTracker,
    stop: CancellationToken,
}

#[derive(Debug, Default)]
struct Table {
    /// The number of the last move that was started. It tells a move from one that has replaced it.
    next: u64,
    moving: HashMap<TopicPartition, Moving>,
    /// Moves that failed since the start.
    failed: u64,
    /// Partitions whose last move failed.
    left_behind: HashSet<TopicPartition>,
}

#[derive(Debug)]
struct Moving {
    number: u64,
    target: usize,
    origin: Origin,
    started: tokio::time::Instant,
    progress: Arc<MoveProgress>,
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

/// What has started a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Client,
    Balancer,
}

/// A move, as responses describe it.
pub struct UnderWay {
    /// The index of the target directory.
    pub target: usize,
    pub progress: Arc<MoveProgress>,
    /// The time since the move was requested.
    pub age: Duration,
}

impl Moves {
    /// `at_a_time` is the maximum number of moves that copy concurrently.
    pub fn new(logs: LogManager, controller: Arc<ControllerLink>, at_a_time: usize) -> Moves {
        Moves {
            logs,
            controller,
            table: Mutex::default(),
            slots: Arc::new(Semaphore::new(at_a_time.max(1))),
            pace: Pace::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    /// The move of a partition to another directory than the one it is in.
    pub fn under_way(&self, partition: &Partition) -> Option<UnderWay> {
        let table = self.table.lock();
        let moving = table.moving.get(partition.log().partition())?;
        let target = moving.target;
        let age = tasks::now().saturating_duration_since(moving.started);
        (target != partition.directory()).then(|| UnderWay { target, progress: moving.progress.clone(), age })
    }

    /// The moves of the balancer, each with the index of its target directory.
    pub fn of_balancer(&self) -> Vec<(Arc<Partition>, usize)> {
        let targets: Vec<(TopicPartition, usize)> = {
            let table = self.table.lock();
            let own = table.moving.iter().filter(|(_, moving)| moving.origin == Origin::Balancer);
            own.map(|(name, moving)| (name.clone(), moving.target)).collect()
        };
        let found = targets.into_iter().filter_map(|(name, target)| {
            let partition = self.logs.partitions.topic(&name.topic)?.partition(name.partition)?;
            (partition.directory() != target).then_some((partition, target))
        });
        found.collect()
    }

    /// Cancels the moves of the balancer.
    pub fn cancel_for_balancer(&self) {
        let table = self.table.lock();
        for moving in table.moving.values().filter(|moving| moving.origin == Origin::Balancer) {
            moving.cancel.cancel();
        }
    }

    /// Is this partition being moved? Then it is not compacted.
    pub fn has(&self, partition: &TopicPartition) -> bool {
        self.table.lock().moving.contains_key(partition)
    }

    /// Moves that wait or copy.
    pub fn count(&self) -> usize {
        self.table.lock().moving.len()
    }

    /// Moves that failed since the start.
    pub fn failed(&self) -> u64 {
        self.table.lock().failed
    }

    /// Has the last move of this partition failed?
    pub fn has_left_behind(&self, partition: &TopicPartition) -> bool {
        self.table.lock().left_behind.contains(partition)
    }

    fn fail(&self, partition: &TopicPartition) {
        let mut table = self.table.lock();
        table.failed += 1;
        table.left_behind.insert(partition.clone());
    }

    /// Ends all moves, and returns when nothing is copied any more.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Starts moving a partition to the directory with this index. The result says whether the move could start; it
/// continues in the background.
pub fn begin(moves: &Arc<Moves>, partition: &Arc<Partition>, target: usize) -> ErrorCode {
    start(moves, partition, target, Origin::Client)
}

/// The same for the balancer.
pub fn begin_for_balancer(moves: &Arc<Moves>, partition: &Arc<Partition>, target: usize) -> ErrorCode {
    start(moves, partition, target, Origin::Balancer)
}

/// Starts a move, which replaces any other of this partition. A target that is the current directory only cancels.
/// `ErrorCode::None` means that the request is accepted, and the copy continues in the background.
fn start(moves: &Arc<Moves>, partition: &Arc<Partition>, target: usize, origin: Origin) -> ErrorCode {
    let name = partition.log().partition().clone();
    let mut table = moves.table.lock();
    // A new request clears the failure of the partition's last move.
    table.left_behind.remove(&name);
    // The same move is already running, or there is nothing to move or cancel. A move with another origin is replaced,
    // because the origin decides its rate and whether turning off the balancer ends it.
    match table.moving.get(&name) {
        Some(moving) if moving.target == target && moving.origin == origin => return ErrorCode::None,
        None if partition.directory() == target => return ErrorCode::None,
        _ => {}
    }

    if moves.stop.is_cancelled() {
        // The broker is shutting down.
        return ErrorCode::KafkaStorageError;
    }
    // A cancellation needs no online directories. It gets a task too, which ends the former move and copies nothing.
    if partition.directory() != target
        && let Err(code) = usable(moves, partition, target)
    {
        return code;
    }

    let former = table.moving.remove(&name);
    table.next += 1;
    let number = table.next;
    let progress = Arc::new(MoveProgress::default());
    let cancel = moves.stop.child_token();
    let task = {
        let tasks = &moves.tasks;
        let moves = moves.clone();
        let partition = partition.clone();
        let progress = progress.clone();
        let cancel = cancel.clone();
        tasks.spawn(async move {
            // Only one move of a partition may copy at a time.
            if let Some(former) = former {
                former.cancel.cancel();
                // A panic was reported when it happened.
                let _ = former.task.await;
            }
            run(&moves, &partition, target, origin, progress, cancel).await;
            // `start` holds this lock until it has inserted the entry, so the entry is there by now.
            let mut table = moves.table.lock();
            // A later move may have replaced this entry, and must stay.
            if table.moving.get(partition.log().partition()).is_some_and(|moving| moving.number == number) {
                table.moving.remove(partition.log().partition());
            }
        })
    };

    table.moving.insert(name, Moving { number, target, origin, started: tasks::now(), progress, cancel, task });
    ErrorCode::None
}

/// Checks that both directories are online.
fn usable(moves: &Moves, partition: &Partition, target: usize) -> Result<(), ErrorCode> {
    let offline = |index| moves.logs.directories.at(index).is_none_or(|directory| directory.failure().is_some());
    if offline(target) || offline(partition.directory()) { Err(ErrorCode::KafkaStorageError) } else { Ok(()) }
}

/// Restarts the moves to the directory with this index that the last shutdown interrupted.
pub fn resume(moves: &Arc<Moves>, moving: Vec<TopicPartition>, target: usize) {
    for name in moving {
        let partition = moves.logs.partitions.topic(&name.topic).and_then(|topic| topic.partition(name.partition));
        let Some(partition) = partition.filter(|partition| partition.directory() != target) else { continue };
        let code = begin(moves, &partition, target);
        tracing::info!(%partition, %code, "restarting an interrupted move to another log directory");
    }
}

/// Waits for a free slot, and moves the log on a blocking thread.
async fn run(
    moves: &Arc<Moves>,
    partition: &Arc<Partition>,
    target: usize,
    origin: Origin,
    progress: Arc<MoveProgress>,
    cancel: CancellationToken,
) {
    let slot = tokio::select! {
        biased;
        () = cancel.cancelled() => return,
        slot = moves.slots.clone().acquire_owned() => slot,
    };
    // The replaced move may have finished before it was cancelled.
    if partition.directory() == target {
        return;
    }
    let working = moves.clone();
    let moving = partition.clone();
    let done = tokio::task::spawn_blocking(move || {
        let _slot = slot;
        move_log(&working, &moving, target, origin, &progress, &cancel)
    });
    match done.await {
        // This wakes the task that reports the new directory to the controller.
        Ok(Ok(())) => moves.logs.partitions.activity().directories.notify_one(),
        Ok(Err(StorageError::Deleted { .. })) => tracing::debug!(%partition, "the replica was deleted during its move"),
        Ok(Err(error)) => {
            moves.fail(partition.log().partition());
            tracing::error!(%partition, %error, "cannot move a replica; it stays in its current log directory");
        }
        // The panic was reported when it happened.
        Err(_) => moves.fail(partition.log().partition()),
    }
}

/// Copies the log under the rate limit, and switches the partition to the new directory. A move that is cancelled or
/// interrupted is no error.
fn move_log(
    moves: &Moves,
    partition: &Partition,
    target: usize,
    origin: Origin,
    progress: &MoveProgress,
    cancel: &CancellationToken,
) -> Result<(), StorageError> {
    let unknown = || StorageError::Offline { reason: "no such directory".into() };
    let from = moves.logs.directories.at(partition.directory()).ok_or_else(unknown)?;
    let to = moves.logs.directories.at(target).ok_or_else(unknown)?;
    let log = partition.log();
    let first_size = partition.size_on_disk();

    // This runs after each copied chunk. `Stop` leaves the copy's directory as a marker for the next start, and
    // `Cancel` abandons the move.
    let pace = |bytes| {
        // What producers write meanwhile is not held to the balancer's rate, or its move might never end.
        let rate = bytes_per_second(moves, origin == Origin::Balancer && progress.bytes() <= first_size);
        // `take` blocks for as long as the rate requires, and returns false once the move is cancelled.
        let goes_on = moves.pace.take(bytes, rate, &moves.logs.clock, cancel);
        if moves.stop.is_cancelled() {
            storage::MoveControl::Stop
        } else if !goes_on || moves.logs.partitions.topic_by_id(partition.topic_id()).is_none() {
            storage::MoveControl::Cancel
        } else {
            storage::MoveControl::Continue
        }
    };

    // This runs when the log is in its new directory, before any append there.
    let on_moved = || partition.set_directory(target);
    tracing::info!(%partition, from = %from.path().display(), to = %to.path().display(), "moving a replica to another log directory");
    // The inner `Err` is the `Stop` or `Cancel` with which `pace` has ended the move.
    match to.move_log(log, from, Move::new(progress, &pace, &on_moved))? {
        Ok(removal) => {
            // The old files are deleted after a delay that lets their readers finish.
            if let Some(removal) = removal {
                moves.logs.directories.later(removal);
            }
            tracing::info!(%partition, to = %to.path().display(), bytes = progress.bytes(), "moved a replica to another log directory");
        }
        Err(storage::MoveControl::Stop) => tracing::info!(%partition, "a replica move was interrupted by the shutdown"),
        Err(_) => tracing::info!(%partition, "a replica move was aborted"),
    }
    Ok(())
}

/// The current value of `replica.alter.log.dirs.io.max.bytes.per.second`, or the balancer's rate if that applies
/// and is lower.
fn bytes_per_second(moves: &Moves, has_balancer_rate: bool) -> f64 {
    let settings = moves.logs.live_settings();
    let rate = settings.get_long("replica.alter.log.dirs.io.max.bytes.per.second");
    match has_balancer_rate {
        false => rate as f64,
        true => rate.min(settings.get_long(key!("vltava.balancer.bytes.per.second"))) as f64,
    }
}
