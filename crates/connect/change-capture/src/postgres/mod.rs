//! PostgreSQL change capture with Debezium's configuration, records and offsets.
//!
//! ```text
//! COPY ────────► snapshot ─┐
//!                          ├─► table, types ─► events ─► capture ─► task ─► worker
//! replication ─► stream ───┘                                          │
//!      ▲                                                              │
//!      └──────────────────── positions whose offsets are stored ──────┘
//! ```

mod attributes;
mod backfill;
mod backlog;
mod capture;
mod catalog;
mod chunks;
mod column_ids;
mod config;
pub mod connection;
mod drift;
mod events;
mod fingerprint;
mod generated;
mod guard;
mod incarnation;
mod key_checks;
mod liveness;
mod offset;
mod pgoutput;
mod publication;
mod replication;
mod signals;
mod slot;
mod snapshot;
pub mod sql_state;
mod stream;
mod table;
mod task;
mod types;
mod visibility;
mod wire;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Error, Result, SourceOffset,
    SourcePartition, Task, TaskContext, async_trait,
};
use tokio_postgres::error::SqlState;

use crate::debezium::keys;
use crate::debezium::topics::Topics;
use crate::incremental::{Queue, Signal};
use catalog::Catalog;
use config::Settings;
use connection::{ConnectError, identifier};
use wire::{Purpose, Wire};

const CLASS: &str = "io.debezium.connector.postgresql.PostgresConnector";
/// The oldest supported `server_version_num`.
const MIN_SERVER_VERSION: i32 = 130_000;

pub struct PostgresConnector;

#[async_trait]
impl Connector for PostgresConnector {
    fn description(&self) -> Description {
        Description::new(CLASS, &[config::SHORT_NAME], config::keys())
            .also_reads(&keys::other_keys(config::UNSUPPORTED))
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let checked = match Settings::load(context).await {
            Ok(settings) => check_server(&settings).await,
            Err(error) => return vec![error],
        };
        // A validation error must name a key. One about the server as a whole gets that of its host.
        checked.unwrap_or_else(|error| vec![ConfigError::new("database.hostname", error)])
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        keys::ineffective(config)
    }

    fn supports_exactly_once(&self, _config: &Config) -> bool {
        true
    }

    /// Whether the task itself acts on records that a restore or failover of the Kafka cluster has lost. Only a task
    /// that streams does. Otherwise the worker reports that the copy may differ.
    fn handles_lost_records(&self, config: &Config) -> bool {
        config.text("snapshot.mode") != "initial_only"
    }

    /// Checks an offset that a user wants to write. `None` removes an offset, which is always allowed.
    fn check_offset(&self, config: &Config, partition: &SourcePartition, offset: Option<&SourceOffset>) -> Result<()> {
        let Some(offset) = offset else { return Ok(()) };
        let own = offset::partition(config.text("topic.prefix"));
        if *partition != own {
            return Err(Error::fatal(format!("the connector's only partition is {}", serde_json::Value::Object(own))));
        }
        // The offset must have a valid WAL position, and a valid queue of incremental snapshots.
        offset::Offset::read(offset).and(Queue::read(offset)).map(drop)
    }

    /// Sends a signal, such as the request for an incremental snapshot, to the task through the database.
    async fn signal(&self, context: &ConnectorContext, id: &str, kind: &str, data: &serde_json::Value) -> Result<()> {
        let signal = Signal { id: id.to_owned(), kind: kind.to_owned(), data: data.clone() };
        signals::send(&Settings::load(context).await?, &signal).await
    }

    /// The slot, which two connectors must not share. `initial_only` uses none.
    fn exclusive_resource(&self, config: &Config) -> Option<(&'static str, String)> {
        // The databases of a server share the names of slots.
        let host = config.text("database.hostname").to_lowercase();
        let port = config.count("database.port");
        let slot = format!("the replication slot {} at {host}:{port}", config.text("slot.name"));
        (config.text("snapshot.mode") != "initial_only").then_some(("slot.name", slot))
    }

    /// What remains in the database when the connector is deleted, and how to remove it.
    fn leaves_behind(&self, config: &Config) -> Option<String> {
        let slot = config.text("slot.name");
        let publication = identifier(config.text("publication.name"));
        (config.text("snapshot.mode") != "initial_only" && !config.flag("slot.drop.on.stop")).then(|| {
            format!(
                "The replication slot {slot} retains WAL until it is dropped, and can fill the database's disk. Unless \
                 another connector uses them, run SELECT pg_drop_replication_slot('{slot}') and DROP PUBLICATION \
                 {publication}, then DROP SCHEMA IF EXISTS {} CASCADE.",
                guard::name(config.text("publication.name"))
            )
        })
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        Ok(Task::Source(Box::new(task::PostgresTask::start(context).await?)))
    }
}

/// The key that a failed connection is most likely about.
fn key_of(error: &ConnectError) -> &'static str {
    match error.code {
        Some(SqlState::INVALID_PASSWORD) => "database.password",
        Some(SqlState::INVALID_AUTHORIZATION_SPECIFICATION | SqlState::INSUFFICIENT_PRIVILEGE) => "database.user",
        Some(SqlState::INVALID_CATALOG_NAME) => "database.dbname",
        _ => "database.hostname",
    }
}

/// Finds what would make the task fail at its start. It changes nothing.
/// An `Err` is about the server as a whole, and the list has the errors of particular keys.
async fn check_server(settings: &Settings) -> Result<Vec<ConfigError>> {
    // A `Catalog` is a SQL connection with which the connector looks up the server's version, tables and slots.
    let catalog = match settings.endpoint.try_connect().await {
        Ok(client) => Catalog::new(client).await?,
        Err(error) => return Ok(vec![ConfigError::new(key_of(&error), error.message)]),
    };
    if catalog.version < MIN_SERVER_VERSION {
        return Err(Error::fatal("change capture needs PostgreSQL 13 or later"));
    }

    // These are the tables that the include and exclude lists select.
    let tables = publication::captured(&catalog.tables().await?, settings)?;
    // This fails if two tables would share a topic.
    if let Err(error) = capture::add_topics(&mut Topics::default(), &tables, settings) {
        return Ok(vec![error]);
    }

    // `snapshot.mode=initial_only` does not stream, so it needs no slot and no publication.
    if !settings.streams() {
        return Ok(Vec::new());
    }
    if catalog.value::<String>("SELECT current_setting('wal_level')").await? != "logical" {
        return Err(Error::fatal("run ALTER SYSTEM SET wal_level = logical, and restart PostgreSQL"));
    }

    let mut errors = Vec::new();
    if let Err(error) = Wire::connect(&settings.endpoint, Purpose::Replication).await {
        errors.push(ConfigError::new("database.user", format!("{error}; the user needs the REPLICATION attribute")));
    }
    // A missing slot is no error. `conflict` reports an existing one that is not a pgoutput slot of this database.
    let slot = slot::find(&catalog, settings.slot()).await?;
    errors.extend(slot.and_then(|slot| slot.conflict(settings.slot())).map(|why| ConfigError::new("slot.name", why)));
    // `other_user` finds another of Vltava's connectors that streams from the slot.
    errors.extend(slot::other_user(&catalog, settings).await?.map(|why| ConfigError::new("slot.name", why)));
    // `plan` returns the statements that would set up the publication and the replica identities, or an inner error
    // that says why they must not run. Only that error is used here.
    errors.extend(publication::plan(&catalog, settings).await?.err());
    // Debezium accepts such a configuration. Its task then raises a condition.
    if keys::has_short_name(&settings.config) {
        errors.extend(publication::check_partitions(&catalog, settings).await?);
    }
    Ok(errors)
}
