//! The herder: it owns the stores, runs this worker's jobs, and makes the writes while this worker is the leader.
//!
//! A job is a connector or one of its tasks. A condition is a problem that the cluster's health reports while it lasts.
//!
//! | Question | File |
//! |---|---|
//! | How are the stores opened? | `open.rs` |
//! | What does the leader write for each request? | `leader.rs` |
//! | How are task configurations generated? | `connector.rs` |
//! | When does a task start, pause and restart? | `task.rs` |
//! | How does a request reach the leader? | `peers.rs` |
//! | How does the worker notice a lost cluster, or that it is on a standby? | `probe.rs` |
//! | How do conditions get into a status? | `conditions.rs` |

mod conditions;
mod connector;
mod jobs;
mod leader;
mod locks;
mod open;
pub(crate) mod peers;
mod probe;
mod task;

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use activity::reporter::Reporter;
use runtime::Clock;
use serde_json::{Value, json};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;
use vltava_client::JobState;

use crate::WorkerConfig;
use crate::catalog::Catalog;
use crate::job::Job;
pub(crate) use crate::requests::NewConnector;
use crate::stores::config::ConfigStore;
use crate::stores::status::StatusStore;
use crate::tasks::{TaskEnvironment, TaskStatus};
pub(crate) use leader::Existing;
pub(crate) use open::{Setup, open_with_retries};
pub(crate) use peers::Internal;
pub(crate) use probe::{Probe, Replaced};

/// The version that the REST API reports for the worker and its plug-ins.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// A longer trace is truncated, so that the status fits into a record.
const MAX_TRACE_BYTES: usize = 32 << 10;

/// What `/health` reports, with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    Starting(String),
    Healthy,
    Unhealthy(String),
}

impl Health {
    /// Records a problem, and logs it if it is new. Returns whether it is.
    pub(crate) fn report(&mut self, reason: String) -> bool {
        let is_new = !matches!(self, Health::Starting(last) | Health::Unhealthy(last) if *last == reason);
        if is_new {
            tracing::warn!(reason, "the worker is not ready; retrying");
            *self =
                if matches!(self, Health::Starting(_)) { Health::Starting(reason) } else { Health::Unhealthy(reason) };
        }
        is_new
    }
}

/// Which worker writes the config topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    /// The group is rebalancing, or this worker is not in it.
    Unknown,
    /// This worker is the leader.
    Here,
    /// Another worker is the leader, with its REST API at this URL.
    At(String),
}

/// The state of a worker whose stores are open.
pub(crate) struct Herder {
    pub(crate) config: WorkerConfig,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) environment: Arc<TaskEnvironment>,
    pub(crate) configs: ConfigStore,
    pub(crate) statuses: StatusStore,
    pub(crate) jobs: jobs::Jobs,
    pub(crate) peers: peers::Peers,
    pub(crate) clock: Clock,
    /// The advertised URL of this worker's REST API.
    pub(crate) url: String,
    pub(crate) cluster_id: String,
    pub(crate) health: watch::Sender<Health>,
    pub(crate) leader: watch::Sender<Leader>,
    /// Makes the worker join its group again.
    pub(crate) rejoin: Notify,
    /// Reports changes of connectors to the cluster's history.
    reporter: Arc<Reporter>,
    /// The generation of the workers' group at the last rebalance.
    generation: AtomicI32,
    /// Has one permit, so that the leader checks and writes for one request at a time.
    writes: Semaphore,
    /// They delay a connector's start, deletion and new tasks while its offsets change or its tasks are fenced.
    locks: locks::ConnectorLocks,
    /// Aborts all that the herder has spawned.
    killed: CancellationToken,
}

impl Herder {
    pub(crate) fn spawn(&self, future: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.killed.clone().run_until_cancelled_owned(future));
    }

    pub(crate) fn complete_rebalance(&self, generation: i32, leader: Leader) {
        self.generation.store(generation, Ordering::Relaxed);
        self.environment.metrics.complete_rebalance();
        self.health.send_replace(Health::Healthy);
        self.leader.send_replace(leader);
    }

    /// A job's status as the status topic has it. `state` is separate from `status`, because a connector's state and
    /// RESTARTING do not come from a running task.
    fn status(&self, state: JobState, status: &TaskStatus) -> Value {
        // As in Apache Kafka, a worker's id is its host and port.
        let worker_id = self.url.split_once("://").map_or("", |(_, address)| address);
        // The trace is the error with which the job has failed.
        let trace = status.trace.as_deref().map(|trace| &trace[..trace.floor_char_boundary(MAX_TRACE_BYTES)]);
        // A worker that reads another worker's status for its own job, with a lower generation, recognizes the late
        // write of the job's former worker and writes its own status again.
        let generation = self.generation.load(Ordering::Relaxed);
        let mut value = json!({"state": state.as_str(), "trace": trace, "worker_id": worker_id, "generation": generation, "version": VERSION});
        // These fields are optional: the automatic restarts after failures, the time of the next one, and the details
        // that the job has set, such as warnings.
        if status.restarts > 0 {
            value["restart_count"] = status.restarts.into();
        }
        if let Some(time) = status.next_restart_ms {
            value["next_restart_ms"] = time.into();
        }
        if !status.details.is_empty() {
            value["details"] = status.details.clone().into();
        }
        value
    }

    /// Publishes the status of a job of this worker.
    fn report(&self, job: &Job, state: JobState, status: &TaskStatus) {
        if job.task.is_none() {
            self.environment.metrics.set_connector_state(&job.connector, state);
        }
        self.statuses.put(job, self.status(state, status));
    }

    /// Publishes that a job has stopped on this worker, or removes its status if it does not exist any more.
    fn release(&self, job: &Job) {
        let exists = self.configs.read(|state| state.has_job(job));
        let status = exists.then(|| self.status(JobState::Unassigned, &TaskStatus::default()));
        // The default is JSON's null, which removes the status.
        self.statuses.release(job, status.unwrap_or_default());
    }

    fn has_failed(&self, job: &Job) -> bool {
        self.statuses.get(job).is_some_and(|status| status["state"] == JobState::Failed.as_str())
    }
}
