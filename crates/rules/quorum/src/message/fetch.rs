//! Fetch · key 1 · versions 12–18 on the metadata log: replication, acknowledgement and leader discovery.
//!
//! v13 replaces the topic name with the topic id, v15 moves the replica id into `ReplicaState`, v16 adds endpoints, v17
//! the directory id and v18 the replica's high watermark. Before v18 that field defaults to the maximum, so it never
//! triggers an early response. An outgoing response has only the offset from which the *driver*, the code that does the
//! state machine's I/O, reads the records. An incoming response contains the records.

use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_NODE, NO_OFFSET, NodeId, Offset, Str, Uuid};
use wire::{Records, fetch_request, fetch_response};

use super::{LeaderHint, MALFORMED, is_metadata, leader_address, metadata_topic, only, top_level};
use crate::batches::Batches;
use crate::checkpoint::SnapshotId;
use crate::log_view::EpochEnd;
use crate::replica::ReplicaKey;

/// Requests the records from `fetch_offset` and acknowledges all earlier ones as durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// The sender's cluster id. A mismatch fails with `INCONSISTENT_CLUSTER_ID`.
    pub cluster_id: Option<Str>,
    /// The fetching replica. A fetch with a negative id is not tracked.
    pub replica: ReplicaKey,
    /// The sender's current epoch.
    pub epoch: LeaderEpoch,
    /// The end of the sender's log.
    pub fetch_offset: Offset,
    /// The epoch of the sender's last record.
    pub last_fetched_epoch: LeaderEpoch,
    /// The high watermark the sender knows; `Offset::MAX` before v18, −1 for none.
    pub high_watermark: Offset,
    /// How long the leader may park the request.
    pub max_wait_ms: i32,
    /// The size limit of the response.
    pub max_bytes: i32,
}

/// The records of a response.
#[derive(Clone, Debug, PartialEq)]
pub enum FetchedRecords {
    /// No records.
    Nothing,
    /// The driver reads whole batches from `offset`: about `max_bytes`, and at least one batch.
    ReadFrom {
        /// The first record's offset.
        offset: Offset,
        /// The follower's size limit.
        max_bytes: i32,
    },
    /// Received batches that the driver has validated.
    Received(Batches),
}

/// The response to a fetch.
#[derive(Clone, Debug, PartialEq)]
pub struct FetchResponse {
    /// The partition-level error.
    pub error: ErrorCode,
    /// The leader and epoch that the sender knows.
    pub leader: LeaderHint,
    /// The leader's high watermark, once its epoch has one.
    pub high_watermark: Option<Offset>,
    /// The leader's log start offset.
    pub log_start_offset: Offset,
    /// The diverging epoch, if the follower must truncate its log.
    pub diverging: Option<EpochEnd>,
    /// The snapshot that the follower must fetch instead of the log.
    pub snapshot: Option<SnapshotId>,
    /// The records.
    pub records: FetchedRecords,
}

impl FetchRequest {
    /// Converts from the wire message. Fails with the top-level error for a malformed request.
    pub fn from_wire(wire: &wire::FetchRequest, version: i16) -> Result<FetchRequest, ErrorCode> {
        let by_id = version >= 13;
        let is_metadata_topic = |topic: &&fetch_request::Topic| {
            if by_id { topic.topic_id == Uuid::METADATA_TOPIC } else { is_metadata(&topic.topic) }
        };

        // The request must name exactly partition 0 of `__cluster_metadata`. `only` returns a list's sole element.
        let topic = only(&wire.topics).filter(is_metadata_topic);
        let partition = topic.and_then(|topic| only(&topic.partitions)).filter(|partition| partition.partition == 0);
        let partition = partition.ok_or(ErrorCode::InvalidRequest)?;

        let replica_id = if version >= 15 { wire.replica_state.replica_id } else { wire.replica_id };
        Ok(FetchRequest {
            cluster_id: wire.cluster_id.clone(),
            replica: ReplicaKey::new(replica_id, partition.replica_directory_id),
            epoch: partition.current_leader_epoch,
            fetch_offset: partition.fetch_offset,
            last_fetched_epoch: partition.last_fetched_epoch,
            high_watermark: partition.high_watermark,
            max_wait_ms: wire.max_wait_ms,
            max_bytes: wire.max_bytes,
        })
    }

    /// Converts to the wire message for `version`.
    pub fn to_wire(&self, version: i16) -> wire::FetchRequest {
        // The replica id goes into the field of this version, and the other field keeps its default of -1.
        let uses_replica_state = version >= 15;
        let partition = fetch_request::Partition {
            partition: 0,
            current_leader_epoch: self.epoch,
            fetch_offset: self.fetch_offset,
            last_fetched_epoch: self.last_fetched_epoch,
            replica_directory_id: self.replica.directory_or_zero(),
            high_watermark: self.high_watermark,
            ..Default::default()
        };

        let topic = fetch_request::Topic {
            topic: metadata_topic(),
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![partition],
            ..Default::default()
        };

        wire::FetchRequest {
            cluster_id: self.cluster_id.clone(),
            replica_id: if uses_replica_state { NO_NODE } else { self.replica.id },
            replica_state: fetch_request::ReplicaState {
                replica_id: if uses_replica_state { self.replica.id } else { NO_NODE },
                ..Default::default()
            },
            max_wait_ms: self.max_wait_ms,
            max_bytes: self.max_bytes,
            topics: vec![topic],
            ..Default::default()
        }
    }
}

impl FetchResponse {
    /// A response without records.
    pub(crate) fn empty(error: ErrorCode, leader: LeaderHint, log_start_offset: Offset) -> FetchResponse {
        FetchResponse {
            error,
            leader,
            high_watermark: None,
            log_start_offset,
            diverging: None,
            snapshot: None,
            records: FetchedRecords::Nothing,
        }
    }

    /// Converts from the wire message and returns the records separately. The driver validates them and sets
    /// `FetchedRecords::Received`. Fails with the response's top-level error.
    pub fn from_wire(wire: wire::FetchResponse, version: i16) -> Result<(FetchResponse, Option<Records>), ErrorCode> {
        // `top_level` fails if the code is an error. A response for anything but the metadata partition fails with
        // `MALFORMED`, which is `CORRUPT_MESSAGE`.
        top_level(wire.error_code)?;
        let by_id = version >= 13;
        let topic = only(&wire.responses)
            .filter(|topic| if by_id { topic.topic_id == Uuid::METADATA_TOPIC } else { is_metadata(&topic.topic) });
        let partition =
            topic.and_then(|topic| only(&topic.partitions)).filter(|partition| partition.partition_index == 0);
        let partition = partition.ok_or(MALFORMED)?;

        let leader_id = partition.current_leader.leader_id;
        // The response lists addresses by node id, and only the leader's is kept. One with an invalid port is ignored.
        let endpoints = wire
            .node_endpoints
            .iter()
            .filter_map(|node| u16::try_from(node.port).ok().map(|port| (node.node_id, node.host.clone(), port)));
        let address = leader_address(leader_id, endpoints);

        // On the wire, -1 stands for an absent high watermark, diverging epoch or snapshot id. A snapshot id with only
        // one negative part is kept, and the follower rejects it as invalid.
        let diverging = &partition.diverging_epoch;
        let snapshot = &partition.snapshot_id;
        let response = FetchResponse {
            error: ErrorCode::from_code(partition.error_code),
            leader: LeaderHint::read(partition.current_leader.leader_epoch, leader_id, address),
            high_watermark: Some(partition.high_watermark).filter(|&offset| offset >= 0),
            log_start_offset: partition.log_start_offset,
            diverging: Some(EpochEnd { epoch: diverging.epoch, end_offset: diverging.end_offset })
                .filter(|end| end.epoch >= 0),
            snapshot: Some(SnapshotId::new(snapshot.end_offset, snapshot.epoch))
                .filter(|id| id.end_offset >= 0 || id.epoch >= 0),
            records: FetchedRecords::Nothing,
        };
        Ok((response, partition.records.clone()))
    }

    /// Converts to the wire message, with the records that the driver has read for `FetchedRecords::ReadFrom`.
    pub fn to_wire(&self, version: i16, records: Option<Records>) -> wire::FetchResponse {
        let diverging = self.diverging.unwrap_or(EpochEnd { epoch: NO_EPOCH, end_offset: NO_OFFSET });
        let snapshot = self.snapshot.unwrap_or(SnapshotId::new(NO_OFFSET, NO_EPOCH));
        let partition = fetch_response::Partition {
            partition_index: 0,
            error_code: self.error.code(),
            high_watermark: self.high_watermark.unwrap_or(NO_OFFSET),
            log_start_offset: self.log_start_offset,
            diverging_epoch: fetch_response::DivergingEpoch {
                epoch: diverging.epoch,
                end_offset: diverging.end_offset,
                ..Default::default()
            },
            current_leader: fetch_response::CurrentLeader {
                leader_id: self.leader.id_or_none(),
                leader_epoch: self.leader.epoch,
                ..Default::default()
            },
            snapshot_id: fetch_response::SnapshotId {
                end_offset: snapshot.end_offset,
                epoch: snapshot.epoch,
                ..Default::default()
            },
            records: Some(records.unwrap_or_default()),
            ..Default::default()
        };

        // The leader's address, if it is known, lets a follower reach a leader that it has no address for.
        let endpoint = self.leader.endpoint().filter(|_| version >= 16);
        let endpoint = endpoint.map(|(node_id, address): (NodeId, _)| fetch_response::NodeEndpoint {
            node_id,
            host: address.host.clone(),
            port: i32::from(address.port),
            ..Default::default()
        });
        // Both the name and the id are set, and the encoder writes the one that `version` has.
        let topic = fetch_response::Response {
            topic: metadata_topic(),
            topic_id: Uuid::METADATA_TOPIC,
            partitions: vec![partition],
            ..Default::default()
        };

        wire::FetchResponse {
            responses: vec![topic],
            node_endpoints: endpoint.into_iter().collect(),
            ..Default::default()
        }
    }

    /// Builds a response with only a top-level error.
    pub fn top_level_error(error: ErrorCode) -> wire::FetchResponse {
        wire::FetchResponse { error_code: error.code(), ..Default::default() }
    }
}
