//! AddRaftVoter (80), RemoveRaftVoter (81) and UpdateRaftVoter (82): the voter changes of KIP-853.

use types::{ErrorCode, LeaderEpoch, NO_NODE, Str};
use wire::{add_raft_voter_request, update_raft_voter_request, update_raft_voter_response};

use super::{Address, LeaderHint, top_level};
use crate::endpoints::{Endpoint, Endpoints};
use crate::replica::ReplicaKey;
use crate::voters::VersionRange;

/// Adds a replica to the voter set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddVoterRequest {
    /// The sender's cluster id. A mismatch fails with `INCONSISTENT_CLUSTER_ID`.
    pub cluster_id: Option<Str>,
    /// The new voter.
    pub voter: ReplicaKey,
    /// The voter's endpoints.
    pub endpoints: Endpoints,
    /// Whether to respond after the commit. If false (v1), the leader responds after the append.
    pub ack_when_committed: bool,
    /// How long the sender waits.
    pub timeout_ms: i32,
}

/// The response to AddRaftVoter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddVoterResponse {
    /// The error code.
    pub error: ErrorCode,
    /// The error message.
    pub message: Option<Str>,
}

/// Removes a replica from the voter set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoveVoterRequest {
    /// The sender's cluster id. A mismatch fails with `INCONSISTENT_CLUSTER_ID`.
    pub cluster_id: Option<Str>,
    /// The voter to remove.
    pub voter: ReplicaKey,
}

/// The response to RemoveRaftVoter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoveVoterResponse {
    /// The error code.
    pub error: ErrorCode,
    /// The error message.
    pub message: Option<Str>,
}

/// Updates a voter's endpoints and supported kraft.version range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateVoterRequest {
    /// The sender's cluster id. A mismatch fails with `INCONSISTENT_CLUSTER_ID`.
    pub cluster_id: Option<Str>,
    /// The sender's current epoch.
    pub epoch: LeaderEpoch,
    /// The voter.
    pub voter: ReplicaKey,
    /// The voter's endpoints.
    pub endpoints: Endpoints,
    /// The kraft.version levels that the voter supports.
    pub kraft_version: VersionRange,
}

/// The response to UpdateRaftVoter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateVoterResponse {
    /// The error code.
    pub error: ErrorCode,
    /// The current leader and epoch.
    pub leader: LeaderHint,
}

impl AddVoterRequest {
    /// Converts from the wire message.
    pub fn from_wire(wire: &wire::AddRaftVoterRequest) -> AddVoterRequest {
        AddVoterRequest {
            cluster_id: wire.cluster_id.clone(),
            voter: ReplicaKey::new(wire.voter_id, wire.voter_directory_id),
            endpoints: Endpoints::new(
                wire.listeners.iter().map(|listener| Endpoint::new(&listener.name, &listener.host, listener.port)),
            ),
            ack_when_committed: wire.ack_when_committed,
            timeout_ms: wire.timeout_ms,
        }
    }

    /// Converts to the wire message for `version`; v0 always waits for the commit.
    pub fn to_wire(&self, version: i16) -> wire::AddRaftVoterRequest {
        let listener = |endpoint: &Endpoint| add_raft_voter_request::Listener {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            ..Default::default()
        };

        wire::AddRaftVoterRequest {
            cluster_id: self.cluster_id.clone(),
            timeout_ms: self.timeout_ms,
            voter_id: self.voter.id,
            voter_directory_id: self.voter.directory_or_zero(),
            listeners: self.endpoints.iter().map(listener).collect(),
            ack_when_committed: self.ack_when_committed || version < 1,
            ..Default::default()
        }
    }
}

impl AddVoterResponse {
    /// Converts from the wire message.
    pub fn from_wire(wire: &wire::AddRaftVoterResponse) -> AddVoterResponse {
        AddVoterResponse { error: ErrorCode::from_code(wire.error_code), message: wire.error_message.clone() }
    }

    /// Converts to the wire message.
    pub fn to_wire(&self) -> wire::AddRaftVoterResponse {
        wire::AddRaftVoterResponse {
            error_code: self.error.code(),
            error_message: self.message.clone(),
            ..Default::default()
        }
    }
}

impl RemoveVoterRequest {
    /// Converts from the wire message.
    pub fn from_wire(wire: &wire::RemoveRaftVoterRequest) -> RemoveVoterRequest {
        RemoveVoterRequest {
            cluster_id: wire.cluster_id.clone(),
            voter: ReplicaKey::new(wire.voter_id, wire.voter_directory_id),
        }
    }

    /// Converts to the wire message.
    pub fn to_wire(&self) -> wire::RemoveRaftVoterRequest {
        wire::RemoveRaftVoterRequest {
            cluster_id: self.cluster_id.clone(),
            voter_id: self.voter.id,
            voter_directory_id: self.voter.directory_or_zero(),
            ..Default::default()
        }
    }
}

impl RemoveVoterResponse {
    /// Converts from the wire message.
    pub fn from_wire(wire: &wire::RemoveRaftVoterResponse) -> RemoveVoterResponse {
        RemoveVoterResponse { error: ErrorCode::from_code(wire.error_code), message: wire.error_message.clone() }
    }

    /// Converts to the wire message.
    pub fn to_wire(&self) -> wire::RemoveRaftVoterResponse {
        wire::RemoveRaftVoterResponse {
            error_code: self.error.code(),
            error_message: self.message.clone(),
            ..Default::default()
        }
    }
}

impl UpdateVoterRequest {
    /// Converts from the wire message.
    pub fn from_wire(wire: &wire::UpdateRaftVoterRequest) -> UpdateVoterRequest {
        UpdateVoterRequest {
            cluster_id: wire.cluster_id.clone(),
            epoch: wire.current_leader_epoch,
            voter: ReplicaKey::new(wire.voter_id, wire.voter_directory_id),
            endpoints: Endpoints::new(
                wire.listeners.iter().map(|listener| Endpoint::new(&listener.name, &listener.host, listener.port)),
            ),
            kraft_version: VersionRange {
                min: wire.k_raft_version_feature.min_supported_version,
                max: wire.k_raft_version_feature.max_supported_version,
            },
        }
    }

    /// Converts to the wire message. An unknown directory id is sent as the zero UUID.
    pub fn to_wire(&self) -> wire::UpdateRaftVoterRequest {
        let listener = |endpoint: &Endpoint| update_raft_voter_request::Listener {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            ..Default::default()
        };

        wire::UpdateRaftVoterRequest {
            cluster_id: self.cluster_id.clone(),
            current_leader_epoch: self.epoch,
            voter_id: self.voter.id,
            voter_directory_id: self.voter.directory_or_zero(),
            listeners: self.endpoints.iter().map(listener).collect(),
            k_raft_version_feature: update_raft_voter_request::KRaftVersionFeature {
                min_supported_version: self.kraft_version.min,
                max_supported_version: self.kraft_version.max,
                ..Default::default()
            },
            ..Default::default()
        }
    }
}

impl UpdateVoterResponse {
    /// Converts from the wire message. An error without a leader epoch is treated as a top-level error.
    pub fn from_wire(wire: &wire::UpdateRaftVoterResponse) -> Result<UpdateVoterResponse, ErrorCode> {
        let leader = &wire.current_leader;
        // This API has a single error code. If the response has an epoch, the error is returned inside `Ok`, because
        // the caller needs the leader hint too. Otherwise `top_level` returns the error as `Err`.
        if leader.leader_epoch < 0 {
            top_level(wire.error_code)?;
        }

        // An empty host means that the sender does not know the leader's address.
        let port = u16::try_from(leader.port).ok().filter(|_| !leader.host.is_empty());
        let address = port.map(|port| Address { host: leader.host.clone(), port });
        Ok(UpdateVoterResponse {
            error: ErrorCode::from_code(wire.error_code),
            leader: LeaderHint::read(leader.leader_epoch, leader.leader_id, address),
        })
    }

    /// Converts to the wire message.
    pub fn to_wire(&self) -> wire::UpdateRaftVoterResponse {
        // The leader is named only together with its address.
        let (leader_id, host, port) = match self.leader.endpoint() {
            Some((id, address)) => (id, address.host.clone(), i32::from(address.port)),
            None => (NO_NODE, Str::EMPTY, 0),
        };

        wire::UpdateRaftVoterResponse {
            error_code: self.error.code(),
            current_leader: update_raft_voter_response::CurrentLeader {
                leader_id,
                leader_epoch: self.leader.epoch,
                host,
                port,
                ..Default::default()
            },
            ..Default::default()
        }
    }

    /// Builds a response with only an error code.
    pub fn top_level_error(error: ErrorCode) -> wire::UpdateRaftVoterResponse {
        wire::UpdateRaftVoterResponse { error_code: error.code(), ..Default::default() }
    }
}
