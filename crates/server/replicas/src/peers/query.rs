//! How the replicas of a partition query each other. A query travels in a tagged field of an empty OffsetForLeaderEpoch
//! request. Apache Kafka and earlier versions skip the field, and respond without one.

use types::NodeId;
use wire::tags::REPLICA_QUERY_TAG;
use wire::{Api, Message, OffsetForLeaderEpochRequest, Reader, ReplicaQuery, ReplicaReport, UnknownTags};

use super::{BrokerClient, PeerError};
use crate::partition::Partition;

/// The unknown tagged fields in a query or a report. A query is decoded before it is authorized.
const MAX_ELEMENTS: usize = 64;

/// The tagged fields that carry a query or a report.
pub fn encode(message: &impl Message) -> UnknownTags {
    let mut tags = UnknownTags::default();
    tags.push(REPLICA_QUERY_TAG, message.to_bytes(0).unwrap_or_default());
    tags
}

/// The query or report in these tagged fields, if there is one.
pub fn decode<M: Message>(tags: &UnknownTags) -> Option<Result<M, wire::DecodeError>> {
    let (_, bytes) = tags.as_slice().iter().find(|(tag, _)| *tag == REPLICA_QUERY_TAG)?;
    let mut reader = Reader::new(bytes.clone());
    reader.limit_elements(MAX_ELEMENTS);
    Some(M::decode(&mut reader, 0).and_then(|message| reader.finish().map(|()| message)))
}

impl Partition {
    /// Sends a query to this partition's replica on another broker.
    pub async fn query(
        &self,
        brokers: &BrokerClient,
        node: NodeId,
        query: ReplicaQuery,
    ) -> Result<ReplicaReport, PeerError> {
        let unknown_tags = encode(&ReplicaQuery { topic_id: self.topic_id(), partition: self.number(), ..query });
        let response = brokers.ask(node, &OffsetForLeaderEpochRequest { unknown_tags, ..Default::default() }).await?;
        let report = decode(&response.unknown_tags).ok_or(PeerError::Unsupported(Api::OffsetForLeaderEpoch))?;
        report.map_err(|error| PeerError::Malformed(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_with_too_many_tagged_fields_is_rejected() {
        for count in [0, MAX_ELEMENTS, MAX_ELEMENTS + 1] {
            let mut query = ReplicaQuery::default();
            (0..count as u32).for_each(|tag| query.unknown_tags.push(tag, Default::default()));
            let decoded = decode::<ReplicaQuery>(&encode(&query)).unwrap();
            assert_eq!(decoded.is_ok(), count <= MAX_ELEMENTS, "{count} fields");
        }
    }
}
