//! Runs applications against brokers. `BOOTSTRAP` selects an external cluster.
#![allow(clippy::disallowed_methods, reason = "the tests read the environment and corrupt state files")]

mod bad_input;
mod failures;
mod groups;
mod partitioners;
mod processing;
mod role;
mod schemas;
mod state;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use tempfile::TempDir;
use testkit::{DEADLINE, TestBroker, TestCluster, eventually, eventually_eq, in_time, wait_until};
use vltava_client::{
    Admin, AdminConfig, AdminError, Consumer, ConsumerConfig, ConsumerRecord, ErrorCode, Execution, IsolationLevel,
    NewTopic, OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition,
};

use vltava_streams::codec::{I64, Ignore, Str};
use vltava_streams::{GroupProtocol, Materialized, Streams, StreamsConfig, StreamsError, TaskState, Topology};

const BROKER_SETTINGS: [(&str, &str); 11] = [
    ("auto.create.topics.enable", "false"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.min.session.timeout.ms", "1000"),
    ("group.streams.assignment.interval.ms", "0"),
    ("group.streams.heartbeat.interval.ms", "200"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("group.streams.min.session.timeout.ms", "1000"),
    ("offsets.topic.num.partitions", "3"),
    ("transaction.abort.timed.out.transaction.cleanup.interval.ms", "500"),
    ("transaction.state.log.num.partitions", "3"),
];

/// Moves the test into virtual time, unless it runs against an external cluster.
fn simulate() {
    if testkit::external_cluster().is_none() {
        testkit::simulate();
    }
}

/// One application with its cluster. All its topics start with its id.
struct App {
    id: String,
    servers: String,
    /// The timestamps of the input count from here.
    start_ms: i64,
    directory: TempDir,
    broker: Option<TestBroker>,
}

impl App {
    async fn new() -> App {
        App::with(&[]).await
    }

    async fn with(settings: &[(&str, &str)]) -> App {
        if let Ok(servers) = std::env::var("BOOTSTRAP") {
            return App::on(servers);
        }
        let broker = TestBroker::in_memory_with(&[&BROKER_SETTINGS[..], settings].concat()).await;
        let app = App::on(broker.address().to_string());
        App { broker: Some(broker), ..app }
    }

    fn on(servers: String) -> App {
        let id = testkit::unique("app");
        App { id, servers, start_ms: testkit::now_ms(), directory: tempfile::tempdir().unwrap(), broker: None }
    }

    fn topic(&self, name: &str) -> String {
        format!("{}-{name}", self.id)
    }

    fn admin(&self) -> Admin {
        Admin::new(AdminConfig::new(self.servers.as_str())).unwrap()
    }

    async fn create(&self, topics: &[(&str, i32)]) {
        for outcome in self.try_create(topics).await {
            outcome.unwrap();
        }
    }

    /// Returns when every broker serves the topics.
    async fn create_in_cluster(&self, cluster: &TestCluster, topics: &[(&str, i32)]) {
        for error in self.try_create(topics).await.into_iter().filter_map(Result::err) {
            // During a change of the controller, the request may be repeated after it has taken effect.
            assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists), "{error}");
        }
        cluster.await_metadata().await;
    }

    async fn try_create(&self, topics: &[(&str, i32)]) -> Vec<Result<(), AdminError>> {
        let topics = topics
            .iter()
            .map(|(name, count)| NewTopic { partitions: Some(*count), ..NewTopic::with_defaults(self.topic(name)) });
        let outcomes = self.admin().create_topics(topics, Execution::Apply).await;
        outcomes.into_values().map(|outcome| outcome.map(drop)).collect()
    }

    /// The configuration of the instance with this name, without transactions.
    fn config(&self, instance: &str) -> StreamsConfig {
        self.default_config(instance).at_least_once()
    }

    /// The same with the default guarantee.
    fn default_config(&self, instance: &str) -> StreamsConfig {
        let mut config = StreamsConfig::new(self.servers.as_str()).state_dir(self.directory.path().join(instance));
        config.consumer.heartbeat_interval = Duration::from_millis(100);
        config.consumer.fetch_max_wait = Duration::from_millis(50);
        config.commit_interval(Duration::from_millis(50))
    }

    /// Counts the words of `lines` in the store `counts`, and writes them to `totals`.
    fn word_count(&self, store: Materialized) -> Topology {
        let topology = Topology::new(&self.id);
        topology
            .stream(self.topic("lines").as_str(), Ignore, Str)
            .flat_map(|_, line, words| line.split(' ').for_each(|word| words.emit_ref(word, word)))
            .group_by_key(Str, Str)
            .count(store)
            .to(&self.topic("totals"), Str, I64);
        topology
    }

    /// Writes keys, values and timestamps in milliseconds after a recent time.
    async fn produce(&self, topic: &str, records: &[(&str, &[u8], i64)]) {
        let (producer, topic) = (Producer::new(ProducerConfig::new(self.servers.as_str())).unwrap(), self.topic(topic));
        let base = self.start_ms;
        let records = records.iter().map(|(key, value, time)| {
            ProducerRecord::to(&topic).key(key).value(value).timestamp_ms(base + time).headers(&[("trace", Some(b"7"))])
        });
        producer.send_all(&records.collect::<Vec<_>>()).await.unwrap().written().await.unwrap();
    }

    async fn produce_lines<T: AsRef<str>>(&self, lines: &[T]) {
        let records: Vec<_> = lines.iter().map(|line| (line.as_ref(), line.as_ref().as_bytes(), 0)).collect();
        self.produce("lines", &records).await;
    }

    /// Reads a topic's committed records to its end, and until `is_complete` holds.
    async fn read(&self, topic: &str, is_complete: impl Fn(&[ConsumerRecord]) -> bool) -> Vec<ConsumerRecord> {
        let config = ConsumerConfig::new(self.servers.as_str()).offset_reset(OffsetReset::Earliest);
        let mut consumer = Consumer::new(config.isolation_level(IsolationLevel::ReadCommitted)).unwrap();
        let topic = self.topic(topic);
        let count = consumer.admin().describe_topics([&topic]).await.remove(&topic).unwrap().unwrap().partitions.len();
        consumer.assign((0..count as i32).map(|partition| TopicPartition::new(topic.as_str(), partition))).unwrap();
        let (ends, mut records) = (consumer.end_offsets(consumer.assignment()).await.unwrap(), Vec::new());
        let read = async {
            loop {
                records.extend(consumer.poll(Duration::from_millis(20)).await.unwrap());
                let positions = consumer.positions();
                let is_read = ends.iter().all(|(it, end)| positions.get(it).is_some_and(|at| at.offset >= *end));
                if is_read && is_complete(&records) {
                    break;
                }
            }
        };
        let outcome = tokio::time::timeout(DEADLINE, read).await;
        assert!(outcome.is_ok(), "{topic} is incomplete with {} records", records.len());
        records
    }

    /// Waits until the last count of each word is that of `lines`.
    async fn expect_totals<T: AsRef<str>>(&self, lines: &[T]) {
        let expected = totals(lines);
        self.read("totals", |records| records.iter().map(count).collect::<BTreeMap<_, _>>() == expected).await;
    }
}

fn text(bytes: Option<&[u8]>) -> String {
    String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned()
}

fn count(record: &ConsumerRecord) -> (String, i64) {
    (text(record.key.as_deref()), i64::from_be_bytes(record.value.as_deref().unwrap().try_into().unwrap()))
}

fn totals<T: AsRef<str>>(lines: &[T]) -> BTreeMap<String, i64> {
    let mut totals = BTreeMap::new();
    lines
        .iter()
        .flat_map(|line| line.as_ref().split(' '))
        .for_each(|word| *totals.entry(word.into()).or_default() += 1);
    totals
}

/// Lines of three words out of 40.
fn lines(seed: u64, count: usize) -> Vec<String> {
    let random = runtime::Random::seeded(seed);
    (0..count).map(|_| [(); 3].map(|()| format!("w{}", random.next_u64() % 40)).join(" ")).collect()
}

fn tasks(streams: &Streams, state: TaskState) -> usize {
    streams.metrics().tasks.iter().filter(|task| task.state == state).count()
}

/// The content of the store `counts`, once the instance has a partition of it.
fn stored(streams: &Streams) -> Option<BTreeMap<String, i64>> {
    Some(streams.stores().key_value("counts").unwrap().all().ok()?.into_iter().collect())
}

async fn failure(streams: &Streams) -> StreamsError {
    in_time("the instance stops", streams.stopped()).await.unwrap_err()
}
