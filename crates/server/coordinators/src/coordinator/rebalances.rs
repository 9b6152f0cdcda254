//! The recent rebalances of the groups that this broker coordinates, with their reasons, for DescribeActivity.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use groups::{EventKind, GroupEvent, RebalanceReason};
use parking_lot::Mutex;
use types::{Str, TimestampMs};
use wire::describe_activity_response::Rebalance;

use observe::escape::shortened;

/// Rebalances that are kept for all groups together, and for one group. A further one replaces the oldest.
const MAX_REBALANCES: usize = 1_000;
const MAX_PER_GROUP: usize = 20;

/// Recent rebalances, newest first.
#[derive(Debug, Default)]
pub struct Rebalances(Mutex<VecDeque<Entry>>);

#[derive(Debug)]
struct Entry {
    group_id: Str,
    member_id: Option<Str>,
    /// On the monotonic clock.
    at: Duration,
    epoch: i32,
    reason: RebalanceReason,
    /// What the member sent in LeaveGroup (KIP-800).
    client_reason: Option<Str>,
}

impl Rebalances {
    pub(super) fn add(&self, event: &GroupEvent, now: Duration) {
        let (epoch, reason) = match event.kind {
            EventKind::ClassicRebalance { generation, reason } => (generation.saturating_add(1), reason),
            EventKind::ConsumerRebalance { epoch, reason }
            | EventKind::StreamsRebalance { epoch, reason }
            | EventKind::ShareRebalance { epoch, reason } => (epoch, reason),
            EventKind::NewGeneration { .. } | EventKind::MemberTimedOut(_) => return,
        };
        let group_id = Str::from(shortened(&event.group_id));
        let member_id = event.member_id.as_deref().map(|id| shortened(id).into());
        let mut recent = self.0.lock();
        let of_group = recent.iter().enumerate().filter(|(_, it)| it.group_id == group_id);
        if let Some(oldest) = of_group.map(|(index, _)| index).nth(MAX_PER_GROUP - 1) {
            recent.remove(oldest);
        }
        recent.truncate(MAX_REBALANCES - 1);
        recent.push_front(Entry { group_id, member_id, at: now, epoch, reason, client_reason: None });
    }

    /// Adds a member's own reason to the rebalance that its LeaveGroup request started.
    pub(super) fn add_client_reason(&self, group_id: &str, member_id: &str, reason: &str) {
        let mut recent = self.0.lock();
        let latest = recent.iter_mut().find(|it| it.group_id == shortened(group_id));
        let is_own = |it: &&mut Entry| it.member_id.as_deref() == Some(shortened(member_id));
        if let Some(entry) = latest.filter(is_own).filter(|it| it.reason == RebalanceReason::Left) {
            entry.client_reason = Some(shortened(reason).into());
        }
    }

    /// The rebalances of each of these groups, newest first. `now` and `now_ms` are the same moment.
    pub fn of_groups(&self, group_ids: &[Str], now: Duration, now_ms: TimestampMs) -> Vec<Vec<Rebalance>> {
        let indices: BTreeMap<&str, usize> = group_ids.iter().map(|id| shortened(id)).zip(0..).collect();
        let mut found = vec![Vec::new(); group_ids.len()];
        for entry in self.0.lock().iter() {
            let Some(&index) = indices.get(entry.group_id.as_str()) else { continue };
            let reason = match &entry.client_reason {
                Some(client_reason) => format!("{}: {client_reason}", entry.reason),
                None => entry.reason.to_string(),
            };
            found[index].push(Rebalance {
                at_ms: now_ms - now.saturating_sub(entry.at).as_millis() as i64,
                epoch: entry.epoch,
                member_id: entry.member_id.clone(),
                reason: reason.into(),
                ..Rebalance::default()
            });
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(rebalances: &Rebalances, group_id: &str, epoch: i32) {
        let kind = EventKind::ConsumerRebalance { epoch, reason: RebalanceReason::Left };
        rebalances.add(&GroupEvent { group_id: group_id.into(), member_id: Some("m".into()), kind }, Duration::ZERO);
    }

    #[test]
    fn a_group_that_rebalances_constantly_does_not_displace_the_others() {
        let rebalances = Rebalances::default();
        add(&rebalances, "calm", 1);
        (1..=2_000).for_each(|epoch| add(&rebalances, "busy", epoch));
        rebalances.add_client_reason("calm", "m", "poll timeout");
        let found = rebalances.of_groups(&["busy".into(), "calm".into()], Duration::from_secs(1), 5_000);
        assert_eq!((found[0].len(), found[0][0].epoch), (MAX_PER_GROUP, 2_000));
        assert_eq!((found[1][0].at_ms, found[1][0].reason.as_str()), (4_000, "the member left: poll timeout"));
        (0..2_000).for_each(|number| add(&rebalances, &number.to_string(), 1));
        assert_eq!(rebalances.0.lock().len(), MAX_REBALANCES);
    }
}
