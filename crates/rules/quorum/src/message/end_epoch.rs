//! EndQuorumEpoch · key 54 · versions 0–1: a leader announces its resignation and its preferred successors.
//!
//! v0 identifies the successors by node id, v1 by replica key: the node id and the id of its metadata log directory.
//! v1 also has the resigning leader's endpoints.

use types::{ErrorCode, LeaderEpoch, NodeId, Str};
use wire::{end_quorum_epoch_request, end_quorum_epoch_response};

use super::{LeaderHint, MALFORMED, is_metadata, leader_address, metadata_topic, only, top_level};
use crate::endpoints::{Endpoint, Endpoints};
use crate::replica::ReplicaKey;

/// Announces that the leader of `epoch` has resigned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndQuorumEpochRequest {
    /// The sender's cluster id. A mismatch fails with `INCONSISTENT_CLUSTER_ID`.
    pub cluster_id: Option<Str>,
    /// The leader that resigned.
    pub leader_id: NodeId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// The other voters, by descending log end offset.
    pub preferred_candidates: Vec<ReplicaKey>,
    /// The leader's endpoints; empty in v0.
    pub endpoints: Endpoints,
}

/// The response, with the voter's current leader and epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndQuorumEpochResponse {
    /// The partition-level error.
    pub error: ErrorCode,
    /// The leader and epoch that the voter knows.
    pub leader: LeaderHint,
}

impl EndQuorumEpochRequest {
    /// Converts from the wire message. Fails with the top-level error for a malformed request.
    pub fn from_wire(wire: &wire::EndQuorumEpochRequest) -> Result<EndQuorumEpochRequest, ErrorCode> {
        // The request must name exactly partition 0 of `__cluster_metadata`. `only` returns a list's sole element.
        let topic = only(&wire.topics).filter(|topic| is_metadata(&topic.topic_name));
        let partition =
            topic.and_then(|topic| only(&topic.partitions)).filter(|partition| partition.partition_index == 0);
        let partition = partition.ok_or(ErrorCode::InvalidRequest)?;

        // Version 0 fills `preferred_successors`, and version 1 fills `preferred_candidates`.
        let preferred_candidates = if partition.preferred_candidates.is_empty() {
            partition.preferred_successors.iter().map(|&id| ReplicaKey::without_directory(id)).collect()
        } else {
            let key = |candidate: &end_quorum_epoch_request::PreferredCandidate| {
                ReplicaKey::new(candidate.candidate_id, candidate.candidate_directory_id)
            };
            partition.preferred_candidates.iter().map(key).collect()
        };

        Ok(EndQuorumEpochRequest {
            cluster_id: wire.cluster_id.clone(),
            leader_id: partition.leader_id,
            epoch: partition.leader_epoch,
            preferred_candidates,
            endpoints: Endpoints::new(
                wire.leader_endpoints.iter().map(|node| Endpoint::new(&node.name, &node.host, node.port)),
            ),
        })
    }

    /// Converts to the wire message for any version. Each version encodes only its own successor field.
    pub fn to_wire(&self) -> wire::EndQuorumEpochRequest {
        // The zero id stands for an unknown directory.
        let candidate = |key: &ReplicaKey| end_quorum_epoch_request::PreferredCandidate {
            candidate_id: key.id,
            candidate_directory_id: key.directory_or_zero(),
            ..Default::default()
        };

        let endpoint = |endpoint: &Endpoint| end_quorum_epoch_request::LeaderEndpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            ..Default::default()
        };

        // The quorum has a single log, which is partition 0 of `__cluster_metadata`.
        let partition = end_quorum_epoch_request::Partition {
            partition_index: 0,
            leader_id: self.leader_id,
            leader_epoch: self.epoch,
            preferred_successors: self.preferred_candidates.iter().map(|key| key.id).collect(),
            preferred_candidates: self.preferred_candidates.iter().map(candidate).collect(),
            ..Default::default()
        };

        let topic = end_quorum_epoch_request::Topic {
            topic_name: metadata_topic(),
            partitions: vec![partition],
            ..Default::default()
        };

        wire::EndQuorumEpochRequest {
            cluster_id: self.cluster_id.clone(),
            topics: vec![topic],
            leader_endpoints: self.endpoints.iter().map(endpoint).collect(),
            ..Default::default()
        }
    }
}

impl EndQuorumEpochResponse {
    /// Converts from the wire message. Fails with the response's top-level error.
    pub fn from_wire(wire: &wire::EndQuorumEpochResponse) -> Result<EndQuorumEpochResponse, ErrorCode> {
        // `top_level` fails if the code is an error. A response for anything but the metadata partition fails with
        // `MALFORMED`, which is `CORRUPT_MESSAGE`.
        top_level(wire.error_code)?;
        let topic = only(&wire.topics).filter(|topic| is_metadata(&topic.topic_name));
        let partition =
            topic.and_then(|topic| only(&topic.partitions)).filter(|partition| partition.partition_index == 0);
        let partition = partition.ok_or(MALFORMED)?;

        let endpoints = wire.node_endpoints.iter().map(|node| (node.node_id, node.host.clone(), node.port));
        let address = leader_address(partition.leader_id, endpoints);
        Ok(EndQuorumEpochResponse {
            error: ErrorCode::from_code(partition.error_code),
            // `read` takes a negative leader id to mean that no leader is known.
            leader: LeaderHint::read(partition.leader_epoch, partition.leader_id, address),
        })
    }

    /// Converts to the wire message for `version`.
    pub fn to_wire(&self, version: i16) -> wire::EndQuorumEpochResponse {
        let partition = end_quorum_epoch_response::Partition {
            partition_index: 0,
            error_code: self.error.code(),
            leader_id: self.leader.id_or_none(),
            leader_epoch: self.leader.epoch,
            ..Default::default()
        };

        let endpoint = self.leader.endpoint().filter(|_| version >= 1);
        let endpoint = endpoint.map(|(node_id, address)| end_quorum_epoch_response::NodeEndpoint {
            node_id,
            host: address.host.clone(),
            port: address.port,
            ..Default::default()
        });
        let topic = end_quorum_epoch_response::Topic {
            topic_name: metadata_topic(),
            partitions: vec![partition],
            ..Default::default()
        };

        wire::EndQuorumEpochResponse {
            topics: vec![topic],
            node_endpoints: endpoint.into_iter().collect(),
            ..Default::default()
        }
    }

    /// Builds a response with only a top-level error.
    pub fn top_level_error(error: ErrorCode) -> wire::EndQuorumEpochResponse {
        wire::EndQuorumEpochResponse { error_code: error.code(), ..Default::default() }
    }
}
