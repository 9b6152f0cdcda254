//! Coordinators on a disk that loses power at any operation, including while they load and finish earlier decisions.
//!
//! An acknowledged offset commit survives. The offsets of a transaction take effect exactly if it commits, and a
//! transaction whose commit was acknowledged is committed.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use groups::{CommitOffsets, CommitPartition, CommitTopic, GroupOptions};
use parking_lot::Mutex;
use replica_manager::partition::{Durability, Partitions};
use runtime::{Clock, SimulatedDisk};
use storage::{LogDirectory, LogOptions};
use tasks::executor::{Executor, Owner};
use tasks::power_cuts::{self, Crashing};
use tokio_util::sync::CancellationToken;
use transactions::{
    AddPartitions, Answer, Command, EndTransaction, InitProducerId, Partitions as Included, Producer,
    TransactionOptions, TransactionState,
};
use types::{CONSUMER_OFFSETS, ErrorCode, Offset, Str, TRANSACTION_STATE, TopicPartition, Uuid};

use super::tests::{COMMIT_TIMEOUT, lead, marker_writer, replica};
use super::{ClusterTopics, GroupCoordinators, MarkerWriter, Terms, TransactionCoordinators};

const PATH: &str = "/data";
const CLUSTER: &str = "c";
/// The topic that transactions write, and whose offsets are committed.
const TOPIC: &str = "t";
/// The rounds of work in one run.
const ROUNDS: i64 = 2;
/// A timeout that every run stays far below.
const RUN_TIMEOUT: Duration = Duration::from_secs(30);

/// A process.
#[derive(Clone)]
struct Node {
    /// Locked as long as the process lives.
    _directory: Arc<LogDirectory>,
    groups: Arc<GroupCoordinators>,
    markers: Arc<MarkerWriter>,
    transactions: Arc<TransactionCoordinators>,
}

/// The acknowledged results.
#[derive(Debug, Default)]
struct Told {
    offset: Offset,
    /// Rounds whose transaction has ended.
    committed: BTreeSet<i64>,
}

struct World {
    simulated: SimulatedDisk,
    clock: Clock,
    executor: Executor,
    /// Counts the processes. Each leads in an epoch of its own.
    process: Owner,
    node: Option<Node>,
    /// Rounds that have begun, or may have.
    rounds: i64,
    told: Arc<Mutex<Told>>,
}

/// The last offset that was committed outside a transaction, and for each round the state of its transaction and the
/// offset committed in it.
type Found = (Option<Offset>, Vec<(Option<TransactionState>, Option<Offset>)>);

pub(super) fn commit(
    group: &str,
    partition: i32,
    offset: Offset,
    transaction: Option<groups::Producer>,
) -> groups::Command {
    let partition = CommitPartition { partition, offset, leader_epoch: -1, metadata: None };
    groups::Command::CommitOffsets(CommitOffsets {
        group_id: group.into(),
        generation: -1,
        member_id: Str::default(),
        instance_id: None,
        retention_ms: None,
        reports_missing_group: false,
        transaction,
        topics: vec![CommitTopic { name: TOPIC.into(), topic_id: Uuid::ZERO, partitions: vec![partition] }],
    })
}

fn id_of(round: i64) -> Str {
    format!("id-{round}").into()
}

impl Node {
    async fn commit(&self, command: groups::Command) -> Option<()> {
        let asked = self.groups.ask_at(0, command, &Terms::default()).ok()?;
        let groups::Answer::CommitOffsets(topics) = asked.answer().await else { return None };
        topics[0].partitions[0].error.is_none().then_some(())
    }

    async fn ask(&self, command: Command) -> Option<Answer> {
        Some(self.transactions.ask_at(0, command, &Terms::default()).ok()?.answer().await)
    }

    /// Commits one offset directly and one in a transaction. Returns `None` if a request fails.
    async fn round(&self, round: i64, told: &Mutex<Told>) -> Option<()> {
        self.commit(commit("alone", 0, round, None)).await?;
        told.lock().offset = round;
        let (transactional_id, producer) = (id_of(round), Producer { id: round, epoch: 0 });
        let begins = InitProducerId {
            transactional_id: transactional_id.clone(),
            timeout_ms: 60_000,
            expected: None,
            fresh_producer_id: Some(producer.id),
        };
        let begun = self.ask(Command::InitProducerId(begins)).await?;
        (begun == Answer::Producer(Ok(producer))).then_some(())?;
        let partitions = Included::from([(Str::from(CONSUMER_OFFSETS), [0].into()), (Str::from(TOPIC), [0].into())]);
        let adds =
            AddPartitions { transactional_id: transactional_id.clone(), producer, client_version: 2, partitions };
        let added = self.ask(Command::AddPartitions(adds)).await?;
        (added == Answer::Done(ErrorCode::None)).then_some(())?;
        let transaction = groups::Producer { id: producer.id, epoch: producer.epoch };
        self.commit(commit("in transactions", round as i32, round, Some(transaction))).await?;
        let ends =
            EndTransaction { transactional_id, producer, committed: true, client_version: 2, fresh_producer_id: None };
        let ended = self.ask(Command::End(ends)).await?;
        matches!(ended, Answer::Producer(Ok(_))).then_some(())?;
        told.lock().committed.insert(round);
        Some(())
    }

    /// Whether the logs are loaded and no transaction has work left.
    fn is_quiescent(&self) -> bool {
        let prepared = [TransactionState::PrepareCommit, TransactionState::PrepareAbort];
        let counts = self.transactions.count_by_state();
        let loading = self.groups.phases()[0].1 + self.transactions.phases()[0].1;
        loading == 0 && self.markers.in_work() == 0 && prepared.into_iter().all(|state| counts[state as usize] == 0)
    }
}

impl World {
    fn start(&self) -> Result<Node, String> {
        let (disk, clock) = (self.simulated.disk(), self.clock.clone());
        let opened = LogDirectory::open(&disk, Path::new(PATH), CLUSTER, 1, clock.clone());
        let directory = Arc::new(opened.map_err(|error| error.to_string())?);
        let options = LogOptions { segment_bytes: 2_500, transaction_verification: false, ..LogOptions::default() };
        let options = Arc::new(options);
        let loaded = directory.load(&|_| options.clone(), 1).map_err(|error| error.to_string())?;
        if let Some(failed) = loaded.failed.first() {
            return Err(failed.error.to_string());
        }
        let partitions = Arc::new(Partitions::default());
        let open = |topic: &str, number: u8| {
            let (name, id) = (TopicPartition::new(topic, 0), Uuid::from_bytes([number; 16]));
            let log = loaded.logs.iter().find(|log| *log.partition() == name).cloned();
            let log = log.unwrap_or_else(|| directory.create_log(name, id, options.clone()));
            let partition = replica(log, id, &clock, Durability::ReplicatedOrSynced);
            let term = lead(&partition, self.process as i32);
            partitions.enter(&Str::from(topic), id, vec![partition.clone()]);
            (partition, term)
        };
        open(TOPIC, 7);
        let topics = Arc::new(ClusterTopics::new());
        let groups = Arc::new(GroupCoordinators::new(GroupOptions::default(), topics, clock.clone(), COMMIT_TIMEOUT));
        let markers = marker_writer(&partitions, &groups, &clock);
        let transactions =
            TransactionCoordinators::new(TransactionOptions::default(), markers.clone(), clock.clone(), COMMIT_TIMEOUT);
        let transactions = Arc::new(transactions);
        let (offsets, term) = open(CONSUMER_OFFSETS, 8);
        groups.lead(offsets, term);
        let (states, term) = open(TRANSACTION_STATE, 9);
        transactions.lead(states, term);
        tasks::spawn(markers.clone().run(CancellationToken::new()));
        let keeping = transactions.clone();
        tasks::spawn(async move { keeping.keep_time().await });
        Ok(Node { _directory: directory, groups, markers, transactions })
    }

    /// Runs the simulation until the condition holds, or a disk fault prevents that.
    fn run_until(&self, is_so: impl Fn() -> bool) {
        let end = self.clock.monotonic() + RUN_TIMEOUT;
        let had_fault = self.simulated.faulted();
        while self.simulated.is_powered() && !is_so() {
            if self.executor.step() {
                continue;
            }
            let Some(due) = self.executor.next_due().filter(|&due| due < end) else {
                return assert!(self.simulated.faulted() != had_fault, "it comes to no end");
            };
            self.clock.advance(due.saturating_sub(self.clock.monotonic()));
            self.executor.ring();
        }
    }

    fn kill(&mut self) {
        self.executor.kill(self.process);
        let inside = self.executor.enter(self.process);
        self.node = None;
        drop(inside);
        self.executor.kill(self.process);
    }
}

impl Drop for World {
    /// Breaks the reference cycle between the tasks and the executor.
    fn drop(&mut self) {
        self.kill();
    }
}

impl Crashing for World {
    type Found = Found;

    fn new(seed: u64) -> World {
        let simulated = SimulatedDisk::new(seed);
        LogDirectory::format(&simulated.disk(), Path::new(PATH), CLUSTER, 1).unwrap();
        let clock = Clock::manual(1_000_000);
        let executor = Executor::new(seed, clock.clone());
        let told = Arc::default();
        let mut world = World { simulated, clock, executor, process: 0, node: None, rounds: 0, told };
        world.recover();
        world
    }

    fn disk(&self) -> &SimulatedDisk {
        &self.simulated
    }

    fn work(&mut self) {
        let node = self.node.clone().expect("it has started");
        let (told, first) = (self.told.clone(), self.rounds + 1);
        self.rounds += ROUNDS;
        let last = self.rounds;
        {
            let _process = self.executor.enter(self.process);
            tasks::spawn(async move {
                for round in first..=last {
                    if node.round(round, &told).await.is_none() {
                        return;
                    }
                }
            });
        }
        self.run_until(|| self.told.lock().committed.contains(&last));
    }

    fn recover(&mut self) {
        self.kill();
        self.process += 1;
        let inside = self.executor.enter(self.process);
        let started = self.start();
        drop(inside);
        match started {
            Ok(node) => {
                self.run_until(|| node.is_quiescent());
                self.node = Some(node);
            }
            Err(error) => assert!(!self.simulated.is_powered(), "{error}"),
        }
    }

    fn look(&mut self) -> Found {
        let node = self.node.as_ref().expect("it has started");
        assert!(node.groups.are_as_logged() && node.transactions.are_as_logged(), "a ledger is not what its log says");
        let (offsets, states) = (node.groups.all(), node.transactions.all());
        let offset = |group: &str, partition: i32| {
            offsets[0].look(|ledger, _| ledger.offset(group, TOPIC, partition).map(|committed| committed.offset))
        };
        let told = self.told.lock();
        let alone = offset("alone", 0);
        assert!((told.offset..=self.rounds).contains(&alone.unwrap_or(0)), "{alone:?} is committed, {told:?}");
        let transaction = |round: i64| {
            let state = states[0].look(|ledger, _| ledger.transaction(&id_of(round)).map(|found| found.state));
            let offset = offset("in transactions", round as i32);
            let is_committed = state == Some(TransactionState::CompleteCommit);
            assert_eq!(offset, is_committed.then_some(round), "round {round} is {state:?}");
            assert!(is_committed || !told.committed.contains(&round), "round {round} is {state:?}, {told:?}");
            (state, offset)
        };
        (alone, (1..=self.rounds).map(transaction).collect())
    }
}

#[test]
fn offsets_and_transactions_survive_a_power_cut_at_any_operation_and_another_in_the_recovery() {
    power_cuts::cut_power_everywhere::<World>(0..1, if types::test_size::is_short() { 7 } else { 3 });
}

#[test]
#[ignore = "takes minutes"]
fn offsets_and_transactions_survive_power_cuts_under_many_seeds() {
    power_cuts::cut_power_everywhere::<World>(100..110, 1);
    power_cuts::fail_everywhere::<World>(100..110);
}

#[test]
fn offsets_and_transactions_survive_the_failure_of_any_operation() {
    power_cuts::fail_everywhere::<World>(0..1);
}

#[test]
fn same_seed_gives_the_same_coordinator_run() {
    power_cuts::same_seed_does_the_same::<World>(3);
}
