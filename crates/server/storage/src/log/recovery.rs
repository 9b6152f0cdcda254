//! Log recovery: makes a partition directory consistent before the log is opened, and returns a summary of it.
//!
//! After a clean shutdown, only the end of the last segment is checked. Otherwise:
//!
//! 1. The scan starts at the newest producer snapshot at or below the recovery point, which the last full checkpoint
//!    wrote. Earlier segments are not changed, except that missing or invalid indexes are rebuilt.
//! 2. Every batch from there on is checked: format, length, CRC, and offsets without an overlap or an unrecorded gap.
//!    The log ends at the first invalid batch, at trailing zeros, or at a gap that a power failure left between two
//!    segments (`unsynced_markers`). Later segments are removed. Intact batches after a corrupt one are copied first
//!    (`discarded`).
//! 3. The log is never truncated below the recovery point, because those records were fsynced. Corruption there is
//!    reported, the partition stays offline, and another replica can repair it. The exception is a last segment that
//!    was replaced after a clean shutdown: a copy taken from a running node may end in an incomplete batch. If the
//!    machine has not restarted, nothing but an interrupted last write is truncated (`torn_writes`).
//! 4. Indexes, aborted transactions, leader epochs and producers are rebuilt from what was read.
//!
//! A copy of a running node's directory has files from different moments, so all of it is read (`copied`).
//!
//! Recovery is idempotent, and can be interrupted at any step.

mod copied;
mod header_fields;
mod overlap;
mod torn_writes;
mod truncation;

use std::collections::BTreeSet;
use std::sync::Arc;

use batch::{BatchView, Header};
use runtime::Entry;
use types::{CLUSTER_METADATA, LeaderEpoch, NO_EPOCH, Offset, SharedSort, Uuid, canary};

use super::discarded::Keep;
use super::gaps::GapLimits;
use super::index_check::repair_indexes;
use super::leader_epochs::{read_epochs, with_earlier_epochs};
use super::replay::{apply, newest_snapshot, snapshot_offsets};
use super::state::{LogState, Mark};
use super::swap;
use super::tail::Tail;
use super::trusted::{Trusted, trusted_part};
use super::txn_index_check::repair_txn_indexes;
use super::unsynced_markers::{self, UnsyncedMarkers};
use crate::epochs::Epochs;
use crate::error::StorageError;
use crate::format::logs_checkpoint::Summary;
use crate::format::partition_metadata;
use crate::format::txn_index::AbortedTransaction;
use crate::names;
use crate::options::LogOptions;
use crate::producers::{Applied, Producers};
use crate::segment::{PartitionDirectory, Segment, Step, WholeBatches};

/// What the log directory's checkpoint files record about a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hints {
    /// Everything before this offset is fsynced.
    pub recovery_point: Offset,
    /// The segments before this offset were closed, and the machine has not restarted since, so none is incomplete.
    pub closed_end: Offset,
    /// The machine has not restarted since the log was last recovered, so only its last write can be incomplete.
    pub is_same_boot: bool,
    /// The files were copied without a clean shutdown, so they may have been read at different times.
    pub is_copy: bool,
    /// Records before this offset are deleted.
    pub log_start: Offset,
    /// The records between `log_start` and the first segment may be in an object store.
    pub may_be_tiered: bool,
    /// The last process stopped cleanly.
    pub clean: bool,
    /// What is known to have changed since a clean stop. A log with changes is not `clean`.
    pub changes: Changes,
}

/// How a log's files differ from those of the last clean stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Changes {
    /// No difference is known.
    None,
    /// Files were added, removed or modified, but the last segment has the same base offset and length.
    OtherFiles,
    /// The last segment differs, so the recovery point does not apply to it.
    LastSegment,
}

/// Recovers the log. `closed` has the base offsets and lengths of the segments at a clean shutdown, if known.
/// `keep` stores a copy of intact batches that recovery is about to remove. The indexes are repaired first, and the log
/// is scanned unless it was closed cleanly and its end is valid.
pub(crate) fn load(
    dir: &Arc<PartitionDirectory>,
    options: &LogOptions,
    mut hints: Hints,
    closed: &[(Offset, u64)],
    keep: Keep<'_>,
) -> Result<Summary, StorageError> {
    let topic_id = read_topic_id(dir)?;
    // Complete or undo any interrupted deletion or compaction.
    let mut files = swap::clean_up(dir)?;
    // A topic's segments may overlap or end early if they were copied at different times. A hole is a range of offsets
    // that is missing between them.
    let is_topic = *dir.partition.topic != *CLUSTER_METADATA;
    let is_copied_topic = is_topic && hints.is_copy;
    // A segment that the log did not have at its clean shutdown is what a second `rsync` leaves behind.
    if is_copied_topic || is_topic && copied::has_added_segment(dir, &files, closed) {
        let holes = copied::join_segments(dir, &files, closed, hints.log_start, keep)?;
        // After a clean shutdown, the summary shows which segments are missing.
        for hole in holes.into_iter().filter(|_| hints.is_copy) {
            dir.health().run.record_hole(&dir.partition, hole);
        }
        files = dir.list()?;
    }

    let (segments, unsynced_markers) = find_segments(dir, &files);
    for (index, segment) in segments.iter().enumerate() {
        let next_offset = segments.get(index + 1).map(|next| next.base_offset);
        // After a crash, the scan rebuilds the indexes of the last segment.
        if next_offset.is_some() || hints.clean || hints.changes == Changes::OtherFiles {
            repair_indexes(dir, &files, segment, next_offset.unwrap_or(Offset::MAX), options)?;
        }
    }

    // The files of a copy can be older than its recovery point, so a topic is scanned from its start. For a copied
    // metadata log or a replaced last segment, the recovery point holds only up to that segment.
    let synced = hints.recovery_point;
    if is_copied_topic {
        hints.recovery_point = 0;
    } else if hints.is_copy || hints.changes == Changes::LastSegment {
        hints.recovery_point = synced.min(segments.last().map_or(0, |last| last.base_offset));
    }
    repair_txn_indexes(dir, &files, &segments, hints.recovery_point)?;
    // `epochs` is the working history, and `file_epochs` what the file has. After a crash, the file may start above the
    // log start offset, so the earlier epochs are added from the batches.
    let (epochs, file_epochs) = read_epochs(dir, &segments)?;
    let epochs = with_earlier_epochs(epochs, &segments, hints.log_start)?;
    let snapshots = snapshot_offsets(&files);
    let end = hints.log_start;
    // The gap limits are the offsets below which gaps are legitimate. Those of a copy may be older than its segments,
    // so they are ignored.
    let mut recovery = Recovery {
        dir,
        options,
        keep,
        hints,
        gap_limits: GapLimits::in_files(&files).filter(|_| !hints.is_copy),
        synced,
        epochs,
        file_epochs,
        segments,
        unsynced_markers,
        snapshots,
        end,
        epoch: NO_EPOCH,
    };

    // `scanned` has the producer state if there was a scan.
    let scanned = if hints.clean && recovery.clean_end()? { None } else { Some(recovery.scan()?) };
    // A marker file shows that the segment before it may not be fsynced. Fsync such segments, and remove the markers.
    unsynced_markers::sync_marked_segments(dir, &recovery.segments, &recovery.unsynced_markers)?;
    recovery.summarize(topic_id, scanned)
}

/// The topic id in `partition.metadata`, or zero if the log has none.
fn read_topic_id(dir: &PartitionDirectory) -> Result<Uuid, StorageError> {
    let topic_id = match dir.read_if_exists(names::PARTITION_METADATA)? {
        None => Uuid::ZERO,
        // Earlier versions did not fsync the file before the first append.
        Some(content) if content.iter().all(|&byte| byte == 0) => {
            tracing::warn!(partition = %dir.partition, "the topic id in partition.metadata was lost in a power failure");
            Uuid::ZERO
        }
        Some(content) => partition_metadata::decode(&content).map_err(|reason| StorageError::Corrupt {
            path: dir.file(names::PARTITION_METADATA),
            position: 0,
            reason,
        })?,
    };

    // A newly formatted directory has a metadata snapshot but no topic id. Kafka does not start if the id is wrong, so
    // write it before the first append.
    if topic_id == Uuid::ZERO && *dir.partition.topic == *CLUSTER_METADATA {
        dir.write_identity(Uuid::METADATA_TOPIC)?;
        return Ok(Uuid::METADATA_TOPIC);
    }
    Ok(topic_id)
}

/// The segments in offset order, each with the size of its file, and the offsets of the unsynced-segment markers.
fn find_segments(dir: &Arc<PartitionDirectory>, files: &[Entry]) -> (Vec<Arc<Segment>>, UnsyncedMarkers) {
    let mut segments = Vec::new();
    let mut unsynced_markers = UnsyncedMarkers::new();
    for entry in files {
        match names::parse_file_name(&entry.name) {
            Some((offset, names::LOG)) => segments.push(Arc::new(Segment::new(dir.clone(), offset, entry.length))),
            Some((offset, names::UNSYNCED)) => {
                unsynced_markers.insert(offset);
            }
            _ => {}
        }
    }
    segments.shared_sort_by_key(|segment| segment.base_offset);
    (segments, unsynced_markers)
}

struct Recovery<'a> {
    dir: &'a Arc<PartitionDirectory>,
    options: &'a LogOptions,
    keep: Keep<'a>,
    hints: Hints,
    /// `None` if the log does not record its gaps.
    gap_limits: Option<GapLimits>,
    /// The recovery point in the checkpoint file. It can be higher than the one in `hints` for a copy, or if the last
    /// segment was replaced.
    synced: Offset,
    epochs: Epochs,
    /// The epochs in `leader-epoch-checkpoint`, or `None` if it cannot be read.
    file_epochs: Option<Epochs>,
    segments: Vec<Arc<Segment>>,
    unsynced_markers: UnsyncedMarkers,
    /// The offsets of the producer snapshot files.
    snapshots: BTreeSet<Offset>,
    /// Offset after the last batch.
    end: Offset,
    /// Leader epoch of the last batch that was read.
    epoch: LeaderEpoch,
}

/// Producer snapshots, as offset and content.
type Snapshots = Vec<(Offset, Vec<u8>)>;

/// The result of scanning one segment.
struct SegmentEnd {
    /// Position after the last good batch.
    position: u64,
    /// Why the bytes after that position are invalid, if there are any.
    broken: Option<String>,
}

impl Recovery<'_> {
    /// Finds the log end after a clean shutdown. Returns false if the last batches are invalid, so that a scan is
    /// needed.
    fn clean_end(&mut self) -> Result<bool, StorageError> {
        let Some(segment) = self.segments.last() else { return Ok(true) };
        let size = segment.size();
        // Start at the last batch in the offset index.
        let from = segment.position_before(Offset::MAX)?.min(size);
        let mut batches = WholeBatches::new(segment.file()?, from, size);
        let mut end = segment.base_offset;
        loop {
            match batches.next().map_err(|error| segment.failed("read", error))? {
                Step::Batch(_, batch) if batch.crc_is_valid() && batch.base_offset() >= end => {
                    end = batch.next_offset()
                }
                Step::End => break,
                Step::Batch(..) | Step::Broken(..) => return Ok(false),
            }
        }
        self.end = end;
        // A clean stop flushes the whole log, so an end offset other than the recovery point may mean a corrupt base
        // offset. A log without gap limits, such as one that Apache Kafka wrote last, is exempt.
        Ok(self.gap_limits.is_none() || end == self.hints.recovery_point)
    }

    /// Scans the log from the newest usable snapshot on, and truncates an invalid end.
    /// Returns the producer state at the log end.
    fn scan(&mut self) -> Result<Producers, StorageError> {
        let first_offset = self.segments.first().map_or(0, |segment| segment.base_offset);
        let max_producers = self.options.max_producers;
        if self.segments.is_empty() {
            return Ok(Producers::new(self.end, max_producers));
        }

        // Segments are deleted only below the high watermark, so nothing before the first one is ever truncated. Its
        // snapshot is therefore valid, even if retention has deleted segments beyond the recovery point.
        let mut at_most = self.hints.recovery_point.max(first_offset);
        loop {
            let snapshot = newest_snapshot(self.dir, &mut self.snapshots, first_offset, at_most, max_producers)?;
            let mut producers = snapshot.unwrap_or_else(|| Producers::new(first_offset, max_producers));
            let from = producers.end();
            let snapshots = self.scan_from(from, &mut producers)?;
            self.write_snapshots(snapshots, &mut producers)?;
            if self.end >= from {
                producers.set_end(self.end);
                return Ok(producers);
            }

            // The disk has lost fsynced data: the snapshot is ahead of the log. Scan again from an earlier one.
            let partition = &self.dir.partition;
            let log_end = self.end;
            tracing::error!(%partition, log_end, snapshot = from, "the log ends before its last checkpoint");
            at_most = self.end;
        }
    }

    /// Scans the segments from `from` on, and writes a new producer snapshot for each later segment. The existing one
    /// may be incomplete, and once the earlier segments are deleted it is the only record of their producers. A
    /// snapshot is written only after a valid batch has followed it, because the next recovery starts there and would
    /// miss corruption at the segment boundary. Returns the snapshots that are not written yet.
    fn scan_from(&mut self, from: Offset, producers: &mut Producers) -> Result<Snapshots, StorageError> {
        let mut snapshots = Vec::new();
        self.end = from;
        self.epoch = NO_EPOCH;
        let first = self.segments.partition_point(|segment| segment.base_offset <= from).saturating_sub(1);

        for index in first..self.segments.len() {
            let segment = self.segments[index].clone();
            if index > first && segment.base_offset < self.end {
                // A truncation did not reach the disk, but the appends after it did.
                let reason = format!("the segment starts before offset {}, where the previous segment ends", self.end);
                return self.truncate(index - 1, self.segments[index - 1].size(), reason).map(|()| snapshots);
            }
            if index > first && self.has_lost_records_before(&segment) {
                let reason = format!("the records from offset {} to the next segment are missing", self.end);
                return self.truncate(index - 1, self.segments[index - 1].size(), reason).map(|()| snapshots);
            }
            if index > first {
                snapshots.push((segment.base_offset, producers.to_snapshot()));
            }

            let end = self.scan_segment(&segment, from, producers)?;
            // The segment has a valid batch, which confirms the boundaries before it.
            if end.position > 0 {
                self.write_snapshots(std::mem::take(&mut snapshots), producers)?;
            }
            if let Some(reason) = end.broken {
                return self.truncate(index, end.position, reason).map(|()| snapshots);
            }
        }
        Ok(snapshots)
    }

    /// Returns true if a power failure lost the end of the previous segment but kept this one. The metadata log has no
    /// other gaps.
    fn has_lost_records_before(&self, segment: &Segment) -> bool {
        // In a copy, the marker can be older than a compaction.
        // A marker file shows that the segment was created before the previous one was fsynced.
        let is_marked = self.unsynced_markers.contains(&segment.base_offset) && !self.hints.is_copy;
        let must_be_contiguous = is_marked || *self.dir.partition.topic == *CLUSTER_METADATA;
        // A gap below the log start offset does not lose any records.
        must_be_contiguous && segment.base_offset > self.end.max(self.hints.log_start)
    }

    /// Writes the snapshot files without an fsync, and adds them to both lists of snapshots.
    fn write_snapshots(&mut self, snapshots: Snapshots, producers: &mut Producers) -> Result<(), StorageError> {
        for (offset, content) in snapshots {
            self.dir.write(&names::file_name(offset, names::SNAPSHOT), &content, false)?;
            producers.snapshots.insert(offset);
            self.snapshots.insert(offset);
        }
        Ok(())
    }

    /// Validates the batches of a segment, and rebuilds its indexes. It adds their leader epochs, and applies those
    /// from `from` on to `producers`, which has the earlier ones from a snapshot. It stops at the first invalid batch,
    /// which it leaves for the caller to truncate.
    fn scan_segment(
        &mut self,
        segment: &Arc<Segment>,
        from: Offset,
        producers: &mut Producers,
    ) -> Result<SegmentEnd, StorageError> {
        let size = segment.size();
        // The index entries and aborted transactions before the offset `from` are kept. The scan starts at `start`, the
        // file position of the last kept entry. `files` has what the index files contain, if they are valid.
        let Trusted { mut index, mut aborted, start, files, .. } = trusted_part(segment, from)?;
        let mut batches = WholeBatches::new(segment.file()?, start, size);
        let mut position = start;
        let mut expected_offset = segment.base_offset;
        let mut epoch = self.epoch;

        let broken = loop {
            let batch = match batches.next().map_err(|error| segment.failed("read", error))? {
                Step::Batch(_, batch) => batch,
                Step::End => break None,
                // The guard truncates the file and returns true if only zeros follow, which a busy log writes after its
                // last batch.
                Step::Broken(..) if self.truncate_padding(segment, position, expected_offset)? => break None,
                // The guard returns true if it has corrected one flipped bit of the length or the magic byte in the
                // file. The batch is then read again.
                Step::Broken(..) if self.restore_framing(segment, position, expected_offset)? => {
                    batches = WholeBatches::new(segment.file()?, position, size);
                    continue;
                }
                Step::Broken(_, reason) => break Some(reason),
            };

            let header = *batch.header();
            let location = (&**segment, position);
            // The first batch of a scan that starts within the segment has no known predecessor, so its offset is not
            // checked here. A batch with a wrong CRC is left to `check`.
            if header.base_offset() != expected_offset && (position > start || start == 0) && batch.crc_is_valid() {
                // A flipped bit in the base offset is corrected in the same way. Any other difference must be a
                // legitimate gap.
                if self.restore_base_offset(location, &header, expected_offset)? {
                    batches = WholeBatches::new(segment.file()?, position, size);
                    continue;
                }
                if let Some(reason) = self.check_gap(location, &header, expected_offset)? {
                    break Some(reason);
                }
            }

            // Only the metadata log's epochs must not decrease. Those of a partition that was copied into a recreated
            // topic can, and Kafka keeps such batches.
            let min_epoch = if *self.dir.partition.topic == *CLUSTER_METADATA { epoch } else { LeaderEpoch::MIN };
            if let Err(reason) = check(&batch, segment.base_offset, expected_offset, min_epoch) {
                // A wrong length that still fits in the file shows up as a wrong CRC.
                if !batch.crc_is_valid() && self.restore_framing(segment, position, expected_offset)? {
                    batches = WholeBatches::new(segment.file()?, position, size);
                    continue;
                }
                break Some(reason);
            }

            index.add(segment.base_offset, position, &batch, self.options.index_interval_bytes);
            position += batch.size() as u64;
            expected_offset = batch.next_offset();
            epoch = batch.leader_epoch();
            // Epochs below the log start offset are dropped, and must not displace later entries.
            let is_retained = batch.last_offset() >= self.hints.log_start;
            // `self.epochs` is the history from `leader-epoch-checkpoint`. If the batch's epoch differs from it, the
            // batch wins, unless its epoch, which the CRC does not cover, is the corrupt one.
            if is_retained
                && self.epochs.epoch_of(batch.base_offset().max(self.hints.log_start)) != Some(epoch)
                && !self.has_corrupt_epoch(location, &header)?
            {
                self.epochs.assign(epoch, batch.base_offset());
            }
            if batch.last_offset() >= from {
                apply_batch(producers, &batch, &mut aborted)?;
            }
        };

        self.end = expected_offset;
        self.epoch = epoch;
        // Complete the time index with the largest timestamp. Then write only what the index files lack.
        index.add_largest();
        let is_last = broken.is_none() && self.segments.last().is_some_and(|last| Arc::ptr_eq(last, segment));
        if files.as_ref().is_some_and(|files| files.equal(&index, &aborted)) {
            // The files are up to date, so the indexes need not stay in memory.
            segment.unload_index();
        } else if is_last && files.is_some_and(|files| files.are_prefix_of(&index, &aborted)) {
            // The files only lack the newest entries, as is usual for the active segment after a kill. These are
            // appended without an fsync, as a checkpoint does too.
            segment.extend_index(index)?;
        } else {
            segment.replace_index(index)?;
            segment.set_aborted(aborted)?;
            // The next checkpoint relies on these files being durable.
            segment.sync_index_files()?;
        }
        Ok(SegmentEnd { position, broken })
    }

    /// Writes the rebuilt epochs and snapshot, and returns the log's summary.
    /// `scanned` is the producer state of the scan, or `None` if the log was not scanned.
    fn summarize(mut self, topic_id: Uuid, scanned: Option<Producers>) -> Result<Summary, StorageError> {
        let first_offset = self.segments.first().map_or(self.hints.log_start, |segment| segment.base_offset);
        // A tiered log can start before its first local segment.
        let log_start = self.hints.log_start.max(if self.hints.may_be_tiered { 0 } else { first_offset });
        if self.end < log_start {
            return self.restart(topic_id, log_start);
        }

        self.epochs.truncate_start(log_start);
        self.epochs.truncate_end(self.end);
        let state = self.state(log_start);
        let producers = match scanned {
            Some(mut producers) => {
                if self.file_epochs.as_ref() != Some(&self.epochs) {
                    // `true` fsyncs the file, here and below.
                    self.dir.write(names::EPOCHS, &self.epochs.encode(), true)?;
                }
                self.clean_up_snapshots()?;
                // Write a snapshot at the log end, but not at or below the recovery point. The next recovery would
                // start at such a snapshot and trust the indexes before it, which are not fsynced.
                let is_covered = self.end <= self.hints.recovery_point
                    && self.segments.last().is_some_and(|segment| segment.size() > 0);
                if !self.segments.is_empty() && !is_covered && !producers.snapshots.contains(&self.end) {
                    self.write_snapshots(vec![(self.end, producers.to_snapshot())], &mut producers)?;
                }
                producers
            }
            None => {
                if self.file_epochs.as_ref() != Some(&self.epochs) {
                    self.dir.write(names::EPOCHS, &self.epochs.encode(), true)?;
                }
                super::replay::load_producers(self.dir, &state, self.options.max_producers)?
            }
        };

        Ok(Summary {
            topic_id,
            log_start,
            log_end: self.end,
            recovery_point: self.hints.recovery_point.min(self.end),
            first_open_transaction: producers.open_transactions().map(|(offset, _)| offset).min(),
            latest_epoch: self.epochs.latest(),
            segments: self.segments.iter().map(|segment| (segment.base_offset, segment.size())).collect(),
        })
    }

    /// A state with the recovered segments, from which the producer state can be loaded.
    fn state(&self, log_start: Offset) -> LogState {
        LogState {
            segments: self.segments.clone().into(),
            log_start,
            end: Mark::without_position(self.end),
            high_watermark: Mark::without_position(log_start),
            last_stable: Mark::without_position(log_start),
            tail: Tail::default(),
            last_append: None,
        }
    }

    /// Removes snapshots beyond the log end, and those that are neither at a segment's base offset nor needed for
    /// recovery.
    fn clean_up_snapshots(&self) -> Result<(), StorageError> {
        // Until the next checkpoint, another recovery starts where this one did. A later snapshot may describe truncated
        // records, because a power failure can undo its removal.
        let trusted = self.snapshots.range(..=self.end.min(self.hints.recovery_point));
        let needed = trusted.copied().next_back().filter(|_| !self.segments.is_empty());

        let at_segment = |offset: Offset| self.segments.iter().any(|segment| segment.base_offset == offset);
        for &offset in &self.snapshots {
            if offset > self.end || !(needed == Some(offset) || at_segment(offset)) {
                self.dir.remove(&names::file_name(offset, names::SNAPSHOT))?;
            }
        }
        Ok(())
    }

    /// All records are below the log start offset. Removes them, and restarts the log at that offset.
    fn restart(self, topic_id: Uuid, log_start: Offset) -> Result<Summary, StorageError> {
        let partition = &self.dir.partition;
        let log_end = self.end;
        tracing::warn!(%partition, log_start, log_end, "the log end offset is below the log start offset; restarting the log at its start offset");
        for segment in self.segments.iter().rev() {
            for kind in [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX, names::TXN_CHECKSUM] {
                self.dir.remove(&segment.name(kind))?;
            }
        }

        for &offset in &self.snapshots {
            self.dir.remove(&names::file_name(offset, names::SNAPSHOT))?;
        }
        let durably = false;
        self.dir.write(names::EPOCHS, &Epochs::default().encode(), durably)?;
        Ok(Summary {
            topic_id,
            log_start,
            log_end: log_start,
            recovery_point: log_start,
            first_open_transaction: None,
            latest_epoch: None,
            segments: Vec::new(),
        })
    }
}

/// Validates a batch. The CRC does not cover the offsets, length and epoch, so they are compared with the previous
/// batch: `expected` is the lowest valid base offset, and `epoch` the lowest valid leader epoch.
fn check(batch: &BatchView<'_>, segment_base: Offset, expected: Offset, epoch: LeaderEpoch) -> Result<(), String> {
    // A canary is a deliberate bug that only tests enable.
    if !canary::planted("recovery-keeps-torn-batch") {
        batch.check_crc().map_err(|error| error.to_string())?;
    }
    if batch.base_offset() < expected {
        return Err(format!("offset {} comes after {expected}", batch.base_offset()));
    }
    // The indexes store offsets as 32-bit distances from the segment's base offset.
    if batch.last_offset() - segment_base > i64::from(i32::MAX) {
        return Err(format!("offset {} is too far from the segment's base offset", batch.last_offset()));
    }

    // Record formats 0 and 1 have no epoch, and neither do the batches that compaction converts them to.
    if batch.leader_epoch() < epoch && batch.leader_epoch() != NO_EPOCH {
        return Err(format!("leader epoch {} comes after {epoch}", batch.leader_epoch()));
    }
    Ok(())
}

/// Applies a batch to the producer state, and adds a transaction that it aborts to `aborted`.
fn apply_batch(
    producers: &mut Producers,
    batch: &BatchView<'_>,
    aborted: &mut Vec<AbortedTransaction>,
) -> Result<(), StorageError> {
    let header: &Header = batch.header();
    if !header.has_producer_id() {
        return Ok(());
    }
    if let Applied::Completed(completed) = apply(producers, header, batch.body())?
        && completed.aborted
    {
        aborted.push(AbortedTransaction {
            producer_id: completed.producer_id,
            first_offset: completed.first_offset,
            last_offset: completed.last_offset,
            last_stable_offset: producers.last_stable_after(&completed),
        });
    }
    Ok(())
}
