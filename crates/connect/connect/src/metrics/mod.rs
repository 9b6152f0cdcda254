//! The worker's metrics, named as Strimzi's rules for the JMX exporter name Kafka Connect's MBeans.
//!
//! The series of a connector or a task exist while this worker runs it.

mod clients;
mod confluent;
mod task;
mod window;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use observe::{Counter, Gauge, Page, Registry};
use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_client::JobState;

use crate::job::TaskState;
pub(crate) use clients::{ClientKind, Clients};
pub(crate) use confluent::CONFLUENT;
pub(crate) use task::TaskMetrics;
use task::state_name;
use window::Window;

/// The metrics of a worker.
#[derive(Default)]
pub(crate) struct Metrics {
    /// The connectors that are assigned to this worker.
    pub connector_count: Gauge,
    /// The tasks that are assigned to this worker, also those that wait for their configuration.
    pub assigned_tasks: Gauge,
    pub task_startup_attempts: Counter,
    pub task_startup_successes: Counter,
    pub task_startup_failures: Counter,
    connector_startup_successes: Counter,
    connector_startup_failures: Counter,
    /// The worker's `client.id`.
    client_id: String,
    started_ms: i64,
    rebalances: Mutex<Rebalances>,
    rebalance_times: Window,
    connectors: Mutex<BTreeMap<String, ConnectorMetrics>>,
    tasks: Mutex<BTreeMap<(String, u32), Weak<TaskMetrics>>>,
}

/// The rebalances of the workers' group.
#[derive(Clone, Copy, Default)]
struct Rebalances {
    completed: u64,
    /// The start of the rebalance in progress.
    began: Option<Instant>,
    last_ended: Option<Instant>,
}

struct ConnectorMetrics {
    class: String,
    /// `source` or `sink`.
    direction: &'static str,
    /// The state in the REST API. The metric has it in lower case.
    status: JobState,
}

impl Metrics {
    /// Metrics that `registry` prints for as long as they exist. They include the traffic of `clients`.
    pub fn new(registry: &Registry, client_id: &str, clients: Clients) -> Arc<Metrics> {
        let started_ms = vltava_client::environment::clock().now_ms();
        let metrics = Arc::new(Metrics { client_id: client_id.to_owned(), started_ms, ..Metrics::default() });
        let printed = Arc::downgrade(&metrics);
        registry.collect_with(move |page| {
            if let Some(metrics) = printed.upgrade() {
                metrics.print_worker(page);
                metrics.print_rebalances(page);
                metrics.print_connectors(page);
                metrics.print_tasks(page);
                clients.print(page);
            }
        });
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

    /// Notes that the worker joins its group. A retry belongs to the same rebalance.
    pub fn begin_rebalance(&self) {
        self.rebalances.lock().began.get_or_insert_with(Instant::now);
    }

    pub fn complete_rebalance(&self) {
        let mut rebalances = self.rebalances.lock();
        rebalances.completed += 1;
        rebalances.last_ended = Some(Instant::now());
        if let Some(began) = rebalances.began.take() {
            self.rebalance_times.record_since(began);
        }
    }

    /// Notes that a connector starts, or starts again with another configuration.
    pub fn start_connector(&self, name: &str, class: &str, direction: &'static str) {
        let connector = ConnectorMetrics { class: class.to_owned(), direction, status: JobState::Unassigned };
        self.connectors.lock().insert(name.to_owned(), connector);
    }

    /// Notes the state that a connector reports in the REST API.
    pub fn set_connector_state(&self, name: &str, state: JobState) {
        let mut connectors = self.connectors.lock();
        let Some(connector) = connectors.get_mut(name) else { return };
        let previous = std::mem::replace(&mut connector.status, state);
        // The first state after a start or a failure is the outcome of a startup attempt.
        if matches!(previous, JobState::Unassigned | JobState::Failed) {
            let has_failed = state == JobState::Failed;
            let outcomes =
                if has_failed { &self.connector_startup_failures } else { &self.connector_startup_successes };
            outcomes.add(1);
        }
    }

    pub fn remove_connector(&self, name: &str) {
        self.connectors.lock().remove(name);
    }

    /// Prints the metrics of the worker as a whole.
    fn print_worker(&self, page: &mut Page) {
        let client = ("clientid", self.client_id.as_str());
        let connectors = self.connector_count.value() as f64;
        page.gauge("kafka_connect_worker_connector_count", &[], connectors);
        page.gauge("kafka_connect_coordinator_assigned_connectors", &[client], connectors);
        page.gauge("kafka_connect_coordinator_assigned_tasks", &[client], self.assigned_tasks.value() as f64);
        let successes = self.connector_startup_successes.value();
        let failures = self.connector_startup_failures.value();
        for (name, count) in [
            ("connector_startup_attempts", successes + failures),
            ("connector_startup_success", successes),
            ("connector_startup_failure", failures),
            ("task_startup_attempts", self.task_startup_attempts.value()),
            ("task_startup_success", self.task_startup_successes.value()),
            ("task_startup_failure", self.task_startup_failures.value()),
        ] {
            page.counter(&format!("kafka_connect_worker_{name}_total"), &[], count);
        }

        // An `_info` gauge is always 1, and has its information in a label. With `vltava.metrics.naming=confluent`,
        // both are renamed to `kafka_connect_app_info`, so the start time is also needed as a label.
        page.gauge("kafka_connect_version_info", &[client, ("version", env!("CARGO_PKG_VERSION"))], 1.0);
        page.gauge("kafka_connect_start_time_seconds", &[client], self.started_ms as f64 / 1_000.0);
        page.gauge("vltava_connect_start_info", &[client, ("start_time_ms", &self.started_ms.to_string())], 1.0);
        // `total` prints a counter with a fractional value.
        if let Some(time) = runtime::Usage::now().cpu_time {
            page.total("process_cpu_seconds_total", &[], time.as_secs_f64());
        }
    }

    fn print_rebalances(&self, page: &mut Page) {
        const PREFIX: &str = "kafka_connect_worker_rebalance";
        let Rebalances { completed, began, last_ended } = *self.rebalances.lock();
        page.counter(&format!("{PREFIX}_completed_rebalances_total"), &[], completed);
        page.gauge(&format!("{PREFIX}_rebalancing"), &[], f64::from(u8::from(began.is_some())));
        if let Some(ended) = last_ended {
            page.gauge(&format!("{PREFIX}_time_since_last_rebalance_ms"), &[], ended.elapsed().as_millis() as f64);
        }
        // This prints two gauges, with `avg` and `max` in place of the `*`.
        self.rebalance_times.print(&format!("{PREFIX}_rebalance_*_time_ms"), &[], page);
    }

    fn print_connectors(&self, page: &mut Page) {
        for (name, connector) in self.connectors.lock().iter() {
            let status = connector.status.as_str().to_ascii_lowercase();
            for (label, value) in [
                ("status", status.as_str()),
                ("connector_class", connector.class.as_str()),
                ("connector_type", connector.direction),
                ("connector_version", env!("CARGO_PKG_VERSION")),
            ] {
                // A text is exported as a label of a gauge whose value is always 1.
                page.gauge(&format!("kafka_connect_connector_{label}"), &[("connector", name), (label, value)], 1.0);
            }
        }
    }

    /// Prints the metrics of each task, and the number of each connector's tasks in each state.
    fn print_tasks(&self, page: &mut Page) {
        let tasks = self.tasks.lock().clone();
        let mut states: BTreeMap<&str, Vec<TaskState>> = BTreeMap::new();
        for ((connector, task), metrics) in &tasks {
            if let Some(metrics) = metrics.upgrade() {
                // A task that keeps failing is reported as failed even while an automatic restart runs it.
                let state = metrics.reported_state();
                states.entry(connector).or_default().push(state);
                metrics.print(state, &[("connector", connector), ("task", &task.to_string())], page);
            }
        }

        for (connector, states) in &states {
            let mut gauge = |name: &str, count: usize| {
                let name = format!("kafka_connect_worker_connector_{name}_task_count");
                page.gauge(&name, &[("connector", connector)], count as f64);
            };
            gauge("total", states.len());
            for state in [TaskState::Unassigned, TaskState::Running, TaskState::Paused, TaskState::Failed] {
                gauge(state_name(state), states.iter().filter(|reported| **reported == state).count());
            }
            // A task that ends leaves the worker at once, so none is ever in this state.
            gauge("destroyed", 0);
        }
        page.gauge("kafka_connect_worker_task_count", &[], states.values().map(Vec::len).sum::<usize>() as f64);
    }
}
