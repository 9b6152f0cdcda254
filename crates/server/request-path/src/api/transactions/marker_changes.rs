//! The transactions that an administrator ends with WriteTxnMarkers, for the history.

use activity_reports::changes::kind;
use security::{Operation, Resource};
use wire::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::request::{Context, PendingChanges, partition_key};

/// Apache Kafka's coordinators have the client id `broker-N-txn-marker-sender`.
const KAFKA_COORDINATOR: &str = "-txn-marker-sender";

/// The changes of a request for the history, which is the cluster's record of administrative changes. Each marker adds
/// one change per topic, which `settle` completes with its result. `None` if the history is off, or if a coordinator
/// has sent the request, which is routine.
pub(super) fn begin(context: &Context, request: &WriteTxnMarkersRequest) -> Option<Box<PendingChanges>> {
    // Any client can choose this client id, so it counts only with a broker's permission. `would_allow` logs no denial.
    let is_of_kafka = || {
        context.client_id().ends_with(KAFKA_COORDINATOR)
            && context.would_allow(Operation::ClusterAction, Resource::CLUSTER)
    };
    // `is_from_node` recognizes Vltava's own coordinators.
    if context.is_from_node() || !context.keeps_history() || is_of_kafka() {
        return None;
    }

    // This is `None` if the client has not authenticated, or if another node has forwarded the request and records it.
    let mut pending = context.begin_changes()?;
    for (index, marker) in request.markers.iter().enumerate() {
        let action = if marker.transaction_result { "commit-transaction" } else { "abort-transaction" };
        for topic in &marker.topics {
            // `settle` finds the change again by its key. `None` means that the request has reached the limit on
            // recorded changes.
            let Some(change) = pending.change(&key(index, &topic.name), action, kind::TOPIC, &topic.name) else {
                break;
            };
            for partition in &topic.partition_indexes {
                // A change lists old and new values. A partition has no old value, and its new one names the producer.
                change.set(&partition_key(*partition), None, Some(format!("producer {}", marker.producer_id)));
            }
        }
    }
    Some(Box::new(pending))
}

/// Records each change with the error codes of its partitions. The response has the markers in the order of the
/// request, so their indexes give the same keys.
#[cold]
pub(super) fn settle(pending: &mut PendingChanges, response: &WriteTxnMarkersResponse) {
    for (index, marker) in response.markers.iter().enumerate() {
        for topic in &marker.topics {
            let mut codes = topic.partitions.iter().map(|partition| (partition.partition_index, partition.error_code));
            pending.settle_partitions(&key(index, &topic.name), &mut codes);
        }
    }
}

fn key(marker: usize, topic: &str) -> String {
    format!("{marker} {topic}")
}
