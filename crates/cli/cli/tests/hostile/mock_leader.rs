//! `MockLeader`: node 1 of a cluster, played by the test. It leads the metadata quorum and one partition, and sends
//! whatever bytes the test chooses to the real broker that follows it.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use batch::BatchBuilder;
use bytes::Bytes;
use internal_records::{
    FeatureLevelRecord, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord, register_broker_record,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use types::{CLUSTER_METADATA, Uuid};
use wire::{ApiKey, Message, fetch_response, fetch_snapshot_response};

pub const LEADER: i32 = 1;
pub const FOLLOWER: i32 = 2;
/// The epoch of the quorum, and the leader epoch of the partition.
pub const EPOCH: i32 = 5;
/// The topic that the broker replicates.
pub const REPLICATED: &str = "replicated";
/// The end offset of every snapshot.
pub const SNAPSHOT_END: i64 = 1_000;
const METADATA_VERSION: i16 = 30;
/// Replaces the wait of a parked fetch.
const FETCH_DELAY: Duration = Duration::from_millis(5);

pub struct MockLeader {
    pub controller_port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    pub metadata: Log,
    pub partition: Log,
    /// The records of the metadata log, for snapshots.
    pub records: Vec<MetadataRecord>,
    /// A follower whose log ends before `SNAPSHOT_END` must download this.
    pub snapshot: Option<Bytes>,
    /// How often the snapshot was sent.
    pub downloads: usize,
}

#[derive(Default)]
pub struct Log {
    /// The valid batches, with their base offsets.
    batches: Vec<(i64, Bytes)>,
    pub end: i64,
    /// What a follower gets at the log end.
    pub invalid: Option<Bytes>,
    /// How often that was sent.
    pub invalid_sent: usize,
    /// The offset of the follower's last fetch.
    pub fetch_offset: i64,
}

impl Log {
    pub fn append(&mut self, values: &[Bytes]) {
        self.batches.push((self.end, batch(self.end, values)));
        self.end += values.len() as i64;
    }

    /// All valid batches.
    pub fn bytes(&self) -> Vec<u8> {
        self.batches.iter().flat_map(|(_, batch)| batch.to_vec()).collect()
    }

    fn fetch(&mut self, offset: i64) -> fetch_response::Partition {
        self.fetch_offset = offset;
        let valid = self.batches.iter().find(|(base, _)| *base == offset).map(|(_, batch)| batch.clone());
        let invalid = self.invalid.clone().filter(|_| offset == self.end);
        self.invalid_sent += usize::from(invalid.is_some());
        fetch_response::Partition {
            // The invalid batch counts as committed, so a follower that accepted it would apply it.
            high_watermark: if invalid.is_some() { self.end + 100 } else { self.end },
            log_start_offset: 0,
            current_leader: fetch_response::CurrentLeader {
                leader_id: LEADER,
                leader_epoch: EPOCH,
                ..Default::default()
            },
            records: Some(valid.or(invalid).unwrap_or_default().into()),
            ..Default::default()
        }
    }
}

/// A valid batch of the current epoch.
pub fn batch(base_offset: i64, values: &[Bytes]) -> Bytes {
    let mut builder = BatchBuilder::new(base_offset).leader_epoch(EPOCH);
    for value in values {
        builder.append(1_700_000_000_000, None, Some(value), &[]);
    }
    builder.build().expect("a batch")
}

pub fn encode(record: &MetadataRecord) -> Bytes {
    internal_records::metadata::encode(record, record.highest_version(METADATA_VERSION)).expect("a valid record")
}

/// The records that create a topic with one partition on these replicas. Its id is derived from its name.
pub fn topic(name: &str, replicas: &[i32]) -> [MetadataRecord; 2] {
    let topic_id = Uuid::from_bytes([name.as_bytes()[0]; 16]);
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id,
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        directories: vec![Uuid::DIRECTORY_UNASSIGNED; replicas.len()],
        leader: LEADER,
        leader_epoch: EPOCH,
        partition_epoch: 0,
        ..Default::default()
    };
    let topic = TopicRecord { name: name.into(), topic_id, ..Default::default() };
    [MetadataRecord::Topic(topic), MetadataRecord::Partition(partition)]
}

impl MockLeader {
    /// Listens on two free ports until the test's runtime ends.
    pub async fn start() -> MockLeader {
        let state = Arc::<Mutex<State>>::default();
        let (controller_port, port) = (listen(&state, false).await, listen(&state, true).await);
        let leader = MockLeader { controller_port, state };
        let (name, host) = ("PLAINTEXT".into(), "127.0.0.1".into());
        let end_points = vec![register_broker_record::EndPoint { name, host, port, ..Default::default() }];
        let broker = RegisterBrokerRecord { broker_id: LEADER, end_points, fenced: false, ..Default::default() };
        let version = FeatureLevelRecord {
            name: "metadata.version".into(),
            feature_level: METADATA_VERSION,
            ..Default::default()
        };
        leader.state().commit(&[MetadataRecord::FeatureLevel(version), MetadataRecord::RegisterBroker(broker)]);
        leader
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the mock has not panicked")
    }
}

async fn listen(state: &Arc<Mutex<State>>, is_broker: bool) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let (port, state) = (listener.local_addr().expect("it has an address").port(), state.clone());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, state.clone(), is_broker));
        }
    });
    port
}

/// Serves a connection until it closes or sends a request that the mock does not support.
async fn serve(mut stream: TcpStream, state: Arc<Mutex<State>>, is_broker: bool) -> Option<()> {
    stream.set_nodelay(true).ok()?;
    loop {
        let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
        stream.read_exact(&mut frame).await.ok()?;
        let (api, header, mut body) = wire::frame::decode_request_header(frame.into()).ok()?;
        if api == ApiKey::Fetch {
            tokio::time::sleep(FETCH_DELAY).await;
        }
        let version = header.request_api_version;
        macro_rules! respond {
            ($handler:expr) => {{
                let response = $handler(&mut *state.lock().ok()?, Message::decode(&mut body, version).ok()?);
                wire::frame::response_frame(header.correlation_id, api, version, &response)
            }};
        }
        let response = match api {
            ApiKey::ApiVersions => respond!(|_: &mut State, _: wire::ApiVersionsRequest| api_versions(is_broker)),
            ApiKey::Fetch => respond!(State::fetch),
            ApiKey::FetchSnapshot => respond!(State::fetch_snapshot),
            ApiKey::BrokerRegistration => respond!(State::register),
            ApiKey::AssignReplicasToDirs => respond!(|_: &mut State, request| assign_directories(&request)),
            ApiKey::BrokerHeartbeat => respond!(|_: &mut State, request| heartbeat(&request)),
            _ => return None,
        };
        stream.write_all(&response.and_then(wire::Encoded::into_bytes).expect("a valid response")).await.ok()?;
    }
}

fn api_versions(is_broker: bool) -> wire::ApiVersionsResponse {
    use ApiKey::{
        ApiVersions, AssignReplicasToDirs, BrokerHeartbeat, BrokerRegistration, Fetch, FetchSnapshot, Metadata,
    };
    let apis: &[ApiKey] = match is_broker {
        true => &[ApiVersions, Fetch, Metadata],
        false => &[ApiVersions, Fetch, FetchSnapshot, BrokerRegistration, BrokerHeartbeat, AssignReplicasToDirs],
    };
    let api_keys = apis.iter().map(|api| wire::api_versions_response::ApiKey {
        api_key: api.code(),
        min_version: *api.stable_versions().start(),
        max_version: *api.stable_versions().end(),
        ..Default::default()
    });
    wire::ApiVersionsResponse { api_keys: api_keys.collect(), ..Default::default() }
}

fn heartbeat(request: &wire::BrokerHeartbeatRequest) -> wire::BrokerHeartbeatResponse {
    let should_shut_down = request.want_shut_down;
    wire::BrokerHeartbeatResponse { is_caught_up: true, is_fenced: false, should_shut_down, ..Default::default() }
}

/// Accepts every assignment. A broker whose requests keep failing logs an error after some seconds.
fn assign_directories(request: &wire::AssignReplicasToDirsRequest) -> wire::AssignReplicasToDirsResponse {
    use wire::assign_replicas_to_dirs_response::{Directory, Partition, Topic};
    let directories = request.directories.iter().map(|directory| {
        let topics = directory.topics.iter().map(|topic| {
            let indexes = topic.partitions.iter().map(|it| it.partition_index);
            let partitions = indexes.map(|partition_index| Partition { partition_index, ..Default::default() });
            Topic { topic_id: topic.topic_id, partitions: partitions.collect(), ..Default::default() }
        });
        Directory { id: directory.id, topics: topics.collect(), ..Default::default() }
    });
    wire::AssignReplicasToDirsResponse { directories: directories.collect(), ..Default::default() }
}

impl State {
    /// Appends a valid batch to the metadata log.
    pub fn commit(&mut self, records: &[MetadataRecord]) {
        self.metadata.append(&records.iter().map(encode).collect::<Vec<_>>());
        self.records.extend_from_slice(records);
    }

    fn register(&mut self, request: wire::BrokerRegistrationRequest) -> wire::BrokerRegistrationResponse {
        let wire::BrokerRegistrationRequest { broker_id, incarnation_id, log_dirs, .. } = request;
        let broker_epoch = self.metadata.end;
        let record = RegisterBrokerRecord {
            broker_id,
            incarnation_id,
            broker_epoch,
            log_dirs,
            fenced: false,
            ..Default::default()
        };
        self.commit(&[MetadataRecord::RegisterBroker(record)]);
        wire::BrokerRegistrationResponse { broker_epoch, ..Default::default() }
    }

    fn fetch(&mut self, request: wire::FetchRequest) -> wire::FetchResponse {
        let responses = request.topics.iter().map(|topic| {
            let (topic_id, offset) = (topic.topic_id, topic.partitions[0].fetch_offset);
            let is_metadata = topic_id == Uuid::METADATA_TOPIC;
            let mut partition = if is_metadata { self.metadata.fetch(offset) } else { self.partition.fetch(offset) };
            if is_metadata && self.snapshot.is_some() && offset < SNAPSHOT_END {
                (partition.snapshot_id.end_offset, partition.snapshot_id.epoch) = (SNAPSHOT_END, EPOCH);
            }
            fetch_response::Response { topic_id, partitions: vec![partition], ..Default::default() }
        });
        wire::FetchResponse { responses: responses.collect(), ..Default::default() }
    }

    fn fetch_snapshot(&mut self, _: wire::FetchSnapshotRequest) -> wire::FetchSnapshotResponse {
        use fetch_snapshot_response::{CurrentLeader, Partition, SnapshotId, Topic};
        self.downloads += 1;
        let snapshot = self.snapshot.clone().unwrap_or_default();
        let partition = Partition {
            snapshot_id: SnapshotId { end_offset: SNAPSHOT_END, epoch: EPOCH, ..Default::default() },
            current_leader: CurrentLeader { leader_id: LEADER, leader_epoch: EPOCH, ..Default::default() },
            size: snapshot.len() as i64,
            unaligned_records: Some(snapshot.into()),
            ..Default::default()
        };
        let topic = Topic { name: CLUSTER_METADATA.into(), partitions: vec![partition], ..Default::default() };
        wire::FetchSnapshotResponse { topics: vec![topic], ..Default::default() }
    }
}
