//! A task's link to the control plane: the target state that it follows and the status that it reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use observe::RateLimitedLog;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use vltava_client::watch;

use super::monitor::Monitor;
use super::{Target, TaskOwner, TaskState, TaskStatus};
use crate::metrics::TaskMetrics;

/// The shortest time between two reports that change only details.
const DETAILS_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Control {
    /// The control plane, as this task sees it.
    pub owner: Arc<dyn TaskOwner>,
    pub metrics: Arc<TaskMetrics>,
    /// The task's conditions for the cluster's health, and the differences that are not stored yet. A difference is a
    /// reason why the connector's copy may differ from its source.
    pub monitor: Monitor,
    /// Limits how often such a difference is logged.
    pub difference_log: RateLimitedLog,
    /// Whether the control plane wants the task to run, pause or stop.
    targets: watch::Receiver<Target>,
    /// Whether the connector's `inexact.copy.handling.mode` lets differences stop the task.
    pub is_exact: AtomicBool,
    /// The difference whose dismissal the task waits for, as its key and its message.
    pub stopped_by: watch::Sender<Option<String>>,
    status: Mutex<TaskStatus>,
    /// Wakes `report_details`.
    details_changed: Notify,
    has_records_to_repeat: AtomicBool,
}

impl Control {
    pub fn new(
        owner: Arc<dyn TaskOwner>,
        metrics: Arc<TaskMetrics>,
        monitor: Monitor,
        targets: watch::Receiver<Target>,
    ) -> Control {
        Control {
            owner,
            metrics,
            monitor,
            difference_log: RateLimitedLog::new(),
            targets,
            is_exact: false.into(),
            stopped_by: watch::Sender::new(None),
            status: Mutex::default(),
            details_changed: Notify::new(),
            has_records_to_repeat: false.into(),
        }
    }

    /// Records that a failing task has written records whose offsets it cannot store. A restart writes them again.
    pub fn note_records_to_repeat(&self) {
        self.has_records_to_repeat.store(true, Ordering::SeqCst);
    }

    /// Whether [`Control::note_records_to_repeat`] was called since the last call.
    pub fn take_records_to_repeat(&self) -> bool {
        self.has_records_to_repeat.swap(false, Ordering::SeqCst)
    }

    pub fn target(&self) -> Target {
        let requested = *self.targets.borrow();
        if requested == Target::Run && self.stopped_by.borrow().is_some() { Target::AwaitDismissal } else { requested }
    }

    /// Waits for a target other than `current`. If the task's handle is gone, the result is `Stop`.
    pub async fn changed(&self, current: Target) -> Target {
        let mut targets = self.targets.clone();
        targets.mark_unchanged();
        let mut stopped_by = self.stopped_by.subscribe();
        loop {
            let target = self.target();
            if target != current {
                return target;
            }
            tokio::select! {
                biased;
                changed = targets.changed() => if changed.is_err() {
                    return Target::Stop;
                },
                _ = stopped_by.changed() => {}
            }
        }
    }

    /// Waits for a request to stop the task.
    pub async fn stopped(&self) {
        // An error means that the task's handle is gone.
        let _ = self.targets.clone().wait_for(|target| *target == Target::Stop).await;
    }

    /// Sleeps. Returns false as soon as the task receives a request to stop.
    pub async fn sleep(&self, delay: Duration) -> bool {
        tokio::time::timeout(delay, self.stopped()).await.is_err()
    }

    /// Changes the status, and reports it if it differs.
    pub fn update(&self, change: impl FnOnce(&mut TaskStatus)) {
        let mut status = self.status.lock();
        let before = status.clone();
        change(&mut status);
        self.metrics.set_state(status.state);
        let changed = (*status != before).then(|| status.clone());
        drop(status);
        self.report(changed);
    }

    /// Reports a state other than FAILED.
    pub fn set_state(&self, state: TaskState) {
        self.update(|status| (status.state, status.trace, status.next_restart_ms) = (state, None, None));
    }

    /// Reports the status although it has not changed, so that a task that has not started yet has one.
    pub fn report_again(&self) {
        let status = self.status.lock().clone();
        self.report(Some(status));
    }

    /// Passes a status to the owner. A stopping task reports nothing, because the owner then publishes UNASSIGNED.
    fn report(&self, status: Option<TaskStatus>) {
        if let Some(status) = status.filter(|_| self.target() != Target::Stop) {
            self.owner.status_changed(status);
        }
    }

    /// Sets a detail of the status. Null removes it.
    pub fn set_detail(&self, name: &str, mut value: serde_json::Value) {
        self.scrub(&mut value);
        let details = &mut self.status.lock().details;
        if *details.get(name).unwrap_or(&serde_json::Value::Null) != value {
            match value {
                serde_json::Value::Null => details.remove(name),
                value => details.insert(name.to_owned(), value),
            };
            self.details_changed.notify_one();
        }
    }

    /// Writes a plug-in's warning to the status, and the first one for its key to the log.
    pub fn warn(&self, connector: &str, task: u32, key: &str, message: &str) {
        let warning = self.owner.scrub(message);
        if self.status.lock().add_warning(key, &warning) {
            tracing::warn!(connector, task, key, warning, "the task reports a warning");
            self.details_changed.notify_one();
        }
    }

    /// Removes a warning from the status.
    pub fn remove_warning(&self, key: &str) {
        let details = &mut self.status.lock().details;
        let Some(serde_json::Value::Object(warnings)) = details.get_mut("warnings") else { return };
        // The key was truncated in the same way when the warning was added.
        if warnings.remove(&key[..key.floor_char_boundary(super::MAX_WARNING_BYTES)]).is_some() {
            if warnings.is_empty() {
                details.remove("warnings");
            }
            self.details_changed.notify_one();
        }
    }

    /// Masks the task's secrets in all strings of a value.
    fn scrub(&self, value: &mut serde_json::Value) {
        match value {
            serde_json::Value::String(text) => *text = self.owner.scrub(text),
            serde_json::Value::Array(items) => items.iter_mut().for_each(|item| self.scrub(item)),
            serde_json::Value::Object(fields) => fields.values_mut().for_each(|field| self.scrub(field)),
            _ => {}
        }
    }

    /// Reports changed details, and never returns.
    pub async fn report_details(&self) {
        loop {
            self.details_changed.notified().await;
            let status = self.status.lock().clone();
            // The details of a task that has not started yet go out with its first state.
            self.report(Some(status).filter(|status| status.state != TaskState::Unassigned));
            tokio::time::sleep(DETAILS_INTERVAL).await;
        }
    }
}

/// Waits until the deadline, or for ever if there is none.
pub(super) async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
