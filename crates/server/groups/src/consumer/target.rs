//! What every member shall have: the group's epoch grows, and a new target is computed for it.
//!
//! A target may follow another only after the assignment interval: of many members that come at once each is let in at its
//! own heartbeat, but what they shall have is computed once for all.

use std::collections::{BTreeMap, BTreeSet};

use types::{Str, Uuid};

use super::ConsumerOptions;
use super::assignors::{AssignmentSpec, Assignor, MemberSpec};
use super::draft::Draft;
use super::group::ConsumerGroup;
use super::partitions::Partitions;
use super::record::ConsumerEntry;
use super::topics::Topics;
use crate::RebalanceReason;

/// The epoch of a new group, as in Kafka. The first subscription raises it, so the first assignment has epoch 2.
pub(super) const INITIAL_EPOCH: i32 = 1;

/// Whether a target could be computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// It is that of the group's epoch.
    Current,
    /// The interval is not over: so many milliseconds are left.
    DueInMs(i64),
}

impl Draft<'_> {
    /// Raises the group epoch, which starts a rebalance.
    pub(crate) fn bump_epoch(&mut self, topics: &Topics, reason: RebalanceReason, member_id: Option<&Str>) {
        let group = self.group();
        let hash = topics.hash_of(&group.subscribed_topics());
        let epoch = group.epoch.max(INITIAL_EPOCH).checked_add(1).unwrap_or(INITIAL_EPOCH);
        self.write(ConsumerEntry::epoch(epoch, hash));
        self.rebalance = Some((reason, member_id.cloned()));
    }

    /// Raises the group epoch if the subscribed topics have changed.
    pub(crate) fn follow_topics(&mut self, topics: &Topics) {
        if topics.hash_of(&self.group().subscribed_topics()) != self.group().metadata_hash {
            self.bump_epoch(topics, RebalanceReason::TopicsChanged, None);
        }
    }

    /// Computes the target for the group's epoch, unless the interval forbids it. That of a group without members is
    /// nothing for nobody: its time is when the group became empty, from which its offsets have their retention.
    pub(super) fn update_target(&mut self, topics: &Topics, options: &ConsumerOptions, wall_ms: i64) -> Target {
        let group = self.group();
        let since_ms = wall_ms.saturating_sub(group.target_timestamp);
        // A clock that was set back must not keep a group waiting.
        let is_recent = group.target_timestamp != 0 && (0..options.assignment_interval_ms.into()).contains(&since_ms);
        if is_recent && !group.is_empty() && group.has_targets() {
            return Target::DueInMs(i64::from(options.assignment_interval_ms) - since_ms);
        }
        let preferred = group.preferred_assignor().and_then(|name| Assignor::named(name));
        let assignor = preferred.unwrap_or_else(|| options.default_assignor());
        let targets = assignor.assign(&spec_of(group, topics));
        let epoch = group.epoch;
        for (member_id, target) in &targets {
            if self.group().target(member_id) != Some(target) {
                self.write(ConsumerEntry::target(member_id, target));
            }
        }
        self.write(ConsumerEntry::target_epoch(epoch, wall_ms));
        Target::Current
    }
}

/// What a member subscribes to: names, and a pattern.
type Subscribed = (BTreeSet<Str>, Option<Str>);

/// The group as the assignor sees it.
fn spec_of(group: &ConsumerGroup, topics: &Topics) -> AssignmentSpec {
    let mut spec = AssignmentSpec::default();
    // Members mostly read the same: what a set of names stands for is looked up once.
    let mut known: BTreeMap<Subscribed, BTreeSet<Uuid>> = BTreeMap::new();
    for (id, member) in group.members() {
        let key = (member.topics.clone(), member.pattern().cloned());
        let ids = known.entry(key).or_insert_with(|| {
            let mut ids = BTreeSet::new();
            for topic in group.topics_of(member).iter().filter_map(|name| topics.topic(name)) {
                ids.insert(topic.id);
                spec.topics.insert(topic.id, topic.partitions);
            }
            ids
        });
        let target = group.target(id).cloned().unwrap_or_default();
        let member = MemberSpec { instance_id: member.instance_id.clone(), topics: ids.clone(), target };
        spec.members.insert(id.clone(), member);
    }
    let counts = spec.topics.clone();
    for member in spec.members.values_mut() {
        still_there(&mut member.target, &counts);
    }
    spec
}

/// Leaves out what is gone from the cluster.
fn still_there(target: &mut Partitions, counts: &BTreeMap<Uuid, i32>) {
    target.retain(|topic, numbers| {
        let count = counts.get(topic).copied().unwrap_or(0);
        numbers.retain(|number| *number < count);
        !numbers.is_empty()
    });
}
