//! Handles the statements in the binlog: DDL, TRUNCATE, and changes that were logged without their rows.
//!
//! A copy is a table that a sink builds from the records. If DDL may have changed rows without events, `auto.repair`
//! reads the table again, or a condition (a problem in the cluster's health report) says that copies differ. A column
//! id stays with its column through a rename, so that a copy can follow it. A stored name is in lower case if the
//! server ignores case.

use std::sync::Arc;

use connect_api::{Error, Result, Text};

use super::{Changes, EXCLUDED, Mapped};
use crate::debezium::envelopes::{SKIPPED_TRUNCATE, TRUNCATED};
use crate::debezium::selection::is_work_table;
use crate::incremental::{Cause, Effect, KEY_DEFAULT};
use crate::mysql::binlog::Event;
use crate::mysql::capture::Capture;
use crate::mysql::catalog::{Definition, Name};
use crate::mysql::config::{ACCEPTED_DDL, is_system};
use crate::mysql::ddl::Parsed;
use crate::mysql::input::malformed;
use crate::mysql::offset::Cursor;
use crate::mysql::statement::{Action, Ddl, Query, Statement, altered_defaults};
use crate::mysql::{history, schema_changes};

const USE_ROWS: &str = "give all sessions binlog_format = ROW";
const CHANGED_ROWS: &str = "DDL may have changed or removed rows without records";
const UNSURE_KEY: &str = "an index of this table without a primary key has changed, which is harmless unless the events \
    now have another key; then take a snapshot with --replace";

impl Changes<'_> {
    /// Handles a statement in the binlog: DDL, a TRUNCATE, or a change that was logged without its rows.
    pub(super) async fn statement(&mut self, event: &Event) -> Result<()> {
        let query = Query::parse(event).ok_or_else(|| malformed("a statement"))?;
        let server = self.capture.server.clone();
        let settings = self.capture.settings.clone();
        let (sql, statement) = query.decode(&mut self.capture.catalog).await?;
        let stored = |name| server.stored_name(name);
        self.source.row = 0;
        // The time of a statement is rounded down to milliseconds.
        self.source.time_us = self.source.time_us / 1000 * 1000;
        // Note the tables whose creation time this statement explains, so that they do not look restored from a dump.
        if let Some(unlogged) = &mut self.capture.unlogged {
            let names = match &statement {
                Statement::Ddl(Ddl { names, .. }) | Statement::Rebuild(names) => &names[..],
                Statement::Truncate(name) => std::slice::from_ref(name),
                _ => &[],
            };
            // Both times are rounded down. On a replica, the duration includes the lag.
            let end = i64::from(event.seconds) + i64::from(query.duration.cast_signed()).max(0) + 1;
            for name in names.iter().cloned().map(stored) {
                if settings.captures(&name)? {
                    unlogged.note(&name, end);
                }
            }
        }

        match statement {
            Statement::Change(_) if self.is_source_excluded => {
                self.capture.events.skip("the event", &self.source, EXCLUDED);
                Ok(())
            }
            Statement::Rebuild(_) | Statement::Other => Ok(()),
            Statement::Temporary(name) => {
                let name = stored(name);
                // A TRUNCATE of the temporary table would look like one of the captured table.
                if !self.capture.events.envelopes.skips("t")
                    && settings.captures(&name)?
                    && self.capture.catalog.describe(&name).await?.is_some()
                {
                    return Err(Error::data(format!(
                        "a temporary table hides {name} in a session that logs statements; {USE_ROWS}"
                    )));
                }
                Ok(())
            }
            Statement::Change(name) => self.refuse(name.map(stored)).await,
            Statement::Ddl(ddl) => {
                let ddl = Ddl { names: ddl.names.into_iter().map(stored).collect(), ..ddl };
                self.ddl(&ddl, &sql).await?;
                history::apply(self.capture, &ddl, &sql, &query.database, &self.source, &self.end).await
            }
            Statement::Truncate(name) => {
                let name = stored(name);
                if settings.captures(&name)? {
                    // `t` is TRUNCATE in `skipped.operations`.
                    if self.capture.events.envelopes.skips("t") {
                        self.report_ddl(&name, "truncate", SKIPPED_TRUNCATE, &sql, Effect::Differs).await?;
                    } else if self.capture.repairs.is_automatic() {
                        let cause = Cause::new(Effect::Followed, &name, "truncate", TRUNCATED);
                        Box::pin(self.capture.report(&name, cause)).await?;
                    }
                    // This drops the chunk that an incremental snapshot has read of the table. Only a rename would make
                    // it start the table again.
                    let is_rename = false;
                    self.backfill.invalidate(&mut self.capture.queue, &name, is_rename);
                    let mut mapped = self.maps.values().filter_map(|(_, mapped)| mapped.as_ref()?.table.as_ref().ok());
                    if let Some(table) = mapped.find(|table| table.definition.name == name) {
                        self.capture.events.truncate(table, &self.source);
                        return Ok(());
                    }
                    // The table may have been dropped since. The event of a truncate needs no columns.
                    let definition =
                        self.capture.describe(&name).await?.unwrap_or(Definition { name, ..Definition::default() });
                    let table = self.capture.table(definition)?;
                    self.capture.events.truncate(&table, &self.source);
                }
                Ok(())
            }
        }
    }

    /// Fails at a change in statement format, unless it is to a table that is not captured. Messages omit the statement,
    /// because it contains values.
    async fn refuse(&mut self, name: Option<Name>) -> Result<()> {
        let capture = &mut *self.capture;
        match name {
            Some(name) if is_system(&name) => Ok(()),
            // A view or a trigger could pass the change on to a captured table.
            Some(name) if !capture.settings.reads(&name) && !capture.catalog.is_view_or_has_trigger(&name).await? => {
                let message = "a statement has changed this table, which is not captured. The binlog does not show \
                    whether its triggers or functions have changed others";
                capture.settings.warn(&name, "statement", format_args!("{message}; {USE_ROWS}"));
                capture.events.skip(&name.to_string(), &self.source, message);
                Ok(())
            }
            _ => Err(Error::data(format!("a session has logged a statement in place of its rows; {USE_ROWS}"))),
        }
    }

    /// Fails or warns at a statement that changes rows without records. The task stops before the statement.
    /// `kind` is the label in the warning's key, and `effect` says how sure it is that copies differ.
    async fn report_ddl(&mut self, name: &Name, kind: &str, problem: &str, sql: &str, effect: Effect) -> Result<()> {
        let settings = self.capture.settings.clone();
        let position = format!("{}:{}", self.source.file, self.source.pos);
        let accepted = &settings.accepted_ddl;
        let line = Vec::from_iter(sql.split_whitespace()).join(" ");
        // Only `inexact.copy.handling.mode=strict` stops, and not at a statement whose position or text the user has
        // accepted.
        let is_strict = effect != Effect::Unsure && connector_support::inexact::is_strict(&settings.config);
        if is_strict && !accepted.matches(&position)? && accepted.matches(&line) != Ok(true) {
            self.capture.flush().await?;
            return Err(Error::fatal(format!("{name}: {problem}. To continue, add `{position}` to `{ACCEPTED_DDL}`")));
        }
        // The status keeps only the first warning of a table, so the log gets each one.
        if effect == Effect::Differs && !self.capture.repairs.is_automatic() {
            tracing::warn!(prefix = settings.config.text("topic.prefix"), table = %name, position, "{problem}");
        }
        let message = format!("{problem} (first at {position})");
        // A name without a table stands for a whole database. `auto.repair` reads its tables when they return. Without
        // it, the difference is reported with `None`, because no single table's snapshot repairs it.
        if name.table.is_empty() && !self.capture.repairs.is_automatic() {
            settings.copy_differs(name, kind, None, message);
            return Ok(());
        }
        Box::pin(self.capture.report(name, Cause::new(effect, name, kind, message))).await
    }

    /// Applies a statement's renames and drops to the ids of a table's columns.
    fn follow_columns(&mut self, name: &Name, sql: &str) {
        let Capture { server, history, known, columns, .. } = &mut *self.capture;
        // With this setting, MariaDB logs an ALTER twice, and the second swap would undo the first. So the affected
        // columns get new ids instead.
        if server.variable("binlog_alter_two_phase") == "ON" {
            return columns.replace(name, &Parsed::new(sql, server.is_mariadb).moved_names(), self.source.time_us);
        }

        // The statement need not spell a name as the events do. `spellings` collects the table's column names from its
        // table maps and the schema history. The catalog is the last resort, because it may be ahead of the stream.
        let is_same = |other: &Name| server.stored_name(other.clone()) == *name;
        let tables = self.maps.values().filter_map(|(_, mapped)| mapped.as_ref()?.table.as_ref().ok());
        let mapped = tables.filter(|table| is_same(&table.definition.name)).flat_map(|table| &table.definition.columns);
        let shape = history.known(name).unwrap_or_default();
        let described = known.iter().filter(|(other, _)| is_same(other)).flat_map(|(_, columns)| columns);
        let mut spellings = Vec::from_iter(mapped.map(|column| column.name.as_str()));
        spellings.extend(shape.columns.iter().map(|column| column.name.as_str()));
        let is_exact = !spellings.is_empty();
        if !is_exact {
            spellings.extend(described.map(|column| column.name.as_str()));
        }

        // A name from the catalog does not count if a column has already given it up.
        let exists = |column: &str| {
            let is_listed = spellings.iter().any(|spelling| spelling.to_lowercase() == column.to_lowercase());
            is_listed && (is_exact || !columns.get(name).is_some_and(|ids| ids.is_vacated(column)))
        };
        let changes = Parsed::new(sql, server.is_mariadb).column_changes(exists);
        columns.alter(name, changes, &spellings, self.source.time_us);
    }

    /// Finds a table that takes a captured name after its columns were renamed, as in an online schema change.
    /// Moved names are those that have passed from one column of a table to another. They follow the table through its
    /// renames, and get new ids when it takes a captured name.
    fn follow_tables(&mut self, ddl: &Ddl, sql: &str) -> Result<()> {
        let Capture { server, settings, columns, .. } = &mut *self.capture;
        let time_us = self.source.time_us;
        let Some(first) = ddl.names.first() else { return Ok(()) };
        // A dropped table replaces no other, so its moved names are discarded.
        if ddl.action == Action::Drop {
            for name in &ddl.names {
                columns.take_moved_names(name);
            }
        } else if settings.captures_database(first)? {
            columns.note_moved_names(first, Parsed::new(sql, server.is_mariadb).moved_names(), time_us);
        }

        if ddl.renames {
            // The names of a rename are pairs of an old and a new one. A work table is one that a migration tool fills.
            for (from, to) in ddl.names.iter().zip(&ddl.names[1..]).step_by(2) {
                let has_copies = settings.captures(to)? && !is_work_table(&to.database, &to.table);
                // Exclusions and masks must continue to apply under the new name.
                if settings.selection.has_rules() {
                    columns.inherit(from, to, time_us);
                }
                columns.rename_table(from, to, has_copies, time_us);
            }
        }
        Ok(())
    }

    /// Whether DDL on its indexes has given a table's events another key. `None` if the stream has not shown the old one.
    async fn changes_key(&mut self, name: &Name) -> Result<Option<bool>> {
        let Capture { server, settings, catalog, history, .. } = &mut *self.capture;
        // An index does not affect the key if `message.key.columns` sets it, or if the table has a primary key.
        if !settings.captures(name)? || settings.selection.has_key_columns(&name.to_string())? {
            return Ok(Some(false));
        }
        let current = catalog.describe(name).await?;
        let Some(current) = current.filter(|current| !current.ddl.contains("\n  PRIMARY KEY ")) else {
            return Ok(Some(false));
        };

        let key_of =
            |table: &Definition| Vec::from_iter(table.key.iter().map(|index| table.columns[*index].name.clone()));
        let mut tables = self.maps.values().filter_map(|(_, mapped)| mapped.as_ref()?.table.as_ref().ok());
        let mapped = tables.find(|table| server.stored_name(table.definition.name.clone()) == *name);
        let old = mapped.map(|table| key_of(&table.definition)).or_else(|| Some(history.known(name)?.key));
        Ok(old.map(|old| old != key_of(&current)))
    }

    /// Handles DDL: reports the tables whose rows it may have changed, follows the column ids, emits the schema change
    /// records, and drops what is cached about its tables.
    async fn ddl(&mut self, ddl: &Ddl, sql: &Text) -> Result<()> {
        let server = self.capture.server.clone();
        let settings = self.capture.settings.clone();
        // Column ids let a copy follow a statement that only renames columns. A renamed column does not keep its id if
        // MariaDB logs each ALTER twice.
        let has_ids = server.variable("binlog_alter_two_phase") != "ON";
        let is_followed = has_ids && Parsed::new(sql, server.is_mariadb).only_renames_columns();

        // `first` is the table of an ALTER. If that adds a column with the name of an earlier one, a copy still has the
        // old values there.
        let first = ddl.names.first().filter(|_| ddl.action == Action::Alter);
        let mut changes_rows =
            ddl.changes_rows || first.is_some_and(|name| self.capture.columns.reuses_name(name, sql));
        // The events of a table without a primary key are keyed by a unique index. If that changes, later events do not
        // match the rows in a copy, which counts as changed rows.
        if let Some(name) = first.filter(|_| ddl.changes_index && !changes_rows) {
            match self.changes_key(name).await? {
                // Without `auto.repair`, `report_ddl` below raises a condition. `note_new_key` makes the table's later
                // events say so in a header, so that sinks raise none of their own.
                Some(true) if !self.capture.repairs.is_automatic() => {
                    self.capture.queue.note_new_key(&name.to_string());
                    changes_rows = true;
                }
                Some(changes_key) => changes_rows = changes_key,
                None => self.report_ddl(name, "key", UNSURE_KEY, sql, Effect::Unsure).await?,
            }
        }

        // The schema of a key has the defaults of its columns, so another default can change the bytes of the keys.
        let defaults = first.filter(|_| !changes_rows).map(|name| (name, altered_defaults(sql)));
        if let Some((name, defaults)) = defaults.filter(|(_, defaults)| !defaults.is_empty())
            && settings.captures(name)?
            && let Some(table) = self.capture.catalog.describe(name).await?
            && table.key.iter().any(|index| defaults.contains(&table.columns[*index].name.to_lowercase()))
        {
            self.report_ddl(name, "key", KEY_DEFAULT, sql, Effect::Unsure).await?;
        }

        for name in ddl.names.iter().filter(|_| changes_rows) {
            // A name without a table stands for a database. It has no copies if `table.include.list` names only tables
            // of other databases.
            let has_copies = match name.table.is_empty() {
                true => settings.captures_database(name)? && settings.may_list_tables_of(&name.database),
                false => settings.captures(name)?,
            };
            // With `Effect::Followed`, only the copies that ignore column ids differ, so only `auto.repair` acts.
            if has_copies {
                self.report_ddl(
                    name,
                    "DDL",
                    CHANGED_ROWS,
                    sql,
                    if is_followed { Effect::Followed } else { Effect::Differs },
                )
                .await?;
            }
        }

        if let Some(name) = ddl.names.first()
            && settings.captures(name)?
        {
            self.follow_columns(name, sql);
        }
        self.follow_tables(ddl, sql)?;

        let capture = &mut *self.capture;
        let has_all_tables = !settings.config.flag("schema.history.internal.store.only.captured.tables.ddl");
        for name in &ddl.names {
            let is_in_database = settings.captures_database(name)?;
            let is_captured = is_in_database && (name.table.is_empty() || settings.captures(name)?);
            if settings.config.flag("include.schema.changes") && (is_captured || (is_in_database && has_all_tables)) {
                let is_dropped = ddl.action == Action::Drop && !name.table.is_empty();
                // The record describes the table as this statement has left it. `definition_after` gives `None` if that
                // is unknown, as when later DDL may have changed the table.
                let definition = match is_captured && !is_dropped && !name.table.is_empty() {
                    true => schema_changes::definition_after(capture, name, &self.source).await?,
                    false => None,
                };
                // One DROP can name several tables, so each record gets a statement for its own.
                let sql = if is_dropped { format!("DROP TABLE {}", name.sql()) } else { sql.to_string() };
                capture.events.schema_change(ddl.action.name(), name, definition.as_ref(), &sql, &self.source);
            }

            // A table map does not show a new default, and may lack the names of the columns. So the cached one is
            // dropped.
            let is_other = |mapped: &Arc<Mapped>| capture.server.stored_name(mapped.name.clone()) != *name;
            self.maps.retain(|_, (_, mapped)| mapped.as_ref().is_none_or(is_other));
            if !is_captured {
                continue;
            }

            // An incremental snapshot drops the rows that it has read of the table but not emitted. After a rename, it
            // starts the table again.
            self.backfill.invalidate(&mut capture.queue, name, ddl.renames);
            // A migration may still be running, so this postpones the reads of `auto.repair` for a few seconds.
            capture.repairs.note_ddl();
            // Copies may still have the rows of an earlier table with this name, or of a dropped database. A new
            // database is not reported: its drop stays remembered, because each of its tables can return later.
            if ddl.action == Action::Create && !name.table.is_empty() {
                capture.repairs.report_new(&mut capture.queue, &name.to_string());
            }
            // The binlog can lack the changes that a foreign key cascades. That fails the task or warns, as configured.
            capture.server.check_cascades(name, sql)?;
            // A BOOLEAN column is captured as an integer, which can differ from Debezium.
            if ddl.has_boolean {
                capture.warn_of_booleans(name);
            }
            // An unfinished snapshot reads the tables in the order of their names, and `cursor` is its progress. A
            // rename can give an unread table a name that it has passed, so it goes back to that name.
            if let Some(cursor) =
                capture.offset.snapshot.as_mut().filter(|cursor| ddl.renames && name.to_string() <= cursor.table)
            {
                *cursor = Cursor { table: name.to_string(), selection: cursor.selection, ..Cursor::default() };
            }
        }
        Ok(())
    }
}
