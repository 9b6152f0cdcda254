//! Invalid requests to the metadata quorum, from a principal that has ClusterAction. The node is the only voter.

use testkit::{Client, eventually_eq};
use types::{CLUSTER_METADATA, Uuid};
use wire::{
    AddRaftVoterRequest, AllocateProducerIdsRequest, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRequest,
    FetchSnapshotRequest, RemoveRaftVoterRequest, Request, UpdateRaftVoterRequest, VoteRequest, add_raft_voter_request,
    begin_quorum_epoch_request, end_quorum_epoch_request, fetch_request, fetch_snapshot_request, vote_request,
};

use crate::hostile::stage::{Row, Stage, ask, code, row};

/// The node under test.
pub const NODE: i32 = 1;
/// A node that is not part of the cluster.
pub const UNKNOWN_NODE: i32 = 77;
pub const UNKNOWN_ID: Uuid = Uuid::from_bytes([7; 16]);

pub const ROWS: &[Row] = &[
    row!("quorum requests without a partition", "INVALID_REQUEST", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        distinct([
            send(client, &VoteRequest::default()).await,
            send(client, &BeginQuorumEpochRequest::default()).await,
            send(client, &EndQuorumEpochRequest::default()).await,
            send(client, &FetchRequest::default()).await,
            send(client, &FetchSnapshotRequest::default()).await,
        ])
    }),
    row!("quorum requests of an earlier epoch", "FENCED_LEADER_EPOCH", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        distinct([
            send(client, &pre_vote(0)).await,
            send(client, &begin_epoch(UNKNOWN_NODE, 0)).await,
            send(client, &end_epoch(UNKNOWN_NODE, 0)).await,
            send(client, &fetch(0, 0)).await,
            send(client, &fetch_snapshot(0)).await,
            send(client, &update_voter(0)).await,
        ])
    }),
    row!("metadata fetches in a future epoch", "UNKNOWN_LEADER_EPOCH", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        distinct([send(client, &fetch(i32::MAX, 0)).await, send(client, &fetch_snapshot(i32::MAX)).await])
    }),
    row!("Vote for the receiver, for node -1 and with offset -1", "INVALID_REQUEST", async |it: &Stage| {
        let (client, mut seen) = (&mut it.connect_controller().await, Vec::new());
        for (replica_id, last_offset) in [(NODE, 0), (-1, 0), (UNKNOWN_NODE, -1)] {
            let mut request = vote(epoch(client).await + 1);
            let partition = &mut request.topics[0].partitions[0];
            (partition.replica_id, partition.last_offset) = (replica_id, last_offset);
            seen.push(send(client, &request).await);
        }
        distinct(seen)
    }),
    row!("Vote that is meant for another voter", "INVALID_VOTER_KEY", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        let request = VoteRequest { voter_id: UNKNOWN_NODE + 1, ..pre_vote(epoch(client).await) };
        send(client, &request).await
    }),
    row!("a second leader of the current epoch, and leader -1", "INVALID_REQUEST", async |it: &Stage| {
        let (client, mut seen) = (&mut it.connect_controller().await, Vec::new());
        let epoch = epoch(client).await;
        for leader in [UNKNOWN_NODE, -1] {
            seen.push(send(client, &begin_epoch(leader, epoch)).await);
            seen.push(send(client, &end_epoch(leader, epoch)).await);
        }
        distinct(seen)
    }),
    row!("a metadata fetch from offset -5, and in version 11", "INVALID_REQUEST", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        let epoch = epoch(client).await;
        distinct([
            send(client, &fetch(epoch, -5)).await,
            ask(client, 11, &FetchRequest::default(), FetchRequest::code).await,
        ])
    }),
    row!("a metadata fetch beyond the log end", "NONE, diverges", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        let epoch = epoch(client).await;
        let mut request = fetch(epoch, i64::MAX);
        request.topics[0].partitions[0].last_fetched_epoch = epoch;
        let partition = &client.ask(17, &request).await.responses[0].partitions[0];
        let verdict = if partition.diverging_epoch.epoch == epoch { "diverges" } else { "accepted" };
        format!("{}, {verdict}", code(partition.error_code))
    }),
    row!(
        "a snapshot that does not exist, and -1 bytes of it",
        "SNAPSHOT_NOT_FOUND, INVALID_REQUEST",
        async |it: &Stage| {
            let client = &mut it.connect_controller().await;
            let request = fetch_snapshot(epoch(client).await);
            distinct([
                send(client, &request).await,
                send(client, &FetchSnapshotRequest { max_bytes: -1, ..request }).await,
            ])
        }
    ),
    row!("voter changes without a directory id", "INVALID_REQUEST", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        let update = update_voter(epoch(client).await);
        distinct([
            send(client, &AddRaftVoterRequest { cluster_id: None, ..Default::default() }).await,
            send(client, &RemoveRaftVoterRequest { cluster_id: None, ..Default::default() }).await,
            send(client, &update).await,
        ])
    }),
    row!("voter changes in a static quorum", "UNSUPPORTED_VERSION", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        let (name, host, port) = ("CONTROLLER".into(), "127.0.0.1".into(), it.address().port());
        let listeners = vec![add_raft_voter_request::Listener { name, host, port, ..Default::default() }];
        let (voter_id, voter_directory_id) = (UNKNOWN_NODE, UNKNOWN_ID);
        let add =
            AddRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id, listeners, ..Default::default() };
        let remove = RemoveRaftVoterRequest { cluster_id: None, voter_id, voter_directory_id, ..Default::default() };
        distinct([send(client, &add).await, send(client, &remove).await])
    }),
    row!("Vote in a later epoch for an empty log", "NONE, denied", writes("__cluster_metadata"), async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        let request = vote(epoch(client).await + 1);
        let partition = &client.ask(2, &request).await.topics[0].partitions[0];
        eventually_eq(
            "the node is the active controller again",
            async || send(client, &AllocateProducerIdsRequest::default()).await,
            "STALE_BROKER_EPOCH",
        )
        .await;
        format!("{}, {}", code(partition.error_code), if partition.vote_granted { "granted" } else { "denied" })
    }),
];

/// A request between nodes.
pub trait PeerRequest: Request {
    /// The top-level error code of the response or, if that is 0, the code of its first partition.
    fn code(response: &Self::Response) -> i16;
}

/// Implements `PeerRequest`. The list in parentheses is the path to the partitions.
macro_rules! peer_requests {
    ($($request:ident $(($($list:ident),+))?),*) => {$(
        impl PeerRequest for wire::$request {
            fn code(response: &Self::Response) -> i16 {
                $(if response.error_code == 0 {
                    return response$(.$list[0])+.error_code;
                })?
                response.error_code
            }
        }
    )*};
}

peer_requests!(
    VoteRequest(topics, partitions),
    BeginQuorumEpochRequest(topics, partitions),
    EndQuorumEpochRequest(topics, partitions),
    FetchRequest(responses, partitions),
    FetchSnapshotRequest(topics, partitions),
    AlterPartitionRequest(topics, partitions),
    AssignReplicasToDirsRequest(directories, topics, partitions),
    AddRaftVoterRequest,
    RemoveRaftVoterRequest,
    UpdateRaftVoterRequest,
    AllocateProducerIdsRequest,
    BrokerHeartbeatRequest,
    BrokerRegistrationRequest,
    ControllerRegistrationRequest,
    EnvelopeRequest
);

/// Sends a request in its highest version. Returns the name of the error code.
pub async fn send<R: PeerRequest>(client: &mut Client, request: &R) -> String {
    ask(client, *R::API.stable_versions().end(), request, R::code).await
}

/// Joins the results, and leaves out those that repeat the previous one.
pub fn distinct(seen: impl Into<Vec<String>>) -> String {
    let mut seen = seen.into();
    seen.dedup();
    seen.join(", ")
}

/// The quorum's current epoch.
pub async fn epoch(client: &mut Client) -> i32 {
    client.ask(17, &fetch(0, 0)).await.responses[0].partitions[0].current_leader.leader_epoch
}

/// A candidate with an empty log.
pub fn vote(replica_epoch: i32) -> VoteRequest {
    let partitions = vec![vote_request::Partition { replica_epoch, replica_id: UNKNOWN_NODE, ..Default::default() }];
    let topic = vote_request::Topic { topic_name: CLUSTER_METADATA.into(), partitions, ..Default::default() };
    VoteRequest { topics: vec![topic], ..Default::default() }
}

fn pre_vote(epoch: i32) -> VoteRequest {
    let mut request = vote(epoch);
    request.topics[0].partitions[0].pre_vote = true;
    request
}

pub fn begin_epoch(leader_id: i32, leader_epoch: i32) -> BeginQuorumEpochRequest {
    use begin_quorum_epoch_request::{Partition, Topic};
    let partitions = vec![Partition { leader_id, leader_epoch, ..Default::default() }];
    let topic = Topic { topic_name: CLUSTER_METADATA.into(), partitions, ..Default::default() };
    BeginQuorumEpochRequest { topics: vec![topic], ..Default::default() }
}

pub fn end_epoch(leader_id: i32, leader_epoch: i32) -> EndQuorumEpochRequest {
    use end_quorum_epoch_request::{Partition, Topic};
    let partitions = vec![Partition { leader_id, leader_epoch, ..Default::default() }];
    let topic = Topic { topic_name: CLUSTER_METADATA.into(), partitions, ..Default::default() };
    EndQuorumEpochRequest { topics: vec![topic], ..Default::default() }
}

fn update_voter(current_leader_epoch: i32) -> UpdateRaftVoterRequest {
    UpdateRaftVoterRequest { cluster_id: None, current_leader_epoch, ..Default::default() }
}

/// A fetch of the metadata log.
pub fn fetch(current_leader_epoch: i32, fetch_offset: i64) -> FetchRequest {
    use fetch_request::{Partition, Topic};
    let partitions =
        vec![Partition { current_leader_epoch, fetch_offset, last_fetched_epoch: 0, ..Default::default() }];
    let topic =
        Topic { topic: CLUSTER_METADATA.into(), topic_id: Uuid::METADATA_TOPIC, partitions, ..Default::default() };
    FetchRequest { max_bytes: 1 << 20, topics: vec![topic], ..Default::default() }
}

/// A fetch of a snapshot that does not exist.
pub fn fetch_snapshot(current_leader_epoch: i32) -> FetchSnapshotRequest {
    use fetch_snapshot_request::{Partition, SnapshotId, Topic};
    let snapshot_id = SnapshotId { end_offset: 1 << 40, epoch: 1, ..Default::default() };
    let partitions = vec![Partition { current_leader_epoch, snapshot_id, ..Default::default() }];
    let topic = Topic { name: CLUSTER_METADATA.into(), partitions, ..Default::default() };
    FetchSnapshotRequest { max_bytes: 1 << 20, topics: vec![topic], ..Default::default() }
}
