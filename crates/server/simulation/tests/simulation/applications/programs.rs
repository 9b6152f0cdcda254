//! The applications. They use only the libraries' public API, and handle errors as its documentation says.

use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use vltava_client::{
    Admin, AdminConfig, Consumer, ConsumerConfig, ConsumerRecords, ElectionType, Execution, GroupProtocol,
    IsolationLevel, NewTopic, OffsetReset, Producer, ProducerConfig, ProducerRecord, TopicPartition, TransactionError,
    environment,
};
use vltava_streams::codec::{I64, Str};
use vltava_streams::{Materialized, Streams, StreamsConfig, StreamsError, Topology};

use super::checks::{Position, text};
use super::{COUNTS, Context, INPUT, PARTITIONS, PROTOCOLS, copy_topic};
use crate::history::violated;

const KEYS: u64 = 7;
const POLL: Duration = Duration::from_secs(1);
/// A call that is faster than this has not given up a request that is still on its way.
const WITHOUT_RETRY: Duration = Duration::from_millis(300);
const SESSION: Duration = Duration::from_secs(10);
/// The open transaction of a crashed instance blocks readers for this long.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug)]
pub(super) enum Program {
    Producer,
    Reader(GroupProtocol),
    Copier(GroupProtocol),
    Counter,
    Administrator,
}

impl Program {
    /// Also the id of its group.
    pub(super) fn name(self) -> String {
        format!("{self:?}").replace('(', "-").replace(')', "").to_lowercase()
    }

    pub(super) async fn run(self, context: Rc<Context>, name: String, sigterm: CancellationToken) {
        let process = Process { context, name, group: self.name(), sigterm };
        match self {
            Program::Producer => process.produce().await,
            Program::Reader(protocol) => process.read(protocol).await,
            Program::Copier(protocol) => process.copy(protocol).await,
            Program::Counter => process.count().await,
            Program::Administrator => process.administer().await,
        }
    }
}

pub(super) async fn create_topics(context: Rc<Context>) {
    let admin = Admin::new(AdminConfig::new(context.client("founder"))).unwrap();
    let names = [INPUT.to_owned(), COUNTS.to_owned()].into_iter().chain(PROTOCOLS.map(copy_topic));
    let topics = names.map(|name| NewTopic { partitions: Some(PARTITIONS), ..NewTopic::with_defaults(name) });
    for created in admin.create_topics(topics, Execution::Apply).await.into_values() {
        created.unwrap();
    }
}

fn below(limit: u64) -> u64 {
    environment::random().next_u64() % limit
}

/// Processing takes time, in which the group can change and the instance can crash.
async fn process() {
    sleep(Duration::from_millis(below(600))).await;
}

/// One run of a program.
struct Process {
    context: Rc<Context>,
    name: String,
    group: String,
    sigterm: CancellationToken,
}

impl Process {
    fn note(&self, what: impl AsRef<str>) {
        self.context.note(&self.name, what);
    }

    fn note_success(&self) {
        self.context.observed.borrow_mut().unproven.remove(&self.name);
    }

    async fn produce(&self) {
        let producer = Producer::new(ProducerConfig::new(self.context.client(&self.name))).unwrap();
        let run = self.context.observed.borrow_mut().next_run();
        let mut sequence = 0;
        while !self.sigterm.is_cancelled() {
            // The pauses put the records into several requests that are in flight together.
            let mut deliveries = Vec::new();
            for _ in 0..1 + below(6) {
                sequence += 1;
                let (key, value) = (format!("key-{}", below(KEYS)), format!("{run}:{sequence}"));
                match producer.send(ProducerRecord::to(INPUT).key(&key).value(&value)).await {
                    Ok(delivery) => deliveries.push((value, delivery)),
                    Err(error) => self.note(format!("{value} is not sent: {error}")),
                }
                sleep(Duration::from_millis(below(12))).await;
            }

            for (value, delivery) in deliveries {
                let written = delivery.await.map(|it| (it.partition.partition, it.offset.expect("acks=all")));
                self.note(format!("{value}: {written:?}"));
                if let Ok(position) = written {
                    self.context.observed.borrow_mut().acknowledged.push((position, value));
                    self.note_success();
                }
            }
            sleep(Duration::from_millis(below(2_000))).await;
        }
        producer.close().await;
    }

    fn join(&self, protocol: GroupProtocol) -> Consumer {
        let config = ConsumerConfig::new(self.context.client(&self.name))
            .in_group(&self.group)
            .group_protocol(protocol)
            .offset_reset(OffsetReset::Earliest)
            .isolation_level(IsolationLevel::ReadCommitted)
            .auto_commit(false);
        // With the newer protocol, the broker sets the session timeout.
        let config = if protocol == GroupProtocol::Classic { config.session_timeout(SESSION) } else { config };
        let mut consumer = Consumer::new(config).unwrap();
        consumer.subscribe([INPUT]).unwrap();
        consumer
    }

    /// The next records, or `None` after SIGTERM.
    async fn poll(&self, consumer: &mut Consumer) -> Option<ConsumerRecords> {
        while !self.sigterm.is_cancelled() {
            match consumer.poll(POLL).await {
                Ok(records) if records.is_empty() => {}
                Ok(records) => return Some(records),
                Err(error) if error.is_fatal() => violated(format!("A6: {} has failed: {error}", self.name)),
                Err(error) => self.note(format!("the poll failed: {error}")),
            }
        }
        None
    }

    async fn read(&self, protocol: GroupProtocol) {
        let mut consumer = self.join(protocol);
        while let Some(records) = self.poll(&mut consumer).await {
            for record in &records {
                let position: Position = (record.partition.partition, record.offset);
                if self.context.observed.borrow_mut().deliver(&self.group, position, text(&record.value)) {
                    self.context.history.lock().sometimes("a record was read again");
                }
            }
            process().await;
            // Without a commit, the partition's next owner gets these records again.
            let committed = if below(3) == 0 { Some(consumer.commit_sync().await) } else { None };
            self.note(format!("{} records: {committed:?}", records.len()));
        }
        self.note(format!("closed: {:?}", consumer.close().await));
    }

    async fn start_producer(&self) -> Producer {
        let config = ProducerConfig::new(self.context.client(&self.name))
            .transactional_id(self.name.clone())
            .transaction_timeout(TRANSACTION_TIMEOUT);
        loop {
            let producer = Producer::new(config.clone()).unwrap();
            match producer.init_transactions().await {
                Ok(()) => return producer,
                Err(error) => self.note(format!("no producer: {error}")),
            }
        }
    }

    async fn copy(&self, protocol: GroupProtocol) {
        let mut producer = self.start_producer().await;
        let mut consumer = self.join(protocol);
        while let Some(records) = self.poll(&mut consumer).await {
            let copied = copy_records(&producer, &consumer, &records, &copy_topic(protocol)).await;
            self.note(format!("{} records: {copied:?}", records.len()));
            let Err(error) = copied else { continue };

            // A new producer ends the transaction one way or the other, and a new member starts at the committed offsets.
            self.context.history.lock().sometimes("a transaction failed");
            if !error.is_abortable() || producer.abort_transaction().await.is_err() {
                drop(producer);
                producer = self.start_producer().await;
            }
            self.note(format!("closed: {:?}", consumer.close().await));
            consumer = self.join(protocol);
        }
        self.note(format!("closed: {:?}", consumer.close().await));
    }

    async fn count(&self) {
        let streams = loop {
            let topology = Topology::new(&self.group);
            let counts = Materialized::new("counts").in_memory().emit_every_update();
            topology.stream(INPUT, Str, Str).group_by_key(Str, Str).count(counts).to(COUNTS, Str, I64);
            let config = StreamsConfig::new(self.context.client(&self.name))
                .exactly_once()
                .state_dir(self.context.state_directory.path().join(&self.name));
            match Streams::start(topology, config).await {
                Ok(streams) => break streams,
                // The instance that has crashed still holds the lock.
                Err(StreamsError::Locked(_)) => sleep(Duration::from_millis(10)).await,
                Err(error) => violated(format!("A6: {} does not start: {error}", self.name)),
            }
        };

        self.note("started");
        let closed = streams.run_until(self.sigterm.cancelled()).await;
        // A fault can make the last commit of a close time out.
        let may_fail = self.sigterm.is_cancelled() && !self.context.observed.borrow().has_caught_up;
        match closed {
            Err(error) if !may_fail => violated(format!("A6: {} has failed: {error}", self.name)),
            closed => self.note(format!("closed after {} commits: {closed:?}", streams.metrics().commits)),
        }
    }

    async fn administer(&self) {
        let admin = Admin::new(AdminConfig::new(self.context.client(&self.name))).unwrap();
        while !self.sigterm.is_cancelled() {
            sleep(Duration::from_millis(below(4_000))).await;
            if admin.list_topics().await.is_ok() {
                self.note_success();
            }
            match below(4) {
                0 => self.create_topic(&admin).await,
                1 => self.delete_topic(&admin).await,
                2 => self.reassign(&admin).await,
                _ => self.note(format!("election: {:?}", admin.elect_leaders(ElectionType::Preferred, None).await)),
            }
        }
    }

    async fn create_topic(&self, admin: &Admin) {
        let name = format!("topic-{}", self.context.observed.borrow_mut().next_run());
        let began = Instant::now();
        let created = admin.create_topics([NewTopic::with_defaults(&name)], Execution::Apply).await;
        self.note(format!("creation of {name}: {:?}", created[&name].as_ref().err()));
        if created[&name].is_ok() {
            let mut observed = self.context.observed.borrow_mut();
            observed.deletable.extend((began.elapsed() < WITHOUT_RETRY).then(|| name.clone()));
            observed.created.insert(name);
        }
    }

    async fn delete_topic(&self, admin: &Admin) {
        let Some(name) = self.context.observed.borrow_mut().deletable.pop_first() else { return };
        self.context.observed.borrow_mut().created.remove(&name);
        let deleted = admin.delete_topics([&name]).await;
        self.note(format!("deletion of {name}: {:?}", deleted[&name]));
        if deleted[&name].is_ok() {
            self.context.observed.borrow_mut().deleted.insert(name);
        }
    }

    async fn reassign(&self, admin: &Admin) {
        let mut replicas = self.context.brokers.clone();
        let first = below(replicas.len() as u64) as usize;
        replicas.rotate_left(first);
        replicas.truncate(3);
        let partition = TopicPartition::new(INPUT, below(PARTITIONS as u64) as i32);
        let reassigned = admin.alter_partition_reassignments([(partition, Some(replicas))]).await;
        self.note(format!("reassignment: {reassigned:?}"));
    }
}

/// Copies the records to the same partitions of another topic, and commits the consumer's positions with them.
async fn copy_records(
    producer: &Producer,
    consumer: &Consumer,
    records: &ConsumerRecords,
    topic: &str,
) -> Result<(), TransactionError> {
    let group = consumer.group_metadata().expect("the consumer has a group");
    producer.begin_transaction()?;
    for record in records {
        let value = text(&record.value);
        let copy = ProducerRecord::to(topic).partition(record.partition.partition).value(&value);
        let delivery = producer.send(copy).await.map_err(|error| TransactionError::Abortable(error.to_string()))?;
        // A record that fails makes the commit fail.
        drop(delivery);
    }
    process().await;
    producer.send_offsets_to_transaction(consumer.positions(), &group).await?;
    producer.commit_transaction().await
}
