//! Handles the session timeouts of a classic group.

use super::{GroupContext, GroupState};
use crate::{RebalanceReason, Timeout};

impl GroupContext<'_> {
    /// Removes a member or a pending member whose session has timed out, and lets the group continue without it. It
    /// does nothing for an id that the group does not have.
    pub(crate) fn session_ended(&mut self, member_id: &str) {
        // A member whose JoinGroup or SyncGroup is waiting cannot send heartbeats. The response restarts its session.
        // A member's first join is no excuse, because that client may have given up unnoticed.
        let is_excused = self.group.members.get(member_id).is_some_and(|member| member.is_excused());
        if is_excused {
            return;
        }

        // A pending member has received an id, but has not joined with it yet.
        let was_member = self.group.members.contains(member_id);
        if was_member || self.group.pending_joins.contains(member_id) {
            // `time_out_member` removes the member and records an event for the broker's log. So the client's id and
            // host are read first, and `identify` adds them to the member's latest event afterwards.
            let client = self.client_of(member_id);
            self.time_out_member(member_id, Timeout::Session);
            self.continue_without_member(member_id, was_member);
            self.events.identify(member_id, client);
        }
    }

    /// The removal of a member starts a rebalance, and that of a pending member (`was_member` is false) does not. In a
    /// join phase, either may have been the last one that was missing.
    fn continue_without_member(&mut self, member_id: &str, was_member: bool) {
        match self.group.state() {
            GroupState::Stable | GroupState::CompletingRebalance if was_member => {
                self.prepare_rebalance(RebalanceReason::TimedOut(Timeout::Session), Some(member_id));
            }
            GroupState::PreparingRebalance if self.group.all_joined() => self.complete_join(),
            _ => {}
        }
    }
}
