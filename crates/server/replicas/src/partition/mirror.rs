//! The writes to a mirrored partition: the source's batches, the markers that end the copy, and the truncation of a
//! failback. Each checks the topic's state and the role under the write gate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering};

use batch::{BatchBuilder, EndTransactionMarker, Header, ValidatedBatch};
use bytes::Bytes;
use metadata::image::mirror::{MirroredTopic, TopicState, key};
use parking_lot::Mutex;
use storage::{Append, LogDirectory, LogOptions, Origin, RESET_PRODUCER_ID, StorageError, Truncation};
use types::{LeaderEpoch, NO_NODE, Offset};

use super::{AppendError, Partition, Precedence, Unacknowledged};

/// A replica's part in a mirror.
#[derive(Debug, Default)]
pub(super) struct Mirroring {
    /// Spares the appends to other topics the lock.
    is_read_only: AtomicBool,
    topic: Mutex<Option<MirroredTopic>>,
    /// The state after the switch, and whether this leader has failed to append the final markers.
    stopped: Mutex<Option<MirroredTopic>>,
    is_unsealed: AtomicBool,
    /// The source's cleanup configs were read after the records before this offset were copied.
    compactable_end: AtomicI64,
    /// The source's retention limits, and its log start offset, before which they apply.
    retention: Mutex<Option<Arc<LogOptions>>>,
    source_start: AtomicI64,
    /// This process has saved and truncated all that the current failback requires.
    is_rewound: AtomicBool,
    /// The leader epoch in which this replica last appended the source's batches, and the offset after them.
    epoch: AtomicI32,
    end: AtomicI64,
}

/// Whole batches of the source that continue the copy.
pub struct SourceBatches {
    pub records: Bytes,
    /// The log end offsets before and after the append.
    pub from: Offset,
    pub to: Offset,
    /// An empty log first moves to this offset.
    pub restart_at: Option<Offset>,
    pub log_start: Offset,
}

impl Partition {
    /// Makes the replica a read-only copy, or writable with `None` or a stopped topic.
    pub fn set_mirrored(&self, mut topic: Option<MirroredTopic>) {
        *self.mirroring.stopped.lock() = topic.take_if(|it| it.state() == TopicState::Stopped);
        if *self.mirroring.topic.lock() != topic {
            let gate = self.write_gate.lock();
            self.mirroring.is_read_only.store(topic.is_some(), Ordering::Relaxed);
            *self.mirroring.topic.lock() = topic;
            if self.mirrored_in(TopicState::Mirroring).is_none() {
                self.set_compactable_end(0);
                self.set_source_start(0);
            }
            if self.mirrored_in(TopicState::Rewinding).is_none() {
                self.mirroring.is_rewound.store(false, Ordering::Release);
            }
            let has_grown = self.is_leader() && self.seal_if_missed(self.leader_epoch());
            drop(gate);
            if has_grown {
                self.log_has_grown(&Precedence::default());
            }
        }
    }

    /// Compaction must not read beyond this offset, because the source may have stopped compacting the later records.
    pub fn compactable_end(&self) -> Offset {
        match self.mirroring.is_read_only.load(Ordering::Relaxed) {
            true => self.mirroring.compactable_end.load(Ordering::Acquire),
            false if self.mirroring.stopped.lock().as_ref().is_some_and(MirroredTopic::is_cleanup_suspended) => 0,
            false => Offset::MAX,
        }
    }

    pub fn set_compactable_end(&self, end: Offset) {
        self.mirroring.compactable_end.store(end, Ordering::Release);
    }

    pub fn set_copied_retention(&self, limits: Option<Arc<LogOptions>>) {
        *self.mirroring.retention.lock() = limits;
    }

    pub fn set_source_start(&self, offset: Offset) {
        self.mirroring.source_start.store(offset, Ordering::Release);
    }

    /// The copied retention limits, and the offset up to which they may delete. The source still has the later records.
    pub fn copied_retention(&self) -> Option<(Arc<LogOptions>, Offset)> {
        let (limits, end) =
            (self.mirroring.retention.lock().clone()?, self.mirroring.source_start.load(Ordering::Acquire));
        (end > self.log_start() && self.mirrored_in(TopicState::Mirroring).is_some()).then_some((limits, end))
    }

    /// Applies the copied retention limits to a leader's local log.
    pub fn expire_mirrored(&self) -> Result<(), StorageError> {
        let Some((limits, end)) = self.copied_retention().filter(|_| self.is_leader()) else { return Ok(()) };
        tasks::block_in_place(|| {
            let Some(expired) = self.log.expired_end(&limits, self.context.clock.now_ms())? else { return Ok(()) };
            self.log.delete_records_before(expired.min(end)).map(|_| self.announce_log_start())
        })
    }

    /// A replica that missed the switch can win an unclean election. It then appends the final markers before any other
    /// batch. The caller holds the write gate. Returns true if the log may have grown.
    pub(super) fn seal_if_missed(&self, epoch: LeaderEpoch) -> bool {
        let topic = self.mirroring.stopped.lock().clone();
        let lacks = topic.map_or(Ok(false), |topic| self.lacks_final_markers(&topic));
        let sealed =
            lacks.and_then(|lacks| if lacks { self.append_final_markers(epoch).map(|()| true) } else { Ok(false) });
        self.mirroring.is_unsealed.store(sealed.is_err(), Ordering::Relaxed);
        sealed.unwrap_or_else(|error| {
            tracing::error!(partition = %self, %error,
                "cannot append the final markers of a mirror, so writes are rejected; restart the broker to try again");
            true
        })
    }

    fn lacks_final_markers(&self, topic: &MirroredTopic) -> Result<bool, AppendError> {
        let (first_local, end) = (topic.first_local_epoch(), self.log_end());
        if end == 0 || self.log.latest_epoch().is_some_and(|latest| latest < first_local) {
            return Ok(end > 0);
        }
        let own = |key| topic.offsets(key).get(self.number() as usize).copied().unwrap_or(0);
        if end > own(key::COMMON_ENDS) + own(key::ABORTED) {
            return Ok(false);
        }
        // The log may end among the abort markers.
        let local = self.log.epoch_starts()?.into_iter().find(|start| start.epoch >= first_local);
        let is_abort = |it: Header| it.is_control() && it.producer_id() != RESET_PRODUCER_ID;
        Ok((local.map_or(end, |it| it.start_offset)..end).all(|at| self.header_before(at + 1).is_some_and(is_abort)))
    }

    /// Does the source cluster still supply this partition's records?
    pub(super) fn is_mirroring(&self) -> bool {
        self.mirrored_in(TopicState::Mirroring).is_some()
    }

    pub(super) fn is_mirrored(&self) -> bool {
        self.mirroring.is_read_only.load(Ordering::Relaxed)
    }

    fn mirrored_in(&self, state: TopicState) -> Option<MirroredTopic> {
        self.mirroring.topic.lock().clone().filter(|topic| topic.state() == state)
    }

    /// Rejects the appends of producers and coordinators to a mirrored topic.
    #[inline]
    pub(super) fn check_not_mirrored(&self, is_marker: bool) -> Result<(), AppendError> {
        if !self.mirroring.is_read_only.load(Ordering::Relaxed) {
            return if self.mirroring.is_unsealed.load(Ordering::Relaxed) {
                Err(AppendError::NotLeader)
            } else {
                Ok(())
            };
        }
        let topic =
            self.mirroring.topic.lock().clone().filter(|topic| !(is_marker && self.has_local_transaction(topic)));
        topic.map_or(Ok(()), |topic| Err(AppendError::Mirrored(topic.mirror().into())))
    }

    /// A transaction that wrote while the existing topic joined a mirror must end as its coordinator decides.
    fn has_local_transaction(&self, topic: &MirroredTopic) -> bool {
        let common_end = || topic.offsets(key::COMMON_ENDS).get(self.number() as usize).copied().unwrap_or(0);
        topic.text(key::REMOVES) == "nothing"
            && self.producers().iter().any(|it| it.transaction_start >= Some(common_end()))
    }

    /// Where the records of this leader epoch start. Mirrored batches keep the source's lower epochs, so they come
    /// before that offset, although they were appended after `elected_at`.
    pub fn start_of_own_records(&self, epoch: LeaderEpoch, elected_at: Offset) -> Offset {
        if self.mirroring.epoch.load(Ordering::Acquire) != epoch {
            return elected_at;
        }
        self.mirroring.end.load(Ordering::Acquire).min(self.log_end()).max(elected_at)
    }

    /// The header of the last batch, if it is on this disk.
    pub fn last_header(&self) -> Option<Header> {
        self.header_before(self.log_end())
    }

    fn header_before(&self, end: Offset) -> Option<Header> {
        let end = Some(end).filter(|end| *end > self.log_start() && self.log.size() > 0)?;
        let bytes = self.read_own(end - 1, 1).ok()??.read().ok()?;
        Header::parse_stored(&bytes).ok().filter(|header| header.next_offset() == end)
    }

    /// Appends the source's batches unchanged, if this broker leads in this epoch.
    pub fn append_mirrored(
        &self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        batches: &SourceBatches,
    ) -> Result<(), AppendError> {
        let appended = self.with_patience(|| {
            let _gate = self.lock_write_gate();
            let is_current = self.check_leader(epoch).is_ok() && self.log_end() == batches.from;
            if !is_current || self.mirrored_in(TopicState::Mirroring).is_none() {
                return Err(AppendError::NotLeader);
            }
            // Before the append, because a follower can fetch the batches at once.
            self.mirroring.end.store(batches.to, Ordering::Release);
            self.mirroring.epoch.store(epoch, Ordering::Release);
            let written = self.write_mirrored(epoch, directory, batches);
            self.mirroring.end.store(self.log_end(), Ordering::Release);
            Ok(written?)
        });
        self.log_has_grown(&Precedence::default());
        appended
    }

    fn write_mirrored(
        &self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        batches: &SourceBatches,
    ) -> Result<(), StorageError> {
        if let Some(offset) = batches.restart_at.filter(|_| self.log.size() == 0) {
            tasks::block_in_place(|| self.restart_log(directory, offset))?;
        }
        self.checkpoint_truncation()?;
        self.log.delete_records_before(batches.log_start.clamp(0, self.high_watermark()))?;
        if !batches.records.is_empty() {
            self.check_free_space(directory)?;
            self.log.append_as_follower(&batches.records, epoch)?;
        }
        Ok(())
    }

    /// Ends the copy: aborts the open transactions, and appends the marker at which every replica forgets the source's
    /// producers. A repetition adds nothing. Returns the offset after the last mirrored record, and what must be committed.
    pub fn seal_mirrored(&self) -> Result<(Offset, Unacknowledged), AppendError> {
        let gate = self.write_gate.lock();
        let (term, epoch) = self.term_to_append(None, true)?;
        let topic = self.mirrored_in(TopicState::Stopping).filter(|topic| !self.has_local_transaction(topic));
        let first_local = topic.ok_or(AppendError::NotLeader)?.first_local_epoch();
        let local = self.log.epoch_starts()?.into_iter().find(|start| start.epoch >= first_local);
        let common_end = local.map_or(self.log_end(), |start| start.start_offset);
        let is_sealed = local.is_some() && self.last_header().is_some_and(|it| it.producer_id() == RESET_PRODUCER_ID);
        let written = if is_sealed || self.log_end() == 0 { Ok(()) } else { self.append_final_markers(epoch) };
        let end = self.log_end();
        drop(gate);
        self.log_has_grown(&Precedence::default());
        let needs_disk = self.awaits_disk(true, self.context.clock.now_ms());
        written.map(|()| (common_end, Unacknowledged { term, end, needs_isr: true, needs_disk }))
    }

    fn append_final_markers(&self, leader_epoch: LeaderEpoch) -> Result<(), AppendError> {
        self.checkpoint_truncation()?;
        let open = self.log.active_producers()?.into_iter().filter(|it| it.transaction_start.is_some());
        let producers = open.map(|it| (it.producer_id, it.epoch, it.coordinator_epoch.max(0)));
        for (id, epoch, coordinator_epoch) in producers.chain([(RESET_PRODUCER_ID, 0, 0)]) {
            let marker = EndTransactionMarker { committed: false, coordinator_epoch };
            let bytes = BatchBuilder::end_transaction(id, epoch, self.context.clock.now_ms(), marker).build()?;
            let batch = ValidatedBatch::trusted(&bytes)?;
            self.log.append(Append { batch, leader_epoch, origin: Origin::Replication, guard: None })?;
        }
        Ok(())
    }

    /// For a failback that truncates: where the common records end, and where the log must end.
    fn rewind_offsets(&self) -> Option<(Offset, Offset)> {
        let topic = self.mirrored_in(TopicState::Rewinding)?;
        let common_end =
            topic.offsets(key::COMMON_ENDS).get(self.number() as usize).copied().filter(|end| *end >= 0)?;
        match topic.text(key::REMOVES) {
            "tail" => Some((common_end, common_end)),
            "all" => Some((common_end, 0)),
            _ => None,
        }
    }

    /// A log that is short enough may still have a split transaction to save.
    pub fn awaits_rewind(&self) -> bool {
        !self.mirroring.is_rewound.load(Ordering::Acquire) && self.rewind_offsets().is_some()
    }

    /// For a failback, truncates the records that the new source does not have. Every replica does that by itself,
    /// before it takes its role in the new leader epoch.
    pub fn rewind_mirrored(&self, directory: &Arc<LogDirectory>) {
        let Some((common_end, target)) = self.rewind_offsets() else { return };
        self.log.write_queued();
        // An earlier attempt may have ended between the truncation and the copy of a split transaction.
        let is_unfinished = common_end > 0 && self.log_end() == common_end && self.awaits_rewind();
        if self.log_end() > target {
            // A log is never truncated during a term.
            self.become_follower(NO_NODE, self.leader_epoch());
        } else if !is_unfinished {
            return self.mirroring.is_rewound.store(true, Ordering::Release);
        }
        let _gate = self.write_gate.lock();
        let is_done = self.save_and_truncate(directory, common_end, target).unwrap_or_else(|error| {
            tracing::error!(partition = %self, %error, "cannot truncate for a failback; restart the broker to try again");
            false
        });
        self.mirroring.is_rewound.store(is_done, Ordering::Release);
    }

    /// Returns false if a copy is incomplete.
    fn save_and_truncate(
        &self,
        directory: &Arc<LogDirectory>,
        common_end: Offset,
        target: Offset,
    ) -> Result<bool, StorageError> {
        if self.log_end() > common_end {
            if !self.save_from(directory, common_end)? {
                return Ok(false);
            }
            self.truncate_for_failback(directory, common_end)?;
        }
        // These transactions have lost their markers, and the new source has aborted them.
        let cut = self.log.active_producers()?.into_iter().filter_map(|it| it.transaction_start).min();
        let is_saved = self.save_from(directory, cut.unwrap_or(common_end))?;
        if is_saved && target < common_end {
            if self.log_start() < self.log_end() {
                // The source has these records too, so an incomplete copy is enough.
                directory.keep_copy(&self.log, self.log_start(), Truncation::Refetched)?;
            }
            self.truncate_for_failback(directory, target)?;
        }
        Ok(is_saved)
    }

    /// Returns false if the copy is incomplete.
    fn save_from(&self, directory: &Arc<LogDirectory>, offset: Offset) -> Result<bool, StorageError> {
        let (from, log_end) = (offset.max(self.log_start()), self.log_end());
        if from < log_end {
            let (copy, omitted_bytes) = directory.keep_copy(&self.log, from, Truncation::Committed)?;
            if omitted_bytes > 0 {
                tracing::error!(partition = %self, copy = %copy.display(), omitted_bytes,
                    "cannot save the records that a failback would truncate: delete the incomplete copy, free disk \
                     space or raise vltava.log.truncated.max.bytes, and restart the broker");
                return Ok(false);
            }
            tracing::warn!(partition = %self, from, log_end, copy = %copy.display(),
                "truncating for a failback; read the copy with `vltava log dump`, then delete it");
        }
        Ok(true)
    }

    fn truncate_for_failback(&self, directory: &Arc<LogDirectory>, target: Offset) -> Result<(), StorageError> {
        let truncated = self.log.truncate_to(target);
        self.note_truncation(directory);
        self.log.record_end();
        truncated.and(self.checkpoint_truncation())
    }
}
