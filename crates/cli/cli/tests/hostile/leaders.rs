//! A leader sends malformed data to a real broker. The broker must fetch the same offset again, store nothing, apply
//! nothing, and accept the valid data that follows.

use std::path::Path;

use batch::BatchBuilder;
use bytes::Bytes;
use testkit::{BrokerProcess, Client, eventually, eventually_eq};
use wire::{Message, MetadataRequest, SnapshotFooterRecord, SnapshotHeaderRecord};

use crate::hostile::batches::seal;
use crate::hostile::mock_leader::{
    EPOCH, FOLLOWER, LEADER, Log, MockLeader, REPLICATED, SNAPSHOT_END, State, batch, encode, topic,
};

/// A broker that requests the same data this often has rejected it.
const RETRIES: usize = 3;
const METADATA_DIRECTORY: &str = "__cluster_metadata-0";
/// Control record types.
const COMMIT_MARKER: u8 = 1;
const SNAPSHOT_HEADER: u8 = 3;
const SNAPSHOT_FOOTER: u8 = 4;
const VOTERS: u8 = 6;
/// A metadata record of type 127, which does not exist.
const UNKNOWN_RECORD: Bytes = Bytes::from_static(&[1, 127, 0, 0]);

struct Pair {
    leader: MockLeader,
    broker: BrokerProcess,
}

impl Pair {
    /// Returns when the broker has replicated the mock's metadata and the first batch of its partition.
    async fn start() -> Pair {
        let leader = MockLeader::start().await;
        let (id, voters) = (FOLLOWER.to_string(), format!("{LEADER}@127.0.0.1:{}", leader.controller_port));
        let set = [
            ("process.roles", "broker"),
            ("node.id", &id),
            ("controller.quorum.voters", &voters),
            ("replica.fetch.backoff.ms", "10"),
            ("vltava.log.padding.writes.per.second", "-1"),
        ];
        let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
        let mut broker = BrokerProcess::prepare_with(program, &["PLAINTEXT"], &set).keeping_log();
        broker.format();
        broker.start().await;
        let pair = Pair { leader, broker };
        pair.wait("the broker registers", |state| state.records.len() > 2).await;
        pair.leader.state().commit(&topic(REPLICATED, &[LEADER, FOLLOWER]));
        pair.leader.state().partition.append(&values());
        pair.wait("the broker replicates", |state| state.partition.fetch_offset == state.partition.end).await;
        pair
    }

    /// Fails early if the broker panics or stops.
    async fn wait(&self, what: &str, holds: impl Fn(&mut State) -> bool) {
        eventually(what, async || {
            let log = self.broker.log();
            // The broker rightly reports a replica that has been offered only invalid batches for 10 s.
            let has_error = log.lines().any(|line| line.contains("ERROR") && !line.contains("replica-stuck"));
            assert!(!log.contains("panicked") && !has_error, "{what}: {log}");
            holds(&mut self.leader.state())
        })
        .await;
    }

    /// Offers each invalid batch at the end of a log, and checks that the broker's replica stays as it is.
    async fn offer(&self, directory: &str, log: fn(&mut State) -> &mut Log, cases: Vec<(&str, Bytes)>) {
        for (name, bytes) in cases {
            {
                let mut state = self.leader.state();
                let log = log(&mut state);
                (log.invalid, log.invalid_sent) = (Some(bytes), 0);
            }
            self.wait(name, |state| {
                let log = log(state);
                assert_eq!(log.fetch_offset, log.end, "the broker accepted {name}");
                log.invalid_sent >= RETRIES
            })
            .await;
            assert_eq!(self.stored(directory), log(&mut self.leader.state()).bytes(), "{name}");
            assert_eq!(self.topics().await, [REPLICATED], "{name}");
        }
        log(&mut self.leader.state()).invalid = None;
    }

    /// The first segment of one of the broker's logs.
    fn stored(&self, directory: &str) -> Vec<u8> {
        std::fs::read(self.broker.data().join(directory).join("00000000000000000000.log")).expect("a segment")
    }

    /// The topics that the broker reports, sorted.
    async fn topics(&self) -> Vec<String> {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let topics = Client::connect(self.broker.address()).await.ask(12, &request).await.topics;
        let mut names: Vec<String> = topics.iter().flat_map(|it| it.name.as_deref()).map(str::to_owned).collect();
        names.sort();
        names
    }

    async fn wait_for_valid_topic(&self) {
        eventually_eq("the valid topic appears", async || self.topics().await, [REPLICATED, "valid"]).await;
    }
}

fn values() -> Vec<Bytes> {
    ["a", "b", "c"].map(Bytes::from).to_vec()
}

/// The records of a topic that must never appear.
fn invalid_topic() -> Vec<Bytes> {
    topic("invalid", &[LEADER]).iter().map(encode).collect()
}

fn join(parts: &[&Bytes]) -> Bytes {
    parts.iter().flat_map(|part| part.to_vec()).collect()
}

/// Overwrites bytes, and leaves the CRC as it is.
fn patch(batch: &Bytes, position: usize, bytes: &[u8]) -> Bytes {
    let mut batch = batch.to_vec();
    batch[position..position + bytes.len()].copy_from_slice(bytes);
    batch.into()
}

fn flip_bit(bytes: &Bytes) -> Bytes {
    let position = bytes.len() - 3;
    patch(bytes, position, &[bytes[position] ^ 1])
}

fn control(builder: BatchBuilder, key: &[u8], value: &[u8]) -> Bytes {
    let mut builder = builder.leader_epoch(EPOCH).control();
    builder.append(1_700_000_000_000, Some(key), Some(value), &[]);
    builder.build().expect("a batch")
}

/// Batches that no log may accept at offset `end`.
fn corrupt_batches(end: i64, values: &[Bytes]) -> Vec<(&'static str, Bytes)> {
    let (valid, next) = (batch(end, values), batch(end + values.len() as i64, values));
    vec![
        ("a wrong CRC", flip_bit(&valid)),
        ("a wrong CRC in the second batch", join(&[&valid, &flip_bit(&next)])),
        ("half a batch", valid.slice(..valid.len() - 5)),
        ("zeros", vec![0; 200].into()),
        ("a negative length", patch(&valid, 8, &(-1_i32).to_be_bytes())),
        ("a future leader epoch", patch(&valid, 12, &(EPOCH + 1).to_be_bytes())),
        ("magic 3", patch(&valid, 16, &[3])),
        ("a negative offset delta", seal(patch(&valid, 23, &(-2_i32).to_be_bytes()).to_vec())),
        ("offsets that the log has", batch(end - 1, values)),
        ("the same batch twice", join(&[&valid, &valid])),
        ("a negative base offset", patch(&valid, 0, &i64::MIN.to_be_bytes())),
        ("offsets that overflow", patch(&valid, 0, &i64::MAX.to_be_bytes())),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_metadata_batch_is_never_applied() {
    let pair = Pair::start().await;
    let (end, records) = (pair.leader.state().metadata.end, invalid_topic());
    pair.wait("the broker catches up", |state| state.metadata.fetch_offset == end).await;
    let followed_by = |value: Bytes| batch(end, &[&records[..], &[value]].concat());
    let mut cases = corrupt_batches(end, &records);
    cases.extend([
        ("a gap", batch(end + 1, &records)),
        ("an earlier leader epoch", patch(&batch(end, &records), 12, &(EPOCH - 1).to_be_bytes())),
        ("a missing record", seal(patch(&batch(end, &records), 57, &3_i32.to_be_bytes()).to_vec())),
        ("an unknown record type", followed_by(UNKNOWN_RECORD)),
        ("half a record", followed_by(records[0].slice(..6))),
        ("an empty record", followed_by(Bytes::new())),
        ("an unreadable voter set", control(BatchBuilder::new(end), &[0, 0, 0, VOTERS], &[0xff])),
    ]);
    pair.offer(METADATA_DIRECTORY, |state| &mut state.metadata, cases).await;

    pair.leader.state().commit(&topic("valid", &[LEADER]));
    pair.wait_for_valid_topic().await;
    assert_eq!(pair.stored(METADATA_DIRECTORY), pair.leader.state().metadata.bytes());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_replicated_batch_is_never_appended() {
    let pair = Pair::start().await;
    let (end, directory) = (pair.leader.state().partition.end, format!("{REPLICATED}-0"));
    let mut cases = corrupt_batches(end, &values());
    let of_producer = BatchBuilder::new(end).producer(7, 0, -1).transactional();
    cases.push(("a transaction marker without a value", control(of_producer, &[0, 0, 0, COMMIT_MARKER], &[])));
    pair.offer(&directory, |state| &mut state.partition, cases).await;

    pair.leader.state().partition.append(&values());
    pair.wait("the valid batch is appended", |state| state.partition.fetch_offset == state.partition.end).await;
    assert_eq!(pair.stored(&directory), pair.leader.state().partition.bytes());
}

/// The header, the data batch and the footer of a snapshot with the leader's records and some more.
fn snapshot(leader: &MockLeader, more: &[Bytes]) -> [Bytes; 3] {
    let values: Vec<Bytes> = leader.state().records.iter().map(encode).chain(more.iter().cloned()).collect();
    let header = SnapshotHeaderRecord::default().to_bytes(0).expect("a header");
    let footer = SnapshotFooterRecord::default().to_bytes(0).expect("a footer");
    [
        control(BatchBuilder::new(0), &[0, 0, 0, SNAPSHOT_HEADER], &header),
        batch(1, &values),
        control(BatchBuilder::new(1 + values.len() as i64), &[0, 0, 0, SNAPSHOT_FOOTER], &footer),
    ]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn malformed_snapshot_is_never_installed() {
    let pair = Pair::start().await;
    let Pair { leader, broker } = &pair;
    let [header, data, footer] = &snapshot(leader, &invalid_topic());
    let with = |record: Bytes| Bytes::from(snapshot(leader, &[invalid_topic(), vec![record]].concat()).concat());
    let cases = [
        ("a wrong CRC", join(&[header, &flip_bit(data), footer])),
        ("no header", join(&[data, footer])),
        ("no footer", join(&[header, data])),
        ("half a footer", join(&[header, data, &footer.slice(..40)])),
        ("records after the footer", join(&[header, footer, data])),
        ("zeros", vec![0; 200].into()),
        ("an unknown record type", with(UNKNOWN_RECORD)),
        ("a partition of an unknown topic", with(encode(&topic("unknown", &[LEADER])[1]))),
        ("no metadata.version", join(&[header, footer])),
    ];
    let installed = broker.data().join(METADATA_DIRECTORY).join(format!("{SNAPSHOT_END:020}-{EPOCH:010}.checkpoint"));
    let offer = |bytes| {
        let mut state = leader.state();
        (state.snapshot, state.downloads) = (Some(bytes), 0);
    };
    for (name, bytes) in cases {
        offer(bytes);
        pair.wait(name, |state| state.downloads >= RETRIES || installed.exists()).await;
        assert!(!installed.exists(), "the broker installed a snapshot with {name}");
        assert_eq!(pair.stored(METADATA_DIRECTORY), leader.state().metadata.bytes(), "{name}");
        assert_eq!(pair.topics().await, [REPLICATED], "{name}");
    }

    offer(snapshot(leader, &topic("valid", &[LEADER]).each_ref().map(encode)).concat().into());
    pair.wait_for_valid_topic().await;
    assert!(installed.exists());
}
