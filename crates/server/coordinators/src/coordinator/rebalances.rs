//! The recent rebalances of the groups that this broker coordinates, with their reasons, for DescribeActivity.
//!
//! A rebalance in the response has a JSON object in the tagged field `Details`, with the member's `client_id` and
//! `host`. If the group keeps rebalancing, its newest one also has the report `repeats`.

mod repeats;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use groups::{EventKind, GroupEvent, MemberClient, RebalanceReason};
use parking_lot::Mutex;
use serde_json::{Value, json};
use types::{Str, TimestampMs};
use wire::describe_activity_response::Rebalance;

use observe::escape::shortened;

use self::repeats::Streak;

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
    client: Option<MemberClient>,
    /// The group's streak, including this rebalance.
    streak: Streak,
}

impl Entry {
    /// `repeats` is the report about a group that keeps rebalancing. `now` and `now_ms` are the same moment, on the
    /// monotonic clock and the wall clock.
    fn to_response(&self, repeats: Option<Value>, now: Duration, now_ms: TimestampMs) -> Rebalance {
        let reason = match &self.client_reason {
            Some(client_reason) => format!("{}: {client_reason}", self.reason),
            None => self.reason.to_string(),
        };
        let mut rebalance = Rebalance {
            at_ms: now_ms - now.saturating_sub(self.at).as_millis() as i64,
            epoch: self.epoch,
            member_id: self.member_id.clone(),
            reason: reason.into(),
            ..Rebalance::default()
        };

        let client_id = self.client.as_ref().map(|client| client.id.as_str());
        // As in Kafka, a member's host has the form `/10.0.0.1`.
        let host = self.client.as_ref().map(|client| client.host.trim_start_matches('/'));
        let details = json!({ "client_id": client_id, "host": host, "repeats": repeats });
        rebalance.set_details(details.to_string());
        rebalance
    }
}

impl Rebalances {
    /// Stores an event if it starts a rebalance.
    pub(super) fn add(&self, event: &GroupEvent, now: Duration) {
        let (epoch, reason) = match event.kind {
            // The event has the generation that ends. The entry gets the one that the rebalance leads to.
            EventKind::ClassicRebalance { generation, reason } => (generation.saturating_add(1), reason),
            EventKind::ConsumerRebalance { epoch, reason }
            | EventKind::StreamsRebalance { epoch, reason }
            | EventKind::ShareRebalance { epoch, reason } => (epoch, reason),
            EventKind::NewGeneration { .. } | EventKind::MemberTimedOut(_) => return,
        };
        // Clients choose these ids, so their length is limited.
        let group_id = Str::from(shortened(&event.group_id));
        let member_id = event.member_id.as_deref().map(|id| shortened(id).into());
        let client =
            event.client.as_ref().map(|client| MemberClient { id: shortened(&client.id).into(), ..client.clone() });

        let mut recent = self.0.lock();
        // A streak counts the group's rebalances that have followed each other closely, for the report `repeats`. It
        // continues from the group's newest entry.
        let streak = Streak::after(recent.iter().find(|entry| entry.group_id == group_id), reason, now);
        let of_group = recent.iter().enumerate().filter(|(_, entry)| entry.group_id == group_id);
        if let Some(oldest) = of_group.map(|(index, _)| index).nth(MAX_PER_GROUP - 1) {
            recent.remove(oldest);
        }
        recent.truncate(MAX_REBALANCES - 1);
        // `add_client_reason` fills in the client's reason later, if a LeaveGroup request has one.
        recent.push_front(Entry { group_id, member_id, at: now, epoch, reason, client_reason: None, client, streak });
    }

    /// Adds a member's own reason to the rebalance that its LeaveGroup request started.
    pub(super) fn add_client_reason(&self, group_id: &str, member_id: &str, reason: &str) {
        self.amend_leave(group_id, member_id, &mut |entry| entry.client_reason = Some(shortened(reason).into()));
    }

    /// Notes that the rebalance timeout of a member that has left may be something other than its poll interval.
    /// aiokafka sends its session timeout, and Sarama has no poll interval.
    pub fn forget_poll_interval(&self, group_id: &str, member_id: &str) {
        self.amend_leave(group_id, member_id, &mut |entry| {
            if let Some(client) = &mut entry.client {
                client.rebalance_timeout_ms = None;
            }
        });
    }

    /// Changes the group's latest rebalance, but only if this member's LeaveGroup has started it.
    fn amend_leave(&self, group_id: &str, member_id: &str, amend: &mut dyn FnMut(&mut Entry)) {
        let mut recent = self.0.lock();
        let latest = recent.iter_mut().find(|entry| entry.group_id == shortened(group_id));
        let is_own = |entry: &&mut Entry| entry.member_id.as_deref() == Some(shortened(member_id));
        if let Some(entry) = latest.filter(is_own).filter(|entry| entry.reason == RebalanceReason::Left) {
            amend(entry);
        }
    }

    /// The rebalances of each of these groups, newest first. `now` and `now_ms` are the same moment.
    pub fn of_groups(&self, group_ids: &[Str], now: Duration, now_ms: TimestampMs) -> Vec<Vec<Rebalance>> {
        let indices: BTreeMap<&str, usize> = group_ids.iter().map(|id| shortened(id)).zip(0..).collect();
        let recent = self.0.lock();
        let mut found: Vec<Vec<&Entry>> = vec![Vec::new(); group_ids.len()];
        for entry in recent.iter() {
            let Some(&index) = indices.get(entry.group_id.as_str()) else { continue };
            found[index].push(entry);
        }

        let respond = |entries: &Vec<&Entry>| {
            let mut repeats = repeats::report(entries, now);
            // `take` gives the report to the newest entry only.
            entries.iter().map(|entry| entry.to_response(repeats.take(), now, now_ms)).collect()
        };
        found.iter().map(respond).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(rebalances: &Rebalances, group_id: &str, epoch: i32) {
        let kind = EventKind::ConsumerRebalance { epoch, reason: RebalanceReason::Left };
        let event = GroupEvent { group_id: group_id.into(), member_id: Some("m".into()), kind, client: None };
        rebalances.add(&event, Duration::ZERO);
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
