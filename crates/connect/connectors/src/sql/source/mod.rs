//! The SQL source. It polls tables or one query, and stores the offsets of Confluent's JDBC source.

mod config;
mod decode;
mod identity;
mod microseconds;
mod open_writes;
mod query;
mod sample;
mod tables;
mod task;
mod watch;

use std::time::Duration;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, Error, Properties, Result,
    SourceOffset, SourcePartition, Task, TaskContext, async_trait,
};

use self::config::Settings;
use self::query::{Position, Query};
use super::database::{Access, TableName};
use super::{connect, connection_error};

/// A task's tables, as a JSON array of pairs of schema and name.
const TABLES_KEY: &str = "task.tables";
const SHORT_NAME: &str = "sql-source";

pub(crate) struct SqlSource;

#[async_trait]
impl Connector for SqlSource {
    fn description(&self) -> Description {
        let aliases = [SHORT_NAME, "io.aiven.connect.jdbc.JdbcSourceConnector"];
        // `also_reads` lists the keys that the connector reads without defining them, so that they get no warning.
        Description::new("io.confluent.connect.jdbc.JdbcSourceConnector", &aliases, config::keys())
            .also_reads(&config::other_keys())
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    fn unsupported(&self, config: &Config) -> Vec<ConfigError> {
        config::unsupported(config).into_iter().chain(super::unsupported_url(config)).collect()
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let errors = config::unsupported(&context.config);
        if errors.is_empty() { check(context).await.err().into_iter().collect() } else { errors }
    }

    /// Divides the tables among at most `max_tasks` tasks. Each entry has the keys that the worker adds to the
    /// connector's configuration for one task.
    async fn tasks(&self, context: &ConnectorContext, max_tasks: usize) -> Result<Vec<Properties>> {
        let settings = Settings::new(&context.config)?;
        if settings.query.is_some() {
            // A query is one task, which needs no keys of its own.
            return Ok(vec![Properties::new()]);
        }
        // These are the tables of the database that the configuration selects.
        let tables = tables::list(&mut *connect(context, Access::Read).await?, &settings).await?;
        // This fails if two tables would have the same topic.
        tables::check_topics(&tables, &settings)?;
        // Without tables there is still one task, which warns that none matches.
        let count = max_tasks.min(tables.len()).max(1);
        // Task number `first` gets the table at that index, and every `count`th one after it.
        let task = |first| {
            let own: Vec<_> =
                tables.iter().skip(first).step_by(count).map(|table| (&table.schema, &table.name)).collect();
            Properties::from([(TABLES_KEY.to_owned(), serde_json::json!(own).to_string())])
        };
        Ok((0..count).map(task).collect())
    }

    fn refresh_interval(&self, config: &Config) -> Option<Duration> {
        config.get("query").is_none().then(|| config.millis("table.poll.interval.ms"))
    }

    fn supports_exactly_once(&self, config: &Config) -> bool {
        // Only an incrementing column gives each row a position of its own, from which a restart continues exactly.
        config.text("mode").contains("incrementing")
    }

    fn check_offset(&self, _: &Config, partition: &SourcePartition, offset: Option<&SourceOffset>) -> Result<()> {
        // A removal needs no check, and neither does the offset that stores a table's identity.
        let Some(offset) = offset.filter(|_| !partition.contains_key(identity::PARTITION_KEY)) else { return Ok(()) };
        if !["table", "query"].iter().any(|key| partition.get(*key).is_some_and(serde_json::Value::is_string)) {
            return Err(Error::fatal(r#"the partition must be {"protocol":"1","table":NAME} or {"query":"query"}"#));
        }
        Position::parse(offset).map(drop)
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        config::ineffective(config)
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let settings = Settings::new(&context.connector.config)?;
        let tables = match settings.query {
            // `None` stands for the configured query.
            Some(_) => vec![None],
            None => {
                let pairs: Vec<(Option<String>, String)> =
                    serde_json::from_str(context.connector.config.text(TABLES_KEY)).map_err(Error::failed)?;
                pairs.into_iter().map(|(schema, name)| Some(TableName { schema, name })).collect()
            }
        };
        Ok(Task::Source(Box::new(task::start(context, settings, tables).await?)))
    }
}

/// Connects, and checks that the query or each table has the columns that the mode needs.
async fn check(context: &ConnectorContext) -> Result<(), ConfigError> {
    let settings = Settings::new(&context.config)?;
    let mut database = connect(context, Access::Read).await.map_err(connection_error)?;
    if settings.query.is_some() {
        let columns = query::columns_of_query(&mut *database, &settings).await;
        // The query has no table name, and is built only for its errors.
        return Query::new(None, columns.map_err(|error| ConfigError::new("query", error))?, &settings).map(drop);
    }
    let tables = tables::list(&mut *database, &settings).await.map_err(connection_error)?;
    tables::check_topics(&tables, &settings)?;
    for table in tables {
        // A table that has been dropped since the listing gives `None`.
        if let Some(columns) = database.table(&table).await.map_err(connection_error)? {
            // The query is built only for its errors.
            Query::new(Some(&table), columns, &settings)?;
        }
    }
    Ok(())
}
