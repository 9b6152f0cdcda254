//! Requests between nodes that a client sends, and fetches with offsets, epochs and sessions that never existed.

use testkit::Client;
use types::{Str, Uuid};
use wire::fetch_request::{Partition, ReplicaState, Topic};
use wire::write_txn_markers_request::{self as markers, Marker};
use wire::{
    AddRaftVoterRequest, BrokerRegistrationRequest, DeleteRecordsRequest, FetchRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, RemoveRaftVoterRequest, UpdateRaftVoterRequest, WriteTxnMarkersRequest,
    delete_records_request as records, metadata_request as metadata, offset_for_leader_epoch_request as epochs,
};

use crate::hostile::batches::good;
use crate::hostile::quorum::{self, NODE, distinct, send};
use crate::hostile::stage::{Row, Stage, TOPIC, UNPACKED, ask, frame, reaction, row};

/// A fetch with this replica id may read uncommitted records, if its ACLs allow that.
const DEBUGGING: i32 = -2;
const ANOTHER_CLUSTER: &str = "another-cluster";

/// Sends these requests to the controller with another cluster's id.
macro_rules! from_another_cluster {
    ($it:expr, $($request:expr),*) => {
        distinct([$({
            let mut request = $request;
            let cluster_id = &mut request.cluster_id;
            // The field is optional in some requests.
            *cluster_id = Str::from(ANOTHER_CLUSTER).into();
            send(&mut $it.connect_controller().await, &request).await
        }),*])
    };
}

pub const ROWS: &[Row] = &[
    row!("a follower's fetch without ClusterAction", "TOPIC_AUTHORIZATION_FAILED", async |it: &Stage| {
        let mut alice = it.connect_sasl().await.authenticated("alice").await;
        fetch(&mut alice, FetchRequest { replica_id: NODE, ..at(0) }).await
    }),
    row!("a fetch of a replica that the partition does not have", "NOT_LEADER_OR_FOLLOWER", async |it: &Stage| {
        fetch(&mut it.connect().await, FetchRequest { replica_id: 77, ..at(0) }).await
    }),
    row!("a non-replica's fetch in the current leader epoch", "UNKNOWN_LEADER_EPOCH", async |it: &Stage| {
        let mut request = FetchRequest { replica_id: 77, ..at(0) };
        request.topics[0].partitions[0].current_leader_epoch = 0;
        fetch(&mut it.connect().await, request).await
    }),
    row!("a follower's fetch in a session that does not exist", "FETCH_SESSION_ID_NOT_FOUND", async |it: &Stage| {
        fetch(&mut it.connect().await, FetchRequest { replica_id: 77, session_id: 77, session_epoch: 5, ..at(0) }).await
    }),
    row!("a follower's fetch in an epoch that it never had", "NOT_LEADER_OR_FOLLOWER", async |it: &Stage| {
        let mut client = it.connect().await;
        let mut request = at(0);
        request.replica_state = ReplicaState { replica_id: NODE, replica_epoch: 99, ..ReplicaState::default() };
        request.topics[0].topic_id = id_of(&mut client, TOPIC).await;
        fetch_by(&mut client, 15, request).await
    }),
    row!(
        "a reader who says that he only looks for mistakes",
        "TOPIC_AUTHORIZATION_FAILED, NONE",
        async |it: &Stage| {
            let request = FetchRequest { replica_id: DEBUGGING, ..at(0) };
            let mut alice = it.connect_sasl().await.authenticated("alice").await;
            let refused = fetch(&mut alice, request.clone()).await;
            format!("{refused}, {}", fetch(&mut it.connect().await, request).await)
        }
    ),
    row!("a fetch from before the beginning", "NONE, OFFSET_OUT_OF_RANGE", writes("unpacked"), async |it: &Stage| {
        let mut client = it.connect().await;
        it.produce_to(UNPACKED, 0, good()).await;
        let partition = records::Partition { offset: -1, ..Default::default() };
        let topic = records::Topic { name: UNPACKED.into(), partitions: vec![partition], ..Default::default() };
        let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        let deleted = ask(&mut client, 2, &request, |answer| answer.topics[0].partitions[0].error_code).await;
        let mut request = at(0);
        request.topics[0].topic = UNPACKED.into();
        format!("{deleted}, {}", fetch(&mut client, request).await)
    }),
    row!("a fetch behind a record from an epoch to come", "OFFSET_OUT_OF_RANGE", async |it: &Stage| {
        let mut request = at(1);
        request.topics[0].partitions[0].last_fetched_epoch = 99;
        fetch_by(&mut it.connect().await, 12, request).await
    }),
    row!("a fetch behind the end", "OFFSET_OUT_OF_RANGE", async |it: &Stage| fetch(
        &mut it.connect().await,
        at(1 << 40)
    )
    .await),
    row!("a fetch from offset -5", "OFFSET_OUT_OF_RANGE", async |it: &Stage| fetch(&mut it.connect().await, at(-5))
        .await),
    row!("a fetch with an epoch to come", "UNKNOWN_LEADER_EPOCH", async |it: &Stage| {
        let mut request = at(0);
        request.topics[0].partitions[0].current_leader_epoch = i32::MAX;
        fetch(&mut it.connect().await, request).await
    }),
    row!("a fetch that wants -1 bytes", "NONE", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| {
        fetch(&mut it.connect().await, FetchRequest { max_bytes: -1, min_bytes: i32::MIN, ..at(0) }).await
    }),
    row!("a fetch session that never was", "FETCH_SESSION_ID_NOT_FOUND", async |it: &Stage| {
        it.ask(11, &FetchRequest { session_id: 77, session_epoch: 5, ..at(0) }, |answer| answer.error_code).await
    }),
    row!("a fetch session that jumps ahead", "INVALID_FETCH_SESSION_EPOCH", async |it: &Stage| {
        let mut client = it.connect().await;
        let session = client.ask(11, &FetchRequest { session_epoch: 0, ..at(0) }).await.session_id;
        let request = FetchRequest { session_id: session, session_epoch: 99, ..at(0) };
        ask(&mut client, 11, &request, |answer| answer.error_code).await
    }),
    row!("ten thousand fetch sessions", "others are served", async |it: &Stage| {
        let mut client = it.connect().await;
        for _ in 0..10_000 {
            client.send(11, &FetchRequest { session_epoch: 0, ..at(0) }).await;
        }
        it.others().await
    }),
    row!("the end of epoch -1", "NONE", async |it: &Stage| end_of(it, -1, -1).await),
    row!("the end of an epoch to come", "NONE", async |it: &Stage| end_of(it, i32::MAX, -1).await),
    row!("the end of an epoch, asked with an epoch to come", "UNKNOWN_LEADER_EPOCH", async |it: &Stage| end_of(
        it,
        0,
        i32::MAX
    )
    .await),
    row!("a transaction marker without ClusterAction", "CLUSTER_AUTHORIZATION_FAILED", async |it: &Stage| {
        mark(&mut it.connect_sasl().await.authenticated("alice").await, 0).await
    }),
    row!("a marker for a producer that nobody knows", "NONE", writes("t"), async |it: &Stage| mark(
        &mut it.connect().await,
        0
    )
    .await),
    row!("a marker of epoch -1", "INVALID_PRODUCER_EPOCH", kafka("UNKNOWN_SERVER_ERROR"), async |it: &Stage| mark(
        &mut it.connect().await,
        -1
    )
    .await),
    row!(
        "a marker of a coordinator that was replaced",
        "NONE, TRANSACTION_COORDINATOR_FENCED",
        writes("t"),
        async |it: &Stage| {
            let mut client = it.connect().await;
            let of = |coordinator_epoch| Marker { coordinator_epoch, producer_id: 9_000_002, ..marker(0) };
            let new = write(&mut client, 1, of(7)).await;
            format!("{new}, {}", write(&mut client, 1, of(6)).await)
        }
    ),
    row!("a marker in version 127 of transactions", "NONE", writes("t"), async |it: &Stage| {
        let marker = Marker { transaction_version: 127, producer_id: 9_000_003, ..marker(0) };
        write(&mut it.connect().await, 2, marker).await
    }),
    row!("a fetch that belongs to another cluster", "NONE", async |it: &Stage| {
        fetch_by(&mut it.connect().await, 12, FetchRequest { cluster_id: Some(ANOTHER_CLUSTER.into()), ..at(0) }).await
    }),
    row!("nodes of another cluster", "INCONSISTENT_CLUSTER_ID", async |it: &Stage| {
        from_another_cluster!(
            it,
            quorum::vote(99),
            quorum::begin_epoch(77, 99),
            quorum::end_epoch(77, 99),
            quorum::fetch(1, 0),
            quorum::fetch_snapshot(1),
            AddRaftVoterRequest::default(),
            RemoveRaftVoterRequest::default(),
            UpdateRaftVoterRequest::default(),
            BrokerRegistrationRequest::default()
        )
    }),
    row!("Vote", "answered", async |it: &Stage| of_quorum(it, 52, 0, &[0, 1, 0]).await),
    row!("BeginQuorumEpoch", "answered", async |it: &Stage| of_quorum(
        it,
        53,
        1,
        &[0, 0xff, 0xff, 0xff, 0xff, 1, 1, 0]
    )
    .await),
    row!("what only nodes say to controllers", "answered, closed", async |it: &Stage| {
        let mut seen = Vec::new();
        // EndQuorumEpoch, AlterPartition, FetchSnapshot, BrokerRegistration, BrokerHeartbeat, AllocateProducerIds, AddRaftVoter.
        for key in [54, 56, 59, 62, 63, 67, 80] {
            seen.push(of_quorum(it, key, 0, &[0; 40]).await);
        }
        seen.sort_unstable();
        seen.dedup();
        seen.join(", ")
    }),
    row!("Envelope with nothing in it", "answered", async |it: &Stage| of_quorum(it, 58, 0, &[1, 0, 1, 0]).await),
];

/// Reads one partition from an offset, in version 11.
fn at(fetch_offset: i64) -> FetchRequest {
    let partition = Partition { fetch_offset, partition_max_bytes: 1 << 20, ..Partition::default() };
    let topic = Topic { topic: TOPIC.into(), partitions: vec![partition], ..Topic::default() };
    FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![topic], ..FetchRequest::default() }
}

/// The code for the partition, or for the whole request where it has none.
async fn fetch(client: &mut Client, request: FetchRequest) -> String {
    fetch_by(client, 11, request).await
}

async fn fetch_by(client: &mut Client, version: i16, request: FetchRequest) -> String {
    let of_partition = |answer: &wire::FetchResponse| {
        answer.responses.first().and_then(|topic| topic.partitions.first()).map(|partition| partition.error_code)
    };
    ask(client, version, &request, |answer| of_partition(answer).unwrap_or(answer.error_code)).await
}

async fn end_of(it: &Stage, leader_epoch: i32, current_leader_epoch: i32) -> String {
    let partition = epochs::Partition { current_leader_epoch, leader_epoch, ..Default::default() };
    let topic = epochs::Topic { topic: TOPIC.into(), partitions: vec![partition], ..Default::default() };
    let request = OffsetForLeaderEpochRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    it.ask(3, &request, |answer| answer.topics[0].partitions[0].error_code).await
}

/// The id of a topic.
pub async fn id_of(client: &mut Client, topic: &str) -> Uuid {
    let topic = metadata::Topic { name: Some(topic.into()), ..Default::default() };
    client.ask(12, &MetadataRequest { topics: Some(vec![topic]), ..Default::default() }).await.topics[0].topic_id
}

/// A transaction marker for an unknown producer.
fn marker(producer_epoch: i16) -> Marker {
    let topic = markers::Topic { name: TOPIC.into(), partition_indexes: vec![0], ..Default::default() };
    Marker { producer_id: 9_000_001, producer_epoch, topics: vec![topic], ..Default::default() }
}

async fn mark(client: &mut Client, producer_epoch: i16) -> String {
    write(client, 1, marker(producer_epoch)).await
}

async fn write(client: &mut Client, version: i16, marker: Marker) -> String {
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    ask(client, version, &request, |answer| answer.markers[0].topics[0].partitions[0].error_code).await
}

async fn of_quorum(it: &Stage, key: i16, version: i16, body: &[u8]) -> String {
    reaction(&mut it.connect_controller().await, &frame(key, version, &[&[0xff, 0xff, 0], body].concat())).await
}
