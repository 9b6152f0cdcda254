//! The journal of a log directory: one fsync makes the small batches of many logs durable.
//!
//! A *round* copies the bytes that each log has appended since it was last durable into a *frame*, and fsyncs that. A
//! frame is a checksummed list of *entries* (`format/journal.rs`). Readers never use the journal. After a power
//! failure, startup writes the entries back into the segments before it recovers the logs (`directory/journal.rs`).
//! That is the *replay*.
//!
//! An entry names its segment by a *token* (see [`Journal`]), and the batch that it continues. A replay writes it only
//! after that batch, and never over a different one (`replay`). Before a truncation, a compaction or a move changes a
//! segment, the log fsyncs the segment and *withdraws* its tokens in a separate frame. So the journal alone determines
//! which entries to replay, without depending on other files that an operator might remove.
//!
//! The journal has two files. One use of a file, from its start until it is freed, is a *pass* (`pass`). Rounds fill
//! one file, while the logs that depend on the other are fsynced, which frees it. If both are full, the logs are
//! fsynced directly. The older file is always freed or removed first, so a withdrawal outlives its entries.

pub(crate) mod contents;
mod pass;
pub(crate) mod replay;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::{Clock, Descriptors, Disk};
use types::{Offset, TopicPartition, canary};

use crate::error::StorageError;
use crate::format::journal::{ALIGNMENT, Frame, MAX_FRAME_BYTES, SegmentName};
use crate::log::{Log, Unsynced};
use crate::names;
use crate::segment::{Health, SpaceLevel};
use crate::threads::on_threads;
use pass::Pass;

/// The interval at which checkpoints switch between the two files. By then they have fsynced the logs, so freeing a
/// file costs nothing, and deleted records do not stay in the journal.
const MAX_PASS_AGE: Duration = Duration::from_secs(60);
/// A flush starts one thread per this many logs. The file system merges concurrent fsyncs.
const LOGS_PER_THREAD: usize = 16;
const MAX_FLUSH_THREADS: usize = 8;
/// A round that has filled one frame skips logs with at least this many new bytes. One thread copies all bytes of a
/// round, while direct fsyncs copy nothing and run in parallel.
const LARGE_PART_BYTES: usize = 32 * 1024;
/// How long a check of the files waits for a round to finish. The wait is limited so that a hung disk does not delay
/// the other directories' checks.
const CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// The journal of one log directory. It is disabled until [`Journal::enable`].
///
/// A *token* is a number that stands for one segment of one log in the journal's entries. A log gets a new token each
/// time that it joins the journal, and leaves the journal when it rolls. To *withdraw* a token is to write an entry
/// that makes a replay ignore all entries with that token.
///
/// A *marker* is an empty file beside the segment that has the token in its name. Format version 1 identifies segments
/// only by their markers.
///
/// To *drain* the journal is to fsync all logs that depend on it, and then remove its files.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// Held during a round.
    files: Mutex<Option<Files>>,
    /// Held while a file is freed.
    freeing: Mutex<()>,
    is_flush_requested: AtomicBool,
    next_token: AtomicU64,
    drains: AtomicU64,
    has_reported_marker: AtomicBool,
    /// The length of both files.
    bytes: AtomicU64,
    /// Frames that rounds have fsynced.
    fsyncs: AtomicU64,
}

/// The two files of an enabled journal. Rounds write to the *current* one. The *spare* one is either free, or waits for
/// the fsyncs of the logs that depend on it. A *rotation* swaps them.
///
/// The *guard* is an empty directory beside the files ([`names::JOURNAL_GUARD`]). Apache Kafka cannot replay the
/// journal, and the guard keeps it from starting on this log directory. A guard without files shows that they were
/// removed.
#[derive(Debug)]
struct Files {
    disk: Disk,
    directory: PathBuf,
    clock: Clock,
    /// The limit of each file.
    max_length: u64,
    current: Pass,
    spare: Pass,
    /// Logs may still depend on `spare`.
    is_spare_in_use: bool,
    /// No round runs while the journal is drained, or while the directory is closed.
    is_draining: bool,
    is_stopped: bool,
    /// When `current` was started, on the monotonic clock.
    started: Duration,
}

/// The result of one round of [`sync_through_journal`].
///
/// A *round* is a group commit across logs. It takes the *part* of each log that is not yet durable, copies the parts
/// into one or more frames, and fsyncs each frame once.
#[derive(Debug)]
pub struct JournalRound {
    /// For each log, whether it is durable up to the end that it had at the call. The others need [`Log::sync`].
    pub is_durable: Vec<bool>,
    /// A flush that the caller must run on another thread. Otherwise the journal fills up.
    pub flush: Option<JournalFlush>,
}

/// A *flush* fsyncs the logs that depend on the journal's older file, and frees that file.
#[derive(Debug)]
#[must_use]
pub struct JournalFlush(Arc<Health>);

impl JournalFlush {
    /// Runs the flush. Blocks on disk I/O.
    pub fn run(self) -> Result<(), StorageError> {
        let _freeing = self.0.journal.freeing.lock();
        self.0.journal.free_spare(&self.0)
    }
}

impl Drop for JournalFlush {
    fn drop(&mut self) {
        self.0.journal.is_flush_requested.store(false, Ordering::Release);
    }
}

/// Makes these logs of one directory durable with one fsync for each 8 MiB. It skips logs that have a lot of new data
/// or a new segment, and all logs if the journal is full, disabled or has failed. After the first 8 MiB it includes
/// only logs with little new data.
pub fn sync_through_journal(logs: &[Arc<Log>]) -> JournalRound {
    let mut round = JournalRound { is_durable: vec![false; logs.len()], flush: None };
    // `health` is the state that the logs share with their directory, including its journal.
    let Some(health) = logs.first().map(|log| log.health()) else { return round };
    let mut files = health.journal.files.lock();
    let Some(files) = files.as_mut().filter(|file| !file.is_draining && !file.is_stopped) else { return round };
    // When disk space is low, keep the remaining space for the logs.
    if health.space_level() < SpaceLevel::Scarce {
        // `Log::sync` reports a failure, and needs no disk space.
        let _ = files.write_round(&health, logs, &mut round.is_durable);
        files.publish_size(&health);
    }
    // A file that a checkpoint has retired is often nearly empty, and the next checkpoint frees it at no cost. So a
    // flush waits until the frames of both passes add up to half of a file's limit.
    let used = files.current.position() + files.spare.position();
    let is_flush_due = files.is_spare_in_use && used >= files.max_length / 2;
    // Only one flush is outstanding at a time. Dropping it clears the flag.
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
        // Tokens must also be unpredictable, because a replay searches a corrupt file for frames, which records could
        // imitate.
        let secret = (!disk.is_memory()).then(|| u64::from_be_bytes(runtime::random_bytes()));
        (directory, clock.now_ms(), secret).hash(&mut hasher);
        self.next_token.store(hasher.finish(), Ordering::Relaxed);
        let [current, spare] = names::JOURNALS.map(|name| Pass::new(directory.join(name)));
        // Each of the two files gets half of the bytes, in whole sectors.
        let max_length = max_bytes / 2 / ALIGNMENT * ALIGNMENT;
        *self.files.lock() = (max_length > 0).then(|| Files {
            disk: disk.clone(),
            directory: directory.to_owned(),
            clock: clock.clone(),
            max_length,
            current,
            spare,
            is_spare_in_use: false,
            is_draining: false,
            is_stopped: false,
            started: clock.monotonic(),
        });
    }

    /// Waits for the current round, and prevents further rounds.
    pub(crate) fn stop(&self) {
        if let Some(files) = self.files.lock().as_mut() {
            files.is_stopped = true;
        }
    }

    /// Removes the files. Call it after [`Journal::stop`] and an fsync of all logs.
    pub(crate) fn close(&self, health: &Health) -> Result<(), StorageError> {
        let _freeing = self.freeing.lock();
        self.files.lock().take().map_or(Ok(()), |mut files| files.remove(health))
    }

    /// The length of the files, and the number of fsyncs that rounds have made.
    pub(crate) fn usage(&self) -> (u64, u64) {
        (self.bytes.load(Ordering::Relaxed), self.fsyncs.load(Ordering::Relaxed))
    }

    /// Durably withdraws the entries of a partition's segments that start before this offset. Those segments must be
    /// fsynced, and the log must have left the journal.
    pub(crate) fn withdraw(
        &self,
        health: &Health,
        partition: &TopicPartition,
        offset: Offset,
    ) -> Result<(), StorageError> {
        self.files.lock().as_mut().map_or(Ok(()), |files| files.withdraw(health, partition, offset))
    }

    /// Falls back to fsyncs of the segments if a file of the journal is gone. The next round creates a new one.
    pub(crate) fn check(&self, health: &Arc<Health>) -> Result<(), StorageError> {
        let Some(files) = self.files.try_lock_for(CHECK_TIMEOUT) else { return Ok(()) };
        let lost = files.as_ref().and_then(Files::lost_file);
        drop(files);
        // `planted` is a deliberate bug that only tests turn on.
        let Some(file) = lost.filter(|_| !canary::planted("removed-journal-unnoticed")) else { return Ok(()) };

        // This fails if the directory is offline.
        health.check()?;
        tracing::warn!(
            file = %file.display(),
            "a journal file was removed or replaced; fsyncing the segments and starting a new journal"
        );
        self.drain_after(health, self.drains())
    }

    /// Logs a removed marker. Only the first is logged, because a cleanup command removes the markers of all logs at
    /// once.
    pub(crate) fn report_removed_marker(&self, marker: &Path) {
        if !self.has_reported_marker.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                file = %marker.display(),
                "a journal marker was removed; fsyncing its segment; remove only *.log.deleted to free a disk"
            );
        }
    }

    /// The number of drains that have begun.
    pub(crate) fn drains(&self) -> u64 {
        self.drains.load(Ordering::Acquire)
    }

    /// Fsyncs all logs that depend on the journal and removes its files, unless that has happened since the caller read
    /// [`Journal::drains`].
    pub(crate) fn drain_after(&self, health: &Arc<Health>, drains: u64) -> Result<(), StorageError> {
        let _freeing = self.freeing.lock();
        let mut guard = self.files.lock();
        let Some(files) = guard.as_mut().filter(|_| self.drains() == drains) else { return Ok(()) };
        self.drains.fetch_add(1, Ordering::AcqRel);
        files.is_draining = true;
        let logs = [files.spare.dependents(), files.current.dependents()].concat();
        let disk = files.disk.clone();
        // Avoid a deadlock: a log can wait for this lock while it holds the lock that its fsync needs.
        drop(guard);

        sync_dependents(&disk, health, logs)?;
        let mut guard = self.files.lock();
        let Some(files) = guard.as_mut() else { return Ok(()) };
        files.remove(health)?;
        files.is_draining = false;
        Ok(())
    }

    pub(crate) fn new_token(&self) -> u64 {
        self.next_token.fetch_add(1, Ordering::Relaxed)
    }

    /// Switches files once the current one is old. A journal without rounds shrinks, and is then removed.
    pub(crate) fn checkpoint(&self, health: &Arc<Health>) -> Result<(), StorageError> {
        let _freeing = self.freeing.lock();
        if !self.files.lock().as_ref().is_some_and(Files::is_old) {
            return Ok(());
        }
        self.free_spare(health)?;
        // Freeing cuts a file to the length that its last pass has used, so both are empty after some time without
        // rounds.
        if let Some(files) = self.files.lock().as_mut().filter(|files| !files.is_spare_in_use) {
            if files.current.is_empty() && files.spare.is_empty() {
                return files.remove(health);
            }
            files.rotate();
        }
        Ok(())
    }

    /// Fsyncs the logs that depend on the spare file, and frees it.
    /// The caller holds `freeing`. Rounds continue meanwhile, and do not touch a spare file that is in use.
    fn free_spare(&self, health: &Arc<Health>) -> Result<(), StorageError> {
        // The work is done on a clone, so that the lock is not held during the fsyncs.
        let in_use = |files: &Files| files.is_spare_in_use.then(|| (files.spare.clone(), files.disk.clone()));
        let Some((mut spare, disk)) = self.files.lock().as_ref().and_then(in_use) else { return Ok(()) };
        sync_dependents(&disk, health, spare.dependents())?;
        spare.free(health)?;
        if let Some(files) = self.files.lock().as_mut() {
            files.spare = spare;
            files.is_spare_in_use = false;
            files.publish_size(health);
        }
        Ok(())
    }
}

/// Returns the unsynced parts that a round copies, each with the index of its log.
fn parts_of_round(health: &Arc<Health>, logs: &[Arc<Log>]) -> Vec<(usize, Unsynced)> {
    let mut parts = Vec::with_capacity(logs.len());
    let mut bytes = 0;
    for (index, log) in logs.iter().enumerate() {
        // A log without a part needs an fsync of its own.
        let Some(part) = log.unsynced_part(health) else { continue };
        if part.length < LARGE_PART_BYTES || bytes + part.length <= MAX_FRAME_BYTES {
            bytes += part.length;
            parts.push((index, part));
        }
    }
    parts
}

/// Fsyncs each log up to its offset.
fn sync_dependents(disk: &Disk, health: &Arc<Health>, mut logs: Vec<(Arc<Log>, Offset)>) -> Result<(), StorageError> {
    // A log that has moved, was deleted or is fsynced far enough does not depend on the file.
    logs.retain(|(log, end)| log.is_in(health) && !log.is_deleted() && log.flushed_offset() < *end);
    // A simulated disk needs a repeatable order.
    let threads = if disk.is_memory() { 1 } else { (logs.len() / LOGS_PER_THREAD).min(MAX_FLUSH_THREADS) };
    for result in on_threads(threads, &logs, |(log, end)| log.sync_up_to(*end)) {
        match result {
            Ok(_) | Err(StorageError::Deleted { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl Files {
    fn is_old(&self) -> bool {
        let has_bytes = !self.current.is_empty() || !self.spare.is_empty();
        has_bytes && self.clock.monotonic().saturating_sub(self.started) >= MAX_PASS_AGE
    }

    fn publish_size(&self, health: &Health) {
        health.journal.bytes.store(self.current.length() + self.spare.length(), Ordering::Relaxed);
    }

    /// The path of a file that another program has removed, replaced or truncated.
    fn lost_file(&self) -> Option<PathBuf> {
        [&self.current, &self.spare]
            .into_iter()
            .find(|pass| pass.is_lost(&self.disk))
            .map(|pass| pass.path().to_owned())
    }

    /// Removes the files. No log may depend on them any more.
    fn remove(&mut self, health: &Health) -> Result<(), StorageError> {
        // The spare file is the older one, so it is removed first.
        let paths = [self.directory.join(names::JOURNAL_GUARD), self.spare.path().into(), self.current.path().into()];
        if paths.iter().any(|path| self.disk.exists(path)) {
            // An offline directory keeps its files, and a failed removal takes the directory offline.
            health.check()?;
            let removed = remove_durably(&self.disk, &self.directory, &paths);
            removed
                .map_err(|error| StorageError::io("remove", &paths[2], error))
                .inspect_err(|error| health.fail(error))?;
        }

        [self.current, self.spare] = names::JOURNALS.map(|name| Pass::new(self.directory.join(name)));
        self.is_spare_in_use = false;
        self.started = self.clock.monotonic();
        self.publish_size(health);
        Ok(())
    }

    fn withdraw(&mut self, health: &Health, partition: &TopicPartition, offset: Offset) -> Result<(), StorageError> {
        let tokens: BTreeSet<u64> =
            self.spare.tokens(partition, offset).chain(self.current.tokens(partition, offset)).collect();
        if tokens.is_empty() {
            return Ok(());
        }

        // The frame may exceed the file's limit: a truncation cannot wait for space, and each token is withdrawn once.
        // `write` applies `max_length` only to its padding.
        health.with_reserve_retry(StorageError::is_full, || {
            let mut frame = Frame::with_capacity(tokens.len(), 0);
            for token in tokens.iter() {
                frame.add_withdrawal(*token);
            }
            self.current.write(&self.disk, health, frame, self.max_length)
        })?;

        for token in tokens {
            self.spare.remove_segment(partition, token);
            self.current.remove_segment(partition, token);
        }
        self.publish_size(health);
        Ok(())
    }

    fn rotate(&mut self) {
        debug_assert!(!self.is_spare_in_use, "logs depend on the file that would be overwritten");
        debug_assert_eq!(self.spare.position(), 0, "the spare file was not freed");
        std::mem::swap(&mut self.current, &mut self.spare);
        self.is_spare_in_use = true;
        self.started = self.clock.monotonic();
    }

    /// Writes the unsynced parts of `logs` in as many frames as needed, and fsyncs each frame. It sets `is_durable`, by
    /// the index in `logs`, for each log that it covers. It stops without an error if both files are full, or if file
    /// descriptors are too scarce to open one.
    fn write_round(
        &mut self,
        health: &Arc<Health>,
        logs: &[Arc<Log>],
        is_durable: &mut [bool],
    ) -> Result<(), StorageError> {
        let parts = parts_of_round(health, logs);
        let mut rest = &parts[..];
        while !rest.is_empty() {
            let before = rest;
            let (frame, included) = self.fill_frame(logs, &mut rest);
            // `fill_frame` has skipped all these parts, as too large or unreadable, and has advanced `rest` past them.
            if included.is_empty() {
                continue;
            }

            if self.current.position() + frame.size() > self.max_length {
                if self.is_spare_in_use {
                    return Ok(());
                }
                // Each file has its own entries that map tokens to segments, so the frame is built again for the other
                // file. It then fits, because that file is empty and `fill_frame` keeps a frame within `max_length`.
                self.rotate();
                rest = before;
                continue;
            }
            // The last file descriptors are kept for more essential files, such as the logs of coordinators.
            if !self.current.is_open() && self.disk.descriptors() >= Descriptors::Scarce {
                return Ok(());
            }

            // A frame can be valid on disk although its write has failed. So its segments are registered first, which
            // lets a later withdrawal find their tokens in either case.
            for (index, part) in &included {
                if !self.current.has_segment_entry(part.token) {
                    self.current.add_segment(logs[*index].partition(), part);
                }
            }
            let start = self.clock.monotonic();
            self.current.write(&self.disk, health, frame, self.max_length)?;
            debug_assert!(self.current.position() <= self.max_length, "a round exceeds the journal's limit");
            health.record_sync_duration(self.clock.monotonic().saturating_sub(start));
            health.journal.fsyncs.fetch_add(1, Ordering::Relaxed);

            for (index, part) in included {
                // The file must not be freed until this log is fsynced up to the end of the part.
                self.current.add_dependent(&logs[*index], part);
                // This is false if the log has left the journal meanwhile, as at a roll. It then needs its own fsync.
                is_durable[*index] = logs[*index].record_journaled(part);
            }
        }
        Ok(())
    }

    /// Takes at least one part from `parts`. Returns the frame for the current file, and the parts in it.
    fn fill_frame<'p>(
        &self,
        logs: &[Arc<Log>],
        parts: &mut &'p [(usize, Unsynced)],
    ) -> (Frame, Vec<&'p (usize, Unsynced)>) {
        let mut frame = Frame::with_capacity(parts.len(), parts.iter().map(|(_, part)| part.length).sum());
        let mut included = Vec::with_capacity(parts.len());
        while let Some((next @ (index, part), rest)) = parts.split_first() {
            // A file names each segment once, before its first batches.
            let name = (!self.current.has_segment_entry(part.token)).then(|| logs[*index].segment_name(part));
            let length = part.length + name.as_ref().map_or(0, SegmentName::entry_size);
            let fits = frame.fits(length, self.max_length as usize);
            if !fits && !included.is_empty() {
                break;
            }
            *parts = rest;
            // The part is too large even for an empty frame, so its log is fsynced directly.
            if !fits {
                continue;
            }

            if let Some(name) = &name {
                frame.add_segment(part.token, name);
            }
            // `after` is the batch that the part continues, and its location is where that batch ends.
            let location = (part.token, part.after.location.position, part.length);
            // A part that cannot be read is left out, and its log is fsynced directly.
            if frame.add_batches(location, part.after.batch, |bytes| part.read(bytes)).is_ok() {
                included.push(next);
            }
        }
        (frame, included)
    }
}

/// Removes the guard (see [`Files`]) and then the files, in the given order.
fn remove_durably(disk: &Disk, directory: &Path, [guard, files @ ..]: &[PathBuf; 3]) -> io::Result<()> {
    if disk.exists(guard) {
        disk.remove_dir_all(guard)?;
    }
    for file in files.iter().filter(|file| disk.exists(file)) {
        disk.remove_file(file)?;
    }
    disk.sync_dir(directory)
}
