//! The SQL source and sink against PostgreSQL, MariaDB and SQLite.

mod created;
mod exact;
mod fidelity;
mod partitions;
mod replay;
mod sink;
mod source;
mod target;

use std::sync::Arc;

use connect_api::testing::TestHost;
use connect_api::{Result, Task};
use mysql_async::prelude::Queryable;
use rusqlite::types::ValueRef;

use crate::servers::{mariadb, postgres};
use crate::sinks;

/// An empty database of any kind. Its SQL quotes names with `"`.
enum Database {
    Postgres(postgres::Database),
    MariaDb(mariadb::Database),
    Sqlite(rusqlite::Connection, tempfile::TempDir),
}

impl Database {
    async fn postgres() -> Option<Database> {
        postgres::Database::create().await.map(Database::Postgres)
    }

    async fn mariadb() -> Option<Database> {
        mariadb::Database::create().await.map(Database::MariaDb)
    }

    fn sqlite() -> Database {
        let directory = tempfile::tempdir().unwrap();
        let connection = rusqlite::Connection::open(directory.path().join("test.db")).unwrap();
        connection.execute_batch("PRAGMA journal_mode = WAL").unwrap();
        Database::Sqlite(connection, directory)
    }

    async fn each() -> Vec<Database> {
        [Database::postgres().await, Database::mariadb().await, Some(Database::sqlite())]
            .into_iter()
            .flatten()
            .collect()
    }

    fn url(&self) -> String {
        match self {
            Database::Postgres(postgres::Database { port, name, .. }) => {
                format!(
                    "jdbc:postgresql://127.0.0.1:{port}/{name}?user={}&password={}",
                    postgres::USER,
                    postgres::PASSWORD
                )
            }
            Database::MariaDb(database) => database.url.clone(),
            Database::Sqlite(_, directory) => format!("jdbc:sqlite:{}/test.db", directory.path().display()),
        }
    }

    async fn start(&self, host: &Arc<TestHost>, name: &str, own: &[(&str, &str)]) -> Result<Task> {
        sinks::start(host, name, &[&[("connection.url", &*self.url()), ("poll.interval.ms", "20")], own].concat()).await
    }

    async fn execute(&mut self, sql: &str) {
        match self {
            Database::Postgres(database) => database.execute(sql).await,
            Database::MariaDb(database) => {
                let mut results = database.connection.query_iter(sql).await.unwrap();
                while !results.is_empty() {
                    results.collect::<mysql_async::Row>().await.unwrap();
                }
            }
            Database::Sqlite(connection, _) => connection.execute_batch(sql).unwrap(),
        }
    }

    /// Columns are joined by `|`, and null is empty.
    async fn rows(&mut self, sql: &str) -> Vec<String> {
        match self {
            Database::Postgres(database) => database.rows(sql).await,
            Database::MariaDb(database) => {
                let cell = |value| mysql_async::from_value::<Option<String>>(value).unwrap_or_default();
                let text = |row: mysql_async::Row| row.unwrap().into_iter().map(cell).collect::<Vec<_>>().join("|");
                database.connection.query_map(sql, text).await.unwrap()
            }
            Database::Sqlite(connection, _) => {
                let mut statement = connection.prepare(sql).unwrap();
                let width = statement.column_count();
                let cell = |value: ValueRef<'_>| match value {
                    ValueRef::Null => String::new(),
                    ValueRef::Integer(number) => number.to_string(),
                    ValueRef::Real(number) => number.to_string(),
                    ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                };
                let text = |row: &rusqlite::Row<'_>| {
                    Ok((0..width).map(|index| cell(row.get_ref_unwrap(index))).collect::<Vec<_>>().join("|"))
                };
                statement.query_map([], text).unwrap().map(Result::unwrap).collect()
            }
        }
    }

    /// Ends the connections of connectors, and waits until they are gone.
    async fn disconnect_others(&mut self) {
        let (others, kill) = match self {
            Database::Postgres(_) => (
                "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'Vltava'",
                "SELECT pg_terminate_backend(ID, 60000)",
            ),
            _ => (
                "SELECT id FROM information_schema.processlist WHERE db = database() AND id <> connection_id()",
                "KILL ID",
            ),
        };
        for id in self.rows(others).await {
            match self {
                // The connection of the validation may have ended by itself.
                Database::MariaDb(database) => _ = database.connection.query_drop(kill.replace("ID", &id)).await,
                _ => self.execute(&kill.replace("ID", &id)).await,
            }
        }
    }
}
