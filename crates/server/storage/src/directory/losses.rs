//! Committed records that a replica lacks at startup, and whether they are also lost for the whole partition.
//!
//! A log that ends below its checkpointed high watermark is listed in `vltava-lost-offsets` before that checkpoint is
//! lowered. Usually the replica fetches the records again. Once it is in the ISR, its leader epochs show whether they
//! are lost: a record of a later epoch at one of those offsets has replaced the committed one.

use std::collections::BTreeSet;
use std::io;
use std::mem::discriminant;
use std::ops::Range;
use std::sync::Arc;

use batch::Header;
use types::{CLUSTER_METADATA, LeaderEpoch, Offset, TopicPartition, Uuid, canary};

use super::{LoadedLogs, LogDirectory};
use crate::error::{DirectoryError, StorageError};
use crate::format::losses::{self, CommittedEpochs, Loss, LossState};
use crate::format::offset_checkpoint::Offsets;
use crate::journal::contents::{deleted_logs, was_deleted};
use crate::log::{Isolation, Log};
use crate::names;

/// The maximum number of losses per partition. Further ones are merged into the last.
const MAX_LOSSES_PER_PARTITION: usize = 16;

impl Loss {
    /// Returns the first offset in this range that the partition has lost, if any. `log` must be in the ISR of a live
    /// leader. `own_epoch` is the leader epoch if this replica is the leader.
    pub fn first_lost(&self, log: &Log, own_epoch: Option<LeaderEpoch>) -> Result<Option<Offset>, StorageError> {
        let first = match self.state {
            LossState::Lost(_) => self.first,
            // The log ended before these records, whose epoch was at most `last_epoch`. They are lost from where a
            // later epoch or the log's end takes their place.
            LossState::Short(last_epoch) => {
                // The leader's own epoch began after startup, so it is later even if the records' epoch is unknown.
                let is_later = |epoch: LeaderEpoch| epoch > last_epoch || Some(epoch) == own_epoch;
                // Read the log end first, because a leader may append meanwhile.
                let log_end = log.log_end_offset();
                let later = log.epoch_starts()?.into_iter().find(|start| is_later(start.epoch));
                later.map_or(log_end, |start| start.start_offset.min(log_end)).max(self.first)
            }
            // Records that were missing between segments (`Hole`) or at the start (`Start`) are back if the first one
            // is. `self.end` means that nothing is lost.
            LossState::Hole if has_offset(log, self.first)? => self.end,
            LossState::Hole => self.first,
            LossState::Start if log.log_start_offset() <= self.first => self.end,
            LossState::Start => self.first,
        };
        Ok((first < self.end).then_some(first))
    }
}

/// An offset that retention has deleted counts as present.
fn has_offset(log: &Log, offset: Offset) -> Result<bool, StorageError> {
    if offset < log.local_start_offset().max(log.log_start_offset()) {
        return Ok(true);
    }
    let max_bytes = 1;
    let min_one_batch = true;
    let Some(slice) = log.read(offset.min(log.log_end_offset()), max_bytes, min_one_batch, Isolation::LogEnd)?.slice
    else {
        return Ok(false);
    };
    let bytes = slice.read().map_err(|error| StorageError::io("read", &log.path(), error))?;
    // A read inside a gap returns the batch after it.
    Ok(Header::parse_stored(&bytes).is_ok_and(|header| header.base_offset() <= offset))
}

impl LogDirectory {
    /// The losses that were found in this directory at startup.
    pub fn losses(&self) -> Vec<Loss> {
        self.losses.lock().clone()
    }

    /// Edits each loss, or removes it if `keep` returns false. The result is durable before other threads see it.
    pub fn update_losses(&self, keep: impl FnMut(&mut Loss) -> bool) -> Result<(), StorageError> {
        let _guard = self.losses_update.lock();
        let before = self.losses();
        let mut losses = before.clone();
        losses.retain_mut(keep);
        if losses != before {
            self.store_losses(losses)?;
        }
        Ok(())
    }

    /// Records the loss of the offsets from `first` up to the start of a log whose first segments were removed.
    pub fn record_missing_start(&self, log: &Log, first: Offset) -> Result<(), StorageError> {
        self.record_loss(log, first..log.local_start_offset(), LossState::Start)
    }

    /// Records the loss of offsets that are missing between two segments.
    pub fn record_hole(&self, log: &Log, offsets: Range<Offset>) -> Result<(), StorageError> {
        self.record_loss(log, offsets, LossState::Hole)
    }

    /// Records that the replica will lack all records of this log, which is about to be set aside. That includes those
    /// above the high watermark, whose checkpoint can be outdated.
    pub fn record_whole_log_missing(&self, log: &Log) -> Result<(), StorageError> {
        // `MAX` stands for an unknown epoch: no later record can then prove by its epoch that it has replaced these.
        let state = LossState::Short(log.latest_epoch().unwrap_or(LeaderEpoch::MAX));
        self.record_loss(log, log.log_start_offset()..log.log_end_offset(), state)
    }

    /// Returns true if this log lacks its first segments and it is still unknown whether the partition has lost them.
    pub fn has_missing_start(&self, log: &Log) -> bool {
        let is_own = |loss: &Loss| loss.partition == *log.partition() && loss.topic_id == log.topic_id();
        self.losses.lock().iter().any(|loss| loss.state == LossState::Start && is_own(loss))
    }

    /// Durably adds a loss, unless its range is empty or negative.
    fn record_loss(&self, log: &Log, offsets: Range<Offset>, state: LossState) -> Result<(), StorageError> {
        let Range { start: first, end } = offsets;
        let loss = Loss { partition: log.partition().clone(), topic_id: log.topic_id(), first, end, state };
        if !(0..end).contains(&first) {
            return Ok(());
        }

        let _guard = self.losses_update.lock();
        let mut losses = self.losses();
        let mut known: Vec<_> = losses.iter_mut().filter(|known| known.partition == loss.partition).collect();
        let is_full = known.len() >= MAX_LOSSES_PER_PARTITION;
        match known.pop() {
            // An interrupted startup may already have recorded this loss.
            Some(last) if is_full || *last == loss => {
                last.first = last.first.min(loss.first);
                last.end = last.end.max(loss.end);
            }
            _ => losses.push(loss),
        }
        self.store_losses(losses)
    }

    fn store_losses(&self, losses: Vec<Loss>) -> Result<(), StorageError> {
        // This fails if the directory is offline.
        self.health.check()?;
        self.write_durably(&self.path.join(names::LOSSES), &losses::encode_losses(&losses))?;
        *self.losses.lock() = losses;
        Ok(())
    }

    /// The content of `vltava-epoch-checkpoint`. It changes only with the leader epochs.
    pub(super) fn encode_epochs(&self, logs: &[Arc<Log>]) -> Vec<u8> {
        // `has` excludes a log that was moved or deleted after `logs` was listed.
        let is_listed = |log: &&Arc<Log>| self.has(log) && *log.partition().topic != *CLUSTER_METADATA;
        let line = |log: &Arc<Log>| Some((log.partition().clone(), (log.topic_id(), log.latest_epoch()?)));
        losses::encode_epochs(&logs.iter().filter(is_listed).filter_map(line).collect())
    }

    /// Reads `vltava-epoch-checkpoint`. The result is empty if Apache Kafka or an earlier build wrote the high
    /// watermarks.
    pub(super) fn committed_epochs(&self) -> CommittedEpochs {
        let content = self.read_cache(names::COMMITTED_EPOCHS).unwrap_or_default();
        losses::decode_epochs(&content).unwrap_or_default()
    }

    /// Returns the partitions in `absent` that the last process deleted or moved to another directory.
    pub(super) fn deleted_among(
        &self,
        mut absent: BTreeSet<TopicPartition>,
        epochs: &CommittedEpochs,
    ) -> Result<BTreeSet<TopicPartition>, DirectoryError> {
        if !absent.is_empty() {
            let listing = self.disk.list(&self.path).map_err(|error| DirectoryError::io("list", &self.path, error))?;
            // The renamed directory of a deleted log stays until its files are removed, which distinguishes a deletion
            // from a loss.
            let deleted = deleted_logs(&self.disk, &self.path, &listing);
            absent.retain(|partition| was_deleted(&deleted, partition, epochs.get(partition).map(|(id, _)| *id)));
        }
        Ok(absent)
    }

    /// Reads the stored losses, and adds those found at this startup. The other arguments are the checkpoints of the
    /// last process, with which the `loaded` logs are compared. Returns true if it has found any loss, even one that
    /// was already stored, so that the caller lowers the checkpointed high watermarks.
    pub(super) fn record_losses(
        &self,
        loaded: &LoadedLogs,
        high_watermarks: &Offsets,
        log_starts: &Offsets,
        epochs: &CommittedEpochs,
    ) -> Result<bool, StorageError> {
        let mut losses = self.read_losses()?;
        let mut found = short_logs(loaded, high_watermarks, log_starts, epochs);
        found.extend(self.holes(loaded)?);
        // `planted` is a deliberate bug that only tests turn on.
        if found.is_empty() || canary::planted("loss-not-recorded") {
            *self.losses.lock() = losses;
            return Ok(false);
        }

        // The sort is stable, so a partition's losses stay in their order.
        losses.sort_by(|one, other| one.partition.cmp(&other.partition));
        let mut added = Vec::new();
        for loss in found {
            let start = losses.partition_point(|known| known.partition < loss.partition);
            let end = losses.partition_point(|known| known.partition <= loss.partition);
            let known = &mut losses[start..end];

            // An interrupted startup may have recorded this loss, and may have lowered the checkpointed epoch since.
            // So the states are compared without the epoch in `Short`.
            let is_same =
                |known: &&mut Loss| known.end == loss.end && discriminant(&known.state) == discriminant(&loss.state);
            if let Some(same) = known.iter_mut().find(is_same) {
                same.first = same.first.min(loss.first);
                continue;
            }
            match known {
                [earlier @ .., last] if earlier.len() + 1 >= MAX_LOSSES_PER_PARTITION => {
                    last.first = last.first.min(loss.first);
                    last.end = last.end.max(loss.end);
                }
                _ => added.push(loss),
            }
        }
        losses.extend(added);
        self.store_losses(losses).map(|()| true)
    }

    fn read_losses(&self) -> Result<Vec<Loss>, StorageError> {
        let path = self.path.join(names::LOSSES);
        match self.disk.read(&path) {
            // The file is only informational, so an invalid one must not keep the logs offline.
            Ok(content) => Ok(losses::decode_losses(&content).unwrap_or_else(|reason| {
                tracing::error!(file = %path.display(), reason, "cannot read the list of lost records");
                Vec::new()
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(self.failed("read", &path, error)),
        }
    }

    /// Returns the holes in a copied directory that compaction does not explain. A log with a hole is fetched again if
    /// it has other replicas.
    fn holes(&self, loaded: &LoadedLogs) -> Result<Vec<Loss>, StorageError> {
        // Recovery has collected the offsets that are missing between the segments of each copied log.
        let mut holes = self.health.run.take_holes();
        if holes.is_empty() {
            return Ok(Vec::new());
        }
        let cleaned_to = self.cleaned_to()?;
        // A hole that ends within the compacted range is an ordinary gap.
        holes.retain(|(partition, offsets)| cleaned_to.get(partition).is_none_or(|cleaned| *cleaned < offsets.end));
        holes.sort_by_key(|(partition, offsets)| (partition.clone(), offsets.start));

        let losses = holes.into_iter().filter_map(|(partition, offsets)| {
            let topic_id = find_log(loaded, &partition)?.topic_id();
            Some(Loss { partition, topic_id, first: offsets.start, end: offsets.end, state: LossState::Hole })
        });
        let losses: Vec<Loss> = losses.collect();
        // This lists the partitions in a file as lacking a closed segment, each with the offset at which that starts.
        self.add_missing_segments(losses.iter().map(|loss| (loss.partition.clone(), loss.first)).collect())?;
        Ok(losses)
    }
}

fn find_log<'l>(loaded: &'l LoadedLogs, partition: &TopicPartition) -> Option<&'l Arc<Log>> {
    loaded.logs.binary_search_by(|log| log.partition().cmp(partition)).ok().map(|index| &loaded.logs[index])
}

/// The logs that are absent or end below their checkpointed high watermark. A log that failed to load is left out.
fn short_logs(
    loaded: &LoadedLogs,
    high_watermarks: &Offsets,
    log_starts: &Offsets,
    epochs: &CommittedEpochs,
) -> Vec<Loss> {
    let failed: BTreeSet<_> = loaded.failed.iter().map(|failed| &failed.partition).collect();
    let mut losses = Vec::new();
    for (partition, &end) in high_watermarks {
        let log = find_log(loaded, partition);
        // An absent log lacks everything from its checkpointed start.
        let first = log.map_or_else(|| log_starts.get(partition).copied().unwrap_or(0), |log| log.log_end_offset());
        if !(0..end).contains(&first) || *partition.topic == *CLUSTER_METADATA || failed.contains(partition) {
            continue;
        }

        let own_id = log.map(|log| log.topic_id()).filter(|id| !id.is_zero());
        // The line of the epoch checkpoint counts only if it is for the same topic id, or the log has none.
        let listed = epochs.get(partition).filter(|(id, _)| own_id.is_none_or(|own| own == *id));
        let topic_id = own_id.or(listed.map(|(id, _)| *id)).unwrap_or(Uuid::ZERO);
        // Apache Kafka may have written the log since, and does not update the file.
        let in_log = log.and_then(|log| log.latest_epoch()).unwrap_or(LeaderEpoch::MIN);
        // This is the highest epoch that the missing records can have, or `MAX` if it is unknown.
        let epoch = listed.map_or(LeaderEpoch::MAX, |(_, epoch)| in_log.max(*epoch));
        losses.push(Loss { partition: partition.clone(), topic_id, first, end, state: LossState::Short(epoch) });
    }
    losses
}
