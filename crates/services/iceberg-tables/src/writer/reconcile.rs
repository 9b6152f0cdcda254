//! Removes the rows of keys whose delete the writer could not apply, by comparing the table with the log.
//!
//! Compaction may have removed a tombstone before it was read. Or a key has moved, and its delete was committed before
//! its older record in another partition was read. The writer commits such [`Doubts`] with its offsets, so they outlive
//! it. A [`LogScan`] then reads the log again while the writer continues, and keeps the keys in a local file. A later
//! commit deletes the stale rows and clears the doubts together.
//!
//! Compaction removes a key's records before its tombstone. So a row is stale if its key is no longer in the log, unless
//! retention or a truncation may have taken its record.
//!
//! An `Entry` packs a key's hash, a number and the key's partition into one integer. A `Position` is a partition's next
//! offset and the leader epoch before it. A *placeholder* is Debezium's stand-in for a large value that a change event
//! leaves unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use iceberg::data_file::DataReader;
use iceberg::{DataFile, LiveFile};
use vltava_client::ConsumerRecord;

use super::key_index::{
    Entry, KeyHasher, MAX_RUN_ENTRIES, Run, RunFile, hash_of, number_of, partition_of, with_number,
};
use super::order::{NO_TIME_MS, earliest, time_of};
use super::upserts::Findings;
use super::{KeyNames, Target, Writer, fetch_schema};
use crate::error::{Error, Result};
use crate::lake::Lake;
use crate::options::Mode;
use crate::progress::{Doubts, Position};
use crate::repair::OUTDATED_VALUES_REMEDY;
use crate::rows::{KafkaColumn, kafka_field};
use crate::topics::Topic;
use crate::values::debezium::{self, Event};
use crate::values::{Decoder, Value};

/// The rows that are looked up together.
const MAX_LOOKUP_ROWS: usize = 1 << 16;
/// `delete.retention.ms` may have been lower between two descriptions. So after this time, a gap always counts as a
/// possible missed tombstone.
const MAX_TRUSTED_DELAY_MS: i64 = 600_000;
/// For a writer that is less behind, a gap before a placeholder is taken for a transaction marker.
const MIN_COMPACTION_DELAY_MS: i64 = 30_000;
/// The number in the entry of a record with a value. That of a delete counts the deletes from 1.
const VALUE: u32 = 0;

/// Collects the keys of the records that the writer had read when the scan began.
pub(crate) struct LogScan {
    lake: Arc<Lake>,
    pub(crate) topic: Arc<Topic>,
    mode: Mode,
    hasher: KeyHasher,
    decoder: Decoder,
    entries: Vec<Entry>,
    deletes: u32,
    keys: LogKeys,
}

/// The result of a scan.
pub(crate) struct LogKeys {
    /// Those with which the keys were hashed.
    key_names: KeyNames,
    compares_values: bool,
    doubts: Doubts,
    /// Where the scan has ended.
    positions: Vec<Position>,
    /// By partition, the offset from which each row's record was in the scanned log, unless compaction had removed it.
    starts: BTreeMap<i32, i64>,
    /// By partition, the offset below which rows may come from a log that was truncated or deleted.
    lost_below: BTreeMap<i32, i64>,
    /// No such row has a newer timestamp.
    newest_lost_ms: Option<i64>,
    /// A key may be missing because a record below these offsets has replaced the scanned one. So the table must have
    /// those records first.
    ends: Vec<i64>,
    local: RunFile,
    /// Each has the last record of a key and partition within a part of the scan.
    runs: Vec<Run>,
    /// The timestamp of each delete.
    times: Option<BufWriter<File>>,
}

/// A live row of the table.
#[derive(Clone, Copy)]
struct Row {
    /// Its number is the position in the file.
    entry: Entry,
    partition: i32,
    offset: i64,
    time_ms: i64,
}

impl From<Row> for Entry {
    fn from(row: Row) -> Entry {
        row.entry
    }
}

impl Writer {
    /// Notes offsets without records. They may be transaction markers, or tombstones that have expired. The topic's
    /// configs rule the latter out only if they have been watched since the writer last caught up.
    pub(super) fn doubt_gap(&mut self, partition: i32) {
        let mode = self.target.as_ref().map_or(Mode::Append, |target| target.mode);
        // This mode keeps every record as a row, so there is no delete to miss.
        if mode == Mode::Append {
            return;
        }
        self.recent_gaps.insert(partition);
        // The process has watched the topic's configs only since `watched_ms`. The earlier ones are unknown, so the gap
        // counts, but as an unlikely one.
        if self.topic.watched_ms > self.progress.caught_up_ms {
            self.add_gap(partition, false);
        }
        let Some(retention_ms) = self.topic.tombstone_retention_ms else { return };
        let log = self.topic.logs.get(partition as usize).copied().flatten();
        let delay_ms = self.lake.clock.now_ms() - self.progress.caught_up_ms;
        // A placeholder below this end may stand for a large value whose event compaction has removed.
        if delay_ms > MIN_COMPACTION_DELAY_MS {
            self.progress.compacted_below.extend(log.map(|log| (partition, log.end)));
        }
        // Without the whole log, a scan can end by raising a condition, so a merely possible miss does not start one.
        let is_whole = log.is_some_and(|log| log.start == 0) && !self.progress.lost_below.contains_key(&partition);
        if delay_ms > if is_whole { retention_ms.min(MAX_TRUSTED_DELAY_MS) } else { retention_ms } {
            self.add_gap(partition, true);
        }
    }

    /// Takes the next description, before it moves the time at which the writer has caught up.
    /// If the settings may have changed since the last description, the gaps in between become unlikely doubts.
    pub(super) fn doubt_recent_gaps(&mut self, next: &Topic) {
        let partitions = std::mem::take(&mut self.recent_gaps);
        let retention_ms = |topic: &Topic| topic.tombstone_retention_ms.unwrap_or(i64::MAX);
        if next.watched_ms > self.topic.described_ms || retention_ms(next) < retention_ms(&self.topic) {
            for partition in partitions {
                self.add_gap(partition, false);
            }
        }
    }

    /// Notes a gap in the progress, and among the doubts that a running scan does not cover. An unlikely gap also
    /// starts a scan, but rows about which that scan proves nothing are then no sign of a fault.
    fn add_gap(&mut self, partition: i32, is_likely: bool) {
        self.progress.doubts.add_gap(partition, is_likely);
        self.new_doubts.add_gap(partition, is_likely);
    }

    /// The value for which a placeholder stands may have been in an event that the writer has not read.
    pub(super) fn doubt_placeholder(&mut self, record: &ConsumerRecord) {
        let partition = record.partition.partition;
        let offset = record.offset;
        self.progress.newest_placeholder_ms = self.progress.newest_placeholder_ms.max(Some(record.timestamp_ms));
        if self.progress.compacted_below.get(&partition).is_some_and(|below| offset < *below) {
            self.stop_or_differ(format!(
                "compaction may have removed events before they were read, so a large value that offset {offset} of \
                 partition {partition} leaves unchanged may be outdated; {OUTDATED_VALUES_REMEDY}"
            ));
        }
    }

    /// A committed delete leaves nothing in the table with which an older record of its key could be compared.
    /// So a row that is older than the newest committed delete starts a scan. `is_row` is false for a delete.
    #[inline]
    pub(super) fn doubt_order(&mut self, record: &ConsumerRecord, is_row: bool) {
        let time_ms = Some(time_of(record));
        if !is_row {
            self.progress.newest_delete_ms = self.progress.newest_delete_ms.max(time_ms);
        } else if time_ms < self.committed.newest_delete_ms && self.topic.logs.len() > 1 {
            self.progress.doubts.late_ms = earliest(self.progress.doubts.late_ms, time_ms);
            self.new_doubts.late_ms = earliest(self.new_doubts.late_ms, time_ms);
        }
    }

    /// The scan that the doubts need, if any. Only the result of the latest one may go to [`Writer::end_scan`].
    pub(crate) fn begin_scan(&mut self) -> Option<LogScan> {
        let target = self.target.as_ref().filter(|_| !self.progress.doubts.is_empty() && self.log_keys.is_none())?;
        self.new_doubts = Doubts::default();
        // A restored topic can have fewer partitions. The rows of the others stay.
        let positions = Vec::from_iter(self.progress.positions.iter().copied().take(self.topic.logs.len()));
        let mut doubts = self.progress.doubts.clone();
        doubts.gaps.retain(|partition| (*partition as usize) < positions.len());
        let keys = LogKeys {
            key_names: self.progress.key_names.clone(),
            compares_values: self.progress.key_types.compares_values,
            doubts,
            starts: BTreeMap::new(),
            lost_below: self.progress.lost_below.clone(),
            newest_lost_ms: self.progress.newest_lost_ms,
            ends: positions.iter().map(|position| position.0).collect(),
            positions,
            local: RunFile::new(self.lake.state_dir.clone()),
            runs: Vec::new(),
            times: None,
        };
        Some(LogScan {
            lake: self.lake.clone(),
            topic: self.topic.clone(),
            mode: target.mode,
            hasher: target.upserts.hasher.clone(),
            decoder: Decoder::new(self.lake.registry.clone()),
            entries: Vec::new(),
            deletes: 0,
            keys,
        })
    }

    /// Takes a scan's result for the next commit, if the table still hashes its keys in the same way.
    pub(crate) fn end_scan(&mut self, keys: LogKeys) {
        // Otherwise the doubts stay, and another scan begins.
        let is_comparable = keys.key_names == self.progress.key_names
            && keys.compares_values == self.progress.key_types.compares_values;
        self.log_keys = is_comparable.then_some(keys);
    }

    /// The scan that the next commit applies.
    /// It is due once the table has committed all records up to the ends that the logs had after the scan.
    pub(super) fn due_log_keys(&self) -> Option<&LogKeys> {
        let position = |partition: usize| self.committed.positions.get(partition).map_or(0, |position| position.0);
        self.log_keys.as_ref().filter(|keys| keys.ends.iter().enumerate().all(|(index, end)| position(index) >= *end))
    }
}

impl LogScan {
    /// Each partition to read, with the offset at which to stop. If it has a time, older records can be left out.
    pub(crate) fn ranges(&self) -> Vec<(i32, Option<i64>, i64)> {
        let doubts = &self.keys.doubts;
        // A gap needs the whole partition. A late row needs only the deletes since its time, from every partition.
        let range = |(partition, position): (i32, &Position)| match doubts.gaps.contains(&partition) {
            true => Some((partition, None, position.0)),
            false => doubts.late_ms.map(|time_ms| (partition, Some(time_ms.max(0)), position.0)),
        };
        (0..).zip(&self.keys.positions).filter_map(range).collect()
    }

    /// Notes the first offset that is read. The log start offset can go back meanwhile, as under a new leader.
    pub(crate) fn begin_at(&mut self, partition: i32, offset: i64) {
        let start = self.keys.starts.entry(partition).or_default();
        *start = offset.max(*start);
    }

    /// Takes the records of each partition in their order.
    pub(crate) async fn add(&mut self, record: &ConsumerRecord) -> Result<()> {
        let partition = record.partition.partition;
        let Position(end, epoch) = self.keys.positions[partition as usize];
        let Some(key) = record.key.as_deref().filter(|_| record.offset < end) else { return Ok(()) };
        let has_gap = self.keys.doubts.gaps.contains(&partition);
        // A later epoch below the table's offset shows that this is not the log that the table has read.
        if has_gap && epoch.is_some() && record.leader_epoch > epoch {
            return Err(truncated(partition));
        }
        // The loop repeats after a missing schema has been fetched.
        let is_delete = loop {
            let value = self.decoder.decode(record, self.topic.options.format);
            if !self.mode.has_change_events() {
                // Connect's envelope with a null payload is one too, and it needs no schema from the registry.
                break matches!(value, Ok(Value::Tombstone));
            }
            let id = match value.map(debezium::unwrap) {
                // Debezium's truncate event is neither a value nor a delete of its key.
                Ok(Event::Truncate) => return Ok(()),
                Ok(event) => break matches!(event, Event::Delete | Event::Plain(Value::Tombstone)),
                Err(id) => id,
            };
            fetch_schema(&self.lake, id).await?;
        };
        let number = if is_delete { self.add_delete(time_of(record))? } else { VALUE };
        self.entries.push(with_number(self.hasher.hash(self.mode, partition, key), number));
        if self.entries.len() == MAX_RUN_ENTRIES {
            self.write_run()?;
        }
        Ok(())
    }

    /// Appends a delete's time to the local file, and returns the delete's number.
    fn add_delete(&mut self, time_ms: i64) -> io::Result<u32> {
        let times = match &mut self.keys.times {
            Some(times) => times,
            none => none.insert(BufWriter::new(tempfile::tempfile_in(&self.lake.state_dir)?)),
        };
        times.write_all(&time_ms.to_le_bytes())?;
        self.deletes = self.deletes.checked_add(1).ok_or_else(|| io::Error::other("the log has too many deletes"))?;
        Ok(self.deletes)
    }

    /// Writes the collected entries as one sorted run, with only the last record of each key and partition.
    fn write_run(&mut self) -> io::Result<()> {
        // The sort is stable, and `dedup` keeps the first, which is the last record after the reversal. Both ignore the
        // number.
        self.entries.reverse();
        self.entries.sort_by_key(|entry| with_number(*entry, 0));
        self.entries.dedup_by_key(|entry| with_number(*entry, 0));
        if !self.entries.is_empty() {
            self.keys.runs.push(self.keys.local.write_run(&mut self.entries)?);
        }
        Ok(())
    }

    /// `topic` must have been described after the last record was read.
    /// Fails if a log with a gap has been truncated or recreated.
    pub(crate) fn finish(mut self, topic: &Topic) -> Result<LogKeys> {
        self.write_run()?;
        let mut keys = self.keys;
        keys.times.as_mut().map(Write::flush).transpose()?;
        for &partition in &keys.doubts.gaps {
            let end = &mut keys.ends[partition as usize];
            let log = topic.logs.get(partition as usize).copied().flatten();
            let log =
                log.filter(|log| topic.id == self.topic.id && log.end >= *end).ok_or_else(|| truncated(partition))?;
            // Compaction may have removed a scanned record for a later one, so the result waits until the table has
            // those too.
            *end = log.end;
            // Retention may have deleted records during the scan, so the rows below the new start prove nothing.
            let start = keys.starts.entry(partition).or_default();
            *start = log.start.max(*start);
        }
        Ok(keys)
    }
}

fn truncated(partition: i32) -> Error {
    Error::Unavailable(format!("partition {partition} has been truncated below the table's offset"))
}

impl LogKeys {
    /// Whether a file may have stale rows. Its bound is that of the timestamps.
    pub(super) fn concerns(&self, data: &LiveFile) -> bool {
        let newest_ms = data.upper_bound.map_or(i64::MAX, |micros| micros / 1000);
        // A negative time is that of a row without a timestamp, which the bound does not cover.
        !self.doubts.gaps.is_empty() || self.doubts.late_ms.is_some_and(|late_ms| late_ms <= newest_ms || late_ms < 0)
    }

    /// The positions of a committed file's stale rows, apart from those that are `deleted`.
    pub(super) async fn stale_rows(
        &self,
        target: &Target,
        file: &DataFile,
        deleted: &[u32],
        findings: &mut Findings,
    ) -> Result<Vec<u32>> {
        let columns = [KafkaColumn::Partition, KafkaColumn::Offset, KafkaColumn::Timestamp, KafkaColumn::Key];
        let ids = columns.map(|column| kafka_field(&target.rows.schema, column).id);
        let schema = target.rows.schema.project(|leaf| ids.contains(&leaf.id));
        let mut reader = DataReader::open(&target.files, file, &schema).await?;

        let mut stale = Vec::new();
        let mut rows = Vec::new();
        let mut position = 0;
        while let Some(batch) = reader.next().await? {
            let mut spans: Vec<_> = batch.columns.iter().map(iceberg::Column::spans).collect();
            for _ in 0..batch.rows {
                // Each is the index of the row's value in that column, or `None` for a null.
                let [partition, offset, micros, key] = [0, 1, 2, 3].map(|index| spans[index].next()?.values.next());
                let word =
                    |column: usize, index: Option<usize>| index.map(|index| batch.columns[column].words()[index]);
                // Only a live row with a key is checked, and only if the scan has covered its offset.
                if let (Some(partition), Some(offset), Some(key)) = (word(0, partition), word(1, offset), key)
                    && self.positions.get(partition as usize).is_some_and(|end| offset < end.0)
                    && deleted.binary_search(&position).is_err()
                {
                    let partition = partition as i32;
                    let key = target.upserts.hasher.hash(target.mode, partition, batch.columns[3].bytes_at(key));
                    let time_ms = word(2, micros).map_or(NO_TIME_MS, |micros| micros / 1000);
                    rows.push(Row { entry: with_number(key, position), partition, offset, time_ms });
                }
                position += 1;
            }
            if rows.len() >= MAX_LOOKUP_ROWS {
                self.take_stale(&mut rows, &mut stale, findings)?;
            }
        }

        self.take_stale(&mut rows, &mut stale, findings)?;
        findings.stale_rows += stale.len();
        Ok(stale)
    }

    /// Looks up the keys of `rows` in the scan. Empties `rows`, and appends the file positions of the stale ones.
    fn take_stale(&self, rows: &mut Vec<Row>, stale: &mut Vec<u32>, findings: &mut Findings) -> io::Result<()> {
        rows.sort_unstable_by_key(|row| row.entry);

        // For each row, whether its key's last record in its partition has a value. `None` if the scan has none.
        let mut has_value = vec![None; rows.len()];
        // Pairs of a row's index and another partition, in which its key's last record is a newer delete.
        let mut newer_deletes = BTreeSet::new();
        let mut found = Vec::new();
        // The runs are in the order of the log, so a later record of a key overrides an earlier one. `find` appends a
        // run's entries that have the key of one of the rows, from any partition. `hash_of` clears all but an entry's
        // hash.
        for run in &self.runs {
            self.local.find(run, rows, &mut found)?;
            for record in found.drain(..) {
                let first = rows.partition_point(|row| row.entry < hash_of(record));
                for (index, row) in
                    (first..).zip(rows[first..].iter().take_while(|row| hash_of(row.entry) == hash_of(record)))
                {
                    if partition_of(record) == partition_of(row.entry) {
                        has_value[index] = Some(number_of(record) == VALUE);
                    } else if number_of(record) != VALUE && self.delete_time(number_of(record))? > row.time_ms {
                        newer_deletes.insert((index, partition_of(record)));
                    } else {
                        newer_deletes.remove(&(index, partition_of(record)));
                    }
                }
            }
        }

        for (index, row) in rows.drain(..).enumerate() {
            let is_stale = match has_value[index] {
                // The key has moved to another partition, and was deleted there after this row was written.
                _ if newer_deletes.range((index, 0)..(index + 1, 0)).next().is_some() => {
                    findings.has_moved_keys = true;
                    true
                }
                // Only a partition with a gap was scanned as a whole, so only there does a missing key prove anything.
                _ if !self.doubts.gaps.contains(&row.partition) => false,
                Some(true) => false,
                // Only compaction can have removed the row's record, so its key was deleted. The tombstone can still be
                // there (`Some(false)`), because a replica that compacts later can have one that the writer has not
                // seen.
                Some(false) | None if self.had_record_of(&row) => {
                    findings.is_loss_likely = true;
                    true
                }
                // Retention or a truncation may have taken the record, so the row stays. If the commit finds both flags
                // set, it records that the table may differ from its topic. An unlikely gap alone does not cause that.
                Some(false) | None => {
                    findings.is_undecided = true;
                    findings.is_loss_likely |= !self.doubts.unlikely_gaps.contains(&row.partition);
                    false
                }
            };
            if is_stale {
                stale.push(number_of(row.entry));
            }
        }
        Ok(())
    }

    /// Whether only compaction can have removed the row's record from the scanned log.
    fn had_record_of(&self, row: &Row) -> bool {
        let may_be_lost = self.lost_below.get(&row.partition).is_some_and(|below| row.offset < *below)
            && self.newest_lost_ms.is_none_or(|newest_ms| row.time_ms <= newest_ms);
        row.offset >= self.starts[&row.partition] && !may_be_lost
    }

    fn delete_time(&self, number: u32) -> io::Result<i64> {
        let mut bytes = [0; size_of::<i64>()];
        let times = self.times.as_ref().expect("the first delete has created it").get_ref();
        times.read_exact_at(&mut bytes, u64::from(number - 1) * size_of::<i64>() as u64)?;
        Ok(i64::from_le_bytes(bytes))
    }
}
