//! The key and the stored state of a share partition, and how updates are merged into it.

use std::collections::BinaryHeap;
use std::fmt;

use types::{LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset, Str, Uuid};

use super::{DeletedRecords, LogEpoch, SkippedRecords};
use crate::StateBatch;

/// Names a share partition. Its text form selects the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShareKey {
    /// The share group.
    pub group: Str,
    /// The topic.
    pub topic_id: Uuid,
    /// The partition of the topic.
    pub partition: i32,
}

impl ShareKey {
    /// Parses `group:topicId:partition`. The group may contain colons.
    pub fn parse(text: &str) -> Option<ShareKey> {
        let mut parts = text.rsplitn(3, ':');
        let partition = parts.next()?.parse().ok()?;
        let topic_id = parts.next()?.parse().ok()?;
        let group = parts.next().filter(|group| !group.trim().is_empty())?;
        Some(ShareKey { group: group.into(), topic_id, partition })
    }
}

impl fmt::Display for ShareKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.group, self.topic_id, self.partition)
    }
}

/// The state of a share partition, or a change to it. The default is that of a key without state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    /// The group epoch at which the state was initialized or reset.
    pub state_epoch: i32,
    /// The epoch of the last partition leader that read the state.
    pub leader_epoch: LeaderEpoch,
    /// All records before it are finished; -1 until a leader has chosen it.
    pub start_offset: Offset,
    /// The number of finished records from the start offset on; -1 if unknown.
    pub complete_count: i32,
    /// The leader epoch in the log to which the state refers, which reveals a truncation. `None` if unknown.
    pub log_epoch: Option<LogEpoch>,
    /// The records that were deleted before they were finished.
    pub deleted: Option<DeletedRecords>,
    /// The records that reached the delivery limit and got no dead letter.
    pub skipped: Option<SkippedRecords>,
    /// The states of records from the start offset on.
    pub batches: Vec<StateBatch>,
}

impl Default for ShareState {
    fn default() -> Self {
        ShareState {
            state_epoch: 0,
            leader_epoch: NO_EPOCH,
            start_offset: NO_OFFSET,
            complete_count: -1,
            log_epoch: None,
            deleted: None,
            skipped: None,
            batches: Vec::new(),
        }
    }
}

impl ShareState {
    /// The state after a change. Nothing moves backwards, so a repeated or late write is harmless.
    pub(super) fn updated(&self, change: &ShareState) -> ShareState {
        let header = self.header_after(change);
        ShareState { batches: merge(&self.batches, &change.batches, header.start_offset), ..header }
    }

    /// Like `updated`, but the result has no batches.
    pub(super) fn header_after(&self, change: &ShareState) -> ShareState {
        // A change with a lower start offset is older than the state. A start offset of -1 leaves the offset as it is,
        // and does not make a change late.
        let is_late = (0..self.start_offset).contains(&change.start_offset);
        let log_epoch = if is_late {
            self.log_epoch
        } else if change.log_epoch.is_none() {
            // A Kafka leader writes no epoch, so the epoch is unknown after its change.
            None
        } else {
            self.log_epoch.max(change.log_epoch)
        };

        // Only an initialization changes the state epoch.
        ShareState {
            state_epoch: self.state_epoch,
            leader_epoch: self.leader_epoch.max(change.leader_epoch),
            start_offset: self.start_offset.max(change.start_offset),
            complete_count: if is_late { self.complete_count } else { change.complete_count },
            log_epoch,
            deleted: self.deleted.max(change.deleted),
            skipped: self.skipped.max(change.skipped),
            batches: Vec::new(),
        }
    }
}

/// Combines batches into sorted, disjoint ones from `start_offset` on. A batch is an inclusive range of offsets with
/// one delivery state and count. Where batches overlap, the higher delivery count wins, then the later state in the
/// order available, acquired, acknowledged, archiving, archived. Equal neighbours are joined.
pub fn merge(old: &[StateBatch], new: &[StateBatch], start_offset: Offset) -> Vec<StateBatch> {
    let mut sorted: Vec<_> = old.iter().chain(new).filter(|batch| batch.last_offset >= start_offset).collect();
    sorted.sort_by_key(|batch| batch.first_offset);

    // Sweep over the offsets. The heap has the batches that begin at or before `position`, with the winner on top.
    let mut upcoming = sorted.into_iter().peekable();
    let mut begun = BinaryHeap::new();
    let mut merged: Vec<StateBatch> = Vec::new();
    let mut position = start_offset;
    loop {
        while let Some(batch) = upcoming.next_if(|batch| batch.first_offset <= position) {
            begun.push((batch.delivery_count, batch.state, batch.last_offset));
        }
        // A batch that has ended is removed only when it reaches the top, because it has no effect before then.
        while begun.peek().is_some_and(|&(_, _, last_offset)| last_offset < position) {
            begun.pop();
        }

        let next_first = upcoming.peek().map(|batch| batch.first_offset);
        let Some(&(delivery_count, state, winner_last)) = begun.peek() else {
            // No batch covers this offset, so skip the gap.
            let Some(first) = next_first else { return merged };
            position = first;
            continue;
        };

        // The winner is certain only until the next batch begins.
        let last_offset = next_first.map_or(winner_last, |first| winner_last.min(first - 1));
        if let Some(previous) = merged.last_mut()
            && previous.last_offset + 1 == position
            && previous.state == state
            && previous.delivery_count == delivery_count
        {
            previous.last_offset = last_offset;
        } else {
            merged.push(StateBatch { first_offset: position, last_offset, state, delivery_count });
        }

        // If this batch ends at the largest possible offset, nothing can follow it.
        let Some(next) = last_offset.checked_add(1) else { return merged };
        position = next;
    }
}

/// Converts state batches into one of the generated structs of requests and records, which have the same fields.
#[macro_export]
macro_rules! encode_batches {
    ($batches:expr, $module:ident) => {
        Vec::from_iter($batches.iter().map(|batch| $module::StateBatche {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.state.id(),
            delivery_count: batch.delivery_count,
            ..Default::default()
        }))
    };
}

/// The reverse of [`encode_batches`]; `None` if a batch has an unknown state.
#[macro_export]
macro_rules! decode_batches {
    ($batches:expr) => {
        Option::<Vec<_>>::from_iter($batches.iter().map(|batch| {
            $crate::DeliveryState::from_id(batch.delivery_state).map(|state| $crate::StateBatch {
                first_offset: batch.first_offset,
                last_offset: batch.last_offset,
                state,
                delivery_count: batch.delivery_count,
            })
        }))
    };
}
