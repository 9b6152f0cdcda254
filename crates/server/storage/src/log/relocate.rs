//! A log changes its log directory while it is used (KIP-113).
//!
//! ```text
//!  source/t-0                                  target/t-0.<id>-future
//!   copy, round by round, beside the writer ─▶  closed segments, the active one so far; each file synced
//!   ── the writer waits ───────────────────────────────────────────────────────────────────────────────
//!   the rest, epochs, producers             ─▶  all of it synced
//!                                               the target's checkpoint files get the log's lines
//!                                               t-0.<id>-future ─rename─▶ t-0      from here on it is here
//!   t-0 ─rename─▶ t-0.<id>-delete
//! ```
//!
//! The log stays the same object: its [`Home`] changes, and files are opened anew by their names. Readers in flight keep the files that
//! they have open. Until the rename the log is untouched in its source, whatever happens; after it the copy has everything. A loss of
//! power between the two renames leaves both, and a start keeps the one that goes further.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use runtime::{File, Open};
use types::{Offset, Uuid};

use super::state::LogState;
use super::writer::OpenLog;
use super::{EpochsOnDemand, Log, Removal};
use crate::error::StorageError;
use crate::format::partition_metadata;
use crate::names;
use crate::segment::{Home, Segment};

/// So often somebody who waits for a run of compaction to end looks whether it still should.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The files beside the batches that a segment may have.
const BESIDE: [&str; 4] = [names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX, names::SNAPSHOT];

/// What is to become of a move that copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// It goes on.
    GoOn,
    /// It ends, and the copy is removed.
    GiveUp,
    /// It ends, and the copy's directory stays: the next start finds that the move is to be made.
    Stop,
}

/// How far a move has come.
#[derive(Debug, Default)]
pub struct MoveProgress {
    bytes: AtomicU64,
    end: AtomicI64,
}

impl MoveProgress {
    /// Bytes of batches that were copied.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The copy has every record before this offset; counted by segments until the last one.
    pub fn end(&self) -> Offset {
        self.end.load(Ordering::Relaxed)
    }

    fn begin(&self) {
        self.bytes.store(0, Ordering::Relaxed);
        self.end.store(0, Ordering::Relaxed);
    }
}

/// How a log moves.
#[derive(Clone, Copy)]
pub struct Move<'m> {
    /// How far it has come.
    pub progress: &'m MoveProgress,
    /// Told of every so many bytes that were copied; may wait, and says whether to go on. Not asked for the last bytes.
    pub pace: &'m dyn Fn(u64) -> Pace,
    /// Called once the log is in its new directory, before anybody can append to it there.
    pub settled: &'m dyn Fn(),
    /// Bytes that are copied at once.
    pub chunk_bytes: u64,
    /// When no more bytes than these are left, the writer waits for them.
    pub rest_bytes: u64,
}

impl<'m> Move<'m> {
    /// With the usual sizes: 1 MiB at once, and the same at the end.
    pub fn new(progress: &'m MoveProgress, pace: &'m dyn Fn(u64) -> Pace, settled: &'m dyn Fn()) -> Move<'m> {
        Move { progress, pace, settled, chunk_bytes: 1 << 20, rest_bytes: 1 << 20 }
    }
}

/// A move, and where to.
pub(crate) struct Relocation<'m> {
    /// The directory of the copy: not there yet, and called like one that is moving.
    pub future: &'m Home,
    pub how: Move<'m>,
    /// The copy is complete: what the target's checkpoint files say of the log must be true of it, and durable.
    pub prepare: &'m dyn Fn() -> Result<(), StorageError>,
}

/// Why a copy ends early.
enum Halt {
    /// The log was truncated: what was copied is void.
    Again,
    Paced(Pace),
    Failed(StorageError),
}

impl From<StorageError> for Halt {
    fn from(error: StorageError) -> Halt {
        Halt::Failed(error)
    }
}

impl Log {
    /// Moves the log; gives back what is to be removed of the old one. `Err` in the middle: the move ended as its pace said. After an error
    /// the log is as it was, and where it was.
    pub(crate) fn relocate(&self, relocation: &Relocation<'_>) -> Result<Result<Option<Removal>, Pace>, StorageError> {
        match self.relocate_alone(relocation) {
            Ok(removal) => Ok(Ok(removal)),
            Err(Halt::Paced(Pace::Stop)) => Ok(Err(Pace::Stop)),
            Err(Halt::Paced(pace)) => remove(relocation.future).map(|()| Err(pace)),
            Err(Halt::Again) => unreachable!("begun again inside"),
            Err(Halt::Failed(error)) => {
                // What cannot be removed now is removed at the next start.
                let _ = relocation.future.check().and_then(|()| remove(relocation.future));
                Err(error)
            }
        }
    }

    fn relocate_alone(&self, relocation: &Relocation<'_>) -> Result<Option<Removal>, Halt> {
        // A run of compaction replaces segments, and would write its own by names that go elsewhere.
        let _turn = loop {
            match self.maintenance.try_lock_for(LOOK_EVERY) {
                Some(turn) => break turn,
                None => pace(relocation, 0)?,
            }
        };
        loop {
            remove(relocation.future)?;
            relocation.how.progress.begin();
            let truncations = self.truncations.load(Ordering::Acquire);
            match (Copy { log: self, relocation, truncations, copied: BTreeMap::new() }).run() {
                Err(Halt::Again) => {
                    tracing::info!(partition = %self.home.partition, "the log was truncated during its move; copying it again")
                }
                ended => return ended,
            }
        }
    }

    /// The copy, where there is one, has everything, and everything of it is synced: it takes the log's name, and is the log.
    fn settle(&self, relocation: &Relocation<'_>, copied: bool) -> Result<Option<Removal>, StorageError> {
        (relocation.prepare)()?;
        let name = names::partition_directory(&self.home.partition);
        if copied {
            relocation.future.call(&name)?;
        } else {
            relocation.future.will_be(&name);
        }
        self.forget_journal();
        let former = self.home.settle_in(relocation.future);
        self.state.load().segments.iter().for_each(|segment| segment.forget_files());
        let end = self.log_end_offset();
        self.synced.fetch_max(end, Ordering::AcqRel);
        self.promise(end);
        // A checkpoint in flight wrote its files beside what is now the log.
        self.truncations.fetch_add(1, Ordering::AcqRel);
        // So may have done whoever wrote the epochs.
        if let EpochsOnDemand::Loaded { changed, .. } = &mut *self.epochs.write() {
            *changed = true;
        }
        (relocation.how.settled)();
        if !former.disk.exists(&former.path()) {
            return Ok(None);
        }
        let id = Uuid::from_bytes(runtime::random_bytes());
        let moved_away = former.move_away(&names::deleted_directory(&self.home.partition, id));
        self.withdraw_if_possible(&former.health());
        match moved_away {
            Ok(path) => {
                let delay = self.options.load().file_delete_delay_ms;
                Ok(Some(Removal::new(former.disk.clone(), former.health(), vec![path], delay)))
            }
            // The log has moved, whatever becomes of what it left. On a full disk even a name may find no room: then its files make some.
            // If that fails, too, a start finds both, and keeps this one.
            Err(_) => {
                let _ = former.check().and_then(|()| remove(&former));
                Ok(None)
            }
        }
    }
}

/// Removes a directory that need not exist.
fn remove(home: &Home) -> Result<(), StorageError> {
    let path = home.path();
    match home.disk.remove_dir_all(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(home.failed("remove", &path, error)),
        _ => Ok(()),
    }
}

fn pace(relocation: &Relocation<'_>, bytes: u64) -> Result<(), Halt> {
    match (relocation.how.pace)(bytes) {
        Pace::GoOn => Ok(()),
        ends => Err(Halt::Paced(ends)),
    }
}

/// A segment in the copy.
struct Copied {
    segment: Arc<Segment>,
    /// Bytes of batches.
    bytes: u64,
    /// It grows no more, and its other files are there, too.
    complete: bool,
}

/// A copy of a log that grows.
struct Copy<'m> {
    log: &'m Log,
    relocation: &'m Relocation<'m>,
    /// Of the log, when the copy began.
    truncations: u64,
    copied: BTreeMap<Offset, Copied>,
}

impl Copy<'_> {
    fn run(mut self) -> Result<Option<Removal>, Halt> {
        let future = self.relocation.future;
        if self.log.segment_count() > 0 {
            future.make()?;
        }
        loop {
            let state = self.look()?;
            let left = self.left(&state);
            if left <= self.relocation.how.rest_bytes {
                break;
            }
            self.round(&state, false)?;
        }
        let mut writer = self.log.writer.lock();
        // A log without segments still needs a directory if it has offsets, or a start after a crash would not find it.
        let settled = if self.log.segment_count() > 0 || self.log.log_end_offset() > 0 {
            let open = self.log.opened(&mut writer)?;
            self.finish(open)?
        } else if writer.is_deleted() {
            return Err(self.deleted());
        } else {
            self.log.settle(self.relocation, false)?
        };
        // What it has open are files of the old directory.
        writer.let_go();
        Ok(settled)
    }

    /// Nobody writes: the copy gets what it has not, and is what a clean end would leave. Nothing changes in the source, which may be full.
    fn finish(&mut self, open: &mut OpenLog) -> Result<Option<Removal>, Halt> {
        let (log, future) = (self.log, self.relocation.future);
        // No sync is under way, and none begins.
        let _turn = log.sync_turn.lock();
        if self.is_void() {
            return Err(Halt::Again);
        }
        future.make()?;
        open.active.index_largest_timestamp();
        open.producers.set_end(log.log_end_offset());
        let state = log.state.load();
        self.drop_deleted(&state)?;
        self.round(&state, true)?;
        self.write(&names::file_name(state.end.offset, names::SNAPSHOT), &open.producers.to_snapshot())?;
        self.write(names::PARTITION_METADATA, &partition_metadata::encode(log.topic_id))?;
        if let Some(purged) = log.home.read_if_there(names::PURGED)? {
            self.write(names::PURGED, &purged)?;
        }
        for marker in log.gap_markers()? {
            self.write(&marker, &[])?;
        }
        self.write(names::EPOCHS, &log.with_epochs(|epochs| epochs.encode())?)?;
        future.sync_names()?;
        Ok(log.settle(self.relocation, true)?)
    }

    fn deleted(&self) -> Halt {
        StorageError::Deleted { partition: self.log.home.partition.to_string() }.into()
    }

    /// The log as it is now: whoever was closing a segment has done so.
    fn look(&mut self) -> Result<Arc<LogState>, Halt> {
        let writer = self.log.writer.lock();
        if writer.is_deleted() {
            return Err(self.deleted());
        }
        let state = self.log.state.load();
        drop(writer);
        if self.is_void() {
            return Err(Halt::Again);
        }
        self.drop_deleted(&state)?;
        Ok(state)
    }

    /// Bytes of batches that the copy has not.
    fn left(&self, state: &LogState) -> u64 {
        let of = |index: usize| {
            let has = self.copied.get(&state.segments[index].base_offset).map_or(0, |copied| copied.bytes);
            state.size_of(index).saturating_sub(has)
        };
        (0..state.segments.len()).map(of).sum()
    }

    /// Segments that retention has taken away meanwhile go from the copy, too.
    fn drop_deleted(&mut self, state: &LogState) -> Result<(), Halt> {
        let there = |copied: &Copied| state.segments.iter().any(|segment| Arc::ptr_eq(segment, &copied.segment));
        let gone: Vec<Offset> = self.copied.iter().filter(|(_, it)| !there(it)).map(|(&offset, _)| offset).collect();
        for offset in gone {
            self.copied.remove(&offset);
            for kind in [names::LOG].into_iter().chain(BESIDE) {
                self.relocation.future.remove(&names::file_name(offset, kind))?;
            }
        }
        Ok(())
    }

    /// Copies what the log has and the copy has not. The last time nobody writes, and nobody is asked whether to go on.
    fn round(&mut self, state: &LogState, last: bool) -> Result<(), Halt> {
        for (index, segment) in state.segments.iter().enumerate() {
            let grows = !last && index + 1 == state.segments.len();
            let (bytes, complete) =
                self.copied.get(&segment.base_offset).map_or((0, false), |copied| (copied.bytes, copied.complete));
            if complete {
                continue;
            }
            let size = state.size_of(index);
            match self.copy(segment, bytes, size, !grows, last) {
                Ok(()) => {}
                // Retention was here; the next look at the log knows.
                Err(Halt::Failed(StorageError::Deleted { .. })) if !last && !self.log.home.is_deleted() => continue,
                Err(halt) => return Err(halt),
            }
            let copied = Copied { segment: segment.clone(), bytes: size, complete: !grows };
            self.copied.insert(segment.base_offset, copied);
            let end = state.segments.get(index + 1).map_or(state.end.offset, |next| next.base_offset);
            self.relocation.how.progress.end.store(end, Ordering::Relaxed);
        }
        Ok(())
    }

    fn copy(&self, segment: &Segment, from: u64, to: u64, closed: bool, last: bool) -> Result<(), Halt> {
        let future = self.relocation.future;
        let name = segment.name(names::LOG);
        let source = segment.file()?;
        let target = future.open(&name, Open::Create)?;
        let chunk_bytes = self.relocation.how.chunk_bytes.max(1);
        let mut buffer = vec![0; chunk_bytes.min(to - from) as usize];
        let mut position = from;
        while position < to {
            let chunk = chunk_bytes.min(to - position) as usize;
            self.read(segment, &source, &mut buffer[..chunk], position)?;
            let written = target.write_all_at(&[IoSlice::new(&buffer[..chunk])], position);
            written.map_err(|error| future.failed("write", &future.file(&name), error))?;
            position += chunk as u64;
            self.relocation.how.progress.bytes.fetch_add(chunk as u64, Ordering::Relaxed);
            if !last {
                pace(self.relocation, chunk as u64)?;
            }
        }
        target.sync_data().map_err(|error| future.failed("sync", &future.file(&name), error))?;
        if closed {
            for kind in BESIDE {
                if let Some(content) = segment.read_beside(kind)? {
                    self.write(&segment.name(kind), &content)?;
                }
            }
        }
        Ok(())
    }

    fn read(&self, segment: &Segment, source: &File, buffer: &mut [u8], position: u64) -> Result<(), Halt> {
        match source.read_exact_at(buffer, position) {
            Ok(()) => Ok(()),
            // Cut off meanwhile.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && self.is_void() => Err(Halt::Again),
            Err(error) => Err(segment.failed("read", error).into()),
        }
    }

    fn is_void(&self) -> bool {
        self.log.truncations.load(Ordering::Acquire) != self.truncations
    }

    /// A small file of the copy, synced. Nothing of the copy counts before all of it is complete, so it need not be replaced in one step.
    fn write(&self, name: &str, content: &[u8]) -> Result<(), StorageError> {
        let future = self.relocation.future;
        let file = future.open(name, Open::Create)?;
        file.set_len(content.len() as u64)
            .and_then(|()| file.write_all_at(&[IoSlice::new(content)], 0))
            .and_then(|()| file.sync_data())
            .map_err(|error| future.failed("write", &future.file(name), error))
    }
}
