//! Read-only views of single groups, so that a caller can page through many groups without describing them all.
//!
//! `Soft` is the coordinator's in-memory state, which has the members of classic groups and the cluster's topics.

use std::collections::BTreeSet;

use types::{Str, Uuid};

use crate::classic::{CONSUMER, GroupState};
use crate::consumer::assignment;
use crate::offsets::is_same_topic;
use crate::{GroupCoordinator, GroupType, ListedGroup, OffsetAndMetadata, Soft};

impl GroupCoordinator {
    /// The ids of all groups.
    pub fn group_ids(&self) -> impl Iterator<Item = &Str> {
        self.groups.keys().chain(self.consumers.keys()).chain(self.streams.keys()).chain(self.shares.keys())
    }

    /// Whether a group has offsets or assigned partitions in a topic, or a member that subscribes to it.
    pub fn reads_topic(&self, soft: &Soft, group_id: &Str, topic: &Str) -> bool {
        !self.read_topics(soft, group_id, &|name| name == topic.as_str()).is_empty()
    }

    /// The wanted topics in which a group has offsets or assigned partitions, or to which a member subscribes.
    pub fn read_topics(&self, soft: &Soft, group_id: &Str, is_wanted: &dyn Fn(&str) -> bool) -> BTreeSet<Str> {
        let mut topics = self.members_topics(soft, group_id, is_wanted);
        let with_offsets = self.offsets.group(group_id).into_iter().flatten();
        for (topic, offsets) in with_offsets.filter(|(topic, _)| is_wanted(topic)) {
            // Offsets of an earlier topic of the same name do not count. A zero id matches any.
            let present = soft.topics.topic(topic).map_or(Uuid::ZERO, |topic| topic.id);
            if offsets.values().any(|offset| is_same_topic(offset.topic_id, present)) {
                topics.insert(topic.clone());
            }
        }
        topics
    }

    /// The wanted topics to which a member of a group subscribes, or of which it has partitions.
    pub fn members_topics(&self, soft: &Soft, group_id: &Str, is_wanted: &dyn Fn(&str) -> bool) -> BTreeSet<Str> {
        let mut topics = BTreeSet::new();
        let mut add = |topic: &str| {
            if is_wanted(topic) && !topics.contains(topic) {
                topics.insert(Str::from(topic));
            }
        };

        // Assignments name their topics by id, so these are resolved at the end.
        let mut topic_ids = BTreeSet::new();
        if let Some(group) = self.consumers.get(group_id) {
            for topic in group.subscribed_topics().iter() {
                add(topic);
            }
            topic_ids.extend(group.members().flat_map(|(_, member)| &member.assigned).map(|(id, _)| *id));
        } else if let Some(group) = self.streams.get(group_id) {
            for topic in group.subscribed_topics() {
                add(topic);
            }
        } else if let Some(group) = self.shares.get(group_id) {
            for topic in group.members.values().flat_map(|member| member.topics.iter()) {
                add(topic);
            }
            // A share group has no committed offsets. Its positions are in the partitions with initialized share state.
            topic_ids.extend(group.initialized().keys().copied());
        } else if let Some(group) = soft.groups.get(group_id.as_str()) {
            // In a classic group of consumers, this parses the topics out of the members' subscriptions and
            // assignments.
            group.each_named_topic(&mut add);
        }

        for topic in topic_ids.into_iter().filter_map(|id| soft.topics.name(id)) {
            add(&topic);
        }
        topics
    }

    /// A group as ListGroups shows it, and the number of its members.
    pub fn overview(&self, soft: &Soft, group_id: &Str) -> Option<(ListedGroup, usize)> {
        let (group_type, protocol_type, state, members) = if let Some(group) = self.consumers.get(group_id) {
            (GroupType::Consumer, Str::from_static(CONSUMER), group.state().name(), group.len())
        } else if let Some(group) = self.streams.get(group_id) {
            (GroupType::Streams, Str::from_static(GroupType::Streams.name()), group.state().name(), group.len())
        } else if let Some(group) = self.shares.get(group_id) {
            (GroupType::Share, Str::from_static(GroupType::Share.name()), group.state(), group.members.len())
        } else {
            let stored = self.groups.get(group_id)?;
            // A classic group without in-memory state has no members.
            let (state, protocol_type, members) = match soft.groups.get(group_id.as_str()) {
                Some(live) => (live.state(), &live.protocol_type, live.members.len()),
                None => (GroupState::Empty, &stored.protocol_type, 0),
            };
            (GroupType::Classic, protocol_type.clone().unwrap_or_default(), state.name(), members)
        };
        Some((ListedGroup { group_id: group_id.clone(), protocol_type, group_type, state }, members))
    }

    /// The partitions that the members of a group own now. Those of a share group have no owner.
    pub fn assigned_partitions(&self, soft: &Soft, group_id: &Str) -> Vec<(Uuid, i32)> {
        let mut assigned = Vec::new();
        let id_of = |name: &Str| soft.topics.topic(name).map(|topic| topic.id);
        if let Some(group) = self.consumers.get(group_id) {
            for (topic_id, partitions) in group.members().flat_map(|(_, member)| &member.assigned) {
                assigned.extend(partitions.keys().map(|partition| (*topic_id, *partition)));
            }
        } else if let Some(group) = self.streams.get(group_id) {
            // These are the partitions that its active tasks read.
            for (topic, partition) in group.active_inputs() {
                if let Some(topic_id) = id_of(topic) {
                    assigned.push((topic_id, partition));
                }
            }
        } else if let Some(group) = soft.groups.get(group_id.as_str())
            && group.protocol_type.as_deref() == Some(CONSUMER)
        {
            // A classic group's assignments are opaque bytes, which can be parsed only for consumers. Malformed ones
            // are skipped.
            let assignments = group.members.iter().filter_map(|member| assignment(&member.assignment).ok());
            for (topic, partitions) in assignments.flat_map(|assignment| assignment.topics) {
                if let Some(topic_id) = id_of(&topic) {
                    assigned.extend(partitions.iter().map(|partition| (topic_id, *partition)));
                }
            }
        }
        assigned
    }

    /// The partitions in which an open transaction has committed an offset of the group.
    pub fn pending_partitions(&self, group_id: &str) -> impl Iterator<Item = (&Str, i32)> + use<'_> {
        let topics = self.pending.group(group_id).into_iter().flatten();
        topics.flat_map(|(topic, open)| open.iter().map(move |(&partition, _)| (topic, partition)))
    }

    /// A group's committed offset in one partition.
    pub fn committed_offset(&self, group_id: &str, topic: &str, partition: i32) -> Option<i64> {
        self.offsets.get(group_id, topic, partition).map(|committed| committed.offset)
    }

    /// The committed offsets of a group by topic and partition, without those of an earlier topic of the same name.
    pub fn committed_offsets<'a>(
        &'a self,
        soft: &'a Soft,
        group_id: &str,
    ) -> impl Iterator<Item = (&'a Str, i32, &'a OffsetAndMetadata)> + use<'a> {
        self.offsets.group(group_id).into_iter().flatten().flat_map(|(topic, offsets)| {
            let present = soft.topics.topic(topic).map_or(Uuid::ZERO, |topic| topic.id);
            let current = offsets.iter().filter(move |(_, offset)| is_same_topic(offset.topic_id, present));
            current.map(move |(&partition, offset)| (topic, partition, offset))
        })
    }
}
