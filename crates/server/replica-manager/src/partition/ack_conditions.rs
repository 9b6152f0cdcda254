//! When appended records may be acknowledged: they are committed in the term of their append, and on disk where
//! `vltava.durability` or the topic requires that. A term is one unbroken period in which this broker leads the
//! partition.
//!
//! [`Partition::wait_for_isr_and_disk`] is the whole rule, and [`Partition::wait_for_commit`] its first half.
//! [`Partition::wait_for_commit_or_term_end`] is that half for a caller that has its own timer.

use std::sync::Arc;

use tokio::time::Instant;
use types::{ErrorCode, Offset, canary};

use super::role::Role;
use super::{Partition, Term, Waiter};

/// Appended records that wait for their acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Unacknowledged {
    pub term: Term,
    /// The offset after the last record.
    pub end: Offset,
    /// The whole ISR must have them (`acks=all`).
    pub needs_isr: bool,
    /// They must be on this broker's disk, whatever the size of the ISR is by then.
    pub needs_disk: bool,
}

impl Partition {
    /// Waits until the records may be acknowledged, and then returns `ErrorCode::None`. Any other code is their error.
    pub async fn wait_for_isr_and_disk(self: &Arc<Partition>, records: Unacknowledged, deadline: Instant) -> ErrorCode {
        let Unacknowledged { term, end, needs_isr, mut needs_disk } = records;

        if needs_isr {
            match self.wait_for_commit(term, end, deadline).await {
                // `vltava.durability` can require an fsync for a small ISR, which may have shrunk since the append.
                Ok(in_sync) => needs_disk |= self.context.durability.needs_sync(in_sync),
                Err(code) => return code,
            }
        }
        // A flush rule may have become due since the append, and then readers wait for the fsync too.
        needs_disk |= needs_isr && self.high_watermark() < end && self.is_leader();
        if !needs_disk {
            return ErrorCode::None;
        }

        // `synced` waits until the records before `end` are fsynced. `epoch_in` is `None` once the term has ended.
        let code = self.synced(end, deadline).await;
        // The producer must be able to read its records, but the thread of the fsync may not have shown them yet.
        if self.high_watermark() < end {
            self.show_synced_records();
        }
        match code {
            // After the term, other records may be at these offsets, and the fsync fails if the replica was removed.
            ErrorCode::None | ErrorCode::KafkaStorageError if self.epoch_in(term).is_none() => {
                ErrorCode::NotLeaderOrFollower
            }
            code => code,
        }
    }

    /// True if replication alone has made the records safe, so that [`Partition::wait_for_isr_and_disk`] would succeed
    /// at once.
    #[inline]
    pub fn is_safely_replicated(&self, records: Unacknowledged) -> bool {
        let Some(Ok(in_sync)) = self.commit_state(records.term, records.end) else { return false };
        !records.needs_disk && !self.context.durability.needs_sync(in_sync) && self.high_watermark() >= records.end
    }

    /// Waits until the records of this term before `end` are committed. Returns the size of the ISR.
    pub async fn wait_for_commit(&self, term: Term, end: Offset, deadline: Instant) -> Result<usize, ErrorCode> {
        let check = || self.commit_state(term, end);
        // A sole replica commits with the write, and needs no timer.
        if let Some(result) = check() {
            return result;
        }

        let decided = tasks::timeout_at(deadline, self.commits.wait_for(end, check)).await;
        // The records may have been committed just at the deadline.
        decided.or_else(check).unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    /// Waits until the records of this term before `end` are committed, or no longer can be.
    pub async fn wait_for_commit_or_term_end(&self, term: Term, end: Offset) {
        self.commits.wait(end, || self.commit_state(term, end).is_some()).await;
    }

    /// The size of the ISR that has committed the records, or the error for the producer. `None` while they are not
    /// committed and still can be.
    #[inline]
    fn commit_state(&self, term: Term, end: Offset) -> Option<Result<usize, ErrorCode>> {
        match &*self.role.lock() {
            Role::Leader(current, leader) if *current == term => {
                if leader.high_watermark() < end {
                    None
                } else if leader.has_enough_in_sync() {
                    Some(Ok(leader.in_sync().len()))
                } else {
                    Some(Err(ErrorCode::NotEnoughReplicasAfterAppend))
                }
            }
            // The term has ended, but the records were committed before that.
            Role::Follower { last_term: Some(ended), .. } if ended.term == term && ended.high_watermark >= end => {
                Some(Ok(ended.in_sync))
            }
            // The canary is a deliberate bug that only tests enable.
            _ if canary::planted("wait-ignores-term") => (self.log.high_watermark() >= end).then_some(Ok(2)),
            _ => Some(Err(ErrorCode::NotLeaderOrFollower)),
        }
    }

    /// The offset below which the records of this term may be acknowledged now; `None` once the term has ended.
    pub fn acknowledged_end(&self, term: Term) -> Option<Offset> {
        let role = self.role.lock();
        let Role::Leader(current, leader) = &*role else { return None };
        let on_disk = self.disk_limit(leader).unwrap_or(Offset::MAX);
        (*current == term).then_some(leader.high_watermark().min(on_disk))
    }

    /// Waits until every follower that could be elected has stored a log start offset of at least `offset`.
    pub async fn deleted_on_followers(&self, offset: Offset, deadline: Instant) -> ErrorCode {
        // The low watermark is the lowest log start offset of those followers, and `None` if there is none.
        let state = || match self.as_leader(|leader| leader.low_watermark()) {
            Some(lowest) => lowest.is_none_or(|lowest| lowest >= offset).then_some(ErrorCode::None),
            None => Some(ErrorCode::NotLeaderOrFollower),
        };
        self.wait_until(deadline, state).await.unwrap_or(ErrorCode::RequestTimedOut)
    }

    /// Returns the first result of `look`, which runs after every change of the partition; `None` at the deadline.
    pub async fn wait_until<T>(&self, deadline: Instant, look: impl Fn() -> Option<T>) -> Option<T> {
        if let Some(found) = look() {
            return Some(found);
        }
        let waiter = Waiter::default();
        // The waiter is registered before the next check, so that no change in between is missed.
        let _entered = self.waiters.enter(&waiter);
        loop {
            if let Some(found) = look() {
                return Some(found);
            }
            tokio::select! {
                biased;
                () = tasks::sleep_until(deadline) => return None,
                () = waiter.changed() => {}
            }
        }
    }
}
