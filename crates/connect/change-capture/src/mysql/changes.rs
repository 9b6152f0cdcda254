//! Turns the events of a committed transaction into records. An error of the kind `Data` is a change that it cannot read.
//!
//! A copy is a table that a sink builds from the records. If DDL may have changed rows without events, `auto.repair`
//! reads the table again, or a condition (a problem in the cluster's health report) says that copies differ. A column
//! id stays with its column through a rename, so that a copy can follow it. A stored name is in lower case if the
//! server ignores case.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::read::Part;
use connect_api::{Bytes, Error, ErrorKind, Result, Text};

use super::backfill::Backfill;
use super::binlog::{Event, Kind};
use super::capture::{Capture, MAX_CACHED};
use super::catalog::{Definition, Name};
use super::config::{ACCEPTED_DDL, FAILURE_MODE, is_system};
use super::ddl::Parsed;
use super::events::Source;
use super::input::{Input, malformed, text};
use super::offset::{Cursor, Position};
use super::rows::{self, Layout};
use super::statement::{Action, Ddl, Query, Statement, altered_defaults};
use super::table::Table;
use super::table_map::{self, TableMap};
use super::{history, schema_changes, signals, unlogged};
use crate::debezium::envelopes::SKIPPED_TRUNCATE;
use crate::debezium::selection::is_work_table;
use crate::debezium::time::SECOND_US;
use crate::incremental::{Cause, Effect, KEY_DEFAULT};

/// The code of the row event that has only the changed parts of JSON values.
const PARTIAL_UPDATE_ROWS: u8 = 39;
const USE_ROWS: &str = "give all sessions binlog_format = ROW";
const CHANGED_ROWS: &str = "DDL may have changed or removed rows without records";
const UNSURE_KEY: &str = "an index of this table without a primary key has changed, which is harmless unless the events \
    now have another key; then take a snapshot with --replace";
const EXCLUDED: &str = "`gtid.source.includes` or `.excludes` leaves it out";

/// A table whose rows the stream reads.
struct Mapped {
    name: Name,
    /// How each column is encoded in a row event.
    layouts: Vec<Layout>,
    /// An error counts only if a row needs it. Debezium's offset can point at rows that it has already written.
    table: Result<Table>,
    is_captured: bool,
    /// Whether it is the signal table, whose inserted rows are commands for the connector.
    has_signals: bool,
}

pub(super) struct Changes<'a> {
    pub capture: &'a mut Capture,
    /// The running incremental snapshot.
    pub backfill: Backfill,
    pub source: Source,
    /// The position after the transaction.
    pub end: Position,
    /// The last TABLE_MAP event of each table id, with its table unless the stream does not need the rows.
    maps: HashMap<u64, (Vec<u8>, Option<Arc<Mapped>>)>,
    is_source_excluded: bool,
    /// The checksum of the transaction's rows so far. After a failover, it identifies the same row on another server.
    crc: flate2::Crc,
    /// The value of `crc` in the low half, and the number of its bytes in the high half.
    checksum: u64,
}

impl<'a> Changes<'a> {
    pub(super) fn new(capture: &'a mut Capture, backfill: Backfill) -> Changes<'a> {
        Changes {
            capture,
            backfill,
            source: Source::default(),
            end: Position::default(),
            maps: HashMap::new(),
            is_source_excluded: false,
            crc: flate2::Crc::new(),
            checksum: 0,
        }
    }

    /// Starts a transaction. Only an explicit one, which is not a standalone statement such as DDL, gets a BEGIN
    /// record.
    pub(super) fn begin(&mut self, is_explicit: bool) -> Result<()> {
        let capture = &mut *self.capture;
        let source = &self.source;
        if self.maps.len() >= MAX_CACHED {
            self.maps.clear();
        }
        self.crc.reset();
        self.is_source_excluded = false;
        if let Some((filter, gtid)) = capture.settings.gtid_sources.as_ref().zip(source.gtid.as_ref()) {
            // The origin is the UUID of MySQL's `UUID:NUMBER`, or the `DOMAIN-SERVER` of MariaDB's
            // `DOMAIN-SERVER-NUMBER`.
            let origin = gtid.split_once(':').or(gtid.rsplit_once('-')).unwrap_or_default().0;
            self.is_source_excluded =
                capture.settings.config.flag("gtid.source.filter.dml.events") && !filter.allows(origin)?;
        }

        let count = capture.record_count();
        if is_explicit {
            capture.events.envelopes.begin(|| source.transaction_id(), source.time_us);
        }
        // `processed` counts the events and rows of this transaction that an earlier run has emitted. Beyond BEGIN,
        // that run has written the BEGIN record too.
        if capture.offset.processed > (1, 0) {
            capture.events.envelopes.records.truncate(count);
        }
        Ok(())
    }

    /// Stops the task at a change that cannot be read, or skips and reports it, as configured.
    pub(super) async fn reject(&mut self, error: Error) -> Result<()> {
        let settings = self.capture.settings.clone();
        let place = format!("{}:{}", self.source.file, self.source.pos);
        if error.kind != ErrorKind::Data {
            return Err(error);
        } else if settings.config.text(FAILURE_MODE) == "fail" {
            // The earlier changes and their offset are sent first, so that the task stops right before this one.
            self.capture.flush().await?;
            let remedy = format!("To continue without this change, set `{FAILURE_MODE}=warn`, and take a snapshot");
            return Err(Error::fatal(format!("cannot capture the change at {place}: {error}. {remedy}")));
        }
        // `None` is the table whose snapshot would repair the copy. The affected table may be unknown here.
        settings.config.warnings().copy_differs(
            FAILURE_MODE,
            None,
            format_args!("skipped the change at {place}: {error}"),
        );
        self.capture.events.skip("the event", &self.source, &error.message);
        Ok(())
    }

    /// Handles one event of the transaction. `number` counts the events from BEGIN on.
    pub(super) async fn apply(&mut self, event: &Event, number: u64) -> Result<()> {
        // Table maps and row events start with a table id of six bytes. An event is repeated if an earlier run has
        // emitted it.
        let id = Input(&event.body).le(6).unwrap_or(0);
        let is_repeated = number < self.capture.offset.processed.0;
        if matches!(event.kind, Kind::Rows(_)) {
            self.checksum = event.add_rows_to(&mut self.crc);
        }
        match event.kind {
            // A table map that equals the cached one is not parsed again. The futures of such rare work are boxed, to
            // keep this one small.
            Kind::TableMap if self.maps.get(&id).is_none_or(|known| known.0 != event.body) => {
                let mapped = Box::pin(self.map(&event.body)).await?;
                self.maps.insert(id, (event.body.to_vec(), mapped.map(Arc::new)));
            }
            Kind::RowsQuery if self.capture.settings.includes_query => {
                // MySQL's event (code 29) has a length byte before the statement, and MariaDB's has none.
                self.source.query = event.body.get(usize::from(event.code == 29)..).map(|sql| text(sql).into());
            }
            // Repeated rows are read only if the transaction's metadata must count them.
            Kind::Rows(op) if !is_repeated || self.capture.events.envelopes.counts_events() => {
                let unknown = || Error::fatal("the offset's `pos` is inside a transaction; set it to the start of one");
                if let Some(mapped) = self.maps.get(&id).ok_or_else(unknown)?.1.clone() {
                    self.rows(&mapped, event, op, number).await.map_err(|error| error.context(&mapped.name))?;
                }
            }
            _ if is_repeated => {}
            // The statement is the end of the body, after a NUL. BEGIN needs no handling, because `begin` has started
            // the transaction.
            Kind::Query if !event.body.ends_with(b"\0BEGIN") => Box::pin(self.statement(event)).await?,
            Kind::Incident => return Err(Error::data("the server reports that its binlog lacks changes")),
            Kind::Unknown => return Err(Error::data(format!("the event type {} is not supported", event.code))),
            _ => {}
        }
        Ok(())
    }

    /// Builds the table for a TABLE_MAP event. `None` if the stream does not need its rows.
    async fn map(&mut self, body: &Bytes) -> Result<Option<Mapped>> {
        let settings = self.capture.settings.clone();
        let is_mariadb = self.capture.server.is_mariadb;
        let capture = &mut *self.capture;
        let name = table_map::name(&mut Input(body)).ok_or_else(|| malformed("a table map"))?;
        if !settings.reads(&name) {
            return Ok(None);
        }

        let current = capture.describe(&name).await?;
        // MariaDB logs a sequence like a table.
        if current.as_ref().is_some_and(|current| current.is_sequence) {
            return Ok(None);
        }

        let is_captured = settings.captures(&name)?;
        let has_signals = settings.signal_table.as_ref() == Some(&name);
        // `examine` requests a new read of a table whose creation time no statement in the binlog explains, as after a
        // restore from a dump. The stream must have passed that time. The check precedes the rows, because they may
        // have other types and so must announce that read.
        if let Some(table) =
            current.as_ref().filter(|table| is_captured && table.created < self.source.time_us / SECOND_US)
        {
            unlogged::examine(capture, &name, table.created).await?;
        }

        let Some(mut map) = TableMap::parse(body, is_mariadb) else {
            let message =
                "a column has an unknown type, or the time format from before MySQL 5.6; run ALTER TABLE … FORCE";
            return Ok(Some(Mapped {
                name,
                layouts: Vec::new(),
                table: Err(Error::data(message)),
                is_captured,
                has_signals,
            }));
        };

        // The binlog may lack the names of the columns, which then come from the schema history. An error of the kind
        // `Data` is kept until a row needs the table. `known` has the columns that the catalog has shown, which add
        // what the event lacks.
        let definition = match history::name_columns(capture, &mut map, &name, current.as_ref(), &self.source).await {
            Ok(()) => map.define(&mut capture.catalog, capture.known.get(&name).map_or(&[], Vec::as_slice)).await,
            Err(error) if error.kind == ErrorKind::Data => Err(error),
            Err(error) => return Err(error),
        };
        // In the binlog, MariaDB's UUID and INET types look like BINARY. Only the catalog's `declared` type tells them
        // apart.
        for (column, layout) in definition.iter().flat_map(|definition| &definition.columns).zip(&map.layouts) {
            if is_mariadb && column.declared.is_empty() && layout.may_be_plugin_type() {
                let message = "the column has changed since this point of the binlog; if it was a UUID or an address, \
                    its older values arrive as bytes";
                settings.warn(format_args!("{name}.{}", column.name), "type", message);
            }
        }

        let table = definition.and_then(|definition| capture.table(definition));
        Ok(Some(Mapped { name, layouts: map.layouts, table, is_captured, has_signals }))
    }

    /// Emits the rows of one event, and advances the offset row by row. `op` is Debezium's code: `c` for an insert, `u`
    /// for an update, and `d` for a delete.
    async fn rows(&mut self, mapped: &Mapped, event: &Event, op: &'static str, number: u64) -> Result<()> {
        let capture = &mut *self.capture;
        let corrupt = || Error::data(malformed("a row"));
        if self.is_source_excluded {
            capture.events.skip("the event", &self.source, EXCLUDED);
            return Ok(());
        }

        // `images` are the bytes of the rows, and `is_full` says that they have all of the table's columns.
        let (images, is_full) = rows::images(event, op, mapped.layouts.len()).ok_or_else(corrupt)?;
        if event.code == PARTIAL_UPDATE_ROWS {
            return Err(Error::data(
                "a session has logged a partial JSON update; give all sessions binlog_row_value_options = ''",
            ));
        } else if !is_full || mapped.layouts.is_empty() {
            // If the table map was unusable, its error is the better explanation.
            mapped.table.as_ref().map_err(Error::clone)?;
            return Err(Error::data(
                "a session has logged only some columns; give all sessions binlog_row_image = FULL",
            ));
        }

        let mut input = Input(&images);
        // An update has the old row in `first` and the new one in `second`. Other events have only `first`.
        let mut first = Vec::new();
        let mut second = Vec::new();
        for row in 0.. {
            if input.0.is_empty() {
                break;
            } else if capture.is_full() {
                capture.flush().await?;
            }

            let left = input.0.len();
            rows::read(&mapped.layouts, &mut input, &images, &mut first).ok_or_else(corrupt)?;
            if op == "u" {
                rows::read(&mapped.layouts, &mut input, &images, &mut second).ok_or_else(corrupt)?;
            }
            capture.batch_bytes += left - input.0.len();

            // An earlier run has emitted the rows before `processed`.
            let is_repeated = (number, row) < capture.offset.processed;
            let count = capture.record_count();
            let table = match &mapped.table {
                Err(_) if is_repeated => continue,
                table => table.as_ref().map_err(Error::clone)?,
            };

            self.source.row = row;
            // With `auto.repair`, `repeats_until` is the end of the binlog when the task resumed. An earlier run may
            // have written the rows before it, and a copy without a key would have them twice. No report is needed if
            // the table's events already have a `part`: the header which says that a new read of the table is due or
            // running, or that a new key was reported.
            let may_repeat = !table.has_key() && self.end.order() <= capture.repeats_until.order();
            if may_repeat && mapped.is_captured && capture.queue.part_of(&table.id).is_none() {
                capture.repairs.report_repeats(&mut capture.queue, &table.id);
            }

            // If the running read of a table without a key already has this change, the change is marked `Due`, like
            // one from before that read. That tells a sink that the read sends the row again.
            let has_read = self.backfill.has_read(table);
            self.source.part = capture.queue.part_of(&table.id).map(|part| if has_read { Part::Due } else { part });
            match op {
                _ if !mapped.is_captured => {}
                "u" => capture.events.update(table, &first, &second, &self.source)?,
                _ => capture.events.row(op, table, &first, &self.source)?,
            }

            if is_repeated {
                // The row only counts for the transaction's metadata.
                capture.events.envelopes.records.truncate(count);
                continue;
            } else if capture.record_count() > count {
                // An incremental snapshot must not emit an older version of this row afterwards.
                self.backfill.supersede(table, [&first, &second]);
            }

            // With the GTID and the checksum, the stream can find this row on another server after a failover.
            if capture.offset.processed.0 != number {
                capture.offset.partial = self.source.gtid.clone().map(|gtid| (gtid, self.checksum));
            }
            capture.offset.processed = (number, row + 1);
            if mapped.has_signals && op == "c" {
                Box::pin(self.backfill.signal(capture, signals::of_row(table, &first))).await?;
            }
        }
        Ok(())
    }

    /// Handles a statement in the binlog: DDL, a TRUNCATE, or a change that was logged without its rows.
    async fn statement(&mut self, event: &Event) -> Result<()> {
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
