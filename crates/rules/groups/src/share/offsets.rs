//! Administration of an empty share group: altering and deleting its offsets, and deleting the group.
//!
//! No member can join until the share coordinators have responded.
//!
//! A `Draft` is a working copy of the group. An *order* is a set of requests to the share coordinators, which store the
//! state of each partition. A `Ticket` identifies the administrator's request, which gets its response when the order
//! is done.

use std::collections::{BTreeMap, BTreeSet};

use state_machine::Ticket;
use types::{ErrorCode, Offset, Str, Uuid};

use super::context::Draft;
use super::record::Entry;
use crate::budget::WriteBudget;
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;

impl DecisionContext<'_> {
    /// Sets new start offsets, by topic id and partition, and creates the group if it does not exist. `Ok` only means
    /// that the order has begun.
    pub(super) fn alter_share_offsets(
        &mut self,
        ticket: Ticket,
        group_id: &Str,
        offsets: BTreeMap<(Uuid, i32), Offset>,
    ) -> Result<(), Refusal> {
        let mut draft = self.open_share(group_id)?;
        self.check_idle(&draft)?;
        // A topic's old state is still being deleted, so the client gets a retriable error.
        if offsets.keys().any(|(id, _)| draft.group.topics.deleting.contains(id)) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        // The group epoch is also the epoch of the state in the share coordinators, so raising it fences the partition
        // leaders that have the old state. `soft.topics` is the coordinator's in-memory copy of the cluster's topics.
        // The epoch is stored with a hash of the subscribed ones.
        draft.bump_epoch(&self.soft.topics);
        // A mirror may copy this group's offsets from another cluster. The mark keeps it from undoing the reset, and is
        // not set in other topics.
        draft.change_topics(|state| {
            for &(id, number) in offsets.keys() {
                state.mark_reset(id, number);
            }
        });
        // This records the intent, and orders that the partitions get state with these start offsets.
        self.order_initialization(draft, offsets, Some(ticket))
    }

    /// Deletes the group's share state in these topics, or in all for `None`.
    pub(super) fn delete_share_offsets(
        &mut self,
        ticket: Ticket,
        group_id: &Str,
        topics: Option<BTreeSet<Uuid>>,
    ) -> Result<(), Refusal> {
        let draft = self.share_draft(group_id)?;
        self.check_idle(&draft)?;
        // `names` has the topics in which the group has share state, or is about to get or lose it.
        let topics = topics.unwrap_or_else(|| draft.group.topics.names.keys().copied().collect());
        self.order_deletion(draft, &topics, Some(ticket))
    }

    /// Deletes a group whose offsets are deleted. Returns `None` if the decision is full.
    /// A decision is the handling of one request or timeout, and `budget` limits the size of its records.
    pub(crate) fn delete_share_group(&mut self, group_id: &Str, budget: &mut WriteBudget) -> Option<ErrorCode> {
        let mut draft = match self.share_draft(group_id).and_then(|draft| self.check_idle(&draft).map(|()| draft)) {
            Ok(draft) if draft.group.topics.names.is_empty() => draft,
            // The group still has share state, which the broker deletes first. The error is retriable.
            Ok(_) => return Some(ErrorCode::CoordinatorLoadInProgress),
            Err(refusal) => return Some(refusal.code),
        };
        // Kafka's replay requires this order.
        for entry in [Entry::TargetEpoch(None), Entry::Topics(None), Entry::Group(None)] {
            draft.write(entry);
        }
        // The three tombstones are small, and are written together if the budget admits the first.
        if draft.records.iter().take_while(|record| budget.admits(record)).count() == 0 {
            return None;
        }
        self.out.records.append(&mut draft.records);
        self.soft.shares.remove(group_id);
        // `None` hides the group from the rest of this decision.
        self.share_drafts.insert(draft.id, None);
        Some(ErrorCode::None)
    }

    /// Fails if the group has members, or with a retriable error if an order is running.
    pub(super) fn check_idle(&self, draft: &Draft) -> Result<(), Refusal> {
        if !draft.group.members.is_empty() {
            Err(Refusal::new(ErrorCode::NonEmptyGroup, "The group is not empty. Stop its members first."))
        } else if self.soft.pending_order(&draft.id).is_some() {
            Err(ErrorCode::CoordinatorLoadInProgress.into())
        } else {
            Ok(())
        }
    }
}
