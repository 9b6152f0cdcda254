//! The journal of a log directory: one fsync makes the small batches of many logs durable.
//!
//! A *round* copies the bytes that each log has appended since it was last durable into one frame, and fsyncs that.
//! Readers never use the journal. After a power failure, the start writes the entries back into the segments before it
//! recovers the logs (`directory/journal.rs`).
//!
//! An entry names its segment by a token, and applies only while the partition's directory has the token's marker
//! (`log/journaled.rs`). While the marker exists, the segment only grows. So every entry that applies has the bytes
//! that the segment should have, and entries can be replayed in any order and any number of times. A truncation, a
//! compaction, a deletion, a move and a start of Apache Kafka all take the marker away, and need no room in the journal.
//!
//! The journal has two files. Rounds fill one, while the logs that depend on the other are fsynced, which frees it.
//! If both are full, the logs are fsynced directly.

mod pass;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::{Clock, Descriptors, Disk};

use crate::error::StorageError;
use crate::format::journal::{ALIGNMENT, Frame};
use crate::log::{Log, Unsynced};
use crate::names;
use crate::segment::{Health, Room};
use crate::threads::on_threads;
use pass::Pass;

/// Checkpoints change files this often. By then they have fsynced the logs, so freeing a file costs nothing, and
/// deleted records do not stay in the journal.
const MAX_PASS_AGE: Duration = Duration::from_secs(60);
/// A flush starts a thread for each this many logs. The file system merges concurrent fsyncs.
const LOGS_PER_THREAD: usize = 16;
const MAX_FLUSH_THREADS: usize = 8;

/// The journal of one log directory. It is disabled until [`Journal::enable`].
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// Held during a round.
    files: Mutex<Option<Files>>,
    /// Held while a file is freed.
    freeing: Mutex<()>,
    is_flush_requested: AtomicBool,
    next_token: AtomicU64,
}

#[derive(Debug)]
struct Files {
    disk: Disk,
    clock: Clock,
    /// The limit of each file.
    max_length: u64,
    current: Pass,
    spare: Pass,
    /// Logs may still depend on `spare`.
    is_spare_in_use: bool,
    /// When `current` was started, on the monotonic scale.
    started: Duration,
}

/// The result of [`sync_through_journal`].
#[derive(Debug)]
pub struct JournalRound {
    /// For each log: is it durable up to the end that it had at the call? The others need [`Log::sync`].
    pub is_durable: Vec<bool>,
    /// Work for another thread, without which the journal fills up.
    pub flush: Option<JournalFlush>,
}

/// Fsyncs the logs that depend on the journal's older file, and frees it.
#[derive(Debug)]
#[must_use]
pub struct JournalFlush(Arc<Health>);

impl JournalFlush {
    /// Waits for the disk.
    pub fn run(self) -> Result<(), StorageError> {
        let _turn = self.0.journal.freeing.lock();
        self.0.journal.free_spare(&self.0)
    }
}

impl Drop for JournalFlush {
    fn drop(&mut self) {
        self.0.journal.is_flush_requested.store(false, Ordering::Release);
    }
}

/// Makes these logs of one directory durable with one fsync for each 8 MiB. It leaves out a log with much new data or
/// a new segment, and all logs if the journal is full, disabled or has failed.
pub fn sync_through_journal(logs: &[Arc<Log>]) -> JournalRound {
    let mut round = JournalRound { is_durable: vec![false; logs.len()], flush: None };
    let Some(health) = logs.first().map(|log| log.health()) else { return round };
    let mut files = health.journal.files.lock();
    let Some(files) = files.as_mut() else { return round };
    // The little room that is left is for the logs.
    if health.room() < Room::Scarce {
        // `Log::sync` reports a failure, and needs no room.
        let _ = files.write_round(&health, logs, &mut round.is_durable);
    }
    // A file that a checkpoint has retired is often nearly empty, and the next checkpoint frees it at no cost.
    let used = files.current.position() + files.spare.position();
    let is_flush_due = files.is_spare_in_use && used >= files.max_length / 2;
    if is_flush_due && !health.journal.is_flush_requested.swap(true, Ordering::AcqRel) {
        round.flush = Some(JournalFlush(health.clone()));
    }
    round
}

impl Journal {
    /// Lets rounds use up to this many bytes in a directory that has no journal files.
    pub(crate) fn enable(&self, disk: &Disk, directory: &Path, clock: &Clock, max_bytes: u64) {
        // Tokens must differ between directories and between processes. A simulation needs them to be repeatable.
        let mut hasher = DefaultHasher::new();
        // They are secret, because a replay searches a corrupt file for frames, which records could imitate.
        let secret = (!disk.is_memory()).then(|| u64::from_be_bytes(runtime::random_bytes()));
        (directory, clock.now_ms(), secret).hash(&mut hasher);
        self.next_token.store(hasher.finish(), Ordering::Relaxed);
        let [current, spare] = names::JOURNALS.map(|name| Pass::new(directory.join(name)));
        let max_length = max_bytes / 2 / ALIGNMENT * ALIGNMENT;
        *self.files.lock() = (max_length > 0).then(|| Files {
            disk: disk.clone(),
            clock: clock.clone(),
            max_length,
            current,
            spare,
            is_spare_in_use: false,
            started: clock.monotonic(),
        });
    }

    /// Waits for rounds and flushes, and allows no more.
    pub(crate) fn disable(&self) {
        let _turn = self.freeing.lock();
        *self.files.lock() = None;
    }

    pub(crate) fn new_token(&self) -> u64 {
        self.next_token.fetch_add(1, Ordering::Relaxed)
    }

    /// Changes files once the current one is old. A journal without rounds shrinks to nothing.
    pub(crate) fn checkpoint(&self, health: &Arc<Health>) -> Result<(), StorageError> {
        let _turn = self.freeing.lock();
        if !self.files.lock().as_ref().is_some_and(Files::is_old) {
            return Ok(());
        }
        self.free_spare(health)?;
        if let Some(files) = self.files.lock().as_mut().filter(|files| !files.is_spare_in_use) {
            files.rotate();
        }
        Ok(())
    }

    /// The caller holds `freeing`. Rounds continue meanwhile, and do not touch a spare file that is in use.
    fn free_spare(&self, health: &Arc<Health>) -> Result<(), StorageError> {
        let in_use = |files: &Files| files.is_spare_in_use.then(|| (files.spare.clone(), files.disk.is_memory()));
        let Some((mut spare, is_simulated)) = self.files.lock().as_ref().and_then(in_use) else { return Ok(()) };
        let mut logs = spare.dependents();
        logs.retain(|(log, end)| log.is_in(health) && !log.is_deleted() && log.flushed_offset() < *end);
        // A simulated disk needs a repeatable order.
        let threads = if is_simulated { 1 } else { (logs.len() / LOGS_PER_THREAD).min(MAX_FLUSH_THREADS) };
        for result in on_threads(threads, &logs, |(log, end)| log.sync_up_to(*end)) {
            match result {
                Ok(_) | Err(StorageError::Deleted { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        spare.free(health)?;
        if let Some(files) = self.files.lock().as_mut() {
            files.spare = spare;
            files.is_spare_in_use = false;
        }
        Ok(())
    }
}

impl Files {
    fn is_old(&self) -> bool {
        let has_bytes = !self.current.is_empty() || !self.spare.is_empty();
        has_bytes && self.clock.monotonic().saturating_sub(self.started) >= MAX_PASS_AGE
    }

    fn rotate(&mut self) {
        std::mem::swap(&mut self.current, &mut self.spare);
        self.is_spare_in_use = true;
        self.started = self.clock.monotonic();
    }

    fn write_round(
        &mut self,
        health: &Arc<Health>,
        logs: &[Arc<Log>],
        is_durable: &mut [bool],
    ) -> Result<(), StorageError> {
        let mut parts = Vec::with_capacity(logs.len());
        for (index, log) in logs.iter().enumerate() {
            parts.extend(log.unsynced_part(health).map(|part| (index, part)));
        }
        let mut rest = &parts[..];
        while !rest.is_empty() {
            let (frame, included) = self.fill_frame(&mut rest);
            if included.is_empty() {
                continue;
            }
            if !self.make_room(frame.size()) {
                return Ok(());
            }
            let began = self.clock.monotonic();
            self.current.write(&self.disk, health, frame, self.max_length)?;
            health.synced_within(self.clock.monotonic().saturating_sub(began));
            for (index, part) in included {
                self.current.add_dependent(&logs[*index], part);
                is_durable[*index] = logs[*index].note_journaled(part);
            }
        }
        Ok(())
    }

    /// Takes at least one part from `parts`. Returns the frame and the parts in it.
    fn fill_frame<'p>(&self, parts: &mut &'p [(usize, Unsynced)]) -> (Frame, Vec<&'p (usize, Unsynced)>) {
        let mut frame = Frame::with_capacity(parts.len(), parts.iter().map(|(_, part)| part.length).sum());
        let mut included = Vec::with_capacity(parts.len());
        while let Some((next @ (_, part), rest)) = parts.split_first() {
            let has_room = frame.has_room(part.length, self.max_length as usize);
            if !has_room && !included.is_empty() {
                break;
            }
            *parts = rest;
            // A read fails if the log was truncated meanwhile.
            if has_room && frame.add((part.token, part.position, part.length), |bytes| part.read(bytes)).is_ok() {
                included.push(next);
            }
        }
        (frame, included)
    }

    fn make_room(&mut self, size: u64) -> bool {
        if self.current.position() + size > self.max_length {
            if self.is_spare_in_use {
                return false;
            }
            self.rotate();
        }
        self.current.is_open() || self.disk.descriptors() < Descriptors::Scarce
    }
}
