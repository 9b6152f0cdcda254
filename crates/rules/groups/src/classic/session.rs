//! Handles session timeouts.

use super::{GroupContext, GroupState};
use crate::{RebalanceReason, Timeout};

impl GroupContext<'_> {
    /// Handles the session timeout of a member or a pending member.
    pub(crate) fn session_ended(&mut self, member_id: &str) {
        // A member whose join or sync is waiting cannot send heartbeats. The response restarts its session.
        let is_excused = self.group.members.get(member_id).is_some_and(|member| member.is_excused());
        if is_excused {
            return;
        }

        // A pending member has received an id, but has not joined with it yet.
        let was_member = self.group.members.contains(member_id);
        if was_member || self.group.pending_joins.contains(member_id) {
            // The client is read before the removal, and added to the event for the broker's log afterwards.
            let client = self.client_of(member_id);
            self.time_out_member(member_id, Timeout::Session);
            self.continue_without_member(member_id, was_member);
            self.events.identify(member_id, client);
        }
    }

    /// The removal of a member starts a rebalance. In a join phase, it may have been the last member that was missing.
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
