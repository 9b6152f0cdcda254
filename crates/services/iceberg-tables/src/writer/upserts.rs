//! Keeps the last row of each key. The writer only notes which keys it has touched. A flush drops the buffered rows that
//! later ones replace, and a commit turns the keys into position deletes.
//!
//! An `Entry` packs a key's hash, a number and the topic's partition. A position delete names a row by its file and its
//! position there. A "placeholder" stands in a change event for a large value that has not changed, and a "read" is a
//! connector's new read of its whole source table.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use iceberg::data_file::{DataReader, write_deleted_positions};
use iceberg::{Batch, Change, DataFile, LiveFile, LiveFiles};
use types::canary::planted;
use vltava_client::ConsumerRecord;

use super::key_index::{Entry, KeyHasher, KeyIndex, hash_of, number_of, partition_of, with_number};
use super::new_files::NewFiles;
use super::order::{KeyEvent, NO_TIME_MS, by_key, earliest, events_of, put_in_order, time_of};
use super::reads::{Counts, Read};
use super::reconcile::LogKeys;
use super::tally::Tally;
use super::unchanged::Unchanged;
use super::{Target, Writer};
use crate::error::Result;
use crate::options::Mode;
use crate::rows::{Full, KafkaColumn, Problem, Rows, first_of_field, kafka_field};
use crate::values::Value;
use crate::values::debezium::{Event, Placeholder};

/// With this many keys, the writer commits before the interval ends.
const MAX_TOUCHED_KEYS: usize = 1 << 19;
/// The most buffered rows with placeholders.
const MAX_UNCHANGED_ROWS: usize = 4096;

const NO_KEY: &str = "the record has no key, so it replaces or deletes no row";
const KEYLESS_DELETE: &str = "a delete has no key, so its row stays";
const KEYLESS_UPDATE: &str = "an update has no key, so the earlier row stays beside the new one";

/// The entry of a row. A delete before that row has the number below it, so sorting puts a key's events in their order.
fn row_entry(key: Entry, row: usize) -> Entry {
    with_number(key, (row << 1 | 1) as u32)
}

/// The entry of a delete that comes before the row `next_row`. Its number is even, and that of a row is odd.
fn delete_entry(key: Entry, next_row: usize) -> Entry {
    with_number(key, (next_row << 1) as u32)
}

/// `None` for a delete.
pub(super) fn row_of(entry: Entry) -> Option<usize> {
    (number_of(entry) & 1 == 1).then_some((number_of(entry) >> 1) as usize)
}

/// What a commit has found while it computed its deletes.
#[derive(Default)]
pub(super) struct Findings {
    /// The oldest time of an event that was read after a newer one of its key, too late for a placeholder to get its value.
    pub(super) late_ms: Option<i64>,
    /// The rows that a reconciliation has removed. That is a comparison of the table with a new scan of the log.
    pub(super) stale_rows: usize,
    /// Whether it has kept rows about which the log says nothing.
    pub(super) is_undecided: bool,
    /// Whether tombstones have expired unread, or the topic's keys allow it. Otherwise those rows are no sign of a fault.
    pub(super) is_loss_likely: bool,
    /// Whether a key has had records in several partitions.
    pub(super) has_moved_keys: bool,
    pub(super) read: Counts,
}

pub(super) struct Upserts {
    pub(super) hasher: KeyHasher,
    /// The events since the last flush. They count the buffer's rows.
    buffered: Vec<KeyEvent>,
    /// The last event of each key and partition in each flush, in order. They count the rows of the pending files.
    pub(super) flushed: Vec<KeyEvent>,
    /// By their row in the buffer.
    pub(super) unchanged: BTreeMap<usize, Unchanged>,
    /// While a read is open, the hashes of the keys with other events than its rows.
    pub(super) changed_keys: BTreeSet<Entry>,
    /// For each truncated partition of the topic, the number of buffered rows before its last truncate.
    buffered_truncates: BTreeMap<i32, usize>,
    /// The same with the number of pending files.
    flushed_truncates: BTreeMap<i32, usize>,
    has_truncate_mark: bool,
    keyless_change: Option<&'static str>,
    /// See [`Findings::late_ms`].
    late_ms: Option<i64>,
}

impl Upserts {
    pub(super) fn new(hasher: KeyHasher) -> Upserts {
        Upserts {
            hasher,
            buffered: Vec::new(),
            flushed: Vec::new(),
            unchanged: BTreeMap::new(),
            changed_keys: BTreeSet::new(),
            buffered_truncates: BTreeMap::new(),
            flushed_truncates: BTreeMap::new(),
            has_truncate_mark: false,
            keyless_change: None,
            late_ms: None,
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Upserts::new(self.hasher.clone());
    }

    /// It is 0 only if there is nothing to delete.
    pub(super) fn memory(&self) -> usize {
        let truncates = self.buffered_truncates.len() + self.flushed_truncates.len();
        size_of::<KeyEvent>() * (self.buffered.len() + self.flushed.len() + self.changed_keys.len() + truncates)
    }

    pub(super) fn needs_commit(&self) -> bool {
        self.buffered.len() + self.flushed.len() >= MAX_TOUCHED_KEYS
    }

    pub(super) fn needs_flush(&self) -> bool {
        self.unchanged.len() >= MAX_UNCHANGED_ROWS
    }

    /// Whether a truncate has removed a row of a committed file, or of the pending one with this index.
    pub(super) fn is_truncated(&self, row: Entry, pending: Option<usize>) -> bool {
        // `None` is below any index, so a committed file precedes every truncate.
        self.flushed_truncates.get(&partition_of(row)).is_some_and(|files| pending < Some(*files))
    }

    /// Whether the last event was a truncate.
    pub(super) fn take_truncate_mark(&mut self) -> bool {
        take(&mut self.has_truncate_mark)
    }

    /// What has gone wrong, if the last event was an update or a delete without a key.
    pub(super) fn take_keyless_change(&mut self) -> Option<&'static str> {
        self.keyless_change.take()
    }

    /// Applies one event to the buffer, and notes its key. Returns false if the record's row has an error. A delete or
    /// a truncate has no row, and returns true. `Full` means that the buffer must be flushed before the row can be
    /// added.
    pub(super) fn append(
        &mut self,
        rows: &mut Rows,
        mode: Mode,
        record: &ConsumerRecord,
        event: Event<'_>,
        placeholder: &Placeholder,
    ) -> std::result::Result<bool, Full> {
        let partition = record.partition.partition;
        let row = rows.batch.rows;
        let time_ms = time_of(record);
        let key = record.key.as_deref().map(|key| self.hasher.hash(mode, partition, key));

        // `Insert` is the row of an insert or a snapshot, `Row` the row after an update, and `Plain` a value that is no
        // change event.
        match (event, key) {
            (Event::Truncate, _) => {
                self.buffered_truncates.insert(partition, row);
                self.has_truncate_mark = true;
                Ok(true)
            }
            (Event::Delete | Event::Plain(Value::Tombstone), Some(key)) => {
                self.buffered.push(KeyEvent { entry: delete_entry(key, row), time_ms });
                Ok(true)
            }
            // A transform such as `ExtractNewRecordState` removes the envelope, but not the placeholders.
            (Event::Plain(value) | Event::Insert(value) | Event::Row(value), Some(key)) => {
                let is_exact = rows.append(record, &value)?;
                self.buffered.push(KeyEvent { entry: row_entry(key, row), time_ms });
                // The flush fills these fields in from the key's previous row. Each is named by the id of its first
                // column.
                let fields = rows.data_fields().filter(|field| placeholder.is_last_of(field, &rows.batch.columns));
                let fields: Vec<i32> = fields.map(|field| first_of_field(rows.schema.root(), field)).collect();
                if !fields.is_empty() {
                    let raw = record.value.as_deref().unwrap_or_default().to_vec();
                    rows.bytes += raw.len();
                    self.unchanged.insert(row, Unchanged { fields, raw });
                }
                Ok(is_exact)
            }
            // The source table has no primary key. Its inserts need none.
            (Event::Insert(value), None) => rows.append(record, &value),
            (Event::Delete, None) => {
                self.keyless_change = Some(KEYLESS_DELETE);
                Ok(true)
            }
            // This is the tombstone that follows a delete without a key.
            (Event::Plain(Value::Tombstone), None) if mode.has_change_events() => Ok(true),
            // The row is added with the error `NO_KEY`. Only a decoded row is also reported as an update without a key.
            (Event::Row(value @ (Value::Json(..) | Value::Typed(..))), None) => {
                let is_exact = rows.append_with(record, &value, Some(NO_KEY))?;
                self.keyless_change = Some(KEYLESS_UPDATE);
                Ok(is_exact)
            }
            (Event::Plain(value) | Event::Row(value), None) => rows.append_with(record, &value, Some(NO_KEY)),
        }
    }
}

impl Writer {
    /// Uploads the buffered rows that are still the last of their keys.
    pub(super) async fn flush_upserts(&mut self, mut batch: Batch) -> Result<()> {
        let Some(target) = &mut self.target else { return Ok(()) };
        let mut events = take(&mut target.upserts.buffered);
        let truncates = take(&mut target.upserts.buffered_truncates);
        // Sorting groups the events by key, in the order in which they were read. Between partitions, the timestamps
        // then decide.
        events.sort_unstable_by_key(|event| event.entry);
        put_in_order(&mut events);

        let partitions = batch.columns[kafka_field(&target.rows.schema, KafkaColumn::Partition).columns.start].words();
        let is_truncated = |row: usize| truncates.get(&(partitions[row] as i32)).is_some_and(|end| row < *end);
        // A row is kept if no truncate follows it in its partition, and if it is the last event of its key.
        let mut is_kept: Vec<bool> = (0..batch.rows).map(|row| !is_truncated(row)).collect();
        for events in by_key(&events) {
            for row in events[..events.len() - 1].iter().filter_map(|event| row_of(event.entry)) {
                is_kept[row] = false;
            }
        }
        // A truncate also removes its partition's rows from the files that are pending so far, and from the committed
        // ones.
        target.upserts.flushed_truncates.extend(truncates.keys().map(|partition| (*partition, target.pending.len())));

        let target = self.target.as_ref().expect("it was there before");
        let mut new_files = NewFiles::new(target);
        // The buffer's rows in the order of the files. Those with placeholders come first.
        let completed = self.write_unchanged(&batch, &events, &truncates, &is_kept, &mut new_files).await?;
        let mut order = completed.order;
        // Those are written already, so only the others stay marked.
        for row in order.iter() {
            is_kept[*row] = false;
        }
        let others: Vec<usize> = (0..batch.rows).filter(|row| is_kept[*row]).collect();
        if is_kept.contains(&false) {
            let mut kept = Batch::of(&target.rows.schema);
            kept.extend(&batch, |row| is_kept[row]);
            batch = kept;
        }
        // `write` returns the positions of the batch's rows in the order in which the files have them.
        order.extend(new_files.write(batch).await?.into_iter().map(|index| others[index]));
        let files = new_files.finish().await?;

        // `positions` maps each buffered row to its place among the new files' rows, if it was written.
        let mut positions = vec![None; is_kept.len()];
        for (position, row) in order.iter().enumerate() {
            positions[*row] = Some(position);
        }

        let target = self.target.as_mut().expect("it was there before");
        // The flushed events count rows across all pending files, so the new ones start after the earlier files' rows.
        let first = target.pending.iter().map(|file| file.rows as usize).sum();
        target.pending.extend(files);
        for cause in completed.errors {
            target.rows.errors.note(Problem::Record, &cause);
        }
        target.upserts.unchanged.clear();

        // The last event of each key in each partition is kept for the commit. One whose row was not written counts as
        // a delete.
        for events in by_key(&events) {
            for (index, event) in events.iter().enumerate() {
                if events[index + 1..].iter().any(|later| later.partition() == event.partition()) {
                    continue;
                }
                let entry = match row_of(event.entry).and_then(|row| positions[row]) {
                    Some(position) => row_entry(event.entry, first + position),
                    None => delete_entry(event.entry, first),
                };
                target.upserts.flushed.push(KeyEvent { entry, ..*event });
            }
        }
        // The stable sort merges the two sorted parts, and keeps the events of a key in the order of their flushes.
        target.upserts.flushed.sort_by_key(KeyEvent::hash);
        // `put_in_order` returns the oldest time of an event that was read after a newer one of its key.
        target.upserts.late_ms = earliest(target.upserts.late_ms, put_in_order(&mut target.upserts.flushed));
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

    /// Returns the files that a commit adds to the table and removes from it: the pending data files, which are
    /// uploaded but not committed, and delete files for all rows that the flushed events replace, delete or truncate.
    ///
    /// A data file has at most one delete file, which is replaced as it grows. A data file whose rows are all deleted
    /// leaves the table, or is never added.
    ///
    /// `live` has the table's committed files, with the bounds of their timestamps, and `index` has their keys. `log`
    /// has the keys from a new scan of the topic, if the writer may have missed deletes. The rows of keys that it shows
    /// to be deleted are then deleted too. So are, at the end of a `read`, the earlier rows that it lacks.
    pub(super) async fn with_deletes<'a>(
        &self,
        live: &'a LiveFiles,
        index: &mut KeyIndex,
        log: Option<&LogKeys>,
        read: Option<&Read>,
    ) -> Result<(Change<'a>, Findings)> {
        // The index adds the keys of new data files, and forgets those of the files that are gone.
        index.follow(live, self).await?;
        let mut change = Change::default();
        let flushed = &self.upserts.flushed;
        let mut findings = Findings { late_ms: self.upserts.late_ms, ..Findings::default() };
        let is_elsewhere =
            |entry: Entry| events_of(flushed, entry).iter().any(|it| it.partition() != partition_of(entry));
        findings.has_moved_keys =
            by_key(flushed).any(|events| events.iter().any(|event| event.partition() != events[0].partition()));
        // The keys whose committed row is newer than all their pending events.
        let mut outdated = BTreeSet::new();
        let mut tally = read.map(|read| Tally::new(read, self));

        // First the committed files: `found` has the rows whose keys have flushed events, each with its position as its
        // number (`number_of`). `positions` collects all rows to delete.
        for data in &live.data {
            let mut found = index.find(&data.file, flushed)?;
            findings.has_moved_keys |= found.iter().any(|row| is_elsewhere(*row));
            let mut positions = self.truncated_rows(&data.file, None).await?;
            // The scan matters only for a file that may have rows whose deletes were missed.
            let log = log.filter(|log| log.concerns(data));
            if found.is_empty()
                && positions.is_empty()
                && log.is_none()
                && !tally.as_ref().is_some_and(Tally::needs_all_files)
            {
                continue;
            }

            let deleted = live.deleted_positions(&self.files, data).await?;
            if let Some(log) = log {
                positions.extend(log.stale_rows(self, &data.file, &deleted, &mut findings).await?);
            }
            // The new delete file replaces the old one, so it repeats its positions. `planted` is a deliberate bug that
            // only tests turn on.
            if !planted("table-forgets-earlier-deletes") {
                positions.extend(&deleted);
            }
            positions.sort_unstable();

            // A live row of a touched key is replaced, unless it is newer than all pending events of that key.
            found.retain(|row| positions.binary_search(&number_of(*row)).is_err());
            outdated.extend(self.newer_rows(data, &found, &mut findings).await?);
            positions.extend(found.iter().filter(|row| !outdated.contains(&hash_of(**row))).map(|row| number_of(*row)));
            positions.sort_unstable();
            // The tally compares a read's rows with those that they replace, for the counts in `findings`. Once the
            // read has ended, `sweep` returns the positions of the earlier rows that it lacks.
            if let Some(tally) = &mut tally {
                tally.add_replaced(&data.file, &found).await?;
                positions.extend(tally.sweep(&data.file, &positions).await?);
                positions.sort_unstable();
            }

            positions.dedup();
            // The file has no new deletes.
            if positions.len() == deleted.len() {
                continue;
            }

            change.removed.extend(live.deletes_of(data));
            match positions.len() as i64 == data.file.rows {
                true => change.removed.push(data),
                false => change.added.push(write_deleted_positions(&self.files, &data.file, &positions).await?),
            }
        }

        // Then the pending files. Each key keeps the row of its last event, or none if its committed row is newer.
        let mut replaced = vec![Vec::new(); self.pending.len()];
        for events in by_key(&self.upserts.flushed) {
            let kept = usize::from(!outdated.contains(&events[0].hash()));
            for row in events[..events.len() - kept].iter().filter_map(|event| row_of(event.entry)) {
                let (index, position) = self.locate(row);
                replaced[index].push(position);
            }
        }

        for (index, (file, mut positions)) in self.pending.iter().zip(replaced).enumerate() {
            positions.extend(self.truncated_rows(file, Some(index)).await?);
            positions.sort_unstable();
            if let Some(tally) = &mut tally {
                positions.extend(tally.sweep(file, &positions).await?);
                positions.sort_unstable();
            }
            positions.dedup();
            if (positions.len() as i64) < file.rows {
                change.added.push(file.clone());
                if !positions.is_empty() {
                    change.added.push(write_deleted_positions(&self.files, file, &positions).await?);
                }
            }
        }

        if let Some(tally) = tally {
            findings.read = tally.finish().await?;
        }
        Ok((change, findings))
    }

    /// The keys of those live `rows` that are newer than their pending events, which are all from other partitions.
    /// It also notes in `findings` the oldest event that was read after a newer row of its key.
    async fn newer_rows(&self, data: &LiveFile, rows: &[Entry], findings: &mut Findings) -> Result<Vec<Entry>> {
        // The file's bound on its timestamps mostly shows that no row can be newer, which saves reading it.
        let newest_ms = data.upper_bound.map_or(i64::MAX, |micros| micros / 1000);
        let older_event = |row: Entry, time_ms: i64| {
            let is_older = |event: &&KeyEvent| event.partition() != partition_of(row) && event.time_ms < time_ms;
            events_of(&self.upserts.flushed, row).iter().find(is_older).map(|event| event.time_ms)
        };
        let contested = rows.iter().filter(|row| older_event(**row, newest_ms).is_some());
        let mut contested: BTreeMap<u32, Entry> = contested.map(|row| (number_of(*row), *row)).collect();

        let mut keys = Vec::new();
        if contested.is_empty() {
            return Ok(keys);
        }

        let id = kafka_field(&self.rows.schema, KafkaColumn::Timestamp).id;
        let schema = self.rows.schema.project(|leaf| leaf.id == id);
        let mut reader = DataReader::open(&self.files, &data.file, &schema).await?;
        let mut position = 0;
        while !contested.is_empty()
            && let Some(batch) = reader.next().await?
        {
            let column = &batch.columns[0];
            // Each span is one row. Its `values` are a range of the column's integers, which is empty for a null.
            for span in column.spans() {
                if let Some(row) = contested.remove(&position) {
                    let time_ms = column.words()[span.values].first().map_or(NO_TIME_MS, |micros| micros / 1000);
                    findings.late_ms = earliest(findings.late_ms, older_event(row, time_ms));
                    let is_older = |event: &KeyEvent| event.partition() != partition_of(row) && event.time_ms < time_ms;
                    if events_of(&self.upserts.flushed, row).iter().all(is_older) {
                        keys.push(hash_of(row));
                    }
                }
                position += 1;
            }
        }
        Ok(keys)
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
                if column.words()[span.values].iter().any(|partition| partitions.contains(partition)) {
                    positions.push(position);
                }
                position += 1;
            }
        }
        Ok(positions)
    }
}
