//! The conditions of one task, and the differences that it has reported and not stored yet.
//!
//! A condition is a problem that the cluster's health reports while it lasts. A difference is a stored reason why a
//! connector's copy may differ from its source.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conditions::table::services::TASK_STALLED;
use conditions::{Condition, Conditions, Kind, Raiser};
use connect_api::Result;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::{TaskEnvironment, TaskSpec};
use crate::offsets::differences::{Differences, Updates};
use crate::stall::{self, Stall};

/// A plug-in's call that takes longer is stalled. An upload or a bulk request may take many seconds.
pub(super) const PLUGIN_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for a source's `poll`, which may make many requests, such as one for each group of a cluster.
const POLL_STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The shortest time between two writes of differences that no commit waits for.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A stall that ends with a failure is followed by the task's cleanup, which takes less than this.
const RECENT_STALL: Duration = Duration::from_secs(20);

/// When a task was seen to be stalled without a break.
#[derive(Clone, Copy)]
struct Stalled {
    first: Instant,
    last: Instant,
}

/// The bad records that a task has skipped since the worker last sampled them to notice a task that skips nearly all.
#[derive(Default)]
pub(super) struct Tolerated {
    pub count: u64,
    pub last_error: String,
}

impl Tolerated {
    pub fn add(&mut self, mut error: String) {
        error.truncate(error.floor_char_boundary(super::MAX_WARNING_BYTES));
        self.count += 1;
        self.last_error = error;
    }
}

pub(super) struct Monitor {
    /// The conditions of the whole worker.
    pub conditions: Conditions,
    pub connector: String,
    pub task: u32,
    /// The advice with the command that grants the permission, if a denial has failed the task.
    pub missing_grant: Mutex<Option<String>>,
    /// Where the record is that has failed the task. It has none of the record's content.
    pub bad_record: Mutex<Option<String>>,
    /// Since the last check, the source has started to wait for the signal that interrupts its `poll`, so it was idle.
    pub has_waited: AtomicBool,
    pub tolerated: Mutex<Tolerated>,
    /// The topic with an offline partition that a source waits to read.
    offline_input: Mutex<Option<String>>,
    /// Holds the condition `TASK_STALLED` while `offline_input` is set. A `Raiser` is a handle that keeps the
    /// conditions that it has raised active.
    offline_input_raiser: Raiser,
    /// Wakes `keep_following_stalls`.
    stall_raised: Notify,
    last_stall: Mutex<Option<Stalled>>,
    /// The connector's stored differences, which the worker keeps in its offset store.
    pub differences: Differences,
    /// The changes to `differences` that the task has reported and that are not stored yet.
    updates: Mutex<Updates>,
    /// Wakes `keep_storing_differences`.
    updated: Notify,
    /// Held while the updates are written, so that a commit waits for a write in progress.
    storing: tokio::sync::Mutex<()>,
}

impl Monitor {
    pub fn new(environment: &TaskEnvironment, spec: &TaskSpec) -> Monitor {
        Monitor {
            conditions: environment.conditions.clone(),
            connector: spec.connector.clone(),
            task: spec.task,
            missing_grant: Mutex::default(),
            bad_record: Mutex::default(),
            has_waited: AtomicBool::new(false),
            tolerated: Mutex::default(),
            offline_input: Mutex::default(),
            offline_input_raiser: environment.conditions.raiser(),
            stall_raised: Notify::new(),
            last_stall: Mutex::default(),
            differences: Differences::of(&environment.offsets, &spec.connector),
            updates: Mutex::default(),
            updated: Notify::new(),
            storing: tokio::sync::Mutex::default(),
        }
    }

    /// A condition about this task.
    pub fn condition(&self, kind: &'static Kind, cause: &str) -> Condition {
        // This wakes `keep_following_stalls`, which measures how long the stall lasts.
        if kind.name == TASK_STALLED.name {
            self.stall_raised.notify_one();
        }
        kind.because(cause).connector(&self.connector).task(self.task as i32)
    }

    /// The stall of a task that needs an offline partition. By the topic in `input`, the health check lists the stall
    /// as an effect of that partition's outage.
    pub fn offline_condition(&self, topic: &str) -> Condition {
        self.condition(&TASK_STALLED, &format!("a partition of the topic {topic} has no leader")).with("input", topic)
    }

    /// Marks a source as stalled on a partition of `topic` that has no leader, until it passes `None`.
    pub fn set_offline_input(&self, topic: Option<&str>) {
        *self.offline_input.lock() = topic.map(str::to_owned);
        self.offline_input_raiser.set(topic.map(|topic| self.offline_condition(topic)));
    }

    /// Notes how long each stall lasts, whichever operation has raised it.
    pub async fn keep_following_stalls(&self) -> Infallible {
        loop {
            self.stall_raised.notified().await;
            let first = Instant::now();
            loop {
                tokio::time::sleep(STALL_CHECK_INTERVAL).await;
                if !self.is_stalled() {
                    break;
                }
                *self.last_stall.lock() = Some(Stalled { first, last: Instant::now() });
            }
        }
    }

    /// Whether any operation of this task holds the condition `TASK_STALLED`.
    pub fn is_stalled(&self) -> bool {
        self.conditions.list().conditions.iter().any(|active| {
            active.name == TASK_STALLED.name
                && active.subject.connector.as_deref() == Some(self.connector.as_str())
                && active.subject.task == Some(self.task as i32)
        })
    }

    /// The start of a stall that lasts, or that has only just ended.
    pub fn recently_stalled_since(&self) -> Option<Instant> {
        let stall = *self.last_stall.lock();
        stall.filter(|stall| stall.last.elapsed() < RECENT_STALL).map(|stall| stall.first)
    }

    /// Awaits `work`. The task is stalled for this `cause` while that takes longer than `stall_timeout`.
    pub fn watch<T>(
        &self,
        stall_timeout: Duration,
        cause: &'static str,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = T> {
        stall::watch(&self.conditions, stall_timeout, move || self.condition(&TASK_STALLED, cause), work)
    }

    /// Runs beside a source's `poll`. An idle source waits for `interrupt`, so a call that does not is working or
    /// hangs.
    pub async fn watch_poll(&self, interrupt: &watch::Sender<bool>) -> Infallible {
        // The worker always keeps one receiver for the task, so a further one shows a wait that is still in progress.
        let was_idle = || self.has_waited.swap(false, Ordering::Relaxed) || interrupt.receiver_count() > 1;
        let condition = || self.condition(&TASK_STALLED, "a poll of the other system does not return");
        stall::watch_unless_idle(&self.conditions, POLL_STALL_TIMEOUT, condition, was_idle).await
    }

    /// Counts a failure of an operation that holds up the records. Returns whether the task is stalled.
    /// `stall` has the failures of that operation so far, and `what` begins the condition's cause.
    pub fn failed(&self, stall: &mut Stall, what: &str, error: &str) -> bool {
        // An offline input has its own condition and explains these failures, so `succeeded` resets their count.
        if self.offline_input.lock().is_some() {
            stall.succeeded();
            return true;
        }
        stall.failed(&self.conditions, || self.condition(&TASK_STALLED, &crate::cause::summary(what, error)))
    }

    pub fn update_differences(&self, change: impl FnOnce(&mut Updates)) {
        change(&mut self.updates.lock());
        self.updated.notify_one();
    }

    /// The key and the message of a difference that stops the connector, whether it is stored yet or not.
    pub fn stopping_difference(&self) -> Option<(String, String)> {
        let unstored = self.updates.lock().added.clone();
        let found = unstored.into_iter().chain(self.differences.all()).find(|(_, difference)| difference.stops);
        found.map(|(key, difference)| (key, difference.message))
    }

    /// Stores the reported differences. This must precede each commit of offsets, because after the commit a restarted
    /// task would not detect them again.
    pub async fn store_differences(&self) -> Result<()> {
        let _storing = self.storing.lock().await;
        let updates = self.updates.lock().clone();
        if updates == Updates::default() {
            return Ok(());
        }
        let stored = Box::pin(self.differences.update(updates.clone())).await;
        stored.map_err(|error| error.context("cannot store that the copy differs"))?;

        // Only what was written is removed. Updates that have arrived meanwhile wait for the next call.
        let mut remaining = self.updates.lock();
        remaining.added.retain(|key, difference| updates.added.get(key) != Some(difference));
        remaining.resolved.retain(|key| !updates.resolved.contains(key));
        remaining.copied.retain(|table, copied| updates.copied.get(table) != Some(copied));
        Ok(())
    }

    /// Stores differences as they come, and never returns.
    pub async fn keep_storing_differences(&self) {
        loop {
            self.updated.notified().await;
            // A failed write is retried after the interval. If the error lasts, the next commit reports it.
            if self.store_differences().await.is_err() {
                self.updated.notify_one();
            }
            tokio::time::sleep(STORE_INTERVAL).await;
        }
    }
}
