//! Keeps the last row of each key. The writer only notes which keys it has touched. A flush drops the buffered rows that
//! later ones replace, and a commit turns the keys into position deletes.

use std::collections::BTreeMap;
use std::mem::take;

use iceberg::data_file::{DataReader, DataWriter, write_deleted_positions};
use iceberg::{Batch, Change, DataFile, LiveFiles};
use vltava_client::ConsumerRecord;

use super::key_index::{Entry, KeyHasher, KeyIndex, LATE, hash_of, may_be_older, number_of, partition_of, with_number};
use super::unchanged::Unchanged;
use super::{Target, Writer};
use crate::error::Result;
use crate::options::Mode;
use crate::rows::{Full, KafkaColumn, Rows, kafka_field};
use crate::values::Value;
use crate::values::debezium::{Event, Placeholder};

/// With this many keys, the writer commits before the interval ends.
const MAX_TOUCHED_KEYS: usize = 1 << 19;
/// The most buffered rows with placeholders.
const MAX_UNCHANGED_ROWS: usize = 4096;

/// Events whose timestamps differ by less are not taken to be out of order.
pub(super) const MAX_SKEW_MS: i64 = 1000;
const NO_KEY: &str = "the record has no key, so it replaces or deletes no row";

/// The entry of a row. A delete before that row has the number below it, so sorting puts a key's events in their order.
fn row_entry(key: Entry, row: usize) -> Entry {
    with_number(key, (row << 1 | 1) as u32)
}

fn delete_entry(key: Entry, next_row: usize) -> Entry {
    with_number(key, (next_row << 1) as u32)
}

/// `None` for a delete.
pub(super) fn row_of(entry: Entry) -> Option<usize> {
    (number_of(entry) & 1 == 1).then_some((number_of(entry) >> 1) as usize)
}

/// The sorted entries of each key.
pub(super) fn by_key(entries: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    entries.chunk_by(|entry, next| hash_of(*entry) == hash_of(*next))
}

fn has_reordered(events: &[Entry]) -> bool {
    events.windows(2).any(|pair| hash_of(pair[0]) == hash_of(pair[1]) && may_be_older(pair[1], pair[0]))
}

pub(super) struct Upserts {
    hasher: KeyHasher,
    /// The events since the last flush. They count the buffer's rows.
    buffered: Vec<Entry>,
    /// The last event of each key in each flush, sorted. They count the rows of the pending files.
    pub(super) flushed: Vec<Entry>,
    /// By their row in the buffer.
    pub(super) unchanged: BTreeMap<usize, Unchanged>,
    /// For each truncated partition of the topic, the number of buffered rows before its last truncate.
    buffered_truncates: BTreeMap<i32, usize>,
    /// The same with the number of pending files.
    flushed_truncates: BTreeMap<i32, usize>,
    has_truncate_mark: bool,
    /// The newest timestamp of an event that the table has read.
    newest_ms: i64,
    /// Whether a flush has found an event that may be older than the one which it replaces.
    is_reordered: bool,
}

impl Upserts {
    pub(super) fn new(hasher: KeyHasher, newest_ms: i64) -> Upserts {
        Upserts {
            hasher,
            buffered: Vec::new(),
            flushed: Vec::new(),
            unchanged: BTreeMap::new(),
            buffered_truncates: BTreeMap::new(),
            flushed_truncates: BTreeMap::new(),
            has_truncate_mark: false,
            newest_ms,
            is_reordered: false,
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Upserts::new(self.hasher, self.newest_ms);
    }

    /// It is 0 only if there is nothing to delete.
    pub(super) fn memory(&self) -> usize {
        let truncates = self.buffered_truncates.len() + self.flushed_truncates.len();
        size_of::<Entry>() * (self.buffered.len() + self.flushed.len() + truncates)
    }

    pub(super) fn needs_commit(&self) -> bool {
        self.buffered.len() + self.flushed.len() >= MAX_TOUCHED_KEYS
    }

    pub(super) fn needs_flush(&self) -> bool {
        self.unchanged.len() >= MAX_UNCHANGED_ROWS
    }

    /// Whether a truncate has removed a row of a committed file, or of the pending one with this index.
    pub(super) fn is_truncated(&self, row: Entry, pending: Option<usize>) -> bool {
        self.flushed_truncates.get(&partition_of(row)).is_some_and(|files| pending < Some(*files))
    }

    /// Whether the last event was a truncate.
    pub(super) fn take_truncate_mark(&mut self) -> bool {
        take(&mut self.has_truncate_mark)
    }

    /// Returns false if the record's row has an error.
    pub(super) fn append(
        &mut self,
        rows: &mut Rows,
        mode: Mode,
        record: &ConsumerRecord,
        event: Event<'_>,
        placeholder: &Placeholder,
    ) -> std::result::Result<bool, Full> {
        let (partition, row) = (record.partition.partition, rows.batch.rows);
        self.newest_ms = self.newest_ms.max(record.timestamp_ms);
        let late = if mode.has_change_events() && record.timestamp_ms < self.newest_ms.saturating_sub(MAX_SKEW_MS) {
            LATE
        } else {
            0
        };
        let key = record.key.as_deref().map(|key| self.hasher.hash(mode, partition, key) | late);
        match (event, key) {
            (Event::Truncate, _) => {
                self.buffered_truncates.insert(partition, row);
                self.has_truncate_mark = true;
                Ok(true)
            }
            (Event::Delete | Event::Plain(Value::Tombstone), Some(key)) => {
                self.buffered.push(delete_entry(key, row));
                Ok(true)
            }
            (Event::Plain(value), Some(key)) => {
                let is_exact = rows.append(record, &value)?;
                self.buffered.push(row_entry(key, row));
                Ok(is_exact)
            }
            (Event::Row(value), Some(key)) => {
                let is_exact = rows.append(record, &value)?;
                self.buffered.push(row_entry(key, row));
                let fields = rows.data_fields().filter(|field| placeholder.is_last_of(field, &rows.batch.columns));
                let fields: Vec<i32> = fields.map(|field| field.id).collect();
                if !fields.is_empty() {
                    let raw = record.value.as_deref().unwrap_or_default().to_vec();
                    rows.bytes += raw.len();
                    self.unchanged.insert(row, Unchanged { fields, raw });
                }
                Ok(is_exact)
            }
            (Event::Plain(value) | Event::Row(value), None) => rows.append_with(record, &value, Some(NO_KEY)),
            (Event::Delete, None) => rows.append_with(record, &Value::Tombstone, Some(NO_KEY)),
        }
    }
}

impl Writer {
    /// Uploads the buffered rows that are still the last of their keys, as one file.
    pub(super) async fn flush_upserts(&mut self, mut batch: Batch) -> Result<()> {
        let Some(target) = &mut self.target else { return Ok(()) };
        let (mut events, truncates) =
            (take(&mut target.upserts.buffered), take(&mut target.upserts.buffered_truncates));
        events.sort_unstable();
        target.upserts.is_reordered |= has_reordered(&events);
        let partitions = batch.columns[kafka_field(&target.rows.schema, KafkaColumn::Partition).columns.start].words();
        let is_truncated = |row: usize| truncates.get(&(partitions[row] as i32)).is_some_and(|end| row < *end);
        let mut is_kept: Vec<bool> = (0..batch.rows).map(|row| !is_truncated(row)).collect();
        for events in by_key(&events) {
            events[..events.len() - 1].iter().filter_map(|it| row_of(*it)).for_each(|row| is_kept[row] = false);
        }
        target.upserts.flushed_truncates.extend(truncates.keys().map(|partition| (*partition, target.pending.len())));

        let target = self.target.as_ref().expect("it was there before");
        let mut file = DataWriter::new(&target.files, &target.rows.schema, None)?;
        // The buffer's rows in the order of the file. Those with placeholders come first.
        let mut order = self.write_unchanged(&batch, &events, &truncates, &is_kept, &mut file).await?;
        order.iter().for_each(|row| is_kept[*row] = false);
        order.extend((0..batch.rows).filter(|row| is_kept[*row]));
        let mut positions = vec![None; batch.rows];
        order.iter().enumerate().for_each(|(position, row)| positions[*row] = Some(position));
        if is_kept.contains(&false) {
            let mut kept = Batch::of(&target.rows.schema);
            kept.extend(&batch, |row| is_kept[row]);
            batch = kept;
        }
        file.write(batch).await?;
        let file = if order.is_empty() { None } else { Some(file.finish().await?) };

        let target = self.target.as_mut().expect("it was there before");
        let first = target.pending.iter().map(|file| file.rows as usize).sum();
        target.pending.extend(file);
        target.upserts.unchanged.clear();
        for last in by_key(&events).filter_map(<[Entry]>::last) {
            target.upserts.flushed.push(match row_of(*last).and_then(|row| positions[row]) {
                Some(position) => row_entry(*last, first + position),
                None => delete_entry(*last, first),
            });
        }
        // This merges the two sorted parts.
        target.upserts.flushed.sort();
        Ok(())
    }
}

impl Target {
    /// The index of the pending file that has this row, and the row's position in it.
    pub(super) fn locate(&self, mut row: usize) -> (usize, u32) {
        for (index, file) in self.pending.iter().enumerate() {
            match row.checked_sub(file.rows as usize) {
                Some(rest) => row = rest,
                None => return (index, row as u32),
            }
        }
        unreachable!("each flushed entry has its row in a pending file")
    }

    /// The pending files, and the deletes of all rows that they or the pending deletes replace.
    ///
    /// A data file has at most one delete file, which is replaced as it grows. One without a live row leaves the table.
    ///
    /// Also returns whether an event may have replaced a newer one from another partition.
    pub(super) async fn with_deletes<'a>(
        &self,
        live: &'a LiveFiles,
        index: &mut KeyIndex,
    ) -> Result<(Change<'a>, bool)> {
        index.follow(live, &self.files, &self.rows.schema, self.mode).await?;
        let (mut change, flushed) = (Change::default(), &self.upserts.flushed);
        let mut is_reordered = self.upserts.is_reordered || has_reordered(flushed);
        for data in &live.data {
            let found = index.find(&data.file, flushed)?;
            let first_event = |row: &Entry| flushed[flushed.partition_point(|event| *event < hash_of(*row))];
            is_reordered |=
                self.mode.has_change_events() && found.iter().any(|row| may_be_older(first_event(row), *row));
            let mut positions: Vec<u32> = found.into_iter().map(number_of).collect();
            positions.extend(self.truncated_rows(&data.file, None).await?);
            if positions.is_empty() {
                continue;
            }
            let deleted = live.deleted_positions(&self.files, data).await?;
            positions.extend(&deleted);
            positions.sort_unstable();
            positions.dedup();
            if positions.len() == deleted.len() {
                continue;
            }
            change.removed.extend(live.deletes_of(data));
            match positions.len() as i64 == data.file.rows {
                true => change.removed.push(data),
                false => change.added.push(write_deleted_positions(&self.files, &data.file, &positions).await?),
            }
        }
        let mut replaced = vec![Vec::new(); self.pending.len()];
        for events in by_key(&self.upserts.flushed) {
            for (index, position) in events[..events.len() - 1].iter().filter_map(|it| Some(self.locate(row_of(*it)?)))
            {
                replaced[index].push(position);
            }
        }
        for (index, (file, mut positions)) in self.pending.iter().zip(replaced).enumerate() {
            positions.extend(self.truncated_rows(file, Some(index)).await?);
            positions.sort_unstable();
            positions.dedup();
            if (positions.len() as i64) < file.rows {
                change.added.push(file.clone());
                if !positions.is_empty() {
                    change.added.push(write_deleted_positions(&self.files, file, &positions).await?);
                }
            }
        }
        Ok((change, is_reordered))
    }

    /// The rows of a committed file, or of the pending one with this index, that precede a truncate of their partition.
    async fn truncated_rows(&self, file: &DataFile, pending: Option<usize>) -> Result<Vec<u32>> {
        let truncates = self.upserts.flushed_truncates.iter().filter(|(_, files)| pending < Some(**files));
        let partitions: Vec<i64> = truncates.map(|(partition, _)| (*partition).into()).collect();
        let mut positions = Vec::new();
        if partitions.is_empty() {
            return Ok(positions);
        }
        let id = kafka_field(&self.rows.schema, KafkaColumn::Partition).id;
        let schema = self.rows.schema.project(|leaf| leaf.id == id);
        let mut reader = DataReader::open(&self.files, file, &schema).await?;
        let mut position = 0;
        while let Some(batch) = reader.next().await? {
            let column = &batch.columns[0];
            for span in column.spans() {
                positions
                    .extend(column.words()[span.values].iter().any(|it| partitions.contains(it)).then_some(position));
                position += 1;
            }
        }
        Ok(positions)
    }
}
