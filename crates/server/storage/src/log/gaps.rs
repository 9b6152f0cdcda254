//! Tracks where a log may have gaps, which are offsets without a batch. Any other gap is corruption.
//!
//! [`GapLimits::judge`] alone says whether a log with a gap is whole. Recovery, fetches, the scan, the upload to the
//! object store and `vltava log verify` all call it.
//!
//! The limits are stored in the name of an empty file, `vltava-gaps-<known>-<inherited>.deleted`. A name cannot be
//! torn, and needs only an fsync of the directory. Apache Kafka and earlier versions do not maintain the limits, and
//! the suffix makes them remove the file. A log without the file may have gaps up to its end offset at load time.

use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use runtime::{Disk, Entry, Open};
use types::{CLUSTER_METADATA, Offset};

use super::Log;
use crate::error::StorageError;
use crate::names;

/// The offsets below which a log may have gaps. They only rise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GapLimits {
    /// Compaction, a mirror or a rebuild from an object store has left gaps below this offset.
    pub known: Offset,
    /// The records below this offset come from a broker that does not record its gaps. A gap above `known` may be a
    /// loss, which only a comparison with other replicas can show.
    pub inherited: Offset,
}

/// What a gap means for a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapVerdict {
    /// No record is missing: the offsets were deleted, or the gap has a known cause.
    Explained,
    /// The log has inherited the gap. It is served, but only the other replicas can show whether it lacks records.
    Unconfirmed,
    /// The log had records at these offsets.
    Lost,
}

impl GapLimits {
    /// The limits of a log that has no record of its gaps.
    pub(crate) const UNRECORDED: GapLimits = GapLimits { known: 0, inherited: Offset::MAX };

    /// Judges the gap that ends before `gap_end`, in a log that starts at `log_start`.
    pub fn judge(self, gap_end: Offset, log_start: Offset) -> GapVerdict {
        if gap_end <= self.known.max(log_start) {
            GapVerdict::Explained
        } else if gap_end <= self.inherited {
            GapVerdict::Unconfirmed
        } else {
            GapVerdict::Lost
        }
    }

    /// The limits of a log that is or was compacted, which explains the gaps that it has inherited.
    pub fn after_compaction(self) -> GapLimits {
        GapLimits { known: self.end(), ..self }
    }

    /// The log has every offset from here on.
    pub fn end(self) -> Offset {
        self.known.max(self.inherited)
    }

    /// The higher of each limit.
    pub(super) fn merge(self, other: GapLimits) -> GapLimits {
        GapLimits { known: self.known.max(other.known), inherited: self.inherited.max(other.inherited) }
    }

    /// The name of the marker file with these limits.
    pub fn file_name(self) -> String {
        format!("{}{}-{}{}", names::GAPS_PREFIX, self.known, self.inherited, names::DELETED)
    }

    /// The limits in the name of a marker file, or `None` for any other name.
    fn parse(name: &str) -> Option<GapLimits> {
        let (known, inherited) =
            name.strip_prefix(names::GAPS_PREFIX)?.strip_suffix(names::DELETED)?.split_once('-')?;
        Some(GapLimits { known: known.parse().ok()?, inherited: inherited.parse().ok().filter(|offset| *offset >= 0)? })
    }

    /// The limits that a partition directory records. A crash during a change leaves two files.
    /// Returns `None` if there is no marker file.
    pub(crate) fn in_files(files: &[Entry]) -> Option<GapLimits> {
        files.iter().filter_map(|file| GapLimits::parse(&file.name)).reduce(GapLimits::merge)
    }
}

/// Returns true if this is the name of a gap marker file.
pub(crate) fn is_gap_marker(name: &str) -> bool {
    GapLimits::parse(name).is_some()
}

/// The limits of one log, read at the first use.
#[derive(Debug)]
pub(super) struct GapMarker {
    /// The names of the marker files; `None` until the directory is listed.
    files: Mutex<Option<Vec<String>>>,
    /// -1 until the directory is listed.
    known: AtomicI64,
    /// The log end offset at load time, until the directory is listed.
    inherited: AtomicI64,
    /// The start of an inherited gap that a read has passed, or -1.
    passed: AtomicI64,
}

impl GapMarker {
    /// `loaded_end` is `None` for a log without segments, which has no gaps and may have no directory.
    pub(super) fn new(loaded_end: Option<Offset>) -> GapMarker {
        GapMarker {
            files: Mutex::new(loaded_end.is_none().then(Vec::new)),
            known: AtomicI64::new(if loaded_end.is_some() { -1 } else { 0 }),
            inherited: AtomicI64::new(loaded_end.unwrap_or(0)),
            passed: AtomicI64::new(-1),
        }
    }

    /// Stores `known` last, because a reader that finds it non-negative relies on `inherited` too.
    fn set(&self, limits: GapLimits) {
        self.inherited.store(limits.inherited, Ordering::SeqCst);
        self.known.store(limits.known, Ordering::SeqCst);
    }

    fn get(&self) -> GapLimits {
        GapLimits { known: self.known.load(Ordering::SeqCst), inherited: self.inherited.load(Ordering::SeqCst) }
    }
}

impl Log {
    /// The offsets below which this log may have gaps.
    pub fn gap_limits(&self) -> Result<GapLimits, StorageError> {
        let mut limits = self.recorded_gap_limits()?;
        // Compaction explains the inherited gaps. A purged offset above 0 shows that compaction has removed tombstones
        // or markers from this log, even if the topic is not compacted any more.
        if limits.known < limits.inherited && (self.options.load().compact || self.purged_offset()? > 0) {
            limits = limits.after_compaction();
        }
        Ok(limits)
    }

    /// Raises the limits durably. Call it before the change that leaves a gap.
    pub fn allow_gaps(&self, limits: GapLimits) -> Result<(), StorageError> {
        self.with_writer(|_| self.raise_gap_limits(limits))
    }

    /// Raises the limits to those of any marker file that an operator has created in the directory. An operator does
    /// that to accept a gap that no replica can fill.
    pub fn adopt_gap_markers(&self) -> Result<(), StorageError> {
        // Load the log's own limits, which the comparison below needs.
        self.recorded_gap_limits()?;
        let entries = self.dir.list()?;
        let Some(found) = GapLimits::in_files(&entries) else { return Ok(()) };
        // A mistyped offset must not allow gaps in the records that are still to come.
        let end = self.log_end_offset();
        // An operator's marker raises only `known`. A limit of 0 raises nothing.
        let limits = GapLimits { known: found.known.min(end), inherited: 0 };
        if limits.known <= self.gaps.get().known {
            return Ok(());
        }

        self.with_writer(|_| {
            // With the operator's files in the list, `raise_gap_limits` replaces them too.
            let markers = self.dir.list()?.into_iter().map(|entry| entry.name).filter(|name| is_gap_marker(name));
            *self.gaps.files.lock() = Some(markers.collect());
            self.raise_gap_limits(limits)
        })
    }

    /// Returns true if a gap may end at this offset.
    pub(super) fn allows_gap_before(&self, offset: Offset) -> Result<bool, StorageError> {
        Ok(self.recorded_gap_limits()?.judge(offset, self.log_start_offset()) != GapVerdict::Lost)
    }

    /// Like `allows_gap_before`, for a read. Also records a gap that has no known cause, for `take_passed_gap`.
    pub(super) fn passes_gap(&self, gap: Range<Offset>) -> Result<bool, StorageError> {
        let is_allowed = self.allows_gap_before(gap.end)?;
        // Unlike the recorded limits, `gap_limits` takes compaction into account, which may explain an inherited gap.
        if is_allowed && self.gap_limits()?.judge(gap.end, self.log_start_offset()) == GapVerdict::Unconfirmed {
            self.gaps.passed.store(gap.start, Ordering::Relaxed);
        }
        Ok(is_allowed)
    }

    /// The start of an inherited gap that a read has passed since the last call.
    #[inline]
    pub fn take_passed_gap(&self) -> Option<Offset> {
        let passed = &self.gaps.passed;
        // The load avoids a write in the usual case. Another caller may take the value before the swap.
        (passed.load(Ordering::Relaxed) >= 0).then(|| passed.swap(-1, Ordering::Relaxed)).filter(|offset| *offset >= 0)
    }

    /// The limits in the marker file. The first call lists the directory.
    fn recorded_gap_limits(&self) -> Result<GapLimits, StorageError> {
        let limits = self.gaps.get();
        if limits.known >= 0 {
            return Ok(limits);
        }
        // The listing may wait for the disk, so this thread hands off its other tasks.
        Disk::block_in_place(|| {
            let mut files = self.gaps.files.lock();
            if files.is_none() {
                let entries = self.dir.list()?;
                // Without a marker, any offset below the log end at load time may be in an inherited gap.
                self.gaps.set(GapLimits::in_files(&entries).unwrap_or(GapLimits { known: 0, ..limits }));
                *files = Some(entries.into_iter().map(|entry| entry.name).filter(|name| is_gap_marker(name)).collect());
            }
            Ok(self.gaps.get())
        })
    }

    /// The marker files that a copy of the directory needs.
    pub(super) fn gap_markers(&self) -> Result<Vec<String>, StorageError> {
        self.recorded_gap_limits()?;
        Ok(self.gaps.files.lock().clone().unwrap_or_default())
    }

    /// Creates the file for a log that has none, when it is opened for writing. It needs no fsync and no retry, because
    /// a missing file only allows more gaps.
    pub(super) fn create_gap_marker(&self) -> Result<(), StorageError> {
        // The metadata log never has gaps, so it needs no marker.
        if *self.dir.partition.topic == *CLUSTER_METADATA || !self.gap_markers()?.is_empty() {
            return Ok(());
        }

        let name = self.gap_limits()?.file_name();
        match self.dir.open(&name, Open::Create) {
            Ok(_) => *self.gaps.files.lock() = Some(vec![name]),
            Err(StorageError::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Raises the limits durably, and never lowers one. The caller holds the writer's lock.
    pub(super) fn raise_gap_limits(&self, limits: GapLimits) -> Result<(), StorageError> {
        let raised = self.gap_limits()?.merge(limits);
        if raised == self.gaps.get() {
            return Ok(());
        }

        self.blocking(|| {
            // The new marker is durable before the old ones are removed, so a crash leaves at least one.
            let name = raised.file_name();
            self.dir.open(&name, Open::Create)?;
            self.dir.sync_directory()?;
            self.gaps.set(raised);
            let former = self.gaps.files.lock().replace(vec![name.clone()]).unwrap_or_default();
            former.iter().filter(|marker| **marker != name).try_for_each(|marker| self.dir.remove(marker))
        })
    }
}
