//! The condition of a task that skips nearly all of its records.
//!
//! `errors.tolerance=all` is meant for single bad records. With a wrong converter, such a task runs without lag and copies
//! nothing. The counters are sampled, because a sink may reject a record long after it has taken it.

use std::convert::Infallible;
use std::time::Duration;

use conditions::table::services::TASK_DEGRADED;

use super::TaskState;
use super::control::Control;
use crate::cause;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// Fewer bad records in a row are what the tolerance is for.
const MIN_BAD_RECORDS: u64 = 5;
/// The share of bad records from which an interval counts as bad. It allows for records that are counted in the next one.
const BAD_PERCENT: u64 = 90;
const ADVICE: &str =
    "correct the converter, the transforms or the data, and move the offsets back to copy those records";

/// Samples a task's counters, and raises the condition `task-degraded` while the task is running and skips nearly all
/// records. A condition is a problem that the cluster's health reports.
pub(super) async fn keep_judging(control: &Control) -> Infallible {
    let metrics = &control.metrics;
    let monitor = &control.monitor;
    // The raiser holds this task's condition, and `set(None)` clears it.
    let raiser = monitor.conditions.raiser();
    // The records that transforms drop are neither good nor bad.
    let total_records = || metrics.read.value().saturating_sub(metrics.filtered.value());
    let mut earlier_total = total_records();
    let mut bad_in_a_row = 0;
    let mut last_cause = String::new();
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let total = total_records();
        let records = total.saturating_sub(std::mem::replace(&mut earlier_total, total));
        // These are the errors that the task has tolerated since the last sample.
        let tolerated = std::mem::take(&mut *monitor.tolerated.lock());

        // An interval without any records leaves the count as it is.
        if tolerated.count * 100 < records * BAD_PERCENT {
            bad_in_a_row = 0;
        } else if tolerated.count > 0 {
            bad_in_a_row += tolerated.count;
            // `summary` appends only the well-known phrases and error codes in the error, because the error may quote a
            // record and more principals see a condition than the task's status.
            let summary = cause::summary("it skips nearly all records as bad", &tolerated.last_error);
            last_cause = format!("{summary}; {ADVICE}");
        }

        let is_raised = bad_in_a_row >= MIN_BAD_RECORDS;
        // A detail is a member of the task's status. Null removes it.
        if !is_raised {
            control.set_detail("skipping", serde_json::Value::Null);
        } else if tolerated.count > 0 {
            control.set_detail("skipping", tolerated.last_error.into());
        }
        // The key completes the condition's text, "a task of connector NAME cannot …".
        let condition = || monitor.condition(&TASK_DEGRADED, &last_cause).key("copy its records");
        raiser.set((is_raised && metrics.state() == TaskState::Running).then(condition));
    }
}
