//! Administration of an empty share group: altering and deleting its offsets, and deleting the group.
//!
//! No member can join until the share coordinators have responded.

use std::collections::{BTreeMap, BTreeSet};

use state_machine::Ticket;
use types::{ErrorCode, Offset, Str, Uuid};

use super::context::Draft;
use super::record::Entry;
use crate::budget::WriteBudget;
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;

impl DecisionContext<'_> {
    /// Creates the group if it does not exist.
    pub(super) fn alter_share_offsets(
        &mut self,
        ticket: Ticket,
        group_id: &Str,
        offsets: BTreeMap<(Uuid, i32), Offset>,
    ) -> Result<(), Refusal> {
        let mut draft = self.open_share(group_id)?;
        self.check_idle(&draft)?;
        if offsets.keys().any(|(id, _)| draft.group.topics.deleting.contains(id)) {
            return Err(ErrorCode::CoordinatorLoadInProgress.into());
        }
        // The new state epoch fences leaders that still have the old state.
        draft.bump_epoch(&self.soft.topics);
        draft.change_topics(|state| {
            for &(id, number) in offsets.keys() {
                state.mark_reset(id, number);
            }
        });
        self.order_initialization(draft, offsets, Some(ticket))
    }

    pub(super) fn delete_share_offsets(
        &mut self,
        ticket: Ticket,
        group_id: &Str,
        topics: Option<BTreeSet<Uuid>>,
    ) -> Result<(), Refusal> {
        let draft = self.share_draft(group_id)?;
        self.check_idle(&draft)?;
        let topics = topics.unwrap_or_else(|| draft.group.topics.names.keys().copied().collect());
        self.order_deletion(draft, &topics, Some(ticket))
    }

    /// Deletes a group whose offsets are deleted. Returns `None` if the decision is full.
    pub(crate) fn delete_share_group(&mut self, group_id: &Str, budget: &mut WriteBudget) -> Option<ErrorCode> {
        let mut draft = match self.share_draft(group_id).and_then(|draft| self.check_idle(&draft).map(|()| draft)) {
            Ok(draft) if draft.group.topics.names.is_empty() => draft,
            Ok(_) => return Some(ErrorCode::CoordinatorLoadInProgress),
            Err(refusal) => return Some(refusal.code),
        };
        // Kafka's replay requires this order.
        for entry in [Entry::TargetEpoch(None), Entry::Topics(None), Entry::Group(None)] {
            draft.write(entry);
        }
        if draft.records.iter().take_while(|record| budget.admits(record)).count() == 0 {
            return None;
        }
        self.out.records.append(&mut draft.records);
        self.soft.shares.remove(group_id);
        self.share_drafts.insert(draft.id, None);
        Some(ErrorCode::None)
    }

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
