//! Invalid requests from brokers to the active controller, and all requests between nodes without ClusterAction.

use batch::{Batches, Records};
use bytes::Bytes;
use internal_records::{MetadataRecord, RegisterBrokerRecord};
use testkit::Client;
use types::Uuid;
use wire::{
    AddRaftVoterRequest, AllocateProducerIdsRequest, AlterPartitionRequest, AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest, BrokerRegistrationRequest, ControllerRegistrationRequest, DefaultPrincipalData,
    DeleteTopicsRequest, DeleteTopicsResponse, EnvelopeRequest, Message, MetadataRequest, RemoveRaftVoterRequest,
    Request, UpdateRaftVoterRequest, alter_partition_request, assign_replicas_to_dirs_request,
    broker_registration_request,
};

use crate::hostile::peers::id_of;
use crate::hostile::quorum::{self, NODE, UNKNOWN_ID, UNKNOWN_NODE, distinct, send};
use crate::hostile::stage::{Row, Stage, TOPIC, code, row};

/// The id with which `BrokerProcess` formats a node.
const CLUSTER_ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";

pub const ROWS: &[Row] = &[
    row!("requests between nodes without ClusterAction", "CLUSTER_AUTHORIZATION_FAILED", async |it: &Stage| {
        every_request(it, async || it.connect_controller_sasl().await.authenticated("alice").await).await
    }),
    row!("requests between nodes before authentication", "closed", async |it: &Stage| {
        every_request(it, async || it.connect_controller_sasl().await).await
    }),
    row!("requests for a controller on a broker listener", "closed", async |it: &Stage| {
        distinct([
            send(&mut it.connect().await, &quorum::vote(99)).await,
            send(&mut it.connect().await, &registration(UNKNOWN_NODE)).await,
            send(&mut it.connect().await, &envelope("ANONYMOUS", delete_topic())).await,
        ])
    }),
    row!("requests of an unknown broker, and with a wrong broker epoch", "STALE_BROKER_EPOCH", async |it: &Stage| {
        let (client, mut seen) = (&mut it.connect_controller().await, Vec::new());
        for (broker_id, broker_epoch) in [(UNKNOWN_NODE, 0), (NODE, i64::MAX), (NODE, -1)] {
            seen.extend([
                send(client, &BrokerHeartbeatRequest { broker_id, broker_epoch, want_fence: true, ..default() }).await,
                send(client, &AlterPartitionRequest { broker_id, broker_epoch, ..default() }).await,
                send(client, &AllocateProducerIdsRequest { broker_id, broker_epoch, ..default() }).await,
                send(client, &AssignReplicasToDirsRequest { broker_id, broker_epoch, ..default() }).await,
            ]);
        }
        distinct(seen)
    }),
    row!("a second broker with a running broker's id", "DUPLICATE_BROKER_REGISTRATION", async |it: &Stage| {
        send(&mut it.connect_controller().await, &registration(NODE)).await
    }),
    row!(
        "broker -1, and brokers with no, reserved or 1,001 directories",
        "INVALID_REGISTRATION",
        async |it: &Stage| {
            let client = &mut it.connect_controller().await;
            let mut seen = vec![send(client, &registration(-1)).await];
            for log_dirs in [vec![], vec![Uuid::DIRECTORY_LOST], vec![UNKNOWN_ID; 1_001]] {
                seen.push(send(client, &BrokerRegistrationRequest { log_dirs, ..registration(UNKNOWN_NODE) }).await);
            }
            distinct(seen)
        }
    ),
    row!("a broker that lacks the cluster's metadata.version", "UNSUPPORTED_VERSION", async |it: &Stage| {
        let mut request = registration(UNKNOWN_NODE);
        request.features[0].max_supported_version = 1;
        send(&mut it.connect_controller().await, &request).await
    }),
    row!("controller -1, and a controller with 1,001 listeners", "INVALID_REGISTRATION", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        distinct([
            send(client, &ControllerRegistrationRequest { controller_id: -1, ..default() }).await,
            send(client, &ControllerRegistrationRequest { listeners: vec![default(); 1_001], ..default() }).await,
        ])
    }),
    row!("an ISR that is empty, repeats a broker or has a non-replica", "INVALID_REQUEST", async |it: &Stage| {
        let mut seen = Vec::new();
        for isr in [&[][..], &[NODE, NODE], &[NODE, UNKNOWN_NODE]] {
            seen.push(alter_partition(it, isr, |_| {}).await);
        }
        distinct(seen)
    }),
    row!(
        "AlterPartition with wrong epochs and for an unknown partition",
        "FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION, NOT_CONTROLLER, UNKNOWN_TOPIC_OR_PARTITION",
        async |it: &Stage| {
            distinct([
                alter_partition(it, &[NODE], |partition| partition.leader_epoch = -1).await,
                alter_partition(it, &[NODE], |partition| partition.partition_epoch = -1).await,
                alter_partition(it, &[NODE], |partition| partition.leader_epoch = i32::MAX).await,
                alter_partition(it, &[NODE], |partition| partition.partition_index = -1).await,
            ])
        }
    ),
    row!(
        "a directory for an unknown topic and partition",
        "UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION",
        async |it: &Stage| {
            let topic_id = id_of(&mut it.connect().await, TOPIC).await;
            distinct([assign_directory(it, UNKNOWN_ID, 0).await, assign_directory(it, topic_id, 99).await])
        }
    ),
    row!("Envelope without a readable principal", "PRINCIPAL_DESERIALIZATION_FAILURE", async |it: &Stage| {
        let (client, mut seen) = (&mut it.connect_controller().await, Vec::new());
        for request_principal in [None, Some(Bytes::from_static(&[0, 0, 0xff]))] {
            seen.push(send(client, &EnvelopeRequest { request_principal, ..envelope("", delete_topic()) }).await);
        }
        distinct(seen)
    }),
    row!("Envelope with malformed or too many groups", "PRINCIPAL_DESERIALIZATION_FAILURE", async |it: &Stage| {
        let client = &mut it.connect_controller().await;
        let mut seen = Vec::new();
        for groups in [String::new(), "[1]".to_owned(), "[".repeat(100_000), format!("{:?}", ["a"; 1_001])] {
            let mut principal = DefaultPrincipalData { type_: "User".into(), name: "alice".into(), ..default() };
            principal.unknown_tags.push(wire::tags::PRINCIPAL_GROUPS_TAG, groups.into());
            let request_principal = Some([&[0, 0], &principal.to_bytes(0).expect("a principal")[..]].concat().into());
            seen.push(send(client, &EnvelopeRequest { request_principal, ..envelope("", delete_topic()) }).await);
        }
        distinct(seen)
    }),
    row!(
        "Envelope with a bad address, half a request, Metadata or an Envelope",
        "INVALID_REQUEST",
        async |it: &Stage| {
            let client = &mut it.connect_controller().await;
            let valid = envelope("ANONYMOUS", delete_topic());
            let truncated = valid.request_data.slice(..valid.request_data.len() - 6);
            distinct([
                send(client, &EnvelopeRequest { client_host_address: vec![1, 2, 3].into(), ..valid.clone() }).await,
                send(client, &envelope("ANONYMOUS", truncated)).await,
                send(client, &envelope("ANONYMOUS", encode(12, &MetadataRequest::default()))).await,
                send(client, &envelope("ANONYMOUS", encode(0, &valid))).await,
            ])
        }
    ),
    row!("Envelope for a client without permissions", "TOPIC_AUTHORIZATION_FAILED", async |it: &Stage| {
        let response = it.connect_controller().await.ask(0, &envelope("alice", delete_topic())).await;
        let inner = response.response_data.expect("an inner response");
        let inner = wire::frame::decode_response::<DeleteTopicsResponse>(inner, DeleteTopicsRequest::API, 5);
        code(inner.expect("a readable response").1.responses[0].error_code)
    }),
];

fn default<T: Default>() -> T {
    T::default()
}

/// Sends each request between nodes on a connection of its own. Most would change the cluster if they were accepted.
async fn every_request(it: &Stage, connect: impl AsyncFn() -> Client) -> String {
    let epoch = quorum::epoch(&mut it.connect_controller().await).await;
    let RegisterBrokerRecord { broker_id, broker_epoch, .. } = own_registration(it).await;
    let fence = BrokerHeartbeatRequest { broker_id, broker_epoch, want_fence: true, ..default() };
    distinct([
        send(&mut connect().await, &quorum::vote(epoch + 1)).await,
        send(&mut connect().await, &quorum::begin_epoch(UNKNOWN_NODE, epoch + 1)).await,
        send(&mut connect().await, &quorum::end_epoch(UNKNOWN_NODE, epoch + 1)).await,
        send(&mut connect().await, &quorum::fetch(epoch, 0)).await,
        send(&mut connect().await, &quorum::fetch_snapshot(epoch)).await,
        send(&mut connect().await, &AddRaftVoterRequest::default()).await,
        send(&mut connect().await, &RemoveRaftVoterRequest::default()).await,
        send(&mut connect().await, &UpdateRaftVoterRequest::default()).await,
        send(&mut connect().await, &registration(UNKNOWN_NODE)).await,
        send(&mut connect().await, &fence).await,
        send(&mut connect().await, &ControllerRegistrationRequest::default()).await,
        send(&mut connect().await, &AlterPartitionRequest { broker_id, broker_epoch, ..default() }).await,
        send(&mut connect().await, &AllocateProducerIdsRequest { broker_id, broker_epoch, ..default() }).await,
        send(&mut connect().await, &AssignReplicasToDirsRequest { broker_id, broker_epoch, ..default() }).await,
        send(&mut connect().await, &envelope("ANONYMOUS", delete_topic())).await,
    ])
}

/// The registration of the node under test, from the metadata log.
async fn own_registration(it: &Stage) -> RegisterBrokerRecord {
    let client = &mut it.connect_controller().await;
    let request = quorum::fetch(quorum::epoch(client).await, 0);
    let fetched = client.ask(17, &request).await.responses.remove(0).partitions.remove(0).records;
    let log = fetched.as_ref().and_then(wire::Records::as_bytes).expect("records");
    let batches = Batches::new(log).map_while(Result::ok).filter(|batch| !batch.is_control());
    let records = batches.flat_map(|batch| Records::new(&log.slice_ref(batch.bytes())).expect("a readable batch"));
    let mut records = records.filter_map(|record| internal_records::metadata::decode(record.ok()?.value?).ok());
    let found = records.find_map(|(it, _)| if let MetadataRecord::RegisterBroker(it) = it { Some(it) } else { None });
    found.expect("the broker has registered")
}

fn registration(broker_id: i32) -> BrokerRegistrationRequest {
    let name = "metadata.version".into();
    let feature = broker_registration_request::Feature { name, max_supported_version: i16::MAX, ..default() };
    BrokerRegistrationRequest {
        broker_id,
        cluster_id: CLUSTER_ID.into(),
        incarnation_id: UNKNOWN_ID,
        features: vec![feature],
        log_dirs: vec![UNKNOWN_ID],
        ..default()
    }
}

/// Requests this ISR for the test's partition, in its current epochs unless `change` sets others.
async fn alter_partition(it: &Stage, isr: &[i32], change: fn(&mut alter_partition_request::Partition)) -> String {
    use alter_partition_request::{NewIsrWithEpoch, Partition, Topic};
    let RegisterBrokerRecord { broker_id, broker_epoch, .. } = own_registration(it).await;
    let members = isr.iter().map(|&broker_id| NewIsrWithEpoch { broker_id, broker_epoch, ..default() });
    let mut partition = Partition { new_isr_with_epochs: members.collect(), ..default() };
    change(&mut partition);
    let topic =
        Topic { topic_id: id_of(&mut it.connect().await, TOPIC).await, partitions: vec![partition], ..default() };
    let request = AlterPartitionRequest { broker_id, broker_epoch, topics: vec![topic], ..default() };
    send(&mut it.connect_controller().await, &request).await
}

async fn assign_directory(it: &Stage, topic_id: Uuid, partition_index: i32) -> String {
    use assign_replicas_to_dirs_request::{Directory, Partition, Topic};
    let RegisterBrokerRecord { broker_id, broker_epoch, log_dirs, .. } = own_registration(it).await;
    let topic = Topic { topic_id, partitions: vec![Partition { partition_index, ..default() }], ..default() };
    let directories = vec![Directory { id: log_dirs[0], topics: vec![topic], ..default() }];
    let request = AssignReplicasToDirsRequest { broker_id, broker_epoch, directories, ..default() };
    send(&mut it.connect_controller().await, &request).await
}

/// The header and body of a request.
fn encode<R: Request>(version: i16, request: &R) -> Bytes {
    let frame = wire::frame::request_frame(1, None, version, request).and_then(wire::Encoded::into_bytes);
    frame.expect("the request fits its version").slice(wire::frame::LENGTH_SIZE..)
}

fn delete_topic() -> Bytes {
    encode(5, &DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 10_000, ..default() })
}

fn envelope(user: &str, request_data: Bytes) -> EnvelopeRequest {
    let principal = DefaultPrincipalData { type_: "User".into(), name: user.into(), ..default() };
    let versioned = [&[0, 0], &principal.to_bytes(0).expect("a principal")[..]].concat();
    let client_host_address = vec![127, 0, 0, 1].into();
    EnvelopeRequest { request_data, request_principal: Some(versioned.into()), client_host_address, ..default() }
}
