//! A log whose oldest segments are in an object store.
//!
//! ```text
//!    log start        local start      tiered end              log end
//!  ──────┼────────────────┼────────────────┼──────────────────────┼
//!        │  remote only   │  both          │  local only
//! ```
//!
//! The leader epochs always reach back to the log start, because they select the remote segments.

use std::ops::Range;
use std::sync::atomic::Ordering;

use types::{Offset, TimestampMs};

use super::state::{LogState, Mark};
use super::{Log, Removal};
use crate::epochs::Epochs;
use crate::error::StorageError;
use crate::names;
use crate::producers::Producers;
use crate::remote_index::AbortedList;

/// Each deletion takes an fsync, during which appends wait.
const MAX_DELETED_AT_ONCE: usize = 4;

/// Whether a log has remote segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tiering {
    /// The log has no remote segments.
    #[default]
    Off,
    /// Closed segments are copied, and only then deleted.
    Copying,
    /// `remote.log.copy.disable`: local segments expire as usual, once the remote ones have.
    ReadOnly,
}

/// What a replica needs to start at an offset without the records before it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartState {
    /// The offset at which the replica starts.
    pub offset: Offset,
    /// The content of `leader-epoch-checkpoint` up to that offset.
    pub epochs: Vec<u8>,
    /// The content of a producer snapshot at that offset.
    pub producers: Vec<u8>,
}

impl StartState {
    /// The last stable offset of a log that ends here; `None` if the snapshot is corrupt.
    pub fn last_stable_offset(&self) -> Option<Offset> {
        // `usize::MAX` sets no limit on the number of producers.
        let producers = Producers::from_snapshot(&self.producers, self.offset, usize::MAX).ok()?;
        producers.open_transactions().map(|(first_offset, _)| first_offset).chain([self.offset]).min()
    }
}

/// A segment on the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalSegment {
    /// From its base offset to that of the next.
    pub offsets: Range<Offset>,
    /// The bytes of its batches.
    pub size: u64,
    /// The bytes of all later segments.
    pub newer_bytes: u64,
    /// The time from which retention counts.
    pub newest_ms: TimestampMs,
    /// When its file was last written.
    pub modified_ms: Option<TimestampMs>,
    /// True for the active segment.
    pub is_active: bool,
}

impl LogState {
    /// The first offset that can be read from the disk.
    pub(super) fn local_start(&self) -> Offset {
        self.segments.first().map_or(self.end.offset, |first| first.base_offset).max(self.log_start)
    }

    fn out_of_range(&self, offset: Offset) -> StorageError {
        StorageError::OffsetOutOfRange { offset, log_start: self.local_start(), log_end: self.end.offset }
    }
}

impl Log {
    /// Returns true if tiering is on, so that the log may start before its first local segment.
    #[inline]
    pub fn is_tiered(&self) -> bool {
        self.tiering.load(Ordering::Acquire) != Tiering::Off as u8
    }

    /// Returns true if `retention.ms` and `retention.bytes` apply to the local segments.
    pub(super) fn expires_locally(&self, state: &LogState) -> bool {
        let is_read_only = self.tiering.load(Ordering::Acquire) == Tiering::ReadOnly as u8;
        // While segments are copied, the limits apply to the whole log, and a local segment is deleted only after its
        // upload. Without copying, local segments expire once no remote records precede them.
        !self.is_tiered() || is_read_only && state.log_start == state.local_start()
    }

    /// Applies the topic's configuration. Without tiering, the log start moves up to the first segment.
    pub fn set_tiering(&self, tiering: Tiering) {
        if tiering != Tiering::Off {
            return self.tiering.store(tiering as u8, Ordering::Release);
        }
        // Tiering is off. Recovery cannot tell whether a log is tiered, so it may have kept a log start offset before
        // the first segment.
        if self.is_tiered() || self.log_start_offset() < self.local_start_offset() {
            let _writer = self.writer.lock();
            let start = self.local_start_offset();
            self.publish(|state, _| state.log_start = start);
            // Epochs that are not loaded yet need no change, because loading limits them to the log's offsets.
            if matches!(*self.epochs.read(), super::EpochsOnDemand::Loaded { .. }) {
                // This cannot fail, because the epochs are already loaded.
                let _ = self.change_epochs(|epochs| ((), epochs.truncate_start(start)));
            }
            self.tiering.store(tiering as u8, Ordering::Release);
        }
    }

    /// The first offset that can be read from the disk.
    pub fn local_start_offset(&self) -> Offset {
        self.state.peek(LogState::local_start)
    }

    /// The segment that holds this offset, or `None` if no local segment does.
    pub fn local_segment(&self, offset: Offset) -> Result<Option<LocalSegment>, StorageError> {
        let state = self.state.load();
        // `floor` finds the last segment that starts at or before the offset, which it also does beyond the log's end.
        let Some(index) = state.floor(offset).filter(|_| offset < state.end.offset) else { return Ok(None) };
        let segment = &state.segments[index];
        let next = state.segments.get(index + 1);
        Ok(Some(LocalSegment {
            offsets: segment.base_offset..next.map_or(state.end.offset, |next| next.base_offset),
            size: state.size_of(index),
            newer_bytes: (index + 1..state.segments.len()).map(|later| state.size_of(later)).sum(),
            newest_ms: segment.newest_ms()?.unwrap_or(0),
            modified_ms: segment.file()?.modified_ms().map_err(|error| segment.failed("read", error))?,
            is_active: next.is_none(),
        }))
    }

    /// The total size of the segment that contains this offset and all later segments.
    pub fn size_from(&self, offset: Offset) -> u64 {
        self.state.peek(|state| {
            (state.floor(offset).unwrap_or(0)..state.segments.len()).map(|index| state.size_of(index)).sum()
        })
    }

    /// The number and total size of the closed segments, starting with the one that contains this offset.
    pub fn closed_from(&self, offset: Offset) -> (u64, u64) {
        self.state.peek(|state| {
            let closed = super::writer::closed(state).iter().skip(state.floor(offset).unwrap_or(0));
            (closed.len() as u64, closed.map(|segment| segment.size()).sum())
        })
    }

    /// Lets the cleaner compact the local segments below this offset, which the object store has.
    pub fn set_tiered_end(&self, offset: Offset) {
        self.tiered_end.store(offset, Ordering::Release);
    }

    /// The offset below which the object store is known to have the local records; 0 if the log is not tiered.
    pub fn tiered_end(&self) -> Offset {
        if self.is_tiered() { self.tiered_end.load(Ordering::Acquire) } else { 0 }
    }

    /// The offset below which the cleaner may run.
    pub(super) fn cleanable_end(&self) -> Offset {
        if self.is_tiered() { self.tiered_end() } else { Offset::MAX }
    }

    /// Returns true if some records are only in the object store.
    pub fn has_remote_only_records(&self) -> bool {
        self.is_tiered() && self.state.peek(|state| state.log_start < state.local_start())
    }

    /// Returns true if a compaction or a move between log directories is running.
    pub fn is_in_maintenance(&self) -> bool {
        self.maintenance.is_locked()
    }

    /// Adds the aborted transactions that have a marker in this offset range, until the list is complete.
    /// The list is complete once no later marker can affect its offsets.
    pub fn collect_aborted(&self, markers: Range<Offset>, list: &mut AbortedList) -> Result<(), StorageError> {
        let state = self.state.load();
        let first = state.floor(markers.start).ok_or_else(|| state.out_of_range(markers.start))?;
        for segment in &state.segments[first..] {
            if segment.base_offset >= markers.end || list.is_complete() {
                break;
            }
            list.extend(&segment.aborted()?, &markers);
        }

        // The index of a segment that was deleted meanwhile reads as empty, so fail if the first one is gone.
        self.state
            .peek(|current| current.floor(markers.start).map(drop).ok_or_else(|| current.out_of_range(markers.start)))
    }

    /// The state at the base offset of the segment that holds this offset.
    pub fn start_state(&self, offset: Offset) -> Result<StartState, StorageError> {
        let state = self.state.load();
        let index = state.floor(offset).ok_or_else(|| state.out_of_range(offset))?;
        let offset = state.segments[index].base_offset;
        // The producer snapshot is read from its file if that is intact, and otherwise computed from the earlier
        // segments.
        let producers = match self.stored_snapshot(&state, index)? {
            Some(snapshot) => snapshot,
            None => {
                let rebuilt = self.rebuild_snapshot(&state, index)?;
                // If segments were deleted meanwhile, the rebuilt snapshot may lack their producers.
                if self.local_start_offset() != state.local_start() {
                    return Err(state.out_of_range(offset));
                }
                rebuilt
            }
        };

        let mut epochs = self.with_epochs(Epochs::clone)?;
        epochs.truncate_end(offset);
        Ok(StartState { offset, epochs: epochs.encode(), producers })
    }

    /// Drops all local records and continues at the state's offset. A follower skips remote records this way. The
    /// records from `log_start` up to there must be in the object store. If this is interrupted, the log is empty, and
    /// starts at the log start offset in the directory's checkpoint file.
    pub fn start_from(&self, log_start: Offset, start: &StartState) -> Result<(), StorageError> {
        let offset = start.offset;
        let name = names::file_name(start.offset, names::SNAPSHOT);
        let invalid = |reason: String| StorageError::Corrupt { path: self.dir.file(&name), position: 0, reason };
        let mut producers =
            Producers::from_snapshot(&start.producers, offset, self.options.load().max_producers).map_err(invalid)?;
        let mut epochs = Epochs::decode(&start.epochs).map_err(invalid)?;
        if offset < 0 {
            return Err(self.state.load().out_of_range(offset));
        }

        // `open` is the writer's state, such as the active segment and the producers. If the closure fails, that is
        // dropped, and the next use reopens the log from the state that is published to readers.
        self.reopening_after_failure(|open| {
            // Without tiering, the log cannot start before its first segment.
            let log_start = if self.is_tiered() { log_start.clamp(0, offset) } else { offset };
            epochs.truncate_start(log_start);
            epochs.truncate_end(offset);
            // This leaves an empty log at `log_start`.
            self.remove_all(open, log_start)?;
            self.dir.sync_directory()?;
            // The log directory's file `vltava-run` lets the next startup detect lost segments. It gets the new first
            // segment beforehand, so that the change does not look like a loss.
            self.dir.record_first_segment(offset);
            let durably = true;
            self.dir.write(&name, &start.producers, durably)?;
            self.dir.write(names::EPOCHS, &epochs.encode(), durably)?;

            // Readers see the new offset only after this step, which is the last that can fail on a full disk.
            let segment = crate::segment::Segment::create(self.dir.clone(), offset)?;
            // `true` marks the epochs as changed.
            self.change_epochs(|own| (*own = epochs, true))?;
            self.publish(|state, transactions| {
                // `activate` adds the end's file position, when it publishes the new segment as the active one.
                state.end = Mark::without_position(offset);
                state.high_watermark = state.end;
                transactions.reset(producers.open_transactions().map(|(first_offset, _)| first_offset));
            });
            open.active = self.activate(segment, |segments, segment| segments.push(segment))?;

            // `snapshots` has the offsets of the snapshot files.
            producers.snapshots.insert(offset);
            open.producers = producers;
            // The producers have changed, so the log's share of the memory accounting is updated.
            self.count_memory(open);
            self.dir.sync_directory()?;
            // The log is empty, and all its files are durable.
            self.synced.store(offset, Ordering::Release);
            self.recovery_point.store(offset, Ordering::Release);
            Ok(())
        })
    }

    /// Deletes the first few of the closed segments that end at or before this offset, without changing the log start
    /// offset. `truncations` is the value of [`Log::truncation_count`] when the caller checked that the object store
    /// has these segments.
    /// Returns the pending removal of their files, or `None` if nothing was deleted.
    pub fn delete_local_before(&self, offset: Offset, truncations: u64) -> Result<Option<Removal>, StorageError> {
        // A segment that a power failure brings back must be complete, so fsync the records, and also the truncation
        // of any padding from the last of these segments.
        self.sync_up_to(offset)?;
        self.seal_before(offset)?;
        self.with_writer(|open| {
            if !self.is_tiered() || self.truncation_count() != truncations {
                return Ok(None);
            }

            // The epochs and the producer snapshot of the next segment must be durable, because only the deleted
            // batches could rebuild them.
            let durably = true;
            self.write_epochs(durably)?;
            let state = self.state.load();
            let mut paths = Vec::new();
            let pairs = state.segments.windows(2).take(MAX_DELETED_AT_ONCE);
            for pair in pairs.take_while(|pair| pair[1].base_offset <= offset.min(state.high_watermark.offset)) {
                // This makes the next segment's producer snapshot durable. Each iteration removes the first segment
                // from the list, so the next one always has index 1.
                self.secure_snapshot(open, &self.state.load(), 1)?;
                // One at a time: if only an earlier segment came back, reads would skip the offsets of this one.
                self.dir.sync_directory()?;
                self.dir.record_first_segment(pair[1].base_offset);
                open.producers.snapshots.remove(&pair[0].base_offset);
                // `mark_deleted` renames the segment's files, and also its producer snapshot, and returns their new
                // names.
                let keeps_snapshot = false;
                let marked = pair[0].mark_deleted(keeps_snapshot);
                // The segment leaves the list even if a rename has failed. The error is returned afterwards.
                self.publish(|state, _| state.segments = state.segments[1..].into());
                paths.extend(marked?.iter().map(|name| self.dir.file(name)));
            }

            self.count_memory(open);
            let delay_ms = self.options.load().file_delete_delay_ms;
            Ok((!paths.is_empty()).then(|| Removal::new(self.dir.disk.clone(), self.dir.health(), paths, delay_ms)))
        })
    }
}
