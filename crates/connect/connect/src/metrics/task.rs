//! The metrics of one task.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use observe::{Counter, Gauge, Page, Recent};
use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_client::environment::clock;

use super::window::Window;
use crate::job::TaskState;

/// The metrics of a task. The record path updates them once per batch.
#[derive(Default)]
pub(crate) struct TaskMetrics {
    states: Mutex<StateTimes>,
    /// The task has failed repeatedly, and its current run has not shown yet that it works.
    pub is_recovering: AtomicBool,
    /// `None` until the task's connector is known.
    pub is_source: Mutex<Option<bool>>,
    /// Records that a source has returned, or that were read from Kafka for a sink.
    pub read: Counter,
    /// Records that Kafka has acknowledged for a source, or that a sink has taken.
    pub written: Counter,
    /// A source's records that wait for their acknowledgement.
    pub active: Gauge,
    /// Recent values of `active`, or the number of records that a sink has read and not committed.
    pub active_counts: Window,
    pub batch_sizes: Window,
    /// The durations of a source's `poll` or a sink's `put`, for calls with records.
    pub batch_times: Window,
    pub partitions: Gauge,
    pub commits: Counter,
    pub commit_times: Window,
    pub commit_failures: Counter,
    /// 1 for each commit that failed, and 0 for each other.
    commit_outcomes: Window,
    pub restarts: Counter,
    /// Failed attempts to process a record, including those that are retried.
    pub failures: Counter,
    /// The failures that are not retried.
    pub errors: Counter,
    pub skipped: Counter,
    /// Records that a transform has dropped.
    pub filtered: Counter,
    pub retries: Counter,
    pub logged: Counter,
    pub dead_letters: Counter,
    pub dead_letter_failures: Counter,
    pub last_error_ms: Gauge,
    /// When the next work of a task with a schedule is due, in milliseconds since 1970, or 0 if none is.
    pub due_ms: Gauge,
    read_rate: Recent,
    write_rate: Recent,
    commit_rate: Recent,
}

/// A task's state, and the time that it has spent in each.
#[derive(Clone, Copy)]
struct StateTimes {
    state: TaskState,
    since: Instant,
    total: Duration,
    running: Duration,
    paused: Duration,
}

impl Default for StateTimes {
    fn default() -> StateTimes {
        let zero = Duration::ZERO;
        StateTimes { state: TaskState::default(), since: Instant::now(), total: zero, running: zero, paused: zero }
    }
}

impl StateTimes {
    /// Adds the time up to now to the current state.
    fn advance(&mut self) {
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut self.since, now);
        self.total += elapsed;
        match self.state {
            TaskState::Running => self.running += elapsed,
            TaskState::Paused => self.paused += elapsed,
            TaskState::Unassigned | TaskState::Failed => {}
        }
    }
}

impl TaskMetrics {
    pub fn state(&self) -> TaskState {
        self.states.lock().state
    }

    pub fn set_state(&self, state: TaskState) {
        let mut states = self.states.lock();
        states.advance();
        states.state = state;
    }

    /// A task that keeps failing stays failed during its automatic restarts. Otherwise, one scrape at such a moment
    /// would reset the timer of an alert.
    pub(super) fn reported_state(&self) -> TaskState {
        match self.state() {
            TaskState::Running if self.is_recovering.load(Ordering::Relaxed) => TaskState::Failed,
            state => state,
        }
    }

    /// Counts a batch that a source has returned, or that was read for a sink.
    pub fn add_batch(&self, records: usize) {
        if records > 0 {
            self.read.add(records as u64);
            self.batch_sizes.record(records as f64);
        }
    }

    /// Counts a successful commit of offsets.
    pub fn add_commit(&self, began: Instant) {
        self.commits.add(1);
        self.commit_times.record_since(began);
        self.commit_outcomes.record(0.0);
    }

    /// Counts a commit of offsets that failed.
    pub fn add_commit_failure(&self) {
        self.commit_failures.add(1);
        self.commit_outcomes.record(1.0);
    }

    /// Enters the current value of `active` into its average and maximum.
    pub fn sample_active(&self) {
        self.active_counts.record(self.active.value() as f64);
    }

    /// Adds the task's metrics to the Prometheus page. `state` is the result of `reported_state`, and `labels` name the
    /// connector and the task.
    pub(super) fn print(&self, state: TaskState, labels: &[(&str, &str)], page: &mut Page) {
        // The state is a label of a gauge whose value is always 1.
        let status = [labels, &[("status", state_name(state))]].concat();
        page.gauge("kafka_connect_connector_task_status", &status, 1.0);
        for (name, counter) in [
            ("vltava_connect_task_offset_commits_total", &self.commits),
            ("vltava_connect_task_offset_commit_failures_total", &self.commit_failures),
            ("vltava_connect_task_restarts_total", &self.restarts),
            ("vltava_connect_task_records_filtered_total", &self.filtered),
            ("kafka_connect_task_error_total_record_failures", &self.failures),
            ("kafka_connect_task_error_total_record_errors", &self.errors),
            ("kafka_connect_task_error_total_records_skipped", &self.skipped),
            ("kafka_connect_task_error_total_retries", &self.retries),
            ("kafka_connect_task_error_total_errors_logged", &self.logged),
            ("kafka_connect_task_error_deadletterqueue_produce_requests", &self.dead_letters),
            ("kafka_connect_task_error_deadletterqueue_produce_failures", &self.dead_letter_failures),
        ] {
            page.counter(name, labels, counter.value());
        }
        page.gauge("kafka_connect_task_error_last_error_timestamp", labels, self.last_error_ms.value() as f64);
        // The delay of a task with a schedule is computed from the clock at each scrape, so that it also grows while
        // the task is stuck, paused or failed.
        if let due_ms @ 1.. = self.due_ms.value() {
            let behind_ms = (clock().now_ms() - due_ms).max(0);
            page.gauge("vltava_connect_task_behind_seconds", labels, behind_ms as f64 / 1_000.0);
        }
        // A `Window` prints two gauges of its recent values, with `avg` and `max` in place of the `*`.
        self.batch_sizes.print("kafka_connect_connector_task_batch_size_*", labels, page);
        self.commit_times.print("kafka_connect_connector_task_offset_commit_*_time_ms", labels, page);

        // The times are a copy, which is brought up to now without changing the task's own.
        let mut times = *self.states.lock();
        times.advance();
        self.print_ratios(&times, labels, page);
        self.print_records(times.total, labels, page);
    }

    fn print_ratios(&self, times: &StateTimes, labels: &[(&str, &str)], page: &mut Page) {
        let mut gauge = |name: &str, value| page.gauge(&format!("kafka_connect_connector_task_{name}"), labels, value);
        if !times.total.is_zero() {
            gauge("running_ratio", times.running.div_duration_f64(times.total));
            gauge("pause_ratio", times.paused.div_duration_f64(times.total));
        }
        // The value stays until the next commit, so that a pause between two failures resets no alert.
        if let Some(failed) = self.commit_outcomes.last_average() {
            gauge("offset_commit_success_percentage", 1.0 - failed);
            gauge("offset_commit_failure_percentage", failed);
        }
    }

    /// Prints the metrics that differ between sources and sinks.
    /// `age` is the time since these metrics were created.
    fn print_records(&self, age: Duration, labels: &[(&str, &str)], page: &mut Page) {
        let Some(is_source) = *self.is_source.lock() else { return };
        // A meter is a total, and its recent increase per second. `ratio` takes the current time, and divides the
        // recent increase of its second argument by that of its third.
        let mut meter = |name: &str, counter: &Counter, rate: &Recent| {
            let count = counter.value();
            page.counter(&format!("{name}_total"), labels, count);
            page.gauge(&format!("{name}_rate"), labels, rate.ratio(age, count as f64, age.as_secs_f64()));
        };

        if is_source {
            meter("kafka_connect_source_task_source_record_poll", &self.read, &self.read_rate);
            meter("kafka_connect_source_task_source_record_write", &self.written, &self.write_rate);
            page.gauge("kafka_connect_source_task_source_record_active_count", labels, self.active.value() as f64);
            self.active_counts.print("kafka_connect_source_task_source_record_active_count_*", labels, page);
            self.batch_times.print("kafka_connect_source_task_poll_batch_*_time_ms", labels, page);
        } else {
            meter("kafka_connect_sink_task_sink_record_read", &self.read, &self.read_rate);
            meter("kafka_connect_sink_task_sink_record_send", &self.written, &self.write_rate);
            meter("kafka_connect_sink_task_offset_commit_completion", &self.commits, &self.commit_rate);
            page.gauge("kafka_connect_sink_task_partition_count", labels, self.partitions.value() as f64);
            self.active_counts.print("kafka_connect_sink_task_sink_record_active_count_*", labels, page);
            self.batch_times.print("kafka_connect_sink_task_put_batch_*_time_ms", labels, page);
        }
    }
}

pub(super) fn state_name(state: TaskState) -> &'static str {
    match state {
        TaskState::Unassigned => "unassigned",
        TaskState::Running => "running",
        TaskState::Paused => "paused",
        TaskState::Failed => "failed",
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test]
    async fn only_a_task_with_a_schedule_has_a_delay() {
        let metrics = Arc::new(TaskMetrics::default());
        let registry = observe::Registry::default();
        let printed = metrics.clone();
        registry.collect_with(move |page| printed.print(TaskState::Running, &[], page));

        assert!(!registry.print().contains("behind_seconds"));
        metrics.due_ms.set(i64::MAX / 2);
        assert!(registry.print().contains("behind_seconds 0\n"));
        metrics.due_ms.set(1);
        let page = registry.print();
        assert!(page.contains("behind_seconds") && !page.contains("behind_seconds 0\n"), "{page}");
    }

    #[tokio::test(start_paused = true)]
    async fn failed_commit_stays_in_the_percentage_until_the_next_commit() {
        let metrics = Arc::new(TaskMetrics::default());
        let registry = observe::Registry::default();
        let printed = metrics.clone();
        registry.collect_with(move |page| printed.print(TaskState::Running, &[], page));

        metrics.add_commit_failure();
        for _ in 0..5 {
            assert!(registry.print().contains("offset_commit_failure_percentage 1\n"));
            tokio::time::advance(Duration::from_secs(20)).await;
        }
        metrics.add_commit(Instant::now());
        assert!(registry.print().contains("offset_commit_failure_percentage 0\n"));
    }
}
