//! The leader's operations. Each checks the stored state and writes its records while no other one runs.
//! On another worker, they fail with the leader's URL, and the caller sends the request there.

use std::time::Duration;

use activity::history::Change;
use connect_api::{ConfigError, ConnectorType, Properties};
use http_server::access::Origin;
use serde_json::Value;
use tokio::sync::{OwnedMutexGuard, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use vltava_client::{Admin, AdminConfig};

use super::{Health, Herder, Leader};
use crate::changes;
use crate::error::{ApiError, ApiResult};
use crate::job::Job;
use crate::offset_admin::{self, OffsetsError};
use crate::requests::NewConnector;
use crate::secrets::Secrets;
use crate::stores::config_state::{ConfigRecord, Restart, SessionKey, StoredConnector, TargetState};
use crate::tasks::Client;

/// How long a request waits for the end of a rebalance.
const REBALANCE_WAIT: Duration = Duration::from_secs(30);
/// How often a worker checks whether the tasks of a stopped connector have ended.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a change of offsets waits for their present values, which only the history of changes needs.
const LIST_OFFSETS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a new configuration does to an existing connector of its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Reject,
    Replace,
    /// Replaces the configuration only if it has this version, which is its offset in the config topic.
    ReplaceVersion(i64),
}

impl Herder {
    /// Waits for the end of a rebalance, and succeeds if this worker is the leader.
    pub(crate) async fn check_is_leader(&self) -> ApiResult<()> {
        let mut leaders = self.leader.subscribe();
        let known = async { leaders.wait_for(|leader| *leader != Leader::Unknown).await.map(|leader| leader.clone()) };
        // If no leader is known in time, the worker's health supplies the reason.
        match (timeout(REBALANCE_WAIT, known).await, &*self.health.borrow()) {
            (Ok(Ok(Leader::Here)), _) => Ok(()),
            (Ok(Ok(Leader::At(url))), _) => Err(self.not_leader(url)),
            (_, Health::Starting(reason) | Health::Unhealthy(reason)) => Err(ApiError::internal(reason)),
            (_, Health::Healthy) => Err(ApiError::rebalancing()),
        }
    }

    /// The error that sends a request to the leader. A caller sees it if the request does not arrive there.
    fn not_leader(&self, leader: String) -> ApiError {
        let error = match leader == self.url {
            true => ApiError::conflict(format!(
                "This worker and the leader both advertise {leader}. Give each worker an address that the others can \
                 reach, in `listeners` or `rest.advertised.host.name`"
            )),
            false => ApiError::rebalancing(),
        };
        ApiError { leader: Some(leader), ..error }
    }

    /// Returns the permit to write the config topic, which one request has at a time. It fails unless this worker is
    /// the leader.
    async fn lead(&self) -> ApiResult<SemaphorePermit<'_>> {
        self.check_is_leader().await?;
        let permit = self.writes.acquire().await.map_err(ApiError::internal)?;
        // The write of a cancelled request may still run, and the caller's checks must see its records.
        self.configs.finish_write().await;
        // A rebalance may have happened during the waits.
        self.check_is_leader().await?;
        // A failed write has dropped the claim, the transactional producer that fences other leaders. A rebalance
        // renews it.
        if self.configs.needs_claim() {
            self.rejoin.notify_one();
            return Err(ApiError::rebalancing());
        }
        Ok(permit)
    }

    /// Locks a connector, and waits for the writes in progress. Those of other connectors can continue afterwards.
    /// The lock delays the connector's start, deletion and new tasks while its offsets change or its tasks are fenced.
    async fn reserve(&self, name: &str) -> ApiResult<OwnedMutexGuard<()>> {
        let lock = self.locks.lock(name).await;
        drop(self.lead().await?);
        Ok(lock)
    }

    async fn write(&self, records: Vec<ConfigRecord>) -> ApiResult<()> {
        self.configs.write(records).await.map_err(|error| {
            // Another leader may have fenced this one. A rebalance determines the leader, and reads the records that
            // were written.
            self.rejoin.notify_one();
            error.context("cannot write to the config topic").into()
        })
    }

    /// Writes the records of a user's request, and reports the change to the cluster's history unless it has no values.
    async fn write_change(&self, records: Vec<ConfigRecord>, change: Change) -> ApiResult<()> {
        if change.differences().next().is_none() {
            return self.write(records).await;
        }
        // If the write fails or is cancelled, dropping `pending` reports the change as unconfirmed.
        let pending = self.reporter.begin(change);
        self.write(records).await?;
        pending.done();
        Ok(())
    }

    pub(crate) fn connector(&self, name: &str) -> ApiResult<StoredConnector> {
        self.configs.read(|state| state.connectors.get(name).cloned()).ok_or_else(|| ApiError::unknown_connector(name))
    }

    /// Validates and stores a configuration. Returns whether the connector is new.
    /// `origin` is the author of the request, for the cluster's history of changes (its audit log).
    pub(crate) async fn put_connector(
        &self,
        origin: &Origin,
        new: NewConnector,
        existing: Existing,
    ) -> ApiResult<bool> {
        let NewConnector { name, mut config, initial_state } = new;
        // `check` applies `existing`, and returns the stored configuration, if there is one.
        let check = || match (self.connector(&name).ok(), existing) {
            (Some(_), Existing::Reject) => Err(ApiError::conflict(format!("Connector {name} already exists"))),
            (stored, Existing::ReplaceVersion(version))
                if stored.as_ref().map(|connector| connector.version) != Some(version) =>
            {
                Err(ApiError::conflict(format!("Connector {name} was changed by another request; send this one again")))
            }
            (stored, _) => Ok(stored.map(|stored| stored.config)),
        };

        self.check_is_leader().await?;
        // The REST API shows secrets masked, and a client may send such a mask back. The validation replaces it with
        // the stored secret. It may be slow, so it runs before `lead` takes the permit to write, and `check` is
        // repeated afterwards.
        self.catalog.validate(&mut config, &check()?.unwrap_or_default()).await?.into_result()?;

        let _permit = self.lead().await?;
        let stored = check()?;
        // A Kubernetes operator that compares its configuration with the masked one sends it again and again, and each
        // write would restart the connector. So an unchanged configuration is written only if the connector has failed.
        if stored.as_deref() == Some(&config) && !self.has_failed(&Job::connector(&name)) {
            return Ok(false);
        }

        self.check_resource_is_free(&name, &config, stored.as_deref()).await?;
        // The target state is started, paused or stopped, and only a new connector gets one here. Without
        // `initial_state`, a state that the config topic still has under this name is reset to the default, started.
        // The state is written first, so that the connector never runs in another one.
        let is_left_over = self.configs.read(|state| state.target(&name)) != TargetState::Started;
        let target = initial_state.or(is_left_over.then_some(TargetState::Started)).filter(|_| stored.is_none());

        let before = stored.clone().unwrap_or_default();
        let mut change = changes::of_config(origin, &self.catalog, &name, &before, &config);
        // The history also gets the initial state of a new connector. `None` is its state before.
        changes::set_target(&mut change, None, initial_state.filter(|_| stored.is_none()));
        let mut records = Vec::from_iter(target.map(|target| ConfigRecord::Target(name.clone(), Some(target))));
        records.push(ConfigRecord::Connector(name.clone(), Some(config)));
        self.write_change(records, change).await?;
        tracing::info!(connector = name, is_new = stored.is_none(), "stored a connector's configuration");
        Ok(stored.is_none())
    }

    /// Rejects a configuration that takes the exclusive resource of another connector, whatever that one's state is.
    async fn check_resource_is_free(
        &self,
        name: &str,
        config: &Properties,
        stored: Option<&Properties>,
    ) -> ApiResult<()> {
        // Such a resource is, for example, a replication slot. `wanted` has the key that names it, and its description.
        let Some(wanted) = self.catalog.exclusive_resource(name, config).await else { return Ok(()) };
        // A connector may keep the resource that it has.
        if let Some(stored) = stored
            && self.catalog.exclusive_resource(name, stored).await.as_ref() == Some(&wanted)
        {
            return Ok(());
        }
        let all = self.configs.read(|state| {
            Vec::from_iter(state.connectors.iter().map(|(name, connector)| (name.clone(), connector.config.clone())))
        });
        for (other, config) in all {
            if self.catalog.exclusive_resource(&other, &config).await.as_ref() == Some(&wanted) {
                let problem =
                    format!("the connector {other} uses the same one; choose another, or delete that connector");
                return Err(ApiError::invalid(ConfigError::new(wanted.0, problem)));
            }
        }
        Ok(())
    }

    pub(crate) async fn delete_connector(&self, origin: &Origin, name: &str) -> ApiResult<()> {
        let _lock = self.locks.lock(name).await;
        let _permit = self.lead().await?;
        let config = self.connector(name)?.config;
        // Two tombstones remove the configuration and the target state.
        let records = vec![ConfigRecord::Connector(name.into(), None), ConfigRecord::Target(name.into(), None)];
        let change = changes::of_config(origin, &self.catalog, name, &config, &Properties::new());
        self.write_change(records, change).await?;
        // This empties the list of the topics that the connector has used, which the status topic holds.
        self.statuses.reset_topics(name);
        tracing::info!(connector = name, "deleted a connector");

        // The stored ids reveal recreated topics. A new connector of this name must not inherit them.
        if let Err(error) = crate::offsets::topic_ids::TopicIds::of(&self.environment.offsets, name).clear().await {
            tracing::warn!(connector = name, %error, "cannot remove the ids of a deleted connector's topics");
        }

        // The log names what remains in the other system, such as a replication slot, and how to remove it.
        let mut secrets = self.catalog.masker(&config).secrets(&config);
        if let Ok((connector, context)) = self.catalog.prepare(name, &config, &mut secrets).await
            && let Some(remains) = connector.leaves_behind(&context.config)
        {
            tracing::warn!(connector = name, "{}", secrets.scrub(&remains));
        }
        Ok(())
    }

    pub(crate) async fn set_target(&self, origin: &Origin, name: &str, target: TargetState) -> ApiResult<()> {
        let _lock = self.locks.lock(name).await;
        let _permit = self.lead().await?;
        let has_tasks = !self.connector(name)?.tasks.is_empty();
        let mut records = vec![ConfigRecord::Target(name.into(), Some(target))];
        if target == TargetState::Stopped && has_tasks {
            // A commit of zero task configurations removes the connector's tasks.
            records.push(ConfigRecord::Commit(name.into(), 0));
        }
        let before = self.configs.read(|state| state.target(name));
        self.write_change(records, changes::of_target(origin, name, Some(before), target)).await
    }

    pub(crate) async fn restart(&self, name: &str, restart: Restart) -> ApiResult<()> {
        let _permit = self.lead().await?;
        let tasks = self.connector(name)?.tasks.len();
        if let Some(task) = restart.task.filter(|task| *task as usize >= tasks) {
            return Err(ApiError::not_found(format!("Unknown task: {name}-{task}")));
        }
        self.write(vec![ConfigRecord::Restart(name.into(), restart)]).await
    }

    pub(crate) async fn set_cluster_logger(&self, logger: &str, level: &str) -> ApiResult<()> {
        let _permit = self.lead().await?;
        self.write(vec![ConfigRecord::Logger(logger.into(), level.into())]).await
    }

    /// Stores the task configurations that a connector has generated. They take effect together, with the commit
    /// record.
    pub(super) async fn put_tasks(&self, name: &str, tasks: Vec<Properties>) -> ApiResult<()> {
        let _lock = self.locks.lock(name).await;
        let _permit = self.lead().await?;
        if self.connector(name)?.has_stored(&tasks) {
            return Ok(());
        }
        if !tasks.is_empty() && self.configs.read(|state| state.target(name)) == TargetState::Stopped {
            return Err(ApiError::conflict(format!("Connector {name} is stopped")));
        }
        let commit = ConfigRecord::Commit(name.into(), tasks.len() as u32);
        let records = (0..).zip(tasks).map(|(task, config)| ConfigRecord::Task(Job::task(name, task), config));
        self.write(records.chain([commit]).collect()).await
    }

    /// Fences the producers of a source's previous tasks, and records that its current tasks may start.
    pub(super) async fn fence_zombies(&self, name: &str) -> ApiResult<()> {
        self.check_is_leader().await?;
        let stored = self.connector(name)?;
        let (is_needed, previous_count) =
            self.configs.read(|state| (state.needs_fencing(name), state.fenced_task_count(name)));
        if !is_needed {
            return Ok(());
        }
        // Without the lock, a second request could fence a task that the first has let start.
        let _lock = self.reserve(name).await?;
        if !self.configs.read(|state| state.needs_fencing(name)) {
            return Ok(());
        }
        let check_version = || match self.connector(name)?.tasks_version == stored.tasks_version {
            true => Ok(()),
            false => Err(ApiError::conflict(format!("the tasks of {name} have been reconfigured"))),
        };
        check_version()?;
        let count = stored.tasks.len() as u32;
        // A single task fences its single predecessor with its own InitProducerId.
        if previous_count > 0 && (previous_count, count) != (1, 1) {
            self.fence_producers(name, &stored.config, previous_count).await?;
        }
        // The permit was not held during the fencing, so that a slow cluster delays no other connector.
        let _permit = self.lead().await?;
        // Another leader may have stored new tasks meanwhile.
        check_version()?;
        // This record says that the earlier producers are fenced, and that `count` tasks may start.
        self.write(vec![ConfigRecord::TaskCount(name.into(), count)]).await
    }

    /// Fences the transactional ids of the first `tasks` tasks, in the cluster that the connector writes to.
    async fn fence_producers(&self, name: &str, config: &Properties, tasks: u32) -> ApiResult<()> {
        let mut secrets = self.catalog.masker(config).secrets(config);
        let config = self.catalog.resolve_for_client(config, &mut secrets).await?;
        // The tasks' producers have the permissions for their transactional ids, and know their cluster.
        let mut properties = self.environment.settings.client_properties(Client::Producer, &config);
        properties.entry("client.id".to_owned()).or_insert_with(|| format!("connector-adminclient-{name}"));
        let failed = |error: &dyn ToString| ApiError::internal(secrets.scrub(&error.to_string()));
        let admin = AdminConfig::from_properties(properties).and_then(|(config, _)| Admin::new(config));
        let ids: Vec<String> = (0..tasks).map(|task| self.environment.settings.transactional_id(name, task)).collect();
        let admin = admin.map_err(|error| failed(&error))?.within(REBALANCE_WAIT);
        for (id, outcome) in admin.fence_producers(ids).await {
            outcome.map_err(|error| failed(&format!("cannot fence the producer {id}: {error}")))?;
        }
        tracing::info!(connector = name, tasks, "fenced the producers of the previous tasks");
        Ok(())
    }

    pub(crate) async fn offsets(&self, name: &str) -> ApiResult<Value> {
        let (config, secrets) = self.resolved(name).await?;
        offset_admin::list(&self.environment, name, &config).await.map_err(|error| offsets_error(error, &secrets))
    }

    /// Alters the offsets of a stopped connector, or resets them if there is no `request`.
    pub(crate) async fn change_offsets(
        &self,
        origin: &Origin,
        name: &str,
        request: Option<&Value>,
    ) -> ApiResult<Value> {
        self.check_is_leader().await?;
        self.check_is_stopped(name)?;
        // A stopping task commits once more, which would overwrite the new offsets.
        self.wait_for_end_of_tasks(name).await;
        let (config, secrets) = self.resolved(name).await?;
        if self.environment.settings.exactly_once && self.catalog.connector_type(&config) == Some(ConnectorType::Source)
        {
            // The producers of the stopped tasks could otherwise still commit offsets.
            self.fence_zombies(name).await?;
        }
        let _lock = self.reserve(name).await?;
        // The connector may have been resumed before the lock was taken.
        self.check_is_stopped(name)?;

        // The present offsets are only for the cluster's history, so the change proceeds without them.
        let listed = timeout(LIST_OFFSETS_TIMEOUT, offset_admin::list(&self.environment, name, &config)).await;
        let listed = listed.ok().and_then(Result::ok).unwrap_or_default();
        let pending = self.reporter.begin(changes::of_offsets(origin, name, &listed, request, &secrets));
        let outcome = match request {
            Some(request) => offset_admin::alter(&self.environment, name, &config, request).await,
            None => offset_admin::reset(&self.environment, name, &config).await,
        };
        match &outcome {
            Ok(_) => pending.done(),
            // Nothing has changed, so the history gets no entry.
            Err(OffsetsError::Invalid(_)) => pending.discard(),
            // Some of the offsets may have changed. Dropping `pending` reports the change as unconfirmed.
            Err(OffsetsError::Failed(_)) => drop(pending),
        }
        outcome.map_err(|error| offsets_error(error, &secrets))
    }

    /// Waits until the tasks of a stopped connector have ended. The wait has a limit, because the task of a killed
    /// worker keeps its status.
    pub(super) async fn wait_for_end_of_tasks(&self, name: &str) {
        // A stopping task has this timeout twice: once to commit, and once more to end after it is aborted.
        let deadline = Instant::now() + self.config.values.millis("task.shutdown.graceful.timeout.ms") * 2;
        while self.statuses.has_running_task(name) && Instant::now() < deadline {
            sleep(STOP_POLL_INTERVAL).await;
        }
    }

    fn check_is_stopped(&self, name: &str) -> ApiResult<()> {
        if self.connector(name)?.tasks.is_empty()
            && self.configs.read(|state| state.target(name)) == TargetState::Stopped
        {
            return Ok(());
        }
        Err(ApiError::invalid(format!(
            "Connectors must be in the STOPPED state before their offsets can be modified. Stop this one with \
             PUT /connectors/{name}/stop"
        )))
    }

    /// The connector's configuration with the values of its config providers, and the secrets to mask in messages.
    async fn resolved(&self, name: &str) -> ApiResult<(Properties, Secrets)> {
        let config = self.connector(name)?.config;
        let mut secrets = self.catalog.masker(&config).secrets(&config);
        Ok((self.catalog.resolve_for_client(&config, &mut secrets).await?, secrets))
    }

    /// Writes a session key if there is none, or if it has expired.
    /// Workers sign their requests to the leader with this key.
    /// It also runs during a rebalance, so it cannot use `lead`, which waits for the end of one.
    pub(crate) async fn renew_session_key(&self) -> connect_api::Result<()> {
        let now = self.clock.now_ms();
        // A time to live of 0 means that the key never expires.
        let ttl = self.config.values.integer("inter.worker.key.ttl.ms").filter(|ttl| *ttl > 0).unwrap_or(i64::MAX);
        // The first key is the current one.
        let created = self.configs.read(|state| state.session_keys[0].as_ref().map(|key| key.created_ms));
        if created.is_some_and(|created| now.saturating_sub(created) < ttl) {
            return Ok(());
        }
        let key = SessionKey { bytes: runtime::random_bytes::<32>().into(), created_ms: now };
        self.configs.write(vec![ConfigRecord::SessionKey(key)]).await
    }
}

fn offsets_error(error: OffsetsError, secrets: &Secrets) -> ApiError {
    match error {
        OffsetsError::Invalid(message) => ApiError::invalid(secrets.scrub(&message)),
        OffsetsError::Failed(error) => ApiError::internal(secrets.scrub(&error.message)),
    }
}
