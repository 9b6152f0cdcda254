//! MySQL and MariaDB change capture with Debezium's configuration, records and offsets.
//!
//! ```text
//! select ───────────────────► snapshot, backfill ─┐
//!                                                 ├─► table, types ─► events ─► capture ─► task ─► worker
//! binlog ─► transaction ─► stream ─► changes ─────┘
//! ```
//!
//! With `binlog_row_metadata=FULL`, the binlog describes each table where it changes it. Otherwise [`history`] does.

mod altered;
mod backfill;
mod binlog;
mod capture;
mod catalog;
mod changes;
mod charset;
mod column_ids;
mod config;
mod connection;
mod coverage;
mod ddl;
mod events;
mod gtid;
mod history;
mod input;
mod json;
mod offset;
mod retention;
mod rows;
mod schema_changes;
mod select;
mod server;
mod shape;
mod signals;
mod snapshot;
mod source_type;
mod statement;
mod stream;
mod table;
mod table_map;
mod task;
#[cfg(test)]
mod tests;
mod transaction;
mod types;
mod unlogged;
mod view;
mod wire;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Error, Result, SourceOffset,
    SourcePartition, Task, TaskContext, async_trait,
};

use crate::incremental::{Queue, Signal, signal_table};
use catalog::Catalog;
use config::Settings;
use connection::INITIAL_STATEMENTS;
use server::Server;

const INEXACT_MODE: &str = "inexact.copy.handling.mode";

pub const MYSQL: MySqlConnector = MySqlConnector { class: "io.debezium.connector.mysql.MySqlConnector", name: "mysql" };
pub const MARIADB: MySqlConnector =
    MySqlConnector { class: "io.debezium.connector.mariadb.MariaDbConnector", name: "mariadb" };

/// The two connectors differ in the names in their records. Each reads both servers.
#[derive(Clone, Copy)]
pub struct MySqlConnector {
    class: &'static str,
    name: &'static str,
}

#[async_trait]
impl Connector for MySqlConnector {
    fn description(&self) -> Description {
        // `also_reads` names the patterns of further keys, which have no definition of their own.
        Description::new(self.class, &[self.name], config::keys(*self)).also_reads(&config::other_keys())
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let checked = match Settings::load(*self, context).await {
            Ok(settings) => check_server(settings).await,
            Err(error) => return vec![error],
        };
        // A validation error must name a key. That is the one in the message, or else the most likely one.
        let key = |error: &Error| match wire::code(error) {
            _ if error.message.contains(INITIAL_STATEMENTS) => INITIAL_STATEMENTS,
            _ if error.message.contains(INEXACT_MODE) => INEXACT_MODE,
            // The server's error for denied access.
            Some(1045) => "database.password",
            _ => "database.hostname",
        };
        Vec::from_iter(checked.err().map(|error| ConfigError::new(key(&error), error)))
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        config::ineffective(config)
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
    fn check_offset(&self, config: &Config, given: &SourcePartition, offset: Option<&SourceOffset>) -> Result<()> {
        let (Some(offset), own) = (offset, partition(config)) else { return Ok(()) };
        // The schema history has a partition for each table. Its checksum detects edits when the task starts.
        if history::table_of(given, config).is_some() {
            return Ok(());
        } else if *given != own {
            return Err(Error::fatal(format!("the connector's only partition is {}", serde_json::Value::Object(own))));
        }
        // The offset must have a valid binlog position, and a valid queue of incremental snapshots.
        offset::Offset::read(offset).and(Queue::read(offset)).map(drop)
    }

    /// Sends a signal, such as the request for an incremental snapshot, to the task through the database.
    async fn signal(&self, context: &ConnectorContext, id: &str, kind: &str, data: &serde_json::Value) -> Result<()> {
        let signal = Signal { id: id.to_owned(), kind: kind.to_owned(), data: data.clone() };
        signals::send(&Server::inspect(Settings::load(*self, context).await?).await?, &signal).await
    }

    /// A signal table stores a signal until the task reads it. Without one, the sender waits for the task.
    fn signals_need_running_task(&self, config: &Config) -> bool {
        signal_table(config).is_none()
    }

    /// Two readers of the binlog with the same replica id displace each other. `initial_only` does not use the id.
    fn exclusive_resource(&self, config: &Config) -> Option<(&'static str, String)> {
        let host = config.text("database.hostname").to_lowercase();
        let port = config.count("database.port");
        let id = format!("the replica id {} at {host}:{port}", config.count("database.server.id"));
        (config.text("snapshot.mode") != "initial_only").then_some(("database.server.id", id))
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let server = Server::inspect(Settings::load(*self, &context.connector).await?).await?;
        Ok(Task::Source(Box::new(task::MySqlTask::start(server, context).await?)))
    }
}

/// The source partition of the connector's offset, as Debezium names it.
fn partition(config: &Config) -> SourcePartition {
    SourcePartition::from_iter([("server".to_owned(), config.text("topic.prefix").into())])
}

/// Finds what would make the task fail at its start. It changes nothing.
async fn check_server(settings: Settings) -> Result<()> {
    // `server` has the settings and the server's variables, and `tables` are those that the connector captures.
    let server = Server::inspect(settings).await?;
    let mut catalog = Catalog::connect(&server).await?;
    let tables = catalog.tables().await?;
    let mut cascading = Vec::new();
    // Only two checks of a table can fail the task. With `is_exact` (`inexact.copy.handling.mode` is not `warn`), it
    // rejects foreign keys whose CASCADE or SET NULL changes rows without binlog events. With `needs_history` (the
    // binlog lacks the names of columns), the task relies on the catalog, which must then show the members of ENUM and
    // SET columns exactly. It cannot show a character above U+FFFF.
    for name in tables.iter().filter(|_| server.settings.is_exact || server.needs_history()) {
        // A table that is missing or unreadable gets an empty definition, which passes both checks.
        let definition = catalog.describe(name).await?.unwrap_or_default();
        if server.misses_cascades(&definition.ddl) {
            cascading.push(name.to_string());
        }
        if server.needs_history() {
            shape::check_labels(&definition)?;
        }
    }
    if !cascading.is_empty() {
        // This fails with `is_exact`, and otherwise only warns.
        server.report_cascades(cascading.join(", "))?;
    }
    // This checks the server's version and binlog settings, and that the user can read the binlog.
    server.check(&mut catalog, &tables).await
}
