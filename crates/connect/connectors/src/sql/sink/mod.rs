//! The SQL sink.
//!
//! A record becomes a [`change`] with named fields. [`tables`] finds or creates their columns, and [`convert`] makes
//! parameters for the columns' types. [`task`] runs the [`statement`]s of a batch in one transaction of its
//! [`session`], or in several if it has [`moves`].
//!
//! Partitions do not keep the source's order between rows. [`conflicts`] and [`truncates`] restore it where it matters.
//! After a migration of a captured table, [`evolve`] and [`retype`] alter its copy, and [`reads`] and [`sweep`]
//! remove the stale rows.

mod bits;
pub(crate) mod change;
mod config;
mod conflicts;
mod convert;
mod evolve;
mod identity;
mod key_types;
mod literals;
mod moves;
mod reads;
mod retype;
mod reuse;
mod session;
mod statement;
mod sweep;
mod tables;
mod task;
mod truncates;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Result, Task, TaskContext,
    async_trait,
};

use self::config::Settings;
use super::address::{Address, URL_KEY};
use super::database::Access;
use super::dialect::Dialect;
use super::{connect, connection_error};

const SHORT_NAME: &str = "sql-sink";
const DEBEZIUM_CLASS: &str = "io.debezium.connector.jdbc.JdbcSinkConnector";

pub(crate) struct SqlSink;

#[async_trait]
impl Connector for SqlSink {
    fn description(&self) -> Description {
        let aliases = [SHORT_NAME, "io.aiven.connect.jdbc.JdbcSinkConnector", DEBEZIUM_CLASS];
        Description::new("io.confluent.connect.jdbc.JdbcSinkConnector", &aliases, config::keys())
            .also_reads(&config::other_keys())
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Sink
    }

    fn unsupported(&self, config: &Config) -> Vec<ConfigError> {
        config::unsupported(config).into_iter().chain(super::unsupported_url(config)).collect()
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let errors = config::unsupported(&context.config);
        if errors.is_empty() { check(context).await.err().into_iter().collect() } else { errors }
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        config::ineffective(config)
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let settings = Settings::new(&context.connector.config)?;
        Ok(Task::Sink(Box::new(task::SqlSinkTask::new(context, settings))))
    }
}

/// Checks the settings, and that the sink can connect to the database or may use its file.
async fn check(context: &ConnectorContext) -> Result<(), ConfigError> {
    match Settings::new(&context.config)?.dialect {
        // Opening the file would create it.
        Dialect::Sqlite => context.files.resolve(URL_KEY, &Address::parse(&context.config)?.database).map(drop),
        _ => connect(context, Access::Write).await.map(drop).map_err(connection_error),
    }
}
