//! Appends: a leader's, which get their offsets here, and those of followers and of the metadata log, which carry them.

use std::ops::Range;
use std::sync::Arc;

use batch::{BatchError, Batches, Header, TimestampType};
use bytes::Bytes;
use types::{LeaderEpoch, NO_TIMESTAMP, Offset};

use super::group::{Group, Outcome};
use super::writer::OpenLog;
use super::{Append, AppendInfo, GapLimits, Log, LogOptions, Origin};
use crate::error::StorageError;

/// A batch that has its place in the log and waits for its write.
#[derive(Debug)]
#[must_use]
pub struct Queued {
    info: AppendInfo,
    /// None: it was in the log before.
    outcome: Option<Arc<Outcome>>,
}

impl Queued {
    /// Where the batch is, once [`Log::write_queued`] has returned.
    #[inline]
    pub fn written(self) -> Result<AppendInfo, StorageError> {
        match self.outcome.as_ref().map(|outcome| outcome.get()) {
            None | Some(Some(Ok(()))) => Ok(self.info),
            Some(Some(Err(error))) => Err(error.clone()),
            Some(None) => {
                let reason = format!("the batch at offset {} was never written", self.info.base_offset).into();
                Err(StorageError::Offline { reason })
            }
        }
    }
}

impl Log {
    /// Appends one batch.
    pub fn append(&self, append: Append) -> Result<AppendInfo, StorageError> {
        match self.append_all(std::slice::from_ref(&append)).pop() {
            Some(result) => result,
            None => unreachable!("one batch has one result"),
        }
    }

    /// Appends batches in order, in one write where they fit in one segment. Each has its own result: a batch that is refused
    /// does not keep the others out, a write that fails fails for all that it held.
    pub fn append_all(&self, appends: &[Append]) -> Vec<Result<AppendInfo, StorageError>> {
        let mut writer = self.lock_writer();
        let refused = |append: &Append, error: StorageError| {
            self.note_refused_batch(append.batch.header(), &error);
            error
        };
        let open = match self.opened(&mut writer) {
            Ok(open) => open,
            Err(error) => return appends.iter().map(|append| Err(refused(append, error.clone()))).collect(),
        };
        let queue = |append: &Append| {
            let queued = self.check_room_for(append.origin).and_then(|()| self.queue_in(open, append));
            queued.map_err(|error| refused(append, error))
        };
        let queued: Vec<_> = appends.iter().map(queue).collect();
        self.write_queue(open);
        queued.into_iter().map(|queued| queued.and_then(Queued::written)).collect()
    }

    /// Gives a batch its place in the log. It is not in the log yet: that comes with the next [`Log::write_queued`], in one write
    /// with all others that were queued by then. Whoever queues must call that, and soon.
    pub fn queue(&self, append: &Append) -> Result<Queued, StorageError> {
        let mut writer = self.lock_writer();
        let queued = self.opened_for(&mut writer, append.origin).and_then(|open| self.queue_in(open, append));
        queued.inspect_err(|error| self.note_refused_batch(append.batch.header(), error))
    }

    /// Writes what is queued; [`Queued::written`] has the results.
    pub fn write_queued(&self) {
        let mut writer = self.lock_writer();
        if let Some(open) = writer.opened() {
            self.write_queue(open);
        }
    }

    /// Is everything written that was queued? False also where that cannot be told without waiting.
    pub fn is_written(&self) -> bool {
        self.writer.try_lock().is_some_and(|mut writer| writer.opened().is_none_or(|open| open.queue.is_none()))
    }

    /// Writes what is queued. Those who queued it get to know what became of it.
    pub(super) fn write_queue(&self, open: &mut OpenLog) {
        let Some(group) = open.queue.take() else { return };
        match self.home.check() {
            Ok(()) => drop(self.write_group(open, group, &self.options.load())),
            // The directory went offline since it was queued: nothing more is written to it.
            Err(error) => group.refuse(open, error),
        }
    }

    fn queue_in(&self, open: &mut OpenLog, append: &Append) -> Result<Queued, StorageError> {
        let options = self.options.load();
        let size = append.batch.size();
        if size > options.segment_bytes as usize {
            return Err(StorageError::BatchTooLarge { size, segment_bytes: options.segment_bytes });
        }
        if let Some(info) = self.duplicate(open, append) {
            // What it repeats may itself be waiting for its write.
            return Ok(Queued { info, outcome: open.queue.as_mut().map(Group::outcome) });
        }
        if append.origin != Origin::RaftLeader {
            self.check_leadership(open, append.leader_epoch)?;
        }
        let header = self.begin_group_for(open, append, &options)?;
        // Only now: a new segment has the queue written, and where that failed, its producers are not known any more.
        if append.origin == Origin::Client && header.has_producer_id() {
            self.admit_producer(open, &options.memory, header.producer_id(), header.base_sequence())?;
        }
        if options.transaction_verification
            && header.has_producer_id()
            && matches!(append.origin, Origin::Client | Origin::Coordinator { .. })
        {
            open.producers.check_verified(&header, append.guard)?;
        }
        let mut group = open.queue.take().unwrap_or_else(|| Group::new(header.base_offset(), open));
        let added = group.add(open, header, append.batch.body().clone(), append.origin, &options);
        let queued = added.map(|()| Queued { info: self.info(&header), outcome: Some(group.outcome()) });
        if group.is_large(open) {
            let _ = self.write_group(open, group, &options);
        } else if !group.is_empty() {
            open.queue = Some(group);
        }
        queued
    }

    /// Rejects a batch of an older epoch than the latest. The leader may have changed between the
    /// moment when it took the batch in and its turn to write.
    fn check_leadership(&self, open: &OpenLog, epoch: LeaderEpoch) -> Result<(), StorageError> {
        let latest = open.queue.as_ref().and_then(Group::leader_epoch).or_else(|| self.latest_epoch());
        match latest {
            Some(latest) if epoch < latest => Err(StorageError::StaleLeaderEpoch { epoch, latest }),
            _ => Ok(()),
        }
    }

    /// Where the batch is already, if the producer sends it again.
    fn duplicate(&self, open: &OpenLog, append: &Append) -> Option<AppendInfo> {
        if append.origin != Origin::Client || !append.batch.header().has_producer_id() {
            return None;
        }
        let known = open.producers.duplicate(append.batch.header())?;
        Some(AppendInfo {
            base_offset: known.first_offset(),
            last_offset: known.last_offset,
            log_append_time_ms: known.timestamp,
            log_start_offset: self.log_start_offset(),
            duplicate: true,
        })
    }

    /// The header that the batch gets in the log. Where a new segment must begin with it, the queue is written and the segment made.
    fn begin_group_for(
        &self,
        open: &mut OpenLog,
        append: &Append,
        options: &LogOptions,
    ) -> Result<Header, StorageError> {
        let (next_offset, position) = match &open.queue {
            Some(group) => (group.next_offset, group.position),
            None => (self.log_end_offset(), open.active.size),
        };
        let header = place(append, next_offset)?;
        if !self.must_roll(open, options, &header, position) {
            return Ok(header);
        }
        self.write_queue(open);
        // After a failed write the offsets are free again.
        let next_offset = self.log_end_offset();
        let header = place(append, next_offset)?;
        if open.active.size > 0 || open.active.is_beyond_reach(&header) {
            self.home.check()?;
            self.roll_at(open, next_offset)?;
        }
        Ok(header)
    }

    #[inline]
    fn info(&self, header: &Header) -> AppendInfo {
        AppendInfo {
            base_offset: header.base_offset(),
            last_offset: header.last_offset(),
            log_append_time_ms: match header.timestamp_type() {
                TimestampType::LogAppendTime => header.max_timestamp(),
                TimestampType::CreateTime => NO_TIMESTAMP,
            },
            log_start_offset: self.log_start_offset(),
            duplicate: false,
        }
    }

    /// Appends what a follower fetched: whole batches with their offsets. What lies behind the last whole batch is ignored, and
    /// so is everything from the first batch on whose epoch is above `leader_epoch`: it belongs to a leader that this follower
    /// has not met yet. `None` where nothing was appended. The caller vouches for any gaps, and the log records them.
    pub fn append_as_follower(
        &self,
        records: &Bytes,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<AppendInfo>, StorageError> {
        self.append_with_gaps(records, leader_epoch, |gap| Some(GapLimits { known: gap.end, inherited: 0 }))
    }

    /// Like [`Log::append_as_follower`], but `explain` gets each gap. It returns limits that cover the gap, or `None`
    /// to reject the batches.
    pub fn append_with_gaps(
        &self,
        records: &Bytes,
        leader_epoch: LeaderEpoch,
        explain: impl FnMut(Range<Offset>) -> Option<GapLimits>,
    ) -> Result<Option<AppendInfo>, StorageError> {
        self.append_placed(records, Origin::Replication, leader_epoch, explain)
    }

    /// Appends what the leader of the metadata log made: whole batches that continue the log without a gap, all of this epoch.
    pub fn append_metadata(&self, records: &Bytes, epoch: LeaderEpoch) -> Result<Option<AppendInfo>, StorageError> {
        self.append_placed(records, Origin::RaftLeader, epoch, |_| None)
    }

    fn append_placed(
        &self,
        records: &Bytes,
        origin: Origin,
        epoch: LeaderEpoch,
        explain: impl FnMut(Range<Offset>) -> Option<GapLimits>,
    ) -> Result<Option<AppendInfo>, StorageError> {
        let batches = check_placed(records, origin, epoch)?;
        let (Some((first, _)), Some((last, _))) = (batches.first(), batches.last()) else { return Ok(None) };
        let info = AppendInfo { last_offset: last.last_offset(), ..self.info(first) };
        let mut writer = self.lock_writer();
        let open = self.opened(&mut writer)?;
        let mut group = Group::new(self.log_end_offset(), open);
        let log_end = group.next_offset;
        if info.base_offset < log_end {
            return Err(StorageError::UnexpectedOffset { first: info.base_offset, last: info.last_offset, log_end });
        }
        if let Some(limits) = limits_for_gaps(&batches, log_end, explain)? {
            self.raise_gap_limits(limits)?;
        }
        let options = self.options.load();
        for (header, body) in batches {
            if self.must_roll(open, &options, &header, group.position) {
                self.write_group(open, group, &options)?;
                self.roll_at(open, segment_base_for(&header, self.log_end_offset()))?;
                group = Group::new(self.log_end_offset(), open);
            }
            if let Err(error) = group.add(open, header, body, origin, &options) {
                group.refuse(open, error.clone());
                return Err(error);
            }
        }
        self.write_group(open, group, &options)?;
        Ok(Some(info))
    }
}

/// The header that the batch gets in the log.
fn place(append: &Append, next_offset: Offset) -> Result<Header, StorageError> {
    let mut header = *append.batch.header();
    if append.origin == Origin::RaftLeader {
        check_epoch(&header, append.leader_epoch)?;
        if header.base_offset() != next_offset {
            return Err(StorageError::UnexpectedOffset {
                first: header.base_offset(),
                last: header.last_offset(),
                log_end: next_offset,
            });
        }
        return Ok(header);
    }
    header.set_base_offset(next_offset);
    header.set_leader_epoch(append.leader_epoch);
    Ok(header)
}

/// The base offset of a segment that starts with this replicated batch. The header of a compressed message of format 0
/// or 1 has only the last offset, so its segment starts at the log end, as in Kafka.
fn segment_base_for(header: &Header, log_end: Offset) -> Offset {
    if header.is_legacy() { log_end.max(header.last_offset() - i64::from(i32::MAX)) } else { header.base_offset() }
}

fn check_epoch(header: &Header, expected: LeaderEpoch) -> Result<(), StorageError> {
    let batch = header.leader_epoch();
    if batch == expected { Ok(()) } else { Err(StorageError::UnexpectedEpoch { batch, expected }) }
}

/// The limits that a log needs before it takes these batches; `None` if they continue it without a gap.
fn limits_for_gaps(
    batches: &[(Header, Bytes)],
    mut log_end: Offset,
    mut explain: impl FnMut(Range<Offset>) -> Option<GapLimits>,
) -> Result<Option<GapLimits>, StorageError> {
    let mut limits: Option<GapLimits> = None;
    for (header, _) in batches {
        let (first, last) = (header.base_offset(), header.last_offset());
        // A compressed message of format 0 or 1 names only its last offset.
        if first > log_end && !header.is_legacy() {
            let needed = explain(log_end..first).filter(|limits| first <= limits.end());
            let needed = needed.ok_or(StorageError::UnexpectedOffset { first, last, log_end })?;
            limits = Some(needed.merge(limits.unwrap_or_default()));
        }
        log_end = header.next_offset();
    }
    Ok(limits)
}

/// The batches in these bytes, checked one by one and against each other.
fn check_placed(records: &Bytes, origin: Origin, epoch: LeaderEpoch) -> Result<Vec<(Header, Bytes)>, StorageError> {
    let mut placed: Vec<(Header, Bytes)> = Vec::new();
    let batches = if origin == Origin::Replication { Batches::stored(records) } else { Batches::new(records) };
    for batch in batches {
        let batch = match batch {
            Ok(batch) => batch,
            Err(BatchError::Incomplete { .. }) if origin == Origin::Replication => break,
            Err(error) => return Err(error.into()),
        };
        batch.check_crc()?;
        if origin == Origin::RaftLeader {
            check_epoch(&batch, epoch)?;
        } else if batch.leader_epoch() > epoch {
            break;
        }
        let log_end = placed.last().map_or(0, |(before, _)| before.next_offset());
        // The CRC does not cover the base offset, and `next_offset` saturates.
        let overflows = batch.next_offset() == Offset::MAX;
        if batch.base_offset() < log_end || batch.last_offset_delta() < 0 || overflows {
            let (first, last) = (batch.base_offset(), batch.last_offset());
            return Err(StorageError::UnexpectedOffset { first, last, log_end });
        }
        placed.push((*batch.header(), records.slice_ref(batch.body())));
    }
    Ok(placed)
}
