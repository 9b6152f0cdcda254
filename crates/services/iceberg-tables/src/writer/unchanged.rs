//! Fills in the fields for which Debezium has sent a placeholder, from the previous row of the key. A placeholder
//! stands for a large value that an update has left unchanged, and that the database's log therefore omits.
//!
//! That row is in the buffer, in a pending file or in the table. The rows are completed while those files are read, so that
//! many large values are never in memory together.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use iceberg::data_file::DataReader;
use iceberg::{Batch, DataFile, Field, Schema, Span};
use types::canary::planted;

use super::key_index::{Entry, hash_of, number_of};
use super::new_files::NewFiles;
use super::order::{KeyEvent, by_key, events_of};
use super::upserts::row_of;
use super::{MAX_BUFFER_BYTES, Target, Writer};
use crate::error::{Error, Result};
use crate::rows::{KAFKA, KafkaColumn, first_of_field, kafka_field};

/// A buffered row with placeholders.
pub(super) struct Unchanged {
    /// For each such top-level field, the id of its first column. The value may be in any of its columns.
    pub(super) fields: Vec<i32>,
    /// The record's value, which is stored with the error if the previous row is not found.
    pub(super) raw: Vec<u8>,
}

/// Where a field's value is.
#[derive(Clone, Copy, PartialEq)]
enum Origin {
    Buffer(usize),
    /// In the key's row from before the buffer.
    Stored,
    /// The key was deleted, as happens when an update changes the primary key.
    Unknown,
}

/// A row to complete.
struct Patch<'a> {
    row: usize,
    raw: &'a [u8],
    /// By the field's id.
    origins: Vec<(i32, Origin)>,
}

/// Some rows of a batch, with their spans in each column.
struct Picked<'a> {
    batch: &'a Batch,
    spans: HashMap<usize, Vec<Span>>,
}

impl<'a> Picked<'a> {
    fn new(batch: &'a Batch, rows: &BTreeSet<usize>) -> Picked<'a> {
        let mut spans: HashMap<usize, Vec<Span>> = HashMap::new();
        for column in batch.columns.iter().filter(|_| !rows.is_empty()) {
            for (row, span) in column.spans().enumerate().filter(|(row, _)| rows.contains(row)) {
                spans.entry(row).or_default().push(span);
            }
        }
        Picked { batch, spans }
    }
}

#[derive(Default)]
pub(super) struct Completed {
    /// The buffer's rows in the order of the files.
    pub(super) order: Vec<usize>,
    /// The errors of those whose previous row lacks a value.
    pub(super) errors: Vec<String>,
}

/// The completed rows.
struct Output<'a> {
    schema: &'a Schema,
    /// For each top-level column, the id of the first column of its field.
    field_ids: Vec<i32>,
    buffer: Picked<'a>,
    batch: Batch,
    /// The positions of the batch's rows in the buffer.
    rows: Vec<usize>,
    completed: Completed,
}

impl Output<'_> {
    /// Appends a row with the previous values in place of its placeholders. `stored` is the key's row from a file, if
    /// one was found. A value that cannot be found becomes a null, and gives the row an error.
    fn complete(&mut self, patch: &Patch<'_>, stored: Option<(&Picked<'_>, usize)>) {
        let [value, error] =
            [KafkaColumn::Value, KafkaColumn::Error].map(|column| kafka_field(self.schema, column).columns.start);
        let columns = || self.schema.root().children.iter().zip(&self.field_ids);
        // This yields the row from which a field is copied. One without a placeholder comes from the row itself.
        let source_of = |field_id: i32| match patch.origins.iter().find(|(id, _)| *id == field_id) {
            None => Some((&self.buffer, patch.row)),
            Some((_, origin)) => {
                let source = match origin {
                    Origin::Buffer(row) => Some((&self.buffer, *row)),
                    Origin::Stored => stored,
                    Origin::Unknown => None,
                };
                // A placeholder never stands for a null. If all columns of the field are null in that row, the value
                // did not fit or came under another name, so it counts as not found.
                source.filter(|(picked, row)| {
                    let mut own =
                        columns().filter(|(_, id)| **id == field_id).flat_map(|(column, _)| column.columns.clone());
                    own.any(|index| !picked.spans[row][index].values.is_empty())
                })
            }
        };

        let mut unknown = None;
        for (field, field_id) in columns() {
            let source = source_of(*field_id);
            for index in field.columns.clone() {
                match source {
                    Some((from, row)) => {
                        self.batch.columns[index].push_row(&from.batch.columns[index], &from.spans[&row][index])
                    }
                    // The definition and repetition levels 0 are a null.
                    None => self.batch.columns[index].push_levels(0, 0),
                }
            }
            unknown = unknown.or(source.is_none().then_some(&field.name));
        }

        if let Some(name) = unknown {
            let cause =
                format!("{name}: the event leaves it unchanged, but the table does not have its previous value");
            // The raw record and the error replace what was copied into `_kafka`. Both are one definition level below
            // it.
            for (index, bytes) in [(value, patch.raw), (error, cause.as_bytes())] {
                let column = &mut self.batch.columns[index];
                column.pop_row();
                column.push_levels(self.schema.root().child(KAFKA).map_or(0, |kafka| kafka.definition) + 1, 0);
                column.push_bytes(bytes);
            }
            self.completed.errors.push(cause);
        }

        self.batch.rows += 1;
        self.rows.push(patch.row);
    }

    /// Writes the completed rows if they take at least `limit` bytes.
    async fn write_if_full(&mut self, file: &mut NewFiles<'_>, limit: usize) -> Result<()> {
        if self.batch.bytes() >= limit {
            // `write` returns the positions of the batch's rows in the order in which the files have them.
            let order = file.write(std::mem::replace(&mut self.batch, Batch::of(self.schema))).await?;
            self.completed.order.extend(order.into_iter().map(|index| self.rows[index]));
            self.rows.clear();
        }
        Ok(())
    }
}

impl Writer {
    /// Completes the kept rows of `buffer` that have placeholders, and writes them to `file`. A row `is_kept` if it is
    /// its key's last event and no truncate follows. `events` are the buffer's events, sorted by key, and `truncates`
    /// has the number of its rows before each partition's last truncate.
    pub(super) async fn write_unchanged(
        &self,
        buffer: &Batch,
        events: &[KeyEvent],
        truncates: &BTreeMap<i32, usize>,
        is_kept: &[bool],
        file: &mut NewFiles<'_>,
    ) -> Result<Completed> {
        // `target` is `None` until the table exists. `upserts.unchanged` has the buffered rows with placeholders.
        let Some(target) = self.target.as_ref().filter(|target| !target.upserts.unchanged.is_empty()) else {
            return Ok(Completed::default());
        };

        let mut patches = target.patches(events, truncates, is_kept);
        // These are the buffered rows that the patches read.
        let origins = patches.values().flat_map(|patch| &patch.origins);
        let mut rows: BTreeSet<usize> = patches.values().map(|patch| patch.row).collect();
        rows.extend(origins.filter_map(|(_, origin)| if let Origin::Buffer(row) = origin { Some(*row) } else { None }));

        let schema = &target.rows.schema;
        let root = schema.root();
        let mut output = Output {
            schema,
            // A field whose type has changed has several columns. The id of the first one identifies the field.
            field_ids: root.children.iter().map(|column| first_of_field(root, column)).collect(),
            buffer: Picked::new(buffer, &rows),
            batch: Batch::of(schema),
            rows: Vec::new(),
            completed: Completed::default(),
        };

        // Previous rows that are not in the buffer are in files, of which only the row groups with such a row are read.
        let stored =
            patches.iter().filter(|(_, patch)| patch.origins.iter().any(|(_, origin)| *origin == Origin::Stored));
        let keys: Vec<Entry> = stored.map(|(key, _)| *key).collect();
        // Only the columns of fields with placeholders are read, because a list in another column can need much
        // memory in the current schema.
        let ids: BTreeSet<i32> = patches.values().flat_map(|patch| &patch.origins).map(|(id, _)| *id).collect();
        let fields = root.children.iter().filter(|column| ids.contains(&first_of_field(root, column)));
        let leaves: BTreeSet<i32> = fields.flat_map(Field::leaves).map(|leaf| leaf.id).collect();
        let needed = schema.project(|leaf| leaves.contains(&leaf.id));

        // `wanted` maps the position of each needed row in the Parquet file `source` to its key. `group` is the range
        // of a row group's positions, and `first` is the position of the next batch.
        for (source, wanted) in self.stored_rows(target, keys).await? {
            let mut reader = DataReader::open(&target.files, &source, &needed).await?;
            for (index, (group, _)) in reader.groups().into_iter().enumerate() {
                reader.select_group(index);
                let mut first = group.start;
                while wanted.range(first..group.end).next().is_some()
                    && let Some(batch) = reader.next().await?
                {
                    // `convert` gives the batch all columns of the schema, with nulls in those that were not read.
                    let batch = batch.convert(&needed, schema);
                    let here: Vec<(usize, Entry)> = wanted
                        .range(first..first + batch.rows as u32)
                        .map(|(position, key)| ((position - first) as usize, *key))
                        .collect();
                    let picked = Picked::new(&batch, &here.iter().map(|(row, _)| *row).collect());
                    for (row, key) in here {
                        if let Some(patch) = patches.remove(&key) {
                            output.complete(&patch, Some((&picked, row)));
                        }
                    }
                    first += batch.rows as u32;
                    output.write_if_full(file, MAX_BUFFER_BYTES / 2).await?;
                }
            }
        }

        // The remaining patches need no stored row, or theirs was not found.
        for patch in patches.values() {
            output.complete(patch, None);
        }
        // The limit 0 writes the rest.
        output.write_if_full(file, 0).await?;
        Ok(output.completed)
    }

    /// The files that have the live rows of these sorted keys, each with the key of each position.
    /// An `Entry` packs a key's hash, a row number and a partition. A key is an `Entry` with only the hash. A pending
    /// file has been flushed, but not yet committed to the table.
    async fn stored_rows(&self, target: &Target, keys: Vec<Entry>) -> Result<Vec<(DataFile, BTreeMap<u32, Entry>)>> {
        let mut found: Vec<_> = target.pending.iter().map(|file| (file.clone(), BTreeMap::new())).collect();
        let mut committed = Vec::new();
        for key in keys {
            // A key with a flushed event has its last row in a pending file, unless that event is a delete. Only the
            // other keys are looked up in the table.
            let Some(last) = events_of(&target.upserts.flushed, key).last().map(|event| event.entry) else {
                committed.push(key);
                continue;
            };
            if let Some((index, position)) = row_of(last).map(|row| target.locate(row))
                && !target.upserts.is_truncated(last, Some(index))
            {
                found[index].1.insert(position, key);
            }
        }

        if !committed.is_empty() {
            let mut index = self.state.index.lock().await;
            let table = self.lake.catalog.load(&self.table_name).await?.ok_or(Error::Superseded)?;
            // This fails if another writer has changed the table.
            self.check(Some(&table))?;
            // `live_files` lists the files of the current snapshot. It can also keep one column's upper bounds, which
            // are not needed here.
            let no_bounded_column = 0;
            let live = table.live_files(no_bounded_column).await?;
            // This updates the index of keys for those files. The number in each of its entries is the row's position.
            index.follow(&live, target).await?;
            for data in &live.data {
                let mut rows = index.find(&data.file, &committed)?;
                // `None` says that the row is in a committed file, not in a pending one.
                rows.retain(|row| !target.upserts.is_truncated(*row, None));
                if !rows.is_empty() {
                    let deleted = live.deleted_positions(&target.files, data).await?;
                    let is_live = |entry: &Entry| deleted.binary_search(&number_of(*entry)).is_err();
                    // `planted` is a deliberate bug that only tests turn on.
                    rows.retain(|entry| is_live(entry) || planted("table-copies-deleted-value"));
                    found.push((
                        data.file.clone(),
                        rows.into_iter().map(|row| (number_of(row), hash_of(row))).collect(),
                    ));
                }
            }
        }

        found.retain(|(_, rows)| !rows.is_empty());
        Ok(found)
    }
}

impl Target {
    /// The kept rows with placeholders, by their key.
    fn patches(
        &self,
        events: &[KeyEvent],
        truncates: &BTreeMap<i32, usize>,
        is_kept: &[bool],
    ) -> BTreeMap<Entry, Patch<'_>> {
        let unchanged = &self.upserts.unchanged;
        let patch = |events: &[KeyEvent]| {
            let (last, earlier) = events.split_last()?;
            let row = row_of(last.entry).filter(|row| is_kept[*row])?;
            let own = unchanged.get(&row)?;
            // The value is in the key's latest earlier row that has no placeholder for it. A delete or a truncate ends
            // the search. Without such an event in the buffer, the value is in a file.
            let origin = |id: &i32| {
                let found = earlier.iter().rev().find_map(|event| match row_of(event.entry) {
                    Some(row) if truncates.get(&event.partition()).is_some_and(|end| row < *end) => {
                        Some(Origin::Unknown)
                    }
                    Some(row) if unchanged.get(&row).is_some_and(|entry| entry.fields.contains(id)) => None,
                    Some(row) => Some(Origin::Buffer(row)),
                    None => Some(Origin::Unknown),
                });
                (*id, found.unwrap_or(Origin::Stored))
            };
            Some((last.hash(), Patch { row, raw: &own.raw, origins: own.fields.iter().map(origin).collect() }))
        };
        by_key(events).filter_map(patch).collect()
    }
}
