//! The lines of the logger `groups`: rebalances and removed members, each with its reason.

use std::time::Duration;

use groups::{EventKind, GroupEvent};
use observe::{RateLimitedLog, info_up_to};

use super::rebalances::Rebalances;
use observe::escape::shortened;

/// Lines per minute at INFO, for all groups of the broker together.
const MAX_LINES: u32 = 600;

/// Writes the lines, and keeps the recent rebalances.
#[derive(Debug, Default)]
pub struct GroupLog {
    lines: RateLimitedLog,
    pub rebalances: Rebalances,
}

impl GroupLog {
    /// Logs an event of a group, and keeps it if it starts a rebalance. Beyond `MAX_LINES` in a minute, `info_up_to!`
    /// logs at DEBUG instead of INFO. `now` is the monotonic time.
    pub(super) fn event(&self, event: &GroupEvent, now: Duration) {
        self.rebalances.add(event, now);
        // Clients choose these ids, so their length is limited. The member is the one that has caused the event, if
        // any.
        let group = shortened(&event.group_id);
        let member = event.member_id.as_deref().map(shortened);
        match event.kind {
            EventKind::ClassicRebalance { generation, reason } => {
                let reason = reason.to_string();
                info_up_to!(self.lines, MAX_LINES, now, target: "groups", group, generation, member, reason, "rebalancing a classic group");
            }
            EventKind::NewGeneration { generation, members } => {
                info_up_to!(self.lines, MAX_LINES, now, target: "groups", group, generation, members, "a classic group has a new generation");
            }
            EventKind::ConsumerRebalance { epoch, reason } => {
                let reason = reason.to_string();
                info_up_to!(self.lines, MAX_LINES, now, target: "groups", group, epoch, member, reason, "rebalancing a consumer group");
            }
            EventKind::StreamsRebalance { epoch, reason } => {
                let reason = reason.to_string();
                info_up_to!(self.lines, MAX_LINES, now, target: "groups", group, epoch, member, reason, "rebalancing a streams group");
            }
            EventKind::ShareRebalance { epoch, reason } => {
                let reason = reason.to_string();
                info_up_to!(self.lines, MAX_LINES, now, target: "groups", group, epoch, member, reason, "rebalancing a share group");
            }
            EventKind::MemberTimedOut(timeout) => {
                let reason = timeout.to_string();
                info_up_to!(self.lines, MAX_LINES, now, target: "groups", group, member, reason, "removed a member that timed out");
            }
        }
    }

    /// Logs the reason that a client gave in LeaveGroup (KIP-800), such as an expired `max.poll.interval.ms`.
    pub fn left(&self, group: &str, member: &str, reason: &str, now: Duration) {
        self.rebalances.add_client_reason(group, member, reason);
        let group = shortened(group);
        let member = shortened(member);
        let client_reason = shortened(reason);
        info_up_to!(self.lines, MAX_LINES, now, target: "groups", group, member, client_reason, "a member left its group");
    }
}
