//! Writes a transaction's markers to partitions that other brokers lead, with WriteTxnMarkers.

use std::collections::BTreeMap;

use replica_manager::peers::BrokerClient;
use types::{ErrorCode, NodeId};
use wire::WriteTxnMarkersRequest;
use wire::write_txn_markers_request::{Marker as WireMarker, Topic};

use super::markers::{Marker, Place};

/// Asks one leader to write the commit or abort marker to these partitions, in one request without a retry. Returns an
/// error code for each partition, in their order.
pub(super) async fn write(brokers: &BrokerClient, leader: NodeId, marker: &Marker, places: &[Place]) -> Vec<ErrorCode> {
    // A place is a topic name and a partition number. The partitions of a topic are adjacent.
    let topics = places.chunk_by(|a, b| a.0 == b.0).map(|of_topic| Topic {
        name: of_topic[0].0.clone(),
        partition_indexes: of_topic.iter().map(|place| place.1).collect(),
        ..Default::default()
    });
    let marker = WireMarker {
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        transaction_result: marker.committed,
        topics: topics.collect(),
        coordinator_epoch: marker.coordinator_epoch,
        transaction_version: marker.transaction_version as i8,
        ..Default::default()
    };
    let response = brokers.ask(leader, &WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() }).await;
    let mut codes = BTreeMap::new();
    for topic in response.iter().flat_map(|response| &response.markers).flat_map(|marker| &marker.topics) {
        codes.extend(
            topic
                .partitions
                .iter()
                .map(|partition| ((topic.name.clone(), partition.partition_index), partition.error_code)),
        );
    }
    // If the request has failed, there are no codes, and each partition gets NETWORK_EXCEPTION.
    places
        .iter()
        .map(|place| codes.get(place).map_or(ErrorCode::NetworkException, |&code| ErrorCode::from_code(code)))
        .collect()
}
