//! Reads a table's records, and turns those that the options select into rows.
//!
//! An `@latest` table has only the latest value of each key. A *captured* table has Debezium's change events. A value
//! has two *layers* of fields: the outer one has its own members, and the inner one has the columns of a change event's
//! row. Arrays of two *parts* have the key at 0 and the value at 1.
//!
//! A table's columns come from its schemas and from a *sample* of its records. The *plan* has the columns that the
//! statement uses, and the *bounds* are the partitions, offsets and timestamps that its conditions allow.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use vltava_client::ConsumerRecord;

use crate::column_ids::ColumnIds;
use crate::columns::{FIRST_FIELD, HEADERS, KEY, NEW, OFFSET, PARTITION, TIMESTAMP, VALUE};
use crate::decode::{Decoding, Part};
use crate::error::Result;
use crate::fields::{DELETED, Field, Layer, Opened, Place};
use crate::plan::{Bounds, Plan};
use crate::steps::Selection;
use crate::table::Table;
use crate::topic::Records;
use crate::{Error, ErrorKind, Event, Type, Value, latest, reads, row};

/// The keys of an `@latest` table that a scan takes at a time.
const PAGE_KEYS: usize = 256;
/// The maximum number of fields outside the sample that get a warning, and the length to which it cuts a name.
const MAX_UNKNOWN_FIELDS: usize = 5;
const MAX_NAME_CHARACTERS: usize = 60;

/// The values of the used columns of one record.
pub(crate) struct Row {
    /// Differs between the rows of one table, and is the same in each scan.
    pub(crate) id: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) values: Vec<Value>,
}

/// One pass over a table's records.
pub(crate) struct Scan<'a> {
    table: &'a Table,
    plan: Arc<Plan>,
    source: Source,
    chunk: std::vec::IntoIter<ConsumerRecord>,
    decoding: Decoding,
    /// The columns' types. The first value decides one that is unknown.
    kinds: Vec<Type>,
    /// For each column, its position in a row if it is used.
    slots: Vec<Option<usize>>,
    /// Whether the key and the value are decoded.
    decodes: [bool; 2],
    /// Whether the value's fields are read, and whether the plan uses a field of the outer layer.
    opens_value: bool,
    uses_outer_fields: bool,
    /// Whether it is an `@latest` table whose values say that their rows are deleted.
    skips_deletes: bool,
    /// The used columns of a captured table that no row has lacked so far.
    complete_columns: Vec<usize>,
    /// For the last header of column ids, the used columns that its events have under other names.
    renames: Option<(Option<Vec<u8>>, Vec<Rename>)>,
    /// Whether the plan uses the columns that `*` stands for, and not the whole value.
    may_be_star: bool,
    /// Whether the statement may list the items of a field, and the scan has not warned that this rounds one.
    may_round_items: bool,
    /// The records in the window of a standing query. For any other query it has all records.
    selection: Selection,
    /// The timestamps that both the options and the bounds allow.
    times_ms: std::ops::Range<i64>,
    /// Whether it has no bounds of its own, and has found no record in `times_ms` yet.
    is_empty: bool,
    /// The warnings about the current record that have not been sent yet.
    warnings: Vec<String>,
    /// The columns that it has reported as masked.
    masked: BTreeSet<usize>,
    /// The new records whose fields it has read, and for each used column whether any record has had its field. A
    /// record is new unless an earlier run of a standing query has reported it.
    new_records: u64,
    is_found: Vec<bool>,
}

/// A column's position, and the name of its field in a change event.
type Rename = (usize, String);

enum Source {
    Topic(Records),
    /// The last key that the scan has taken.
    Latest(Option<latest::Key>),
}

impl<'a> Scan<'a> {
    /// Starts a scan of the current run's offsets, within `bounds`. It decodes only what the plan and the filter use.
    pub(crate) fn new(table: &'a Table, plan: Arc<Plan>, bounds: &Bounds) -> Result<Scan<'a>> {
        let session = &table.session;
        let state = table.state.lock();
        let mut ranges = state.ranges.clone();
        let selection = state.selection.clone();
        drop(state);

        // An `@latest` table is in memory, and its scan starts before the first key.
        let source = if table.is_latest() {
            Source::Latest(None)
        } else {
            ranges.retain(|partition, _| bounds.partitions.contains(&(*partition).into()));
            for range in ranges.values_mut() {
                *range = range.start.max(bounds.offsets.start)..range.end.min(bounds.offsets.end);
            }
            table.topic.skip_before(session, &mut ranges, bounds.times_ms.start)?;
            Source::Topic(Records::new(session, &table.topic.name, &ranges))
        };

        // An `@latest` table has all keys, however old their last records are.
        let selected_ms = if table.is_latest() { i64::MIN..i64::MAX } else { session.options.times_ms() };
        let times_ms = selected_ms.start.max(bounds.times_ms.start)..selected_ms.end.min(bounds.times_ms.end);

        let columns = &table.columns;
        let slots: Vec<_> =
            (0..columns.len()).map(|column| plan.used.iter().position(|used| *used == column)).collect();
        let used_fields = || plan.used.iter().filter(|column| **column >= FIRST_FIELD).map(|column| &columns[*column]);
        let uses_outer_fields = used_fields().any(|column| column.layer == Layer::Outer);

        // Only its value shows that a key's last change event has deleted the row. A flattened event is only the row,
        // with the field `__deleted`.
        let is_flattened = !session.options.has_untyped_json && table.position(Layer::Outer, DELETED).is_some();
        let skips_deletes = table.is_latest() && (table.is_captured || is_flattened);
        let opens_value = used_fields().next().is_some() || skips_deletes;
        let complete_columns =
            plan.used.iter().copied().filter(|column| columns[*column].layer == Layer::Inner).collect();
        // A key or value that is forced to text is shown as its raw bytes, and needs no decoding.
        let decodes = |part: usize| {
            let is_whole_decoded = slots[KEY + part].is_some() && !columns[KEY + part].is_forced_to_text;
            is_whole_decoded || session.options.filter.reads()[part] || (part == 1 && opens_value)
        };

        Ok(Scan {
            table,
            source,
            chunk: Vec::new().into_iter(),
            decoding: Decoding::new(session, &table.topic.name, table.decoder.clone()),
            kinds: columns.iter().map(|column| column.kind).collect(),
            decodes: [0, 1].map(decodes),
            opens_value,
            uses_outer_fields,
            skips_deletes,
            complete_columns,
            renames: None,
            may_be_star: slots[VALUE].is_none()
                && columns.iter().zip(&slots).all(|(column, at)| column.is_hidden || at.is_some()),
            may_round_items: ["json_each", "json_tree"].iter().any(|name| session.words.lock().contains(*name)),
            slots,
            new_records: 0,
            is_found: vec![false; plan.used.len()],
            plan,
            selection,
            times_ms,
            is_empty: [&bounds.partitions, &bounds.offsets, &bounds.times_ms]
                .iter()
                .all(|range| **range == (i64::MIN..i64::MAX)),
            warnings: Vec::new(),
            masked: BTreeSet::new(),
        })
    }

    /// The next row that the time range and the filter accept. An unreadable record fails the query, unless that skips
    /// errors.
    pub(crate) fn next(&mut self) -> Result<Option<Row>> {
        let session = &*self.table.session;
        let options = &session.options;
        while let Some(record) = self.next_record()? {
            // The range excludes its end, so without the `min` even an unlimited one would drop the largest timestamp.
            if !self.times_ms.contains(&record.timestamp_ms.min(i64::MAX - 1)) {
                continue;
            }
            self.is_empty = false;
            let mut parts = <[Part; 2]>::default();
            for part in (0..2).filter(|part| self.decodes[*part]) {
                parts[part] = self.decoding.decode(session, &record, part)?;
            }

            // The filter cannot judge a part that was not decoded, so that is a fault of the record.
            let undecodable = (0..2).find_map(|part| match &parts[part] {
                Part::Undecodable(reason) if options.filter.reads()[part] => Some((KEY + part, reason.clone())),
                _ => None,
            });
            // The filter gets the decoded JSON of a part, or else its raw bytes.
            let texts = [parts[0].or(record.key.as_deref()), parts[1].or(record.value.as_deref())];
            let row = match undecodable {
                Some(fault) => Err(fault),
                None if options.filter.accepts(&record, texts) => self.row(&record, &parts),
                None => continue,
            };
            self.warnings.drain(..).try_for_each(|text| session.warn(text))?;
            match row {
                Ok(None) => {}
                Ok(Some(row)) if self.decoding.has_masked() => return self.report_masks(&row).map(|()| Some(row)),
                Ok(row) => return Ok(row),
                Err((column, reason)) => self.reject(&record, column, &reason)?,
            }
        }

        // At its end, the scan leaves what the table's warnings need: whether it was empty, and which fields it has
        // found.
        self.table.state.lock().has_empty_scan |= self.is_empty;
        let found = self.plan.used.iter().copied().zip(self.is_found.iter().copied());
        self.table.count_missing_fields(found, std::mem::take(&mut self.new_records));
        Ok(None)
    }

    /// All masked values are equal, so a count, a condition or a join over them has another result than the data.
    /// So the caller is told once about each column that has such a value.
    fn report_masks(&mut self, row: &Row) -> Result<()> {
        let table = self.table;
        for (&column, value) in self.plan.used.iter().zip(&row.values) {
            if !self.masked.contains(&column) && self.decoding.is_masked(value) {
                self.masked.insert(column);
                let column = table.columns[column].name.clone();
                table.session.send(Ok(Event::Masked { table: table.name.clone(), column }))?;
            }
        }
        Ok(())
    }

    /// The next record of the window, after masking. It fetches further records as needed.
    fn next_record(&mut self) -> Result<Option<ConsumerRecord>> {
        let session = &*self.table.session;
        loop {
            if let Some(record) = self.chunk.next() {
                return Ok(Some(record));
            }
            let chunk = match (&mut self.source, &self.table.latest) {
                (Source::Topic(records), _) => records.next_chunk(session)?,
                (Source::Latest(after), latest) => {
                    // This enforces the query's limits, as `next_chunk` does for a topic.
                    session.check()?;
                    latest.as_ref().and_then(|latest| latest.lock().page(after, PAGE_KEYS))
                }
            };
            let Some(mut chunk) = chunk else { return Ok(None) };
            // The marker with which change capture ends a read of a table is no row. A filler key exists only because
            // the topic is compacted, so it is shown as null.
            chunk.retain(|record| self.selection.contains(record) && reads::end_of(record).is_none());
            for record in chunk.iter_mut().filter(|record| reads::has_filler_key(record)) {
                record.key = None;
            }
            self.decoding.mask(session, &mut chunk)?;
            self.chunk = chunk.into_iter();
        }
    }

    /// `None` for a deleted row of an `@latest` table. An error has the position of the column, and the reason.
    fn row(&mut self, record: &ConsumerRecord, parts: &[Part; 2]) -> Result<Option<Row>, (usize, String)> {
        let table = self.table;
        let partition = record.partition.partition;

        let mut values = Vec::with_capacity(self.plan.used.len());
        for &column in &self.plan.used {
            values.push(match column {
                PARTITION => Value::Integer(partition.into()),
                OFFSET => Value::Integer(record.offset),
                TIMESTAMP if record.timestamp_ms >= 0 => Value::Integer(record.timestamp_ms),
                KEY | VALUE => {
                    let raw = [&record.key, &record.value][column - KEY].as_deref();
                    let part = &parts[column - KEY];
                    match table.columns[column].is_forced_to_text {
                        true => raw.map_or(Value::Null, row::text_or_bytes),
                        false => row::of_part(part, raw, self.kinds[column], column == KEY)
                            .map_err(|reason| (column, reason))?,
                    }
                }
                HEADERS => row::of_headers(record),
                NEW => Value::Boolean(self.selection.is_new(record)),
                // Fields are filled in below. A negative timestamp means that the record has none.
                _ => Value::Null,
            });
        }
        if self.opens_value
            && let Some(text) =
                row::object_text(&parts[1], record.value.as_deref()).map_err(|reason| (VALUE, reason))?
        {
            let opened =
                Opened::new(text, self.decoding.schema_of(record, &parts[1]), &table.schemas, table.is_captured);
            if self.skips_deletes && opened.is_delete() {
                return Ok(None);
            }
            self.new_records += u64::from(self.selection.is_new(record));
            let renames = self.renames_in(record, &opened);
            match self.read_fields(&opened, &renames, &mut values) {
                // A value that is no object has null in all fields. That is no error if the statement also uses the
                // whole value, because it can then tell such records from the others.
                Err((VALUE, _)) if self.slots[VALUE].is_some() && !text.trim_start().starts_with('{') => {}
                read => read?,
            }
        }

        // An offset has fewer than 44 bits in practice, and a partition fewer than 20.
        let id = (i64::from(partition) << 44) ^ record.offset;
        Ok(Some(Row { id, timestamp_ms: record.timestamp_ms, values }))
    }

    /// The used columns that a change event has only under other names.
    fn renames_in(&mut self, record: &ConsumerRecord, opened: &Opened<'_>) -> Vec<Rename> {
        let table = self.table;
        // A header of each event has ids that identify its columns across renames.
        let Some(ids) = &table.column_ids else { return Vec::new() };
        let header = ColumnIds::header(record);
        let name = |column: usize| table.columns[column].field.as_deref().unwrap_or_default();

        // The renames are cached for as long as the header stays the same.
        self.renames.take_if(|(known, _)| known.as_deref() != header);
        let used = &self.plan.used;
        let (_, renames) = self.renames.get_or_insert_with(|| {
            let inner = used.iter().filter(|column| table.columns[**column].layer == Layer::Inner);
            let renames = inner.filter_map(|&column| Some((column, ids.other_name(name(column), header)?)));
            (header.map(<[u8]>::to_vec), renames.collect())
        });
        let applies = |(column, other): &&Rename| opened.lacks_column(name(*column)) && !opened.lacks_column(other);
        renames.iter().filter(applies).cloned().collect()
    }

    /// Writes the used fields of the value into `values`. `opened` is the value without its envelopes, which are the
    /// wrapper with Connect's schema and the change event around a row. An error has the first column that cannot be
    /// read, or `VALUE` if the value is no valid object.
    fn read_fields(
        &mut self,
        opened: &Opened<'_>,
        renames: &[Rename],
        values: &mut [Value],
    ) -> Result<(), (usize, String)> {
        let table = self.table;
        let mut fault = None;
        // This counts those of `complete_columns` that the record has, so that only a record with fewer needs a search.
        let mut present_columns = 0;
        let uses_outer_fields = self.uses_outer_fields;

        // `column` is `None` for a field that the sample lacked.
        let mut read_field = |field: &Field<'_>, column: Option<usize>| {
            let Some(column) = column else {
                // `is_shown` is false for the fields that `*` leaves out anyway: a change event's own members, and the
                // former names of renamed columns.
                if self.may_be_star && field.place.is_shown {
                    self.warn_of_unknown_field(opened, field.place.name);
                }
                return;
            };

            let Some(slot) = self.slots[column] else { return };
            self.is_found[slot] = true;
            let kind = &mut self.kinds[column];
            // A field with `is_default` is not in the record. Its value is the newest schema's default.
            let is_written = field.place.layer == Layer::Inner && !field.is_default;
            present_columns += usize::from(is_written && self.complete_columns.contains(&column));

            // `check_presence` rejects the placeholder that Debezium writes for a large value which an update has not
            // changed.
            let is_checked = !table.columns[column].is_forced_to_text && !table.session.options.has_untyped_json;
            let presence = if is_checked { opened.check_presence(field) } else { Ok(()) };
            // `typed` is the field's JSON in the form of its schema's type. `of_field` converts that to the column's
            // type, and sets `kind` if it is still unknown.
            let json = presence.and_then(|()| field.typed());
            match json.and_then(|json| row::of_field(&json, &table.columns[column], kind)) {
                Ok(value) => {
                    // `divides` is true if the statement may have a division. With `Type::Real`, the scan converts the
                    // column's later integers to doubles, and does not warn again.
                    if *kind == Type::Integer && matches!(value, Value::Real(_)) && table.session.divides.load(Relaxed)
                    {
                        *kind = Type::Real;
                        let name = &table.columns[column].name;
                        self.warnings.push(format!(
                            "{name} has integers and fractions, and `/` truncates some integers; divide 1.0 * {name}"
                        ));
                    }
                    if self.may_round_items && matches!(&value, Value::Json(json) if row::has_long_integer(json)) {
                        self.may_round_items = false;
                        let name = &table.columns[column].name;
                        self.warnings.push(format!(
                            "{name} has an integer beyond 64 bits, which json_each and json_tree round; {name} -> \
                             fullkey gives its text"
                        ));
                    }
                    values[slot] = value;
                }
                Err(reason) => _ = fault.get_or_insert((column, reason)),
            }
        };

        // A field fills the column of its own name. It also fills a column that has been renamed, if the event has that
        // column under this name. Without `uses_outer_fields`, a change event's own members are skipped.
        let read = opened.for_each_field(uses_outer_fields, |field| {
            let Place { layer, name, .. } = field.place;
            read_field(&field, table.position(layer, name));
            if let Some((column, _)) = renames.iter().find(|(_, other)| layer == Layer::Inner && other == name) {
                read_field(&field, Some(*column));
            }
        });
        read.map_err(|reason| (VALUE, reason))?;
        if present_columns < self.complete_columns.len() {
            self.warn_of_missing_columns(opened, renames);
        }
        fault.map_or(Ok(()), Err)
    }

    /// Warns once of each used column that this change event lacks, and removes it from `complete_columns`.
    fn warn_of_missing_columns(&mut self, opened: &Opened<'_>, renames: &[Rename]) {
        let table = self.table;
        let is_missing = |column: &mut usize| {
            let is_renamed = renames.iter().any(|(renamed, _)| *renamed == *column);
            !is_renamed && table.columns[*column].field.as_ref().is_some_and(|field| opened.lacks_column(field))
        };
        for column in self.complete_columns.extract_if(.., is_missing) {
            self.warnings.push(format!(
                "some rows of {} lack the column {}, which was added, renamed or dropped. They have null in it, or \
                 the schema's default, which is 0 or 1970 if the database computes it; \
                 `vltava connect snapshot CONNECTOR TABLE --replace` reads the table again",
                table.name, table.columns[column].name
            ));
        }
    }

    /// Warns that `*` lacks a field which the sample did not have. Only the first few such fields of a table are named.
    #[cold]
    fn warn_of_unknown_field(&mut self, opened: &Opened<'_>, name: &str) {
        let name: String = name.chars().take(MAX_NAME_CHARACTERS).collect();
        let unknown = &mut self.table.state.lock().unknown_fields;
        if unknown.len() < MAX_UNKNOWN_FIELDS && unknown.insert(name.clone()) {
            let topic = &self.table.name;
            let path = opened.path(&name);
            self.warnings.push(format!(
                "* leaves out the field {name}, which the sample of {topic} lacks; read it with _value ->> '{path}'"
            ));
        }
    }

    /// Fails the query for an unreadable record. A query that skips errors counts the record instead, and the memory
    /// for remembering it counts against its limit.
    fn reject(&self, record: &ConsumerRecord, column: usize, reason: &str) -> Result<()> {
        let name = &self.table.columns[column].name;
        let fault = || format!("cannot read {name} at offset {} of {}: {reason}", record.offset, record.partition);
        if !self.table.session.options.skips_errors {
            return Err(Error::new(ErrorKind::Record, fault()));
        }

        let skipped = &mut self.table.state.lock().skipped;
        let bytes_before = skipped.bytes();
        skipped.add(record.partition.partition, record.offset, fault);
        let purpose = || format!("the offsets of the skipped records of {}", self.table.name);
        self.table.session.reserve(skipped.bytes() - bytes_before, purpose)
    }
}
