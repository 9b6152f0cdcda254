//! Raises the group epoch, and computes the target assignment for it.
//!
//! Two targets are at least the assignment interval apart. If many members join at once, each is admitted at its own
//! heartbeat, but one target is computed for all of them.
//!
//! The *target* is the assignment that the members should reach. A `Draft` is a working copy of the group, to which
//! each written entry is applied at once.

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
    /// The target has the group's epoch.
    Current,
    /// The assignment interval ends in this many milliseconds.
    DueInMs(i64),
}

impl Draft<'_> {
    /// Raises the group epoch, which starts a rebalance.
    /// `member_id` is the member that has caused it, for the event in the broker's log.
    pub(crate) fn bump_epoch(&mut self, topics: &Topics, reason: RebalanceReason, member_id: Option<&Str>) {
        let group = self.group();
        // The hash is stored with the epoch, so that `follow_topics` can detect a change of the topics.
        let hash = topics.hash_of(&group.subscribed_topics());
        // After an overflow the epoch starts again, because zero and negative epochs mean a join or a leave in
        // requests.
        let epoch = group.epoch.max(INITIAL_EPOCH).checked_add(1).unwrap_or(INITIAL_EPOCH);
        debug_assert!(epoch > group.epoch || group.epoch == i32::MAX, "the group epoch does not rise");
        self.write(ConsumerEntry::epoch(epoch, hash));
        self.rebalance = Some((reason, member_id.cloned()));
    }

    /// Raises the group epoch if the subscribed topics have changed.
    pub(crate) fn follow_topics(&mut self, topics: &Topics) {
        if topics.hash_of(&self.group().subscribed_topics()) != self.group().metadata_hash {
            self.bump_epoch(topics, RebalanceReason::TopicsChanged, None);
        }
    }

    /// Computes the target for the group's epoch, unless the assignment interval delays it. The caller has checked that
    /// the present target is for an older epoch. `wall_ms` is the time now, and becomes the target's timestamp.
    pub(super) fn update_target(&mut self, topics: &Topics, options: &ConsumerOptions, wall_ms: i64) -> Target {
        let group = self.group();
        debug_assert!(group.epoch > group.target_epoch, "the target's epoch would not rise");
        let since_ms = wall_ms.saturating_sub(group.target_timestamp);
        // A clock that was set back must not keep a group waiting.
        // A timestamp of zero means that the last target was computed long ago, or never.
        let is_recent = group.target_timestamp != 0 && (0..options.assignment_interval_ms.into()).contains(&since_ms);
        // A group whose members have no targets yet is never delayed. Nor is an empty one: the timestamp of its empty
        // target records when it became empty, which starts the retention of its offsets.
        if is_recent && !group.is_empty() && group.has_targets() {
            return Target::DueInMs(i64::from(options.assignment_interval_ms) - since_ms);
        }

        // The preferred assignor is the one that most members request. The default is the first that is configured.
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
    // Most members have the same subscription, so each distinct one is resolved only once.
    let mut ids_by_subscription: BTreeMap<Subscribed, BTreeSet<Uuid>> = BTreeMap::new();
    for (id, member) in group.members() {
        let key = (member.topics.clone(), member.pattern().cloned());
        let ids = ids_by_subscription.entry(key).or_insert_with(|| {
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

    for member in spec.members.values_mut() {
        retain_existing(&mut member.target, &spec.topics);
    }
    spec
}

/// Removes the topics and partitions that `counts` lacks. They no longer exist, or no member subscribes to them.
fn retain_existing(target: &mut Partitions, counts: &BTreeMap<Uuid, i32>) {
    target.retain(|topic, numbers| {
        let count = counts.get(topic).copied().unwrap_or(0);
        numbers.retain(|number| *number < count);
        !numbers.is_empty()
    });
}
