//! Runs a topology against a cluster.
//!
//! ```text
//! Streams ──▶ supervisor thread: state directory, database, global tables        instance.rs, global.rs
//!               ├─▶ stream threads: process, produce, commit                     worker.rs, output.rs
//!               │     └─ tasks with a main consumer and a restore consumer       tasks.rs, tasks/, hosted.rs
//!               └─▶ tokio runtime: connections, and one group member per thread  group/
//! ```
//!
//! A stream thread is a plain thread that blocks on one future, so user code never delays heartbeats or network I/O. It
//! reads the clock, takes locks and calls the clients once for each run of records.
//!
//! There is one way to recover from a failed commit, a lost membership or a crash: drop the tasks, fence the old
//! producer, read the committed offsets, and replay the changelogs from the offsets that the stores have saved.

/// The clients. In the crate's unit tests they are the simulation's, so tests with brokers are in `tests/streams`.
mod clients {
    /// For the requests that only the supervisor sends, which the simulation does not run.
    pub(super) use vltava_client::Admin as SupervisorAdmin;
    #[cfg(not(test))]
    pub(super) use vltava_client::{Admin, Consumer, ConsumerRecords, CoordinatorLink, Producer};

    #[cfg(test)]
    pub(super) use super::simulation::{Admin, Consumer, ConsumerRecords, CoordinatorLink, Producer};

    /// The random number for a backoff. It is fixed in the simulation, where a seed must repeat its run.
    pub(super) fn jitter() -> u64 {
        if cfg!(test) { u64::MAX / 2 } else { vltava_client::environment::random().next_u64() }
    }
}
mod changed_stores;
mod config;
mod error;
mod global;
mod group;
mod hosted;
mod instance;
mod key_warnings;
mod lost_input;
mod lost_state;
mod metrics;
mod monitor;
mod moves;
mod output;
mod properties;
mod rollback;
mod routing;
#[cfg(test)]
mod simulation;
mod storage;
mod tasks;
mod topics;
mod worker;

use std::sync::Arc;

pub use self::config::{GroupProtocol, Guarantee, LostState, StreamsConfig};
pub use error::StreamsError;
use instance::{Instance, Signal};
pub use metrics::{Metrics, TaskMetrics, TaskState};
pub use routing::KeyLocation;

use crate::{Stores, Topology};

/// What an instance is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum State {
    /// A thread waits for its assignment.
    Rebalancing,
    /// A global table or an active task is loading its state. Other tasks may be running.
    Restoring,
    /// All assigned tasks are running.
    Running,
    /// The instance was closed or aborted.
    Stopped,
    /// The instance stopped with the error that [`Streams::stopped`] returns.
    Failed,
}

/// One running instance of an application (Java's `KafkaStreams`). Instances with the same application id share the work.
///
/// It has its own threads and works with any async runtime. Clones refer to the same instance. Dropping the last one
/// has the effect of [`abort`](Streams::abort), so call [`close`](Streams::close) first.
///
/// ```no_run
/// # async fn run(topology: vltava_streams::Topology) -> Result<(), vltava_streams::StreamsError> {
/// use vltava_streams::{Streams, StreamsConfig};
///
/// let streams = Streams::start(topology, StreamsConfig::new("localhost:9092")).await?;
/// streams.run_until(tokio::signal::ctrl_c()).await
/// # }
/// ```
#[derive(Clone)]
pub struct Streams {
    instance: Arc<Instance>,
    _guard: Arc<AbortOnDrop>,
}

struct AbortOnDrop(Arc<Instance>);

impl Streams {
    /// Locks the state directory, checks the topics and the stores, and starts the threads.
    /// It does not wait for an assignment.
    pub async fn start(topology: Topology, config: StreamsConfig) -> Result<Streams, StreamsError> {
        // An instance whose start was cancelled needs a moment to unlock the state directory.
        Instance::await_cancelled_start(&config.state_dir.join(topology.application_id())).await;
        // This spawns the supervisor thread, which does the checks and then sets `has_started`.
        let instance = Instance::start(&topology, config)?;
        // The guard exists before the wait, so that cancelling this future aborts the instance.
        let streams = Streams { _guard: Arc::new(AbortOnDrop(instance.clone())), instance };
        match streams.instance.wait_for(|status| status.has_started).await {
            status if status.has_started => Ok(streams),
            // `wait_for` also returns when the instance stops, here before its checks had passed.
            status => status.error.map_or(Ok(streams), Err),
        }
    }

    /// Returns what the instance is doing.
    pub fn state(&self) -> State {
        self.instance.status.borrow().state
    }

    /// Waits until the state is [`State::Running`], or until the instance has stopped.
    pub async fn running(&self) -> Result<(), StreamsError> {
        self.instance.wait_for(|status| status.state == State::Running).await.error.map_or(Ok(()), Err)
    }

    /// Waits until the instance has stopped, and returns the error that stopped it.
    pub async fn stopped(&self) -> Result<(), StreamsError> {
        // With a condition that never holds, only the stop ends the wait.
        self.instance.wait_for(|_| false).await.error.map_or(Ok(()), Err)
    }

    /// Runs until `shutdown` finishes or the instance fails, and then closes it. [`run_with`](Streams::run_with) also
    /// returns the future's output.
    pub async fn run_until(&self, shutdown: impl Future) -> Result<(), StreamsError> {
        self.run_with(shutdown).await.map(drop)
    }

    /// Runs together with `work`, such as a server, and closes the instance when `work` finishes. Returns the output
    /// of `work`, or `None` if the instance was stopped first.
    pub async fn run_with<T>(&self, work: impl Future<Output = T>) -> Result<Option<T>, StreamsError> {
        tokio::select! {
            biased;
            result = self.stopped() => result.map(|()| None),
            output = work => self.close().await.map(|()| Some(output)),
        }
    }

    /// Commits, leaves the group and unlocks the state directory. Returns the error of an instance that has failed.
    pub async fn close(&self) -> Result<(), StreamsError> {
        self.instance.signal(Signal::Close);
        self.stopped().await
    }

    /// Stops without committing or leaving the group, as a crash does. A restart with the same state directory gets the
    /// tasks back at once; other instances get them after the session timeout.
    pub async fn abort(&self) {
        self.instance.signal(Signal::Abort);
        self.instance.wait_for(|_| false).await;
    }

    /// Returns the committed state of the running tasks and the global tables of this instance.
    pub fn stores(&self) -> &Stores {
        &self.instance.stores
    }

    /// Returns the configuration keys that are unknown or have no effect. The instance also logs each of them.
    pub fn warnings(&self) -> Vec<vltava_client::KeyWarning> {
        self.instance.warnings.lock().clone()
    }

    /// Returns the counters of the instance and the progress of its tasks.
    pub fn metrics(&self) -> Metrics {
        self.instance.metrics()
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.signal(Signal::Abort);
    }
}

impl std::fmt::Debug for Streams {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Streams").field("application_id", &self.instance.id).field("state", &self.state()).finish()
    }
}
