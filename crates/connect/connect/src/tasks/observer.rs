//! Takes what a plug-in reports about its own retries and about copies that differ.

use std::sync::Arc;

use conditions::table::services::{COPY_DIFFERS, TASK_DEGRADED};
use connect_api::{Observer, RetryListener, Retrying};
use vltava_client::environment::clock;

use super::MAX_WARNING_BYTES;
use super::control::Control;
use crate::cause;
use crate::offsets::differences::{self, Difference};
use crate::stall::Stall;

/// One series of failures of a plug-in's operation.
struct Series {
    control: Arc<Control>,
    operation: &'static str,
    /// The failures so far, from which the monitor decides whether the task is stalled or degraded.
    stall: Stall,
    /// The status has the detail `retrying`, which is removed when the series ends.
    has_detail: bool,
}

impl Series {
    /// Counts a failure that holds up the records. Once the failures have lasted so long that the task counts as
    /// stalled, one is logged, and the task's status shows the latest.
    fn failed(&mut self, error: &str) {
        let monitor = &self.control.monitor;
        // `failed` returns whether the task is stalled.
        if !monitor.failed(&mut self.stall, &format!("it cannot {}", self.operation), error) {
            return;
        }
        if !self.has_detail {
            // `scrub` masks the task's secrets for the log. `set_detail` below does that itself.
            let error = self.control.owner.scrub(error);
            tracing::warn!(
                connector = monitor.connector,
                task = monitor.task,
                error,
                "cannot {}; retrying",
                self.operation
            );
        }
        self.has_detail = true;
        self.control.set_detail("retrying", error.into());
    }

    /// Counts a failure of background work. If the failures last, the task is degraded, but not stalled.
    fn failed_in_background(&mut self, error: &str) {
        let monitor = &self.control.monitor;
        let cause = || match error {
            // The plug-in reports an operation that works, but too slowly. That text is shown unchanged.
            _ if error.starts_with(Retrying::BEHIND) => error.to_owned(),
            _ => cause::summary("its attempts keep failing", error),
        };
        self.stall.failed(&monitor.conditions, || monitor.condition(&TASK_DEGRADED, &cause()).key(self.operation));
    }
}

impl Drop for Series {
    fn drop(&mut self) {
        if self.has_detail {
            self.control.set_detail("retrying", serde_json::Value::Null);
        }
    }
}

impl Control {
    /// Logs a reason why the copy differs from its source, and queues it for the offset store. A snapshot of `table`
    /// repairs it.
    fn add_difference(&self, key: &str, table: Option<&str>, message: &str, stops: bool) {
        let shorten = |text: &str| text[..text.floor_char_boundary(MAX_WARNING_BYTES)].to_owned();
        let key = shorten(key);
        let message = shorten(&self.owner.scrub(message));
        let connector = &self.monitor.connector;
        let task = self.monitor.task;
        let now_ms = clock().now_ms();
        // The log is rate-limited, and `left_out` counts the lines that it has suppressed.
        self.difference_log.log(clock().monotonic(), |left_out| {
            tracing::warn!(connector, task, key, warning = message, left_out, "the copy differs from its source");
        });
        let new = Difference { table: table.map(shorten), message, task, since_ms: now_ms, last_ms: now_ms, stops };
        self.monitor.update_differences(|updates| {
            // The new event supersedes a repair that has not been stored yet.
            updates.resolved.remove(&key);
            differences::add(&mut updates.added, key, new);
        });
    }
}

impl Observer for Control {
    /// Begins a series. The plug-in calls the listener with each error, and drops it when the series ends.
    fn retrying(self: Arc<Self>, operation: &'static str, is_background: bool) -> RetryListener {
        let mut series = Series { control: self, operation, stall: Stall::default(), has_detail: false };
        Box::new(move |error| if is_background { series.failed_in_background(error) } else { series.failed(error) })
    }

    fn copy_differs(&self, key: &str, table: Option<&str>, message: &str) {
        let stops = false;
        self.add_difference(key, table, message, stops);
    }

    fn stop_at_difference(&self, key: &str, message: &str) {
        self.add_difference(key, None, message, self.requires_exact_copy());
        self.look_for_stop();
    }

    /// Ends the difference with this key, because the copy has been repaired.
    fn resolve(&self, key: &str) {
        self.monitor.update_differences(|updates| {
            updates.added.remove(key);
            updates.resolved.insert(key.to_owned());
        });
    }

    /// Logs and counts a repair that the task has made automatically.
    fn repaired(&self, what: &str) {
        self.monitor.conditions.repaired(&COPY_DIFFERS, format_args!("connector {} {what}", self.monitor.connector));
    }

    fn withdraw(&self, key: &str) {
        self.remove_warning(key);
    }

    /// A snapshot has read all of `table`, which ends its differences from before the snapshot was requested.
    fn copied_again(&self, table: &str, requested_ms: i64) {
        self.monitor.update_differences(|updates| _ = updates.copied.insert(table.to_owned(), requested_ms));
    }
}
