//! Logs that lacked a closed segment at the start.
//!
//! Such a log is reported in the directory LOST, and is fetched again if another replica leads. If none can, the
//! controller may elect it as it is (`metadata/src/controller/best_log.rs`). It stays LOST until an election, so the
//! order in which the brokers start does not matter.

use std::ops::Range;
use std::sync::Arc;

use metadata::controller::Missing;
use metadata::image::PartitionRegistration;
use storage::{GapLimits, Log, StorageError};
use types::{LeaderEpoch, NO_EPOCH, NodeId, Offset, TopicPartition, Uuid};

use super::other_topics::is_replica_of;
use super::{Directories, LogPlacement};
use crate::partition::Partition;

/// The end of a log that lacks a closed segment.
#[derive(Clone, Copy, Debug)]
pub struct IncompleteEnd {
    /// The first offset on the disk.
    pub start_offset: Offset,
    pub last_epoch: LeaderEpoch,
    /// The offset at which `last_epoch` starts; -1 if all records are committed, or if it cannot be read.
    pub last_epoch_start: Offset,
    /// The log end offset.
    pub offset: Offset,
    pub high_watermark: Offset,
}

/// An incomplete log that is out of use, and whose remaining records can be served.
#[derive(Clone, Debug)]
pub(super) struct UsableLog {
    log: Arc<Log>,
    directory: usize,
    /// Empty if it lacks only its first segments.
    holes: Vec<Range<Offset>>,
}

/// The records of an incomplete log that waits for an election.
#[derive(Clone, Debug)]
pub struct Remains {
    pub end: IncompleteEnd,
    /// The offsets that are missing between its segments.
    pub holes: Vec<Range<Offset>>,
}

impl Remains {
    pub fn missing(&self) -> Missing {
        if self.holes.is_empty() { Missing::Start } else { Missing::Middle }
    }
}

impl IncompleteEnd {
    fn of(log: &Log) -> IncompleteEnd {
        let offset = log.log_end_offset();
        let high_watermark = log.high_watermark();
        // The start of an epoch matters only if it has no committed record, and looking it up can read a file.
        let epochs = if high_watermark < offset { log.epoch_starts().ok() } else { None };
        IncompleteEnd {
            start_offset: log.local_start_offset(),
            last_epoch: log.latest_epoch().unwrap_or(NO_EPOCH),
            last_epoch_start: epochs.and_then(|starts| Some(starts.last()?.start_offset)).unwrap_or(-1),
            offset,
            high_watermark,
        }
    }
}

impl Directories {
    /// The partitions whose logs lacked a closed segment at the start.
    pub fn incomplete(&self) -> impl Iterator<Item = &TopicPartition> {
        self.incomplete.keys()
    }

    /// The end of such a log, also after it was set aside.
    pub fn incomplete_end(&self, topic: &str, partition: i32) -> Option<IncompleteEnd> {
        self.incomplete_ends.lock().get(&TopicPartition::new(topic, partition)).copied()
    }

    /// A loaded log that lacks a closed segment counts as corrupt if other replicas may have the records.
    pub(super) fn check_segments(&self, name: &TopicPartition, place: LogPlacement) -> Result<(), StorageError> {
        // `segment` is the base offset of the segment that lacks records.
        let Some(segment) = self.incomplete.get(name) else { return Ok(()) };
        let Some((log, index)) = self.loaded.lock().get(name).cloned() else { return Ok(()) };
        let directory = &self.all.all()[index];
        // No other replica can supply the records, so the log is used as it is.
        if !place.has_other_replicas {
            directory.record_missing_start(&log, *segment)?;
            return directory.accept_missing_segments(name);
        }

        tracing::error!(
            partition = %name, segment, directory = %directory.path().display(),
            "the log lacks records that it had: a segment is missing or shorter, or the log start offset was changed; \
             the replica is fetched again when another one leads"
        );
        // The directory keeps the log's checkpointed offsets, because an election may put it back into use.
        directory.keep_offline(&log);
        // The offsets that are missing between the segments: none if only the first segments are gone, and `None` if
        // the log cannot be served.
        let holes = match *segment < log.local_start_offset() {
            true => Some(Vec::new()),
            // A segment that ends inside a batch is corrupt, and cannot be served past that.
            false => log.holes(*segment).ok().filter(|holes| !holes.is_empty()),
        };
        if let Some(holes) = holes {
            self.usable.lock().insert(name.clone(), UsableLog { log: log.clone(), directory: index, holes });
        }

        self.incomplete_ends.lock().insert(name.clone(), IncompleteEnd::of(&log));
        self.loaded.lock().remove(name);
        // A log in `damaged` counts as corrupt, and stays offline and unchanged.
        self.damaged.lock().insert(name.clone(), index);
        Ok(())
    }

    /// Puts an incomplete log back into use if the controller has elected it. One that lacks only its first segments is
    /// also opened if every replica has reported a corrupt or incomplete log (`is_lost_everywhere`), so that it can
    /// follow without being fetched again. Any other log is left as it is.
    pub(super) fn accept_incomplete(
        &self,
        name: &TopicPartition,
        topic_id: Uuid,
        place: LogPlacement,
    ) -> Result<(), StorageError> {
        let usable = self.usable.lock().get(name).cloned();
        let Some(UsableLog { log, directory: index, holes }) = usable else { return Ok(()) };
        // `segment` is the base offset of the segment that lacks records.
        let Some(segment) = self.incomplete.get(name) else { return Ok(()) };
        let is_needed = place.is_elected || place.is_lost_everywhere && holes.is_empty();
        // The log stays out of use if it belongs to an earlier topic, or if another log has its name by now.
        if !is_needed || !is_replica_of(&log, topic_id) || self.loaded.lock().contains_key(name) {
            return Ok(());
        }

        // The loss is recorded on disk before the log counts as whole, so that a crash cannot hide it.
        let directory = &self.all.all()[index];
        // This records the loss of the offsets from the given one up to the log's start. A log with holes has lost none
        // there.
        directory.record_missing_start(&log, if holes.is_empty() { *segment } else { log.log_start_offset() })?;
        for hole in &holes {
            directory.record_hole(&log, hole.clone())?;
        }
        if let Some(last) = holes.last() {
            // This lets the log have gaps below the end of its last hole. A `known` gap would count as harmless, like
            // one from compaction. An `inherited` one is compared with the other replicas, so a replica that returns
            // with the records fills it.
            log.allow_gaps(GapLimits { known: 0, inherited: last.end })?;
        }
        // The first call lets the log be used despite its missing segments. The second undoes the `keep_offline` of
        // `check_segments`.
        directory.accept_missing_segments(name)?;
        directory.end_offline(name);
        tracing::warn!(
            partition = %name, log_start = log.local_start_offset(), ?holes,
            "no replica can supply a whole log; opening this one without its missing segments"
        );

        // This removes the log from `damaged` and `usable`.
        self.forget_damaged(name);
        self.loaded.lock().insert(name.clone(), (log, index));
        Ok(())
    }

    /// What is left of an incomplete log that is out of use, if it can be served.
    pub fn remains(&self, topic: &str, partition: i32) -> Option<Remains> {
        let holes = self.usable.lock().get(&TopicPartition::new(topic, partition))?.holes.clone();
        Some(Remains { end: self.incomplete_end(topic, partition)?, holes })
    }

    /// Like `remains`, for a replica that was opened without its first segments. `None` once its partition has a
    /// leader, or the metadata no longer has the directory LOST for it.
    pub fn remains_of_open(
        &self,
        replica: &Partition,
        registration: &PartitionRegistration,
        node: NodeId,
    ) -> Option<Remains> {
        let is_waiting = !registration.has_leader()
            && registration.directory_of(node) == Some(Uuid::DIRECTORY_LOST)
            && self.at(replica.directory())?.has_missing_start(replica.log());
        is_waiting.then(|| Remains { end: IncompleteEnd::of(replica.log()), holes: Vec::new() })
    }
}
