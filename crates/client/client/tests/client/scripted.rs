//! A mock broker that checks the sequence numbers of idempotent producers and fails as a test's script specifies.
//! `scripted_log.rs` has the log that it serves to consumers.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use batch::BatchView;
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use testkit::{Listener, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use vltava_client::ErrorCode;
use wire::frame::{decode_request_header, response_frame};
use wire::metadata_response::{Broker, Partition, Topic};
use wire::produce_response::{PartitionResponse, Response};
use wire::{
    ApiKey, ApiVersionsResponse, FetchRequest, InitProducerIdResponse, ListOffsetsRequest, Message, MetadataResponse,
    OffsetForLeaderEpochRequest, ProduceRequest, ProduceResponse,
};

use crate::scripted_log::Log;

/// The supported APIs, each with its highest version.
const SUPPORTED_APIS: [(ApiKey, i16); 13] = [
    (ApiKey::AddRaftVoter, 0),
    (ApiKey::RemoveRaftVoter, 0),
    (ApiKey::FindCoordinator, 2),
    (ApiKey::JoinGroup, 5),
    (ApiKey::SyncGroup, 3),
    (ApiKey::Heartbeat, 3),
    (ApiKey::Produce, 9),
    (ApiKey::Fetch, 11),
    (ApiKey::ListOffsets, 5),
    (ApiKey::Metadata, 9),
    (ApiKey::ApiVersions, 2),
    (ApiKey::InitProducerId, 3),
    (ApiKey::OffsetForLeaderEpoch, 3),
];
/// How long the broker delays an empty fetch response.
const EMPTY_FETCH_DELAY: Duration = Duration::from_millis(5);

/// How the broker handles a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchAction {
    /// Validates and appends the batch.
    Append,
    /// Rejects the batch with this code.
    Reject(ErrorCode),
    /// Appends the batch, but responds with this code.
    AppendAndFail(ErrorCode),
    /// Drops the producer's state and responds with UNKNOWN_PRODUCER_ID.
    DropProducerState,
}

/// A broker with one topic `t` of one partition.
pub(crate) struct ScriptedBroker {
    pub(crate) address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    port: u16,
    script: VecDeque<BatchAction>,
    /// The action for all batches after the end of the script.
    default_action: Option<BatchAction>,
    producers: HashMap<i64, ProducerState>,
    values: Vec<String>,
    epochs: Vec<i16>,
    next_producer: i64,
    log: Log,
    /// Whether the topic also has a partition 1 without a leader.
    has_leaderless_partition: bool,
    heartbeat_errors: VecDeque<ErrorCode>,
    voter_errors: VecDeque<ErrorCode>,
}

/// The broker's state for one producer.
struct ProducerState {
    epoch: i16,
    next_sequence: i32,
    /// The base sequence and offset of the last five batches.
    batches: VecDeque<(i32, i64)>,
}

impl ProducerState {
    fn new(epoch: i16) -> ProducerState {
        ProducerState { epoch, next_sequence: 0, batches: VecDeque::new() }
    }
}

impl ScriptedBroker {
    /// Starts a broker that applies the script to the first batches, and appends all later ones.
    pub(crate) async fn start(script: &[BatchAction]) -> ScriptedBroker {
        let mut listener = Listener::bind().await;
        let address = listener.address();
        let state = State { port: address.port(), script: script.iter().copied().collect(), ..State::default() };
        let state = Arc::new(Mutex::new(state));
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok(stream) = listener.accept().await {
                tokio::spawn(serve(stream, shared.clone()));
            }
        });
        ScriptedBroker { address: address.to_string(), state }
    }

    /// Sets the action for batches after the end of the script. With `None`, the broker appends them.
    pub(crate) fn set_default_action(&self, action: Option<BatchAction>) {
        self.state.lock().default_action = action;
    }

    /// Gives access to the log that consumers fetch.
    pub(crate) fn with_log<T>(&self, access: impl FnOnce(&mut Log) -> T) -> T {
        access(&mut self.state.lock().log)
    }

    /// Sets the port that its metadata names for it.
    pub(crate) fn advertise(&self, address: &str) {
        self.state.lock().port = address.parse::<std::net::SocketAddr>().expect("an address").port();
    }

    /// Adds a partition 1 without a leader.
    pub(crate) fn add_leaderless_partition(&self) {
        self.state.lock().has_leaderless_partition = true;
    }

    /// Fails the next heartbeats with these error codes.
    pub(crate) fn fail_heartbeats(&self, codes: &[ErrorCode]) {
        self.state.lock().heartbeat_errors.extend(codes);
    }

    /// Fails the next AddRaftVoter and RemoveRaftVoter requests with these error codes.
    pub(crate) fn fail_voter_changes(&self, codes: &[ErrorCode]) {
        self.state.lock().voter_errors.extend(codes);
    }

    /// The values of the appended records.
    pub(crate) fn values(&self) -> Vec<String> {
        self.state.lock().values.clone()
    }

    /// The producer epochs of the appended batches, without consecutive duplicates.
    pub(crate) fn epochs(&self) -> Vec<i16> {
        let mut epochs = self.state.lock().epochs.clone();
        epochs.dedup();
        epochs
    }
}

async fn serve(mut stream: Socket, state: Arc<Mutex<State>>) {
    while let Ok(length) = stream.read_i32().await {
        let mut frame = BytesMut::zeroed(length as usize);
        if stream.read_exact(&mut frame).await.is_err() {
            return;
        }
        let response = respond(frame.freeze(), &mut state.lock());
        if state.lock().log.was_fetch_empty() {
            tokio::time::sleep(EMPTY_FETCH_DELAY).await;
        }
        if stream.write_all(&response).await.is_err() {
            return;
        }
    }
}

fn respond(frame: Bytes, state: &mut State) -> Bytes {
    let (api, header, mut body) = decode_request_header(frame).expect("a header");
    let correlation = header.correlation_id;
    let version = header.request_api_version;
    let encoded = match api {
        ApiKey::ApiVersions => {
            let is_too_new = version > 2;
            let api_keys = SUPPORTED_APIS.iter().map(|(api, last)| wire::api_versions_response::ApiKey {
                api_key: api.code(),
                min_version: 0,
                max_version: *last,
                ..Default::default()
            });
            let error_code = if is_too_new { ErrorCode::UnsupportedVersion.code() } else { 0 };
            let response = ApiVersionsResponse { error_code, api_keys: api_keys.collect(), ..Default::default() };
            response_frame(correlation, api, if is_too_new { 0 } else { version }, &response)
        }
        ApiKey::Metadata => response_frame(correlation, api, version, &metadata(state)),
        ApiKey::InitProducerId => {
            state.next_producer += 1;
            let response = InitProducerIdResponse { producer_id: state.next_producer, ..Default::default() };
            response_frame(correlation, api, version, &response)
        }
        ApiKey::Produce => {
            let request = ProduceRequest::decode(&mut body, version).expect("a produce request");
            response_frame(correlation, api, version, &state.produce(&request))
        }
        ApiKey::Fetch => {
            let request = FetchRequest::decode(&mut body, version).expect("a fetch request");
            response_frame(correlation, api, version, &state.log.fetch(&request))
        }
        ApiKey::ListOffsets => {
            let request = ListOffsetsRequest::decode(&mut body, version).expect("a ListOffsets request");
            response_frame(correlation, api, version, &state.log.list_offsets(&request))
        }
        ApiKey::OffsetForLeaderEpoch => {
            let request =
                OffsetForLeaderEpochRequest::decode(&mut body, version).expect("an OffsetForLeaderEpoch request");
            response_frame(correlation, api, version, &state.log.end_of_epoch(&request))
        }
        ApiKey::FindCoordinator => {
            let host = "127.0.0.1".into();
            let port = state.port.into();
            let response = wire::FindCoordinatorResponse { node_id: 1, host, port, ..Default::default() };
            response_frame(correlation, api, version, &response)
        }
        // Every member is a follower without partitions.
        ApiKey::JoinGroup => {
            let request = wire::JoinGroupRequest::decode(&mut body, version).expect("a join request");
            let member_id = "follower".into();
            let protocol_name = Some(request.protocols[0].name.clone());
            let response = wire::JoinGroupResponse { generation_id: 1, member_id, protocol_name, ..Default::default() };
            response_frame(correlation, api, version, &response)
        }
        ApiKey::SyncGroup => response_frame(correlation, api, version, &wire::SyncGroupResponse::default()),
        ApiKey::Heartbeat => {
            let error_code = state.heartbeat_errors.pop_front().map_or(0, |code| code.code());
            response_frame(correlation, api, version, &wire::HeartbeatResponse { error_code, ..Default::default() })
        }
        ApiKey::AddRaftVoter => {
            let error_code = state.voter_errors.pop_front().map_or(0, |code| code.code());
            response_frame(correlation, api, version, &wire::AddRaftVoterResponse { error_code, ..Default::default() })
        }
        ApiKey::RemoveRaftVoter => {
            let error_code = state.voter_errors.pop_front().map_or(0, |code| code.code());
            let response = wire::RemoveRaftVoterResponse { error_code, ..Default::default() };
            response_frame(correlation, api, version, &response)
        }
        other => panic!("{other} is not supported"),
    };
    encoded.and_then(wire::Encoded::into_bytes).expect("encoded")
}

fn metadata(state: &State) -> MetadataResponse {
    let broker = Broker { node_id: 1, host: "127.0.0.1".into(), port: state.port.into(), ..Broker::default() };
    let mut partitions = vec![Partition { leader_id: 1, leader_epoch: state.log.epoch(), ..Partition::default() }];
    if state.has_leaderless_partition {
        let error_code = ErrorCode::LeaderNotAvailable.code();
        partitions.push(Partition { partition_index: 1, leader_id: -1, error_code, ..Partition::default() });
    }
    let topic = Topic { name: Some("t".into()), partitions, ..Topic::default() };
    MetadataResponse { brokers: vec![broker], controller_id: 1, topics: vec![topic], ..MetadataResponse::default() }
}

impl State {
    fn produce(&mut self, request: &ProduceRequest) -> ProduceResponse {
        let records = request.topic_data[0].partition_data[0].records.as_ref().expect("records");
        let (code, base_offset) = self.handle_batch(records.as_bytes().expect("bytes"));
        let partition = PartitionResponse { error_code: code.code(), base_offset, ..PartitionResponse::default() };
        let response = Response { name: "t".into(), partition_responses: vec![partition], ..Response::default() };
        ProduceResponse { responses: vec![response], ..ProduceResponse::default() }
    }

    /// Applies the next scripted action and Kafka's idempotence checks to a batch.
    /// Returns the error code and the base offset.
    fn handle_batch(&mut self, bytes: &Bytes) -> (ErrorCode, i64) {
        let action = self.script.pop_front().or(self.default_action).unwrap_or(BatchAction::Append);
        let view = BatchView::parse(bytes).expect("a batch");
        view.check_crc().expect("intact");
        match action {
            BatchAction::Reject(code) => return (code, -1),
            BatchAction::DropProducerState => {
                self.producers.remove(&view.producer_id());
                return (ErrorCode::UnknownProducerId, -1);
            }
            BatchAction::Append | BatchAction::AppendAndFail(_) => {}
        }
        let epoch = view.producer_epoch();
        let sequence = view.base_sequence();
        let producer = self.producers.entry(view.producer_id()).or_insert(ProducerState::new(epoch));
        if epoch < producer.epoch {
            return (ErrorCode::InvalidProducerEpoch, -1);
        }
        if epoch > producer.epoch {
            *producer = ProducerState::new(epoch);
        }
        if let Some((_, offset)) = producer.batches.iter().find(|(first, _)| *first == sequence) {
            return (ErrorCode::None, *offset);
        }
        if sequence != producer.next_sequence {
            return (ErrorCode::OutOfOrderSequenceNumber, -1);
        }
        let offset = self.values.len() as i64;
        producer.next_sequence = sequence + view.count();
        producer.batches.push_back((sequence, offset));
        if producer.batches.len() > 5 {
            producer.batches.pop_front();
        }
        self.epochs.push(epoch);
        let values = testkit::records_of(bytes).into_iter();
        self.values
            .extend(values.map(|record| String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()));
        match action {
            BatchAction::AppendAndFail(code) => (code, -1),
            _ => (ErrorCode::None, offset),
        }
    }
}
