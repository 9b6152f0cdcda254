//! Writes topics to Apache Iceberg tables, exactly once, and serves them through a REST catalog.
//!
//! ```text
//!  topics ─▶ engine ─▶ writer ─▶ values ─▶ rows ─▶ Parquet files ─▶ one conditional commit with the offsets
//!              ▲                                        ▲                           │
//!            group                                 maintenance                      └─▶ api ─▶ engines, the CLI
//! ```
//!
//! All state is in the tables. So any process can describe, resume or drop any table, and a takeover needs no handover.
//!
//! | question | file |
//! |---|---|
//! | Which topics have a table, and which process writes it? | `topics.rs`, `service_topics.rs`, `group.rs` |
//! | When does a table flush or commit, and what limits memory? | `engine/` |
//! | Which columns does a value get? | The crate `record-types`; `values/`, `rows/` |
//! | What if a type or a name changes? | `rows/binding.rs`, `rows/evolve.rs`, `rows/sources.rs` |
//! | How is a table created, emptied or rebuilt? | `writer/create.rs`, `api/reset.rs` |
//! | Why is each record written once? When does a table stop? | `writer/commit.rs`, `progress.rs` |
//! | How does an upsert find the row that it replaces? | `writer/upserts.rs`, `writer/key_index.rs` |
//! | What if a key moves to another partition, or a tombstone is missed? | `writer/order.rs`, `writer/reconcile.rs` |
//! | Which files are merged or deleted? | `maintenance/` |
//! | Which routes are there, and which permission does each need? | `api/` |

mod api;
mod config;
mod engine;
mod error;
mod group;
mod lake;
mod maintenance;
mod options;
mod progress;
mod recreated;
mod repair;
mod rows;
mod service_topics;
#[cfg(test)]
mod tests;
mod topics;
mod values;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use bucket_client::{ErrorKind, Store, StoreError};
use conditions::{Conditions, Owner};
use http_server::{BindError, ConfigError, Listener, Server};
use iceberg::Warehouse;
use iceberg::catalog::{BuiltIn, Catalog, Rest, Signer};
use parking_lot::Mutex;
use runtime::{Clock, Disk, Random};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use vltava_client::{Admin, AdminConfig, ClassicMember, Consumer, CoordinatorLink};

pub use self::config::TablesConfig;
use self::config::{BACKUP_DIRECTORY, ExternalCatalog};
use self::lake::{Lake, TableState};
use self::values::debezium::Placeholder;

/// A broker that does not respond delays a table's job for this long.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(10);
const CATALOG_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const CATALOG_TIMEOUT: Duration = Duration::from_secs(30);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The service cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A listener cannot be opened.
    #[error(transparent)]
    Bind(#[from] BindError),
}

/// What the tasks of the service share.
struct Shared {
    config: TablesConfig,
    /// The access to the tables: the catalog, the schema registry, and the settings that all tables share.
    lake: Arc<Lake>,
    admin: Admin,
    /// The problems that this process reports to the cluster, such as `table-stalled`.
    conditions: Conditions,
    /// The URL under which other machines reach this process.
    url: String,
    /// The enabled topics.
    topics: watch::Sender<Arc<topics::Topics>>,
    members: watch::Sender<group::Members>,
    /// The tables of this process.
    assigned: Mutex<BTreeMap<String, Arc<TableState>>>,
    /// Those that are neither stopped nor on standby, with their retention in milliseconds. Maintenance works on them.
    writing: Mutex<BTreeMap<String, Option<i64>>>,
    /// Those that were dropped or resumed through this process, until the engine has opened them again.
    changed: Mutex<BTreeSet<String>>,
    /// The ids of the topics that the pattern matches, and that get no table because they belong to a service.
    service_topics: Mutex<BTreeSet<types::Uuid>>,
    buffered_bytes: AtomicUsize,
    /// One scan of a log runs at a time, which limits their memory.
    scanning: tokio::sync::Mutex<()>,
}

/// A running service. Dropping it ends it at once, as killing its process would.
pub struct Tables {
    server: Server,
    member: ClassicMember,
    stop: CancellationToken,
    engine: AbortOnDropHandle<()>,
    tasks: JoinSet<()>,
}

impl Tables {
    /// Opens the listeners, and starts to look for topics. It does not wait for the cluster, the store or a catalog.
    pub async fn start(config: TablesConfig) -> Result<Tables, StartError> {
        let clock = Clock::system();
        let random = Random::system();
        let lake = Arc::new(open_lake(&config, &clock, &random)?);

        let client = &config.consumer.client;
        // This only validates the settings. The engine creates its consumer later, and relies on that check.
        Consumer::new(config.consumer.clone()).map_err(invalid)?;
        let admin = Admin::new(AdminConfig::new(client.clone()).api_timeout(CLUSTER_TIMEOUT)).map_err(invalid)?;
        // The processes of the service form a classic group, in which they divide the tables among themselves.
        let link = CoordinatorLink::new(client.clone(), &config.group).map_err(invalid)?;
        // The session timeout also serves as the rebalance timeout.
        let member = link.classic_member(group::PROTOCOL, config.session_timeout, config.session_timeout);

        // Besides the configured logins, the API accepts the tokens that this service has issued.
        let access = Arc::new(api::TokenAccess::new(config.http.access()?, lake.clone()));
        let bound = Server::bind(config.http.server.clone()).await?;
        // `bind` fails without a listener, so there is a first one. With `None`, the URL has the listener's own host,
        // or else the machine's name.
        let url = bound.listeners()[0].advertised(None).url();

        let conditions = Conditions::new(&format!("the table writer {url}"), clock, random);
        // A condition is a problem that the cluster's health reports. Its remedy can have a command with this URL.
        conditions.set_value("url", &url);

        let shared = Arc::new(Shared {
            config,
            lake,
            admin,
            conditions,
            url,
            topics: watch::Sender::default(),
            members: watch::Sender::default(),
            assigned: Mutex::default(),
            writing: Mutex::default(),
            changed: Mutex::default(),
            service_topics: Mutex::default(),
            buffered_bytes: AtomicUsize::default(),
            scanning: tokio::sync::Mutex::default(),
        });

        let mut tasks = JoinSet::new();
        let stop = CancellationToken::new();
        // The ACLs of the service's group decide who sees the conditions that it reports to the brokers.
        let owner = Owner::Group(shared.config.group.clone());
        tasks.spawn(health::conditions::keep_reported(shared.admin.clone(), shared.conditions.clone(), owner));
        // This keeps `shared.topics` current, and `group::run` does the same for `shared.members`.
        tasks.spawn(shared.clone().follow_topics());
        // This reports a table whose topic was created again without `vltava.table.enable`, and so has no writer.
        tasks.spawn(recreated::watch(shared.clone()));
        tasks.spawn(group::run(shared.clone(), member.clone()));
        // Maintenance merges the tables' small files, and deletes those that are no longer needed.
        if shared.lake.maintenance.is_enabled {
            tasks.spawn(maintenance::run(shared.clone()));
        }

        // The engine reads the topics and writes the tables. It is apart from `tasks`, because a stop first waits for
        // it to commit what is buffered, and only then aborts the others.
        let engine = AbortOnDropHandle::new(tokio::spawn(engine::Engine::run(shared.clone(), stop.clone())));
        Ok(Tables { server: bound.serve(api::router(shared, access.clone()), access), member, stop, engine, tasks })
    }

    /// The URLs of the listeners.
    pub fn urls(&self) -> Vec<String> {
        self.server.listeners().iter().map(Listener::url).collect()
    }

    /// Completes only if a task of the service has panicked. Drop the service then.
    pub async fn failed(&mut self) {
        tokio::select! {
            _ = &mut self.engine => {}
            _ = self.tasks.join_next() => {}
        }
    }

    /// Commits what is buffered, and hands the tables to the other members.
    pub async fn stop(mut self) {
        self.stop.cancel();
        // It fails only after a panic, which has been logged.
        let _ = self.engine.await;
        self.tasks.shutdown().await;
        // If this fails, the session's timeout removes the member.
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.member.leave("the process stops")).await;
        self.server.stop().await;
    }
}

fn invalid(error: impl std::fmt::Display) -> ConfigError {
    ConfigError(error.to_string())
}

/// Opens the catalog, the object stores and the registry's client that all tables share.
fn open_lake(config: &TablesConfig, clock: &Clock, random: &Random) -> Result<Lake, ConfigError> {
    let state_dir = config.state_dir.clone();
    // A temporary file proves at the start that the directory is writable.
    let usable = Disk::os().create_dir_all_durably(&state_dir).and_then(|()| tempfile::tempfile_in(&state_dir));
    usable.map_err(|error| ConfigError(format!("cannot write to `state.dir` {}: {error}", state_dir.display())))?;

    let keys = config.store.clone();
    let open = move |url: &str| {
        Store::open(&keys.config(url).map_err(|error| StoreError::new(ErrorKind::Misconfigured, error.0))?)
    };
    // A relative directory becomes absolute, because the tables' metadata names every file by its URL.
    let absolute = |url: &str| match url.starts_with("file:") {
        true => open(url).map(|store| store.location()).map_err(invalid),
        false => Ok(url.trim_end_matches('/').to_owned()),
    };

    // The cluster's backup has secrets, so the warehouse, which opens the tables' files, must not access it.
    let backup =
        config.store.cluster_url.as_deref().map(absolute).transpose()?.map(|url| format!("{url}/{BACKUP_DIRECTORY}"));
    // `home` is the store of the tables. `directory` is set only if that is the cluster's own store.
    let home = config.store.home.as_ref().map(|(url, _)| absolute(url)).transpose()?;
    let directory = config.store.home.as_ref().and_then(|(_, directory)| *directory);
    let root = home.as_ref().map(|home| directory.map_or(home.clone(), |directory| format!("{home}/{directory}")));
    let warehouse =
        Warehouse::new(open, home, Vec::from_iter(backup), state_dir.clone(), clock.clone(), random.clone());
    let warehouse = Arc::new(warehouse);

    // The root has the namespace's directory, and the key of the built-in catalog's tokens.
    let root_files = root.as_deref().map(|root| warehouse.files(root)).transpose().map_err(invalid)?;
    let location = root.map(|root| format!("{root}/{}", config.namespace));
    let catalog = match &config.catalog {
        // Unless `store.url` is set, the catalog chooses the locations.
        Some(external) => {
            Catalog::Rest(Box::new(open_rest(config, external, location.filter(|_| directory.is_none()), warehouse)?))
        }
        None => Catalog::BuiltIn(BuiltIn::new(warehouse, location.unwrap_or_default()).map_err(invalid)?),
    };

    let registry = config.registry.clone().map(formats::client::Client::new).transpose().map_err(invalid)?;
    Ok(Lake {
        catalog,
        root: root_files.filter(|_| config.catalog.is_none()),
        registry: registry.map(formats::Decoder::new),
        maintenance: config.maintenance,
        placeholder: Placeholder::new(&config.placeholder),
        state_dir,
        clock: clock.clone(),
        random: random.clone(),
    })
}

/// Creates the client of an external REST catalog. With `location`, new tables are created below that URL.
fn open_rest(
    config: &TablesConfig,
    external: &ExternalCatalog,
    location: Option<String>,
    warehouse: Arc<Warehouse>,
) -> Result<Rest, ConfigError> {
    let options = iceberg::catalog::RestOptions { location, ..external.options.clone() };
    let has_tls = options.oauth2_server_uri.iter().chain([&options.uri]).any(|url| url.starts_with("https"));
    let tls = has_tls.then(|| http_server::peer_tls(&external.tls, http_client::system_roots)).transpose()?;
    let http = http_client::Builder::new(tls).connect_timeout(CATALOG_CONNECT_TIMEOUT).timeout(CATALOG_TIMEOUT);
    let signer = match &external.signing {
        Some((service, region)) => {
            // The signer needs only the store's AWS credentials and region, so the bucket's name is a dummy.
            Some(Signer::new(&config.store.config("s3://any")?, service, region.as_deref()).map_err(invalid)?)
        }
        None => None,
    };
    Ok(Rest::new(options, config.namespace.clone(), http.build().map_err(invalid)?, signer, warehouse))
}
