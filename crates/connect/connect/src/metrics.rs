//! The worker's metrics, named as the usual rules of the JMX exporter name Kafka Connect's MBeans.
//!
//! The series of a task exist while this worker runs it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use observe::{Counter, Gauge, Page, Registry};
use parking_lot::Mutex;

use crate::job::TaskState;

/// The metrics of a worker.
#[derive(Default)]
pub(crate) struct Metrics {
    /// The connectors that this worker runs. The control plane sets it.
    pub connector_count: Gauge,
    /// The rebalances of the workers' group. The control plane counts them.
    pub completed_rebalances: Counter,
    pub task_startup_attempts: Counter,
    pub task_startup_failures: Counter,
    tasks: Mutex<BTreeMap<(String, u32), Weak<TaskMetrics>>>,
}

/// The metrics of a task. The record path updates them once per batch.
#[derive(Default)]
pub(crate) struct TaskMetrics {
    pub state: Mutex<TaskState>,
    pub is_source: Mutex<Option<bool>>,
    /// Records that a source has returned, or that were read from Kafka for a sink.
    pub read: Counter,
    /// Records that Kafka has acknowledged for a source, or that a sink has taken.
    pub written: Counter,
    /// A source's records that wait for their acknowledgement.
    pub active: Gauge,
    pub partitions: Gauge,
    pub commits: Counter,
    pub commit_failures: Counter,
    pub restarts: Counter,
    pub failures: Counter,
    pub errors: Counter,
    pub skipped: Counter,
    /// Records that a transform has dropped.
    pub filtered: Counter,
    pub retries: Counter,
    pub logged: Counter,
    pub dead_letters: Counter,
    pub dead_letter_failures: Counter,
    pub last_error_ms: Gauge,
}

impl Metrics {
    /// Metrics that `registry` prints for as long as they exist.
    pub fn new(registry: &Registry) -> Arc<Metrics> {
        let metrics = Arc::new(Metrics::default());
        let printed = Arc::downgrade(&metrics);
        registry.collect_with(move |page| printed.upgrade().iter().for_each(|metrics| metrics.print(page)));
        metrics
    }

    /// New metrics for a task.
    pub fn task(&self, connector: &str, task: u32) -> Arc<TaskMetrics> {
        let metrics = Arc::new(TaskMetrics::default());
        let mut tasks = self.tasks.lock();
        tasks.retain(|_, task| task.strong_count() > 0);
        tasks.insert((connector.to_owned(), task), Arc::downgrade(&metrics));
        metrics
    }

    fn print(&self, page: &mut Page) {
        let tasks = self.tasks.lock().clone();
        let mut states: BTreeMap<&str, Vec<TaskState>> = BTreeMap::new();
        for ((connector, task), metrics) in &tasks {
            if let Some(metrics) = metrics.upgrade() {
                states.entry(connector).or_default().push(*metrics.state.lock());
                metrics.print(page, &[("connector", connector), ("task", &task.to_string())]);
            }
        }
        for (connector, states) in &states {
            let mut gauge = |name: &str, count: usize| {
                let name = format!("kafka_connect_worker_connector_{name}_task_count");
                page.gauge(&name, &[("connector", connector)], count as f64);
            };
            gauge("total", states.len());
            for state in [TaskState::Unassigned, TaskState::Running, TaskState::Paused, TaskState::Failed] {
                gauge(state_name(state), states.iter().filter(|it| **it == state).count());
            }
        }
        page.gauge("kafka_connect_worker_connector_count", &[], self.connector_count.value() as f64);
        page.gauge("kafka_connect_worker_task_count", &[], states.values().map(Vec::len).sum::<usize>() as f64);
        for (name, counter) in [
            ("kafka_connect_worker_task_startup_attempts_total", &self.task_startup_attempts),
            ("kafka_connect_worker_task_startup_failure_total", &self.task_startup_failures),
            ("kafka_connect_worker_rebalance_completed_rebalances_total", &self.completed_rebalances),
        ] {
            page.counter(name, &[], counter.value());
        }
    }
}

impl TaskMetrics {
    fn print(&self, page: &mut Page, labels: &[(&str, &str)]) {
        let status = [labels, &[("status", state_name(*self.state.lock()))]].concat();
        page.gauge("kafka_connect_connector_task_status", &status, 1.0);
        let mut counters = vec![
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
        ];
        let mut gauges = vec![("kafka_connect_task_error_last_error_timestamp", &self.last_error_ms)];
        match *self.is_source.lock() {
            Some(true) => {
                counters.push(("kafka_connect_source_task_source_record_poll_total", &self.read));
                counters.push(("kafka_connect_source_task_source_record_write_total", &self.written));
                gauges.push(("kafka_connect_source_task_source_record_active_count", &self.active));
            }
            Some(false) => {
                counters.push(("kafka_connect_sink_task_sink_record_read_total", &self.read));
                counters.push(("kafka_connect_sink_task_sink_record_send_total", &self.written));
                counters.push(("kafka_connect_sink_task_offset_commit_completion_total", &self.commits));
                gauges.push(("kafka_connect_sink_task_partition_count", &self.partitions));
            }
            None => {}
        }
        counters.into_iter().for_each(|(name, counter)| page.counter(name, labels, counter.value()));
        gauges.into_iter().for_each(|(name, gauge)| page.gauge(name, labels, gauge.value() as f64));
    }
}

fn state_name(state: TaskState) -> &'static str {
    match state {
        TaskState::Unassigned => "unassigned",
        TaskState::Running => "running",
        TaskState::Paused => "paused",
        TaskState::Failed => "failed",
    }
}
