//! A worker's data plane without a control plane, and connectors that tests steer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use connect_api::testing::TestHost;
use connect_api::{
    Config, Connector, ConnectorType, ConsumerRecord, Data, Delivered, Description, Error, Key, KeyType, Properties,
    Record, Result, SinkOffsets, SinkRecord, SinkTask, SourceBatch, SourcePartition, SourceTask, TableKey, Task,
    TaskContext, TaskHost, TopicPartition,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use testkit::{Proxy, TestBroker, eventually, wait_until};
use vltava_client::{
    Admin, Consumer, ConsumerConfig, Execution, IsolationLevel, NewTopic, OffsetReset, OffsetSpec, Producer,
    ProducerConfig, ProducerRecord,
};

use crate::offset_admin;
use crate::offsets::OffsetStore;
use crate::plugins::Plugins;
use crate::stores::log::LogSettings;
use crate::tasks::{TaskEnvironment, TaskHandle, TaskOwner, TaskSettings, TaskSpec, TaskState, TaskStatus};

pub fn properties(pairs: &[(&str, &str)]) -> Properties {
    pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
}

/// The other system of both connectors, and the owner of their tasks.
#[derive(Default)]
pub struct World {
    /// What the source reads, in batches of up to two lines.
    /// Only one task waits for it, so the random order of tokio's wake-ups has no effect.
    pub input: tokio::sync::watch::Sender<Vec<String>>,
    pub delivered: Mutex<Vec<Option<Delivered>>>,
    pub stored: AtomicU32,
    /// What the sink has flushed.
    pub output: Mutex<Vec<String>>,
    /// The number of records that the sink has taken, flushed or not.
    pub taken: AtomicU32,
    pub opened: AtomicU32,
    /// The next calls of `put` fail with these errors, the last first.
    pub put_errors: Mutex<Vec<Error>>,
    pub statuses: Mutex<Vec<TaskStatus>>,
    pub topics: Mutex<BTreeSet<String>>,
}

impl World {
    pub fn append(&self, lines: &[&str]) {
        self.input.send_modify(|input| input.extend(lines.iter().map(ToString::to_string)));
    }

    pub async fn status(&self, state: TaskState) -> TaskStatus {
        let find = || self.statuses.lock().iter().rfind(|status| status.state == state).cloned();
        eventually("the task reports the state", async || find().is_some()).await;
        find().unwrap()
    }

    pub async fn has_output(&self, count: usize) -> Vec<String> {
        wait_until("the sink writes", async || self.output.lock().len(), |it| *it >= count).await;
        self.output.lock().clone()
    }
}

#[async_trait]
impl TaskOwner for World {
    fn status_changed(&self, status: TaskStatus) {
        self.statuses.lock().push(status);
    }

    fn topic_used(&self, topic: &str) {
        self.topics.lock().insert(topic.to_owned());
    }

    async fn resolve(&self, properties: &Properties) -> Result<Properties> {
        Ok(properties.clone())
    }

    fn scrub(&self, message: &str) -> String {
        message.replace("hunter2", "***")
    }

    async fn before_init_transactions(&self) -> Result<()> {
        Ok(())
    }

    async fn after_init_transactions(&self) -> Result<()> {
        Ok(())
    }
}

struct TestConnector(ConnectorType, Arc<World>);

#[async_trait]
impl Connector for TestConnector {
    fn description(&self) -> Description {
        let keys = vec![Key::new(Config::INEXACT_MODE, KeyType::String, "").default("warn")];
        match self.0 {
            ConnectorType::Source => Description::new("source", &[], keys),
            ConnectorType::Sink => Description::new("sink", &["short-name"], keys),
        }
    }

    fn connector_type(&self) -> ConnectorType {
        self.0
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let (world, host) = (self.1.clone(), context.host);
        if self.0 == ConnectorType::Sink {
            return Ok(Task::Sink(Box::new(BufferingSink { world, host, buffer: Vec::new() })));
        }
        match context.connector.config.text("is.table") {
            "true" => host.declare_table_topic("lines", TableKey::Row),
            "keyless" => host.declare_table_topic("lines", TableKey::Missing),
            "shared" => host.declare_table_topic("lines", TableKey::Unsuitable("it is shared")),
            _ => {}
        }
        host.set_detail("logins", json!([{ "password": "hunter2" }]));
        let offset = host.offset(&SourcePartition::new()).await?;
        let position = offset.map_or(0, |offset| offset["position"].as_u64().unwrap() as usize);
        Ok(Task::Source(Box::new(LineSource { world, host, position })))
    }
}

/// The line `int` is sent as a number, and the line `end` ends a transaction. The line `future` has a timestamp that the
/// broker rejects, the line `lost` has an invalid topic, and the line `far` has a partition that does not exist.
struct LineSource {
    world: Arc<World>,
    host: Arc<dyn TaskHost>,
    position: usize,
}

#[async_trait]
impl SourceTask for LineSource {
    async fn poll(&mut self) -> Result<SourceBatch> {
        let mut input = self.world.input.subscribe();
        let lines: Vec<String> = tokio::select! {
            biased;
            lines = input.wait_for(|it| it.len() > self.position) => lines.unwrap()[self.position..].iter().take(2).cloned().collect(),
            () = self.host.interrupted() => return Ok(SourceBatch::default()),
        };
        self.position += lines.len();
        let data = |line: &str| if line == "int" { Data::schemaless(7) } else { Data::schemaless(line) };
        let record = |line: &String| Record {
            timestamp_ms: (line == "future").then_some(i64::MAX / 2),
            partition: (line == "far").then_some(99),
            ..Record::new(if line == "lost" { "no topic" } else { "lines" }.into(), data(line))
        };
        Ok(SourceBatch {
            records: lines.iter().map(record).collect(),
            offsets: vec![(SourcePartition::new(), json!({ "position": self.position }).as_object().cloned())],
            ticket: Some(self.position as u64),
            ends_transaction: lines.iter().any(|line| line == "end"),
        })
    }

    async fn delivered(&mut self, _ticket: u64, records: &[Option<Delivered>]) -> Result<()> {
        self.world.delivered.lock().extend(records);
        Ok(())
    }

    async fn stored(&mut self, ticket: u64) -> Result<()> {
        self.world.stored.store(ticket as u32, Ordering::SeqCst);
        Ok(())
    }
}

/// It rejects the value `reject`, and panics at an error with the message `panic`. It also knows the values `skip`
/// and `fail`, and writes those that begin with `direct` without a flush.
struct BufferingSink {
    world: Arc<World>,
    host: Arc<dyn TaskHost>,
    buffer: Vec<String>,
}

#[async_trait]
impl SinkTask for BufferingSink {
    async fn open(&mut self, _: &[(TopicPartition, Option<connect_api::CommittedOffset>)]) -> Result<()> {
        self.world.opened.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        if let Some(error) = self.world.put_errors.lock().pop() {
            assert_ne!(error.message, "panic");
            return Err(error);
        }
        for record in records {
            match record.record.value.value.to_string() {
                value if value == "reject" => self.host.reject(record, Error::data("it is unwanted")).await?,
                value if value == "skip" => self.host.skip(record, "it is unwanted"),
                value if value == "fail" => return Err(Error::failed("the server is confused")),
                value if value.starts_with("direct") => self.world.output.lock().push(value),
                value => self.buffer.push(value),
            }
        }
        self.world.taken.fetch_add(records.len() as u32, Ordering::SeqCst);
        Ok(())
    }

    async fn flush(&mut self, consumed: SinkOffsets) -> Result<SinkOffsets> {
        // Long enough for a rebalance to finish, if it did not wait.
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.world.output.lock().append(&mut self.buffer);
        Ok(consumed)
    }

    async fn close(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        self.buffer.clear();
        Ok(())
    }
}

pub struct Rig {
    pub broker: TestBroker,
    /// The broker's advertised address, which stays the same when it restarts.
    pub proxy: Proxy,
    pub world: Arc<World>,
    pub environment: Arc<TaskEnvironment>,
    pub registry: observe::Registry,
}

fn log_settings(proxy: &Proxy, topic: &str) -> LogSettings {
    let client = properties(&[("bootstrap.servers", &proxy.address().to_string())]);
    let topic = NewTopic::new(topic, 2, 1);
    LogSettings {
        topic,
        key_prefix: "offset.storage",
        single_partition: false,
        producer: client.clone(),
        consumer: client,
        conditions: crate::stall::new_conditions("http://worker"),
        clients: Default::default(),
    }
}

impl Rig {
    pub async fn new(worker: &[(&str, &str)]) -> Rig {
        Rig::with_broker(&[], worker).await
    }

    pub async fn with_broker(broker_keys: &[(&str, &str)], worker: &[(&str, &str)]) -> Rig {
        let proxy = Proxy::start().await;
        let advertised = format!("PLAINTEXT://{}", proxy.address());
        let broker = [("group.initial.rebalance.delay.ms", "0"), ("advertised.listeners", &advertised)];
        let broker = TestBroker::in_memory_with(&[&broker, broker_keys].concat()).await;
        proxy.pass_to(broker.address());
        let mut settings = properties(&[
            ("bootstrap.servers", &proxy.address().to_string()),
            ("key.converter", "StringConverter"),
            ("value.converter", "StringConverter"),
            ("offset.flush.interval.ms", "10"),
            ("offset.storage.partitions", "1"),
            ("task.shutdown.graceful.timeout.ms", "30000"),
            ("vltava.task.restart.backoff.ms", "10"),
            ("consumer.heartbeat.interval.ms", "50"),
            ("consumer.fetch.max.wait.ms", "50"),
        ]);
        settings.extend(properties(worker));
        let (world, registry) = (Arc::new(World::default()), observe::Registry::default());
        let connector = |direction| Arc::new(TestConnector(direction, world.clone())) as Arc<dyn Connector>;
        let environment = Arc::new(TaskEnvironment {
            settings: TaskSettings::parse(&settings).unwrap(),
            plugins: Arc::new(Plugins::new([ConnectorType::Source, ConnectorType::Sink].map(connector).into())),
            files: Arc::new(TestHost::default()),
            offsets: OffsetStore::in_topic(log_settings(&proxy, "offsets")).await.unwrap(),
            loss_signal: crate::offsets::losses::LossSignal::LossId(None).into(),
            metrics: crate::metrics::Metrics::new(&registry, "worker", Default::default()),
            conditions: crate::stall::new_conditions("http://worker"),
        });
        Rig { broker, proxy, world, environment, registry }
    }

    pub fn spawn(&self, task: u32, config: &Properties) -> TaskHandle {
        let spec = TaskSpec { connector: "c".to_owned(), task, properties: config.clone() };
        TaskHandle::spawn(self.environment.clone(), spec, false, self.world.clone())
    }

    pub fn admin(&self) -> Admin {
        self.environment.settings.admin(&Properties::new()).unwrap()
    }

    /// Writes to the partitions of the topic `in` in turn.
    pub async fn produce(&self, partitions: i32, values: &[&str]) {
        self.admin().create_topics([NewTopic::new("in", partitions, 1)], Execution::Apply).await;
        let producer = Producer::new(ProducerConfig::new(self.broker.address().to_string())).unwrap();
        for (index, value) in (0..).zip(values) {
            let record = ProducerRecord::to("in").partition(index % partitions).value(value);
            producer.send(record).await.unwrap().await.unwrap();
        }
    }

    /// The committed records of a topic's first partition. It waits for open transactions.
    pub async fn records(&self, topic: &str) -> Vec<ConsumerRecord> {
        let config = ConsumerConfig::new(self.broker.address().to_string()).offset_reset(OffsetReset::Earliest);
        let mut consumer = Consumer::new(config.isolation_level(IsolationLevel::ReadCommitted)).unwrap();
        let partition = TopicPartition::new(topic, 0);
        let ends =
            self.admin().list_offsets([(partition.clone(), OffsetSpec::Latest)], IsolationLevel::ReadUncommitted).await;
        let end = ends[&partition].as_ref().unwrap().offset.unwrap();
        consumer.assign([partition.clone()]).unwrap();
        let mut records = Vec::new();
        wait_until(
            "the topic is read",
            async || {
                records.extend(consumer.poll(Duration::from_millis(20)).await.unwrap());
                consumer.position(&partition).await.unwrap()
            },
            |it| *it >= end,
        )
        .await;
        records
    }

    pub async fn values(&self, topic: &str) -> Vec<String> {
        self.records(topic).await.iter().map(|record| text(&record.value)).collect()
    }

    /// The `offset` of each entry that the REST API lists.
    pub async fn offsets(&self, config: &Properties) -> Value {
        let listed = offset_admin::list(&self.environment, "c", config).await.unwrap();
        listed["offsets"].as_array().unwrap().iter().map(|entry| entry["offset"].clone()).collect()
    }
}

pub fn text(bytes: &Option<bytes::Bytes>) -> String {
    String::from_utf8_lossy(bytes.as_deref().unwrap_or(b"null")).into_owned()
}

/// The value of a context header of a record in a dead letter queue.
pub fn context(record: &ConsumerRecord, name: &str) -> String {
    text(&record.headers.iter().find(|header| header.key == format!("__connect.errors.{name}")).unwrap().value)
}
