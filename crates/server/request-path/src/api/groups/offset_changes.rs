//! Changes of a group's offsets, for the history.
//!
//! A tool resets offsets with the same request as a consumer that has assigned its partitions itself: a commit from
//! outside the group. To leave out the steady commits of such a consumer, the history takes only a connection's first,
//! those of a connection that has looked at groups as tools do, and those that move an offset back.

use std::collections::BTreeMap;

use traffic::changes::kind;
use types::{CONSUMER_OFFSETS, Offset, Str};
use wire::{Api, OffsetCommitRequest, OffsetCommitResponse};

use crate::request::{Context, PendingChanges, partition_key};

const APIS_OF_TOOLS: [Api; 4] = [Api::DescribeGroups, Api::ConsumerGroupDescribe, Api::StreamsGroupDescribe, Api::ListGroups];

/// A group's committed offsets by topic and partition. Empty unless this broker is its coordinator.
pub fn committed_offsets(context: &Context, group_id: &str) -> BTreeMap<(Str, i32), Offset> {
    let mut offsets = BTreeMap::new();
    let Some(partitions) = context.node.cluster.image().topic(CONSUMER_OFFSETS).map(|it| it.partitions.len()) else {
        return offsets;
    };
    context.node.broker().groups.look_at(group_id, partitions, |ledger, soft| {
        for (topic, partition, committed) in ledger.committed_offsets(soft, group_id) {
            offsets.insert((topic.clone(), partition), committed.offset);
        }
        Some(())
    });
    offsets
}

/// The changes of a commit from outside the group, if the history takes it.
#[cold]
pub(super) fn begin(context: &Context, request: &OffsetCommitRequest) -> Option<Box<PendingChanges>> {
    if !context.keeps_history() {
        return None;
    }
    let committed = committed_offsets(context, &request.group_id);
    let image = context.node.cluster.image();
    let name_of = |topic: &wire::offset_commit_request::Topic| match image.topic_by_id(topic.topic_id) {
        Some(found) => found.name.clone(),
        None => topic.name.clone(),
    };

    let mut is_taken = context.session.note_set_offsets();
    is_taken |= APIS_OF_TOOLS.iter().any(|api| context.session.usage().has_used(*api));
    for topic in &request.topics {
        let name = name_of(topic);
        let before = |partition: i32| committed.get(&(name.clone(), partition)).copied();
        is_taken |= topic.partitions.iter().any(|it| Some(it.committed_offset) < before(it.partition_index));
    }
    let mut pending = context.begin_changes().filter(|_| is_taken)?;

    for (place, topic) in request.topics.iter().enumerate() {
        let name = name_of(topic);
        let Some(change) = pending.change(&place.to_string(), "set-offsets", kind::GROUP, &request.group_id) else { break };
        change.topic = Some(name.to_string());
        for partition in &topic.partitions {
            let before = committed.get(&(name.clone(), partition.partition_index)).map(Offset::to_string);
            change.set(&partition_key(partition.partition_index), before, Some(partition.committed_offset.to_string()));
        }
    }
    Some(Box::new(pending))
}

/// The response has the topics in the order of the request.
#[cold]
pub(super) fn settle(pending: &mut PendingChanges, response: &OffsetCommitResponse) {
    for (place, topic) in response.topics.iter().enumerate() {
        let mut codes = topic.partitions.iter().map(|it| (it.partition_index, it.error_code));
        pending.settle_partitions(&place.to_string(), &mut codes);
    }
}
