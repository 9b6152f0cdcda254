//! `ConsumerGroup`: the durable state of a group of the consumer protocol, and its queries.
//!
//! ```text
//!  epoch         grows whenever members, what they subscribe to, or their topics change
//!  target epoch  the group epoch for which the target assignment was computed
//!  member epoch  the target epoch up to which a member has followed
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use state_machine::SharedMap;
use types::{Str, Uuid};

use super::member::ConsumerMember;
use super::partitions::Partitions;
use super::record::ConsumerEntry;
use super::regex::ResolvedRegex;
use super::size;
use super::state::ConsumerGroupState;

/// A group. Every decision copies and changes it, which is cheap for any number of members, because the clones of a
/// `SharedMap` share their unchanged parts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConsumerGroup {
    pub(crate) epoch: i32,
    /// The hash of the subscribed topics at that epoch, which shows whether they have changed since.
    pub(crate) metadata_hash: i64,
    pub(crate) target_epoch: i32,
    /// When the target was computed, or the last member left; 0 for never, or long ago.
    pub(crate) target_timestamp: i64,
    members: SharedMap<Str, Arc<ConsumerMember>>,
    /// Instance id to member id, of static members.
    instances: SharedMap<Str, Str>,
    targets: SharedMap<Str, Arc<Partitions>>,
    regexes: BTreeMap<Str, Arc<ResolvedRegex>>,
    /// The number of owners of each partition. It is one, except during the replay of a compacted log.
    owners: SharedMap<(Uuid, i32), u32>,
    /// The number of members that subscribe to each topic by name.
    readers: SharedMap<Str, u32>,
    /// The approximate memory of the members and their metadata.
    subscription_bytes: usize,
    /// The approximate memory of the targets, and of the patterns with their topics.
    target_bytes: usize,
    /// The approximate memory of the owned partitions, and the memory that they will take when the targets are reached.
    held_bytes: usize,
    promised_bytes: usize,
    /// The number of members that subscribe to a pattern, and the largest number of topics that a pattern matches.
    pattern_readers: usize,
    max_matched_topics: usize,
}

impl ConsumerGroup {
    /// The epoch of the group.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The epoch of the target.
    pub fn target_epoch(&self) -> i32 {
        self.target_epoch
    }

    /// The members in the order of their ids.
    pub fn members(&self) -> impl Iterator<Item = (&Str, &ConsumerMember)> {
        self.members.iter().map(|(id, member)| (id, &**member))
    }

    /// A member's target assignment.
    pub fn target(&self, member_id: &str) -> Option<&Partitions> {
        self.targets.get(member_id).map(|target| &**target)
    }

    /// Whether any member has a target assignment.
    pub(crate) fn has_targets(&self) -> bool {
        !self.targets.is_empty()
    }

    /// The topics that a pattern matches.
    pub fn regex(&self, pattern: &str) -> Option<&ResolvedRegex> {
        self.regexes.get(pattern).map(|resolved| &**resolved)
    }

    /// The approximate memory of the members and their metadata.
    pub(crate) fn subscription_bytes(&self) -> usize {
        self.subscription_bytes
    }

    /// The approximate memory of the group. A target is charged in full at once, so members need no more memory to
    /// reach it.
    pub(crate) fn bytes(&self) -> usize {
        // While a target is computed, each member with a pattern needs an entry for every topic that it matches.
        let matched = self.pattern_readers * self.max_matched_topics * size::MATCHED_BYTES;
        self.subscription_bytes + self.target_bytes + self.held_bytes.max(self.promised_bytes) + matched
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(crate) fn member(&self, member_id: &str) -> Option<&ConsumerMember> {
        self.members.get(member_id).map(|member| &**member)
    }

    pub(crate) fn member_ids(&self) -> Vec<Str> {
        self.members.keys().cloned().collect()
    }

    /// The group's own copy of this id, which does not keep a request's buffer allocated; `None` for a non-member.
    pub(crate) fn member_id(&self, member_id: &str) -> Option<&Str> {
        self.members.get_key_value(member_id).map(|(id, _)| id)
    }

    /// The id of the static member with this instance id.
    pub(crate) fn of_instance(&self, instance_id: &str) -> Option<&Str> {
        self.instances.get(instance_id)
    }

    pub(crate) fn regexes(&self) -> impl Iterator<Item = (&Str, &ResolvedRegex)> {
        self.regexes.iter().map(|(regex, resolved)| (regex, &**resolved))
    }

    /// Whether any member owns this partition.
    pub(crate) fn is_held(&self, topic: Uuid, partition: i32) -> bool {
        self.owners.contains_key(&(topic, partition))
    }

    /// How many members subscribe to this pattern.
    pub(crate) fn subscribers_of(&self, pattern: &str) -> usize {
        let subscribes = |member: &ConsumerMember| member.pattern().is_some_and(|regex| regex.as_str() == pattern);
        self.members.values().filter(|member| subscribes(member)).count()
    }

    /// The topics a member reads, by name or by pattern.
    pub(crate) fn topics_of(&self, member: &ConsumerMember) -> BTreeSet<Str> {
        let resolved = member.pattern().and_then(|pattern| self.regex(pattern));
        let by_pattern = resolved.into_iter().flat_map(|resolved| &resolved.topics);
        member.topics.iter().chain(by_pattern).cloned().collect()
    }

    /// The topics that the group reads.
    pub(crate) fn subscribed_topics(&self) -> BTreeSet<Str> {
        let by_pattern = self.regexes.values().flat_map(|resolved| &resolved.topics);
        self.readers.keys().chain(by_pattern).cloned().collect()
    }

    /// Does the group read this topic?
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.readers.contains_key(topic) || self.regexes.values().any(|resolved| resolved.topics.contains(topic))
    }

    /// The group's state.
    pub fn state(&self) -> ConsumerGroupState {
        if self.members.is_empty() {
            ConsumerGroupState::Empty
        } else if self.epoch > self.target_epoch {
            ConsumerGroupState::Assigning
        // A member is reconciled if it has reached this epoch and has its full target assignment.
        } else if self.members.values().all(|member| member.is_reconciled_to(self.target_epoch)) {
            ConsumerGroupState::Stable
        } else {
            ConsumerGroupState::Reconciling
        }
    }

    /// The assignor that most members prefer. In a tie, the name that sorts first wins.
    pub(crate) fn preferred_assignor(&self) -> Option<&Str> {
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for assignor in self.members.values().filter_map(|member| member.assignor.as_ref()) {
            *votes.entry(assignor).or_default() += 1;
        }
        let most = votes.values().copied().max()?;
        votes.into_iter().find(|(_, count)| *count == most).map(|(assignor, _)| assignor)
    }

    /// Do all members but this one use the classic protocol?
    pub(crate) fn is_classic_but_for(&self, member_id: &str) -> bool {
        self.members.iter().all(|(id, member)| id.as_str() == member_id || member.is_classic())
    }

    /// Whether one of these protocols is supported by all classic members of the group.
    pub(crate) fn supports_protocols<'n>(&self, mut names: impl Iterator<Item = &'n Str>) -> bool {
        let classic: Vec<_> = self.members.values().filter_map(|member| member.classic.as_ref()).collect();
        names.any(|name| classic.iter().all(|member| member.protocols.iter().any(|(ours, _)| ours == name)))
    }

    /// Applies a log entry. The group's tombstone has no effect here, because the coordinator removes the group.
    pub(crate) fn apply(&mut self, entry: &ConsumerEntry) {
        match entry {
            ConsumerEntry::Group(Some(value)) => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            // Only Kafka 4.0 wrote partition metadata. The hash in the group's entry serves its purpose.
            ConsumerEntry::Group(None) | ConsumerEntry::PartitionMetadata(_) => {}
            ConsumerEntry::Member(id, Some(value)) => self.change(id, |member| member.set_metadata(value)),
            ConsumerEntry::Member(id, None) => self.remove(id),
            ConsumerEntry::TargetEpoch(value) => {
                let value = value.as_ref();
                self.target_epoch = value.map_or(-1, |value| value.assignment_epoch);
                self.target_timestamp = value.map_or(0, |value| value.assignment_timestamp);
            }
            ConsumerEntry::Target(id, Some(value)) => {
                let topics = value.topic_partitions.iter().map(|topic| (topic.topic_id, topic.partitions.clone()));
                self.set_target(id, Some(super::partitions::collect(topics)));
            }
            ConsumerEntry::Target(id, None) => self.set_target(id, None),
            ConsumerEntry::Assignment(id, Some(value)) => self.change(id, |member| member.set_assignment(value)),
            // `change` would create the member, which a tombstone must not do.
            ConsumerEntry::Assignment(id, None) => {
                if self.members.contains_key(id.as_str()) {
                    self.change(id, ConsumerMember::reset_assignment);
                }
            }
            ConsumerEntry::Regex(regex, Some(value)) => {
                let topics = value.topics.iter().cloned().collect();
                let resolved = ResolvedRegex { topics, version: value.version, timestamp: value.timestamp };
                self.set_regex(regex, Some(resolved));
            }
            ConsumerEntry::Regex(regex, None) => self.set_regex(regex, None),
        }
    }

    /// Sets or removes a member's target, and updates the memory estimates.
    fn set_target(&mut self, id: &Str, target: Option<Partitions>) {
        self.target_bytes += target.as_ref().map_or(0, size::of_target);
        self.promised_bytes += target.as_ref().map_or(0, size::of_promised);
        let before = match target {
            Some(target) => self.targets.insert(id.clone(), Arc::new(target)),
            None => self.targets.remove(id.as_str()),
        };
        self.target_bytes -= before.as_deref().map_or(0, size::of_target);
        self.promised_bytes -= before.as_deref().map_or(0, size::of_promised);
    }

    /// Sets or removes the topics that a pattern matches, and updates the memory estimates.
    fn set_regex(&mut self, regex: &Str, resolved: Option<ResolvedRegex>) {
        self.target_bytes += resolved.as_ref().map_or(0, |resolved| size::of_pattern(regex, resolved));
        let before = match resolved {
            Some(resolved) => self.regexes.insert(regex.clone(), Arc::new(resolved)),
            None => self.regexes.remove(regex.as_str()),
        };
        self.target_bytes -= before.map_or(0, |resolved| size::of_pattern(regex, &resolved));
        self.max_matched_topics = self.regexes.values().map(|resolved| resolved.topics.len()).max().unwrap_or(0);
    }

    /// Changes a member, and creates it if necessary: after compaction, any of its records may come first.
    fn change(&mut self, id: &Str, change: impl FnOnce(&mut ConsumerMember)) {
        let before = self.members.get(id.as_str()).cloned();
        let mut after = before.as_deref().cloned().unwrap_or_else(ConsumerMember::new);
        change(&mut after);
        self.recount(id, before.as_deref(), Some(&after));
        self.members.insert(id.clone(), Arc::new(after));
    }

    fn remove(&mut self, id: &Str) {
        if let Some(member) = self.members.remove(id.as_str()) {
            self.recount(id, Some(&*member), None);
        }
    }

    /// Updates what is derived from the members after a change of one: the memory estimates, the counts of owners and
    /// subscribers, and the instance ids. `before` is `None` for a new member, and `after` for a removed one.
    fn recount(&mut self, id: &Str, before: Option<&ConsumerMember>, after: Option<&ConsumerMember>) {
        self.subscription_bytes += after.map_or(0, |member| size::of_member(id, member));
        self.subscription_bytes -= before.map_or(0, |member| size::of_member(id, member));
        self.held_bytes += after.map_or(0, size::of_held);
        self.held_bytes -= before.map_or(0, size::of_held);
        self.pattern_readers += usize::from(after.and_then(ConsumerMember::pattern).is_some());
        self.pattern_readers -= usize::from(before.and_then(ConsumerMember::pattern).is_some());

        // A missing member counts as one without partitions, topics or an instance id.
        let nobody = ConsumerMember::default();
        let before = before.unwrap_or(&nobody);
        let after = after.unwrap_or(&nobody);
        // A member owns ("holds") its assigned partitions, and those that it has not revoked yet.
        if before.assigned != after.assigned || before.revoking != after.revoking {
            for (topic, partition) in before.held() {
                // `held_since` is `None` if the member does not own the partition.
                if after.held_since(topic, partition).is_none() {
                    decrement(&mut self.owners, &(topic, partition));
                }
            }
            for (topic, partition) in after.held() {
                if before.held_since(topic, partition).is_none() {
                    increment(&mut self.owners, &(topic, partition));
                }
            }
        }

        if before.topics != after.topics {
            for topic in before.topics.difference(&after.topics) {
                decrement(&mut self.readers, topic);
            }
            for topic in after.topics.difference(&before.topics) {
                increment(&mut self.readers, topic);
            }
        }

        // The entry stays if it names another member: a restarted static member has a new id, and may have taken the
        // instance over already.
        if let Some(instance_id) = &before.instance_id
            && self.instances.get(instance_id.as_str()) == Some(id)
        {
            self.instances.remove(instance_id.as_str());
        }
        if let Some(instance_id) = &after.instance_id {
            self.instances.insert(instance_id.clone(), id.clone());
        }
    }

    /// The tombstones that delete the group. One for the partition metadata is always included, in case Kafka 4.0 has
    /// written that entry.
    pub(crate) fn tombstones(&self) -> Vec<ConsumerEntry> {
        // The order is Kafka's: assignments, targets, members, and the group's own entry last.
        let members = || self.members.keys().cloned();
        let mut entries: Vec<ConsumerEntry> = members().map(|id| ConsumerEntry::Assignment(id, None)).collect();
        entries.extend(self.targets.keys().map(|id| ConsumerEntry::Target(id.clone(), None)));
        entries.push(ConsumerEntry::TargetEpoch(None));
        entries.extend(members().map(|id| ConsumerEntry::Member(id, None)));
        entries.extend(self.regexes.keys().map(|regex| ConsumerEntry::Regex(regex.clone(), None)));
        entries.push(ConsumerEntry::PartitionMetadata(None));
        entries.push(ConsumerEntry::Group(None));
        entries
    }
}

fn increment<K: Ord + Clone>(counts: &mut SharedMap<K, u32>, key: &K) {
    let before = counts.get(key).copied().unwrap_or(0);
    counts.insert(key.clone(), before + 1);
}

/// A count of zero has no entry.
fn decrement<K: Ord + Clone>(counts: &mut SharedMap<K, u32>, key: &K) {
    let before = counts.get(key).copied().unwrap_or(0);
    let after = before.saturating_sub(1);
    if after == 0 {
        counts.remove(key);
    } else {
        counts.insert(key.clone(), after);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_change_copies_next_to_nothing_of_a_large_group() {
        let mut group = ConsumerGroup::default();
        let reader = ConsumerMember { topics: BTreeSet::from([Str::from("t")]), ..ConsumerMember::new() };
        for number in 0..10_000 {
            group.apply(&ConsumerEntry::member(&Str::from(format!("m{number}")), &reader));
        }
        let mut tried = group.clone();
        let one = Str::from("m5000");
        tried.apply(&ConsumerEntry::Member(one.clone(), None));
        let compared = Cell::new(0);
        let same = |a: &Arc<ConsumerMember>, b: &Arc<ConsumerMember>| {
            compared.set(compared.get() + 1);
            Arc::ptr_eq(a, b)
        };
        group.members.differences(&tried.members, same, |id, _, _| assert_eq!(*id, one));
        assert!(compared.get() < 100, "{} members are not shared", compared.get());
        assert_eq!((group.len(), tried.len()), (10_000, 9_999));
    }

    #[test]
    fn topic_stays_subscribed_while_any_member_names_it() {
        let mut group = ConsumerGroup::default();
        let reader = |topics: &[&str]| ConsumerMember {
            topics: topics.iter().map(|topic| Str::from(*topic)).collect(),
            ..ConsumerMember::new()
        };
        let (a, b) = (Str::from("a"), Str::from("b"));
        group.apply(&ConsumerEntry::member(&a, &reader(&["t", "u"])));
        group.apply(&ConsumerEntry::member(&b, &reader(&["t"])));
        group.apply(&ConsumerEntry::member(&a, &reader(&["v"])));
        assert_eq!(group.subscribed_topics(), BTreeSet::from([Str::from("t"), Str::from("v")]));
        group.apply(&ConsumerEntry::Member(b, None));
        assert!(group.is_subscribed_to("v") && !group.is_subscribed_to("t"));
    }
}
