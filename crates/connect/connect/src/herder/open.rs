//! Opens the stores and creates the herder, which manages a worker's connectors and tasks, as in Kafka Connect.

use std::sync::Arc;
use std::time::Duration;

use activity::reporter::Reporter;
use conditions::Conditions;
use conditions::table::services::WORKER_STALLED;
use connect_api::{Error, ErrorKind, Properties, Result};
use http_server::access::PrivilegeError;
use runtime::Clock;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use types::Backoff;
use vltava_client::ClusterDescription;

use super::peers::Peers;
use super::{Health, Herder, Leader, Probe};
use crate::catalog::Catalog;
use crate::metrics::Metrics;
use crate::offsets::OffsetStore;
use crate::stores::config::ConfigStore;
use crate::stores::log::LogSettings;
use crate::stores::status::StatusStore;
use crate::tasks::TaskEnvironment;
use crate::{Mode, WorkerConfig};

/// How often a worker on a standby checks whether the switch has happened.
const STANDBY_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// What a herder starts from.
pub(crate) struct Setup {
    pub(crate) config: WorkerConfig,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) url: String,
    pub(crate) conditions: Conditions,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) health: watch::Sender<Health>,
    /// Gets the herder when its stores are open.
    pub(crate) opened: watch::Sender<Option<Arc<Herder>>>,
    pub(crate) stop: CancellationToken,
    pub(crate) killed: CancellationToken,
}

/// Waits for the cluster, and on a standby for the switch. It fails only on errors that the operator must fix.
/// A standby is a cluster whose internal topics are read-only copies that a mirror maintains. The switch is the
/// promotion or failover that makes them writable.
pub(crate) async fn open_with_retries(setup: &Setup, probe: &mut Probe) -> Result<Herder> {
    let mut retry = setup.conditions.retry(Backoff::constant(RETRY_DELAY));
    // This holds the condition that shows the wait on a standby in the cluster's health.
    let standby = setup.conditions.raiser();
    let mut has_checked_identity = false;

    loop {
        let probed = async {
            let cluster = probe.cluster().await?;
            if !has_checked_identity {
                require_no_super_user(&setup.config).await?;
                has_checked_identity = true;
            }
            // `standby` returns a condition if the cluster is a standby, and `None` otherwise.
            Ok((cluster, probe.standby().await?))
        };

        let outcome = match probed.await {
            Ok((_, Some(condition))) => {
                let reason = format!("{}; the worker starts after the switch", condition.cause);
                setup.health.send_replace(Health::Starting(reason));
                // The cluster has responded, so the condition of earlier failures ends.
                retry.succeeded();
                standby.set([condition]);
                sleep(STANDBY_INTERVAL).await;
                continue;
            }
            Ok((cluster, None)) => {
                standby.clear();
                open(setup, probe, cluster).await
            }
            Err(error) => Err(error),
        };

        match outcome {
            Err(error) if error.kind != ErrorKind::Fatal => {
                let stalled = WORKER_STALLED.because(&error);
                // Both calls raise the condition and return the delay. `passing` announces it only after a grace
                // period.
                let delay =
                    if error.kind == ErrorKind::Retriable { retry.passing(stalled) } else { retry.lasting(stalled) };
                // `report` records the problem, and logs it and returns true only if it is new.
                setup.health.send_if_modified(|health| health.report(error.message));
                sleep(delay).await;
            }
            outcome => return outcome,
        }
    }
}

/// Fails if one of the worker's certificates belongs to a super user, whose rights the worker would lend to its
/// callers.
async fn require_no_super_user(config: &WorkerConfig) -> Result<()> {
    // `expansion` has the client settings of each certificate with which the worker connects to its cluster.
    config.expansion.check_privileges().await.map_err(|error| match error {
        PrivilegeError::SuperUser(_) => Error::fatal(error),
        PrivilegeError::Unknown(..) => Error::retriable(error),
    })
}

/// Opens the config, status and offset stores, and reads them to their ends.
async fn open(setup: &Setup, probe: &mut Probe, cluster: ClusterDescription) -> Result<Herder> {
    let Setup { config, catalog, conditions, .. } = setup;
    let log_settings = |key_prefix: &'static str| {
        let properties: Properties = config.values.properties().clone();
        // This is the topic as it would be created in a cluster with this number of brokers.
        let topic = config.topic(key_prefix, cluster.nodes.len());
        let single_partition = key_prefix == "config.storage";
        let conditions = conditions.clone();
        LogSettings {
            topic,
            key_prefix,
            single_partition,
            producer: properties.clone(),
            consumer: properties,
            conditions,
            clients: config.tasks.clients.clone(),
        }
    };
    // The loss signal is a value that changes with each restore or failover of the cluster that may have lost records.
    // The worker compares it later to notice such a loss. It is read before the stores, so that a loss during their
    // reading is noticed too.
    let earlier_signal = probe.loss_signal(&cluster).await;
    let mut settings = config.tasks.clone();
    let (configs, statuses, offsets) = if config.mode == Mode::Standalone {
        let offsets = OffsetStore::in_file(config.values.text("offset.storage.file.filename").into()).await;
        (ConfigStore::in_memory(), StatusStore::default(), offsets.map_err(Error::fatal)?)
    } else {
        // A source connector that names an offsets topic of its own gets one with these settings.
        settings.offset_topic = config.topic("offset.storage", cluster.nodes.len());
        tokio::try_join!(
            ConfigStore::in_topic(log_settings("config.storage"), config.leader_transactional_id()),
            StatusStore::in_topic(log_settings("status.storage")),
            OffsetStore::in_topic(log_settings("offset.storage")),
        )?
    };
    // The signal comes from the config topic's configs. At the first start, opening the store has created that topic.
    let loss_signal = match earlier_signal {
        Ok(signal) => signal,
        Err(_) => probe.loss_signal(&cluster).await?,
    };
    let plugins = catalog.plugins.clone();
    let files = catalog.files.clone();
    let metrics = Metrics::new(&config.metrics, &config.client.client_id, settings.clients.clone());
    Ok(Herder {
        config: config.clone(),
        catalog: catalog.clone(),
        environment: Arc::new(TaskEnvironment {
            settings,
            plugins,
            files,
            offsets,
            loss_signal: loss_signal.into(),
            metrics,
            conditions: conditions.clone(),
        }),
        configs,
        statuses,
        jobs: super::jobs::Jobs::default(),
        peers: Peers::new(config.http.clone()),
        clock: Clock::system(),
        url: setup.url.clone(),
        cluster_id: cluster.cluster_id,
        health: setup.health.clone(),
        leader: watch::Sender::new(Leader::Unknown),
        rejoin: Notify::new(),
        reporter: setup.reporter.clone(),
        generation: 0.into(),
        writes: Semaphore::new(1),
        locks: super::locks::ConnectorLocks::default(),
        killed: setup.killed.clone(),
    })
}
