//! `Members`: the members of a group, with counts of their waiting joins and supported protocols.

use std::collections::BTreeMap;

use bytes::Bytes;
use state_machine::{Share, Ticket};
use types::Str;

use super::member::{Member, Protocols, bytes_of};
use crate::Usage;

/// The members of a group in the order of their ids.
#[derive(Debug, Default)]
pub(crate) struct Members {
    by_id: BTreeMap<Str, Member>,
    /// Instance id to member id, of static members.
    by_instance: BTreeMap<Str, Str>,
    /// The number of members that support each protocol.
    protocol_counts: BTreeMap<Str, usize>,
    awaiting_join: usize,
    /// The memory of the members.
    bytes: usize,
    /// Their peak memory since the group was last stored. The group's record and its protocol name keep replaced
    /// metadata alive.
    peak_bytes: usize,
    /// The larger of `bytes` and `peak_bytes`, as this group's part of a total that counts toward the memory limit.
    charged: Share,
}

impl Members {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn contains(&self, member_id: &str) -> bool {
        self.by_id.contains_key(member_id)
    }

    pub(crate) fn get(&self, member_id: &str) -> Option<&Member> {
        self.by_id.get(member_id)
    }

    pub(crate) fn get_mut(&mut self, member_id: &str) -> Option<&mut Member> {
        self.by_id.get_mut(member_id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.by_id.values()
    }

    pub(crate) fn ids(&self) -> Vec<Str> {
        self.by_id.keys().cloned().collect()
    }

    /// The id of the static member with this instance id.
    pub(crate) fn of_instance(&self, instance_id: &str) -> Option<&Str> {
        self.by_instance.get(instance_id)
    }

    /// Charges their memory to `usage` from now on.
    /// `Usage` has the totals that all coordinators of the node share.
    pub(crate) fn count_in(&mut self, usage: &Usage) {
        self.charged.move_to(&usage.member_bytes);
    }

    /// The memory that is charged for them.
    pub(crate) fn bytes(&self) -> usize {
        self.charged.amount()
    }

    /// Notes that the group's record now has the members' current metadata.
    pub(crate) fn note_stored(&mut self) {
        self.peak_bytes = self.bytes;
        // No size changes, but the charge follows the lower peak.
        self.resize(0, 0);
    }

    /// The memory of the members of all groups that share the same `Usage`.
    pub(crate) fn bytes_of_all(&self) -> usize {
        self.charged.total().get()
    }

    /// How many joins wait.
    pub(crate) fn awaiting_join(&self) -> usize {
        self.awaiting_join
    }

    /// Adds a member, or replaces the one with its id.
    pub(crate) fn insert(&mut self, member: Member) {
        self.remove(&member.member_id);
        if let Some(instance_id) = &member.instance_id {
            self.by_instance.insert(instance_id.clone(), member.member_id.clone());
        }
        self.add_support(&member.protocols);
        self.resize(member.bytes(), 0);
        self.awaiting_join += usize::from(member.is_awaiting_join());
        self.by_id.insert(member.member_id.clone(), member);
    }

    /// Removes a member and its part of the counts. `None` if no member has this id.
    pub(crate) fn remove(&mut self, member_id: &str) -> Option<Member> {
        let member = self.by_id.remove(member_id)?;
        // If `insert` has added another member with the same instance id, the entry is that member's and stays.
        if let Some(instance_id) = &member.instance_id
            && self.by_instance.get(instance_id.as_str()) == Some(&member.member_id)
        {
            self.by_instance.remove(instance_id.as_str());
        }
        self.remove_support(&member.protocols);
        // The group's stored record may still hold this member's metadata, so the charged memory must not shrink until
        // `note_stored`. The method `bytes` returns that charge, which can exceed the field `bytes`.
        self.peak_bytes = self.bytes();
        self.resize(0, member.bytes());
        self.awaiting_join -= usize::from(member.is_awaiting_join());
        Some(member)
    }

    /// Replaces a member's protocols and their metadata.
    pub(crate) fn set_protocols(&mut self, member_id: &str, protocols: Protocols) {
        let Some(member) = self.by_id.get_mut(member_id) else { return };
        let before = std::mem::replace(&mut member.protocols, protocols.clone());
        self.remove_support(&before);
        self.add_support(&protocols);
        // The group's record may still hold the old metadata, so the charge does not shrink yet.
        self.peak_bytes = self.bytes();
        self.resize(bytes_of(&protocols), bytes_of(&before));
    }

    /// Gives each member its entry of `assignments`, or an empty assignment.
    pub(crate) fn assign(&mut self, mut assignments: BTreeMap<Str, Bytes>) {
        let mut added_bytes = 0;
        let mut removed_bytes = 0;
        for member in self.by_id.values_mut() {
            let assignment = assignments.remove(member.member_id.as_str()).unwrap_or_default();
            added_bytes += assignment.len();
            removed_bytes += member.assignment.len();
            // The copy keeps the member from holding on to the whole request's buffer.
            member.assignment = Bytes::copy_from_slice(&assignment);
        }
        self.resize(added_bytes, removed_bytes);
    }

    /// Sets or clears the member's waiting join, and returns the previous one.
    pub(crate) fn set_awaiting_join(&mut self, member_id: &str, ticket: Option<Ticket>) -> Option<Ticket> {
        let member = self.by_id.get_mut(member_id)?;
        let before = std::mem::replace(&mut member.awaiting_join, ticket);
        self.awaiting_join -= usize::from(before.is_some());
        self.awaiting_join += usize::from(ticket.is_some());
        before
    }

    /// Whether all members support this protocol.
    pub(crate) fn all_support(&self, protocol_name: &str) -> bool {
        self.protocol_counts.get(protocol_name).copied().unwrap_or(0) == self.by_id.len()
    }

    /// The protocol that most members prefer among those that all support. A tie goes to the name that sorts first.
    pub(crate) fn elected_protocol(&self) -> Option<Str> {
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for member in self.by_id.values() {
            if let Some((name, _)) = member.protocols.iter().find(|(name, _)| self.all_support(name)) {
                *votes.entry(name).or_default() += 1;
            }
        }

        let mut elected: Option<(&Str, usize)> = None;
        for (name, count) in votes {
            if elected.is_none_or(|(_, most)| count > most) {
                elected = Some((name, count));
            }
        }
        elected.map(|(name, _)| name.clone())
    }

    /// The longest rebalance timeout among the members: the group waits for its slowest.
    pub(crate) fn rebalance_timeout_ms(&self) -> i32 {
        self.by_id.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0).max(0)
    }

    /// Updates the members' memory, and what is charged for it.
    fn resize(&mut self, added_bytes: usize, removed_bytes: usize) {
        self.bytes = self.bytes + added_bytes - removed_bytes;
        self.charged.set(self.bytes.max(self.peak_bytes));
    }

    /// Counts one more member for each of these protocols.
    fn add_support(&mut self, protocols: &Protocols) {
        for (name, _) in protocols {
            *self.protocol_counts.entry(name.clone()).or_default() += 1;
        }
    }

    /// Counts one member less for each of these protocols, and forgets those that have none left.
    fn remove_support(&mut self, protocols: &Protocols) {
        for (name, _) in protocols {
            let Some(supporters) = self.protocol_counts.get_mut(name.as_str()) else { continue };
            *supporters = supporters.saturating_sub(1);
            if *supporters == 0 {
                self.protocol_counts.remove(name.as_str());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::classic::member::MEMBER_BYTES;

    fn member(id: &str, protocols: &[&str]) -> Member {
        Member {
            member_id: Str::from(id),
            instance_id: None,
            client_id: Str::EMPTY,
            client_host: Str::EMPTY,
            rebalance_timeout_ms: 0,
            session_timeout_ms: 0,
            protocols: protocols.iter().map(|&name| (Str::from(name), Bytes::new())).collect(),
            assignment: Bytes::new(),
            awaiting_join: None,
            awaiting_sync: None,
            held_heartbeat: None,
            is_unheard: false,
            is_new: false,
        }
    }

    #[test]
    fn a_protocol_that_one_member_lacks_is_never_elected() {
        let mut members = Members::default();
        members.insert(member("a", &["sticky", "range"]));
        members.insert(member("b", &["sticky", "range"]));
        assert_eq!(members.elected_protocol(), Some(Str::from("sticky")));
        members.insert(member("c", &["range"]));
        assert_eq!(members.elected_protocol(), Some(Str::from("range")));
        members.remove("c");
        assert!(members.all_support("sticky"));
        members.insert(member("d", &["roundrobin"]));
        assert_eq!(members.elected_protocol(), None);
    }

    #[test]
    fn most_votes_win_among_protocols_that_all_support() {
        let mut members = Members::default();
        members.insert(member("a", &["range", "sticky"]));
        members.insert(member("b", &["sticky", "range"]));
        members.insert(member("c", &["sticky", "range"]));
        assert_eq!(members.elected_protocol(), Some(Str::from("sticky")));
    }

    #[test]
    fn replaced_metadata_is_charged_until_the_group_is_stored() {
        let usage = Usage::default();
        let mut members = Members::default();
        members.insert(member("a", &["range"]));
        members.count_in(&usage);
        let one = usage.member_bytes();
        assert!(one > MEMBER_BYTES);
        members.insert(member("b", &["range", "sticky"]));
        members.set_protocols("b", vec![("range".into(), Bytes::from_static(&[0; 100]))]);
        members.note_stored();
        assert_eq!(usage.member_bytes(), 2 * one + 100);
        members.assign([("b".into(), Bytes::from_static(&[0; 50])), ("c".into(), Bytes::from_static(&[0; 70]))].into());
        assert_eq!(usage.member_bytes(), 2 * one + 150);
        members.remove("b");
        assert_eq!(usage.member_bytes(), 2 * one + 150, "the group's record may have it still");
        members.note_stored();
        assert_eq!(usage.member_bytes(), one);
        drop(members);
        assert_eq!(usage.member_bytes(), 0);
    }

    #[test]
    fn waiting_joins_are_counted_over_changes_and_removals() {
        let mut members = Members::default();
        members.insert(member("a", &["range"]));
        members.insert(member("b", &["range"]));
        assert_eq!(members.set_awaiting_join("a", Some(1)), None);
        assert_eq!(members.set_awaiting_join("a", Some(2)), Some(1));
        assert_eq!(members.set_awaiting_join("b", Some(3)), None);
        assert_eq!(members.awaiting_join(), 2);
        members.remove("b");
        assert_eq!(members.awaiting_join(), 1);
        assert_eq!(members.set_awaiting_join("a", None), Some(2));
        assert_eq!(members.awaiting_join(), 0);
    }
}
