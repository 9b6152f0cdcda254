//! The basic steps that the heartbeats, leaves and timers of consumer groups share.
//!
//! A *decision* is the coordinator's handling of one request or timeout. A `Draft` is a working copy of a group, with
//! the records that the decision has written for it. The *target* is the assignment that the coordinator has computed
//! for the group's epoch. A *held heartbeat* is one whose response is delayed until the member's assignment changes or
//! its time is up. *Soft* state is kept only in memory, and *durable* state is built from the log's records.

use std::collections::BTreeSet;

use state_machine::for_newcomers;
use types::{ErrorCode, Str, Uuid};

use super::ConsumerHeartbeatAnswer;
use super::draft::Draft;
use super::group::ConsumerGroup;
use super::heartbeat::{Change, Refusal};
use super::member::{ConsumerMember, MemberState};
use super::partitions::Partitions;
use super::reconcile::Step;
use super::record::ConsumerEntry;
use super::target::Target;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, EventKind, MemberClient};

impl<'a> DecisionContext<'a> {
    /// A group of the consumer protocol, with the changes of this decision.
    pub(crate) fn consumer_group(&self, group_id: &str) -> Option<&ConsumerGroup> {
        match self.drafts.get(group_id) {
            Some(changed) => changed.as_ref(),
            None => self.durable.consumers.get(group_id),
        }
    }

    /// A draft of a group of the consumer protocol, or of a new one.
    pub(crate) fn draft(&self, group_id: &Str) -> Draft<'a> {
        // The id outlives the request, so it is the stored one, or a copy that is detached from the request's buffer.
        let key = self.durable.consumers.get_key_value(group_id.as_str());
        let id = key.map_or_else(|| group_id.detached(), |(id, _)| id.clone());

        match self.drafts.get(group_id.as_str()) {
            Some(Some(changed)) => Draft::continued(id, changed.clone()),
            // This decision has removed the group, so the draft starts empty.
            Some(None) => Draft::of(id, None),
            None => Draft::of(id, key.map(|(_, group)| group)),
        }
    }

    /// A draft of the group that a member names. A join creates the group, or upgrades the classic group of this id.
    /// After an upgrade the second value is true, and the caller must remove the classic group when it commits the
    /// draft.
    pub(super) fn open_consumers(&self, group_id: &Str, joins: bool) -> Result<(Draft<'a>, bool), Refusal> {
        if self.consumer_group(group_id).is_some() {
            return Ok((self.draft(group_id), false));
        }
        if self.streams_group(group_id).is_some() || self.share_group(group_id).is_some() {
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Group {group_id} is not a consumer group.")));
        }
        if !joins {
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("Consumer group {group_id} not found.")));
        }

        let mut draft = Draft::of(group_id.detached(), None);
        // The other group types are excluded above.
        let is_classic = self.has_group(group_id);
        if is_classic {
            self.upgrade(&mut draft)?;
        } else if !self.has_capacity_for_group() {
            return Err(ErrorCode::PolicyViolation.into());
        }
        Ok((draft, is_classic))
    }

    /// Adds a draft's records to the decision, and makes its group the one that the rest of the decision sees. Fails
    /// without any effect on the group if the records do not fit into one batch of `__consumer_offsets`, or if the
    /// group would exceed the memory limit.
    pub(crate) fn commit_draft(&mut self, draft: Draft<'_>) -> Result<(), Refusal> {
        self.check_size(&draft.id, draft.records())?;
        let growth = self.check_memory(&draft)?;
        // One decision may let many groups grow, so the next check must see this growth before the records are applied.
        // `consumer_bytes` is this coordinator's part of the node's total, which `check_memory` reads. `share_usage`
        // later resets it to the size of the durable state.
        self.soft.consumer_bytes.set(self.soft.consumer_bytes.amount() + growth);

        // `rebalance` is set if the draft has raised the group epoch. It has the reason, and the member that caused it,
        // if any. The event is for the broker's log, and `identify` adds that member's client id and host to it.
        if let Some((reason, member_id)) = &draft.rebalance {
            let raised = EventKind::ConsumerRebalance { epoch: draft.group().epoch, reason: *reason };
            self.soft.events.push(&draft.id, member_id.as_deref(), raised);
            if let Some(id) = member_id {
                // A member that was removed is only in the group before the draft.
                let member = draft.group().member(id).or_else(|| self.consumer_group(&draft.id)?.member(id));
                let client = member.map(|member| {
                    MemberClient::new(&member.client_id, &member.client_host, Some(member.rebalance_timeout_ms))
                });
                self.soft.events.identify(id, client);
            }
        }

        let id = draft.id.clone();
        let (mut records, changed) = draft.finish();
        // `changed` is `None` if the decision has not changed the group. In `drafts`, `None` would mark it as removed.
        if let Some(changed) = changed {
            self.drafts.insert(id, Some(changed));
        }
        self.out.records.append(&mut records);
        Ok(())
    }

    /// Returns the group's growth in bytes, if it fits into the memory limit. Joins and larger subscriptions have a
    /// lower limit, which reserves memory for the topics of the existing members.
    pub(super) fn check_memory(&self, draft: &Draft<'_>) -> Result<usize, Refusal> {
        let before = self.consumer_group(&draft.id).map_or(0, ConsumerGroup::bytes);
        let growth = draft.group().bytes().saturating_sub(before);
        let subscriptions_grow = self.subscriptions_grow(draft);
        let limit = self.soft.options.max_member_bytes;
        // `for_newcomers` is seven eighths of the limit.
        let limit = if subscriptions_grow { for_newcomers(limit) } else { limit };
        if growth == 0 || self.soft.usage.member_bytes().saturating_add(growth) <= limit {
            return Ok(growth);
        }

        self.soft.rejections.note(&state_machine::limits::MEMBER_MEMORY);
        let message = "The memory limit for group members is reached (vltava.group.memory.bytes).";
        // Clients stop at the first code and retry at the second.
        let code =
            if subscriptions_grow { ErrorCode::GroupMaxSizeReached } else { ErrorCode::CoordinatorLoadInProgress };
        Err(Refusal::new(code, message))
    }

    /// Do members join in this draft, or subscribe to more?
    fn subscriptions_grow(&self, draft: &Draft<'_>) -> bool {
        draft.group().subscription_bytes() > self.consumer_group(&draft.id).map_or(0, ConsumerGroup::subscription_bytes)
    }

    /// Computes the target for the group's epoch if it is due. If it does not fit into memory, a join or a larger
    /// subscription is rejected. Otherwise the members keep their assignments, and the next heartbeat tries again.
    /// The result has the time until the target is due, or is `Current` if the caller has nothing to schedule.
    pub(super) fn retarget(&mut self, draft: &mut Draft<'_>) -> Result<Target, Refusal> {
        if draft.group().epoch <= draft.group().target_epoch {
            return Ok(Target::Current);
        }
        // The assignor does not run for a draft that is too large even without its target.
        self.check_memory(draft)?;

        let mut with_target = draft.clone();
        let target =
            with_target.update_target(&self.soft.topics, self.soft.options.of_group(&draft.id), self.now.wall_ms);
        match self.check_memory(&with_target) {
            Ok(_) => *draft = with_target,
            Err(refusal) if self.subscriptions_grow(&with_target) => return Err(refusal),
            Err(_) => {
                // `note_assignment` keeps a list of the groups whose target did not fit, for the operator.
                let has_fitted = false;
                self.soft.note_assignment(&draft.id, has_fitted);
                return Ok(Target::Current);
            }
        }
        let has_fitted = true;
        self.soft.note_assignment(&draft.id, has_fitted);
        Ok(target)
    }

    /// Reconciles a member as far as is possible now, and writes the result.
    /// Returns the member after that step toward its target. `change.after` is the member with the request applied.
    /// `owned` has the partitions that it reports as its own, and is `None` if it has not reported them.
    pub(super) fn reconcile(
        &self,
        draft: &mut Draft<'_>,
        change: &Change,
        has_subscription_changed: bool,
        owned: Option<&Partitions>,
    ) -> Result<ConsumerMember, Refusal> {
        let group = draft.group();
        let target_epoch = group.target_epoch;
        let member = &change.after;
        if member.is_reconciled_to(target_epoch) && !has_subscription_changed {
            return Ok(member.clone());
        }

        let nothing = Partitions::new();
        let target = group.target(&change.id).unwrap_or(&nothing);
        let subscribed: BTreeSet<Uuid> = self.soft.topics.ids(&group.topics_of(member));
        let step = Step { group, target_epoch, target, subscribed: &subscribed, has_subscription_changed, owned };
        // The step fails only for a member in a state that a newer version has written.
        let after = step.take(member)?;
        // An unchanged epoch can be from a stored record, so only a new one is checked.
        debug_assert!(
            after.epoch == member.epoch || after.epoch <= target_epoch,
            "a member gets an epoch above the target's"
        );
        if after != *member {
            draft.write(ConsumerEntry::assignment(&change.id, &after));
        }
        Ok(after)
    }

    /// A member must revoke partitions within its rebalance timeout.
    pub(super) fn time_revocation(
        &mut self,
        group_id: &Str,
        member_id: &Str,
        before: &ConsumerMember,
        after: &ConsumerMember,
    ) {
        let timer = Timer::Revocation { group: group_id.clone(), member: member_id.clone() };
        // A member with the classic protocol has deadlines for its join and its sync instead. `classic_members.rs`
        // starts those.
        if after.state != MemberState::UnrevokedPartitions || after.is_classic() {
            self.soft.timers.cancel(timer);
        } else if before.state != MemberState::UnrevokedPartitions
            || before.revoking != after.revoking
            || before.epoch != after.epoch
        {
            // Only a new revocation restarts the timer. Otherwise each heartbeat would extend the deadline.
            self.soft.timers.schedule(timer, self.now.after_ms(after.rebalance_timeout_ms.into()));
        }
    }

    /// Sets the group's timer, which computes the target and responds to the held heartbeats. It fires at once if the
    /// group has changed and a heartbeat is held, and otherwise when a delayed target is due.
    pub(super) fn expect_target(&mut self, group_id: &Str, target: Target, has_changed: bool) {
        let timer = Timer::Consumers(group_id.clone());
        if has_changed && self.has_held(group_id) {
            self.soft.timers.schedule(timer, self.now.monotonic);
        } else if let Target::DueInMs(ms) = target {
            self.soft.timers.schedule(timer, self.now.after_ms(ms));
        }
    }

    fn has_held(&self, group_id: &str) -> bool {
        self.soft.consumers.get(group_id).is_some_and(|members| members.values().any(|member| member.held.is_some()))
    }

    /// Removes a member's soft state, and responds to its held heartbeat with this code.
    pub(super) fn forget_consumer(&mut self, group_id: &Str, member_id: &Str, code: ErrorCode) {
        self.soft.timers.cancel(Timer::Session { group: group_id.clone(), member: member_id.clone() });
        self.soft.timers.cancel(Timer::Revocation { group: group_id.clone(), member: member_id.clone() });
        self.soft.timers.cancel(Timer::HeldHeartbeat { group: group_id.clone(), member: member_id.clone() });
        self.cancel_classic_timers(group_id, member_id);

        let Some(members) = self.soft.consumers.get_mut(group_id.as_str()) else { return };
        let removed = members.remove(member_id.as_str());
        if members.is_empty() {
            self.soft.consumers.remove(group_id.as_str());
        }
        if let Some(ticket) = removed.and_then(|member| member.held) {
            self.answer(ticket, Answer::ConsumerHeartbeat(ConsumerHeartbeatAnswer::refused(code.into())));
        }
    }

    /// Responds to the member's held heartbeat, if it has this ticket.
    pub(crate) fn release_held_consumer(&mut self, group_id: &str, member_id: &str, held: state_machine::Ticket) {
        let members = self.soft.consumers.get(group_id);
        if members.and_then(|members| members.get(member_id)).is_some_and(|member| member.held == Some(held)) {
            self.release_consumer(group_id, member_id);
        }
    }

    /// The heartbeat interval for a response that is sent now.
    /// It is shorter than the configured one for a while after a change, if the client supports that. It is remembered,
    /// because it limits the hold of the next heartbeat.
    pub(super) fn next_interval_ms(&mut self, group_id: &str, member_id: &str) -> i32 {
        let configured_ms = self.soft.options.of_group(group_id).heartbeat_interval_ms;
        let Some(members) = self.soft.consumers.get_mut(group_id) else { return configured_ms };
        let count = members.len();
        let Some(member) = members.get_mut(member_id) else { return configured_ms };

        // `holding` is `None` for a member that gets Kafka's behavior, with no held heartbeats and no short intervals.
        // `is_own_client` means `vltava-client`, which always supports both.
        let holding = self.soft.options.holding(group_id, member.is_own_client);
        member.interval_ms = member.recent_change.interval_ms(self.now, holding, configured_ms, count);
        member.interval_ms
    }

    /// Responds to the member's held heartbeat, if it has one, without a change.
    pub(crate) fn release_consumer(&mut self, group_id: &str, member_id: &str) {
        let members = self.soft.consumers.get_mut(group_id);
        let Some(member) = members.and_then(|members| members.get_mut(member_id)) else { return };
        let Some(ticket) = member.held.take() else { return };
        let timer = Timer::HeldHeartbeat { group: Str::from(group_id), member: Str::from(member_id) };
        self.soft.timers.cancel(timer);

        let member = self.consumer_group(group_id).and_then(|group| {
            let id = group.member_id(member_id)?;
            let epoch = group.member(member_id)?.epoch;
            Some((id.clone(), epoch))
        });
        let interval_ms = self.next_interval_ms(group_id, member_id);
        let answer = match member {
            // Without an assignment, the response leaves the member's current one in effect.
            Some((id, epoch)) => ConsumerHeartbeatAnswer::for_member(&id, epoch, interval_ms, None),
            None => ConsumerHeartbeatAnswer::refused(ErrorCode::UnknownMemberId.into()),
        };
        self.answer(ticket, Answer::ConsumerHeartbeat(answer));
    }
}
