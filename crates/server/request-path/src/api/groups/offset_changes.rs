//! Changes of a group's offsets, for the history.
//!
//! A tool resets offsets with the same request as a consumer that has assigned its partitions itself: a commit from
//! outside the group. The steady commits of such a consumer are only counted, unless they move an offset back.
//!
//! The history records who has changed what in the cluster. A change begins before the request is handled, and is
//! *settled* with the error codes of the response.

use activity_reports::changes::{action, kind};
use security::{Operation, Resource};
use types::{CONSUMER_OFFSETS, ErrorCode, Offset, Str, Uuid};
use wire::{OffsetCommitRequest, OffsetCommitResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use crate::request::{Context, PendingChanges, partition_key};

/// A group's committed offset. `None` also if this broker is not its coordinator.
pub fn committed_offset(context: &Context, group_id: &str, topic: &str, partition: i32) -> Option<Offset> {
    let partitions = context.node.cluster.image().topic(CONSUMER_OFFSETS)?.partitions.len();
    // `look_at` finds the group's partition of the offsets topic from the number of partitions. It reads that
    // coordinator's state (the ledger) without submitting a command.
    context
        .node
        .broker()
        .groups
        .look_at(group_id, partitions, |ledger, _| ledger.committed_offset(group_id, topic, partition))
}

/// A topic in a commit, by its id or else its name, with an offset for each partition.
struct Committed {
    id: Uuid,
    name: Str,
    offsets: Vec<(i32, Offset)>,
}

/// The changes of a commit from outside the group, if the history takes it.
#[cold]
pub(super) fn begin(context: &Context, request: &OffsetCommitRequest) -> Option<Box<PendingChanges>> {
    let mut topics = request.topics.iter().map(|topic| {
        let offsets =
            topic.partitions.iter().map(|partition| (partition.partition_index, partition.committed_offset)).collect();
        Committed { id: topic.topic_id, name: topic.name.clone(), offsets }
    });
    begin_commit(context, &request.group_id, &mut topics)
}

/// The same within a transaction.
#[cold]
pub(crate) fn begin_transactional(context: &Context, request: &TxnOffsetCommitRequest) -> Option<Box<PendingChanges>> {
    let mut topics = request.topics.iter().map(|topic| {
        let offsets =
            topic.partitions.iter().map(|partition| (partition.partition_index, partition.committed_offset)).collect();
        Committed { id: topic.topic_id, name: topic.name.clone(), offsets }
    });
    begin_commit(context, &request.group_id, &mut topics)
}

/// Returns the changes to settle after the commit, or `None` if the history gets no entry for it.
fn begin_commit(
    context: &Context,
    group_id: &str,
    topics: &mut dyn Iterator<Item = Committed>,
) -> Option<Box<PendingChanges>> {
    if !context.keeps_history() {
        return None;
    }
    let committed = |topic: &str, partition: i32| committed_offset(context, group_id, topic, partition);
    let image = context.node.cluster.image();
    // A request names its topics by id or by name, depending on its version.
    let named =
        |topic: Committed| (image.topic_by_id(topic.id).map_or(topic.name, |known| known.name.clone()), topic.offsets);
    let topics = Vec::from_iter(topics.map(named));

    // A routine commit is only added to an hourly sum for its user. A commit is routine if the connection has committed
    // for this group before, and it moves no offset back. The connection must also not act for another user, nor have
    // listed or described groups, as a tool does.
    let mut is_routine = context.is_routine(kind::GROUP, group_id);
    for (name, offsets) in &topics {
        // `None` is less than any offset, so a partition without a committed offset does not move back.
        is_routine &= offsets.iter().all(|(partition, offset)| Some(*offset) >= committed(name, *partition));
    }
    if is_routine {
        // A denied commit is not counted. `would_allow` only tests the permission, and the handler rejects the request.
        if context.would_allow(Operation::Read, Resource::group(group_id)) {
            context.count_routine(action::SET_OFFSETS, kind::GROUP, group_id);
        }
        return None;
    }

    // This is `None` if another node records the request, or if the request comes from the cluster itself.
    let mut pending = context.begin_changes()?;
    for (index, (name, offsets)) in topics.into_iter().enumerate() {
        // The topic's index is the key by which `settle` finds the change. `None` means that the request has too many
        // changes.
        let Some(change) = pending.change(&index.to_string(), action::SET_OFFSETS, kind::GROUP, group_id) else {
            break;
        };
        change.topic = Some(name.to_string());
        for (partition, offset) in offsets {
            let before = committed(&name, partition).map(|offset| offset.to_string());
            // `set_requested` records the partition even if its offset stays the same.
            change.set_requested(&partition_key(partition), before, Some(offset.to_string()));
        }
    }
    Some(Box::new(pending))
}

/// The response has the topics in the order of the request.
#[cold]
pub(super) fn settle(pending: &mut PendingChanges, response: &OffsetCommitResponse) {
    for (index, topic) in response.topics.iter().enumerate() {
        let mut codes = topic.partitions.iter().map(|partition| (partition.partition_index, partition.error_code));
        pending.settle_partitions(&index.to_string(), &mut codes);
    }
}

/// The transaction may still abort, so an accepted offset is unconfirmed.
#[cold]
pub(crate) fn settle_transactional(pending: &mut PendingChanges, response: &TxnOffsetCommitResponse) {
    // The history treats a timeout as an unknown outcome.
    let unconfirmed = |code: i16| if code == 0 { ErrorCode::RequestTimedOut.code() } else { code };
    for (index, topic) in response.topics.iter().enumerate() {
        let mut codes =
            topic.partitions.iter().map(|partition| (partition.partition_index, unconfirmed(partition.error_code)));
        pending.settle_partitions(&index.to_string(), &mut codes);
    }
}
