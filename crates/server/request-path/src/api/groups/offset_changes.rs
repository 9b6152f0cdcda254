//! Changes of a group's offsets, for the history.
//!
//! A tool resets offsets with the same request as a consumer that has assigned its partitions itself: a commit from
//! outside the group. To leave out the steady commits of such a consumer, the history takes only a connection's first,
//! those of a connection that has looked at groups as tools do, and those that move an offset back.

use traffic::changes::kind;
use types::{CONSUMER_OFFSETS, Offset};
use wire::{Api, OffsetCommitRequest, OffsetCommitResponse};

use crate::request::{Context, PendingChanges, partition_key};

const APIS_OF_TOOLS: [Api; 4] =
    [Api::DescribeGroups, Api::ConsumerGroupDescribe, Api::StreamsGroupDescribe, Api::ListGroups];

/// A group's committed offset. `None` also if this broker is not its coordinator.
pub fn committed_offset(context: &Context, group_id: &str, topic: &str, partition: i32) -> Option<Offset> {
    let partitions = context.node.cluster.image().topic(CONSUMER_OFFSETS)?.partitions.len();
    context
        .node
        .broker()
        .groups
        .look_at(group_id, partitions, |ledger, _| ledger.committed_offset(group_id, topic, partition))
}

/// The changes of a commit from outside the group, if the history takes it.
#[cold]
pub(super) fn begin(context: &Context, request: &OffsetCommitRequest) -> Option<Box<PendingChanges>> {
    if !context.keeps_history() {
        return None;
    }
    let committed = |topic: &str, partition: i32| committed_offset(context, &request.group_id, topic, partition);
    let image = context.node.cluster.image();
    let name_of = |topic: &wire::offset_commit_request::Topic| match image.topic_by_id(topic.topic_id) {
        Some(found) => found.name.clone(),
        None => topic.name.clone(),
    };

    let mut is_taken = context.session.note_set_offsets();
    is_taken |= APIS_OF_TOOLS.iter().any(|api| context.session.usage().has_used(*api));
    for topic in &request.topics {
        let name = name_of(topic);
        is_taken |= topic.partitions.iter().any(|it| Some(it.committed_offset) < committed(&name, it.partition_index));
    }
    let mut pending = is_taken.then(|| context.begin_changes())??;

    for (place, topic) in request.topics.iter().enumerate() {
        let name = name_of(topic);
        let Some(change) = pending.change(&place.to_string(), "set-offsets", kind::GROUP, &request.group_id) else {
            break;
        };
        change.topic = Some(name.to_string());
        for partition in &topic.partitions {
            let before = committed(&name, partition.partition_index).map(|offset| offset.to_string());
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
