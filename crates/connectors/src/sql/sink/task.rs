//! The task of the SQL sink. It writes each batch in one transaction, and finds the rows that the database rejects.

use connect_api::{Error, ErrorKind, Result, SinkRecord, SinkTask, TaskContext, async_trait};

use super::change::Change;
use super::config::Settings;
use super::statement::{self, Operation};
use super::tables::Tables;
use crate::sql::connect;
use crate::sql::database::{Access, Database};
use crate::sql::dialect::Dialect;

/// The positions of invalid records in their batch, with the reasons.
type Rejected = Vec<(usize, Error)>;

pub(super) struct SqlSinkTask {
    context: TaskContext,
    settings: Settings,
    /// It is dropped after an error, which rolls its transaction back.
    session: Option<Session>,
    /// The deletes, truncations and messages that the configuration has skipped.
    skipped: usize,
}

struct Session {
    database: Box<dyn Database>,
    tables: Tables,
}

#[async_trait]
impl SinkTask for SqlSinkTask {
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        let mut session = match self.session.take() {
            Some(session) => session,
            None => {
                Session { database: connect(&self.context.connector, Access::Write).await?, tables: Tables::default() }
            }
        };
        let mut rejected = Rejected::new();
        let (operations, skipped) = session.prepare(records, &self.settings, &mut rejected).await?;
        let runs = statement::runs(&operations, &self.settings);
        session.write(&runs, self.settings.dialect, &mut rejected).await?;
        if !rejected.is_empty() {
            // Someone may have changed a column's type, so the next batch reads the tables again.
            session.tables = Tables::default();
        }
        // Without tolerance this fails, and the transaction must not commit rows that a restart writes again.
        rejected.sort_by_key(|(index, _)| *index);
        for (index, error) in rejected {
            self.context.host.reject(&records[index], error).await?;
        }
        session.run("COMMIT").await.map_err(|error| match error.kind {
            ErrorKind::Data => Error::failed(error),
            _ => error,
        })?;
        self.session = Some(session);
        if skipped > 0 {
            self.skipped += skipped;
            self.context.host.set_detail("skipped_events", self.skipped.into());
        }
        Ok(())
    }
}

impl SqlSinkTask {
    pub(super) fn new(context: TaskContext, settings: Settings) -> SqlSinkTask {
        SqlSinkTask { context, settings, session: None, skipped: 0 }
    }
}

impl Session {
    async fn run(&mut self, sql: &str) -> Result<()> {
        self.database.execute(sql, Vec::new()).await.map(drop)
    }

    /// Returns the operations, and the number of skipped records.
    async fn prepare(
        &mut self,
        records: &[SinkRecord],
        settings: &Settings,
        rejected: &mut Rejected,
    ) -> Result<(Vec<Operation>, usize)> {
        let (mut operations, mut skipped) = (Vec::with_capacity(records.len()), 0);
        for (index, record) in records.iter().enumerate() {
            let prepared = match Change::of(record, settings) {
                Ok(Some(change)) => {
                    let prepared = self.tables.prepare(&mut *self.database, &change, index, settings).await;
                    prepared.map_err(|error| error.context(format_args!("table {}", change.table)))
                }
                Ok(None) => {
                    skipped += 1;
                    continue;
                }
                Err(error) => Err(error),
            };
            match prepared {
                Err(error) if error.kind == ErrorKind::Data => rejected.push((index, error)),
                prepared => operations.extend(prepared?),
            }
        }
        Ok((operations, skipped))
    }

    /// Begins a transaction and applies all valid operations. It uses savepoints only after one has failed.
    async fn write(&mut self, runs: &[&[Operation]], dialect: Dialect, rejected: &mut Rejected) -> Result<()> {
        self.run(dialect.begin_write()).await?;
        match self.write_all(runs, dialect).await {
            Err(error) if error.kind == ErrorKind::Data => self.run("ROLLBACK").await?,
            outcome => return outcome,
        }
        self.run(dialect.begin_write()).await?;
        self.check_deferred_constraints(dialect).await?;
        let mut pending: Vec<&[Operation]> = runs.iter().rev().copied().collect();
        while let Some(run) = pending.pop() {
            self.run("SAVEPOINT attempt").await?;
            match statement::apply(&mut *self.database, run, dialect).await {
                Err(error) if error.kind == ErrorKind::Data => {
                    self.run("ROLLBACK TO SAVEPOINT attempt").await?;
                    match run {
                        [operation] => rejected.push((operation.index, error)),
                        _ => pending.extend([&run[run.len() / 2..], &run[..run.len() / 2]]),
                    }
                }
                outcome => outcome?,
            }
            self.run("RELEASE SAVEPOINT attempt").await?;
        }
        Ok(())
    }

    async fn write_all(&mut self, runs: &[&[Operation]], dialect: Dialect) -> Result<()> {
        for run in runs {
            statement::apply(&mut *self.database, run, dialect).await?;
        }
        self.check_deferred_constraints(dialect).await
    }

    /// Checks them now and after each further statement. A failed COMMIT would not tell which row is invalid.
    async fn check_deferred_constraints(&mut self, dialect: Dialect) -> Result<()> {
        if dialect == Dialect::Postgres { self.run("SET CONSTRAINTS ALL IMMEDIATE").await } else { Ok(()) }
    }
}
