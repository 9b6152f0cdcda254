//! Finds the columns for a change's fields, and binds the fields to them. [`ddl`] creates missing tables and columns.
//!
//! After a migration, change capture sends all rows of a table again in a new read. `Change::part` is the mark with
//! which a record announces such a read or belongs to one. The tasks share the open reads in a log table, which gives
//! each table a `Stage`: `Pending` while a read is due or running, `Emptied` after one without rows, and else `Steady`.
//!
//! A change has `may_evolve` if it comes from change capture and the sink may alter its table. It has `is_mirrored` if
//! a new read replaces all rows of its table.

mod ddl;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use connect_api::read::Part;
use connect_api::{Error, ErrorKind, Result, Text};
use connector_support::hex::hex;
use connector_support::inexact;

use self::ddl::{load, missing_columns, report_rename};
use super::change::{Change, Field, is_captured, is_uniform, shared_table};
use super::config::{Action, Deletes, Settings};
use super::convert::{Converter, column_kind};
use super::reads::{DUE_ID, Logged, Names, Stage};
use super::statement::{OldRow, Operation, Table};
use super::{bits, evolve, retype};
use crate::sql::database::{
    Column, Database, Kind, TableName, all_rows, available_rows, find_column, postgres_literal,
};
use crate::sql::dialect::Dialect;

const MAX_CACHED_TABLES: usize = 10_000;
/// After this many consecutive records without a schema that have a field without a column, the table is at fault.
const MAX_MISFITS: usize = 3;
const NO_COLUMN: &str = "there is no column";
const REVERSED_BITS: &str = "this binary column has a bit string's lowest byte first; replace it by a bit or text \
    column, and run `vltava connect snapshot CONNECTOR TABLE --replace --wait`. With `auto.create` and `auto.evolve`, \
    that command also replaces the column, except in SQLite";
const PADDED_KEY: &str = "would pad a `varbit` key with zeros; empty the table, give the column the type `varbit` \
    (DECIMAL in MySQL and SQLite), restart the task, and run `vltava connect snapshot CONNECTOR TABLE --replace --wait`";

/// The first topic that was written to each table.
#[derive(Default)]
pub(super) struct Owners {
    topics: HashMap<String, Text>,
    last_checked: Text,
}

impl Owners {
    /// Fails at a second topic for a table that is named after its topic. A fixed name merges topics on purpose.
    pub(super) fn check(&mut self, topic: &Text, table: &TableName, settings: &Settings) -> Result<()> {
        if *topic == self.last_checked {
            return Ok(());
        }
        if self.topics.len() >= MAX_CACHED_TABLES {
            self.topics.clear();
        }
        let owner = &*self.topics.entry(settings.dialect.table_identity(table)).or_insert_with(|| topic.clone());
        // `separates` is true if the name format means to give that topic a table of its own.
        if owner != topic && settings.naming.separates(owner) && settings.naming.separates(topic) {
            let message = shared_table(owner, topic, table);
            // The record is at fault only if a transform takes its topic from its content.
            return Err(if settings.routes_by_content { Error::data(message) } else { Error::fatal(message) });
        }
        // A name from the events' `source` may merge topics on purpose, so this is only a warning.
        if owner != topic && settings.naming.needs_source() {
            settings.warnings.warn(&format!("{table} (merged)"), shared_table(owner, topic, table));
        }
        self.last_checked = topic.clone();
        Ok(())
    }
}

/// The known tables.
#[derive(Default)]
pub(super) struct Tables {
    known: HashMap<TableName, Arc<Table>>,
    /// See [`MAX_MISFITS`].
    misfits: HashMap<TableName, usize>,
    /// The tables that [`check_cascades`] has seen. Its query is too slow to repeat after [`Tables::forget`].
    checked: HashSet<TableName>,
    /// For each table whose primary key differs from that of its records: their last key, and the result of
    /// [`evolve::follow_key`].
    keys: HashMap<TableName, (Vec<String>, Option<Part>, bool)>,
    logged: HashMap<TableName, Logged>,
    /// Set when [`Tables::prepare`] has created a table. The session clears it.
    pub has_created: bool,
}

impl Tables {
    /// Makes the next changes read their tables again.
    pub(super) fn forget(&mut self) {
        self.known.clear();
        self.keys.clear();
        self.logged.clear();
    }

    /// Returns false if the change has a key that its table no longer has.
    /// Such a change is skipped, because a read writes its row. If the change announces a new key, this alters the
    /// table.
    async fn check_key(
        &mut self,
        database: &mut dyn Database,
        change: &Change<'_>,
        settings: &Settings,
    ) -> Result<bool> {
        let known = self.known.get(&change.table);
        if !change.may_evolve || known.is_some_and(|table| !evolve::may_have_new_key(&table.columns, change, settings))
        {
            return Ok(true);
        }
        let key = Vec::from_iter(change.fields[..change.key_count].iter().map(|field| field.name.to_owned()));
        // The rows and the changes of one read count as the same mark, so that they share the cached result.
        let part = change.part.map(|part| part.id().map_or(part, Part::Row));
        if let Some((.., fits)) =
            self.keys.get(&change.table).filter(|(known_key, known_part, _)| *known_key == key && *known_part == part)
        {
            return Ok(*fits);
        }

        let columns = if has_valid_name(change, settings) { database.table(&change.table).await? } else { None };
        // The key may change below, so the table's cached definition is dropped.
        self.known.remove(&change.table);
        let Some(columns) = columns.filter(|columns| evolve::may_have_new_key(columns, change, settings)) else {
            return Ok(true);
        };
        report_rename(&columns, change, settings);
        let fits = evolve::follow_key(database, &columns, change, settings).await?;
        self.keys.insert(change.table.clone(), (key, part, fits));
        Ok(fits)
    }

    /// The operation for the change of the record at `index`. It is `None` if there is nothing to do.
    ///
    /// Call this outside of a transaction, because MySQL commits before each change of a table.
    pub(super) async fn prepare(
        &mut self,
        database: &mut dyn Database,
        change: &Change<'_>,
        index: usize,
        settings: &Settings,
    ) -> Result<Option<Operation>> {
        // A marked record announces a read or belongs to one. `Reported` only says that the source has reported a new
        // key.
        let is_marked = change.part.is_some_and(|part| part != Part::Reported);
        // The log needs no further look once no read is pending and a whole row has shown all types.
        let is_settled =
            |logged: &Logged| logged.stage == Stage::Steady && (logged.has_seen_row || !change.has_whole_row());
        let is_steady = || !is_marked && self.logged.get(&change.table).is_some_and(is_settled);
        // `evolves_types` needs both `auto.create` and `auto.evolve`, and is false for SQLite.
        if !change.may_evolve || !settings.evolves_types() || is_steady() || !has_valid_name(change, settings) {
            return self.prepare_fields(database, change, index, settings).await;
        }
        // The box keeps the large future of this rare path out of the future for every record.
        Box::pin(self.prepare_with_types(database, change, is_marked, index, settings)).await
    }

    /// Reads the log. It adds entries for the types that a user has chosen and for a due read, so that the other tasks
    /// see both.
    async fn examine(
        &mut self,
        database: &mut dyn Database,
        change: &Change<'_>,
        is_marked: bool,
        settings: &Settings,
    ) -> Result<Logged> {
        let dialect = settings.dialect;
        let names = Names::new(&change.table, DUE_ID, dialect);
        let mut logged = Logged::load(database, &change.table, dialect).await?;
        let cached = self.known.remove(&change.table);

        // Outside of a read, a column whose type differs from its field's may be a user's choice.
        if logged.stage == Stage::Steady {
            let columns = database.table(&change.table).await?.unwrap_or_default();
            // A field of a marked record has kept its type if that type fits the column that the session has cached.
            let has_old_type = |field: &&Field<'_>| {
                change.part.is_none()
                    || cached.as_ref().is_some_and(|table| retype::fits(&table.columns, field, settings))
            };
            for field in change.fields.iter().filter(has_old_type) {
                // A column that holds a `varbit` key without padding keeps its type anyway.
                if retype::keeps_varbit_key(&columns, field, change) {
                    continue;
                }
                // `choice` gives the log's id for a column type that differs from the field's and that a user may have
                // chosen.
                let id = retype::choice(&columns, field, settings).filter(|id| !logged.choices.contains(id));
                let Some(id) = id else { continue };
                match names.log(database, id, &[field.name], dialect).await {
                    // Without the permission to create the log, the sink cannot apply a read either.
                    Err(error) if error.kind != ErrorKind::Retriable => tracing::debug!(%error, "cannot log a type"),
                    outcome => outcome?,
                }
                logged.choices.push(id);
            }
        }

        // The entry `DUE_ID` says that a read is announced. Only a table that is meant to equal its source gets the
        // read's end, which removes this entry again.
        if is_marked && change.is_mirrored {
            names.log(database, DUE_ID, &[], dialect).await?;
        }
        logged.stage = if is_marked { Stage::Pending } else { logged.stage };
        Ok(logged)
    }

    /// Like `prepare_fields`, but while a read is pending, a field whose type has changed goes to a further column,
    /// which is named after the field and the new type.
    ///
    /// Partitions are read in any order, so a record from before a migration can follow those that announce a read.
    async fn prepare_with_types(
        &mut self,
        database: &mut dyn Database,
        change: &Change<'_>,
        is_marked: bool,
        index: usize,
        settings: &Settings,
    ) -> Result<Option<Operation>> {
        let mut change = change.clone();
        change.logged = match self.logged.get(&change.table).filter(|logged| logged.stage == Stage::Pending) {
            Some(logged) => logged.clone(),
            None => {
                let logged = self.examine(database, &change, is_marked, settings).await?;
                // A delete contains only the key's types, so the check is repeated for the next whole row.
                // `Emptied` is cached as `Steady`, because this change gives the table a row.
                let stage = if logged.stage == Stage::Pending { Stage::Pending } else { Stage::Steady };
                let known = Logged { stage, has_seen_row: change.has_whole_row(), ..logged.clone() };
                self.logged.insert(change.table.clone(), known);
                logged
            }
        };
        // A table that keeps a history or deleted rows changes its types only for marked records.
        if !change.is_mirrored && !is_marked {
            change.logged.stage = Stage::Steady;
        }
        if change.logged.stage == Stage::Steady {
            return self.prepare_fields(database, &change, index, settings).await;
        }

        // The cached table serves unless it lacks a column, or needs a rename or a new type in place.
        let is_current = |table: &&Arc<Table>| {
            missing_columns(&table.columns, &change, settings).next().is_none()
                && retype::adaptation(&table.columns, &change, settings).is_none()
        };
        let names = match self.known.get(&change.table).filter(is_current) {
            Some(table) => retype::further_names(&table.columns, &change, settings),
            None => {
                self.known.remove(&change.table);
                retype::further_names(&retype::adapt(database, &change, settings).await?, &change, settings)
            }
        };
        // A field that has a further column takes that column's name.
        for (field, name) in change.fields.iter_mut().zip(&names) {
            field.name = name.as_deref().unwrap_or(field.name);
        }
        self.prepare_fields(database, &change, index, settings).await
    }

    /// Binds the change's fields to the columns of its table, which it creates or alters first if necessary. Returns
    /// `None` for a change with an outdated key, and for a delete from a table that does not exist yet.
    async fn prepare_fields(
        &mut self,
        database: &mut dyn Database,
        change: &Change<'_>,
        index: usize,
        settings: &Settings,
    ) -> Result<Option<Operation>> {
        if !self.check_key(database, change, settings).await? {
            return Ok(None);
        }

        let is_complete = |table: &&Arc<Table>| {
            missing_columns(&table.columns, change, settings).next().is_none()
                && evolve::alteration(&table.columns, change, settings).is_none()
        };
        let table = match self.known.get(&change.table).filter(is_complete) {
            Some(table) => table.clone(),
            None => {
                if self.known.len().max(self.checked.len()) + self.misfits.len() >= MAX_CACHED_TABLES {
                    *self = Tables::default();
                }
                let loaded = load(database, change, settings, &mut self.has_created).await;
                let Some(columns) = loaded.map_err(|error| self.blame(change, error, settings))? else {
                    return Ok(None);
                };

                check_time_zone(database, &columns, change, settings).await?;
                let deletes_rows = matches!(settings.deletes, Deletes::Apply) || settings.truncates;
                // A table that the sink has just created has no foreign keys that refer to it.
                if deletes_rows && !self.has_created && !self.checked.contains(&change.table) {
                    check_cascades(database, change, settings).await?;
                    self.checked.insert(change.table.clone());
                }
                let table = Arc::new(Table::new(&change.table, columns, settings.dialect));
                self.known.insert(change.table.clone(), table.clone());
                table
            }
        };

        // This record fits, so the count of consecutive misfits starts again.
        if !self.misfits.is_empty() {
            self.misfits.remove(&change.table);
        }
        bind(table, change, index, settings).map(Some)
    }

    /// `errors.tolerance` can skip a `data` error. After a `failed` one the worker restarts the task, and after a
    /// `fatal` one only a user does.
    /// Keeps an error from being skipped as a bad record if the next records would meet it too.
    fn blame(&mut self, change: &Change<'_>, error: Error, settings: &Settings) -> Error {
        let lacks_column = error.message.starts_with(NO_COLUMN);
        // If records choose their table by their content, a bad one may concern only this record. Records with a schema
        // or from change capture are uniform: the next ones have the same fields.
        if error.kind != ErrorKind::Data || (settings.routes_by_content && !lacks_column) {
            return error;
        } else if is_uniform(change.record) {
            return Error::failed(error);
        }
        let misfits = self.misfits.entry(change.table.clone()).or_default();
        *misfits += usize::from(lacks_column);
        // A restart would forget the count, and skip further records.
        if *misfits >= MAX_MISFITS { Error::fatal(error) } else { error }
    }
}

/// Whether the database accepts the table's name. [`load`] reports an invalid one.
fn has_valid_name(change: &Change<'_>, settings: &Settings) -> bool {
    change.table.schema.iter().chain([&change.table.name]).all(|part| settings.dialect.check_name(part).is_ok())
}

/// Reports a foreign key that passes the deletes of the change's table on to other rows.
async fn check_cascades(database: &mut dyn Database, change: &Change<'_>, settings: &Settings) -> Result<()> {
    let table = &change.table;
    // A hexadecimal literal needs no escaping.
    let bytes = |name: &str| format!("x'{}'", hex(name.as_bytes()));
    let name = bytes(&table.name);
    let sql = match settings.dialect {
        // The actions are CASCADE, SET NULL and SET DEFAULT.
        Dialect::Postgres => format!(
            "SELECT 1 FROM pg_catalog.pg_constraint WHERE confrelid = to_regclass({}) AND confdeltype IN ('c', 'n', 'd')",
            postgres_literal(&settings.dialect.table(table))
        ),
        // Without the schema, MariaDB would open all tables of the server.
        Dialect::MySql => format!(
            "SELECT 1 FROM information_schema.referential_constraints WHERE constraint_schema = {} \
             AND referenced_table_name = _utf8mb4 {name} AND delete_rule NOT IN ('RESTRICT', 'NO ACTION')",
            table.schema.as_ref().map_or("DATABASE()".to_owned(), |schema| format!("_utf8mb4 {}", bytes(schema)))
        ),
        Dialect::Sqlite => format!(
            "SELECT 1 FROM sqlite_master t, pragma_foreign_key_list(t.name) k WHERE t.type = 'table' \
             AND lower(k.\"table\") = lower(CAST({name} AS TEXT)) AND k.on_delete NOT IN ('RESTRICT', 'NO ACTION')"
        ),
    };
    if !available_rows(database, &sql).await?.is_empty() {
        let message = "a foreign key with ON DELETE CASCADE, SET NULL or SET DEFAULT refers to this table. Topics have \
            no order among them, so a late delete can remove or change newer rows that use the same key again. Remove \
            that action, unless keys are never used again or the source does not capture its cascades";
        let subject = format!("{table} (cascade)");
        // Without change capture, the other rows are usually not from a topic, and the cascade is intended.
        if settings.is_exact && is_captured(change.record) {
            return Err(inexact::failure(subject, message));
        }
        settings.warnings.warn(&subject, message);
    }
    Ok(())
}

/// Warns if times with a zone go to a DATETIME in another zone than the one in which MySQL shows a TIMESTAMP.
async fn check_time_zone(
    database: &mut dyn Database,
    columns: &[Column],
    change: &Change<'_>,
    settings: &Settings,
) -> Result<()> {
    // The server's offset from UTC in seconds. The sink's own session runs in UTC.
    const OFFSET: &str = "SELECT TIMESTAMPDIFF(SECOND, NOW(), CONVERT_TZ(NOW(), '+00:00', @@global.time_zone))";
    // Without a schema, a trailing `Z` is the only sign of a zone.
    let loses_zone = |field: &&Field<'_>| {
        let column = find_column(columns, field.name).map(|index| &columns[index].kind);
        matches!(column, Some(Kind::Timestamp { has_zone: false, .. }))
            && (matches!(column_kind(field.schema, &field.value), Some(Kind::Timestamp { has_zone: true, .. }))
                || field.schema.is_none() && field.value.as_str().is_some_and(|text| text.ends_with('Z')))
    };
    let Some(field) = change.fields.iter().find(loses_zone).filter(|_| settings.dialect == Dialect::MySql) else {
        return Ok(());
    };
    let rows = all_rows(database, OFFSET).await?;
    let seconds = rows.iter().flatten().find_map(|cell| cell.as_str()?.parse::<i32>().ok());
    if seconds.is_some_and(|seconds| seconds != settings.zone.to_offset(jiff::Timestamp::now()).seconds()) {
        let message = format_args!(
            "the DATETIME column {}.{} gets times in the zone of `db.timezone`, which is not the server's; set \
             `db.timezone` to the server's zone, such as Europe/Prague, or make the column a TIMESTAMP",
            change.table, field.name
        );
        settings.warnings.warn("db.timezone", message);
    }
    Ok(())
}

/// The position of a field's column, which is usually `expected`.
fn position(columns: &[Column], expected: usize, field: &Field<'_>) -> Option<usize> {
    let is_there = columns.get(expected).is_some_and(|column| column.name == field.name);
    if is_there { Some(expected) } else { find_column(columns, field.name) }
}

/// Converts the change's fields to the parameters of their columns, and reports values that a column changes. `index`
/// is the position of the record in its batch.
/// The first `change.key_count` fields are the record's key.
fn bind(table: Arc<Table>, change: &Change<'_>, index: usize, settings: &Settings) -> Result<Operation> {
    let mut columns = Vec::new();
    let mut parameters = Vec::new();
    let mut is_bound = vec![false; table.columns.len()];

    for (expected, field) in change.fields.iter().enumerate() {
        // Only a null without a schema can lack a column here.
        let Some(position) = position(&table.columns, expected, field) else { continue };
        let Column { name, kind, limit, .. } = &table.columns[position];
        if std::mem::replace(&mut is_bound[position], true) {
            return Err(Error::data(format!("two fields would share the column `{name}`")));
        }

        // A key of PostgreSQL's type `varbit` is a bit string of variable length, which is converted to binary digits.
        // Without a schema it arrives as base64, also in a tombstone, and is converted only for a bit column.
        let is_varbit_key = field.is_varbit_key && (field.schema.is_some() || matches!(kind, Kind::Bits(_)));
        // With `is_event`, a value without a schema is read by Debezium's conventions.
        let converter = Converter { settings, is_event: change.is_event || is_varbit_key, has_rounded: false.into() };
        let parameter = converter.parameter(field.schema, &field.value, kind);
        let parameter = parameter.map_err(|error| error.context(format_args!("column `{name}`")))?;
        // Padding would make different keys, such as `1` and `01`, equal.
        if is_varbit_key && parameter.as_str().is_some_and(bits::is_padded) {
            return Err(Error::fatal(format!("the column `{name}` {PADDED_KEY}")));
        }

        // `limit` is the column's length or precision, and `changes` says whether the database would alter a value to
        // fit it. An array's parameter is one text, so the limit is checked on the original items, except for
        // intervals, which have the form that the check needs only as a parameter.
        let limited =
            if matches!(kind, Kind::Array(item) if **item != Kind::Interval) { &*field.value } else { &parameter };
        let exceeds_limit = limit.is_some_and(|limit| limit.changes(limited));
        parameters.push(parameter);
        let warn = |kind, message| settings.warnings.warn(&format!("{}.{name} ({kind})", change.table), message);
        let is_rounded = converter.has_rounded.take() || exceeds_limit;
        if is_rounded && settings.is_exact {
            let problem = "would round, truncate or pad the value; give it a wider type, or text";
            return Err(inexact::bad_record(format_args!("the column `{name}` {problem}")));
        }
        // Each column is reported only once. The `None` means that the report suggests no snapshot as a remedy.
        if is_rounded && !table.has_rounded[position].swap(true, Ordering::Relaxed) {
            let message = "a value was rounded, truncated or padded to the column's type; use a wider type, or text";
            settings.warnings.copy_differs(&format!("{}.{name} (rounded)", change.table), None, message);
        }
        // Debezium's bit strings start with their lowest byte. A binary column, or an SQLite column without a type
        // (`Any`), stores them in that order, and so shows another number than the source.
        if matches!(kind, Kind::Bytes | Kind::Any) && bits::is_reversed(field.schema, &field.value) {
            if settings.is_exact {
                return Err(inexact::bad_record(format_args!("column `{name}`: {REVERSED_BITS}")));
            }
            warn("reversed", REVERSED_BITS);
        }

        // MySQL's upsert matches rows by the table's keys, whatever the record's key is.
        if settings.dialect == Dialect::MySql && change.action != Action::Insert && expected < change.key_count {
            // When the source changes its key, the table has only a unique index on the new one until the read has
            // ended. So a field outside the primary key is no mistake during that time.
            let may_be_new = change.logged.stage != Stage::Steady || (change.may_evolve && change.part.is_some());
            if change.action == Action::Upsert && !table.columns[position].is_key && !may_be_new {
                warn("key", "the table's primary key lacks this field of the record's key; check that they match");
            // Other collations ignore trailing spaces, so two different keys would match the same row.
            } else if field.value.as_str().is_some_and(|text| text.ends_with(' ')) {
                warn("key", "a key ends in a space, which only a NO PAD collation distinguishes");
            }
        }
        columns.push(position);
    }

    // PostgreSQL sends a placeholder for a large (TOAST) value that an update has not changed. Such a field is left
    // out, and `is_complete` is then false. `SameKey` takes its value from the row with the same key.
    match change.action {
        Action::Insert if columns.is_empty() => Err(Error::data("the value has no fields")),
        action => Ok(Operation {
            index,
            table,
            action,
            columns,
            key_count: change.key_count,
            parameters,
            is_complete: change.is_complete,
            old_row: OldRow::SameKey,
        }),
    }
}
