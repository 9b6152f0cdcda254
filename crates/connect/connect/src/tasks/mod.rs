//! Runs tasks: the loops between a connector's task and Kafka.
//!
//! | Question | File |
//! |---|---|
//! | Which of the worker's keys affect tasks, and how are their clients configured? | `settings.rs` |
//! | Which keys do all connectors have, and how are they checked? | `keys.rs` |
//! | What happens to a record between the task and Kafka? | `pipeline.rs` |
//! | What happens to a bad record? | `errors.rs` |
//! | When are a source's offsets stored? | `source.rs`, with `at_least_once.rs` or `exactly_once.rs` |
//! | What does a source do after a restore or a failover? | `offsets.rs` |
//! | When are a sink's offsets committed? | `sink.rs` |
//! | How is a failed task restarted? | `restart.rs` |
//! | What does `inexact.copy.handling.mode` change in the worker? | `exact_copy.rs`, `dismissal.rs` |
//! | When does a task raise a condition? | `monitor.rs`, `observer.rs`, `leaders.rs`, `skips.rs` |
//! | How does the topic of a captured table keep its rows? | `table_topics.rs` |
//! | What notices a missing or recreated topic? | `output_topics.rs` for a source, `subscription.rs` for a sink |

mod at_least_once;
mod control;
mod denial;
mod dismissal;
mod errors;
mod exact_copy;
mod exactly_once;
mod host;
mod inherited_secret;
mod keys;
mod leaders;
mod missing_topics;
mod monitor;
mod observer;
mod offsets;
mod output_topics;
pub(crate) mod pipeline;
mod restart;
mod sender;
mod settings;
mod shared_group;
mod sink;
mod skips;
mod source;
mod subscription;
mod table_topics;
#[cfg(test)]
mod tests;
mod token_login;
mod topics;

use std::sync::Arc;

use async_trait::async_trait;
use conditions::Conditions;
use connect_api::{FileAccess, Properties, Result};
use tokio_util::task::AbortOnDropHandle;
use vltava_client::watch;

pub(crate) use keys::{check_credentials, check_pipeline, common_keys, find_connector, joined};
pub(crate) use restart::catch_panic;
pub(crate) use settings::{Client, TaskSettings};

pub(crate) use crate::job::TaskState;
use crate::metrics::Metrics;
use crate::offsets::OffsetStore;
use crate::offsets::losses::LossSignal;
use crate::plugins::Plugins;

/// A longer key or message of a warning is truncated, so that the status fits into a record.
pub(crate) const MAX_WARNING_BYTES: usize = 768;

/// What all tasks of a worker share.
pub(crate) struct TaskEnvironment {
    /// From [`TaskSettings::parse`], which takes the worker's properties.
    pub settings: TaskSettings,
    pub plugins: Arc<Plugins>,
    /// A [`crate::files::AllowedFiles`].
    pub files: Arc<dyn FileAccess>,
    /// The worker's store of source offsets.
    pub offsets: OffsetStore,
    /// The loss signal with which the running tasks have started. It changes with each restore or failover of the
    /// cluster that may have lost records.
    pub loss_signal: parking_lot::Mutex<LossSignal>,
    /// From [`Metrics::new`], which takes an `observe::Registry`.
    pub metrics: Arc<Metrics>,
    /// The worker's conditions: the problems that the cluster's health reports while they last.
    pub conditions: Conditions,
}

/// A task to run.
#[derive(Clone)]
pub(crate) struct TaskSpec {
    /// The connector's name.
    pub connector: String,
    /// The task's number.
    pub task: u32,
    /// The connector's configuration with the task's keys added. It still has the placeholders of config providers.
    pub properties: Properties,
}

/// What a task reports about itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TaskStatus {
    pub state: TaskState,
    /// Why it has failed. Only a failed task has it.
    pub trace: Option<String>,
    /// How often the worker has restarted it after a failure.
    pub restarts: u32,
    /// When the worker restarts a failed task, in milliseconds since 1970. Without it, the task waits for a user.
    pub next_restart_ms: Option<i64>,
    /// What the task has set with `TaskHost::set_detail`.
    pub details: serde_json::Map<String, serde_json::Value>,
}

impl TaskStatus {
    /// Sets the key's message in the detail `warnings`. Returns false if it has replaced an earlier one.
    pub fn add_warning(&mut self, key: &str, message: &str) -> bool {
        let [key, message] = [key, message].map(|text| &text[..text.floor_char_boundary(MAX_WARNING_BYTES)]);
        let warnings = self.details.entry("warnings").or_insert_with(|| serde_json::Map::new().into());
        warnings.as_object_mut().is_some_and(|warnings| warnings.insert(key.to_owned(), message.into()).is_none())
    }
}

/// The control plane, as one task sees it.
#[async_trait]
pub(crate) trait TaskOwner: Send + Sync {
    /// The status has changed. A change of details alone is reported at most every two seconds. Nothing is reported
    /// once the task is told to stop: the owner publishes UNASSIGNED after [`TaskHandle::stop`].
    fn status_changed(&self, status: TaskStatus);

    /// The task has read or written this topic. An active topic is reported again with each batch.
    fn topic_used(&self, topic: &str);

    /// Replaces the placeholders of config providers. It is called before each start.
    async fn resolve(&self, properties: &Properties) -> Result<Properties>;

    /// Masks the task's secrets in a message, and truncates a long one. Traces, details and log lines pass through it.
    fn scrub(&self, message: &str) -> String;

    /// For an exactly-once source, before each InitProducerId: makes sure that the previous generation of tasks is
    /// fenced, and checks that this task is current.
    async fn before_init_transactions(&self) -> Result<()>;

    /// For an exactly-once source, after each InitProducerId: checks again that this task is current and assigned here.
    async fn after_init_transactions(&self) -> Result<()>;
}

/// What the control plane wants a task to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Run,
    Pause,
    /// A pause that a difference has caused, while the control plane wants `Run`. See [`dismissal`].
    AwaitDismissal,
    Stop,
}

impl Target {
    fn pauses(self) -> bool {
        matches!(self, Target::Pause | Target::AwaitDismissal)
    }
}

/// A task that runs, and restarts after failures, until it is stopped. Dropping the handle aborts it.
/// To restart a task at a user's request, stop it and spawn it again.
pub(crate) struct TaskHandle {
    target: watch::Sender<Target>,
    running: AbortOnDropHandle<()>,
    environment: Arc<TaskEnvironment>,
    spec: Arc<TaskSpec>,
}

impl TaskHandle {
    /// Starts a task on the current runtime. A task that is spawned paused starts its plug-in, the connector's own
    /// code, only when it is resumed. `owner` receives its status.
    pub fn spawn(
        environment: Arc<TaskEnvironment>,
        spec: TaskSpec,
        paused: bool,
        owner: Arc<dyn TaskOwner>,
    ) -> TaskHandle {
        let (target, targets) = watch::channel(if paused { Target::Pause } else { Target::Run });
        let spec = Arc::new(spec);
        // `supervise` runs the task and restarts it after failures. It follows each change of the target, until `Stop`.
        let running = tokio::spawn(restart::supervise(environment.clone(), spec.clone(), owner, targets));
        TaskHandle { target, running: AbortOnDropHandle::new(running), environment, spec }
    }

    /// Pauses the task. It reports PAUSED when it has committed its offsets.
    pub fn pause(&self) {
        self.set_target(Target::Pause);
    }

    /// Resumes the task.
    pub fn resume(&self) {
        self.set_target(Target::Run);
    }

    fn set_target(&self, target: Target) {
        self.target.send_if_modified(|current| std::mem::replace(current, target) != target);
    }

    /// Commits the task's offsets and stops it. It aborts the task after `task.shutdown.graceful.timeout.ms`.
    pub async fn stop(mut self) {
        self.set_target(Target::Stop);
        let timeout = self.environment.settings.shutdown_timeout;
        if tokio::time::timeout(timeout, &mut self.running).await.is_err() {
            let TaskSpec { connector, task, .. } = &*self.spec;
            tracing::warn!(connector, task, ?timeout, "the task did not stop in time; aborting it");
            self.running.abort();
            // A plug-in that blocks its thread cannot be aborted, so this wait has a limit too.
            let _ = tokio::time::timeout(timeout, &mut self.running).await;
        }
    }
}
