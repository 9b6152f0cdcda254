//! What the one who writes holds: opened at the first append, made where there is nothing yet.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use runtime::{Clock, Descriptors, File};
use types::{CLUSTER_METADATA, NO_TIMESTAMP, Offset, TimestampMs, is_internal};

use super::group::Group;
use super::headroom::Headroom;
use super::memory::Counted;
use super::replay::load_producers;
use super::state::{LogState, Place};
use super::tail::Tail;
use super::{Log, LogOptions, Origin};
use crate::error::StorageError;
use crate::names;
use crate::producers::Producers;
use crate::segment::{Headers, MemoryIndex, Segment, Step};

/// While the node has too many segments, none is closed before it has so many bytes, whatever its topic says: the disk bounds them then.
const SMALLEST_WHEN_MANY: u64 = 512 * 1024 * 1024;
/// A log with fewer is not to blame for that, and goes on as ever.
const FEW_SEGMENTS: usize = 4;

/// The writer's side of a log.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    open: Option<Box<OpenLog>>,
    /// Never beside `open`.
    resting: Option<Box<Resting>>,
    closed: bool,
    deleted: bool,
}

/// What a log keeps while its files are closed. On disk alone its producers would take no part of the node's memory until the next use, and not expire.
#[derive(Debug)]
pub(crate) struct Resting {
    pub producers: Producers,
    pub counted: Option<Counted>,
}

/// A log that is open for writing.
#[derive(Debug)]
pub(crate) struct OpenLog {
    pub active: Active,
    pub producers: Producers,
    /// Batches that have their place and wait to be written together.
    pub queue: Option<Group>,
    pub counted: Option<Counted>,
}

/// The segment that is written.
#[derive(Debug)]
pub(crate) struct Active {
    pub segment: Arc<Segment>,
    pub file: File,
    pub size: u64,
    pub headroom: Headroom,
    pub created_ms: TimestampMs,
    /// Highest timestamp of the first batch: the segment's age counts from there.
    pub first_timestamp: Option<TimestampMs>,
    /// The number of entries in the offset index and in the time index, if known without the segment's lock.
    pub index_entries: Option<(usize, usize)>,
}

impl Writer {
    /// The open log, where it is.
    pub(crate) fn opened(&mut self) -> Option<&mut OpenLog> {
        self.open.as_deref_mut()
    }

    /// What the log has kept, where it rests.
    pub(crate) fn resting(&mut self) -> Option<&mut Resting> {
        self.resting.as_deref_mut()
    }

    /// The log's files are opened anew at its next use.
    pub(crate) fn rest(&mut self) {
        if let Some(open) = self.open.take() {
            self.resting = Some(Box::new(Resting { producers: open.producers, counted: open.counted }));
        }
    }

    /// The log is opened anew at its next use, from what is on disk.
    pub(crate) fn let_go(&mut self) {
        (self.open, self.resting) = (None, None);
    }

    /// Closes the log: nothing is written any more, or what was said about it at the close would not be true.
    pub(crate) fn close(&mut self) {
        self.let_go();
        self.closed = true;
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted
    }

    /// Closes the log for good; false where it was before.
    pub(crate) fn delete(&mut self) -> bool {
        self.let_go();
        !std::mem::replace(&mut self.deleted, true)
    }
}

impl Log {
    /// Does something with the open log, alone.
    pub(super) fn with_writer<T>(
        &self,
        work: impl FnOnce(&mut OpenLog) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut writer = self.lock_writer();
        work(self.opened(&mut writer)?)
    }

    /// The open log, opened now if it was not, with nothing queued.
    pub(super) fn opened<'w>(&self, writer: &'w mut Writer) -> Result<&'w mut OpenLog, StorageError> {
        let open = self.opened_with_queue(writer)?;
        if open.queue.is_some() {
            self.write_queue(open);
            self.home.check()?;
        }
        Ok(open)
    }

    /// The open log as it is, opened now if it was not.
    pub(super) fn opened_with_queue<'w>(&self, writer: &'w mut Writer) -> Result<&'w mut OpenLog, StorageError> {
        self.opened_for(writer, Origin::Replication)
    }

    /// The same, for an append: what it brings must be let in.
    pub(super) fn opened_for<'w>(
        &self,
        writer: &'w mut Writer,
        origin: Origin,
    ) -> Result<&'w mut OpenLog, StorageError> {
        if writer.deleted {
            return Err(StorageError::Deleted { partition: self.home.partition.to_string() });
        }
        if writer.closed {
            return Err(StorageError::Offline { reason: "the log is closed".into() });
        }
        self.check_room_for(origin)?;
        if writer.open.is_none() {
            self.check_descriptors(match origin {
                _ if is_internal(&self.home.partition.topic) => Descriptors::Exhausted,
                Origin::Client => Descriptors::Few,
                _ => Descriptors::Scarce,
            })?;
            let open = self.blocking(|| self.open_now(&mut writer.resting))?;
            self.count_memory(writer.open.insert(Box::new(open)));
        }
        match writer.open.as_deref_mut() {
            Some(open) => Ok(open),
            None => unreachable!("opened above"),
        }
    }

    /// An error where descriptors are used up so far. The last ones are for the metadata log, among others.
    fn check_descriptors(&self, refused_at: Descriptors) -> Result<(), StorageError> {
        if &*self.home.partition.topic == CLUSTER_METADATA { Ok(()) } else { self.home.check_descriptors(refused_at) }
    }

    fn open_now(&self, resting: &mut Option<Box<Resting>>) -> Result<OpenLog, StorageError> {
        let state = self.state.load();
        let options = self.options.load();
        self.with_epochs(|_| ())?;
        if let Some(segment) = state.active() {
            self.create_gap_marker()?;
            segment.load_index()?;
            let active = self.open_active(segment.clone(), state.size_of(state.segments.len() - 1))?;
            let Resting { producers, counted } = match resting.take() {
                Some(kept) => *kept,
                None => {
                    Resting { producers: load_producers(&self.home, &state, options.max_producers)?, counted: None }
                }
            };
            self.publish(|_, transactions| {
                transactions.reset(producers.open_transactions().map(|(offset, _)| offset));
            });
            return Ok(OpenLog { active, producers, queue: None, counted });
        }
        self.home.make()?;
        self.home.write_identity(self.topic_id)?;
        self.create_gap_marker()?;
        let producers = Producers::new(state.end.offset, options.max_producers);
        let active = self.begin_segment(state.end.offset, |segments, segment| {
            segments.push(segment);
        })?;
        Ok(OpenLog { active, producers, queue: None, counted: None })
    }

    fn open_active(&self, segment: Arc<Segment>, size: u64) -> Result<Active, StorageError> {
        let file = segment.file()?;
        let length = file.len().map_err(|error| segment.failed("read", error))?;
        if length < size {
            return Err(segment.damaged(length, format!("expected at least {size} bytes")));
        }
        // What lies behind the last batch was never part of the log: padding, or an append that was not finished.
        if length > size {
            file.set_len(size).map_err(|error| segment.failed("truncate", error))?;
        }
        let first_timestamp = first_timestamp(&segment, &file, size)?;
        Ok(Active {
            segment,
            file,
            size,
            headroom: Headroom::default(),
            created_ms: self.clock.now_ms(),
            first_timestamp,
            index_entries: None,
        })
    }

    /// Makes an empty segment and publishes it as the active one, in a list that `place` changes.
    pub(super) fn begin_segment(
        &self,
        base_offset: Offset,
        place: impl FnOnce(&mut Vec<Arc<Segment>>, Arc<Segment>),
    ) -> Result<Active, StorageError> {
        self.activate(Segment::create(self.home.clone(), base_offset)?, place)
    }

    /// The second step of [`Log::begin_segment`].
    pub(super) fn activate(
        &self,
        segment: Segment,
        place: impl FnOnce(&mut Vec<Arc<Segment>>, Arc<Segment>),
    ) -> Result<Active, StorageError> {
        let (base_offset, segment) = (segment.base_offset, Arc::new(segment));
        let file = segment.file()?;
        self.publish(|state, _| {
            let mut segments = state.segments.to_vec();
            place(&mut segments, segment.clone());
            state.segments = segments.into();
            state.end.place = Some(Place { segment: base_offset, position: 0 });
            state.tail = Tail::at(state.end.offset, 0);
        });
        Ok(Active {
            segment,
            file,
            size: 0,
            headroom: Headroom::default(),
            created_ms: self.clock.now_ms(),
            first_timestamp: None,
            index_entries: None,
        })
    }

    /// Must a new segment begin before a batch like this, which would lie at this position?
    #[inline]
    pub(super) fn must_roll(&self, open: &OpenLog, options: &LogOptions, batch: &batch::Header, position: u64) -> bool {
        let is_put_off = || {
            options.memory.has_too_many_segments()
                && position < SMALLEST_WHEN_MANY
                && self.segment_count() >= FEW_SEGMENTS
                && !open.active.is_beyond_reach(batch)
        };
        open.active.is_full(options, batch, &self.clock, self.home.partition.partition, position) && !is_put_off()
    }

    /// Closes the active segment and begins the next one, at this offset.
    pub(super) fn roll_at(&self, open: &mut OpenLog, base_offset: Offset) -> Result<(), StorageError> {
        self.blocking(|| self.roll_now(open, base_offset))
    }

    fn roll_now(&self, open: &mut OpenLog, base_offset: Offset) -> Result<(), StorageError> {
        self.check_descriptors(Descriptors::Exhausted)?;
        let old = open.active.segment.clone();
        open.active.give_back()?;
        // A recovery that begins at a snapshot trusts what lies before it, if it was promised that much earlier: also that the file
        // ends there, and not in padding or a write that failed. A gap must be the leader's, and never that of a lost end.
        let has_gap = base_offset > self.log_end_offset();
        if has_gap || base_offset <= self.promised.load(Ordering::Acquire) {
            self.seal(&old)?;
        }
        self.write_epochs(false)?;
        open.producers.set_end(base_offset);
        self.write_snapshot(open)?;
        self.mark_seam(base_offset, has_gap)?;
        open.active = self.begin_segment(base_offset, |segments, segment| segments.push(segment))?;
        self.count_memory(open);
        old.close_index()?;
        self.spare_descriptor()?;
        tracing::debug!(partition = %self.home.partition, base_offset, "rolled a new segment");
        Ok(())
    }

    /// Where descriptors get short, lets go the file of the closed segment before the last: a producer can make segments faster than anything else closes
    /// them. That of a large one the system has written out by now.
    fn spare_descriptor(&self) -> Result<(), StorageError> {
        let state = self.state.load();
        let [.., earlier, last] = closed(&state) else { return Ok(()) };
        if self.home.disk.descriptors() >= Descriptors::Half {
            if self.flushed_offset() < last.base_offset {
                // Of two who sync one file at once, only one hears of a failure.
                let _turn = self.sync_turn.lock();
                self.seal(earlier)?;
            }
            earlier.release();
        }
        Ok(())
    }

    /// Writes a snapshot of the producers, as of their end, unless there is one.
    pub(super) fn write_snapshot(&self, open: &mut OpenLog) -> Result<(), StorageError> {
        let end = open.producers.end();
        if open.producers.snapshots.contains(&end) {
            return Ok(());
        }
        let (name, snapshot) = (names::file_name(end, names::SNAPSHOT), open.producers.to_snapshot());
        let written = if end <= self.promised.load(Ordering::Acquire) {
            open.active.index_largest_timestamp();
            self.write_covered_snapshot(&open.active.segment, &name, &snapshot)
        } else {
            self.home.write(&name, &snapshot, false)
        };
        // A truncation removes only the snapshots that are listed.
        written.inspect_err(|_| drop(self.home.remove(&name)))?;
        open.producers.snapshots.insert(end);
        Ok(())
    }

    /// Begins a new segment now, where the active one holds anything.
    pub fn roll(&self) -> Result<(), StorageError> {
        self.with_writer(|open| {
            if open.active.size > 0 {
                self.roll_at(open, self.log_end_offset())?;
            }
            Ok(())
        })
    }
}

/// The highest timestamp of a segment's first batch.
pub(super) fn first_timestamp(segment: &Segment, file: &File, size: u64) -> Result<Option<TimestampMs>, StorageError> {
    let first = Headers::new(file.clone(), 0, size).next().map_err(|error| segment.failed("read", error))?;
    Ok(match first {
        Step::Batch(_, header) => Some(header.max_timestamp()).filter(|&timestamp| timestamp > NO_TIMESTAMP),
        Step::End | Step::Broken(..) => None,
    })
}

/// How much earlier than `segment.ms` a segment is closed: the same for one segment each time it is asked.
fn jitter(options: &LogOptions, base_offset: Offset, partition: i32) -> i64 {
    if options.segment_jitter_ms <= 0 {
        return 0;
    }
    let spread = (base_offset as u64 ^ (partition as u64) << 40).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
    (spread % options.segment_jitter_ms as u64) as i64
}

impl Active {
    /// Completes the time index, as recovery expects it at a snapshot.
    pub(super) fn index_largest_timestamp(&mut self) {
        self.segment.with_index(MemoryIndex::add_largest);
        self.index_entries = None;
    }

    /// The segment ends here now: it was cut, and with it what was put aside.
    pub(super) fn cut(&mut self, segment: Arc<Segment>, file: File, size: u64, created_ms: TimestampMs) {
        *self = Active {
            segment,
            file,
            size,
            headroom: Headroom::default(),
            created_ms,
            first_timestamp: self.first_timestamp,
            index_entries: None,
        };
    }

    /// Are this batch's offsets too far from the segment's first for its indexes?
    pub(super) fn is_beyond_reach(&self, batch: &batch::Header) -> bool {
        batch.last_offset() - self.segment.base_offset > i64::from(i32::MAX)
    }

    /// Is it full or old by the options of its topic, for a batch like this?
    fn is_full(&self, options: &LogOptions, batch: &batch::Header, clock: &Clock, partition: i32, size: u64) -> bool {
        let beyond_reach = self.is_beyond_reach(batch);
        if size == 0 {
            return beyond_reach;
        }
        // The age counts in the records' own time where they have one, so that old records do not make a segment each.
        let age = match self.first_timestamp {
            Some(first) => batch.max_timestamp().saturating_sub(first),
            None => clock.now_ms().saturating_sub(self.created_ms),
        };
        let jitter = jitter(options, self.segment.base_offset, partition);
        beyond_reach
            || size + batch.size() as u64 > u64::from(options.segment_bytes)
            || age > options.segment_ms.saturating_sub(jitter)
            || self.index_entries.or_else(|| self.segment.with_index(|index| index.entry_counts())).is_some_and(
                |(offsets, times)| offsets >= options.max_offset_entries() || times + 1 >= options.max_time_entries(),
            )
    }
}

/// The state's segments without the last: those that are closed.
pub(super) fn closed(state: &LogState) -> &[Arc<Segment>] {
    state.segments.split_last().map_or(&[], |(_, closed)| closed)
}
