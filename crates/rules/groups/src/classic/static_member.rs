//! A static member returns (KIP-345): a process with the same `group.instance.id` and no member id replaces the
//! previous member, which is fenced. A stable group does not rebalance for this unless its protocol changes.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use super::join::{JoinAnswer, JoinGroup};
use super::{GroupContext, GroupState};
use crate::{Answer, RebalanceReason};

impl GroupContext<'_> {
    /// Gives the member `new_id` and the request's metadata, and rebalances the group if that is necessary.
    pub(crate) fn replace_static_member(&mut self, ticket: Ticket, command: JoinGroup, old_id: Str, new_id: Str) {
        let old_leader = self.group.leader.clone();
        let can_skip = command.supports_skipping_assignment;
        self.fence(&old_id, &new_id);
        self.restart_session(&new_id);
        // This parks the join. It gets its response from `keep_generation`, or at the end of the join phase.
        self.renew_member(ticket, &new_id, command);

        match self.group.state() {
            // `elected_protocol` repeats the members' vote on the protocol, with this member's new preferences.
            GroupState::Stable if self.group.members.elected_protocol() == self.group.protocol_name => {
                self.keep_generation(&new_id, old_leader, can_skip);
            }
            // In CompletingRebalance the leader may be assigning to the old id right now.
            GroupState::Stable | GroupState::CompletingRebalance => {
                self.prepare_rebalance(RebalanceReason::StaticMemberReplaced, Some(&new_id));
            }
            // A rebalance is in progress, and this member may have been the last one missing.
            _ => self.complete_join_if_all_joined(),
        }
    }

    /// Gives the member its new id, and fails the JoinGroup, SyncGroup and Heartbeat requests that still wait under the
    /// old one with FENCED_INSTANCE_ID. The member keeps its assignment, and stays the leader if it was.
    fn fence(&mut self, old_id: &Str, new_id: &Str) {
        self.complete_waiting_join(old_id, JoinAnswer::refused(ErrorCode::FencedInstanceId, old_id.clone()));
        self.cancel_member_timers(old_id);

        let Some(mut member) = self.group.members.remove(old_id) else { return };
        // Each of these is the ticket of a request whose response is delayed, if there is one. The coordinator can
        // delay a heartbeat until a rebalance begins.
        let syncing = member.awaiting_sync.take();
        let heartbeat = member.held_heartbeat.take();
        member.member_id = new_id.clone();
        // `is_new` marks a member whose first join has had no response, and whose session can therefore expire while
        // that join waits. This must not happen to a returning member.
        member.is_new = false;
        if self.group.is_leader(old_id) {
            self.group.leader = Some(new_id.clone());
        }
        // If the old id has not sent its SyncGroup in this generation yet, the group waits for that of the new id.
        if self.group.pending_syncs.remove(old_id) {
            self.group.pending_syncs.insert(new_id.clone());
        }
        self.group.members.insert(member);

        if let Some(ticket) = syncing {
            self.answer(ticket, Answer::Sync(super::SyncAnswer::refused(ErrorCode::FencedInstanceId)));
        }
        if let Some(ticket) = heartbeat {
            self.answer(ticket, Answer::Heartbeat(ErrorCode::FencedInstanceId));
        }
    }

    /// Continues the generation with the new id. The id must be committed before the member receives it.
    /// `can_skip` means that the request's version can instruct a leader to skip the assignment.
    fn keep_generation(&mut self, new_id: &Str, old_leader: Option<Str>, can_skip: bool) {
        let record = self.group.record();
        // If the record does not fit into a batch, the new id cannot be stored in this generation.
        if self.check_size(&record).is_err() {
            self.prepare_rebalance(RebalanceReason::StaticMemberReplaced, Some(new_id));
            return;
        }
        self.store(record);

        let mut answer = self.group.join_response(new_id);
        if can_skip {
            answer.skip_assignment = self.group.is_leader(new_id);
        } else {
            // The member must not act as the leader, because its assignment would be ignored. With the old id as the
            // leader's, it acts as a follower.
            answer.leader = old_leader.unwrap_or_default();
            answer.members.clear();
        }
        self.complete_waiting_join(new_id, answer);
    }
}
