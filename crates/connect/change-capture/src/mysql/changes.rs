//! Turns the events of a committed transaction into records. An error of the kind `Data` is a change that it cannot read.
//!
//! This module reads the table maps and the row events. `changes/query_events.rs` handles statements, such as DDL.
//!
//! A copy is a table that a sink builds from the records.

mod query_events;

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::read::Part;
use connect_api::{Bytes, Error, ErrorKind, Result};

use super::backfill::Backfill;
use super::binlog::{Event, Kind};
use super::capture::{Capture, MAX_CACHED};
use super::catalog::Name;
use super::config::FAILURE_MODE;
use super::events::Source;
use super::input::{Input, malformed, text};
use super::offset::Position;
use super::rows::{self, Layout};
use super::table::Table;
use super::table_map::{self, TableMap};
use super::{history, signals, unlogged};
use crate::debezium::envelopes::now_us;
use crate::debezium::time::SECOND_US;

/// The code of the row event that has only the changed parts of JSON values.
const PARTIAL_UPDATE_ROWS: u8 = 39;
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
            if op != "c" && !table.has_key() && mapped.is_captured && !has_read && !is_repeated {
                capture.repairs.report_keyless_change(&mut capture.queue, &table.id, now_us() / 1000);
            }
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
}
