//! FetchSnapshot · key 59 · versions 0–1: a chunk of a snapshot file by position, not aligned to batches.
//!
//! v1 adds the replica's directory id and the leader's endpoint. As with Fetch, an outgoing response only describes the
//! bytes, and the driver reads them.

use bytes::Bytes;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, Str};
use wire::{Records, fetch_snapshot_request, fetch_snapshot_response};

use super::{LeaderHint, MALFORMED, is_metadata, leader_address, metadata_topic, only, top_level};
use crate::checkpoint::SnapshotId;
use crate::replica::ReplicaKey;

/// Requests a chunk of a snapshot, starting at `position`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchSnapshotRequest {
    /// The sender's cluster id. A mismatch fails with `INCONSISTENT_CLUSTER_ID`.
    pub cluster_id: Option<Str>,
    /// The fetching replica.
    pub replica: ReplicaKey,
    /// The sender's current epoch.
    pub epoch: LeaderEpoch,
    /// The snapshot id.
    pub id: SnapshotId,
    /// The position of the first requested byte.
    pub position: i64,
    /// The size limit of the response.
    pub max_bytes: i32,
}

/// The bytes of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotBytes {
    /// No bytes.
    Nothing,
    /// The driver reads the bytes from the response's position.
    Read {
        /// The size limit.
        max_bytes: i32,
    },
    /// The received bytes.
    Received(Bytes),
}

/// The response to a FetchSnapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchSnapshotResponse {
    /// The partition-level error.
    pub error: ErrorCode,
    /// The leader and epoch that the sender knows.
    pub leader: LeaderHint,
    /// The snapshot id.
    pub id: Option<SnapshotId>,
    /// The length of the whole file.
    pub size: i64,
    /// The file position of the bytes.
    pub position: i64,
    /// The bytes.
    pub bytes: SnapshotBytes,
}

impl FetchSnapshotRequest {
    /// Converts from the wire message. Fails with the top-level error for a malformed request.
    pub fn from_wire(wire: &wire::FetchSnapshotRequest) -> Result<FetchSnapshotRequest, ErrorCode> {
        // The request must name exactly one partition. `only` returns a list's sole element.
        let topic = only(&wire.topics).ok_or(ErrorCode::InvalidRequest)?;
        let partition = only(&topic.partitions).ok_or(ErrorCode::InvalidRequest)?;
        if !is_metadata(&topic.name) || partition.partition != 0 {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        Ok(FetchSnapshotRequest {
            cluster_id: wire.cluster_id.clone(),
            replica: ReplicaKey::new(wire.replica_id, partition.replica_directory_id),
            epoch: partition.current_leader_epoch,
            id: SnapshotId::new(partition.snapshot_id.end_offset, partition.snapshot_id.epoch),
            position: partition.position,
            max_bytes: wire.max_bytes,
        })
    }

    /// Converts to the wire message for any version. Encoding as v0 drops the newer fields.
    pub fn to_wire(&self) -> wire::FetchSnapshotRequest {
        let partition = fetch_snapshot_request::Partition {
            partition: 0,
            current_leader_epoch: self.epoch,
            snapshot_id: fetch_snapshot_request::SnapshotId {
                end_offset: self.id.end_offset,
                epoch: self.id.epoch,
                ..Default::default()
            },
            position: self.position,
            replica_directory_id: self.replica.directory_or_zero(),
            ..Default::default()
        };

        let topic =
            fetch_snapshot_request::Topic { name: metadata_topic(), partitions: vec![partition], ..Default::default() };
        wire::FetchSnapshotRequest {
            cluster_id: self.cluster_id.clone(),
            replica_id: self.replica.id,
            max_bytes: self.max_bytes,
            topics: vec![topic],
            ..Default::default()
        }
    }
}

impl FetchSnapshotResponse {
    /// A response without bytes.
    pub(crate) fn empty(error: ErrorCode, leader: LeaderHint) -> FetchSnapshotResponse {
        FetchSnapshotResponse { error, leader, id: None, size: 0, position: 0, bytes: SnapshotBytes::Nothing }
    }

    /// Converts from the wire message. Fails with the response's top-level error.
    pub fn from_wire(wire: &wire::FetchSnapshotResponse) -> Result<FetchSnapshotResponse, ErrorCode> {
        // `top_level` fails if the code is an error. A response for anything but the metadata partition fails with
        // `MALFORMED`, which is `CORRUPT_MESSAGE`.
        top_level(wire.error_code)?;
        let topic = only(&wire.topics).filter(|topic| is_metadata(&topic.name));
        let partition = topic.and_then(|topic| only(&topic.partitions)).filter(|partition| partition.index == 0);
        let partition = partition.ok_or(MALFORMED)?;

        let endpoints = wire.node_endpoints.iter().map(|node| (node.node_id, node.host.clone(), node.port));
        let leader_id = partition.current_leader.leader_id;
        // A response with an error has -1 in both parts of the id, which becomes `None` below.
        let id = SnapshotId::new(partition.snapshot_id.end_offset, partition.snapshot_id.epoch);
        // The other form of `Records` refers to a file, and occurs only in outgoing responses.
        let bytes = match &partition.unaligned_records {
            Some(Records::Bytes(bytes)) => SnapshotBytes::Received(bytes.clone()),
            _ => SnapshotBytes::Nothing,
        };

        Ok(FetchSnapshotResponse {
            error: ErrorCode::from_code(partition.error_code),
            leader: LeaderHint::read(
                partition.current_leader.leader_epoch,
                leader_id,
                leader_address(leader_id, endpoints),
            ),
            id: Some(id).filter(|id| id.end_offset >= 0 && id.epoch >= 0),
            size: partition.size,
            position: partition.position,
            bytes,
        })
    }

    /// Converts to the wire message for `version`, with the bytes that the driver has read for `SnapshotBytes::Read`.
    /// The driver is the code that does the state machine's I/O.
    pub fn to_wire(&self, version: i16, records: Option<Records>) -> wire::FetchSnapshotResponse {
        // On the wire, a missing snapshot id and an unknown leader are -1. The metadata log is the only partition of
        // its topic.
        let id = self.id.unwrap_or(SnapshotId::new(NO_OFFSET, NO_EPOCH));
        let partition = fetch_snapshot_response::Partition {
            index: 0,
            error_code: self.error.code(),
            snapshot_id: fetch_snapshot_response::SnapshotId {
                end_offset: id.end_offset,
                epoch: id.epoch,
                ..Default::default()
            },
            current_leader: fetch_snapshot_response::CurrentLeader {
                leader_id: self.leader.id_or_none(),
                leader_epoch: self.leader.epoch,
                ..Default::default()
            },
            size: self.size,
            position: self.position,
            unaligned_records: Some(records.unwrap_or_default()),
            ..Default::default()
        };

        // The endpoint is sent only if the leader's id and address are both known.
        let endpoint = self.leader.endpoint().filter(|_| version >= 1);
        let endpoint = endpoint.map(|(node_id, address)| fetch_snapshot_response::NodeEndpoint {
            node_id,
            host: address.host.clone(),
            port: address.port,
            ..Default::default()
        });
        let topic = fetch_snapshot_response::Topic {
            name: metadata_topic(),
            partitions: vec![partition],
            ..Default::default()
        };

        wire::FetchSnapshotResponse {
            topics: vec![topic],
            node_endpoints: endpoint.into_iter().collect(),
            ..Default::default()
        }
    }

    /// Builds a response with only a top-level error.
    pub fn top_level_error(error: ErrorCode) -> wire::FetchSnapshotResponse {
        wire::FetchSnapshotResponse { error_code: error.code(), ..Default::default() }
    }
}
