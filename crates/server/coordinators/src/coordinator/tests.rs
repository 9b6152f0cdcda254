//! Coordinators over partitions in memory, without a node around them.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use batch::ProduceRules;
use config::Settings;
use groups::{DeletedTopic, GroupOptions};
use replica_manager::cluster::MetadataCache;
use replica_manager::partition::{Durability, Partition, PartitionContext, Partitions, SyncTurns, Term, TopicRules};
use replica_manager::peers::{BrokerClient, Peers, Tcp};
use replication::LeaderView;
use runtime::{Clock, Disk, SimulatedDisk};
use storage::{Log, LogDirectory, LogOptions};
use tokio::time::{Duration, sleep};
use tokio_util::sync::CancellationToken;
use transactions::{
    AddPartitions, Answer, Command, EndTransaction, Ending, InitProducerId, MarkerOrder, Partitions as Included,
    Producer, TransactionOptions, TransactionState,
};
use types::{CONSUMER_OFFSETS, ErrorCode, Str, TRANSACTION_STATE, TopicPartition, Uuid};

use super::crash_tests::commit;
use super::host::MAX_HELD_BACK;
use super::{ClusterTopics, GroupCoordinators, MarkerWriter, Terms, TransactionCoordinators};

/// Longer than any backoff between two attempts.
const PAUSES: Duration = Duration::from_secs(5);
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

struct World {
    directory: LogDirectory,
    partitions: Arc<Partitions>,
    groups: Arc<GroupCoordinators>,
    transactions: TransactionCoordinators,
    markers: Arc<MarkerWriter>,
}

impl World {
    fn on(disk: &Disk) -> World {
        let (path, clock) = (Path::new("/d"), Clock::manual(0));
        LogDirectory::format(disk, path, "c", 1).unwrap();
        let directory = LogDirectory::open(disk, path, "c", 1, clock.clone()).unwrap();
        let partitions = Arc::new(Partitions::default());
        let topics = Arc::new(ClusterTopics::new());
        let groups = GroupCoordinators::new(GroupOptions::default(), topics, clock.clone(), COMMIT_TIMEOUT);
        let groups = Arc::new(groups);
        let markers = marker_writer(&partitions, &groups, &clock);
        let options = TransactionOptions::default();
        let transactions = TransactionCoordinators::new(options, markers.clone(), clock, COMMIT_TIMEOUT);
        tokio::spawn(markers.clone().run(CancellationToken::new()));
        World { directory, partitions, groups, transactions, markers }
    }

    /// The first partition of a topic, without a leader yet.
    fn partition(&self, topic: &str) -> Arc<Partition> {
        let id = Uuid::from_random(runtime::random_bytes());
        let log = self.directory.create_log(TopicPartition::new(topic, 0), id, Arc::default());
        let partition = replica(log, id, &Clock::manual(0), Durability::Kafka);
        self.partitions.enter(&Str::from(topic), id, vec![partition.clone()]);
        partition
    }

    async fn ask(&self, command: Command) -> Answer {
        self.transactions.ask_at(0, command, &Terms::default()).expect("there is a coordinator").answer().await
    }

    /// Initializes a producer with a new transactional id.
    async fn begin(&self, id: &Str, producer_id: i64) -> Answer {
        let asked = InitProducerId {
            transactional_id: id.clone(),
            timeout_ms: 60_000,
            expected: None,
            fresh_producer_id: Some(producer_id),
        };
        self.ask(Command::InitProducerId(asked)).await
    }

    async fn state(&self, id: &Str) -> TransactionState {
        match self.ask(Command::Describe(id.clone())).await {
            Answer::Described(Ok(transaction)) => transaction.state,
            other => panic!("{other:?}"),
        }
    }
}

/// The only replica of a partition.
pub(crate) fn replica(log: Arc<Log>, topic_id: Uuid, clock: &Clock, durability: Durability) -> Arc<Partition> {
    let rules = TopicRules { produce: ProduceRules::default(), min_in_sync: 1, deletes: true, schemas: None };
    let (isr_changes, _) = tokio::sync::mpsc::unbounded_channel();
    let context = PartitionContext {
        clock: clock.clone(),
        durability,
        sync_turns: SyncTurns::new(1),
        isr_changes,
        activity: Arc::default(),
        lease: Arc::default(),
        store: Arc::default(),
    };
    Partition::new(topic_id, log, 0, Arc::new(rules), Arc::new(context))
}

/// A marker writer that knows no other broker, and so opens no connection.
pub(super) fn marker_writer(
    partitions: &Arc<Partitions>,
    groups: &Arc<GroupCoordinators>,
    clock: &Clock,
) -> Arc<MarkerWriter> {
    static SETTINGS: LazyLock<Arc<Settings>> =
        LazyLock::new(|| Arc::new(Settings::from_properties(&Settings::zero_configuration_properties()).unwrap().0));
    let cluster = MetadataCache::new(Vec::new());
    let brokers = || {
        BrokerClient::new(
            Peers::new(1, Arc::new(Tcp::new(SETTINGS.clone())), runtime::Random::seeded(1)),
            cluster.clone(),
            &SETTINGS,
        )
    };
    Arc::new(MarkerWriter::new(partitions.clone(), groups.clone(), clock.clone(), 1, cluster.clone(), brokers))
}

fn view(epoch: i32) -> LeaderView {
    LeaderView {
        node: 1,
        epoch,
        replicas: vec![1],
        uncounted_replicas: 0,
        in_sync: vec![1],
        partition_epoch: epoch,
        is_recovering: false,
    }
}

/// Starts a term.
pub(super) fn lead(partition: &Arc<Partition>, epoch: i32) -> Term {
    partition.become_leader(view(epoch)).expect("the replica was a follower")
}

/// Commits a transaction whose partition has no leader. Returns the coordinator's partition, that one, and the id.
async fn commit_without_markers(world: &World) -> (Arc<Partition>, Arc<Partition>, Str) {
    let (state, written) = (world.partition(TRANSACTION_STATE), world.partition("t"));
    world.transactions.lead(state.clone(), lead(&state, 1));
    let (id, producer) = (Str::from("id"), Producer { id: 7, epoch: 0 });
    assert_eq!(world.begin(&id, producer.id).await, Answer::Producer(Ok(producer)));
    let partitions = Included::from([(Str::from("t"), [0].into())]);
    let added = AddPartitions { transactional_id: id.clone(), producer, client_version: 2, partitions };
    assert_eq!(world.ask(Command::AddPartitions(added)).await, Answer::Done(ErrorCode::None));
    let ended = EndTransaction {
        transactional_id: id.clone(),
        producer,
        committed: true,
        client_version: 2,
        fresh_producer_id: None,
    };
    assert!(matches!(world.ask(Command::End(ended)).await, Answer::Producer(Ok(_))));
    sleep(PAUSES).await;
    assert_eq!((world.state(&id).await, world.markers.unplaced()), (TransactionState::PrepareCommit, 1));
    (state, written, id)
}

#[tokio::test(start_paused = true)]
async fn markers_that_wait_for_a_leader_raise_a_condition_until_it_is_there() {
    let world = World::on(&Disk::memory());
    let (_state, written, id) = commit_without_markers(&world).await;
    assert_eq!(world.markers.conditions(), []);
    world.transactions.clock.advance(Duration::from_secs(6));
    let [condition] = &world.markers.conditions()[..] else { panic!("{:?}", world.markers.conditions()) };
    assert_eq!((condition.kind.name, condition.subject.topic.as_deref()), ("transaction-markers-failing", Some("t")));
    lead(&written, 1);
    sleep(PAUSES).await;
    assert_eq!((world.state(&id).await, world.markers.conditions()), (TransactionState::CompleteCommit, Vec::new()));
}

#[test]
fn late_commit_names_the_follower_and_offers_no_lower_minimum_isr() {
    use super::host::{late_replication, remedy_for};
    assert_eq!(late_replication(&[3]), "writes are not replicated in time to broker 3");
    assert!(!remedy_for(ErrorCode::RequestTimedOut).contains("min.insync.replicas"));
    assert!(remedy_for(ErrorCode::NotEnoughReplicas).contains("min.insync.replicas=1"));
}

#[test]
fn lower_minimum_isr_is_offered_only_for_markers_that_lack_replicas() {
    let described = |code| super::markers::failure(&(Str::from("t"), 0), code, 2, Some(3)).describe("", Some(2), 0);
    let offers_it = |code| described(code).remedy.contains("min.insync.replicas=1");
    assert!([ErrorCode::NotEnoughReplicas, ErrorCode::NotEnoughReplicasAfterAppend].into_iter().all(offers_it));
    assert!(![ErrorCode::NetworkException, ErrorCode::NotLeaderOrFollower].into_iter().any(offers_it));

    let unreachable = described(ErrorCode::NetworkException);
    assert_eq!(unreachable.cause, "the coordinator on broker 2 gets no response from the leader, broker 3");
    assert_eq!(unreachable.subject.node, Some(3));
}

#[tokio::test(start_paused = true)]
async fn markers_are_written_if_the_new_epoch_starts_below_the_minimum_isr() {
    let world = World::on(&Disk::memory());
    let (state, written, id) = commit_without_markers(&world).await;
    state.set_rules(Arc::new(TopicRules {
        produce: ProduceRules::default(),
        min_in_sync: 2,
        deletes: true,
        schemas: None,
    }));
    state.become_leader(LeaderView { replicas: vec![1, 2], ..view(2) });
    sleep(PAUSES).await;
    state.become_leader(LeaderView { partition_epoch: 3, ..view(2) });
    lead(&written, 1);
    sleep(PAUSES).await;
    assert_eq!((world.state(&id).await, written.log_end()), (TransactionState::CompleteCommit, 1));
}

/// The publisher changes the role of the partition first, and unloads the coordinator a moment later.
#[tokio::test(start_paused = true)]
async fn deposed_coordinator_writes_no_marker_in_the_epoch_of_its_successor() {
    let world = World::on(&Disk::memory());
    let (state, written, transactional_id) = commit_without_markers(&world).await;
    state.become_follower(2, 2);
    let host = &world.transactions.all()[0];
    let order = MarkerOrder {
        transactional_id,
        producer: Producer { id: 7, epoch: 1 },
        committed: true,
        partitions: Included::from([(Str::from("t"), [0].into())]),
        transaction_version: 2,
        ending: Ending::Resumed,
    };
    world.markers.accept(host, order);
    sleep(PAUSES).await;
    lead(&written, 1);
    sleep(PAUSES).await;
    assert_eq!(written.log_end(), 0, "X5: a deposed coordinator wrote a marker");
    assert_eq!(host.epoch(), None);
}

#[tokio::test(start_paused = true)]
async fn markers_are_written_if_the_coordinator_keeps_leading_in_a_new_epoch() {
    let world = World::on(&Disk::memory());
    let (state, written, id) = commit_without_markers(&world).await;
    state.become_leader(view(2));
    sleep(PAUSES).await;
    lead(&written, 1);
    sleep(PAUSES).await;
    assert_eq!((world.state(&id).await, world.markers.in_work()), (TransactionState::CompleteCommit, 0));
}

#[tokio::test(start_paused = true)]
async fn coordinator_resumes_after_a_full_disk_without_reading_its_log_again() {
    let simulated = SimulatedDisk::new(1);
    let world = World::on(&simulated.disk());
    let partition = world.partition(TRANSACTION_STATE);
    world.transactions.lead(partition.clone(), lead(&partition, 1));
    let (before, after) = (Str::from("before"), Str::from("after"));
    assert_eq!(world.begin(&before, 7).await, Answer::Producer(Ok(Producer { id: 7, epoch: 0 })));
    simulated.set_full(true);
    for _ in 0..3 {
        assert!(matches!(world.begin(&after, 8).await, Answer::Producer(Err(_))), "there is no room for it");
        sleep(PAUSES).await;
    }
    simulated.set_full(false);
    assert_eq!(world.begin(&after, 8).await, Answer::Producer(Ok(Producer { id: 8, epoch: 0 })));
    assert_eq!(world.state(&before).await, TransactionState::Empty);
    assert_eq!(world.transactions.counted().loads.count(), 1);
}

/// `log.flush.interval.messages` also applies to internal topics, in every mode.
#[tokio::test(start_paused = true)]
async fn commit_waits_for_the_fsync_that_the_offsets_topic_requires() {
    for flush_messages in [i64::MAX, 1] {
        let world = World::on(&Disk::memory());
        let partition = world.partition(CONSUMER_OFFSETS);
        partition.log().update_options(Arc::new(LogOptions { flush_messages, ..LogOptions::default() }));
        world.groups.lead(partition.clone(), lead(&partition, 1));
        for offset in 1..4 {
            let asked = world.groups.ask_at(0, commit("g", 0, offset, None), &Terms::default());
            asked.expect("there is a coordinator").answer().await;
            let (synced, end) = (partition.log().synced_offset(), partition.log_end());
            assert_eq!(synced, if flush_messages == 1 { end } else { 0 }, "{flush_messages}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn offsets_of_a_deleted_topic_are_removed_after_a_full_disk() {
    let simulated = SimulatedDisk::new(1);
    let world = World::on(&simulated.disk());
    let partition = world.partition(CONSUMER_OFFSETS);
    world.groups.lead(partition.clone(), lead(&partition, 1));
    let asked = world.groups.ask_at(0, commit("g", 0, 7, None), &Terms::default());
    asked.expect("there is a coordinator").answer().await;
    let committed =
        || world.groups.all()[0].look(|ledger, _| Some(ledger.offset("g", "t", 0).map(|committed| committed.offset)));
    assert_eq!(committed(), Some(Some(7)));
    simulated.set_full(true);
    world.groups.topics_deleted(&[DeletedTopic { name: Str::from("t"), topic_id: Uuid::from_bytes([7; 16]) }]);
    sleep(PAUSES).await;
    simulated.set_full(false);
    sleep(3 * PAUSES).await;
    assert_eq!(committed(), Some(None));
}

/// Adds a follower to the ISR that never fetches.
fn stall_follower(partition: &Arc<Partition>) {
    partition.become_leader(LeaderView { replicas: vec![1, 2], in_sync: vec![1, 2], partition_epoch: 2, ..view(1) });
}

#[tokio::test(start_paused = true)]
async fn stalled_follower_delays_only_responses_that_depend_on_uncommitted_records() {
    let world = World::on(&Disk::memory());
    let partition = world.partition(CONSUMER_OFFSETS);
    world.groups.lead(partition.clone(), lead(&partition, 1));
    let is_prompt = async |command| {
        let asked = world.groups.ask_at(0, command, &Terms::default()).unwrap();
        tokio::time::timeout(COMMIT_TIMEOUT / 10, asked.answer()).await.is_ok()
    };
    let fetch = |group: &str| {
        let group = groups::FetchGroup { group_id: group.into(), member_id: None, member_epoch: -1, topics: None };
        groups::Command::FetchOffsets(groups::FetchOffsets { groups: vec![group], require_stable: false })
    };
    let heartbeat = groups::Heartbeat {
        group_id: "busy".into(),
        generation: 1,
        member_id: "m".into(),
        instance_id: None,
        is_own_client: false,
    };
    assert!(is_prompt(commit("busy", 0, 1, None)).await && is_prompt(commit("idle", 0, 1, None)).await);
    stall_follower(&partition);
    assert!(!is_prompt(commit("busy", 0, 2, None)).await);
    assert!(!is_prompt(fetch("busy")).await, "an uncommitted offset was returned");
    assert!(is_prompt(fetch("idle")).await);
    assert!(is_prompt(groups::Command::Heartbeat(heartbeat)).await);

    // The held responses have a limit and a deadline.
    let taken = (0..).take_while(|_| world.groups.ask_at(0, fetch("busy"), &Terms::default()).is_ok());
    assert_eq!(taken.take(MAX_HELD_BACK).count(), MAX_HELD_BACK - 2);
    sleep(COMMIT_TIMEOUT).await;
    assert!(is_prompt(fetch("idle")).await);
}

#[test]
fn lookup_behind_a_commit_that_waits_for_the_disk_blocks_no_other_task() {
    let workers = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let _entered = workers.enter();
    let simulated = SimulatedDisk::new(1);
    let world = World::on(&simulated.disk());
    let partition = world.partition(CONSUMER_OFFSETS);
    world.groups.lead(partition.clone(), lead(&partition, 1));
    let commit_offset = |groups: &GroupCoordinators, offset: i64| {
        groups.ask_at(0, commit("g", 0, offset, None), &Terms::default()).is_ok()
    };
    assert!(commit_offset(&world.groups, 1));

    world.directory.expect_slow_writes();
    simulated.block_writes_to(".log");
    let groups = world.groups.clone();
    let committing = workers.spawn(async move { commit_offset(&groups, 2) });
    while simulated.blocked_threads() == 0 {
        assert!(!committing.is_finished(), "the disk held nothing");
        std::thread::yield_now();
    }

    // The new task cannot run before the lookup has handed off the only worker.
    let (done, finished) = std::sync::mpsc::channel();
    let groups = world.groups.clone();
    let looking = workers.spawn(async move {
        tokio::spawn(async move { done.send(()) });
        groups.look_at("g", 1, |_, _| Some(()))
    });
    let has_run = finished.recv_timeout(Duration::from_secs(60)).is_ok();
    simulated.unblock_writes();

    assert!(has_run);
    assert!(workers.block_on(committing).unwrap());
    assert_eq!(workers.block_on(looking).unwrap(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn transactions_are_described_below_the_minimum_isr() {
    let world = World::on(&Disk::memory());
    let (state, id) = (world.partition(TRANSACTION_STATE), Str::from("id"));
    world.transactions.lead(state.clone(), lead(&state, 1));
    world.begin(&id, 7).await;
    state.set_rules(Arc::new(TopicRules {
        produce: ProduceRules::default(),
        min_in_sync: 2,
        deletes: true,
        schemas: None,
    }));
    state.become_leader(LeaderView { replicas: vec![1, 2], ..view(2) });
    assert_eq!(world.state(&id).await, TransactionState::Empty);
}

/// Before version 2 of transactions the next one has the same epoch.
#[tokio::test(start_paused = true)]
async fn a_late_order_for_markers_does_not_end_the_next_transaction() {
    let world = World::on(&Disk::memory());
    let (state, written) = (world.partition(TRANSACTION_STATE), world.partition("t"));
    lead(&written, 1);
    world.transactions.lead(state.clone(), lead(&state, 1));
    let (transactional_id, producer) = (Str::from("id"), Producer { id: 7, epoch: 0 });
    world.begin(&transactional_id, producer.id).await;
    let partitions = Included::from([(Str::from("t"), [0].into())]);
    let late = MarkerOrder {
        transactional_id: transactional_id.clone(),
        producer,
        committed: true,
        partitions: partitions.clone(),
        transaction_version: 0,
        ending: Ending::Resumed,
    };
    world
        .ask(Command::AddPartitions(AddPartitions { transactional_id, producer, client_version: 0, partitions }))
        .await;
    world.markers.accept(&world.transactions.all()[0], late);
    sleep(PAUSES).await;
    assert_eq!((written.log_end(), world.markers.in_work()), (0, 0));
}

fn allow_batches_of(partition: &Arc<Partition>, max_message_bytes: usize) {
    let produce = ProduceRules { max_message_bytes, ..ProduceRules::default() };
    partition.set_rules(Arc::new(TopicRules { produce, min_in_sync: 1, deletes: true, schemas: None }));
}

#[tokio::test(start_paused = true)]
async fn group_follows_the_limit_of_its_topic_after_compression_and_loads_again() {
    for codec in batch::Codec::ALL {
        let world = World::on(&Disk::memory());
        let offsets = world.partition(CONSUMER_OFFSETS);
        world.groups.set_options(GroupOptions { codec, ..GroupOptions::default() });
        world.groups.lead(offsets.clone(), lead(&offsets, 1));
        let group = "g".repeat(4_000);
        let commit_within = async |max_bytes| {
            allow_batches_of(&offsets, max_bytes);
            let asked = world.groups.ask_at(0, commit(&group, 0, 1, None), &Terms::default()).unwrap();
            let groups::Answer::CommitOffsets(topics) = asked.answer().await else { panic!("another response") };
            topics[0].partitions[0].error
        };

        assert_eq!(commit_within(70).await, ErrorCode::InvalidCommitOffsetSize, "{codec}");
        let noted = world.groups.counted().rejections.take().remove(0);
        assert_eq!((noted.limit, &noted.subject), (&state_machine::limits::GROUP_RECORDS, &group));

        assert_eq!(commit_within(1_000).await.is_none(), codec != batch::Codec::None, "{codec}");
        assert_eq!(commit_within(noted.needed).await, ErrorCode::None, "{codec}");
        let written = offsets.read_own(0, 1).unwrap().unwrap().read().unwrap();
        assert_eq!(batch::BatchView::parse(&written).unwrap().codec(), Ok(codec));
        assert!(world.groups.are_as_logged());
    }
}

#[tokio::test(start_paused = true)]
async fn transaction_follows_the_limit_of_its_topic() {
    let world = World::on(&Disk::memory());
    let (state, id) = (world.partition(TRANSACTION_STATE), Str::from("id"));
    world.transactions.lead(state.clone(), lead(&state, 1));
    world.begin(&id, 7).await;
    let add_within = async |max_bytes| {
        allow_batches_of(&state, max_bytes);
        let partitions = Included::from([(Str::from("t"), (0..1_000).collect())]);
        let producer = Producer { id: 7, epoch: 0 };
        let add = AddPartitions { transactional_id: id.clone(), producer, client_version: 2, partitions };
        world.ask(Command::AddPartitions(add)).await
    };

    assert_eq!(add_within(2_000).await, Answer::Done(ErrorCode::PolicyViolation));
    let noted = world.transactions.counted().rejections.take().remove(0);
    assert_eq!(noted.limit, &state_machine::limits::TRANSACTION_RECORDS);
    assert_eq!(add_within(noted.needed).await, Answer::Done(ErrorCode::None));
}
