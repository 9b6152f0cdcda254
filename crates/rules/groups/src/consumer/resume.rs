//! Starts new sessions for the stored members when a coordinator starts.

use types::Str;

use super::group::ConsumerGroup;
use super::member::{AWAY, MemberState};
use crate::coordinator::DecisionContext;
use crate::timers::Timer;

impl DecisionContext<'_> {
    /// Creates a group's in-memory state. Its topics may have changed while no coordinator had it loaded.
    pub(crate) fn resume_consumers(&mut self, group_id: &Str, group: &ConsumerGroup) {
        if group.is_empty() {
            return;
        }
        let session_ms = self.soft.options.of_group(group_id).session_timeout_ms;
        for (id, member) in group.members() {
            // A member of the classic protocol has chosen its own session timeout.
            let session_ms = member.classic.as_ref().map_or(session_ms, |classic| classic.session_timeout_ms);
            self.restart_consumer_session(group_id, id, session_ms);
            // A revocation gets a new deadline. A classic member has those of its join and sync instead, and a static
            // member that has left temporarily (`AWAY`) revokes nothing.
            if member.state == MemberState::UnrevokedPartitions && !member.is_classic() && member.epoch != AWAY {
                let timer = Timer::Revocation { group: group_id.clone(), member: id.clone() };
                self.soft.timers.schedule(timer, self.now.after_ms(member.rebalance_timeout_ms.into()));
            }
        }
        // The timer fires at once, and compares the group with the current topics.
        self.soft.stale_groups.insert(group_id.clone());
        self.soft.timers.schedule(Timer::Consumers(group_id.clone()), self.now.monotonic);
    }
}
