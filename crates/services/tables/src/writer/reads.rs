//! Follows a connector's [new read](data::read) of the source table. The commit after its end removes the rows that it lacks.
//!
//! The state is committed with the offsets, and each row has its record's headers, so another writer can finish the read.

use std::collections::{BTreeMap, BTreeSet};

use data::read::{END_HEADER, End, PART_HEADER, Part};
use serde::{Deserialize, Serialize};
use vltava_client::ConsumerRecord;

use super::key_index::hash_of;
use super::{Need, Target, Writer};
use crate::options::Mode;
use crate::progress::{Position, Progress};
use crate::rows::Errors;
use crate::values::debezium;

/// The header with the number of partitions to which Connect has written a record, if there are several.
const PARTITIONS_HEADER: &str = "__vltava.broadcast.partitions";
/// Rows without a key replace none before the read's end. So their commit waits for that, up to this time.
const MAX_DEFERRAL_MS: i64 = 300_000;
const MAX_SIGNAL_BYTES: usize = 1024;

/// A read that has not been applied yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Read {
    pub(super) id: i64,
    began_ms: i64,
    /// The rows of the read that the table has had, and those of them that differed from the row that they replaced.
    rows: u64,
    pub(super) corrected: u64,
    pub(super) has_keyless_rows: bool,
    /// The ids of the top-level columns in which its rows have values.
    columns: BTreeSet<i32>,
    /// By partition, the offset of its end.
    pub(super) ends: BTreeMap<i32, i64>,
    /// What the end says: the number of partitions that have it, the number of rows, and the signal.
    end: Option<(usize, u64, String)>,
    /// The `topic.prefix` of the connector, from the end.
    #[serde(default)]
    pub(super) connector: Option<String>,
    /// A record after its start has made the table differ.
    is_spoiled: bool,
}

/// What the last read has done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReadReport {
    id: i64,
    signal: String,
    rows: u64,
    /// `None` if the table has no key, and too many rows to compare.
    corrected: Option<u64>,
    removed: u64,
}

impl Read {
    /// Whether all partitions have reached its end.
    pub(super) fn has_ended(&self) -> bool {
        self.end.as_ref().is_some_and(|(partitions, ..)| self.ends.len() >= *partitions)
    }

    /// Compaction, retention or a transform may have taken rows. Their old versions must then stay.
    pub(super) fn is_whole(&self) -> bool {
        self.end.as_ref().is_some_and(|(_, rows, _)| self.rows >= *rows)
    }
}

/// What a commit has found out about a read.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) corrected: u64,
    pub(super) is_uncounted: bool,
    /// The rows that the read lacks, apart from those with an equal row in it.
    pub(super) stale: u64,
}

impl Progress {
    /// Adds the findings of a commit, and closes the read if that commit applies its end.
    pub(super) fn count_read(&mut self, counts: &Counts) {
        let Some(read) = &mut self.read else { return };
        read.corrected += counts.corrected;
        let Some(read) = self.read.take_if(|read| read.has_ended()) else { return };
        let (is_whole, (_, rows, signal)) = (read.is_whole(), read.end.unwrap_or_default());

        // A read says nothing about another engine's rows, or about those of a lost log beyond its end.
        let has_foreign_rows = self.foreign_rows.is_some() && self.is_edited == Some(true);
        let has_lost_rows = self.lost_below.iter().any(|(partition, below)| read.ends.get(partition) < Some(below));
        if is_whole && !read.is_spoiled && !has_foreign_rows && !has_lost_rows && !self.predates_reset() {
            self.difference = None;
        } else if !is_whole && counts.stale > 0 {
            self.difference.get_or_insert(format!(
                "it has had only {} of the {rows} rows of a snapshot, so it keeps {} rows that the source may lack",
                read.rows, counts.stale
            ));
        }

        let corrected = (!counts.is_uncounted).then_some(read.corrected);
        let removed = if is_whole { counts.stale } else { 0 };
        self.last_read = Some(ReadReport { id: read.id, signal, rows, corrected, removed });
    }
}

#[inline]
fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| header.key == name)?.value.as_deref()
}

#[inline]
pub(super) fn part_of(record: &ConsumerRecord) -> Option<Part> {
    Part::parse(header(record, PART_HEADER)?)
}

#[inline]
pub(super) fn end_of(record: &ConsumerRecord) -> Option<End> {
    End::parse(record.value.is_none().then(|| header(record, END_HEADER))??)
}

impl Writer {
    /// Whether the next commit applies the end of a read.
    #[inline]
    pub(crate) fn has_ended_read(&self) -> bool {
        self.progress.read.as_ref().is_some_and(Read::has_ended)
    }

    /// Until when a commit would show readers the old and the new rows of a table without a key together.
    pub(crate) fn defers_commit(&self) -> bool {
        let is_young = |read: &Read| self.lake.clock.now_ms() - read.began_ms < MAX_DEFERRAL_MS;
        self.progress.read.as_ref().is_some_and(|read| read.has_keyless_rows && is_young(read))
    }

    /// Opens the read with this id, unless it is open or over.
    #[inline]
    pub(super) fn follow_read(&mut self, id: Option<i64>) -> Result<(), Need> {
        let (Some(id), Some(target)) = (id, self.target.as_mut().filter(|it| it.mode != Mode::Append)) else {
            return Ok(());
        };
        let Progress { read, last_read, .. } = &mut self.progress;
        if read.as_ref().is_some_and(|open| open.id >= id) || last_read.as_ref().is_some_and(|last| last.id == id) {
            return Ok(());
        }

        // The read's rows are compared with committed ones.
        if target.has_rows() {
            return Err(Need::Commit);
        }
        *read = Some(Read { id, began_ms: self.lake.clock.now_ms(), ..Read::default() });
        // The read writes the rows with errors again.
        target.rows.errors = Errors::new(&[], target.rows.schema.root());
        Ok(())
    }

    /// Takes the tombstone that ends a read in its partition. It is no row.
    #[cold]
    pub(super) fn end_read(&mut self, record: &ConsumerRecord, mut end: End) -> Result<(), Need> {
        self.follow_read(Some(end.id))?;
        let partition = record.partition.partition;
        if let Some(read) = self.progress.read.as_mut().filter(|read| read.id == end.id) {
            let count = |text| debezium::parse_header(text).or_else(|| str::from_utf8(text).ok()?.parse().ok());
            let partitions = header(record, PARTITIONS_HEADER).and_then(count).unwrap_or(1);
            end.signal.truncate(end.signal.floor_char_boundary(MAX_SIGNAL_BYTES));
            let connector =
                end.source.into_iter().find(|(name, value)| name == "name" && value.len() <= MAX_SIGNAL_BYTES);
            read.connector = connector.map(|(_, value)| value);
            read.end = Some((partitions, end.rows, end.signal));
            // A restarted connector may write the end again.
            read.ends.entry(partition).or_insert(record.offset);
        }

        self.skip_to(partition, Position(record.offset, None));
        self.progress.positions[partition as usize] = Position(record.offset + 1, record.leader_epoch);
        Ok(())
    }

    /// Notes a record that has been appended. `has_differed` says that it has made the table differ.
    #[inline]
    pub(super) fn note_in_read(
        &mut self,
        record: &ConsumerRecord,
        part: Option<Part>,
        is_row: bool,
        has_differed: bool,
    ) {
        let (Some(read), Some(target)) = (&mut self.progress.read, &mut self.target) else { return };
        let is_later = part.and_then(Part::id) == Some(read.id) || read.ends.contains_key(&record.partition.partition);
        read.is_spoiled |= has_differed && is_later;

        if part == Some(Part::Row(read.id)) && is_row {
            read.rows += 1;
            read.has_keyless_rows |= record.key.is_none();
            read.columns.extend(target.filled_columns());
        } else if let Some(key) = &record.key {
            let entry = target.upserts.hasher.hash(target.mode, record.partition.partition, key);
            target.upserts.changed_keys.insert(hash_of(entry));
        }
    }

    /// After a change of a field's type, a whole read has moved all values to a further column. That takes the plain name.
    pub(super) fn promote_columns(&mut self) {
        let read = self.progress.read.as_ref().filter(|read| read.has_ended() && read.is_whole());
        if let (Some(read), Some(target)) = (read, &mut self.target) {
            target.rows.promote(&read.columns);
        }
    }
}

impl Target {
    /// The ids of the top-level columns in which the last row has a value.
    fn filled_columns(&self) -> impl Iterator<Item = i32> {
        let columns = &self.rows.batch.columns;
        let has_value =
            |field: &&iceberg::Field| columns[field.columns.clone()].iter().any(|it| !it.last_span().values.is_empty());
        self.rows.data_fields().filter(has_value).map(|field| field.id)
    }
}
