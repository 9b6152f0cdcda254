//! Starts new sessions for the stored members when a coordinator starts.

use types::Str;

use super::group::ConsumerGroup;
use super::member::{AWAY, MemberState};
use crate::coordinator::DecisionContext;
use crate::timers::Timer;

impl DecisionContext<'_> {
    /// Starts the timers of a loaded group of the consumer protocol (KIP-848). Timers are not stored: they are part of
    /// `soft`, the coordinator's in-memory state. A group without members needs none.
    pub(crate) fn resume_consumers(&mut self, group_id: &Str, group: &ConsumerGroup) {
        if group.is_empty() {
            return;
        }
        let session_ms = self.soft.options.of_group(group_id).session_timeout_ms;
        for (id, member) in group.members() {
            // A member of the classic protocol has chosen its own session timeout.
            let session_ms = member.classic.as_ref().map_or(session_ms, |classic| classic.session_timeout_ms);
            self.restart_consumer_session(group_id, id, session_ms);
            // A member that must revoke partitions gets its whole rebalance timeout again. A classic member has no such
            // timer: its deadline to rejoin starts when a response tells it to. A static member that has left
            // temporarily (`AWAY`) revokes nothing.
            if member.state == MemberState::UnrevokedPartitions && !member.is_classic() && member.epoch != AWAY {
                let timer = Timer::Revocation { group: group_id.clone(), member: id.clone() };
                self.soft.timers.schedule(timer, self.now.after_ms(member.rebalance_timeout_ms.into()));
            }
        }
        // The topics may have changed while no coordinator had the group loaded. So the group is marked as stale, and
        // its timer, which fires at once, compares it with the current topics.
        self.soft.stale_groups.insert(group_id.clone());
        self.soft.timers.schedule(Timer::Consumers(group_id.clone()), self.now.monotonic);
    }
}
