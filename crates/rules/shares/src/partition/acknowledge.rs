//! Acknowledgements: their validation, and their effect. Those of one request apply all or not at all.

use state_machine::Now;
use types::{ErrorCode, Offset};

use super::ranges::State;
use super::{Cause, Owner, SharePartition};

/// What a member reports about a record, with Kafka's ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap = 0,
    /// The record is processed.
    Accept = 1,
    /// The record should be delivered again.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The member needs the lock for longer.
    Renew = 4,
}

impl AcknowledgeType {
    /// All types, by id.
    pub const ALL: &[AcknowledgeType] = &[Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew];
}

/// Why a partition's acknowledgements were rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcknowledgeError {
    /// The batches overlap, or their offsets are negative or not ascending.
    #[error("acknowledgement batches must have ascending offsets and must not overlap")]
    Order,
    /// A batch has an unknown type, or a wrong number of types.
    #[error("an acknowledgement batch needs one valid type, or one for each offset; a renewal needs IsRenewAck")]
    Types,
    /// The offset is past the last delivered one.
    #[error("offset {0} has not been delivered")]
    NotDelivered(Offset),
    /// The member does not hold the lock.
    #[error(
        "offset {0} is not acquired by this member; if its lock has timed out, raise share.record.lock.duration.ms"
    )]
    NotAcquired(Offset),
    /// The group does not allow renewals.
    #[error("locks cannot be renewed in this group; set share.renew.acknowledge.enable=true")]
    RenewalDisabled,
}

impl AcknowledgeError {
    /// Kafka's error code.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::Order | Self::Types | Self::NotDelivered(_) => ErrorCode::InvalidRequest,
            Self::NotAcquired(_) | Self::RenewalDisabled => ErrorCode::InvalidRecordState,
        }
    }
}

/// The well-formed acknowledgement batches of one partition.
#[derive(Clone, Debug)]
pub struct Acknowledgements<'a>(Vec<(Offset, Offset, &'a [i8])>);

impl<'a> Acknowledgements<'a> {
    /// Validates batches of a first offset, a last offset and types. `may_renew` is the request's `IsRenewAck`.
    pub fn new(batches: Vec<(Offset, Offset, &'a [i8])>, may_renew: bool) -> Result<Self, AcknowledgeError> {
        // A type's id is its number in `AcknowledgeType`, where `Renew` comes last.
        let highest = if may_renew { AcknowledgeType::Renew } else { AcknowledgeType::Reject } as i8;
        let mut end = 0;
        for &(first, last, types) in &batches {
            // The offset after the last one must be representable.
            if first < end || last < first || last == Offset::MAX {
                return Err(AcknowledgeError::Order);
            }
            end = last + 1;

            let type_count = types.len() as i64;
            let covers_offsets = type_count == 1 || type_count == end - first;
            if !covers_offsets || types.iter().any(|id| !(0..=highest).contains(id)) {
                return Err(AcknowledgeError::Types);
            }
        }
        Ok(Acknowledgements(batches))
    }

    /// The runs of one type: the first offset, the offset after the last one, and the type.
    pub fn runs(&self) -> impl Iterator<Item = (Offset, Offset, AcknowledgeType)> {
        self.0.iter().flat_map(|&(first, last, types)| {
            types.chunk_by(i8::eq).scan(first, move |position, run| {
                let run_first = *position;
                // A single type applies to the whole batch.
                let run_end = if types.len() == 1 { last + 1 } else { run_first + run.len() as i64 };
                *position = run_end;
                Some((run_first, run_end, AcknowledgeType::ALL[run[0] as usize]))
            })
        })
    }
}

impl SharePartition {
    /// Applies the acknowledgements of the member `owner`. The partition stores its state with the share coordinator in
    /// numbered writes, and this returns the number of the write that must be complete before the response is sent.
    ///
    /// The records before the start offset are finished. Acknowledgements of them are ignored, unless their lock may
    /// have timed out. The member must then learn that it came too late, because the record may already be in the
    /// dead-letter topic.
    pub fn acknowledge(
        &mut self,
        now: Now,
        owner: Owner,
        acknowledgements: &Acknowledgements<'_>,
    ) -> Result<u64, AcknowledgeError> {
        // Locks that have timed out must not be acknowledged, even if their timer has not run yet.
        self.expire(now);
        let start = self.start_offset();
        let options = self.options;
        // `timed_out_end` is the offset after the last one whose lock has timed out, so any offset below it may be one.
        // The runs ascend, so the first decides.
        if let Some((first, ..)) = acknowledgements.runs().next()
            && first < start.min(self.timed_out_end)
        {
            return Err(AcknowledgeError::NotAcquired(first));
        }

        // Check every run before the first change, so that they apply all or not at all.
        let runs = || acknowledgements.runs().filter(|&(_, end, _)| end > start);
        for (first, end, kind) in runs() {
            if kind == AcknowledgeType::Renew && !options.allows_renewal {
                return Err(AcknowledgeError::RenewalDisabled);
            }
            // `ranges` has the states of the in-flight records, and ends after the last delivered offset.
            if start == self.ranges.end() {
                // No record is in flight, so the member holds no lock.
                return Err(AcknowledgeError::NotAcquired(first.max(start)));
            }
            if end > self.ranges.end() {
                return Err(AcknowledgeError::NotDelivered(end - 1));
            }
            if let Some(range) = self.ranges.overlapping(first, end).find(|range| !range.is_locked_by(owner)) {
                return Err(AcknowledgeError::NotAcquired(first.max(range.first)));
            }
        }

        for (first, end, kind) in runs() {
            self.ranges.change(first, end, |range| {
                Some(match kind {
                    AcknowledgeType::Gap => State::Archived,
                    AcknowledgeType::Accept => State::Acknowledged,
                    // The record becomes available, possibly after a back-off, unless it has reached the delivery
                    // limit.
                    AcknowledgeType::Release => options.released(now, range.count),
                    // The record is archived, after it has been copied to the dead-letter topic if the group has one.
                    AcknowledgeType::Reject => options.failed(Cause::Rejected),
                    AcknowledgeType::Renew => State::Acquired { owner, until: now.after_ms(options.lock_ms) },
                })
            });
        }
        // This moves the start offset past the finished records.
        self.ranges.compact();

        // A renewal changes only a lock, which is not stored, so it waits for no write.
        let only_renews = acknowledgements.runs().all(|(.., kind)| kind == AcknowledgeType::Renew);
        // `stored` is the number of the last complete write, which needs no wait. `last_write` is the number of the
        // write that covers all changes so far.
        Ok(if only_renews { self.stored } else { self.last_write() })
    }
}
