//! OffsetFetch (9), versions 1-10: returns a group's committed offsets.
//!
//! A group that does not exist returns offset -1 and no error. With `require_stable`, a partition with an offset in an
//! open transaction fails with UNSTABLE_OFFSET_COMMIT, and the client retries.

use state_machine::Ticket;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset, Str, Uuid};

use super::OffsetAndMetadata;
use super::by_partition::Topics;
use crate::Answer;
use crate::coordinator::DecisionContext;

/// A request for committed offsets.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchOffsets {
    /// The request's groups that belong to this partition of the offsets topic.
    pub groups: Vec<FetchGroup>,
    /// Fails the partitions that have an offset in an open transaction.
    pub require_stable: bool,
}

/// The offsets of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchGroup {
    /// The group.
    pub group_id: Str,
    /// The requesting member, if the request names one.
    pub member_id: Option<Str>,
    /// The member's epoch, or -1.
    pub member_epoch: i32,
    /// The requested topics; `None` for all of the group's offsets.
    pub topics: Option<Vec<FetchTopic>>,
}

/// The offsets of one topic.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchTopic {
    /// Its name.
    pub name: Str,
    /// Its id, or zero. An offset that was committed for another topic of this name is ignored.
    pub topic_id: Uuid,
    /// Which partitions.
    pub partitions: Vec<i32>,
}

/// The committed offsets of one group.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedGroup {
    /// The group.
    pub group_id: Str,
    /// The error code.
    pub error: ErrorCode,
    /// The offsets, in request order, or all in the order of their names.
    pub topics: Vec<FetchedTopic>,
}

/// The committed offsets in one topic.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedTopic {
    /// Its name.
    pub name: Str,
    /// Its id, as in the request.
    pub topic_id: Uuid,
    /// The offsets by partition.
    pub partitions: Vec<FetchedPartition>,
}

/// The committed offset of one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchedPartition {
    /// The partition.
    pub partition: i32,
    /// The next record to read; -1 when nothing was committed.
    pub offset: Offset,
    /// The leader epoch of the last record read, or -1.
    pub leader_epoch: LeaderEpoch,
    /// The client's metadata for the offset.
    pub metadata: Str,
    /// The error code.
    pub error: ErrorCode,
}

impl FetchedGroup {
    pub(crate) fn failed(group_id: Str, error: ErrorCode) -> FetchedGroup {
        FetchedGroup { group_id, error, topics: Vec::new() }
    }
}

impl FetchedPartition {
    fn none(partition: i32, error: ErrorCode) -> FetchedPartition {
        FetchedPartition { partition, offset: NO_OFFSET, leader_epoch: NO_EPOCH, metadata: Str::EMPTY, error }
    }

    fn found(partition: i32, offset: &OffsetAndMetadata) -> FetchedPartition {
        FetchedPartition {
            partition,
            offset: offset.offset,
            leader_epoch: offset.leader_epoch,
            metadata: offset.metadata.clone(),
            error: ErrorCode::None,
        }
    }
}

impl DecisionContext<'_> {
    pub(crate) fn fetch_offsets(&mut self, ticket: Ticket, command: FetchOffsets) {
        let require_stable = command.require_stable;
        let groups = command.groups.into_iter().map(|group| self.fetch_group(group, require_stable)).collect();
        self.answer(ticket, Answer::FetchOffsets(groups));
    }

    fn fetch_group(&self, group: FetchGroup, require_stable: bool) -> FetchedGroup {
        if let Err(code) = self.check_fetching_member(&group) {
            return FetchedGroup::failed(group.group_id, code);
        }

        let committed = self.durable.offsets.group(&group.group_id);
        let topics = match group.topics {
            Some(topics) => topics
                .into_iter()
                .map(|topic| self.fetch_topic(&group.group_id, committed, topic, require_stable))
                .collect(),
            None => self.fetch_all(&group.group_id, committed, require_stable),
        };
        FetchedGroup { group_id: group.group_id, error: ErrorCode::None, topics }
    }

    /// Only consumer groups and streams groups check the member and its epoch.
    fn check_fetching_member(&self, request: &FetchGroup) -> Result<(), ErrorCode> {
        let member_id = request.member_id.as_ref();
        if let Some(group) = self.consumer_group(&request.group_id) {
            group.check_fetch(member_id, request.member_epoch)
        } else if let Some(group) = self.streams_group(&request.group_id) {
            group.check_fetch(member_id, request.member_epoch)
        } else {
            Ok(())
        }
    }

    /// The offsets of the requested partitions. `committed` has all offsets of the group, or is `None` if it has none.
    fn fetch_topic(
        &self,
        group_id: &Str,
        committed: Option<&Topics<OffsetAndMetadata>>,
        topic: FetchTopic,
        require_stable: bool,
    ) -> FetchedTopic {
        let offsets = committed.and_then(|topics| topics.get(topic.name.as_str()));
        // An offset counts only for the topic that it was committed for, not for a later one of the same name.
        let topic_id = if topic.topic_id.is_zero() { self.present_id(&topic.name) } else { topic.topic_id };
        let partitions = topic.partitions.iter().map(|&partition| {
            // `pending` has the offsets of open transactions, which may yet replace the committed one.
            if require_stable && self.durable.pending.is_open(group_id, &topic.name, partition) {
                return FetchedPartition::none(partition, ErrorCode::UnstableOffsetCommit);
            }
            match offsets.and_then(|offsets| offsets.get(&partition)) {
                Some(offset) if is_same_topic(offset.topic_id, topic_id) => FetchedPartition::found(partition, offset),
                _ => FetchedPartition::none(partition, ErrorCode::None),
            }
        });
        let partitions = partitions.collect();
        FetchedTopic { name: topic.name, topic_id: topic.topic_id, partitions }
    }

    /// All offsets of the group, without those of deleted topics whose name was reused.
    fn fetch_all(
        &self,
        group_id: &Str,
        committed: Option<&Topics<OffsetAndMetadata>>,
        require_stable: bool,
    ) -> Vec<FetchedTopic> {
        let mut fetched = Vec::new();
        for (name, offsets) in committed.into_iter().flatten() {
            let topic_id = self.present_id(name);
            let current = offsets.iter().filter(|(_, offset)| is_same_topic(offset.topic_id, topic_id));
            let partitions: Vec<i32> = current.map(|(&partition, _)| partition).collect();
            if !partitions.is_empty() {
                // The request has named no topic id, so the response has none either.
                let topic = FetchTopic { name: name.clone(), topic_id: Uuid::ZERO, partitions };
                fetched.push(self.fetch_topic(group_id, committed, topic, require_stable));
            }
        }
        fetched
    }

    /// The id of the topic that currently has this name, or zero. The offsets of an earlier topic of that name can
    /// remain if a broker was killed right after the deletion.
    pub(super) fn present_id(&self, name: &str) -> Uuid {
        self.soft.topics.topic(name).map_or(Uuid::ZERO, |topic| topic.id)
    }
}

/// Compares the topic ids of two topics with the same name. A zero id is unknown, and matches any id.
pub(crate) fn is_same_topic(committed: Uuid, asked: Uuid) -> bool {
    committed.is_zero() || asked.is_zero() || committed == asked
}
