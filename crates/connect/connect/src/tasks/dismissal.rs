//! Stops the tasks of a connector whose copy differs from its source, until a user dismisses the difference.
//!
//! The tasks show the state FAILED, but only pause. A restarted task could find the same event again, and would then
//! need another dismissal.

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conditions::table::services::TASK_FAILED;
use connect_api::Config;

use super::control::Control;
use super::{Target, TaskState};

/// How soon a task notices a dismissal, or a difference that another task has stored.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Control {
    pub fn requires_exact_copy(&self) -> bool {
        self.is_exact.load(Ordering::Relaxed)
    }

    /// Applies the mode of a task that is about to start.
    pub fn set_requires_exact_copy(&self, is_exact: bool) {
        self.is_exact.store(is_exact, Ordering::Relaxed);
        self.look_for_stop();
    }

    /// Makes the task wait if a difference stops its connector. Returns whether there is one.
    pub fn look_for_stop(&self) -> bool {
        let found = self.requires_exact_copy().then(|| self.monitor.stopping_difference()).flatten();
        let Some((key, message)) = found else { return false };
        self.stopped_by.send_if_modified(|reason| {
            let is_new = reason.is_none();
            *reason = Some(format!("{key}: {message}"));
            is_new
        });
        true
    }

    /// Reports that the task has committed and paused for this target.
    pub fn report_pause(&self, target: Target) {
        let reason = self.stopped_by.borrow().clone();
        let Some(reason) = reason.filter(|_| target == Target::AwaitDismissal) else {
            return self.set_state(TaskState::Paused);
        };
        let connector = &self.monitor.connector;
        let trace = format!(
            "{reason}. The task continues after `vltava connect dismiss {connector}`. With `{}=warn`, differences do \
             not stop it",
            Config::INEXACT_MODE
        );
        tracing::error!(connector, task = self.monitor.task, error = trace, "the task has stopped at a difference");
        self.update(|status| (status.state, status.trace) = (TaskState::Failed, Some(trace)));
    }

    /// Follows the stored differences, and raises a condition while the task waits.
    pub async fn keep_following_differences(&self) -> Infallible {
        let raiser = self.monitor.conditions.raiser();
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let is_waiting = self.stopped_by.borrow().is_some();
            // A difference that was just stored may not have been read back yet, so its absence needs a refresh.
            if !self.look_for_stop()
                && is_waiting
                && self.monitor.differences.refresh().await.is_ok()
                && !self.look_for_stop()
            {
                self.stopped_by.send_replace(None);
            }

            if self.target() != Target::AwaitDismissal {
                raiser.clear();
            } else if raiser.is_empty() {
                let connector = &self.monitor.connector;
                let cause =
                    format!("its copy differs from its source; it waits for `vltava connect dismiss {connector}`");
                raiser.raise_now(self.monitor.condition(&TASK_FAILED, &cause));
            }
        }
    }
}
