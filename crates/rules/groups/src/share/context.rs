//! Drafts of share groups within a decision, and the in-memory state of an active group.
//!
//! A *decision* is the handling of one request or timeout. *Share state* is a group's delivery state in a partition,
//! which the share coordinators keep. In a `DecisionContext`, `durable` is the state from the log's records, `soft` is
//! the state that is only in memory, and `out` has the records that the decision writes.

use std::sync::Arc;

use types::{ErrorCode, Str};

use super::group::{ShareGroup, StateTopics};
use super::record::{Entry, ShareRecord};
use super::state::PendingOrder;
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::holding::RecentChange;
use crate::timers::Timer;
use crate::{EventKind, GroupRecord, RebalanceReason, Topics};

/// The epoch of a new group, as in Kafka. The first assignment has the next one.
pub(super) const INITIAL_EPOCH: i32 = 1;

/// The in-memory state of a group that has members or an unfinished change of share state.
#[derive(Debug, Default)]
pub(crate) struct LiveShareGroup {
    pub(super) recent_change: RecentChange,
    /// False if the topics or the initialized partitions may have changed since the last heartbeat.
    pub(super) is_current: bool,
    /// The order that awaits its result. An order is a set of requests that initialize or delete share state.
    pub(super) pending: Option<PendingOrder>,
    /// Failed orders in a row.
    pub(super) failures: u32,
}

/// A copy of a group to which the records of the current decision are applied at once.
pub(super) struct Draft {
    pub(super) id: Str,
    pub(super) group: ShareGroup,
    pub(super) records: Vec<GroupRecord>,
    /// Why the epoch was raised, and by which member.
    pub(super) rebalance: Option<(RebalanceReason, Str)>,
}

impl Draft {
    fn new(id: Str, group: ShareGroup) -> Draft {
        Draft { id, group, records: Vec::new(), rebalance: None }
    }

    pub(super) fn write(&mut self, entry: Entry) {
        self.group.apply(&entry);
        self.records.push(GroupRecord::Share(ShareRecord { group: self.id.clone(), entry }));
    }

    /// Raises the group epoch, and stores the hash of the subscribed topics with it, which later shows if they have
    /// changed.
    pub(super) fn bump_epoch(&mut self, topics: &Topics) {
        let epoch = self.group.epoch.max(self.group.target_epoch).max(INITIAL_EPOCH).saturating_add(1);
        debug_assert!(epoch > self.group.epoch || epoch == i32::MAX, "the group epoch does not rise");
        debug_assert!(epoch > self.group.target_epoch || epoch == i32::MAX, "no new target is due");
        self.write(Entry::Group(Some((epoch, topics.hash_of(self.group.subscribed_topics())))));
    }

    /// Writes the state topics if `change` changes them.
    /// They record which partitions have share state, or are about to get or lose it.
    pub(super) fn change_topics(&mut self, change: impl FnOnce(&mut StateTopics)) {
        let mut topics = StateTopics::clone(&self.group.topics);
        change(&mut topics);
        if topics != *self.group.topics {
            self.write(Entry::Topics(Some(Arc::new(topics))));
        }
    }
}

impl DecisionContext<'_> {
    /// A share group, with the changes of this decision.
    pub(crate) fn share_group(&self, group_id: &str) -> Option<&ShareGroup> {
        match self.share_drafts.get(group_id) {
            Some(changed) => changed.as_ref(),
            None => self.durable.shares.get(group_id),
        }
    }

    /// A draft of an existing group.
    pub(super) fn share_draft(&self, group_id: &str) -> Result<Draft, Refusal> {
        match self.durable.shares.get_key_value(group_id).zip(self.share_group(group_id)) {
            Some(((id, _), group)) => Ok(Draft::new(id.clone(), group.clone())),
            None if self.has_group(group_id) => {
                Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a share group.")))
            }
            None => Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Share group {group_id} not found."))),
        }
    }

    /// A draft of an existing or a new group. A group of another type is never converted.
    pub(super) fn open_share(&self, group_id: &Str) -> Result<Draft, Refusal> {
        // The error is retriable, and the retry finds a new group when the deletion is complete.
        if self.soft.is_being_deleted(group_id) {
            Err(ErrorCode::CoordinatorLoadInProgress.into())
        } else if self.has_group(group_id) {
            self.share_draft(group_id)
        } else if self.has_capacity_for_group() {
            Ok(Draft::new(group_id.detached(), ShareGroup::default()))
        } else {
            Err(Refusal::new(ErrorCode::PolicyViolation, "The limit for groups is reached. Delete unused groups."))
        }
    }

    /// Adds a draft's records to the decision, whose later steps then see the changed group. Fails, and changes
    /// nothing, if the records exceed the batch size or the members' memory limit. That limit is lower for a join,
    /// which leaves the rest to the existing members.
    pub(super) fn commit_share(&mut self, mut draft: Draft, is_join: bool) -> Result<(), Refusal> {
        if draft.records.is_empty() {
            return Ok(());
        }

        let growth = draft.group.bytes().saturating_sub(self.share_group(&draft.id).map_or(0, ShareGroup::bytes));
        self.check_limits(&draft.id, &draft.records, growth, is_join)?;

        // The event is for the broker's log, and `identify` adds the member's client id and host to it. A member that
        // was removed is only in the group before the draft.
        if let Some((reason, member_id)) = &draft.rebalance {
            let event = EventKind::ShareRebalance { epoch: draft.group.epoch, reason: *reason };
            self.soft.events.push(&draft.id, Some(member_id), event);
            let before = self.share_group(&draft.id).and_then(|group| group.members.get(member_id));
            let member = draft.group.members.get(member_id).or(before);
            // Members of share groups have no rebalance timeout.
            let client = member.map(|member| crate::MemberClient::new(&member.client_id, &member.client_host, None));
            self.soft.events.identify(member_id, client);
        }

        self.out.records.append(&mut draft.records);
        // `None` would stand for a group that this decision has removed.
        self.share_drafts.insert(draft.id, Some(draft.group));
        Ok(())
    }

    /// Starts the timers of a group that was loaded from the log.
    pub(crate) fn resume_share(&mut self, group_id: &Str, group: &ShareGroup) {
        for member_id in group.members.keys() {
            self.restart_share_session(group_id, member_id);
        }
        // The previous coordinator may have left work unfinished: a deletion, or start offsets from a restore or a
        // mirror that are still arriving.
        if !group.members.is_empty() || !group.topics.deleting.is_empty() || group.topics.arriving().next().is_some() {
            self.recheck_share(group_id);
        }
    }

    pub(super) fn restart_share_session(&mut self, group_id: &Str, member_id: &Str) {
        let timeout_ms = self.soft.options.of_share_group(group_id).session_timeout_ms;
        let timer = Timer::ShareSession { group: group_id.clone(), member: member_id.clone() };
        self.soft.timers.schedule(timer, self.now.after_ms(timeout_ms.into()));
    }

    /// Schedules an immediate comparison of the group's share state with its topics. The next heartbeat then checks
    /// whether the targets are out of date.
    pub(super) fn recheck_share(&mut self, group_id: &Str) {
        self.soft.shares.entry(group_id.clone()).or_default().is_current = false;
        self.soft.timers.schedule(Timer::ShareState(group_id.clone()), self.now.monotonic);
    }

    /// Schedules a check of the groups that subscribe to one of these topics, or that have read a topic with new
    /// partitions. Those get their share state even while the group has no member, so that their lag is reported.
    pub(crate) fn share_topics_changed(&mut self, names: &[Str]) {
        for (group_id, group) in &self.durable.shares {
            let subscribed = group.subscribed_topics();
            let is_subscribed = !subscribed.is_empty() && names.iter().any(|name| subscribed.contains(name));
            if is_subscribed || group.topics.added_partitions(&self.soft.topics).next().is_some() {
                self.recheck_share(group_id);
            }
        }
    }
}
