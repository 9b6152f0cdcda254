//! The description of a partition's replicas that Metadata and DescribeTopicPartitions share.

use metadata::ClusterImage;
use metadata::image::PartitionRegistration;
use types::{ErrorCode, NodeId};

/// The replicas on brokers that are unregistered, fenced or in controlled shutdown.
pub(crate) fn offline_replicas(image: &ClusterImage, partition: &PartitionRegistration) -> Vec<NodeId> {
    partition.replicas.iter().copied().filter(|&node| !image.is_active(node)).collect()
}

/// Why a client cannot use the partition's leader, seen from its listener.
pub(crate) fn leader_error(image: &ClusterImage, partition: &PartitionRegistration, listener: &str) -> ErrorCode {
    if !partition.has_leader() || !image.is_active(partition.leader) {
        ErrorCode::LeaderNotAvailable
    } else if image.broker_endpoint(partition.leader, listener).is_none() {
        ErrorCode::ListenerNotFound
    } else {
        ErrorCode::None
    }
}
