//! The registry's I/O with the cluster and with other registries.

mod forward;
mod lost_ids;
mod monitor;
mod reader;
mod topic;
mod writer;

use std::sync::{Arc, OnceLock};

use activity::reporter::Reporter;
use http_server::{ConfigError, HttpError};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Semaphore};
use vltava_client::{Admin, AdminConfig, Producer};

pub(crate) use self::forward::FORWARD_PATH;
use self::monitor::Monitor;
use self::reader::Reader;
use crate::RegistryConfig;
use crate::error::{Code, Result};

/// Requests that parse schemas or build long lists at the same time.
const MAX_BLOCKING_TASKS: usize = 4;

/// A running registry, as it announces itself when it becomes the writer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Instance {
    /// Random at each start, so that another process at the same URL does not take this one's writes.
    pub(crate) id: u64,
    url: String,
}

pub(crate) struct Store {
    pub(crate) config: Arc<RegistryConfig>,
    pub(crate) instance: Instance,
    /// The task that reads the registry's topic, and publishes snapshots of the state.
    pub(crate) reader: Reader,
    pub(crate) monitor: Monitor,
    /// Reports the registry's changes to the cluster's change history.
    pub(crate) reporter: Reporter,
    admin: OnceLock<Admin>,
    cluster_id: OnceLock<String>,
    /// The HTTP client that forwards writes to another registry.
    peers: OnceLock<reqwest::Client>,
    /// Holds the producer while this registry is the writer. Writes wait here for their turn.
    producer: Mutex<Option<Producer>>,
    blocking_tasks: Arc<Semaphore>,
}

impl Store {
    /// Starts the background tasks of a registry. `url` is where other registries reach it, to forward writes while it
    /// is the writer, the one registry that appends to the topic.
    pub(crate) fn new(url: String, config: RegistryConfig) -> std::result::Result<Store, ConfigError> {
        // The HTTP client for other registries is otherwise created when it is needed. With TLS, its settings can be
        // wrong, so it is created here, where that fails the start.
        let peers = match config.http.server.tls {
            Some(_) => OnceLock::from(config.http.peer_client()?),
            None => OnceLock::new(),
        };
        let config = Arc::new(config);
        // The monitor reports the registry's conditions to a broker. A condition is a problem that `vltava cluster
        // health` shows.
        let monitor = Monitor::start(&url, &config);
        Ok(Store {
            instance: Instance { id: u64::from_be_bytes(runtime::random_bytes()), url },
            // The raiser lets the reader raise conditions.
            reader: Reader::start(config.clone(), monitor.conditions.raiser()),
            monitor,
            reporter: Reporter::start("Schema Registry", config.client.clone()),
            config,
            admin: OnceLock::new(),
            cluster_id: OnceLock::new(),
            peers,
            producer: Mutex::default(),
            blocking_tasks: Arc::new(Semaphore::new(MAX_BLOCKING_TASKS)),
        })
    }

    fn admin(&self) -> Result<&Admin> {
        if let Some(admin) = self.admin.get() {
            return Ok(admin);
        }
        let admin = Admin::new(AdminConfig::new(self.config.client.clone())).map_err(store_failed)?;
        Ok(self.admin.get_or_init(|| admin.within(reader::REQUEST_TIMEOUT)))
    }

    pub(crate) async fn kafka_cluster_id(&self) -> Result<String> {
        // `false` leaves out fenced brokers. Only the id is needed.
        Ok(self.admin()?.describe_cluster(false).await.map_err(store_failed)?.cluster_id)
    }

    /// Runs CPU-heavy work off the async threads.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        // The task holds the permit, because it continues when the client disconnects.
        let permit = self.blocking_tasks.clone().acquire_owned().await;
        let outcome = tokio::task::spawn_blocking(move || (work(), permit).0).await;
        outcome.unwrap_or_else(|_| Err(Code::Internal.with("internal error; see the server's log")))
    }
}

fn store_failed(cause: impl std::fmt::Display) -> HttpError {
    Code::StoreFailed.with(format!("Error in the backend data store: {cause}"))
}
