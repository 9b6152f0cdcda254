//! Removes members that leave, or that miss their session or rebalance timeout.
//!
//! If one member is removed and all others use the classic protocol, the group may become classic (`downgrade.rs`).
//!
//! A `Draft` is a working copy of the group, whose changes take effect only with `commit_draft`. A *held heartbeat* is
//! one whose response is delayed until the member's assignment changes or its time is up.
//! `self.soft` is the state that the coordinator keeps only in memory, such as timers and topic metadata.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::ConsumerHeartbeatAnswer;
use super::draft::Draft;
use super::heartbeat::{ConsumerHeartbeat, Refusal, check_instance, unknown_member};
use super::member::{AWAY, ConsumerMember};
use super::partitions::HeldPartitions;
use super::record::ConsumerEntry;
use super::target::Target;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{Answer, EventKind, RebalanceReason, Timeout};

impl DecisionContext<'_> {
    /// Handles a heartbeat with epoch -1, which leaves, or -2 (`AWAY`), with which a static member leaves temporarily.
    pub(super) fn consumer_leave(&mut self, ticket: Ticket, command: &ConsumerHeartbeat) -> Result<(), Refusal> {
        let joins = false;
        // Only a join may create the group or upgrade a classic one. The second value reports an upgrade, so it is
        // false.
        let (draft, _) = self.open_consumers(&command.group_id, joins)?;
        let group = draft.group();
        let member_id = match &command.instance_id {
            None => group.member_id(&command.member_id).cloned(),
            Some(instance_id) => {
                let current = group.of_instance(instance_id).ok_or_else(|| {
                    Refusal::new(ErrorCode::UnknownMemberId, format!("Instance id {instance_id} is unknown."))
                })?;
                check_instance(current, instance_id, &command.member_id)?;
                Some(current.clone())
            }
        };
        let member_id = member_id.ok_or_else(|| unknown_member(&draft.id, &command.member_id))?;

        // `refused` only supplies the empty fields of this successful response.
        let answer = ConsumerHeartbeatAnswer {
            member_id: Some(member_id.clone()),
            member_epoch: command.member_epoch,
            ..ConsumerHeartbeatAnswer::refused(ErrorCode::None.into())
        };
        // The caller has rejected `AWAY` from a member without an instance id.
        if command.member_epoch == AWAY {
            self.leave_temporarily(draft, &member_id)?;
        } else {
            self.remove_consumers(draft, &[member_id], RebalanceReason::Left)?;
        }
        self.answer(ticket, Answer::ConsumerHeartbeat(answer));
        Ok(())
    }

    /// A static member leaves temporarily. It keeps its assignment until its session expires.
    fn leave_temporarily(&mut self, mut draft: Draft<'_>, member_id: &Str) -> Result<(), Refusal> {
        let mut member = draft.group().member(member_id).cloned().unwrap_or_else(ConsumerMember::new);
        member.epoch = AWAY;
        // Leaving completes its revocation, for which other members may be waiting.
        member.revoking = HeldPartitions::new();
        draft.write(ConsumerEntry::assignment(member_id, &member));

        let group_id = draft.id.clone();
        self.commit_draft(draft)?;
        self.soft.timers.cancel(Timer::Revocation { group: group_id.clone(), member: member_id.clone() });
        // Its held heartbeat gets its response, and the other members get the partitions that it has released. The
        // group epoch stays, so no new target is due.
        self.release_consumer(&group_id, member_id);
        let has_changed = true;
        self.expect_target(&group_id, Target::Current, has_changed);
        Ok(())
    }

    /// Takes members out of the group, and starts a rebalance for the others. The held heartbeats of the removed
    /// members fail with UNKNOWN_MEMBER_ID. Fails without any effect if the records exceed the batch size or the memory
    /// limit.
    pub(super) fn remove_consumers(
        &mut self,
        mut draft: Draft<'_>,
        member_ids: &[Str],
        reason: RebalanceReason,
    ) -> Result<(), Refusal> {
        let group_id = draft.id.clone();
        // The group becomes classic if all other members use that protocol, and the migration policy allows it.
        if let [member_id] = member_ids
            && self.may_downgrade_without(draft.group(), member_id)
        {
            return self.downgrade_without(draft, member_id, reason);
        }

        for member_id in member_ids {
            let pattern = draft.group().member(member_id).and_then(|member| member.pattern().cloned());
            draft.write_all(ConsumerEntry::member_tombstones(member_id));
            // The group stores the topics that each subscribed regex matches. A tombstone deletes that entry with the
            // regex's last subscriber. The draft already lacks this member.
            if let Some(pattern) = pattern
                && draft.group().subscribers_of(&pattern) == 0
            {
                draft.write(ConsumerEntry::Regex(pattern, None));
            }
        }

        let topics = self.soft.topics.clone();
        // The new epoch is stored with a hash of the subscribed topics' metadata. The reason and the member only go
        // into the broker's log.
        draft.bump_epoch(&topics, reason, member_ids.first());
        // This computes the new target assignment, unless the minimum interval between two assignments delays it. The
        // result says whether it is delayed, and for how long.
        let target = self.retarget(&mut draft)?;

        self.commit_draft(draft)?;
        for member_id in member_ids {
            self.forget_consumer(&group_id, member_id, ErrorCode::UnknownMemberId);
        }
        // This sets the group's timer for a delayed target. With `has_changed`, the timer fires at once if other
        // members have held heartbeats, because their assignments may have changed.
        let has_changed = true;
        self.expect_target(&group_id, target, has_changed);
        Ok(())
    }

    /// Removes a member that has missed its session or rebalance timeout.
    pub(crate) fn fence_consumer(&mut self, group_id: &Str, member_id: &Str, timeout: Timeout) {
        let draft = self.draft(group_id);
        if draft.group().member(member_id).is_some() {
            let removed =
                self.remove_consumers(draft, std::slice::from_ref(member_id), RebalanceReason::TimedOut(timeout));
            if removed.is_ok() {
                self.soft.events.push(group_id, Some(member_id), EventKind::MemberTimedOut(timeout));
            } else {
                // The records do not fit into a batch now. Try again after another session timeout, when the group may
                // be smaller.
                let session_ms = self.soft.options.of_group(group_id).session_timeout_ms;
                self.restart_consumer_session(group_id, member_id, session_ms);
            }
        }
    }
}
