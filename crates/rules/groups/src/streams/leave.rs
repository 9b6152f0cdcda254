//! Removes members of a streams group that leave or time out. The next heartbeat computes the new target.

use types::Str;

use super::context::Draft;
use super::heartbeat::unknown_member;
use super::record::Entry;
use super::request::{LEAVES, StreamsHeartbeat};
use super::response::StreamsHeartbeatAnswer;
use super::static_member::check_instance;
use crate::consumer::Refusal;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;
use crate::{EventKind, RebalanceReason, Timeout};

impl DecisionContext<'_> {
    /// Handles a heartbeat that leaves. Epoch -1 (`LEAVES`) removes the member. Epoch -2 only marks a static member as
    /// absent.
    pub(super) fn leave_streams(&mut self, request: &StreamsHeartbeat) -> Result<StreamsHeartbeatAnswer, Refusal> {
        let mut draft = self.streams_draft(&request.group_id)?;
        // Rejects an instance id of another member. The returned id matters only for a join.
        check_instance(&draft.group, request)?;
        let member = draft.group.members.get_key_value(&request.member_id);
        let member_id = member.ok_or_else(|| unknown_member(request))?.0.clone();

        // The remaining members get the status SHUTDOWN_APPLICATION, which names the first member that requested it.
        if request.shutdown_application {
            self.soft.streams.entry(draft.id.clone()).or_default().shutdown_by.get_or_insert_with(|| member_id.clone());
        }

        if request.member_epoch == LEAVES {
            self.remove_streams_member(draft, &member_id, RebalanceReason::Left)?;
        } else {
            // The member keeps its tasks until its session expires, so that timer continues. The tasks that it was
            // revoking are free at once.
            let revocation = Timer::StreamsRevocation { group: draft.id.clone(), member: member_id.clone() };
            draft.suspend_member(&member_id);
            // The memory limit for existing members applies, and not the lower one for joins.
            let is_join = false;
            self.commit_streams(draft, is_join)?;
            self.soft.timers.cancel(revocation);
        }
        Ok(StreamsHeartbeatAnswer { member_id, member_epoch: request.member_epoch, ..Default::default() })
    }

    /// Removes a member whose session or rebalance timeout has expired.
    pub(crate) fn fence_streams_member(&mut self, group_id: &Str, member_id: &Str, timeout: Timeout) {
        let Ok(draft) = self.streams_draft(group_id) else { return };
        if !draft.group.members.contains_key(member_id) {
            return;
        }
        match self.remove_streams_member(draft, member_id, RebalanceReason::TimedOut(timeout)) {
            Ok(()) => self.soft.events.push(group_id, Some(member_id), EventKind::MemberTimedOut(timeout)),
            // The tombstones exceed `max.message.bytes`, which an operator may raise. A new session makes the removal
            // run again when it expires.
            Err(_) => self.restart_streams_session(group_id, member_id),
        }
    }

    /// Writes the member's tombstones into `draft`, a working copy of the group, and starts a rebalance. Fails without
    /// a change if the records exceed a limit.
    fn remove_streams_member(
        &mut self,
        mut draft: Draft,
        member_id: &Str,
        reason: RebalanceReason,
    ) -> Result<(), Refusal> {
        for entry in Entry::member_tombstones(member_id) {
            draft.write(entry);
        }
        // The new group epoch makes a new target assignment due. Its record also stores the basis, which does not
        // change here: a hash of the topics' metadata, the validated topology epoch and the number of standby replicas.
        // `reason` and `member_id` are for the event that reports the rebalance.
        draft.bump_epoch(draft.group.basis, reason, member_id);
        let group_id = draft.id.clone();
        let is_empty = draft.group.is_empty();
        if is_empty {
            // No heartbeat will compute a target for an empty group, so this marks the target as current for the new
            // epoch. The retention of the group's offsets starts at this time.
            draft.write(Entry::target_epoch(draft.group.epoch, self.now.wall_ms));
        }

        // Committing adds the draft's records to those that the coordinator will append. The memory limit for existing
        // members applies, and not the lower one for joins.
        let is_join = false;
        self.commit_streams(draft, is_join)?;

        // The in-memory state (`soft`) changes only after the records were accepted. It exists only for a group with
        // members, and `delivered_with` has the epoch with which each member got its tasks.
        self.cancel_streams_timers(&group_id, member_id);
        if is_empty {
            self.soft.streams.remove(&group_id);
        } else if let Some(live) = self.soft.streams.get_mut(&group_id) {
            live.delivered_with.remove(member_id);
        }
        Ok(())
    }

    pub(super) fn cancel_streams_timers(&mut self, group_id: &Str, member_id: &Str) {
        let group = group_id.clone();
        let member = member_id.clone();
        self.soft.timers.cancel(Timer::StreamsSession { group: group.clone(), member: member.clone() });
        self.soft.timers.cancel(Timer::StreamsRevocation { group, member });
    }
}
