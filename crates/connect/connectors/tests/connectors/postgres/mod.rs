//! PostgreSQL change capture.

mod changes;
mod coverage;
mod defaults;
mod exactness;
mod incremental;
mod repairs;
mod resume;
mod setup;
mod types;

use std::sync::Arc;
use std::time::Duration;

use connect_api::testing::TestHost;
use connect_api::{
    Config, Connector, ConnectorContext, Error, Record, Result, SourceBatch, SourceTask, Task, TaskContext, Value,
};

use crate::servers::postgres::{Database, PASSWORD, USER};

const TIMEOUT: Duration = testkit::DEADLINE;

/// A database, and a connector whose offsets survive restarts of its task.
struct Fixture {
    db: Database,
    host: Arc<TestHost>,
    config: Vec<(String, String)>,
    task: Option<Box<dyn SourceTask>>,
}

fn connector() -> Arc<dyn Connector> {
    let is_postgres = |connector: &Arc<dyn Connector>| connector.description().aliases.contains(&"postgres".to_owned());
    vltava_connectors::all().into_iter().find(is_postgres).unwrap()
}

impl Fixture {
    async fn new(sql: &str, config: &[(&str, &str)]) -> Option<Fixture> {
        let db = Database::create().await?;
        db.execute(sql).await;
        let (port, name) = (db.port.to_string(), db.name.clone());
        let mut fixture = Fixture { db, host: Arc::default(), config: Vec::new(), task: None };
        fixture.set(&[
            ("database.hostname", "127.0.0.1"),
            ("database.port", &port),
            ("database.user", USER),
            ("database.password", PASSWORD),
            ("database.dbname", &name),
            ("slot.name", &name),
            ("topic.prefix", "p"),
        ]);
        fixture.set(config);
        Some(fixture)
    }

    fn set(&mut self, config: &[(&str, &str)]) {
        self.config.extend(config.iter().map(|(key, value)| (key.to_string(), value.to_string())));
    }

    /// Drops the task as a crash would, and starts another.
    async fn start(&mut self) -> Result<()> {
        self.task = None;
        let config: Vec<(&str, &str)> = self.config.iter().map(|(key, value)| (&**key, &**value)).collect();
        self.adopt(self.host.start(&*connector(), &config).await?);
        Ok(())
    }

    async fn start_with(&mut self, change: impl FnOnce(&mut TaskContext)) {
        let config = Config::parse(&connector().description().keys, &self.config.iter().cloned().collect()).unwrap();
        let mut context =
            TaskContext::new(ConnectorContext::new("trial", config, self.host.clone()), 0, self.host.clone());
        change(&mut context);
        self.adopt(connector().start(context).await.unwrap());
    }

    fn adopt(&mut self, task: Task) {
        let Task::Source(task) = task else { panic!("not a source") };
        self.task = Some(task);
    }

    /// Starts a task on a database without rows, and waits until its slot exists.
    async fn stream(&mut self) {
        self.start().await.unwrap();
        assert_eq!(self.next().await.len(), 0);
    }

    async fn poll(&mut self) -> Result<SourceBatch> {
        tokio::time::timeout(TIMEOUT, self.task.as_mut().unwrap().poll()).await.expect("no batch")
    }

    /// The records of the next batch, whose offsets it stores.
    async fn next(&mut self) -> Vec<Record> {
        let batch = self.poll().await.unwrap();
        self.host.store(&batch);
        self.task.as_mut().unwrap().stored(batch.ticket.unwrap()).await.unwrap();
        batch.records
    }

    /// Whole batches with at least `count` records.
    async fn take(&mut self, count: usize) -> Vec<Record> {
        let mut records = Vec::new();
        let collect = async {
            while records.len() < count {
                records.extend(self.next().await);
            }
        };
        tokio::time::timeout(TIMEOUT, collect).await.expect("too few records");
        records
    }

    /// The records up to now. A message marks the end, so that missing and extra records both show.
    async fn drain(&mut self) -> Vec<Record> {
        let mut records = Vec::new();
        self.db.execute("SELECT pg_logical_emit_message(false, 'end', ''), txid_current()").await;
        loop {
            records.extend(self.take(1).await);
            if let Some(end) =
                records.iter().position(|record| *record.topic == *"p.message" && at(record, "message.prefix") == "end")
            {
                records.remove(end);
                return records;
            }
        }
    }

    async fn failure(&mut self) -> Error {
        loop {
            if let Err(error) = self.poll().await {
                return error;
            }
        }
    }

    async fn slot(&self, column: &str) -> String {
        let sql = format!("SELECT {column} FROM pg_replication_slots WHERE database = current_database()");
        self.db.rows(&sql).await.concat()
    }

    /// Waits until the database has only the slot `name`, or none if it is empty. The server drops a snapshot's
    /// temporary slot only when it notices the closed connection.
    async fn await_only_slot(&self, name: &str) {
        let names = async || self.slot("slot_name").await;
        testkit::wait_until("the other slots are dropped", names, |names: &String| names == name).await;
    }

    /// Drops the task, and waits until the server has noticed.
    async fn crash(&mut self) {
        self.task = None;
        while self.slot("active").await.contains('t') {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

fn field<'a>(record: &'a Record, path: &str) -> &'a Value {
    path.split('.').try_fold(&record.value.value, |value, name| value.get(name)).unwrap_or(&Value::Null)
}

/// A field of the value as Java prints it.
fn at(record: &Record, path: &str) -> String {
    field(record, path).to_string()
}

/// One line for each record: operation, key, before and after.
fn lines(records: &[Record]) -> Vec<String> {
    let line = |record: &Record| match &record.value.schema {
        Some(_) => {
            format!("{} {} {} {}", at(record, "op"), record.key.value, at(record, "before"), at(record, "after"))
        }
        None => format!("tombstone {}", record.key.value),
    };
    records.iter().map(|record| line(record).replace("Struct", "")).collect()
}
