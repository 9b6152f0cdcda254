//! A broker that keeps the rules of idempotent producers and breaks down where a test says so. What readers find there is in
//! `scripted_log.rs`.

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

/// The versions that it speaks.
const SPOKEN: [(ApiKey, i16); 13] = [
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
/// A fetch that finds nothing is held for so long.
const HELD: Duration = Duration::from_millis(5);

/// What happens to a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It is checked and written.
    Written,
    /// It is refused with this code and not written.
    Refused(ErrorCode),
    /// It is written, and the answer says this.
    WrittenBut(ErrorCode),
    /// The broker has forgotten the producer, and says so.
    Forgotten,
}

/// A broker with one topic `t` of one partition.
pub(crate) struct ScriptedBroker {
    pub(crate) address: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    port: u16,
    script: VecDeque<Fate>,
    /// What all batches meet after the script.
    rest: Option<Fate>,
    producers: HashMap<i64, Known>,
    values: Vec<String>,
    epochs: Vec<i16>,
    next_producer: i64,
    log: Log,
    /// Is there a partition 1, which nobody leads?
    has_leaderless: bool,
    heartbeat_errors: VecDeque<ErrorCode>,
    voter_errors: VecDeque<ErrorCode>,
}

/// What the broker knows of a producer.
struct Known {
    epoch: i16,
    next_sequence: i32,
    /// The last batches: first sequence number and offset.
    batches: VecDeque<(i32, i64)>,
}

impl Known {
    fn new(epoch: i16) -> Known {
        Known { epoch, next_sequence: 0, batches: VecDeque::new() }
    }
}

impl ScriptedBroker {
    /// The first batches meet these fates, all others are written.
    pub(crate) async fn start(script: &[Fate]) -> ScriptedBroker {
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

    /// From now on all batches meet this fate; `None` is to be written.
    pub(crate) fn rest(&self, fate: Option<Fate>) {
        self.state.lock().rest = fate;
    }

    /// Looks at what readers find, or changes it.
    pub(crate) fn with_log<T>(&self, act: impl FnOnce(&mut Log) -> T) -> T {
        act(&mut self.state.lock().log)
    }

    /// From now on there is a partition 1, which nobody leads.
    pub(crate) fn add_leaderless_partition(&self) {
        self.state.lock().has_leaderless = true;
    }

    /// The next heartbeats get these errors.
    pub(crate) fn fail_heartbeats(&self, codes: &[ErrorCode]) {
        self.state.lock().heartbeat_errors.extend(codes);
    }

    /// The next changes of the voters get these errors.
    pub(crate) fn fail_voter_changes(&self, codes: &[ErrorCode]) {
        self.state.lock().voter_errors.extend(codes);
    }

    /// What has been written.
    pub(crate) fn values(&self) -> Vec<String> {
        self.state.lock().values.clone()
    }

    /// The epochs of the batches that were written, each once.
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
        let answer = answer(frame.freeze(), &mut state.lock());
        if state.lock().log.is_read() {
            tokio::time::sleep(HELD).await;
        }
        if stream.write_all(&answer).await.is_err() {
            return;
        }
    }
}

fn answer(frame: Bytes, state: &mut State) -> Bytes {
    let (api, header, mut body) = decode_request_header(frame).expect("a header");
    let (correlation, version) = (header.correlation_id, header.request_api_version);
    let encoded = match api {
        ApiKey::ApiVersions => {
            let newer = version > 2;
            let rows = SPOKEN.iter().map(|(api, last)| wire::api_versions_response::ApiKey {
                api_key: api.code(),
                min_version: 0,
                max_version: *last,
                ..Default::default()
            });
            let error_code = if newer { ErrorCode::UnsupportedVersion.code() } else { 0 };
            let response = ApiVersionsResponse { error_code, api_keys: rows.collect(), ..Default::default() };
            response_frame(correlation, api, if newer { 0 } else { version }, &response)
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
            let request = ListOffsetsRequest::decode(&mut body, version).expect("a question for offsets");
            response_frame(correlation, api, version, &state.log.list_offsets(&request))
        }
        ApiKey::OffsetForLeaderEpoch => {
            let request = OffsetForLeaderEpochRequest::decode(&mut body, version).expect("a question for an epoch");
            response_frame(correlation, api, version, &state.log.end_of_epoch(&request))
        }
        ApiKey::FindCoordinator => {
            let (host, port) = ("127.0.0.1".into(), state.port.into());
            let response = wire::FindCoordinatorResponse { node_id: 1, host, port, ..Default::default() };
            response_frame(correlation, api, version, &response)
        }
        // Every member is a follower without partitions.
        ApiKey::JoinGroup => {
            let request = wire::JoinGroupRequest::decode(&mut body, version).expect("a join request");
            let (member_id, protocol_name) = ("follower".into(), Some(request.protocols[0].name.clone()));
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
        other => panic!("{other} is not spoken"),
    };
    encoded.and_then(wire::Encoded::into_bytes).expect("encoded")
}

fn metadata(state: &State) -> MetadataResponse {
    let broker = Broker { node_id: 1, host: "127.0.0.1".into(), port: state.port.into(), ..Broker::default() };
    let mut partitions = vec![Partition { leader_id: 1, leader_epoch: state.log.epoch(), ..Partition::default() }];
    if state.has_leaderless {
        let error_code = ErrorCode::LeaderNotAvailable.code();
        partitions.push(Partition { partition_index: 1, leader_id: -1, error_code, ..Partition::default() });
    }
    let topic = Topic { name: Some("t".into()), partitions, ..Topic::default() };
    MetadataResponse { brokers: vec![broker], controller_id: 1, topics: vec![topic], ..MetadataResponse::default() }
}

impl State {
    fn produce(&mut self, request: &ProduceRequest) -> ProduceResponse {
        let records = request.topic_data[0].partition_data[0].records.as_ref().expect("records");
        let (code, base_offset) = self.batch(records.as_bytes().expect("bytes"));
        let partition = PartitionResponse { error_code: code.code(), base_offset, ..PartitionResponse::default() };
        let response = Response { name: "t".into(), partition_responses: vec![partition], ..Response::default() };
        ProduceResponse { responses: vec![response], ..ProduceResponse::default() }
    }

    /// Kafka's checks of a batch of an idempotent producer.
    fn batch(&mut self, bytes: &Bytes) -> (ErrorCode, i64) {
        let fate = self.script.pop_front().or(self.rest).unwrap_or(Fate::Written);
        let view = BatchView::parse(bytes).expect("a batch");
        view.check_crc().expect("intact");
        match fate {
            Fate::Refused(code) => return (code, -1),
            Fate::Forgotten => {
                self.producers.remove(&view.producer_id());
                return (ErrorCode::UnknownProducerId, -1);
            }
            Fate::Written | Fate::WrittenBut(_) => {}
        }
        let (epoch, sequence) = (view.producer_epoch(), view.base_sequence());
        let known = self.producers.entry(view.producer_id()).or_insert(Known::new(epoch));
        if epoch < known.epoch {
            return (ErrorCode::InvalidProducerEpoch, -1);
        }
        if epoch > known.epoch {
            *known = Known::new(epoch);
        }
        if let Some((_, offset)) = known.batches.iter().find(|(first, _)| *first == sequence) {
            return (ErrorCode::None, *offset);
        }
        if sequence != known.next_sequence {
            return (ErrorCode::OutOfOrderSequenceNumber, -1);
        }
        let offset = self.values.len() as i64;
        known.next_sequence = sequence + view.count();
        known.batches.push_back((sequence, offset));
        if known.batches.len() > 5 {
            known.batches.pop_front();
        }
        self.epochs.push(epoch);
        let values = testkit::records_of(bytes).into_iter();
        self.values
            .extend(values.map(|record| String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned()));
        match fate {
            Fate::WrittenBut(code) => (code, -1),
            _ => (ErrorCode::None, offset),
        }
    }
}
