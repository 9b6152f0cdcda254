//! The task of the SQL sink. It writes batches in transactions, and finds the rows that the database rejects.

use std::time::Duration;

use connect_api::{
    CommittedOffset, Error, ErrorKind, Result, SinkOffsets, SinkRecord, SinkTask, TaskContext, TopicPartition,
    async_trait,
};
use tokio::time::Instant;

use super::change::Change;
use super::config::{Action, Deletes, Settings};
use super::moves::{self, Moves};
use super::statement::{self, OldRow, Operation};
use super::tables::{Owners, Tables};
use crate::sql::connect;
use crate::sql::database::{Access, Database};
use crate::sql::dialect::Dialect;

/// How long the delete of a key update waits for its create while no records arrive.
const IDLE_MOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same while other partitions have records.
const MOVE_TIMEOUT: Duration = Duration::from_secs(60);

/// The positions of invalid records in their batch, with the reasons.
type Rejected = Vec<(usize, Error)>;

pub(super) struct SqlSinkTask {
    context: TaskContext,
    settings: Settings,
    /// It is dropped after an error, which rolls its transaction back.
    session: Option<Session>,
    /// The deletes, truncations and messages that the configuration has skipped.
    skipped: usize,
    owners: Owners,
    /// The deletes of key updates that have not been applied, with the times of their arrival.
    waiting: Vec<(SinkRecord, Instant)>,
    /// How far the transactions of an unfinished batch have come. A retry continues there.
    applied: SinkOffsets,
}

struct Session {
    database: Box<dyn Database>,
    tables: Tables,
}

#[async_trait]
impl SinkTask for SqlSinkTask {
    async fn open(&mut self, partitions: &[(TopicPartition, Option<CommittedOffset>)]) -> Result<()> {
        for (partition, committed) in partitions {
            if let Some(mark) = committed.as_ref().filter(|it| it.metadata == moves::IN_DOUBT) {
                self.warn_of_replay(partition, mark);
            }
        }
        Ok(())
    }

    async fn put(&mut self, batch: &[SinkRecord]) -> Result<()> {
        if !self.applied.is_empty() {
            self.context.host.commit(self.applied.clone()).await?;
        }
        let is_due =
            |it: &SinkRecord| self.applied.get(&it.origin.partition).is_none_or(|next| it.origin.offset >= next.offset);
        self.waiting.retain(|(record, _)| is_due(record));
        let due = batch.iter().filter(|record| is_due(record));
        let records: Vec<&SinkRecord> = self.waiting.iter().map(|(record, _)| record).chain(due).collect();
        if records.is_empty() {
            self.applied.clear();
            return Ok(());
        }
        let arrival = |index: usize| self.waiting.get(index).map_or_else(Instant::now, |(_, time)| *time);
        let can_wait =
            !batch.is_empty() && self.settings.deletes == Deletes::Apply && self.settings.action != Action::Insert;
        let mut moves = moves::find(&records);
        moves.waiting.retain(|index| can_wait && arrival(*index).elapsed() < MOVE_TIMEOUT);
        let mut session = match self.session.take() {
            Some(session) => session,
            None => {
                Session { database: connect(&self.context.connector, Access::Write).await?, tables: Tables::default() }
            }
        };
        let mut rejected = Rejected::new();
        let (operations, skipped) =
            session.prepare(&records, &moves, &self.settings, &mut self.owners, &mut rejected).await?;
        let (mut rest, mut start) = (&operations[..], 0);
        while start < records.len() {
            let (current, later) = rest.split_at(moves::transaction_length(rest));
            let end = later.first().map_or(records.len(), |next| next.index);
            let has_moves = current.first().is_some_and(moves::is_move);
            let runs = statement::runs(current, &self.settings);
            let unmatched = session.write(&runs, self.settings.dialect, &mut rejected).await?;
            if has_moves || self.settings.action != Action::Insert || self.settings.deletes == Deletes::Apply {
                // The rows are locked now, so this also stops a task that has lost its partitions.
                self.context.host.commit(moves.offsets(&records, start)).await?;
            }
            // Without tolerance this fails, and the transaction must not commit rows that a restart writes again.
            rejected.sort_by_key(|(index, _)| *index);
            for (index, error) in rejected.drain(..rejected.partition_point(|(index, _)| *index < end)) {
                // Someone may have changed a column's type, so the next batch reads the tables again.
                session.tables = Tables::default();
                self.context.host.reject(records[index], error).await?;
            }
            session.run("COMMIT").await.map_err(|error| match error.kind {
                ErrorKind::Data => Error::failed(error),
                _ => error,
            })?;
            let skipped: Vec<usize> = skipped.iter().copied().filter(|index| (start..end).contains(index)).collect();
            self.report(&records, current, &skipped, &unmatched);
            if !skipped.is_empty() {
                self.skipped += skipped.len();
                self.context.host.set_detail("skipped_events", self.skipped.into());
            }
            if has_moves || !later.is_empty() {
                self.applied.extend(moves.offsets(&records, end));
                self.context.host.commit(self.applied.clone()).await?;
            }
            (rest, start) = (later, end);
        }
        self.session = Some(session);
        self.waiting = moves.waiting.iter().map(|index| (records[*index].clone(), arrival(*index))).collect();
        self.applied.clear();
        Ok(())
    }

    async fn flush(&mut self, mut consumed: SinkOffsets) -> Result<SinkOffsets> {
        for (SinkRecord { origin, .. }, _) in self.waiting.iter().rev() {
            consumed.insert(origin.partition.clone(), CommittedOffset::new(origin.offset));
        }
        consumed.extend(self.applied.clone());
        Ok(consumed)
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.waiting.retain(|(record, _)| !partitions.contains(&record.origin.partition));
        self.applied.retain(|partition, _| !partitions.contains(partition));
        Ok(())
    }

    fn wake_after(&self) -> Option<Duration> {
        (!self.waiting.is_empty()).then_some(IDLE_MOVE_TIMEOUT)
    }
}

impl SqlSinkTask {
    pub(super) fn new(context: TaskContext, settings: Settings) -> SqlSinkTask {
        SqlSinkTask {
            context,
            settings,
            session: None,
            skipped: 0,
            owners: Owners::default(),
            waiting: Vec::new(),
            applied: SinkOffsets::new(),
        }
    }

    fn warn_of_replay(&self, partition: &TopicPartition, mark: &CommittedOffset) {
        let message = format!(
            "the key updates in the batch from offset {} may be applied twice, which can give a row another row's \
             TOAST value; compare these rows with the source, and set REPLICA IDENTITY FULL there",
            mark.offset
        );
        self.settings.warnings.copy_differs(
            &format!("{}-{} (replayed)", partition.topic, partition.partition),
            None,
            message,
        );
    }

    /// Reports the records of a committed batch that changed nothing, or whose rows lack a value.
    fn report(&self, records: &[&SinkRecord], operations: &[Operation], skipped: &[usize], unmatched: &[usize]) {
        let Self { context, settings, .. } = self;
        for record in skipped.iter().map(|index| records[*index]) {
            // Such a tombstone only repeats the delete event before it.
            if !(record.record.value.value.is_null() && settings.deletes == Deletes::Apply) {
                context.host.skip(record, "it is a message, or `delete.enabled` or `truncate.enabled` is false");
            }
        }
        for operation in operations {
            let (record, is_unmatched) = (records[operation.index], unmatched.binary_search(&operation.index).is_ok());
            if is_unmatched && operation.action == Action::Update {
                context.host.skip(record, "no row has its key, and `insert.mode` is `update`");
            } else if is_unmatched || operation.action == Action::Insert && !operation.is_complete {
                let (TopicPartition { topic, partition, .. }, offset) =
                    (&record.origin.partition, record.origin.offset);
                let message = format_args!(
                    "the row of {topic}-{partition} at offset {offset} was inserted without an unchanged TOAST value; \
                     set REPLICA IDENTITY FULL on the source table"
                );
                settings.warnings.copy_differs(&format!("{} (incomplete)", operation.table.quoted_name), None, message);
            }
        }
    }
}

/// Replaces the `deletes` of a key update by the old key in its create, which then moves the row.
fn join_move(create: &mut Operation, deletes: &[usize], earlier: &mut Vec<Operation>) {
    create.old_row = OldRow::Unknown;
    for index in deletes {
        let Ok(position) = earlier.binary_search_by_key(index, |operation| operation.index) else { continue };
        let delete = &earlier[position];
        if delete.action == Action::Delete
            && delete.table.quoted_name == create.table.quoted_name
            && delete.names() == create.names()[..create.key_count]
        {
            create.old_row = OldRow::Key(earlier.remove(position).parameters);
        }
    }
}

impl Session {
    async fn run(&mut self, sql: &str) -> Result<()> {
        self.database.execute(sql, Vec::new()).await.map(drop)
    }

    /// Returns the operations, and the positions of skipped records.
    async fn prepare(
        &mut self,
        records: &[&SinkRecord],
        moves: &Moves,
        settings: &Settings,
        owners: &mut Owners,
        rejected: &mut Rejected,
    ) -> Result<(Vec<Operation>, Vec<usize>)> {
        let (mut operations, mut skipped) = (Vec::with_capacity(records.len()), Vec::new());
        for (index, record) in
            records.iter().enumerate().filter(|(index, _)| moves.waiting.binary_search(index).is_err())
        {
            let prepared = match Change::of(record, settings) {
                Ok(Some(change)) if let Err(error) = owners.check(&record.record.topic, &change.table, settings) => {
                    Err(error)
                }
                Ok(Some(change)) => {
                    let prepared = self.tables.prepare(&mut *self.database, &change, index, settings).await;
                    prepared.map_err(|error| error.context(format_args!("table {}", change.table)))
                }
                Ok(None) => {
                    skipped.push(index);
                    continue;
                }
                Err(error) => Err(error),
            };
            match prepared {
                Err(error) if error.kind == ErrorKind::Data => rejected.push((index, error)),
                Ok(Some(mut create)) if matches!(create.action, Action::Patch | Action::Update) => {
                    if let Some(deletes) = moves.deletes.get(&index) {
                        join_move(&mut create, deletes, &mut operations);
                    } else if create.action == Action::Update && create.columns.len() == create.key_count {
                        // It changes neither the key nor another column.
                        continue;
                    }
                    operations.push(create);
                }
                prepared => operations.extend(prepared?),
            }
        }
        Ok((operations, skipped))
    }

    /// Begins a transaction and applies all valid operations. It uses savepoints only after one has failed.
    /// Returns the positions of the records that found no row to update.
    async fn write(&mut self, runs: &[&[Operation]], dialect: Dialect, rejected: &mut Rejected) -> Result<Vec<usize>> {
        self.run(dialect.begin_write()).await?;
        match self.write_all(runs, dialect).await {
            Err(error) if error.kind == ErrorKind::Data => self.run("ROLLBACK").await?,
            outcome => return outcome,
        }
        self.run(dialect.begin_write()).await?;
        self.check_deferred_constraints(dialect).await?;
        let mut pending: Vec<&[Operation]> = runs.iter().rev().copied().collect();
        let mut unmatched = Vec::new();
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
                Ok(false) => unmatched.push(run[0].index),
                outcome => _ = outcome?,
            }
            self.run("RELEASE SAVEPOINT attempt").await?;
        }
        Ok(unmatched)
    }

    async fn write_all(&mut self, runs: &[&[Operation]], dialect: Dialect) -> Result<Vec<usize>> {
        let mut unmatched = Vec::new();
        for run in runs {
            if !statement::apply(&mut *self.database, run, dialect).await? {
                unmatched.push(run[0].index);
            }
        }
        self.check_deferred_constraints(dialect).await.map(|()| unmatched)
    }

    /// Checks them now and after each further statement. A failed COMMIT would not tell which row is invalid.
    async fn check_deferred_constraints(&mut self, dialect: Dialect) -> Result<()> {
        if dialect == Dialect::Postgres { self.run("SET CONSTRAINTS ALL IMMEDIATE").await } else { Ok(()) }
    }
}
