//! DeleteGroups (42), versions 0-2: an administrator removes empty groups with all their offsets.
//!
//! A group may have more offsets than one decision can write. It is then removed in steps, with its own tombstone last,
//! so that a coordinator that starts in between still knows the group. Between the steps, joins and commits fail with a
//! retriable error, and the retry finds a new group. Requests are processed one at a time.
//!
//! A *decision* is the handling of one request or timeout. Its records are appended as one batch, which a `WriteBudget`
//! limits.

use std::collections::{BTreeSet, VecDeque};

use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::budget::WriteBudget;
use crate::classic::GroupState;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, GroupRecord};

/// A request to delete groups.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteGroups {
    /// The group ids.
    pub group_ids: Vec<Str>,
}

/// The result for one group.
#[derive(Clone, Debug, PartialEq)]
pub struct DeletedGroup {
    /// The group.
    pub group_id: Str,
    /// The error code.
    pub error: ErrorCode,
}

/// A request whose groups are not all removed yet.
#[derive(Debug)]
pub(crate) struct Deletion {
    ticket: Ticket,
    /// The remaining groups, without duplicates.
    left: VecDeque<Str>,
    /// The results so far.
    deleted: Vec<DeletedGroup>,
}

impl Deletion {
    fn new(ticket: Ticket, group_ids: Vec<Str>) -> Deletion {
        // The response is keyed by group, so a group that is named twice gets one result.
        let mut seen = BTreeSet::new();
        let left = group_ids.into_iter().filter(|group_id| seen.insert(group_id.clone())).collect();
        Deletion { ticket, left, deleted: Vec::new() }
    }

    /// Abandons the request, and returns its ticket and response.
    /// The groups that were not reached have no error yet. The caller adds it with `Answer::refused`.
    pub(crate) fn abandon(self) -> (Ticket, Answer) {
        let left = self.left.into_iter().map(|group_id| DeletedGroup { group_id, error: ErrorCode::None });
        (self.ticket, Answer::DeleteGroups(self.deleted.into_iter().chain(left).collect()))
    }
}

impl DecisionContext<'_> {
    /// Queues the request, or fails it with a retriable error if the queue is full.
    pub(crate) fn delete_groups(&mut self, ticket: Ticket, command: DeleteGroups) {
        let deletion = Deletion::new(ticket, command.group_ids);
        if self.soft.deletions.len() >= self.soft.options.max_pending_deletions {
            self.soft.rejections.note(&state_machine::limits::PENDING_DELETIONS);
            let (ticket, answer) = deletion.abandon();
            self.answer(ticket, answer.refused(ErrorCode::CoordinatorLoadInProgress));
            return;
        }
        self.soft.deletions.push_back(deletion);
        // Behind another request, this one is started by that request's timer.
        if self.soft.deletions.len() == 1 {
            self.continue_deletions();
        }
    }

    /// Removes as much as one decision may write; the rest follows at once.
    pub(crate) fn continue_deletions(&mut self) {
        let mut budget = WriteBudget::new(&self.soft.options);
        while let Some(mut deletion) = self.soft.deletions.pop_front() {
            while let Some(group_id) = deletion.left.pop_front() {
                let Some(error) = self.delete_group(&group_id, &mut budget) else {
                    deletion.left.push_front(group_id);
                    self.soft.deletions.push_front(deletion);
                    self.soft.timers.schedule(Timer::Deletions, self.now.monotonic);
                    return;
                };
                // `deleting` names a partly removed group, and this one is finished.
                self.soft.deleting = None;
                deletion.deleted.push(DeletedGroup { group_id, error });
            }
            self.answer(deletion.ticket, Answer::DeleteGroups(deletion.deleted));
        }
    }

    /// Deletes a group and returns the result; `None` if the rest of it does not fit into this decision. The caller
    /// then calls it again in the next one.
    fn delete_group(&mut self, group_id: &Str, budget: &mut WriteBudget) -> Option<ErrorCode> {
        if !self.has_group(group_id) {
            // If the deletion had begun, the last offsets have expired since, and the group with them.
            let is_begun = self.soft.is_being_deleted(group_id);
            return Some(if is_begun { ErrorCode::None } else { ErrorCode::GroupIdNotFound });
        }
        // A share group has no committed offsets. The broker deletes its share state before the group can be removed.
        if self.share_group(group_id).is_some() {
            return self.delete_share_group(group_id, budget);
        }

        // Only classic groups are in `soft.groups`, which is in-memory state.
        let live = self.soft.groups.get(group_id.as_str());
        if live.is_some_and(|group| group.state() != GroupState::Empty) {
            return Some(ErrorCode::NonEmptyGroup);
        }
        // A group of the consumer or streams protocol must have no members either.
        let is_consumer = self.consumer_group(group_id).is_some();
        let is_streams = self.streams_group(group_id).is_some();
        if self.has_consumers(group_id) || self.has_streams_members(group_id) {
            return Some(ErrorCode::NonEmptyGroup);
        }

        let group_tombstones = if is_consumer {
            self.consumer_tombstones(group_id)
        } else if is_streams {
            self.streams_tombstones(group_id)
        } else {
            vec![GroupRecord::group_tombstone(group_id)]
        };
        // `durable` is the state that the log describes, without the records of this decision.
        let records = self.durable.offset_tombstones(group_id).chain(group_tombstones);
        for record in records {
            if !budget.admits(&record) {
                // The written tombstones are applied before the next step, which therefore finds only the remaining
                // offsets.
                self.soft.deleting = Some(group_id.clone());
                return None;
            }
            self.out.records.push(record);
        }

        // This drops the group's in-memory state and timers. The tombstones are applied only when the decision ends, so
        // the `forget_` calls hide the group until then.
        self.drop_soft_state(group_id);
        if is_consumer {
            self.forget_consumer_group(group_id);
        } else if is_streams {
            self.forget_streams_group(group_id);
        }
        Some(ErrorCode::None)
    }
}
