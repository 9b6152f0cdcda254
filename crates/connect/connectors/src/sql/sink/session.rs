//! The SQL sink's connection. It turns records into operations, and finds those that the database rejects.
//!
//! Change capture sends an update of a row's key as a delete and a create. If the create lacks TOAST values (large
//! values that PostgreSQL omits unless they have changed), the sink *moves* the row instead: it updates the key. A
//! *patch* is an upsert that lacks some columns. In a *new read*, change capture sends all rows of a table again, to
//! repair its copies.

use std::collections::HashSet;
use std::sync::Arc;

use connect_api::read::Part;
use connect_api::{ConnectorContext, Error, ErrorKind, Result, SinkRecord, TaskHost};

use super::change::{Change, NO_KEY, awaits_key, is_captured, is_uniform};
use super::config::{Action, Settings};
use super::conflicts::Conflicts;
use super::moves::{Moves, has_similar_keys, is_move};
use super::reads::Sides;
use super::statement::{self, OldRow, Operation};
use super::tables::{Owners, Tables};
use crate::sql::connect;
use crate::sql::database::{Access, Database, all_rows};
use crate::sql::dialect::{Dialect, Violation};

/// The positions of invalid records in their batch, with the reasons.
pub(super) type Rejected = Vec<(usize, Error)>;

/// What a task knows about its topics. It outlasts the sessions.
#[derive(Default)]
pub(super) struct Topics {
    owners: Owners,
    /// The topics of which the connector has written records.
    pub written: HashSet<Arc<str>>,
    /// The topics with a committed offset that the sink has not marked as its own, so that it may have skipped records.
    pub moved: HashSet<Arc<str>>,
}

pub(super) struct Session {
    pub database: Box<dyn Database>,
    pub tables: Tables,
    /// The side tables, in which the sink notes the rows of a new read.
    pub sides: Sides,
}

/// Whether the topic has lost its oldest records, as to retention. A retry would find the table, and no longer check
/// this. So a failed check counts as a loss.
async fn is_trimmed(host: &dyn TaskHost, topic: &str) -> bool {
    host.is_trimmed(topic).await.unwrap_or(true)
}

/// Reports a new table that lacks earlier records.
fn report_created(change: &Change<'_>, message: impl std::fmt::Display, settings: &Settings) {
    let key = format!("{} (created)", change.table);
    // The end of a read that is due or running ends this difference, or reports why it cannot.
    match change.part {
        None | Some(Part::Reported) => settings.warnings.stop_at_difference(&key, message),
        Some(_) => settings.warnings.copy_differs(&key, None, message),
    }
}

/// Replaces the `deletes` of a key update by the old key in its create, which then moves the row.
/// `deletes` has positions in the batch, and `earlier` the operations so far, from which the joined deletes are
/// removed.
fn join_move(create: &mut Operation, deletes: &[usize], earlier: &mut Vec<Operation>) {
    // The old row stays unknown unless one of the deletes is for the same table and key columns.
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

/// Decides about an operation that the database has rejected: it waits, its record is invalid, or the task fails.
fn judge(
    operation: &Operation,
    record: &SinkRecord,
    error: Error,
    conflicts: &mut Conflicts,
    rejected: &mut Rejected,
) -> Result<()> {
    // The offset of the change that already waits for this row, if any.
    let waiting = conflicts.of(operation).map(|conflict| conflict.record.origin.offset);
    // The three databases name the column in these three forms.
    let is_omitted_column = |(position, name): (usize, &str)| {
        !operation.columns.contains(&position)
            && (error.message.contains(&format!("'{name}'"))
                || error.message.contains(&format!("column \"{name}\""))
                || error.message.ends_with(&format!(".{name}")))
    };
    match Violation::of(&error) {
        _ if operation.action == Action::Truncate => return Err(Error::failed(error)),
        // A captured change was valid in its source, so the other row's change may still arrive from another partition.
        Some(Violation::Unique | Violation::ForeignKey)
            if operation.action != Action::Insert && (waiting.is_some() || is_captured(&record.record)) =>
        {
            if is_move(operation) {
                let remedy = "remove this constraint from the copy, or set REPLICA IDENTITY FULL on the source table";
                return Err(Error::failed(format!("{error}; a key update cannot wait for the other row, so {remedy}")));
            }
            conflicts.hold(operation, record, error);
            return Ok(());
        }
        // All further records have the same fields, and would fail too. So the table is at fault, and not the record.
        Some(Violation::NotNull)
            if operation.is_complete
                && is_uniform(&record.record)
                && operation.table.columns.iter().map(|column| &*column.name).enumerate().any(is_omitted_column) =>
        {
            let remedy = "the records lack this column, so give it a default or allow NULL";
            return Err(Error::failed(format!("{error}; {remedy}")));
        }
        // The waiting change itself has turned out to be invalid, so it stops waiting.
        _ if waiting == Some(record.origin.offset) => conflicts.resolve(std::slice::from_ref(operation)),
        _ => {}
    }
    rejected.push((operation.index, error));
    Ok(())
}

impl Session {
    pub(super) async fn open(context: &ConnectorContext) -> Result<Session> {
        Ok(Session {
            database: connect(context, Access::Write).await?,
            tables: Tables::default(),
            sides: Sides::default(),
        })
    }

    pub(super) async fn run(&mut self, sql: &str) -> Result<()> {
        self.database.execute(sql, Vec::new()).await.map(drop)
    }

    /// Commits the transaction. A data error cannot be attributed to a record here, so it fails the task.
    pub(super) async fn commit(&mut self) -> Result<()> {
        self.run("COMMIT").await.map_err(|error| match error.kind {
            ErrorKind::Data => Error::failed(error),
            _ => error,
        })
    }

    /// Turns the records into operations, and creates or alters their tables. Invalid records go to `rejected`.
    /// Returns the operations, and the positions of skipped records. Any error that is not a record's fault fails the
    /// call.
    ///
    /// `moves` describes the key updates by positions in `records`. `moves.deletes` maps each create to its deletes,
    /// and `moves.waiting` lists the deletes whose create has not arrived yet.
    pub(super) async fn prepare(
        &mut self,
        records: &[&SinkRecord],
        moves: &Moves,
        settings: &Settings,
        host: &dyn TaskHost,
        topics: &mut Topics,
        rejected: &mut Rejected,
    ) -> Result<(Vec<Operation>, Vec<usize>)> {
        let mut operations = Vec::with_capacity(records.len());
        let mut skipped = Vec::new();

        // The deletes that wait for their create are left for a later batch.
        for (index, record) in
            records.iter().enumerate().filter(|(index, _)| moves.waiting.binary_search(index).is_err())
        {
            // The create of a key update has an empty list of deletes if those are in another partition, so they may
            // arrive after it. If the keys differ only in case or spaces (`has_similar_keys`), MySQL may treat them as
            // equal, and the delete of the old key then removes the new row.
            if settings.dialect == Dialect::MySql
                && !moves.deletes.is_empty()
                && moves.deletes.get(&index).is_some_and(Vec::is_empty)
                && has_similar_keys(&record.record)
            {
                let message = "a key changed only in case or spaces, and its delete is in another partition. Unless the \
                    copy's key has a binary collation, that can delete the row; take a snapshot of the source";
                // The worker shows this warning until a user dismisses it. A new read of the source table could clear
                // it too, but `None` names no such table.
                settings.warnings.copy_differs(
                    &format!("{} (key update)", record.origin.partition.topic),
                    None,
                    message,
                );
            }

            let prepared = match Change::of(record, settings) {
                // Two topics must not share a table whose name is derived from the topic, so this fails for the second
                // one. It takes the topic after the transforms, whereas `record.origin` has the consumed one.
                Ok(Some(change))
                    if let Err(error) = topics.owners.check(&record.record.topic, &change.table, settings) =>
                {
                    Err(error)
                }
                Ok(Some(change)) => {
                    let prepared = self.tables.prepare(&mut *self.database, &change, index, settings).await;
                    let topic = &record.origin.partition.topic;
                    // `has_created` is set if the call above has created the table. Such a table lacks the topic's
                    // earlier records if all of those belonged in it (`is_only_table`). The sink may have written them
                    // to a table that was dropped since, or retention may have deleted them. The latter is reported
                    // only for records of change capture (`is_captured`) whose table a new read would replace
                    // (`is_mirrored`).
                    let is_new = std::mem::take(&mut self.tables.has_created)
                        && settings.naming.is_only_table(record, &change.table);
                    if is_new && topics.written.contains(topic) {
                        let message = format_args!(
                            "the table was missing and has been created, so it lacks the records before offset {} of {}; \
                             reset the sink's offsets, or take a snapshot of its source",
                            record.origin.offset, record.origin.partition
                        );
                        report_created(&change, message, settings);
                    } else if is_new
                        && change.is_mirrored
                        && is_captured(change.record)
                        && is_trimmed(host, topic).await
                    {
                        let message = format_args!(
                            "the oldest records of {topic} may have been deleted before the sink created this table, so it may lack \
                             rows; run `vltava connect snapshot CONNECTOR TABLE --replace --wait` for its source"
                        );
                        report_created(&change, message, settings);
                    }
                    prepared.map_err(|error| error.context(format_args!("table {}", change.table)))
                }
                // The configuration says to skip records of this kind.
                Ok(None) => {
                    skipped.push(index);
                    continue;
                }
                // The record has no key, but its source repairs its copies with a new read once the source table gets
                // one. A table often gets its key after its first rows, so the record is skipped instead of rejected.
                Err(_) if awaits_key(record, settings) => {
                    let message = format_args!("the sink has skipped rows, because {NO_KEY}");
                    settings.warnings.copy_differs(
                        &format!("{} (no key)", record.origin.partition.topic),
                        None,
                        message,
                    );
                    skipped.push(index);
                    continue;
                }
                Err(error) => Err(error),
            };

            match prepared {
                Err(error) if error.kind == ErrorKind::Data => rejected.push((index, error)),
                // Only a patch or an update needs the old row's values, so only these become moves.
                Ok(Some(mut create)) if matches!(create.action, Action::Patch | Action::Update) => {
                    if let Some(deletes) = moves.deletes.get(&index) {
                        join_move(&mut create, deletes, &mut operations);
                    } else if create.action == Action::Update && create.columns.len() == create.key_count {
                        // It changes neither the key nor another column, so nothing is lost and it is not in `skipped`.
                        continue;
                    }
                    operations.push(create);
                }
                // `None` means that there is nothing to do, as for a delete from a table that does not exist yet.
                prepared => operations.extend(prepared?),
            }
        }
        Ok((operations, skipped))
    }

    /// Begins a transaction and applies all valid operations. It uses savepoints only after one has failed.
    /// Returns the positions of the records that found no row to update.
    /// The transaction stays open. Operations that conflict with another row go to `conflicts`, and invalid ones to
    /// `rejected`.
    pub(super) async fn write(
        &mut self,
        operations: &[Operation],
        records: &[&SinkRecord],
        settings: &Settings,
        conflicts: &mut Conflicts,
        rejected: &mut Rejected,
    ) -> Result<Vec<usize>> {
        // A run is a group of operations that one statement applies.
        let runs = statement::runs(operations, settings);
        let dialect = settings.dialect;
        // An operation that lacks TOAST values must get them from its row's waiting change, which only the second pass
        // does.
        let needs_values = |conflicts: &Conflicts, run: &[Operation]| {
            !conflicts.is_empty()
                && run.iter().any(|operation| !operation.is_complete && conflicts.of(operation).is_some())
        };

        // After a success, `resolve` drops the waiting changes that the operations have replaced.
        if !needs_values(conflicts, operations) {
            self.run(dialect.begin_write()).await?;
            match self.write_all(&runs, dialect).await {
                Err(error) if error.kind == ErrorKind::Data => self.run("ROLLBACK").await?,
                outcome => return outcome.inspect(|_| conflicts.resolve(operations)),
            }
        }

        // The second pass halves each failed run until it has found the operations at fault. `pending` is a stack.
        self.run(dialect.begin_write()).await?;
        self.check_deferred_constraints(dialect).await?;
        let mut pending: Vec<&[Operation]> = runs.iter().rev().copied().collect();
        let mut unmatched = Vec::new();

        while let Some(original) = pending.pop() {
            // `complete` adds the TOAST values of the row's waiting change, if there is one. Only updates and patches
            // can lack values, and each of them is a run of its own.
            let completed = conflicts.complete(&original[0]);
            let run = completed.as_ref().map_or(original, std::slice::from_ref);
            self.run("SAVEPOINT attempt").await?;
            match statement::apply(&mut *self.database, run, dialect).await {
                Err(error) if error.kind == ErrorKind::Data => {
                    self.run("ROLLBACK TO SAVEPOINT attempt").await?;
                    match run {
                        [operation] => judge(operation, records[operation.index], error, conflicts, rejected)?,
                        _ => pending.extend([&original[run.len() / 2..], &original[..run.len() / 2]]),
                    }
                }
                outcome => {
                    // `apply` returns false if it has found no row. A patch then inserts the row, which is right if it
                    // has all values.
                    let has_all_values = run[0].action == Action::Patch && run[0].is_complete;
                    if !outcome? && !has_all_values {
                        unmatched.push(run[0].index);
                    }
                    conflicts.resolve(run);
                }
            }
            self.run("RELEASE SAVEPOINT attempt").await?;
        }
        Ok(unmatched)
    }

    /// Begins a transaction and deletes outdated rows, except where a foreign key could pass that on to other tables.
    pub(super) async fn vacate(&mut self, mut deletes: Vec<Operation>, settings: &Settings) -> Result<()> {
        let dialect = settings.dialect;
        // For PostgreSQL and SQLite, the query lists the tables that a foreign key refers to, whose deletes are
        // dropped. MySQL turns its foreign keys off instead, and returns no rows.
        let protect_references = match dialect {
            Dialect::Postgres => {
                "SELECT relname FROM pg_catalog.pg_constraint JOIN pg_catalog.pg_class c ON c.oid = confrelid"
            }
            Dialect::Sqlite => {
                "SELECT a.name FROM sqlite_master a, sqlite_master b WHERE b.sql LIKE '%REFERENCES%' || a.name || '%'"
            }
            Dialect::MySql => "SET foreign_key_checks = 0",
        };
        for row in all_rows(&mut *self.database, protect_references).await? {
            deletes.retain(|delete| !row.iter().any(|name| name.to_string().eq_ignore_ascii_case(&delete.table.name)));
        }
        self.run(dialect.begin_write()).await?;
        let deleted = self.write_all(&statement::runs(&deletes, settings), dialect).await;
        // These deletes are the sink's own, so no record can be rejected for their errors.
        deleted.map_err(|error| if error.kind == ErrorKind::Data { Error::failed(error) } else { error })?;
        if dialect == Dialect::MySql { self.run("SET foreign_key_checks = DEFAULT").await } else { Ok(()) }
    }

    /// Applies all runs, and stops at the first error. Returns the positions of the records that found no row to
    /// update.
    async fn write_all(&mut self, runs: &[&[Operation]], dialect: Dialect) -> Result<Vec<usize>> {
        let mut unmatched = Vec::new();
        for run in runs {
            if !statement::apply(&mut *self.database, run, dialect).await? {
                unmatched.push(run[0].index);
            }
        }
        self.check_deferred_constraints(dialect).await.map(|()| unmatched)
    }

    /// Makes PostgreSQL check deferred constraints now and after each further statement. A failed COMMIT would not tell
    /// which row is invalid.
    async fn check_deferred_constraints(&mut self, dialect: Dialect) -> Result<()> {
        if dialect == Dialect::Postgres { self.run("SET CONSTRAINTS ALL IMMEDIATE").await } else { Ok(()) }
    }
}
