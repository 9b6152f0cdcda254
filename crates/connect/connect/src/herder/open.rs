//! Opens the stores and makes the herder.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Error, ErrorKind, Properties, Result};
use runtime::{Clock, Random};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use types::Backoff;
use vltava_client::{Admin, AdminConfig};

use super::peers::Peers;
use super::{Health, Herder, Leader};
use crate::catalog::Catalog;
use crate::metrics::Metrics;
use crate::offsets::OffsetStore;
use crate::stores::config::ConfigStore;
use crate::stores::log::LogSettings;
use crate::stores::status::StatusStore;
use crate::tasks::TaskEnvironment;
use crate::{Mode, WorkerConfig};

/// How long the first request to the cluster may take before `/health` reports it.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// What a herder starts from.
pub(crate) struct Setup {
    pub(crate) config: WorkerConfig,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) url: String,
    pub(crate) health: watch::Sender<Health>,
    /// Gets the herder when its stores are open.
    pub(crate) opened: watch::Sender<Option<Arc<Herder>>>,
    pub(crate) stop: CancellationToken,
    pub(crate) killed: CancellationToken,
}

/// Waits for the cluster. It fails only for what needs the operator.
pub(crate) async fn open_with_retries(setup: &Setup) -> Result<Herder> {
    let admin = Admin::new(AdminConfig::new(setup.config.client.clone())).map_err(Error::fatal)?.within(PROBE_TIMEOUT);
    let mut backoff = Backoff::constant(RETRY_DELAY);
    loop {
        match open(setup, &admin).await {
            Err(error) if error.kind != ErrorKind::Fatal => {
                setup.health.send_if_modified(|health| health.report(error.message));
                sleep(backoff.next_delay(Random::system().next_u64())).await;
            }
            outcome => return outcome,
        }
    }
}

async fn open(setup: &Setup, admin: &Admin) -> Result<Herder> {
    let Setup { config, catalog, .. } = setup;
    let cluster = tokio::select! {
        cluster = admin.describe_cluster(false) => cluster.map_err(Error::retriable),
        Some(error) = admin.bootstrap_failure() => Err(Error::retriable(error)),
    };
    let cluster = cluster.map_err(|error| error.context("cannot reach the cluster at `bootstrap.servers`"))?;
    let log = |key_prefix: &'static str| {
        let properties: Properties = config.values.properties().clone();
        let (topic, single_partition) = (config.topic(key_prefix, cluster.nodes.len()), key_prefix == "config.storage");
        LogSettings { topic, key_prefix, single_partition, producer: properties.clone(), consumer: properties }
    };
    let mut settings = config.tasks.clone();
    let (configs, statuses, offsets) = if config.mode == Mode::Standalone {
        let offsets = OffsetStore::in_file(config.values.text("offset.storage.file.filename").into()).await;
        (ConfigStore::in_memory(), StatusStore::default(), offsets.map_err(Error::fatal)?)
    } else {
        settings.offset_topic = config.topic("offset.storage", cluster.nodes.len());
        tokio::try_join!(
            ConfigStore::in_topic(log("config.storage"), config.leader_transactional_id()),
            StatusStore::in_topic(log("status.storage")),
            OffsetStore::in_topic(log("offset.storage")),
        )?
    };
    let (plugins, files, metrics) = (catalog.plugins.clone(), catalog.files.clone(), Metrics::new(&config.metrics));
    Ok(Herder {
        config: config.clone(),
        catalog: catalog.clone(),
        environment: Arc::new(TaskEnvironment { settings, plugins, files, offsets, metrics }),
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
        generation: 0.into(),
        writes: Semaphore::new(1),
        locks: super::locks::ConnectorLocks::default(),
        killed: setup.killed.clone(),
    })
}
