//! WriteTxnMarkers (27), versions 1–2: appends commit or abort markers to this broker's partitions. The sender is a
//! coordinator, or an administrator who aborts a hanging transaction (KIP-98, KIP-664).
//!
//! Behaviour: every partition of a request gets its marker before the first wait, and succeeds when that marker is
//! durable.
//! Version notes: 2+ has the version of transactions, which decides whether a marker may repeat the current epoch
//! (KIP-1228).
//! Authorization: Alter or ClusterAction on the cluster.

use coordinators::coordinator::{Marker, Written};
use security::{Operation, Resource};
use transactions::Producer;
use types::{CONSUMER_OFFSETS, ErrorCode, is_internal};
use wire::write_txn_markers_request::Marker as Asked;
use wire::write_txn_markers_response::{Marker as MarkerResult, Partition, Topic};
use wire::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use super::marker_changes;
use crate::request::Context;

/// How long one attempt waits for replicas and disks. The coordinator retries after that.
const TIMEOUT_MS: i32 = 30_000;

pub(crate) async fn handle(context: Context, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    // `would_allow` logs no denial, which suits the first check because the second permission suffices too.
    let allowed = context.would_allow(Operation::Alter, Resource::CLUSTER)
        || context.allows(Operation::ClusterAction, Resource::CLUSTER);
    // An administrator's markers go into the history, the cluster's record of administrative changes, with the error
    // codes that `settle` adds below. `pending` is `None` for a coordinator's request, and if the history is off.
    let pending = marker_changes::begin(&context, &request);
    let deadline = context.node.deadline_in(TIMEOUT_MS);
    // All markers are appended before the first wait, so that their replication and fsyncs overlap.
    let begun: Vec<(Asked, Begun)> = request.markers.into_iter().map(|asked| begin(&context, asked, allowed)).collect();
    let mut markers = Vec::with_capacity(begun.len());
    for (asked, begun) in begun {
        let codes = match begun {
            Begun::Refused(code) => vec![code; asked.topics.iter().map(|topic| topic.partition_indexes.len()).sum()],
            // This waits until the markers are durable, and returns a code for each partition in the request's order.
            Begun::Written(written) => context.node.broker().markers.finish(written, deadline).await,
        };
        markers.push(respond(asked, codes));
    }

    let response = WriteTxnMarkersResponse { markers, ..WriteTxnMarkersResponse::default() };
    if let Some(mut pending) = pending {
        marker_changes::settle(&mut pending, &response);
    }
    response
}

/// One marker of the request: either rejected for all its partitions, or appended to the logs that accepted it.
enum Begun {
    Refused(ErrorCode),
    Written(Vec<Written>),
}

/// Appends one marker to all its partitions, without waiting. Returns the request's entry too, for the response.
fn begin(context: &Context, asked: Asked, allowed: bool) -> (Asked, Begun) {
    let marker = Marker {
        producer: Producer { id: asked.producer_id, epoch: asked.producer_epoch },
        committed: asked.transaction_result,
        coordinator_epoch: asked.coordinator_epoch,
        transaction_version: asked.transaction_version.into(),
    };
    let topics = asked.topics.iter();
    let partitions =
        topics.flat_map(|topic| topic.partition_indexes.iter().map(|&number| (topic.name.clone(), number)));
    let partitions: Vec<_> = partitions.collect();
    let begun = if !allowed {
        Begun::Refused(ErrorCode::ClusterAuthorizationFailed)
    } else if partitions.iter().any(|(topic, _)| is_internal(topic) && topic.as_str() != CONSUMER_OFFSETS) {
        // No transaction ever includes the other internal topics.
        Begun::Refused(ErrorCode::InvalidTopicException)
    } else {
        Begun::Written(context.node.broker().markers.begin(&marker, &partitions))
    };
    (asked, begun)
}

/// `codes` has one error code for each partition of `asked`, in the same order.
fn respond(asked: Asked, codes: Vec<ErrorCode>) -> MarkerResult {
    let mut codes = codes.into_iter();
    let topics = asked.topics.into_iter().map(|topic| {
        let partitions = topic.partition_indexes.into_iter().map(|number| Partition {
            partition_index: number,
            error_code: coordinator_code(codes.next().unwrap_or(ErrorCode::UnknownServerError)).code(),
            ..Partition::default()
        });
        Topic { partitions: partitions.collect(), name: topic.name, ..Topic::default() }
    });
    MarkerResult { producer_id: asked.producer_id, topics: topics.collect(), ..MarkerResult::default() }
}

/// Maps the errors of group coordinators to codes that transaction coordinators understand.
fn coordinator_code(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress | ErrorCode::CoordinatorNotAvailable | ErrorCode::NotCoordinator => {
            ErrorCode::NotLeaderOrFollower
        }
        code => code,
    }
}
