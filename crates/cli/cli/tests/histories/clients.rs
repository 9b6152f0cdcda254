//! Creates the clients of the node under test, and records their operations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use testkit::history::{Outcome, Place, Recorder, Recording};
use vltava_client::{
    Admin, AdminConfig, Consumer, ConsumerConfig, ConsumerError, ConsumerRecords, Execution, GroupProtocol,
    IsolationLevel, NewTopic, OffsetReset, OffsetSpec, Producer, ProducerConfig, RebalanceListener, TopicPartition,
};

use crate::histories::{COPY, PARTITIONS, PROGRESS_TIMEOUT, TOPIC};

pub const COPIERS: &str = "copiers";
pub const READERS: &str = "readers";
/// How long a poll waits.
pub const POLL: Duration = Duration::from_millis(200);

/// Creates clients, and holds their history.
#[derive(Clone)]
pub struct Clients {
    pub recorder: Recorder,
    servers: String,
    /// Writers wait this long in each operation, which keeps their transactions open and the load light.
    pub pause: Duration,
    /// The protocol of the group [`READERS`].
    pub readers_protocol: GroupProtocol,
    /// The topics' `segment.ms`. It is short, because the disk faults need closed segments.
    pub segment_ms: u64,
}

/// A record as a reader got it: its value, and for copies that of the original.
pub struct Seen {
    pub topic: String,
    pub value: u64,
    pub source: Option<u64>,
}

/// Whether the assignment has changed since the last check.
#[derive(Clone, Default)]
pub struct Moves(Arc<AtomicBool>);

impl Moves {
    /// Records such a change in the history.
    pub fn note(&self, recording: &mut Recording) {
        if self.0.swap(false, Ordering::SeqCst) {
            recording.moved();
        }
    }
}

impl RebalanceListener for Moves {
    fn assigned(&mut self, _: &[TopicPartition]) {
        self.0.store(true, Ordering::SeqCst);
    }

    fn lost(&mut self, _: &[TopicPartition]) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Short, so that a killed member's partitions move soon. If stalls exceeded it, the copiers would hardly commit.
pub fn session_timeout() -> Duration {
    Duration::from_millis(6_000 + testkit::stall_allowance_ms())
}

pub fn number(bytes: Option<&[u8]>) -> Option<u64> {
    std::str::from_utf8(bytes?).ok()?.parse().ok()
}

pub fn everywhere(topics: &[&str]) -> Vec<TopicPartition> {
    let of = |topic: &&str| (0..PARTITIONS).map(|number| TopicPartition::new(*topic, number)).collect::<Vec<_>>();
    topics.iter().flat_map(of).collect()
}

/// Records the result of a poll.
pub fn note(recording: &mut Recording, records: &ConsumerRecords) {
    let record = |record: &vltava_client::ConsumerRecord| {
        let place: Place = (record.partition.topic.to_string(), record.partition.partition);
        (place, record.offset, number(record.value.as_deref()).expect("every value is a number"))
    };
    recording.polled(records.iter().map(record).collect());
}

impl Clients {
    pub fn new(servers: String) -> Clients {
        Clients {
            recorder: Recorder::default(),
            servers,
            pause: Duration::ZERO,
            readers_protocol: GroupProtocol::Classic,
            segment_ms: 2_000,
        }
    }

    /// The bootstrap servers.
    pub fn servers(&self) -> &str {
        &self.servers
    }

    pub fn admin(&self) -> Admin {
        Admin::new(AdminConfig::new(self.servers.as_str())).expect("a valid configuration")
    }

    pub async fn create_topics(&self, replication_factor: i16) {
        let topic = |name| NewTopic::new(name, PARTITIONS, replication_factor);
        let topics = [TOPIC, COPY].map(|name| topic(name).config("segment.ms", self.segment_ms.to_string()));
        let created = self.admin().create_topics(topics, Execution::Apply).await;
        created.into_values().for_each(|created| drop(created.expect("created")));
    }

    pub fn consumer(&self, group: Option<&str>) -> (Consumer, Moves) {
        let mut config = ConsumerConfig::new(self.servers.as_str())
            .offset_reset(OffsetReset::Earliest)
            .isolation_level(IsolationLevel::ReadCommitted)
            .auto_commit(group.is_some_and(|group| group != COPIERS))
            .auto_commit_interval(Duration::from_millis(300));
        config = match self.readers_protocol {
            GroupProtocol::Consumer if group == Some(READERS) => config.group_protocol(GroupProtocol::Consumer),
            _ => config.session_timeout(session_timeout()).heartbeat_interval(Duration::from_secs(1)),
        };
        config.group_id = group.map(str::to_owned);
        let mut consumer = Consumer::new(config).expect("a valid configuration");
        let moves = Moves::default();
        consumer.on_rebalance(moves.clone());
        (consumer, moves)
    }

    pub fn producer(&self) -> Producer {
        Producer::new(ProducerConfig::new(self.servers.as_str())).expect("a valid configuration")
    }

    /// A producer that is ready for transactions, whatever its predecessor with this id has left open.
    pub async fn transactional(&self, id: &str) -> Producer {
        loop {
            let config = ProducerConfig::new(self.servers.as_str()).transactional_id(id.to_owned());
            let producer = Producer::new(config).expect("a valid configuration");
            if producer.init_transactions().await.is_ok() {
                return producer;
            }
        }
    }

    /// Whether a consumer can continue after this error. A fatal error is unexpected.
    pub fn passes(&self, error: &ConsumerError) -> bool {
        if error.is_fatal() {
            self.recorder.complain(format!("a consumer was given up: {error}"));
        }
        !error.is_fatal()
    }

    /// The end offsets of the partitions, once they have no open transaction.
    pub async fn ends(&self, topics: &[&str]) -> Option<BTreeMap<TopicPartition, i64>> {
        let admin = self.admin();
        let list = async |isolation| {
            let asked = everywhere(topics).into_iter().map(|partition| (partition, OffsetSpec::Latest));
            let listed = admin.list_offsets(asked, isolation).await.into_iter();
            listed.map(|(partition, end)| Some((partition, end.ok()?.offset?))).collect::<Option<BTreeMap<_, _>>>()
        };
        let all = list(IsolationLevel::ReadUncommitted).await?;
        (list(IsolationLevel::ReadCommitted).await? == all).then_some(all)
    }

    /// Reads all records after the run. Records a complaint if that does not finish in time.
    pub async fn read_everything(&self) -> Vec<Seen> {
        let mut seen = Vec::new();
        if tokio::time::timeout(PROGRESS_TIMEOUT, self.read_up_to_the_end(&mut seen)).await.is_err() {
            self.recorder.complain("when all was over, not everything could be read".to_owned());
        }
        seen
    }

    async fn read_up_to_the_end(&self, seen: &mut Vec<Seen>) {
        let ends = loop {
            if let Some(ends) = self.ends(&[TOPIC, COPY]).await {
                break ends;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        };
        let (mut consumer, _) = self.consumer(None);
        consumer.assign(everywhere(&[TOPIC, COPY])).expect("it reads nothing else");
        let process = self.recorder.process();
        while !has_read(&consumer, &ends) {
            let mut recording = self.recorder.begin(process);
            let records = consumer.poll(POLL).await.expect("nothing is in the way any more");
            note(&mut recording, &records);
            recording.end(Outcome::Done);
            seen.extend(records.iter().map(|record| Seen {
                topic: record.partition.topic.to_string(),
                value: number(record.value.as_deref()).expect("every value is a number"),
                source: number(record.key.as_deref()),
            }));
        }
    }
}

/// Whether the consumer has read its partitions up to these end offsets.
pub fn has_read(consumer: &Consumer, ends: &BTreeMap<TopicPartition, i64>) -> bool {
    let (mine, positions) = (consumer.assignment(), consumer.positions());
    let is_read = |partition: &TopicPartition| {
        let end = ends.get(partition).copied().unwrap_or(0);
        end == 0 || positions.get(partition).is_some_and(|position| position.offset >= end)
    };
    !mine.is_empty() && mine.iter().all(is_read)
}
