//! The requests and responses of the quorum, independent of wire versions.
//!
//! Each API has a file with the state machine's structs and their conversions to and from the wire messages. A request
//! must name exactly partition 0 of `__cluster_metadata`, or it fails with a top-level error. `INVALID_REQUEST` is sent
//! only at the top level, because it is fatal to Apache Kafka as a partition-level error.

mod api_versions;
mod begin_epoch;
mod describe;
mod end_epoch;
mod fetch;
mod fetch_snapshot;
mod log_summary;
mod vote;
mod voter_changes;

pub use api_versions::ApiVersionsResponse;
pub use begin_epoch::{BeginQuorumEpochRequest, BeginQuorumEpochResponse};
pub use describe::{DescribeQuorumResponse, ReplicaStatus};
pub use end_epoch::{EndQuorumEpochRequest, EndQuorumEpochResponse};
pub use fetch::{FetchRequest, FetchResponse, FetchedRecords};
pub use fetch_snapshot::{FetchSnapshotRequest, FetchSnapshotResponse, SnapshotBytes};
pub use log_summary::LogSummary;
pub use vote::{VoteRequest, VoteResponse};
pub use voter_changes::{
    AddVoterRequest, AddVoterResponse, RemoveVoterRequest, RemoveVoterResponse, UpdateVoterRequest, UpdateVoterResponse,
};

use types::{CLUSTER_METADATA, ErrorCode, LeaderEpoch, NO_NODE, NodeId, Str};

use crate::connections::RequestKind;

/// A request between replicas, or from an administrator.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Key 52.
    Vote(VoteRequest),
    /// Key 53.
    BeginQuorumEpoch(BeginQuorumEpochRequest),
    /// Key 54.
    EndQuorumEpoch(EndQuorumEpochRequest),
    /// Key 1, on the metadata log.
    Fetch(FetchRequest),
    /// Key 59.
    FetchSnapshot(FetchSnapshotRequest),
    /// Key 55. Received only.
    DescribeQuorum,
    /// Key 80.
    AddVoter(AddVoterRequest),
    /// Key 81.
    RemoveVoter(RemoveVoterRequest),
    /// Key 82.
    UpdateVoter(UpdateVoterRequest),
    /// Key 18. Sent only: the driver handles incoming ApiVersions requests.
    ApiVersions,
}

impl Request {
    /// The cluster id that the sender names; `None` if it names none, or the API has no such field.
    pub(crate) fn cluster_id(&self) -> &Option<Str> {
        match self {
            Request::Vote(request) => &request.cluster_id,
            Request::BeginQuorumEpoch(request) => &request.cluster_id,
            Request::EndQuorumEpoch(request) => &request.cluster_id,
            Request::Fetch(request) => &request.cluster_id,
            Request::FetchSnapshot(request) => &request.cluster_id,
            Request::AddVoter(request) => &request.cluster_id,
            Request::RemoveVoter(request) => &request.cluster_id,
            Request::UpdateVoter(request) => &request.cluster_id,
            Request::DescribeQuorum | Request::ApiVersions => &None,
        }
    }

    /// The type under which an outgoing request is tracked while it is in flight; `None` for one that a replica never
    /// sends.
    pub(crate) fn kind(&self) -> Option<RequestKind> {
        match self {
            // A pre-vote (KIP-996) is a non-binding Vote request. It has its own type, because a voter that does not
            // support it makes the replica start a real election at once.
            Request::Vote(vote) if vote.pre_vote => Some(RequestKind::PreVote),
            Request::Vote(_) => Some(RequestKind::Vote),
            Request::BeginQuorumEpoch(_) => Some(RequestKind::BeginQuorumEpoch),
            Request::EndQuorumEpoch(_) => Some(RequestKind::EndQuorumEpoch),
            Request::Fetch(_) => Some(RequestKind::Fetch),
            Request::FetchSnapshot(_) => Some(RequestKind::FetchSnapshot),
            Request::AddVoter(_) => Some(RequestKind::AddVoter),
            Request::RemoveVoter(_) => Some(RequestKind::RemoveVoter),
            Request::UpdateVoter(_) => Some(RequestKind::UpdateVoter),
            Request::ApiVersions => Some(RequestKind::ApiVersions),
            Request::DescribeQuorum => None,
        }
    }
}

/// The response to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// To `Request::Vote`.
    Vote(VoteResponse),
    /// To `Request::BeginQuorumEpoch`.
    BeginQuorumEpoch(BeginQuorumEpochResponse),
    /// To `Request::EndQuorumEpoch`.
    EndQuorumEpoch(EndQuorumEpochResponse),
    /// To `Request::Fetch`.
    Fetch(FetchResponse),
    /// To `Request::FetchSnapshot`.
    FetchSnapshot(FetchSnapshotResponse),
    /// To `Request::DescribeQuorum`.
    DescribeQuorum(DescribeQuorumResponse),
    /// To `Request::AddVoter`.
    AddVoter(AddVoterResponse),
    /// To `Request::RemoveVoter`.
    RemoveVoter(RemoveVoterResponse),
    /// To `Request::UpdateVoter`.
    UpdateVoter(UpdateVoterResponse),
    /// To `Request::ApiVersions`.
    ApiVersions(ApiVersionsResponse),
    /// To `Input::UpgradeKRaftVersion`: the level is valid, and was written unless `validate_only` was set.
    KRaftVersionUpgraded,
}

/// The address of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Host name or address.
    pub host: Str,
    /// TCP port.
    pub port: u16,
}

/// The leader and epoch that a replica knows. Most responses include them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderHint {
    /// The replica's current epoch.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch. Sent only if its address is also known.
    pub leader_id: Option<NodeId>,
    /// The leader's address on the listener that received the request.
    pub address: Option<Address>,
}

impl LeaderHint {
    /// The leader's id for the wire: -1 if it is unknown.
    pub(crate) fn id_or_none(&self) -> NodeId {
        self.leader_id.unwrap_or(NO_NODE)
    }

    /// The leader's id and address for a response, if both are known.
    pub(crate) fn endpoint(&self) -> Option<(NodeId, &Address)> {
        self.leader_id.zip(self.address.as_ref())
    }

    /// Builds a hint from the fields of a response, in which a negative id means that no leader is known.
    pub(crate) fn read(epoch: LeaderEpoch, leader_id: NodeId, address: Option<Address>) -> LeaderHint {
        let leader_id = if leader_id < 0 { None } else { Some(leader_id) };
        LeaderHint { epoch, leader_id, address: if leader_id.is_some() { address } else { None } }
    }
}

/// Finds the leader's address among the endpoints of a response.
fn leader_address(leader_id: NodeId, endpoints: impl IntoIterator<Item = (NodeId, Str, u16)>) -> Option<Address> {
    let found = endpoints.into_iter().find(|(id, ..)| *id == leader_id);
    found.map(|(_, host, port)| Address { host, port })
}

/// The error for a malformed response.
const MALFORMED: ErrorCode = ErrorCode::CorruptMessage;

/// Returns the only element of `list`, or `None` if its length is not 1.
fn only<T>(list: &[T]) -> Option<&T> {
    match list {
        [one] => Some(one),
        _ => None,
    }
}

fn is_metadata(topic: &str) -> bool {
    topic == CLUSTER_METADATA
}

fn metadata_topic() -> Str {
    Str::from_static(CLUSTER_METADATA)
}

/// Fails if the top-level error code is set.
fn top_level(code: i16) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        error => Err(error),
    }
}
