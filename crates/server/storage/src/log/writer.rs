//! The state under a log's writer lock. The first append opens it, and creates the log's files if there are none.

use std::sync::Arc;

use arc_swap::{ArcSwap, Cache};
use runtime::{Descriptors, File};
use types::{CLUSTER_METADATA, NO_TIMESTAMP, Offset, TimestampMs, is_internal};

use super::group::WriteQueue;
use super::memory::Counted;
use super::preallocation::Preallocation;
use super::replay::load_producers;
use super::state::{FilePosition, LogState};
use super::tail::Tail;
use super::{Log, LogOptions, Origin};
use crate::error::StorageError;
use crate::producers::Producers;
use crate::segment::{Headers, MemoryIndex, Segment, Step};

/// The writer's side of a log.
#[derive(Debug)]
pub(crate) struct Writer {
    open: Option<Box<OpenLog>>,
    /// The log's options. While they are unchanged, a load is one comparison.
    options: Cache<Arc<ArcSwap<LogOptions>>, Arc<LogOptions>>,
    /// Never set together with `open`.
    idle: Option<Box<IdleState>>,
    closed: bool,
    deleted: bool,
}

/// What an idle log keeps while its files are closed. If its producer state were only on disk, it would neither count
/// against the memory limit nor expire.
#[derive(Debug)]
pub(crate) struct IdleState {
    pub producers: Producers,
    /// The memory that the log has charged to the node's accounts.
    pub counted: Option<Counted>,
}

/// A log that is open for writing.
#[derive(Debug)]
pub(crate) struct OpenLog {
    pub active: Active,
    /// The producer state, including the queued batches.
    pub producers: Producers,
    pub(super) queue: WriteQueue,
    /// The memory that the log has charged to the node's accounts.
    pub counted: Option<Counted>,
}

/// The active segment.
#[derive(Debug)]
pub(crate) struct Active {
    pub segment: Arc<Segment>,
    pub file: File,
    pub size: u64,
    /// The blocks and the zero padding that the file has after its last batch.
    pub preallocation: Preallocation,
    pub created_ms: TimestampMs,
    /// The maximum timestamp of the first batch, from which the segment's age counts.
    pub first_timestamp: Option<TimestampMs>,
    /// The number of entries in the offset index and in the time index, if known without the segment's lock.
    pub index_entries: Option<(usize, usize)>,
}

impl Writer {
    pub(super) fn new(options: Arc<ArcSwap<LogOptions>>) -> Writer {
        Writer { open: None, options: Cache::new(options), idle: None, closed: false, deleted: false }
    }

    /// The log, if it is open.
    pub(crate) fn opened(&mut self) -> Option<&mut OpenLog> {
        self.open.as_deref_mut()
    }

    /// The log and its current options, if it is open.
    #[inline]
    pub(super) fn opened_with_options(&mut self) -> Option<(&mut OpenLog, &LogOptions)> {
        let open = self.open.as_deref_mut()?;
        let options: &Arc<LogOptions> = self.options.load();
        Some((open, &**options))
    }

    /// The state that the log has kept, if it was closed as idle.
    pub(crate) fn idle(&mut self) -> Option<&mut IdleState> {
        self.idle.as_deref_mut()
    }

    /// Closes the files until the next use, and keeps the producer state.
    pub(crate) fn close_idle(&mut self) {
        if let Some(open) = self.open.take() {
            self.idle = Some(Box::new(IdleState { producers: open.producers, counted: open.counted }));
        }
    }

    /// Drops all state. The next use loads it from the disk.
    pub(crate) fn reset(&mut self) {
        self.open = None;
        self.idle = None;
    }

    /// Rejects all further writes, which would make the summary of a clean shutdown wrong.
    pub(crate) fn close(&mut self) {
        self.reset();
        self.closed = true;
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted
    }

    /// Marks the log as deleted. Returns false if it already was.
    pub(crate) fn delete(&mut self) -> bool {
        self.reset();
        !std::mem::replace(&mut self.deleted, true)
    }
}

impl Log {
    /// Runs work under the writer's lock, with the log open and its queue written.
    pub(super) fn with_writer<T>(
        &self,
        work: impl FnOnce(&mut OpenLog) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let mut writer = self.lock_writer();
        work(self.opened(&mut writer)?)
    }

    /// Opens the log if necessary, and writes its queue.
    pub(super) fn opened<'w>(&self, writer: &'w mut Writer) -> Result<&'w mut OpenLog, StorageError> {
        self.opened_and_written(writer).map(|(open, _)| open)
    }

    /// Like [`Log::opened`], and also returns the options.
    pub(super) fn opened_and_written<'w>(
        &self,
        writer: &'w mut Writer,
    ) -> Result<(&'w mut OpenLog, &'w LogOptions), StorageError> {
        // This origin is never rejected for low disk space.
        let (open, options) = self.opened_for(writer, Origin::Replication)?;
        if !open.queue.is_empty() {
            self.write_queue(open, options);
            // This fails if the log directory is offline.
            self.dir.check()?;
        }
        Ok((open, options))
    }

    /// Opens the log if necessary, and leaves its queue as it is.
    pub(super) fn opened_with_queue<'w>(&self, writer: &'w mut Writer) -> Result<&'w mut OpenLog, StorageError> {
        // This origin is never rejected for low disk space.
        self.opened_for(writer, Origin::Replication).map(|(open, _)| open)
    }

    /// Opens the log for an append, if necessary. The origin decides how much disk space and how many file descriptors
    /// must be left.
    #[inline(always)]
    pub(super) fn opened_for<'w>(
        &self,
        writer: &'w mut Writer,
        origin: Origin,
    ) -> Result<(&'w mut OpenLog, &'w LogOptions), StorageError> {
        if writer.open.is_some() {
            self.check_space_for(origin)?;
        } else {
            self.open_for(writer, origin)?;
        }
        match writer.opened_with_options() {
            Some(opened) => Ok(opened),
            None => unreachable!("opened above"),
        }
    }

    /// Opens a log that is not open yet. Fails if it is deleted or closed, or if disk space or file descriptors are too
    /// low.
    #[cold]
    fn open_for(&self, writer: &mut Writer, origin: Origin) -> Result<(), StorageError> {
        if writer.deleted {
            return Err(StorageError::Deleted { partition: self.dir.partition.to_string() });
        }
        if writer.closed {
            return Err(StorageError::Offline { reason: "the log is closed".into() });
        }
        self.check_space_for(origin)?;
        // As file descriptors run low, producers are rejected first (`Few`), then other writers (`Scarce`), and
        // internal topics last.
        self.check_descriptors(match origin {
            _ if is_internal(&self.dir.partition.topic) => Descriptors::Exhausted,
            Origin::Client => Descriptors::Few,
            _ => Descriptors::Scarce,
        })?;

        // Opening waits for the disk, so this thread hands off its other tasks.
        let open = self.blocking(|| self.open_now(&mut writer.idle))?;
        self.count_memory(writer.open.insert(Box::new(open)));
        Ok(())
    }

    /// Fails if the free file descriptors have dropped to this level. The metadata log may use the last ones.
    pub(super) fn check_descriptors(&self, rejected_at: Descriptors) -> Result<(), StorageError> {
        if &*self.dir.partition.topic == CLUSTER_METADATA { Ok(()) } else { self.dir.check_descriptors(rejected_at) }
    }

    /// Loads what appends need: the epochs, the active segment with its indexes, and the producer state. A log that was
    /// closed as idle takes its producer state from `idle`. A log without segments gets its first one.
    fn open_now(&self, idle: &mut Option<Box<IdleState>>) -> Result<OpenLog, StorageError> {
        let state = self.state.load();
        let max_producers = self.options.load().max_producers;
        // The empty query loads the leader epochs.
        self.with_epochs(|_| ())?;
        let Some(segment) = state.active() else { return self.create_files(state.end.offset, max_producers) };

        // The name of an empty marker file records below which offsets the log may have gaps. Any other gap counts as
        // corruption. This creates the file if it is missing.
        self.create_gap_marker()?;
        segment.load_index()?;
        let active = self.open_active(segment.clone(), state.size_of(state.segments.len() - 1))?;

        let IdleState { producers, counted } = match idle.take() {
            Some(kept) => *kept,
            None => IdleState { producers: load_producers(&self.dir, &state, max_producers)?, counted: None },
        };
        // Until its producer state is loaded, a log knows only its first open transaction. `publish` changes the state
        // that readers see. It gets the first offsets of all open transactions, which limit the last stable offset.
        self.publish(|_, transactions| {
            transactions.reset(producers.open_transactions().map(|(offset, _)| offset));
        });
        Ok(OpenLog { active, producers, queue: WriteQueue::default(), counted })
    }

    /// Creates the partition directory with its `partition.metadata`, which has the topic id, and the first segment.
    fn create_files(&self, base_offset: Offset, max_producers: usize) -> Result<OpenLog, StorageError> {
        self.dir.create_with_identity(self.topic_id())?;
        self.create_gap_marker()?;

        let active = self.begin_segment(base_offset, |segments, segment| segments.push(segment))?;
        let producers = Producers::new(base_offset, max_producers);
        Ok(OpenLog { active, producers, queue: WriteQueue::default(), counted: None })
    }

    /// Opens an existing segment for appends. `size` is the size of its whole batches.
    fn open_active(&self, segment: Arc<Segment>, size: u64) -> Result<Active, StorageError> {
        let file = segment.file()?;
        let length = file.len().map_err(|error| segment.failed("read", error))?;
        if length < size {
            return Err(segment.corrupt(length, format!("expected at least {size} bytes")));
        }

        // Bytes after the last batch were never part of the log. They are padding, or an incomplete append.
        if length > size {
            file.set_len(size).map_err(|error| segment.failed("truncate", error))?;
        }

        let first_timestamp = first_timestamp(&segment, &file, size)?;
        Ok(Active::new(segment, file, size, self.clock.now_ms(), first_timestamp))
    }

    /// Creates an empty segment and publishes it as the active one. `add_to_list` puts it into the list of segments.
    pub(super) fn begin_segment(
        &self,
        base_offset: Offset,
        add_to_list: impl FnOnce(&mut Vec<Arc<Segment>>, Arc<Segment>),
    ) -> Result<Active, StorageError> {
        self.activate(Segment::create(self.dir.clone(), base_offset)?, add_to_list)
    }

    /// The second step of [`Log::begin_segment`].
    pub(super) fn activate(
        &self,
        segment: Segment,
        add_to_list: impl FnOnce(&mut Vec<Arc<Segment>>, Arc<Segment>),
    ) -> Result<Active, StorageError> {
        let segment = Arc::new(segment);
        let file = segment.file()?;

        self.publish(|state, _| {
            let mut segments = state.segments.to_vec();
            add_to_list(&mut segments, segment.clone());
            state.segments = segments.into();
            state.end.location = Some(FilePosition { segment: segment.base_offset, position: 0 });
            state.tail = Tail::at(state.end.offset, 0);
        });
        // The segment is empty, so it has size 0 and no first timestamp.
        Ok(Active::new(segment, file, 0, self.clock.now_ms(), None))
    }
}

impl Active {
    fn new(
        segment: Arc<Segment>,
        file: File,
        size: u64,
        created_ms: TimestampMs,
        first_timestamp: Option<TimestampMs>,
    ) -> Active {
        Active {
            segment,
            file,
            size,
            preallocation: Preallocation::default(),
            created_ms,
            first_timestamp,
            index_entries: None,
        }
    }

    /// Completes the time index, as recovery expects it at a snapshot.
    pub(super) fn index_largest_timestamp(&mut self) {
        self.segment.with_index(MemoryIndex::add_largest);
        // The time index may have gained an entry, so the cached counts are invalid.
        self.index_entries = None;
    }

    /// Makes `segment` the active segment after it was truncated to `size`, which also freed its preallocated blocks.
    /// It keeps `first_timestamp`, which the caller must already have set for that segment.
    pub(super) fn reset_after_truncation(
        &mut self,
        segment: Arc<Segment>,
        file: File,
        size: u64,
        created_ms: TimestampMs,
    ) {
        *self = Active::new(segment, file, size, created_ms, self.first_timestamp);
    }

    /// Returns true if this batch's offsets are too far from the base offset for the segment's indexes.
    #[inline]
    pub(super) fn overflows_relative_offset(&self, batch: &batch::Header) -> bool {
        batch.last_offset() - self.segment.base_offset > i64::from(i32::MAX)
    }
}

/// The maximum timestamp of a segment's first batch.
pub(super) fn first_timestamp(segment: &Segment, file: &File, size: u64) -> Result<Option<TimestampMs>, StorageError> {
    let first = Headers::new(file.clone(), 0, size).next().map_err(|error| segment.failed("read", error))?;
    Ok(match first {
        Step::Batch(_, header) => Some(header.max_timestamp()).filter(|&timestamp| timestamp > NO_TIMESTAMP),
        Step::End | Step::Broken(..) => None,
    })
}

/// All segments but the active one.
pub(super) fn closed(state: &LogState) -> &[Arc<Segment>] {
    state.segments.split_last().map_or(&[], |(_, closed)| closed)
}
