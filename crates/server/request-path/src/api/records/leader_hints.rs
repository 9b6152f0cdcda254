//! Leader hints (KIP-951): a response that rejects a partition names its current leader and that leader's address, so
//! that the client can retry at once without a Metadata request.

use std::collections::BTreeSet;
use std::sync::Arc;

use metadata::ClusterImage;
use metadata::image::Topic;
use types::{ErrorCode, LeaderEpoch, NodeId, Str};
use wire::{FetchResponse, ProduceResponse, fetch_response, produce_response};

use crate::request::Context;

/// The error of a request whose topic was deleted while it waited. Its replica only knows that it no longer leads.
const DELETED: ErrorCode = ErrorCode::UnknownTopicOrPartition;

const PRODUCE_SINCE: i16 = 10;
const FETCH_SINCE: i16 = 12;
const FETCH_ENDPOINTS_SINCE: i16 = 16;

/// Adds the hints to the partitions whose leader has moved, and the leaders' addresses to the response. If the topic is
/// gone, it replaces the error with `DELETED` instead.
pub(super) fn add_to_produce(context: &Context, response: &mut ProduceResponse) {
    let mut leaders = BTreeSet::new();
    for topic in &mut response.responses {
        for partition in topic.partition_responses.iter_mut().filter(|response| has_moved(response.error_code)) {
            // An image is a version of the cluster's metadata. The newest includes the change that this broker is still
            // applying, which may have caused the error.
            let image = context.node.cluster.newest_image();
            // A response names its topics by id or by name, depending on its version.
            let found = image.topic_by_id(topic.topic_id).or_else(|| image.topic(&topic.name));
            let hint = &mut partition.current_leader;
            if found.is_none() {
                partition.error_code = DELETED.code();
                partition.error_message = None;
                *hint = Default::default();
            } else if context.version() >= PRODUCE_SINCE {
                // The hint has what the local replica knows, and the image may know a later leader.
                let local = (hint.leader_id, hint.leader_epoch);
                (hint.leader_id, hint.leader_epoch) = newest(local, found, partition.index);
                leaders.insert(hint.leader_id);
            }
        }
    }

    let endpoint = |(node_id, host, port, rack)| produce_response::NodeEndpoint {
        node_id,
        host,
        port,
        rack,
        ..Default::default()
    };
    response.node_endpoints = leaders.into_iter().filter_map(|id| endpoint_of(context, id)).map(endpoint).collect();
}

#[inline]
pub(super) fn add_to_fetch(context: &Context, response: &mut FetchResponse) {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    if partitions.any(|partition| has_moved(partition.error_code)) {
        add_to_moved_partitions(context, response);
    }
}

/// The same as `add_to_produce`, for a Fetch response.
#[cold]
fn add_to_moved_partitions(context: &Context, response: &mut FetchResponse) {
    let mut leaders = BTreeSet::new();
    for topic in &mut response.responses {
        for partition in topic.partitions.iter_mut().filter(|partition| has_moved(partition.error_code)) {
            let image = context.node.cluster.newest_image();
            let found = image.topic_by_id(topic.topic_id).or_else(|| image.topic(&topic.topic));
            // The replica's own hint is taken out, so that it is sent only in a version that has the field.
            let local = std::mem::take(&mut partition.current_leader);
            if found.is_none() {
                partition.error_code = DELETED.code();
            } else if context.version() >= FETCH_SINCE {
                let hint = &mut partition.current_leader;
                (hint.leader_id, hint.leader_epoch) =
                    newest((local.leader_id, local.leader_epoch), found, partition.partition_index);
                if context.version() >= FETCH_ENDPOINTS_SINCE {
                    leaders.insert(hint.leader_id);
                }
            }
        }
    }

    let endpoint =
        |(node_id, host, port, rack)| fetch_response::NodeEndpoint { node_id, host, port, rack, ..Default::default() };
    response.node_endpoints = leaders.into_iter().filter_map(|id| endpoint_of(context, id)).map(endpoint).collect();
}

/// Whether an error counts as a failed request of its topic. As in Kafka, one that only sends the client to fresh
/// metadata does not, because every change of leader causes some.
pub(super) fn is_failure(code: ErrorCode) -> bool {
    let is_redirection = code.refreshes_metadata() || code == ErrorCode::UnknownLeaderEpoch;
    // KAFKA_STORAGE_ERROR refreshes the metadata too, but is a real failure.
    !is_redirection || code == ErrorCode::KafkaStorageError
}

fn has_moved(code: i16) -> bool {
    code == ErrorCode::NotLeaderOrFollower.code() || code == ErrorCode::FencedLeaderEpoch.code()
}

/// The later of the leaders that the local replica and the image know. A removed replica never learns of its successor.
pub(crate) fn newest(local: (NodeId, LeaderEpoch), topic: Option<&Arc<Topic>>, number: i32) -> (NodeId, LeaderEpoch) {
    let registered = topic.and_then(|topic| topic.partitions.get(&number));
    registered.filter(|state| state.leader_epoch > local.1).map_or(local, |state| (state.leader, state.leader_epoch))
}

/// A broker's id, host, port and rack on this connection's listener. `None` if it is unknown or lacks that listener.
pub(crate) fn endpoint_of(context: &Context, id: NodeId) -> Option<(NodeId, Str, i32, Option<Str>)> {
    let image: &ClusterImage = &context.node.cluster.newest_image();
    let broker = image.broker(id)?;
    let endpoint = broker.endpoint(context.session.listener())?;
    Some((id, endpoint.host.clone(), endpoint.port.into(), broker.rack.clone()))
}
