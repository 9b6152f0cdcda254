//! Follows a connector's [new read](data::read) of the source table. The commit after its end removes the rows that it lacks.
//!
//! The state is committed with the offsets, and each row has its record's headers, so another writer can finish the read.
//!
//! A table "differs" if it may no longer match its topic. A complete read repairs it, and so clears that difference.

use std::collections::{BTreeMap, BTreeSet};

use data::read::{END_HEADER, End, PART_HEADER, Part};
use serde::{Deserialize, Serialize};
use vltava_client::ConsumerRecord;

use super::key_index::hash_of;
use super::{Need, Target, Writer};
use crate::options::Mode;
use crate::progress::{Position, Progress};
use crate::repair::snapshot_remedy;
use crate::rows::{Errors, Rows};
use crate::values::debezium;

/// The header with the number of partitions to which Connect has written a record, if there are several.
const PARTITIONS_HEADER: &str = "__vltava.broadcast.partitions";
/// A commit that waits for the end of a read gives up after this time without a row of it.
const READ_IDLE_TIMEOUT_MS: i64 = 300_000;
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
    /// The ids of the top-level columns of its rows, and of the later ones.
    columns: BTreeSet<i32>,
    /// Earlier releases did not note the columns of the later rows.
    #[serde(default)]
    has_all_columns: bool,
    /// By partition, the offset of its end.
    pub(super) ends: BTreeMap<i32, i64>,
    /// What the end says: the number of partitions that have it, the number of rows, and the signal.
    end: Option<(usize, u64, String)>,
    /// The `topic.prefix` of the connector, from the end.
    #[serde(default)]
    pub(super) connector: Option<String>,
    /// The arguments of `vltava connect snapshot` for its table, from the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    snapshot: Option<String>,
    /// Compaction is the only possible cause of missing rows, so a later record replaces each row that the table has
    /// not received.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_lack_rows: bool,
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

    /// Whether the read may remove the rows that it lacks. It may if all its rows have arrived, or if only compaction
    /// can have removed the others. If retention or a transform has removed a row, its old version must stay.
    pub(super) fn replaces_rows(&self) -> bool {
        self.may_lack_rows || self.is_whole()
    }

    /// Whether a record belongs to it or follows its end.
    #[inline]
    pub(super) fn includes_or_precedes(&self, record: &ConsumerRecord, part: Option<Part>) -> bool {
        part.and_then(Part::id) == Some(self.id) || self.ends.contains_key(&record.partition.partition)
    }

    /// Whether the table has had as many rows of the read as its end states.
    fn is_whole(&self) -> bool {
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
    /// Whether rows stay that are neither the read's nor later ones, such as those of another connector.
    pub(super) has_other_rows: bool,
}

impl Progress {
    /// Adds the findings of a commit, and closes the read if that commit applies its end.
    pub(super) fn count_read(&mut self, counts: &Counts, columns: &Rows) {
        let Some(read) = &mut self.read else { return };
        read.corrected += counts.corrected;
        let Some(read) = self.read.take_if(|read| read.has_ended()) else { return };
        let is_whole = read.is_whole();
        let replaces_rows = read.replaces_rows();
        let (_, rows, signal) = read.end.unwrap_or_default();

        // A read says nothing about another engine's rows, or about those of a lost log beyond its end. `foreign_rows`
        // are rows that no record can replace, and `is_edited` says that another engine has changed the table. Below
        // the offset in `lost_below`, a partition's rows may come from a log that was truncated or deleted.
        let has_foreign_rows = self.foreign_rows.is_some() && self.is_edited == Some(true);
        let has_lost_rows = self.lost_below.iter().any(|(partition, below)| read.ends.get(partition) < Some(below));
        // A placeholder stands for an unchanged value in a change event. It keeps the value of the row that it
        // replaces, which may be one from before the read.
        let may_have_old_values = !is_whole && self.newest_placeholder_ms.is_some();
        let keeps_old_values = counts.has_other_rows || has_foreign_rows || has_lost_rows || may_have_old_values;
        // Only the read's rows and later ones are left, so the columns that none of them has used are empty.
        if replaces_rows && read.has_all_columns && !keeps_old_values {
            self.empty_columns = columns.columns_except(&read.columns);
        }

        // `predates_reset` is a rollback to before a rebuild, whose lost columns a read does not restore.
        let has_all_rows = replaces_rows && !may_have_old_values;
        if has_all_rows && !read.is_spoiled && !has_foreign_rows && !has_lost_rows && !self.predates_reset() {
            // An operator's consent lasts only until the repair.
            self.may_differ &= self.difference.take().is_none();
        } else if !replaces_rows && counts.stale > 0 {
            let remedy = snapshot_remedy(read.snapshot.as_deref().unwrap_or("CONNECTOR TABLE"));
            self.difference.get_or_insert(format!(
                "it has had only {} of the {rows} rows of a snapshot, so it keeps {} rows that the source may lack; \
                 {remedy}",
                read.rows, counts.stale
            ));
        }

        let corrected = (!counts.is_uncounted).then_some(read.corrected);
        let removed = if replaces_rows { counts.stale } else { 0 };
        self.last_read = Some(ReadReport { id: read.id, signal, rows, corrected, removed });
    }
}

#[inline]
fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|header| header.key == name)?.value.as_deref()
}

/// How the record relates to a read, if its header says so: as one of its rows, or as a change during it.
#[inline]
pub(super) fn part_of(record: &ConsumerRecord) -> Option<Part> {
    Part::parse(header(record, PART_HEADER)?)
}

/// The end of a read, if the record is the marker that the connector writes to each partition.
#[inline]
pub(crate) fn end_of(record: &ConsumerRecord) -> Option<End> {
    End::parse(header(record, END_HEADER)?)
}

impl Writer {
    /// Whether the next commit applies the end of a read.
    #[inline]
    pub(crate) fn has_ended_read(&self) -> bool {
        self.progress.read.as_ref().is_some_and(Read::has_ended)
    }

    /// Whether the commit should wait for the end of a read. An earlier one would show readers the old and the new rows
    /// of a table without a key together, or a field's values in two columns.
    pub(crate) fn defers_commit(&self) -> bool {
        let (Some(read), Some(target)) = (&self.progress.read, &self.target) else { return false };
        let idle_ms = self.lake.clock.now_ms() - read.began_ms.max(self.last_read_row_ms);
        idle_ms < READ_IDLE_TIMEOUT_MS && (read.has_keyless_rows || !target.splits().is_empty())
    }

    /// Opens the read with this id, unless it is open or over. A table in the mode `Append` keeps every record, and
    /// follows no read.
    #[inline]
    pub(super) fn follow_read(&mut self, id: Option<i64>) -> Result<(), Need> {
        let (Some(id), Some(target)) = (id, self.target.as_mut().filter(|target| target.mode != Mode::Append)) else {
            return Ok(());
        };
        let Progress { read, last_read, .. } = &mut self.progress;
        // The ids rise with each read of a connector, so only a newer read replaces an open one.
        if read.as_ref().is_some_and(|open| open.id >= id) || last_read.as_ref().is_some_and(|last| last.id == id) {
            return Ok(());
        }

        // The read's rows are compared with committed ones, so uncommitted rows and deletes must be committed first.
        if target.has_rows() {
            return Err(Need::Commit);
        }
        *read = Some(Read { id, began_ms: self.lake.clock.now_ms(), has_all_columns: true, ..Read::default() });
        // The read writes the rows with errors again, so the recent errors are cleared.
        target.rows.errors = Errors::new(&[], target.rows.schema.root());
        Ok(())
    }

    /// Handles the marker record that ends a read in its partition, and advances the partition's position past it. The
    /// marker does not become a row. `end` is its parsed header. An error names what the caller must do before it
    /// passes the record again.
    #[cold]
    pub(super) fn end_read(&mut self, record: &ConsumerRecord, mut end: End) -> Result<(), Need> {
        // The marker may be the first record of its read, if the table was empty or compaction has removed the rows.
        self.follow_read(Some(end.id))?;
        let partition = record.partition.partition;
        if let Some(read) = self.progress.read.as_mut().filter(|read| read.id == end.id) {
            // The read has ended once this number of partitions has reached its marker. The number is JSON from a
            // header converter, or plain text.
            let count = |text| debezium::parse_header(text).or_else(|| str::from_utf8(text).ok()?.parse().ok());
            let partitions = header(record, PARTITIONS_HEADER).and_then(count).unwrap_or(1);
            // The signal is the id of the request for the read. Texts from the marker are limited, because they become
            // part of the state that is committed.
            end.signal.truncate(end.signal.floor_char_boundary(MAX_SIGNAL_BYTES));

            // `end.source` has named details about the connector and the source table.
            let member = |wanted: &str| {
                let found = end.source.iter().find(|(name, value)| name == wanted && value.len() <= MAX_SIGNAL_BYTES);
                found.map(|(_, value)| value.clone())
            };
            read.connector = member("name");
            read.snapshot = member("snapshot");

            // Compaction may explain missing rows only if nothing else can have removed them. `was_resumed` means that
            // the table has continued after retention deleted records that it had not read, and `lost_below` that a log
            // was truncated or deleted.
            let has_skipped = self.progress.was_resumed || !self.progress.lost_below.is_empty();
            let is_compacted = self.topic.tombstone_retention_ms.is_some();
            // The connector's count is exact if it cannot have dropped rows on their way to the topic.
            let is_exact = member("count").is_some_and(|count| count == "exact");
            read.may_lack_rows = is_compacted && is_exact && end.has_key && !has_skipped;
            read.end = Some((partitions, end.rows, end.signal));

            let key_types = &mut self.progress.key_types;
            // If compaction has removed all rows of the read, only the next record's key shows the schema of their
            // keys.
            key_types.awaits_key_after_read |= read.may_lack_rows && read.rows == 0 && read.ends.is_empty();
            // `key_forms` caches the key schemas that have been checked. Clearing it has the next key checked again.
            if let Some(target) = self.target.as_mut().filter(|_| key_types.awaits_key_after_read) {
                target.key_forms.clear();
            }

            // A restarted connector may write the end again.
            read.ends.entry(partition).or_insert(record.offset);
        }

        // The offsets before the marker may be a gap, in which compaction may have removed a tombstone. `skip_to` notes
        // such a gap. A `Position` is the next offset and the leader epoch of the record before it.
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
        let is_later = read.includes_or_precedes(record, part);
        read.is_spoiled |= has_differed && is_later;
        if is_later && is_row {
            read.columns.extend(target.rows.columns_of_last_row());
        }

        if part == Some(Part::Row(read.id)) && is_row {
            read.rows += 1;
            self.last_read_row_ms = self.lake.clock.now_ms();
            read.has_keyless_rows |= record.key.is_none();
        } else if let Some(key) = &record.key {
            // The key has changed during the read, so a difference from its old row does not count as a correction.
            let entry = target.upserts.hasher.hash(target.mode, record.partition.partition, key);
            target.upserts.changed_keys.insert(hash_of(entry));
        }
    }

    /// Renames columns in the commit that applies a read, so that readers never find the plain name without values.
    /// A field can have several columns of different types. `promote` gives its plain name, the one without a type
    /// suffix, to a column that is not in the given set of unused ones.
    pub(super) fn promote_columns(&mut self) {
        let Some(Target { rows, .. }) = &mut self.target else { return };
        match self.progress.read.as_ref().filter(|read| read.has_ended() && read.replaces_rows()) {
            Some(read) => rows.promote(&rows.columns_except(&read.columns)),
            // Without a read, the columns that an earlier one has emptied give up their names.
            None if self.progress.read.is_none() => rows.promote(&rows.empty_columns.clone()),
            None => {}
        }
    }

    /// Removes the empty columns that a column of another type has replaced. Only the commit of a read shows that no
    /// other rows stay, so this happens in the next commit.
    pub(super) fn remove_replaced_columns(&mut self) {
        // Another engine may have written to them.
        if self.progress.is_edited == Some(true) {
            self.progress.empty_columns.clear();
        }
        let Some(Target { rows, .. }) = &mut self.target else { return };
        rows.set_empty_columns(self.progress.empty_columns.clone());
        if self.progress.read.is_none() && !rows.empty_columns.is_empty() {
            rows.remove_replaced();
        }
    }
}
