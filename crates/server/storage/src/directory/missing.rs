//! Logs that lost a closed segment while the node was down. Their end offsets do not show the loss, and as leaders they
//! would hide records that other replicas have. `vltava-missing-segments` lists them until they are replaced.
//! `vltava-replaced-logs` then lists them, and corrupt logs, until the new copy is complete.

use std::path::Path;

use types::{CLUSTER_METADATA, Offset, TopicPartition, Uuid};

use super::LogDirectory;
use super::changes::Listing;
use crate::error::StorageError;
use crate::format::offset_checkpoint::Offsets;
use crate::journal::contents::topic_id_in;
use crate::log::{Log, Removal};
use crate::names;
use crate::segment::PartitionDirectory;

impl LogDirectory {
    /// The partitions that lack a closed segment, each with that segment's base offset.
    pub fn missing_segments(&self) -> Result<Offsets, StorageError> {
        self.read_offsets(names::MISSING_SEGMENTS)
    }

    /// Accepts a log with missing segments, so that it is used as it is.
    pub fn accept_missing_segments(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        self.remove_lines(names::MISSING_SEGMENTS, std::slice::from_ref(partition))
    }

    /// The logs that were renamed to strays and are being fetched again, each with its end offset.
    pub fn replaced_logs(&self) -> Result<Offsets, StorageError> {
        self.read_offsets(names::REPLACED_LOGS)
    }

    /// Adds a log to [`LogDirectory::replaced_logs`], or removes it if `end` is `None`.
    pub fn set_replaced(&self, partition: &TopicPartition, end: Option<Offset>) -> Result<(), StorageError> {
        // The closure returns whether it has changed the list, and only then is the file written.
        self.edit(names::REPLACED_LOGS, |ends| match end {
            Some(end) => ends.insert(partition.clone(), end) != Some(end),
            None => ends.remove(partition).is_some(),
        })
    }

    /// Keeps the checkpointed offsets of a loaded log that stays offline.
    pub fn keep_offline(&self, log: &Log) {
        // The checkpoint files keep these entries, although the log is not among those that their writer lists.
        let mut kept = self.kept.lock();
        for (name, offset) in [
            (names::RECOVERY_POINTS, log.recovery_point()),
            (names::LOG_STARTS, log.log_start_offset()),
            (names::HIGH_WATERMARKS, log.high_watermark()),
        ] {
            kept.entry(name).or_default().insert(log.partition().clone(), offset);
        }
    }

    /// Undoes [`LogDirectory::keep_offline`].
    pub fn end_offline(&self, partition: &TopicPartition) {
        for offsets in self.kept.lock().values_mut() {
            offsets.remove(partition);
        }
    }

    /// The topic id in the directory of an offline log; zero if it is unknown.
    pub fn topic_id_of(&self, partition: &TopicPartition) -> Uuid {
        topic_id_in(&self.disk, &self.path.join(names::partition_directory(partition)))
    }

    /// Deletes an offline log: its directory is renamed at once, and removed later.
    pub fn delete_offline(&self, partition: &TopicPartition) -> Result<Removal, StorageError> {
        let path = self.path.join(names::partition_directory(partition));
        let mut paths = Vec::new();
        // The operator may have removed it.
        if self.disk.exists(&path) {
            let dir = PartitionDirectory::new(self.disk.clone(), partition.clone(), path, self.health.clone());
            let id = Uuid::from_bytes(runtime::random_bytes());
            paths.push(dir.rename_as_deleted(&names::deleted_directory(partition, id))?);
        }
        self.remove_checkpoints(std::slice::from_ref(partition))?;
        let delay_ms = 0;
        Ok(Removal::new(self.disk.clone(), self.health.clone(), paths, delay_ms))
    }

    /// Returns the base offset of the first `expected` segment that is absent or too short, although a later one
    /// exists. `expected` has the base offsets and lengths in bytes that the last process recorded.
    ///
    /// A hole, which is such a segment between the first existing one and the recovery point, takes priority. So a
    /// result before the first existing segment means that there is no hole. The metadata log is not checked, and
    /// neither is a directory that cannot be listed.
    pub(super) fn find_missing_segment(
        &self,
        partition: &TopicPartition,
        expected: &[(Offset, u64)],
        log_start: Offset,
        recovery_point: Offset,
    ) -> Option<Offset> {
        // The last segment is the active one, so a list of one has no closed segment.
        if expected.len() < 2 || *partition.topic == *CLUSTER_METADATA {
            return None;
        }
        let path = self.path.join(names::partition_directory(partition));
        // `found` has the same pairs for the segments on disk, in the order of their offsets.
        let found = Listing::of(&self.disk, &path).ok()?.segments;
        let last = found.last()?.0;
        // A segment counts if a later one exists on disk, and it reaches beyond the log start. Its end is the next
        // one's base offset.
        let closed = expected.windows(2).filter(|pair| pair[0].0 < last && pair[1].0 > log_start);
        let is_missing = |(base, length): &(Offset, u64)| {
            found.binary_search_by_key(base, |(base, _)| *base).map_or(true, |index| found[index].1 < *length)
                && !self.is_swapped(&path, *base)
        };
        let missing: Vec<Offset> = closed.map(|pair| pair[0]).filter(is_missing).map(|(base, _)| base).collect();
        let hole = missing.iter().find(|base| (found[0].0..recovery_point).contains(*base));
        hole.or(missing.first()).copied()
    }

    /// Returns `max_first` if the log has records, and its first segment starts after that offset and after `log_start`.
    /// `max_first` is the highest base offset that the first segment can have, by the record of the last process. A
    /// later start means that another program has removed segments.
    pub(super) fn find_missing_start(
        &self,
        partition: &TopicPartition,
        max_first: Offset,
        log_start: Offset,
    ) -> Option<Offset> {
        let path = self.path.join(names::partition_directory(partition));
        let found = Listing::of(&self.disk, &path).ok()?.segments;
        let is_missing = found.first()?.0 > max_first.max(log_start)
            && *partition.topic != *CLUSTER_METADATA
            && found.iter().any(|(_, length)| *length > 0)
            && !self.is_swapped(&path, max_first);
        is_missing.then_some(max_first)
    }

    /// Returns true if the segment exists as a `.swap` file. A power failure can undo the last rename of a compaction,
    /// which recovery then repeats.
    fn is_swapped(&self, directory: &Path, base: Offset) -> bool {
        self.disk.exists(&directory.join(format!("{}{}", names::file_name(base, names::LOG), names::SWAP)))
    }

    pub(super) fn add_missing_segments(&self, missing: Offsets) -> Result<(), StorageError> {
        if missing.is_empty() {
            return Ok(());
        }
        self.edit(names::MISSING_SEGMENTS, |known| {
            known.extend(missing);
            true
        })
    }
}
