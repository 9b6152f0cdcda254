//! Compares what `cluster health` and `cluster safe-to-stop` report with what real clients experience.
//!
//! The faults of the other runs end before most timeouts do. Here a run has one or two faults that last, and the nodes
//! keep their default timeouts. Clients write, read and commit offsets, while an operator keeps checking health.
//!
//! | name | what must hold |
//! |---|---|
//! | H1 | if requests have failed for longer than a failover, health has an error that does not say "clients not affected" |
//! | H2 | once the faults have ended, all requests succeed again and the cluster is healthy |
//! | H3 | after the stop of a node that is safe to stop, no requests fail for longer than a failover |

mod observers;

use std::collections::BTreeSet;
use std::time::Duration;

use runtime::Random;
use simulation::Clients;
use tokio::task::spawn_local;
use types::NodeId;
use types::test_size::is_short;
use vltava_client::{ConfigChange, ConfigResource, Execution, NewTopic, TopicPartition};
use wire::fitness::Cause;

use self::observers::{Observers, TOPIC, Verdict};
use super::history::violated;
use super::network::BROKER_PORT;
use super::script::{Cut, Deed};
use super::seeds_for_minutes;
use super::shape::Shape;
use super::unfit::Blocked;
use super::world::World;

/// The longest failover: a broker's session of 9 s, 2 s for a new active controller, and a client's retry.
const FAILOVER: Duration = Duration::from_secs(12);
/// A client notices within this time that the cluster works again.
const CLIENT_RETRY: Duration = Duration::from_secs(4);
/// A node reports a hung disk within this time.
const HANG_DETECTION: Duration = Duration::from_secs(4);
/// How long the faults last after the last step.
const HOLD_MS: u64 = 30_000;
/// The longest time between two steps.
const PAUSE_MS: u64 = 15_000;
const RECOVERY: Duration = Duration::from_mins(2);
const DEFAULT_TIMEOUTS: [(&str, &str); 3] =
    [("replica.lag.time.max.ms", "30000"), ("broker.session.timeout.ms", "9000"), ("replica.fetch.wait.max.ms", "500")];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A fault of the other runs. The argument is its duration in milliseconds.
    Fault(fn(u64) -> Deed),
    /// The clients and the operator cannot reach a broker that the other nodes reach.
    CutOffClients,
    /// The operator requires all three replicas for a write, and a broker dies.
    RaiseMinIsr,
    /// The operator moves a partition.
    Reassign,
    /// The operator stops each node that is safe to stop, one at a time.
    StopWhatIsSafe,
}

/// The seed's remainder chooses the first step, so that consecutive seeds have them all.
const STEPS: [Step; 17] = [
    Step::RaiseMinIsr,
    Step::StopWhatIsSafe,
    Step::CutOffClients,
    Step::Fault(|_| Deed::Kill),
    Step::Fault(|ms| Deed::Partition { kind: Cut::OneLink, ms }),
    Step::Fault(|ms| Deed::Partition { kind: Cut::Isolate, ms }),
    Step::Fault(|ms| Deed::Partition { kind: Cut::Incoming, ms }),
    Step::Fault(|ms| Deed::Partition { kind: Cut::Outgoing, ms }),
    Step::Fault(|ms| Deed::FillDisk { ms }),
    Step::Fault(|ms| Deed::HangDisk { blocked: Blocked::DiskThreads, ms }),
    Step::Fault(|ms| Deed::HangDisk { blocked: Blocked::AllWorkers, ms }),
    Step::Fault(|ms| Deed::StallPublisher { ms }),
    Step::Fault(|ms| Deed::Pause { ms }),
    Step::Fault(|ms| Deed::SilenceConnections { ms }),
    Step::Fault(|_| Deed::HalfOpen),
    Step::Fault(|_| Deed::Stop),
    Step::Reassign,
];

/// The seed that has only [`Step::StopWhatIsSafe`].
const SAFE_STOPS_SEED: u64 = 1;

struct Run {
    world: World,
    clients: Clients,
    observers: Observers,
    random: Random,
    /// The times at which nodes were stopped as safe while all requests succeeded.
    safe_stops: Vec<(Duration, NodeId)>,
    has_stalled_publisher: bool,
    /// When the last disk began to hang.
    hang_began: Option<Duration>,
}

impl Run {
    fn now(&self) -> Duration {
        self.world.clock.monotonic()
    }

    fn any_of<T: Copy>(&self, items: &[T]) -> T {
        items[(self.random.next_u64() % items.len() as u64) as usize]
    }

    /// Lets the clients and the nodes take turns for this time.
    async fn pass(&mut self, ms: u64) {
        let until = self.now() + Duration::from_millis(ms);
        while self.now() < until {
            let turn = self.clients.take_turn().await;
            self.world.run_for(turn.as_millis() as u64);
        }
    }

    /// Runs a command of the operator. Its requests have timeouts.
    async fn finish<T: 'static>(&mut self, command: impl Future<Output = T> + 'static) -> T {
        let task = spawn_local(command);
        while !task.is_finished() {
            self.pass(20).await;
        }
        task.await.unwrap()
    }

    async fn start_clients(&mut self) {
        let partitions = self.world.shape.brokers.len() as i32;
        let admin = self.observers.admin();
        let topic = NewTopic::new(TOPIC, partitions, 3);
        let created = self.finish(async move { admin.create_topics([topic], Execution::Apply).await }).await;
        created[TOPIC].as_ref().unwrap();

        let kinds = self.observers.start(partitions);
        while self.observers.successes.borrow().len() < kinds {
            assert!(self.now() < RECOVERY, "the clients do not start");
            self.pass(500).await;
        }
    }

    /// A fault lasts for `ms`. A command of the operator may fail because of an earlier fault.
    async fn step(&mut self, step: Step, ms: u64) {
        let broker = self.any_of(&self.world.shape.brokers);
        let admin = self.observers.admin();
        match step {
            Step::Fault(deed) => {
                self.has_stalled_publisher |= matches!(deed(ms), Deed::StallPublisher { .. });
                if matches!(deed(ms), Deed::HangDisk { .. }) {
                    self.hang_began = Some(self.now());
                }
                self.world.inject(self.random.next_u64(), deed(ms));
            }
            Step::CutOffClients => {
                self.world.note(format!("the clients lose broker {broker}"));
                for host in self.clients.hosts().into_values() {
                    self.world.network.cut(host, broker, Duration::from_millis(ms));
                    self.world.network.cut(broker, host, Duration::from_millis(ms));
                }
            }
            Step::RaiseMinIsr => {
                let change = [(ConfigResource::topic(TOPIC), vec![ConfigChange::set("min.insync.replicas", "3")])];
                let changed = self.finish(async move { admin.alter_configs(change, Execution::Apply).await }).await;
                self.world.note(format!("min.insync.replicas=3: {:?}; broker {broker} dies", changed.values()));
                self.world.kill(broker);
            }
            Step::Reassign => {
                let brokers = self.world.shape.brokers.iter().copied().cycle();
                let replicas: Vec<NodeId> = brokers.skip_while(|id| *id != broker).take(3).collect();
                self.world.note(format!("partition 0 moves to {replicas:?}"));
                let target = [(TopicPartition::new(TOPIC, 0), Some(replicas))];
                self.finish(async move { admin.alter_partition_reassignments(target).await }).await;
            }
            Step::StopWhatIsSafe => self.stop_what_is_safe().await,
        }
    }

    /// Whether a fault has begun that no check can see yet, and that therefore counts as one after the stop. A stalled
    /// publisher has no effect until the metadata changes, and a hung disk first looks like a slow one.
    fn has_hidden_fault(&self) -> bool {
        let mut problems = self.world.nodes().flat_map(|node| node.fitness.problems());
        self.has_stalled_publisher && !problems.any(|problem| problem.cause == Cause::StaleMetadata)
            || self.hang_began.is_some_and(|began| self.now() < began + HANG_DETECTION)
    }

    async fn stop_what_is_safe(&mut self) {
        let mut nodes: Vec<NodeId> = self.world.shape.nodes().collect();
        nodes.sort_by_cached_key(|_| self.random.next_u64());
        for id in nodes.into_iter().take(3) {
            let has_hidden_fault = self.has_hidden_fault();
            let is_safe = self.finish(self.observers.clone().passes_safe_to_stop(id)).await;
            if !is_safe || self.world.machine(id).node().is_none() {
                continue;
            }

            self.world.note(format!("node {id} is safe to stop"));
            let now = self.now();
            if !has_hidden_fault && self.observers.failing(now.saturating_sub(2 * observers::PAUSE), now).is_empty() {
                self.safe_stops.push((now, id));
            }
            self.world.machine(id).terminate();
            // A service manager kills a node that does not stop in time.
            while self.world.machine(id).node().is_some() && self.now() < now + FAILOVER {
                self.pass(100).await;
            }
            self.world.kill(id);
            // A broker's stop changes the metadata, so the later checks must see a stalled publisher.
            if self.world.shape.brokers.contains(&id) && std::mem::take(&mut self.has_stalled_publisher) {
                self.pass(FAILOVER.as_millis() as u64).await;
            }
        }
    }

    /// Ends the faults, and checks H2.
    async fn recover(&mut self) -> Option<String> {
        self.world.end_faults();
        let began = self.now();
        loop {
            for id in self.world.shape.nodes() {
                if self.world.machine(id).node().is_none() {
                    self.world.start(id);
                }
            }
            self.pass(1_000).await;

            let failing = self.observers.failing(began.max(self.now().saturating_sub(CLIENT_RETRY)), self.now());
            let verdict = self.observers.verdicts.borrow().last().cloned();
            if failing.is_empty() && verdict.as_ref().is_some_and(|last| last.began > began && last.is_healthy) {
                return None;
            }
            if self.now() > began + RECOVERY {
                return Some(format!("H2: without faults, {failing:?} fail, and health reports {verdict:?}"));
            }
        }
    }

    /// Checks H1, and counts what health has reported during outages.
    fn compare_verdicts(&self, reported: &mut BTreeSet<&'static str>) -> Option<String> {
        for verdict in self.observers.verdicts.borrow().iter() {
            let Some(from) = verdict.began.checked_sub(FAILOVER) else { continue };
            let failing = self.observers.failing(from, verdict.ended + CLIENT_RETRY);
            if failing.is_empty() {
                continue;
            }
            if !verdict.warns_of_outage {
                let Verdict { began, text, .. } = verdict;
                return Some(format!("H1: {failing:?} have failed since {from:?}; health at {began:?} has [{text}]"));
            }
            reported.extend(&verdict.affecting);
        }
        None
    }

    /// Checks H3 for the stops that no fault has followed.
    fn compare_safe_stops(&self) -> Option<String> {
        self.safe_stops.iter().find_map(|(time, id)| {
            // The node itself may serve until it is killed.
            let failing = self.observers.failing(*time + FAILOVER, *time + 2 * FAILOVER + CLIENT_RETRY);
            (!failing.is_empty()).then(|| format!("H3: {failing:?} fail after node {id} was safe to stop at {time:?}"))
        })
    }
}

/// Plays a seed.
fn play(seed: u64, reported: &mut BTreeSet<&'static str>) -> Option<String> {
    play_steps(Shape::cluster(seed), reported, async |run| {
        // The first seeds have each step alone.
        let second = (seed >= STEPS.len() as u64).then(|| run.any_of(&STEPS));
        let pause_ms = run.random.next_u64() % PAUSE_MS * u64::from(second.is_some());
        run.step(STEPS[(seed % STEPS.len() as u64) as usize], pause_ms + HOLD_MS).await;
        if let Some(second) = second {
            run.pass(pause_ms).await;
            run.safe_stops.clear();
            run.step(second, HOLD_MS).await;
        }
        assert!(seed != SAFE_STOPS_SEED || !run.safe_stops.is_empty(), "no node of a healthy cluster is safe to stop");
    })
}

/// Returns the violated checks with the events of the run, and adds the checks that reported an outage.
fn play_steps(
    shape: Shape,
    reported: &mut BTreeSet<&'static str>,
    steps: impl AsyncFnOnce(&mut Run),
) -> Option<String> {
    let (seed, mut shape) = (shape.seed, Shape { breaks: 0, ..shape });
    shape.settings.extend(DEFAULT_TIMEOUTS);
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build_local(Default::default()).unwrap();
    let mut world = World::new(&shape);
    world.settle();
    world.outages.is_directed = true;

    let (clients, _entered) = Clients::enter(seed, &world.network, &world.executor, &world.clock);
    let servers: Vec<String> = shape.brokers.iter().map(|id| format!("node-{id}:{BROKER_PORT}")).collect();
    let observers = Observers::new(servers.join(","), world.clock.clone());
    let random = Random::seeded(seed ^ 0x4ea1);
    let mut run = Run {
        world,
        clients,
        observers,
        random,
        safe_stops: Vec::new(),
        has_stalled_publisher: false,
        hang_began: None,
    };

    // The nodes poll tokio's channels inside this future, which must not make them yield to tokio's scheduler.
    let unrecovered = runtime.block_on(tokio::task::unconstrained(async {
        run.start_clients().await;
        steps(&mut run).await;
        run.pass(HOLD_MS).await;
        let unrecovered = run.recover().await;
        run.pass(CLIENT_RETRY.as_millis() as u64).await;
        unrecovered
    }));

    // This ends the clients.
    drop(runtime);

    let violation = run.compare_verdicts(reported).or_else(|| run.compare_safe_stops()).or(unrecovered)?;
    let history = run.world.history.lock();
    // The first leaders, of epoch 0, explain nothing.
    let events: Vec<&str> = history
        .trace()
        .iter()
        .map(String::as_str)
        .filter(|line| line.contains("world:") && !line.ends_with(" 0"))
        .collect();
    Some(format!("seed {seed}: {violation}\n{shape:?}\n{}", events.join("\n")))
}

/// Returns the checks that have reported an outage.
fn run_all(seeds: impl Iterator<Item = u64>) -> BTreeSet<&'static str> {
    let mut reported = BTreeSet::new();
    let mut failed = Vec::new();
    for seed in seeds {
        eprintln!("verdicts of seed {seed}");
        if let Some(violation) = play(seed, &mut reported) {
            eprintln!("{violation}");
            failed.push(seed);
        }
    }
    if !failed.is_empty() {
        violated(format!("health and the clients disagree in the seeds {failed:?}"));
    }
    reported
}

#[test]
fn health_agrees_with_the_clients() {
    // In the seeds 5 and 9, a leader does not learn that it was replaced: it is cut off, or its disk hangs.
    let reported = if is_short() { run_all([0, 1, 2, 5, 9].into_iter()) } else { run_all(0..STEPS.len() as u64) };
    // Without outages, the runs would compare nothing.
    assert!(reported.contains("under-min-isr") && reported.contains("broker-unreachable"), "{reported:?}");
}

/// The active controller's disk fills, so it cannot store who succeeds it. Its broker is fenced, and does not learn that.
#[test]
fn health_reports_a_replaced_leader_with_a_full_disk() {
    run_all([4128624843109].into_iter());
}

/// The replaced leader is the active controller, so its lease holds. For a moment, it doubts that others have taken over.
#[test]
fn replaced_leader_rejects_writes_until_it_has_applied_its_replacement() {
    run_all([2502246468234].into_iter());
}

/// The consumer would otherwise stay, because its fetches get no error.
#[test]
fn replaced_leader_with_stale_metadata_disconnects_its_consumer() {
    run_all([3803595465047].into_iter());
}

/// The controller fences the broker, and unfences it for a heartbeat that it still sends. A new controller then gives
/// it a whole session, while its consumers get no records.
#[test]
fn health_reports_a_replaced_leader_that_hears_nothing_and_is_not_fenced() {
    let shape =
        Shape { controllers: vec![1, 2, 3], brokers: vec![4, 5, 6], has_drifting_clocks: false, ..Shape::cluster(2) };
    let violation = play_steps(shape, &mut BTreeSet::new(), async |run| {
        let active = run.world.active_controller().unwrap();
        let is_unfenced = |world: &World| world.machine(active).node().unwrap().cluster.image().is_active(5);
        run.world.partition(5, Cut::Incoming, 2 * HOLD_MS);
        for expected in [false, true] {
            while is_unfenced(&run.world) != expected {
                assert!(run.now() < RECOVERY, "the broker is not fenced and unfenced");
                run.pass(10).await;
            }
        }
        run.pass(5_000).await;
        run.world.hang_disk(active, Blocked::AllWorkers, HOLD_MS);
    });
    assert_eq!(violation, None);
}

#[test]
#[ignore = "takes minutes"]
fn health_agrees_with_the_clients_for_a_long_time() {
    println!("outages were reported as {:?}", run_all(seeds_for_minutes()));
}
