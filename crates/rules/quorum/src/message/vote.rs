//! Vote · key 52 · versions 0–2: a replica requests a vote or (v2) a pre-vote.
//!
//! v1 adds the voter key and endpoints. v2 adds `PreVote`. If a peer does not support v2, the driver fails a pre-vote
//! with `UNSUPPORTED_VERSION`.

use types::{ErrorCode, LeaderEpoch, NO_NODE, Offset, Str, Uuid};
use wire::{vote_request, vote_response};

use super::{Address, LeaderHint, MALFORMED, is_metadata, leader_address, metadata_topic, only, top_level};
use crate::replica::ReplicaKey;

/// Requests a vote or a pre-vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteRequest {
    /// The sender's cluster id. A mismatch fails with `INCONSISTENT_CLUSTER_ID`.
    pub cluster_id: Option<Str>,
    /// The intended recipient; `None` in v0.
    pub voter: Option<ReplicaKey>,
    /// The replica that requests the vote.
    pub candidate: ReplicaKey,
    /// The candidate's new epoch; in a pre-vote, its current epoch.
    pub epoch: LeaderEpoch,
    /// The epoch of the sender's last record.
    pub last_epoch: LeaderEpoch,
    /// The end of the sender's log.
    pub end_offset: Offset,
    /// Whether this is a non-binding pre-vote (KIP-996).
    pub pre_vote: bool,
}

/// The response to a vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteResponse {
    /// Why the vote was not considered.
    pub error: ErrorCode,
    /// The leader and epoch that the voter knows.
    pub leader: LeaderHint,
    /// Whether the vote was granted.
    pub granted: bool,
}

impl VoteRequest {
    /// Converts from the wire message. Fails with the top-level error for a malformed request.
    pub fn from_wire(wire: &wire::VoteRequest) -> Result<VoteRequest, ErrorCode> {
        // The request must name exactly partition 0 of `__cluster_metadata`. `only` returns a list's sole element.
        let topic = only(&wire.topics).filter(|topic| is_metadata(&topic.topic_name));
        let partition =
            topic.and_then(|topic| only(&topic.partitions)).filter(|partition| partition.partition_index == 0);
        let partition = partition.ok_or(ErrorCode::InvalidRequest)?;

        // Version 0 does not name the recipient, so `voter_id` is -1 there.
        let voter = ReplicaKey::new(wire.voter_id, partition.voter_directory_id);
        // Despite its name, Kafka's `last_offset` is the log end offset.
        Ok(VoteRequest {
            cluster_id: wire.cluster_id.clone(),
            voter: if wire.voter_id < 0 { None } else { Some(voter) },
            candidate: ReplicaKey::new(partition.replica_id, partition.replica_directory_id),
            epoch: partition.replica_epoch,
            last_epoch: partition.last_offset_epoch,
            end_offset: partition.last_offset,
            pre_vote: partition.pre_vote,
        })
    }

    /// Converts to the wire message. A pre-vote can be encoded only from v2.
    pub fn to_wire(&self) -> wire::VoteRequest {
        // The only partition is partition 0 of `__cluster_metadata`. A zero directory id means that it is unknown.
        // Despite its name, Kafka's `last_offset` is the log end offset.
        let partition = vote_request::Partition {
            partition_index: 0,
            replica_epoch: self.epoch,
            replica_id: self.candidate.id,
            replica_directory_id: self.candidate.directory_or_zero(),
            voter_directory_id: self.voter.map_or(Uuid::ZERO, |voter| voter.directory_or_zero()),
            last_offset_epoch: self.last_epoch,
            last_offset: self.end_offset,
            pre_vote: self.pre_vote,
            ..Default::default()
        };

        let topic =
            vote_request::Topic { topic_name: metadata_topic(), partitions: vec![partition], ..Default::default() };
        wire::VoteRequest {
            cluster_id: self.cluster_id.clone(),
            voter_id: self.voter.map_or(NO_NODE, |voter| voter.id),
            topics: vec![topic],
            ..Default::default()
        }
    }
}

impl VoteResponse {
    /// Converts from the wire message. Fails with the response's top-level error.
    pub fn from_wire(wire: &wire::VoteResponse) -> Result<VoteResponse, ErrorCode> {
        // `top_level` fails if the code is an error. A response for anything but the metadata partition fails with
        // `MALFORMED`, which is `CORRUPT_MESSAGE`.
        top_level(wire.error_code)?;
        let topic = only(&wire.topics).filter(|topic| is_metadata(&topic.topic_name));
        let partition =
            topic.and_then(|topic| only(&topic.partitions)).filter(|partition| partition.partition_index == 0);
        let partition = partition.ok_or(MALFORMED)?;

        let endpoints = wire.node_endpoints.iter().map(|node| (node.node_id, node.host.clone(), node.port));
        let address: Option<Address> = leader_address(partition.leader_id, endpoints);
        Ok(VoteResponse {
            error: ErrorCode::from_code(partition.error_code),
            leader: LeaderHint::read(partition.leader_epoch, partition.leader_id, address),
            granted: partition.vote_granted,
        })
    }

    /// Converts to the wire message for `version`.
    pub fn to_wire(&self, version: i16) -> wire::VoteResponse {
        let partition = vote_response::Partition {
            partition_index: 0,
            error_code: self.error.code(),
            leader_id: self.leader.id_or_none(),
            leader_epoch: self.leader.epoch,
            vote_granted: self.granted,
            ..Default::default()
        };

        let endpoint = self.leader.endpoint().filter(|_| version >= 1);
        let endpoint = endpoint.map(|(node_id, address)| vote_response::NodeEndpoint {
            node_id,
            host: address.host.clone(),
            port: address.port,
            ..Default::default()
        });
        let topic =
            vote_response::Topic { topic_name: metadata_topic(), partitions: vec![partition], ..Default::default() };
        wire::VoteResponse { topics: vec![topic], node_endpoints: endpoint.into_iter().collect(), ..Default::default() }
    }

    /// Builds a response with only a top-level error.
    pub fn top_level_error(error: ErrorCode) -> wire::VoteResponse {
        wire::VoteResponse { error_code: error.code(), ..Default::default() }
    }
}
