//! Runs a task as the config store describes it: starts, pauses, resumes, restarts and stops its [`TaskHandle`].

use std::sync::Arc;

use async_trait::async_trait;
use connect_api::{Error, Properties, Result};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use vltava_client::JobState;

use super::{Herder, Internal, MAX_TRACE_BYTES};
use crate::job::Job;
use crate::secrets::Secrets;
use crate::stores::config_state::{ConfigState, TargetState};
use crate::tasks::{TaskHandle, TaskOwner, TaskSpec, TaskState, TaskStatus};

/// Only Apache's workers write this key. Their connectors divide the work by other keys than ours, so a task that has
/// it waits until its connector has generated the configurations again.
pub(super) const JAVA_TASK_KEY: &str = "task.class";

/// The offset of the task's configuration, if the task is to exist.
fn version(state: &ConfigState, job: &Job) -> Option<i64> {
    let is_wanted = state.has_job(job) && state.target(&job.connector) != TargetState::Stopped;
    state.connectors.get(&job.connector).filter(|_| is_wanted).map(|connector| connector.tasks_version)
}

/// Runs the task until `stop`. After `abort`, it does not wait for the task to commit. `job` identifies the task, and
/// `number` is its index in the connector's tasks. The herder has the worker's stores of configurations and statuses.
pub(super) async fn run(
    herder: &Arc<Herder>,
    job: &Job,
    number: u32,
    stop: &CancellationToken,
    abort: &CancellationToken,
) {
    let name = job.connector.as_str();
    let is_paused = |state: &ConfigState| state.target(name) == TargetState::Paused;
    let mut configs = herder.configs.subscribe();
    herder.environment.metrics.assigned_tasks.add(1);

    while !stop.is_cancelled() {
        // `started` identifies the configuration of this run, and is `None` if the task is deleted or stopped. `since`
        // is how far the config topic has been read, and only later restart requests concern this run.
        let (started, since, paused, properties) = herder.configs.read(|state| {
            let properties =
                state.connectors.get(name).and_then(|connector| connector.tasks.get(number as usize)).cloned();
            (version(state, job), state.offset, is_paused(state), properties)
        });

        // Without a runnable configuration, there is no handle, and the loop only waits for a change.
        let runnable = started.zip(properties.filter(|properties| !properties.contains_key(JAVA_TASK_KEY)));
        let handle = runnable.map(|(version, properties)| {
            tracing::info!(connector = name, task = number, "starting a task");
            // These are the configuration's secret values, such as passwords, which must not appear in the task's
            // status.
            let secrets = Mutex::new(herder.catalog.masker(&properties).secrets(&properties));
            let owner = Owner { herder: herder.clone(), job: job.clone(), version, stop: stop.clone(), secrets };
            let spec = TaskSpec { connector: name.to_owned(), task: number, properties };
            // The task runs in the background, and reports its status to `owner`. With `paused`, it starts in the
            // paused state.
            TaskHandle::spawn(herder.environment.clone(), spec, paused, Arc::new(owner))
        });

        // For each new state of the config store, this pauses or resumes the task, and returns whether the run must
        // end.
        let follow = |state: &ConfigState| {
            let stored = state.connectors.get(name);
            // A restart request can be limited to failed jobs, so `must_restart` needs to know whether this one has
            // failed.
            let must_restart =
                stored.is_some_and(|connector| connector.must_restart(job.task, since, herder.has_failed(job)));
            let is_outdated = must_restart || version(state, job) != started;
            match &handle {
                Some(handle) if is_paused(state) => handle.pause(),
                Some(handle) if !is_outdated => handle.resume(),
                _ => {}
            }
            is_outdated
        };
        tokio::select! {
            () = stop.cancelled() => {}
            _ = configs.wait_for(follow) => {}
        }

        if let Some(handle) = handle {
            // The task is still assigned here and still exists, so the next round starts it again.
            if !stop.is_cancelled() && herder.configs.read(|state| version(state, job).is_some()) {
                herder.report(job, JobState::Restarting, &TaskStatus::default());
            }
            // `stop` lets the task commit its offsets. `abort` drops that future with the handle, which aborts the
            // task.
            tokio::select! {
                biased;
                () = handle.stop() => {}
                () = abort.cancelled() => {}
            }
            tracing::info!(connector = name, task = number, "stopped a task");
            // This publishes the status UNASSIGNED, or removes the status of a task that was deleted.
            herder.release(job);
        }
    }
    herder.environment.metrics.assigned_tasks.add(-1);
}

/// The herder, as one run of a task sees it.
struct Owner {
    herder: Arc<Herder>,
    job: Job,
    /// The offset at which this run's configuration was committed to the config topic.
    version: i64,
    stop: CancellationToken,
    /// The secrets in the task's configuration, which `scrub` masks in messages.
    secrets: Mutex<Secrets>,
}

impl Owner {
    /// Checks with the end of the config topic that no newer task can have this one's transactional id.
    async fn check_is_current(&self) -> Result<()> {
        self.herder.configs.refresh().await?;
        if self.stop.is_cancelled() || self.herder.configs.read(|state| version(state, &self.job)) != Some(self.version)
        {
            return Err(Error::failed("the task has been reconfigured or assigned to another worker"));
        }
        if self.needs_fencing() {
            return Err(Error::failed("the producers of the previous tasks are not fenced yet"));
        }
        Ok(())
    }

    fn needs_fencing(&self) -> bool {
        self.herder.configs.read(|state| state.needs_fencing(&self.job.connector))
    }
}

#[async_trait]
impl TaskOwner for Owner {
    fn status_changed(&self, status: TaskStatus) {
        let state = match status.state {
            TaskState::Unassigned => JobState::Unassigned,
            TaskState::Running => JobState::Running,
            TaskState::Paused => JobState::Paused,
            TaskState::Failed => JobState::Failed,
        };
        self.herder.report(&self.job, state, &status);
    }

    fn topic_used(&self, topic: &str) {
        let herder = &self.herder;
        // A deleted connector's task reports its topics once more when it stops.
        if herder.config.tracks_topics() && herder.configs.read(|state| state.has_job(&self.job)) {
            herder.statuses.add_topic(&self.job, topic, herder.clock.now_ms());
        }
    }

    /// Replaces the placeholders of config providers. Their values join the secrets, even if another placeholder fails.
    async fn resolve(&self, properties: &Properties) -> Result<Properties> {
        let mut secrets = self.herder.catalog.masker(properties).secrets(properties);
        let resolved = self.herder.catalog.resolve(properties, &mut secrets).await;
        *self.secrets.lock() = secrets;
        resolved
    }

    fn scrub(&self, message: &str) -> String {
        // A message may quote a record. One status that is too large for a record would block all later ones.
        let mut message = self.secrets.lock().scrub(message);
        message.truncate(message.floor_char_boundary(MAX_TRACE_BYTES));
        message
    }

    /// Has the leader fence the producers of the connector's previous tasks, before this one sends InitProducerId.
    async fn before_init_transactions(&self) -> Result<()> {
        if self.needs_fencing() {
            let fenced = self.herder.on_leader(&self.job.connector, Internal::Fence).await;
            fenced.map_err(|error| Error::failed(error).context("cannot fence the previous tasks"))?;
        }
        self.check_is_current().await
    }

    /// A newer task may have started meanwhile, and this task's InitProducerId would then have fenced it.
    async fn after_init_transactions(&self) -> Result<()> {
        self.check_is_current().await
    }
}
