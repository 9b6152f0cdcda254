//! How the replicas of a partition query each other. A query travels in a tagged field of an empty OffsetForLeaderEpoch
//! request. Apache Kafka and earlier versions skip the field, and respond without one.

use types::NodeId;
use wire::{Api, OffsetForLeaderEpochRequest, ReplicaQuery, ReplicaReport};

use super::{BrokerClient, PeerError};
use crate::partition::Partition;

impl Partition {
    /// Sends a query to this partition's replica on the broker `node`, and returns its report. A query can, for
    /// example, request the records of a range of offsets, or an early upload to the object store.
    pub async fn query(
        &self,
        brokers: &BrokerClient,
        node: NodeId,
        query: ReplicaQuery,
    ) -> Result<ReplicaReport, PeerError> {
        let mut request = OffsetForLeaderEpochRequest::default();
        // The caller's query lacks the partition, which is filled in here.
        request.set_replica_query(&ReplicaQuery { topic_id: self.topic_id(), partition: self.number(), ..query });
        let response = brokers.ask(node, &request).await?;
        // The peer has skipped the query, as Apache Kafka and earlier versions do.
        if !response.has_replica_report() {
            return Err(PeerError::Unsupported(Api::OffsetForLeaderEpoch));
        }
        response.replica_report().map_err(|error| PeerError::Malformed(error.to_string()))
    }
}
