//! One compaction run over a log: build the offset map, then copy the retained records.

use std::ops::Range;
use std::sync::Arc;

use batch::{BatchError, BatchView, DecompressionLimit, walk_keys};
use bytes::Bytes;
use types::{Offset, TimestampMs};

use super::super::state::LogState;
use super::super::{GapLimits, Log, Removal};
use super::offset_map::OffsetMap;
use super::plan::Cleanable;
use super::retain::{Kept, Rules, Scratch};
use super::transactions::SeenTransactions;
use crate::error::StorageError;
use crate::format::txn_index::AbortedTransaction;
use crate::names;
use crate::producers::Producers;
use crate::segment::{CleanedSegment, Segment, Step, WholeBatches};

/// A run leaves half of the free space to other writers, up to this limit. It therefore runs out of space only on a
/// disk that already has a low-space warning.
const MAX_RESERVED_BYTES: u64 = 1 << 30;

/// The resource limits of a compaction run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CleanerOptions {
    /// Memory for the offset map: `log.cleaner.dedupe.buffer.size`, divided by the number of threads.
    pub dedupe_bytes: usize,
    /// The maximum load of the offset map: `log.cleaner.io.buffer.load.factor`.
    pub load_factor: f64,
    /// Bytes that are read or written at once: half of `log.cleaner.io.buffer.size`, divided by the threads.
    pub io_bytes: usize,
    /// Fsync the log first, so that a record is removed only when its successor is on disk. Otherwise a power failure
    /// can lose both.
    pub fsyncs_first: bool,
}

/// The statistics of a compaction run.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CleanStats {
    /// Bytes read to build the offset map.
    pub map_bytes_read: u64,
    /// Bytes that were read to be copied.
    pub bytes_read: u64,
    /// Bytes retained.
    pub bytes_written: u64,
    /// Records that were read to be copied.
    pub records_read: u64,
    /// Records retained.
    pub records_written: u64,
    /// The utilization of the offset map, 0 to 1.
    pub map_utilization: f64,
}

/// The result of a compaction run.
#[derive(Debug)]
pub struct Cleaned {
    /// The log is clean up to this offset. It is below the planned end if the offset map was full or the disk lacked
    /// space.
    pub end: Offset,
    /// The statistics of the run.
    pub stats: CleanStats,
    /// Expired tombstones or markers were retained because another replica may lack them.
    pub awaits_replicas: bool,
    /// A segment was skipped, because its copy does not fit on the disk.
    pub lacks_space: bool,
}

/// The result of cleaning a group of segments.
#[derive(PartialEq, Eq)]
enum Group {
    Clean,
    /// Its copy does not fit on the disk, so the group is left unchanged.
    TooLarge,
}

struct Copied {
    /// The copy differs from the group.
    changed: bool,
    /// The whole copy has fitted on the disk.
    is_complete: bool,
}

/// Why a run ends early.
enum EarlyExit {
    Interrupted,
    Failed(StorageError),
}

impl From<StorageError> for EarlyExit {
    fn from(error: StorageError) -> EarlyExit {
        EarlyExit::Failed(error)
    }
}

impl From<BatchError> for EarlyExit {
    fn from(error: BatchError) -> EarlyExit {
        EarlyExit::Failed(error.into())
    }
}

impl Log {
    /// Compacts the log, blocking on disk I/O. Calls `throttle` regularly with the number of bytes read or written.
    /// `throttle` may block, and if it returns false, the run ends with `None`; completed replacements remain. An error
    /// also leaves the log's content intact. Returns `None` immediately if the log is moving to another directory.
    /// `replaced` receives the files of each group as soon as it is replaced, to remove them once no reader uses them.
    pub fn clean(
        &self,
        cleanable: &Cleanable,
        options: &CleanerOptions,
        now_ms: TimestampMs,
        throttle: &dyn Fn(u64) -> bool,
        replaced: &dyn Fn(Removal),
    ) -> Result<Option<Cleaned>, StorageError> {
        let replicated = None;
        self.clean_replica(cleanable, replicated, options, now_ms, throttle, replaced)
    }

    /// Like [`Log::clean`]. `replicated` is the offset up to which all other replicas have the log, if there are any.
    /// Tombstones and transaction markers from that offset on are retained.
    pub fn clean_replica(
        &self,
        cleanable: &Cleanable,
        replicated: Option<Offset>,
        options: &CleanerOptions,
        now_ms: TimestampMs,
        throttle: &dyn Fn(u64) -> bool,
        replaced: &dyn Fn(Removal),
    ) -> Result<Option<Cleaned>, StorageError> {
        // A tiered log may be cleaned only below `cleanable_end`, which a plan that was made earlier can exceed.
        let is_allowed = || cleanable.first_uncleanable <= self.cleanable_end();
        // A move to another directory holds the same lock.
        let Some(_maintenance_guard) = self.maintenance.try_lock().filter(|_| is_allowed()) else { return Ok(None) };
        match (Run { log: self, cleanable, options, now_ms, throttle, replaced, stats: CleanStats::default() })
            .execute(replicated)
        {
            Ok(cleaned) => Ok(Some(cleaned)),
            Err(EarlyExit::Interrupted) => Ok(None),
            Err(EarlyExit::Failed(error)) => Err(error),
        }
    }
}

struct Run<'a> {
    log: &'a Log,
    cleanable: &'a Cleanable,
    options: &'a CleanerOptions,
    now_ms: TimestampMs,
    throttle: &'a dyn Fn(u64) -> bool,
    replaced: &'a dyn Fn(Removal),
    stats: CleanStats,
}

impl Run<'_> {
    /// Builds the offset map, which has the last offset of each key, and then rewrites each group of segments below its
    /// end.
    fn execute(mut self, replicated: Option<Offset>) -> Result<Cleaned, EarlyExit> {
        let state = self.log.state.load();
        // This repairs each transaction index that fails its checksum. Without its entry there, an aborted record would
        // permanently replace the committed records of its key.
        for segment in state.segments.iter() {
            if !segment.aborted_match_checksum()? {
                self.log.restore_txn_index(segment.base_offset)?;
            }
        }

        let map = self.fill_map(&state)?;
        self.stats.map_utilization = map.utilization();
        let end = map.latest() + 1;
        if self.options.fsyncs_first {
            // A full offset map also contains some keys of the batch after its end, so the fsync covers the whole
            // range.
            self.log.sync_up_to(self.cleanable.first_uncleanable)?;
        }

        // The rules need each producer's last record, because its batch carries the producer's state.
        let producers = self.log.with_writer(|open| Ok(open.producers.last_records()))?;
        let epochs = self.log.epoch_starts()?;
        // Tombstones and markers from `keeps_from` on are retained, and `last_kept` notes the last such one. `purged`
        // is the offset after the last one that was removed.
        let mut rules = Rules {
            map: &map,
            producers: &producers,
            later_epochs: epochs.get(1..).unwrap_or_default(),
            first_uncleanable: self.cleanable.first_uncleanable,
            now_ms: self.now_ms,
            delete_retention_ms: self.log.options.load().delete_retention_ms,
            // A fetched tombstone can already have a delete horizon. It must not be removed in the same run as its
            // value, which a replica that is added during the run could still fetch.
            keeps_from: match self.log.has_remote_only_records() {
                // The values that the tombstones delete may be in the object store.
                true => 0,
                false => replicated.map_or(Offset::MAX, |offset| offset.min(self.cleanable.first_dirty)),
            },
            has_skipped: false,
            purged: 0.into(),
            last_kept: None.into(),
        };

        // This tracks which transactions still have batches, and so still need their markers.
        let mut transactions = SeenTransactions::new(aborted(&state, Offset::MIN)?);
        let mut clean_end = end.max(self.cleanable.first_dirty);
        for group in self.groups(&state, end)? {
            if self.clean_group(&group, &rules, &mut transactions)? == Group::TooLarge {
                // The later groups can still free space. This one keeps old values, so their tombstones must be
                // retained too, and the next run must read the same keys again.
                rules.keeps_from = 0;
                rules.has_skipped = true;
                // The cleaner's checkpoint does not advance, so a later truncation cannot use it to find the records
                // that have superseded older ones. Record that range in the gap limits instead: the log may have gaps
                // below `known`.
                self.log.allow_gaps(GapLimits { known: end, inherited: 0 })?;
                clean_end = self.cleanable.first_dirty;
            }
        }

        let awaits_replicas = rules.last_kept.get().zip(replicated).is_some_and(|(kept, offset)| kept >= offset);
        Ok(Cleaned { end: clean_end, stats: self.stats, awaits_replicas, lacks_space: rules.has_skipped })
    }

    /// The maximum size of one group's copy. The remaining space is left for concurrent writes.
    fn space_for_copy(&self) -> u64 {
        let dir = &self.log.dir;
        let Ok(space) = dir.disk.free_space(&dir.path()) else { return u64::MAX };
        space.available - (space.available / 2).min(MAX_RESERVED_BYTES)
    }

    /// The offset range of a segment. Interrupts the run if retention or a truncation has removed the segment.
    fn offsets_of(&self, segment: &Segment) -> Result<Range<Offset>, EarlyExit> {
        self.log
            .segment_range(segment.base_offset)
            .filter(|range| range.start == segment.base_offset)
            .ok_or(EarlyExit::Interrupted)
    }

    /// Fails if offsets are missing before `batch`, or at the segment's end if it is `None`. After the run, such a loss
    /// would be indistinguishable from a compaction gap.
    fn check_gap(
        &self,
        segment: &Segment,
        position: u64,
        expected: Offset,
        batch: Option<&BatchView<'_>>,
    ) -> Result<(), EarlyExit> {
        let found = match batch {
            Some(batch) if batch.is_legacy() => return Ok(()),
            Some(batch) => batch.base_offset(),
            None => self.offsets_of(segment)?.end,
        };
        // The log's gap limits are the offsets below which it may have gaps. They explain those of earlier runs.
        if found > expected && !self.log.allows_gap_before(found)? {
            return Err(segment.corrupt(position, format!("offsets {expected} to {} are missing", found - 1)).into());
        }
        Ok(())
    }

    fn throttle(&self, bytes: u64) -> Result<(), EarlyExit> {
        if (self.throttle)(bytes) { Ok(()) } else { Err(EarlyExit::Interrupted) }
    }

    /// Maps each key in the dirty range to its last offset, until the map is full.
    fn fill_map(&mut self, state: &LogState) -> Result<OffsetMap, EarlyExit> {
        // The log is already clean below `first_dirty`, and the run ends at `first_uncleanable`, a segment boundary.
        let start = self.cleanable.first_dirty;
        let end = self.cleanable.first_uncleanable;
        let CleanerOptions { dedupe_bytes, load_factor, .. } = *self.options;
        // The random bytes are the secret of the map's hash function.
        let mut map = OffsetMap::new(runtime::random_bytes(), dedupe_bytes, load_factor, start..end);
        let mut transactions = SeenTransactions::new(aborted(state, start)?);

        // `floor` is the index of the segment with this offset, or `None` if the offset is before the first one.
        let first = state.floor(start).unwrap_or(0);
        for index in first..state.segments.len() {
            let segment = &state.segments[index];
            if segment.base_offset >= end {
                break;
            }
            if !self.fill_from(segment, start, &mut map, &mut transactions)? {
                tracing::debug!(partition = %self.log.partition(), up_to = map.latest(), "the offset map is full");
                return Ok(map);
            }
            // The map also covers a gap at the end of the segment.
            map.covers(state.segments.get(index + 1).map_or(end, |next| next.base_offset.min(end)) - 1);
        }
        Ok(map)
    }

    /// Adds the keys of one segment. Returns false if the map is full.
    fn fill_from(
        &mut self,
        segment: &Arc<Segment>,
        start: Offset,
        map: &mut OffsetMap,
        transactions: &mut SeenTransactions,
    ) -> Result<bool, EarlyExit> {
        let from = if start > segment.base_offset { segment.position_before(start)? } else { 0 };
        let mut batches = WholeBatches::new(segment.file()?, from, segment.size()).reading(self.options.io_bytes);
        let mut reported = from;
        let mut offsets = self.offsets_of(segment)?;
        let mut scratch = Scratch::default();

        loop {
            let batch = match batches.next().map_err(|error| segment.failed("read", error))? {
                Step::Batch(position, batch) => {
                    // The first batch after an index entry has no known predecessor.
                    if position > from || from == 0 {
                        self.check_gap(segment, position, offsets.start, Some(&batch))?;
                    }
                    check(segment, position, &batch, &mut offsets)?;
                    if position - reported >= self.options.io_bytes as u64 {
                        self.throttle(position - reported)?;
                        reported = position;
                    }
                    batch
                }
                Step::End => break,
                Step::Broken(position, reason) => return Err(segment.corrupt(position, reason).into()),
            };

            self.stats.map_bytes_read += batch.size() as u64;
            if !map_keys(batch, start, map, transactions, &mut scratch)? {
                return Ok(false);
            }
        }
        self.throttle(segment.size() - reported)?;
        Ok(true)
    }

    /// Groups adjacent segments while the result fits the limits for segment size, index size and relative offsets.
    fn groups(&self, state: &LogState, end: Offset) -> Result<Vec<Vec<Arc<Segment>>>, StorageError> {
        let options = self.log.options();
        let size_limit = self.space_for_copy().min(options.segment_bytes.into());
        let index_limit = u64::from(options.segment_index_bytes);

        let mut groups: Vec<Vec<Arc<Segment>>> = Vec::new();
        // These are the bytes of the current group's batches, offset indexes and time indexes.
        let mut sizes = [0; 3];
        for (index, segment) in state.segments.iter().enumerate().take_while(|(_, segment)| segment.base_offset < end) {
            let next_base = state.segments.get(index + 1).map_or(end, |next| next.base_offset);
            let (offsets, times) = segment.index_bytes()?;
            let more = [segment.size(), offsets, times];
            let limits = [size_limit, index_limit, index_limit];
            let fits = (0..3).all(|at| sizes[at] + more[at] <= limits[at]);
            match groups.last_mut() {
                // An index stores offsets relative to the group's base as 32-bit numbers. An empty segment adds no
                // offset.
                Some(group)
                    if fits && (segment.size() == 0 || next_base - 1 - group[0].base_offset <= i64::from(i32::MAX)) =>
                {
                    group.push(segment.clone());
                    for at in 0..3 {
                        sizes[at] += more[at];
                    }
                }
                _ => {
                    groups.push(vec![segment.clone()]);
                    sizes = more;
                }
            }
        }
        Ok(groups)
    }

    /// Copies the retained records of adjacent segments into one segment, which replaces them.
    fn clean_group(
        &mut self,
        group: &[Arc<Segment>],
        rules: &Rules<'_>,
        transactions: &mut SeenTransactions,
    ) -> Result<Group, EarlyExit> {
        // Recovery from the snapshot at the group's base needs the markers of the transactions that are open in it.
        let snapshot = self.log.dir.read_if_exists(&group[0].name(names::SNAPSHOT))?;
        let no_producer_limit = usize::MAX;
        if let Some(Ok(producers)) =
            snapshot.map(|bytes| Producers::from_snapshot(&bytes, group[0].base_offset, no_producer_limit))
        {
            transactions.observe_snapshot(&producers);
        }

        let interval = self.log.options.load().index_interval_bytes;
        let mut output = CleanedSegment::create(&self.log.dir, group[0].base_offset, interval)?;
        let purged_before = rules.purged.get();
        let copied = self.copy_group(group, rules, transactions, &mut output);
        let copied = copied.and_then(|copy| Ok((copy, self.offsets_of(&group[group.len() - 1])?.end)));
        // These are the entries for the new segment's transaction index.
        let aborted = transactions.take_retained();
        let (Copied { changed, is_complete }, end) = match copied {
            Ok(copied) => copied,
            Err(halt) => {
                output.discard()?;
                return Err(halt);
            }
        };

        // Keep the original if the copy is identical. Several unchanged segments are still merged, if the copy fits.
        if !changed && (group.len() == 1 || !is_complete) {
            output.discard()?;
            return Ok(Group::Clean);
        }
        if !is_complete {
            // The group stays as it is, so none of its tombstones was removed after all.
            rules.purged.set(purged_before);
            output.discard()?;
            return Ok(Group::TooLarge);
        }

        // The removed tombstones and the new gaps are recorded durably before the replacement, so that neither looks
        // like a loss. `inherited` is for gaps from other brokers, and 0 leaves a limit unchanged.
        let recorded = self.log.update_purged(|purged| purged.offset = purged.offset.max(rules.purged.get()));
        let limits = GapLimits { known: if changed { end } else { 0 }, inherited: 0 };
        let recorded = recorded.and_then(|()| self.log.allow_gaps(limits));
        let finished = match recorded.and_then(|()| output.finish(aborted)) {
            Ok(finished) => finished,
            Err(error) => {
                CleanedSegment::remove(&self.log.dir, group[0].base_offset)?;
                return Err(error.into());
            }
        };
        // `replace` returns the old files, or `None` if the log was truncated or deleted meanwhile.
        (self.replaced)(self.log.replace(group, finished)?.ok_or(EarlyExit::Interrupted)?);
        Ok(Group::Clean)
    }

    /// Copies the records of `group` that `rules` retain to `output`. It reads the whole group even if the copy does
    /// not fit on the disk, because `transactions` must see every batch: a marker in a later group is needed while its
    /// transaction still has batches.
    fn copy_group(
        &mut self,
        group: &[Arc<Segment>],
        rules: &Rules<'_>,
        transactions: &mut SeenTransactions,
        output: &mut CleanedSegment,
    ) -> Result<Copied, EarlyExit> {
        let space = self.space_for_copy();
        let mut changed = false;
        let mut is_complete = true;
        let mut scratch = Scratch::default();

        for segment in group {
            let mut batches = WholeBatches::new(segment.file()?, 0, segment.size()).reading(self.options.io_bytes);
            // This is the position up to which `throttle` has been told of the bytes read.
            let mut reported = 0;
            let mut offsets = self.offsets_of(segment)?;
            loop {
                let (position, batch) = match batches.next().map_err(|error| segment.failed("read", error))? {
                    Step::Batch(position, batch) => (position, batch),
                    Step::End => break,
                    Step::Broken(position, reason) => return Err(segment.corrupt(position, reason).into()),
                };

                self.check_gap(segment, position, offsets.start, Some(&batch))?;
                check(segment, position, &batch, &mut offsets)?;
                self.stats.bytes_read += batch.size() as u64;
                let upgraded = upgrade(&batch)?;
                let current = upgraded.as_deref().map_or(Ok(batch), BatchView::parse)?;
                self.stats.records_read += current.count().max(0) as u64;
                // An untouched batch keeps its stored bytes, even in an old format. For a rewritten one, `apply` leaves
                // the new bytes in `scratch.output`, and returns the number of its records.
                let kept: &[u8] = match rules.apply(&current, transactions, &mut scratch)? {
                    Kept::Untouched => {
                        self.stats.records_written += current.count().max(0) as u64;
                        batch.bytes()
                    }
                    Kept::Rewritten(count) => {
                        changed |= scratch.output != batch.bytes();
                        self.stats.records_written += count as u64;
                        &scratch.output
                    }
                    Kept::Nothing => {
                        changed = true;
                        &[]
                    }
                };

                is_complete &= output.size() + kept.len() as u64 <= space;
                if is_complete && !kept.is_empty() {
                    output.add(kept, self.options.io_bytes)?;
                }
                let done = position + batch.size() as u64;
                if done - reported >= self.options.io_bytes as u64 {
                    self.throttle(done - reported)?;
                    reported = done;
                }
            }

            self.check_gap(segment, segment.size(), offsets.start, None)?;
            self.throttle(segment.size() - reported)?;
        }
        self.stats.bytes_written += output.size();
        self.throttle(output.size())?;
        Ok(Copied { changed, is_complete })
    }
}

/// Puts the keys of a batch into the map, from the offset `start` on. Returns false if the map is full.
pub(super) fn map_keys(
    batch: BatchView<'_>,
    start: Offset,
    map: &mut OffsetMap,
    transactions: &mut SeenTransactions,
    scratch: &mut Scratch,
) -> Result<bool, StorageError> {
    // `observe` is true if the transaction state allows removing the whole batch, as for an aborted one, whose keys
    // must not supersede others.
    if transactions.observe(&batch)? || batch.is_control() || batch.last_offset() < start {
        // The map's end advances without new keys. -1 leaves it unchanged.
        map.covers(if batch.last_offset() >= start { batch.last_offset() } else { -1 });
        return Ok(true);
    }

    let upgraded = upgrade(&batch)?;
    let batch = upgraded.as_deref().map_or(Ok(batch), BatchView::parse)?;
    let records = scratch.unpacked.of(&batch, DecompressionLimit::for_stored(batch.bytes().len()))?;
    // A probe is a key's hash with its offset. The keys of a batch are inserted together.
    scratch.probes.clear();
    walk_keys(&batch, records, |record, _| {
        let key = record.key.filter(|_| record.offset >= start);
        scratch.probes.extend(key.map(|key| map.probe(key, record.offset)));
    })?;

    // `full` is the index of the first key that did not fit.
    if let Err(full) = map.put_all(&scratch.probes) {
        // A batch with more keys than the map can hold would block compaction forever, so this run ends inside it.
        if let Some(last) = scratch.probes[..full].last().filter(|_| map.latest() < start) {
            map.covers(last.offset);
        }
        return Ok(false);
    }
    map.covers(batch.last_offset());
    Ok(true)
}

/// Checks the offsets and the CRC. A corrupt batch must not be copied, and must not supersede an intact record.
/// `offsets` is the range that the batch must lie in, and its start moves past the batch.
fn check(
    segment: &Segment,
    position: u64,
    batch: &BatchView<'_>,
    offsets: &mut Range<Offset>,
) -> Result<(), StorageError> {
    // The CRC does not cover the base offset, which decides which value of a key is the latest.
    if !offsets.contains(&batch.base_offset()) || !offsets.contains(&batch.last_offset()) {
        return Err(segment.corrupt(position, format!("base offset {} is out of order", batch.base_offset())));
    }
    offsets.start = batch.next_offset();
    batch.check_crc().map_err(|error| segment.corrupt(position, error.to_string()))
}

/// Converts a message of format 0 or 1 to a format 2 batch. Compaction filters the converted batch, and writes it only
/// if filtering changes it.
pub(super) fn upgrade(batch: &BatchView<'_>) -> Result<Option<Bytes>, BatchError> {
    batch.upgraded(DecompressionLimit::for_stored(batch.size()))
}

/// The aborted transactions that end at or after this offset, by first offset.
fn aborted(state: &LogState, from: Offset) -> Result<Vec<AbortedTransaction>, StorageError> {
    let mut all = Vec::new();
    for segment in state.segments.iter() {
        all.extend(segment.aborted()?.iter().copied().filter(|transaction| transaction.last_offset >= from));
    }
    Ok(all)
}
