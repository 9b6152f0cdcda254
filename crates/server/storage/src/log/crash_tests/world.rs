//! Two log directories on a simulated disk, and the model of the one log in them.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use batch::{BatchBuilder, Batches, EndTransactionMarker, ValidatedBatch};
use bytes::Bytes;
use runtime::{Clock, Disk, SimulatedDisk};
use types::{Offset, Uuid};

use super::super::tests::{CLUSTER, EPOCH, from_producer, plain, trusted};
use super::super::{Append, Isolation, Log, Move, MoveControl, MoveProgress, Origin};
use super::model::{Model, partition, summarize, view};
use super::script::{Step, script};
use crate::error::{DirectoryError, StorageError};
use crate::options::LogOptions;
use crate::producers::ActiveProducer;
use crate::{JournalFlush, LoadedLogs, LogDirectory, epochs::EpochStart, resolve_duplicates, sync_through_journal};

const ROOTS: [&str; 2] = ["/logs", "/others"];

pub(super) struct World {
    pub simulated: SimulatedDisk,
    disk: Disk,
    clock: Clock,
    options: Arc<LogOptions>,
    directories: Vec<Arc<LogDirectory>>,
    /// The index of the directory that contains the log.
    at: usize,
    log: Option<Arc<Log>>,
    pub model: Model,
    /// The number of times that the topic has been created.
    topics: u8,
}

impl Drop for World {
    /// Prints the last disk operations if the test fails.
    fn drop(&mut self) {
        if std::thread::panicking() {
            let trace = self.simulated.trace();
            eprintln!("{}", trace[trace.len().saturating_sub(80)..].join("\n"));
        }
    }
}

/// The state of the log after startup.
#[derive(PartialEq)]
pub(super) struct Found {
    start: Offset,
    end: Offset,
    batches: Vec<Bytes>,
    producers: Vec<ActiveProducer>,
    epochs: Vec<EpochStart>,
    aborted: Vec<(Offset, Offset)>,
}

impl fmt::Debug for Found {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Found { start, end, producers, epochs, aborted, .. } = self;
        let batches = summarize(&self.batches);
        write!(formatter, "{start} to {end}: {batches:?} {producers:?} {epochs:?} {aborted:?}")
    }
}

/// An interrupted move can leave the source without its topic id and segments. A broker removes that log when it opens
/// the replica, because the other one has the id.
fn remove_empty_namesake(loaded: &mut [(Arc<LogDirectory>, LoadedLogs)]) -> Result<(), StorageError> {
    if loaded.iter().any(|(_, found)| found.logs.is_empty()) {
        return Ok(());
    }
    for (directory, found) in loaded {
        let Some(log) = found.logs.pop_if(|log| log.topic_id().is_zero()) else { continue };
        assert_eq!(log.segment_count(), 0, "a segment has survived without its topic id");
        log.delete()?.map_or(Ok(()), |removal| removal.run())?;
        directory.remove_checkpoints(&[partition()])?;
    }
    Ok(())
}

fn startup_error(error: &StorageError) -> DirectoryError {
    let source = Arc::new(std::io::Error::other(error.to_string()));
    DirectoryError::Io { operation: "load", path: ROOTS[0].into(), source }
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let simulated = SimulatedDisk::new(seed);
        let disk = simulated.disk();
        for root in ROOTS {
            disk.create_dir_all(Path::new(root)).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            LogDirectory::format(&disk, Path::new(root), CLUSTER, 1).unwrap();
        }
        let options = LogOptions {
            segment_bytes: 2500,
            padding_writes_per_second: seed.is_multiple_of(2).then_some(2),
            index_interval_bytes: 200,
            transaction_verification: false,
            retention_ms: -1,
            ..LogOptions::default()
        };
        let clock = Clock::manual(1_000_000);
        let mut world = World {
            simulated,
            disk,
            clock,
            options: Arc::new(options),
            directories: Vec::new(),
            at: 0,
            log: None,
            model: Model::default(),
            topics: 1,
        };
        world.start().unwrap();
        world
    }

    pub(super) fn log(&self) -> &Arc<Log> {
        self.log.as_ref().unwrap()
    }

    /// The directory that contains the log.
    pub(super) fn directory(&self) -> &LogDirectory {
        &self.directories[self.at]
    }

    /// Returns false after a failed startup.
    pub(super) fn is_running(&self) -> bool {
        !self.directories.is_empty()
    }

    /// Returns true if any directory has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.directories.iter().any(|directory| directory.failure().is_some())
    }

    /// Starts the process, with recovery after an unclean shutdown.
    pub(super) fn start(&mut self) -> Result<(), DirectoryError> {
        self.log = None;
        self.directories.clear();
        let options = self.options.clone();
        let mut loaded = Vec::new();
        for root in ROOTS {
            let directory = LogDirectory::open(&self.disk, Path::new(root), CLUSTER, 1, self.clock.clone())?;
            let found = directory.load(&|_| options.clone(), 1)?;
            assert!(directory.corrupt_journals().is_empty(), "a torn journal was reported as corrupt");
            let is_unplaced = |stray: &crate::Stray| stray.truncation == Some(crate::Truncation::Unapplied);
            assert!(
                !directory.strays().is_ok_and(|it| it.iter().any(is_unplaced)),
                "a journal entry matches no segment"
            );
            if let Some(failed) = found.failed.first() {
                // Only a disk failure can cause this, because a power cut never corrupts durable records.
                assert!(directory.failure().is_some(), "the log is offline: {}", failed.error);
                return Err(startup_error(&failed.error));
            }
            // Small enough that a few rounds fill a journal file.
            directory.enable_journal(4096);
            loaded.push((Arc::new(directory), found));
        }
        resolve_duplicates(&mut loaded).map_err(|error| startup_error(&error))?;
        remove_empty_namesake(&mut loaded).map_err(|error| startup_error(&error))?;
        for (directory, _) in &loaded {
            // A broker does this in the background.
            let leftovers = directory.leftovers()?;
            leftovers.removal.map_or(Ok(()), |removal| removal.run()).map_err(|error| startup_error(&error))?;
        }
        let found = loaded.iter_mut().enumerate().find_map(|(at, (_, found))| Some((at, found.logs.pop()?)));
        let found = found.map(|(at, log)| {
            self.at = at;
            log
        });
        self.directories = loaded.into_iter().map(|(directory, _)| directory).collect();
        // Create the log again if its directory never became durable, or if the topic was recreated.
        let id = Uuid::from_bytes([self.topics; 16]);
        self.log = match found {
            Some(log) if log.topic_id() == id => Some(log),
            Some(log) => {
                assert!(log.topic_id().is_zero(), "a deleted log has reappeared");
                assert_eq!(log.segment_count(), 0, "a segment has survived without its topic id");
                self.directories[self.at].restore_topic_id(&log, id).map_err(|error| startup_error(&error))?;
                Some(log)
            }
            None => None,
        };
        let directory = &self.directories[self.at];
        self.log.get_or_insert_with(|| directory.create_log(partition(), id, options));
        Ok(())
    }

    /// Moves the log to the other directory, and runs other steps during the copy.
    fn relocate(&mut self, seed: u64, concurrent_steps: usize) -> Result<(), StorageError> {
        let from = self.at;
        let target = 1 - self.at;
        let directories = self.directories.clone();
        let log = self.log().clone();
        let mut steps = script(seed, concurrent_steps);
        steps.retain(|step| !matches!(step, Step::Move { .. } | Step::Restart | Step::Delete));
        let steps = RefCell::new(steps.into_iter());
        let world = RefCell::new(&mut *self);
        let failed = Cell::new(None);
        let throttle = |_| {
            let step = steps.borrow_mut().next();
            let mut world = world.borrow_mut();
            let done = step.map_or(Ok(()), |step| match world.step(step) {
                // Space is free again, so retry.
                Err(StorageError::DiskFull { .. }) if !world.has_failed() => world.step(step),
                done => done,
            });
            match done {
                Ok(()) => MoveControl::Continue,
                Err(error) => {
                    failed.set(Some(error));
                    MoveControl::Stop
                }
            }
        };
        let on_moved = || world.borrow_mut().at = target;
        let progress = MoveProgress::default();
        let how = Move { chunk_bytes: 400, final_round_bytes: 200, ..Move::new(&progress, &throttle, &on_moved) };
        let moved = directories[target].move_log(&log, &directories[from], how);
        if let Some(error) = failed.take() {
            return Err(error);
        }
        match moved? {
            // Both copies still exist, and after the power cut the older one may be the longer one.
            Ok(_) if !self.simulated.is_powered() => Ok(()),
            Ok(removal) => {
                assert_eq!(self.at, target);
                self.model.synced(self.model.end);
                self.starts_are_durable();
                // A broker logs a failed removal and continues.
                let _ = removal.map(crate::Removal::run);
                Ok(())
            }
            Err(control) => panic!("unexpected {control:?}"),
        }
    }

    fn stored_bytes(&self, batch: &ValidatedBatch, offset: Offset) -> Bytes {
        let mut bytes = batch.to_bytes().to_vec();
        batch::set_base_offset(&mut bytes, offset);
        batch::set_leader_epoch(&mut bytes, self.model.epoch);
        bytes.into()
    }

    fn append(&mut self, batches: &[ValidatedBatch], origin: Origin) -> Result<(), StorageError> {
        let mut end = self.model.end;
        let mut attempted = Vec::new();
        for batch in batches {
            attempted.push(self.stored_bytes(batch, end));
            end += i64::from(batch.header().count());
        }
        attempted.iter().for_each(|batch| self.model.attempt(batch));
        let log = self.log().clone();
        let queued: Vec<_> = batches
            .iter()
            .map(|batch| Append { batch: batch.clone(), leader_epoch: self.model.epoch, origin, guard: None })
            .map(|append| log.queue(&append))
            .collect();
        log.write_queued();
        let mut failure = Ok(());
        // A failed write frees its offsets, and batches queued after it may have taken them.
        for (queued, batch) in queued.into_iter().zip(batches) {
            match queued.and_then(super::super::Queued::written) {
                Ok(info) => {
                    assert_eq!((info.base_offset, info.duplicate), (self.model.end, false));
                    self.model.appended(self.stored_bytes(batch, info.base_offset));
                }
                Err(error) => failure = Err(error),
            }
        }
        if self.directory().failure().is_none() {
            assert_eq!(log.log_end_offset(), self.model.end, "a failed write must not move the log end");
        }
        failure
    }

    /// Runs one step. After an error, the model allows any partial effect of the step.
    pub(super) fn step(&mut self, step: Step) -> Result<(), StorageError> {
        match step {
            Step::Append { count, bytes } => self.append(&[plain(count, bytes, 1000)], Origin::Client),
            Step::Queue { batches } => {
                let batches: Vec<_> = (0..batches).map(|index| plain(1 + index, 150 * index, 1000)).collect();
                self.append(&batches, Origin::Client)
            }
            Step::Idempotent { producer } => {
                let batch = from_producer(producer, 0, self.model.sequence(producer), 2, false);
                self.append(&[batch], Origin::Client)
            }
            Step::Transactional { producer } => {
                let batch = from_producer(producer, 0, self.model.sequence(producer), 2, true);
                self.append(&[batch], Origin::Client)
            }
            Step::EndTransaction { producer, committed } => {
                let marker = EndTransactionMarker { committed, coordinator_epoch: 0 };
                let batch = trusted(BatchBuilder::end_transaction(producer, 0, 2000, marker));
                self.append(&[batch], Origin::Coordinator { transaction_version: 1 })
            }
            Step::Sync => self.log().sync().map(|offset| self.model.synced(offset)),
            Step::Journal { runs_flush } => {
                let round = sync_through_journal(std::slice::from_ref(self.log()));
                if round.is_durable == [false] {
                    self.log().sync()?;
                }
                self.model.synced(self.log().synced_offset());
                assert!(self.model.durable >= self.model.end || self.log().segment_count() == 0);
                round.flush.filter(|_| runs_flush).map_or(Ok(()), JournalFlush::run)
            }
            Step::Wait => {
                self.clock.advance(Duration::from_secs(60));
                Ok(())
            }
            Step::Checkpoint => {
                self.checkpoint_starts();
                // Logs this small would get full checkpoints only after a roll.
                if self.model.end % 3 == 0 {
                    self.log().checkpoint()?;
                }
                self.directory().checkpoint(&[self.log().clone()])?;
                self.model.synced(self.model.end);
                self.starts_are_durable();
                Ok(())
            }
            Step::Roll => self.log().roll(),
            Step::Move { seed, concurrent_steps } => self.relocate(seed, concurrent_steps),
            _ => self.remove(step),
        }
    }

    /// Runs the steps that remove data.
    fn remove(&mut self, step: Step) -> Result<(), StorageError> {
        let log = self.log().clone();
        let start = log.log_start_offset();
        let end = self.model.end;
        let part = |of: u8| start + (end - start) * i64::from(of) / 255;
        match step {
            Step::DeleteRecords(of) => {
                log.advance_high_watermark(end);
                self.model.max_start = self.model.max_start.max(part(of));
                log.delete_records_before(part(of))?;
                self.directory().write_log_starts(&[log])?;
                self.starts_are_durable();
            }
            Step::Retain { bytes, committed } => {
                log.advance_high_watermark(part(committed));
                let committed = log.high_watermark();
                self.model.max_start = self.model.max_start.max(committed);
                log.update_options(Arc::new(LogOptions { retention_bytes: bytes, ..LogOptions::clone(&self.options) }));
                let retained = log.retain(0);
                log.update_options(self.options.clone());
                let start = log.log_start_offset();
                assert!(start <= committed, "the log begins at {start}, and is committed up to {committed}");
                if let Some(removal) = retained? {
                    // A broker logs a failed removal and continues.
                    let _ = removal.run();
                }
            }
            Step::Truncate(of) => {
                // Truncation removes whole batches.
                let contains_offset =
                    |batch: &Bytes| (view(batch).base_offset()..view(batch).next_offset()).contains(&part(of));
                let first = self
                    .model
                    .batches
                    .iter()
                    .find(|batch| contains_offset(batch))
                    .map(|batch| view(batch).base_offset());
                self.model.lower(first.unwrap_or(part(of)));
                let truncated = log.truncate_to(part(of));
                // A truncation follows a leader change, which increases the epoch.
                self.model.epoch += 1;
                let truncated = truncated?;
                self.model.lower(truncated.log_end);
                self.model.truncated(truncated.log_end);
                self.directory().lower_recovery_points(std::slice::from_ref(&log))?;
                self.directory().write_log_starts(&[log])?;
                self.starts_are_durable();
            }
            Step::TruncateFully { ahead } => {
                self.model.lower(0);
                self.model.max_start = end + ahead;
                self.model.epoch += 1;
                log.truncate_fully_and_start_at(end + ahead)?;
                self.model.restarted(end + ahead);
                self.directory().lower_recovery_points(std::slice::from_ref(&log))?;
                self.directory().write_log_starts(&[log])?;
                self.starts_are_durable();
                self.model.durable = end + ahead;
            }
            Step::Restart => {
                self.checkpoint_starts();
                for (at, directory) in self.directories.iter().enumerate() {
                    let logs = if at == self.at { std::slice::from_ref(&log) } else { &[] };
                    directory.close(logs, EPOCH, 1)?;
                }
                self.model.synced(end);
                self.starts_are_durable();
                self.start().map_err(|error| StorageError::Offline { reason: error.to_string().into() })?;
            }
            Step::Delete => {
                // Once the deletion starts, no record needs to survive.
                let epoch = self.model.epoch;
                self.model.lower(0);
                self.model.durable = 0;
                self.model.min_start = 0;
                if let Some(removal) = log.delete()? {
                    let _ = removal.run();
                }
                self.directory().remove_checkpoints(&[partition()])?;
                self.topics += 1;
                self.model = Model { epoch, ..Model::default() };
                let id = Uuid::from_bytes([self.topics; 16]);
                self.log = Some(self.directory().create_log(partition(), id, self.options.clone()));
            }
            _ => unreachable!("done by the caller"),
        }
        Ok(())
    }

    fn checkpoint_starts(&mut self) {
        self.model.max_start = self.model.max_start.max(self.log().log_start_offset());
    }

    fn starts_are_durable(&mut self) {
        self.model.min_start = self.log().log_start_offset();
    }

    pub(super) fn found(&self) -> Found {
        let log = self.log();
        log.advance_high_watermark(i64::MAX);
        let start = log.log_start_offset();
        let end = log.log_end_offset();
        let state = log.state.load();
        let mut batches = Vec::new();
        for (index, segment) in state.segments.iter().enumerate() {
            let mut content = vec![0; state.size_of(index) as usize];
            segment.file().unwrap().read_exact_at(&mut content, 0).unwrap();
            let content = Bytes::from(content);
            batches.extend(Batches::new(&content).map(|batch| content.slice_ref(batch.unwrap().bytes())));
        }
        let aborted = state.segments.iter().flat_map(|segment| segment.aborted().unwrap().to_vec());
        Found {
            start,
            end,
            batches,
            producers: log.active_producers().unwrap(),
            epochs: log.epoch_starts().unwrap(),
            aborted: aborted.map(|one| (one.first_offset, one.last_offset)).collect(),
        }
    }

    /// Checks the recovered state against the model, and then updates the model to match.
    pub(super) fn adopt(&mut self, found: &Found) {
        let state = self.log().state.load();
        let segments: Vec<_> = state.segments.iter().map(|segment| segment.base_offset).collect();
        let model = &mut self.model;
        let Found { start, end, batches, .. } = found;
        assert!(
            (model.min_start..=model.max_start.max(model.min_start)).contains(start),
            "log start {start}: {model:?}"
        );
        assert!(*end >= model.durable, "the log ends at {end}, {} was durable", model.durable);
        let known = |batch: &Bytes| model.batches.contains(batch) || model.ghosts.contains(batch);
        let mut end_of_last = None;
        let mut epoch = 0;
        for batch in batches {
            assert!(known(batch), "a batch that was never written: {:?}", view(batch).header());
            let batch = view(batch);
            // Unflushed segments survive or are lost independently. Gaps are allowed only below the log start offset.
            let next = end_of_last.unwrap_or(batch.base_offset().min(*start));
            let gap = batch.base_offset() > next && segments.contains(&batch.base_offset());
            let is_deleted = batch.base_offset() <= *start;
            assert!(batch.base_offset() == next || (gap && is_deleted), "a gap before {}", batch.base_offset());
            assert!(batch.leader_epoch() >= epoch, "epoch {} after {epoch}", batch.leader_epoch());
            end_of_last = Some(batch.next_offset());
            epoch = batch.leader_epoch();
        }
        let last = end_of_last.unwrap_or(*end).max(*start);
        assert_eq!(last, *end, "the log ends after its last record");
        for batch in &model.batches {
            let first = view(batch).base_offset();
            let last = view(batch).last_offset();
            assert!(
                last < *start || last >= model.durable || batches.contains(batch),
                "{first} to {last} was durable: {model:?} {found:?}"
            );
        }
        // Batches before the log start offset affect only the producer state.
        let first = batches.first().map_or(*start, |batch| view(batch).base_offset().min(*start));
        if segments.first().is_none_or(|&first| first > model.end) {
            // The log was fully truncated.
            model.batches.clear();
        }
        if batches.first().is_some_and(|first| !model.batches.contains(first) && model.former.contains(first)) {
            model.batches = std::mem::take(&mut model.former);
        }
        model.batches.retain(|batch| view(batch).last_offset() < first);
        model.deleted_unsynced =
            model.batches.partition_point(|batch| view(batch).last_offset() < model.durable)..model.batches.len();
        model.batches.extend(batches.iter().cloned());
        // Everything that recovery found is on disk.
        model.end = *end;
        model.durable = *end;
        model.min_start = *start;
        model.max_start = model.max_start.max(*start);
        model.epoch += 1;
    }

    /// Checks that the producers, transactions, epochs and reads agree with the batches.
    pub(super) fn check_derived(&mut self, found: &Found) {
        // The producer state of batches that were deleted before an fsync may be lost.
        while self.model.producers().0 != found.producers
            && let Some(last) = self.model.deleted_unsynced.next_back()
        {
            self.model.batches.remove(last);
        }
        let (producers, aborted, open) = self.model.producers();
        assert_eq!(found.producers, producers);
        let first = found.batches.first().map_or(found.end, |batch| view(batch).base_offset());
        let from_here = |transactions: &[(Offset, Offset)]| -> Vec<_> {
            transactions.iter().copied().filter(|&(_, last)| last >= first).collect()
        };
        assert_eq!(from_here(&found.aborted), from_here(&aborted));
        let stable = self.log().last_stable_offset();
        assert!(open.is_none_or(|open| open < found.start || stable == open), "{open:?} {stable}");
        for batch in found.batches.iter().map(view).filter(|batch| batch.last_offset() >= found.start) {
            let from = batch.last_offset();
            assert_eq!(self.log().epoch_of(from).unwrap(), Some(batch.leader_epoch()), "{found:?}");
            let read = self.log().read(from, 1, true, Isolation::LogEnd).unwrap().slice.unwrap().read().unwrap();
            assert_eq!(Batches::new(&read).next().unwrap().unwrap().base_offset(), batch.base_offset());
        }
    }
}
