//! Runs the stream threads of several instances on one thread, in virtual time, under a seed.
//!
//! ```text
//! real:       group member ─▶ worker ─▶ tasks, restoration, commits ─▶ operators and stores
//! simulated:  clients (admin, consumer, producer) ─▶ process: delays, pauses, crashes ─▶ cluster, coordinator
//!             state directory: survives, loses its last writes, or is lost
//! ```
//!
//! Faults occur while the input arrives. Then all instances run, the group must process everything, and the committed
//! results must equal those of the test driver. `VLTAVA_SEED` repeats one seed. Classic groups, global tables and fjall
//! are not simulated; `tests/streams/cluster` covers them with real brokers.

mod admin;
mod cluster;
mod consumer;
mod coordinator;
mod failover;
mod process;
mod producer;
mod workload;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(super) use admin::{Admin, CoordinatorLink};
use cluster::Cluster;
pub(super) use consumer::{Consumer, ConsumerRecords};
use coordinator::Coordinator;
use parking_lot::Mutex;
use process::{Dice, Directory, Journal, Lane, Process, World};
pub(super) use producer::Producer;
use runtime::Clock;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Instant, sleep};
use vltava_client::watch;
use vltava_client::{CommittedOffset, OffsetReset, TopicPartition};
use workload::{INPUT, OUTPUTS, PARTITIONS, Results};

use super::instance::{Instance, Signal};
use super::storage::Storage;
use super::worker::Worker;
use super::{Guarantee, Metrics, State, StreamsConfig, TaskState, rollback, topics};
use crate::task::Origin;
use crate::topology::Plan;

const TICK: Duration = Duration::from_millis(20);
/// One input record arrives in each of these ticks.
const TICKS_WITH_FAULTS: usize = 400;
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(1);
/// The number of threads on each machine.
const MACHINES: [usize; 3] = [1, 2, 1];

/// What must happen in some seed of a series. Otherwise the series tests less than it seems to. The short series
/// checks the first four.
const SOMETIMES: &[&str] = &[
    "a member continued after a restart",
    "a new owner waited for a pending transaction",
    "a repartition topic was purged",
    "a task was revoked",
    "a process crashed before a write to a store",
    "a process crashed in the middle of a store's commit",
    "a producer was fenced",
    "a request took effect after its timeout",
    "a standby was promoted",
    "a state directory lost its last writes",
    "a state directory was lost",
    "a transaction timed out",
    "a zombie tried to commit",
    "the outcome of a commit was unknown",
];

/// A state directory, and the instance that runs on it.
struct Machine {
    threads: usize,
    process_id: String,
    journal: Journal,
    running: Option<Running>,
}

struct Running {
    process: Arc<Process>,
    instance: Arc<Instance>,
    stop: watch::Sender<Signal>,
    threads: Vec<JoinHandle<()>>,
}

struct Simulation {
    world: Arc<World>,
    dice: Dice,
    clock: Clock,
    plan: Arc<Plan>,
    config: StreamsConfig,
    machines: Vec<Machine>,
    starts: usize,
    /// Set in the runs with failovers.
    origin: Option<Origin>,
    compaction_lags: BTreeMap<String, Option<i64>>,
    /// The first error that stopped a thread of a live process.
    failure: Arc<Mutex<Option<String>>>,
}

impl Simulation {
    fn new(plan: Arc<Plan>, guarantee: Guarantee, dice: Dice) -> Simulation {
        let mut config = StreamsConfig::new("simulated:9092").commit_interval(dice.millis(150));
        config.guarantee = guarantee;
        config.purge_interval = dice.millis(500);
        config.cache_bytes = [0, 4000, 1 << 20][dice.below(3)];
        config.uncommitted_bytes = 1000 << dice.below(10);

        let described = topics::describe(&plan, &config);
        let planned = streams_plan::plan(&described, &|name| (name == INPUT).then_some(PARTITIONS)).unwrap();
        let mut topics = planned.partitions;
        topics.extend(OUTPUTS.into_iter().chain([INPUT]).map(|name| (name.to_owned(), PARTITIONS)));
        let coordinator = Coordinator::new(planned.tasks, dice.below(2), dice.clone());
        let mut cluster = Cluster::new(&topics, coordinator, dice.clone());
        // The input has committed offsets here, and the setting must not apply to repartition topics.
        if dice.below(2) == 0 {
            config.consumer.offset_reset = OffsetReset::Latest;
            cluster
                .offsets
                .extend((0..PARTITIONS).map(|number| (TopicPartition::new(INPUT, number), CommittedOffset::new(0))));
        }

        let [down_until, lossy_until] = [Instant::now(); 2].map(Mutex::new);
        let world = Arc::new(World { cluster: Mutex::new(cluster), dice: dice.clone(), down_until, lossy_until });
        let machine = |threads| Machine { threads, process_id: String::new(), journal: Arc::default(), running: None };
        let machines = MACHINES.map(machine).into();
        let clock = Clock::manual(0);
        let (origin, compaction_lags, failure) = Default::default();
        Simulation { world, dice, clock, plan, config, machines, starts: 0, origin, compaction_lags, failure }
    }

    /// Starts an instance on a machine that has none.
    fn start(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let dice = &self.dice;
        if machine.running.is_some() {
            return;
        }

        self.starts += 1;
        let name = format!("process-{}", self.starts);
        let written = machine.journal.lock().len();
        match dice.below(4) {
            _ if machine.process_id.is_empty() => machine.process_id.clone_from(&name),
            0 => {
                dice.note("a state directory was lost");
                machine.process_id = name.clone();
                machine.journal = Journal::default();
            }
            1 => {
                dice.note("a state directory lost its last writes");
                machine.journal.lock().truncate(written.saturating_sub(dice.below(40)));
            }
            _ => {}
        }

        let mut config = self.config.clone().threads(machine.threads);
        config.consumer.client.client_id = name;
        config.producer.client = config.consumer.client.clone();
        let process = Process::start(&self.world, &config.consumer.client);
        let directory = Directory { journal: machine.journal.clone(), process: process.clone() };
        let storage = Arc::new(Storage::new(Some(Arc::new(directory))));
        let stop = watch::Sender::new(Signal::Run);

        let instance =
            Instance::new("app".into(), machine.process_id.clone(), self.plan.clone(), config, self.clock.clone());
        if let Some(origin) = &self.origin {
            instance.origin.get_or_init(|| origin.clone());
        }
        instance.compaction_lags.lock().clone_from(&self.compaction_lags);
        let has_moved = self.origin.as_ref().is_some_and(|origin| origin.moves > 0);
        // This is the report of the global tables.
        instance.report(machine.threads, State::Running, &mut Metrics::default());

        let threads = (0..machine.threads).map(|thread| {
            let worker = Worker::run(instance.clone(), storage.clone(), thread, stop.subscribe());
            let instance = instance.clone();
            let worker = async move {
                if has_moved {
                    match rollback::run(&instance).await? {
                        rollback::Outcome::Done => {}
                        outcome => return Err(super::error::Fault::rejected(&format!("{outcome:?}"))),
                    }
                }
                worker.await
            };
            let process = process.clone();
            let failure = self.failure.clone();
            let stop = stop.subscribe();
            tokio::task::spawn_local(async move {
                // The last commit of a closing instance may fail.
                if let Err(fault) = worker.await
                    && !process.is_dead()
                    && *stop.borrow() == Signal::Run
                {
                    failure.lock().get_or_insert(fault.into_error().to_string());
                }
            })
        });
        machine.running = Some(Running { threads: threads.collect(), process, instance, stop });
    }

    /// Lets time pass, and removes the instances that have crashed or closed.
    async fn tick(&mut self) {
        sleep(TICK).await;
        self.clock.advance(TICK);
        if !self.world.is_down() {
            self.world.cluster.lock().tick();
        }
        assert_eq!(*self.failure.lock(), None, "an instance has stopped");
        for machine in &mut self.machines {
            let Some(Running { process, stop, threads, .. }) = &mut machine.running else { continue };
            let is_expected = process.is_dead() || *stop.borrow() == Signal::Close;
            assert!(is_expected || !threads.iter().any(JoinHandle::is_finished), "a thread has panicked");
            if process.is_dead() || threads.iter().all(JoinHandle::is_finished) {
                process.crash_after(0);
                threads.iter().for_each(JoinHandle::abort);
                machine.running = None;
            }
        }
    }

    fn inject_fault(&mut self) {
        let dice = &self.dice;
        let index = self.dice.below(MACHINES.len());
        let Some(Running { process, stop, .. }) = &self.machines[index].running else { return self.start(index) };
        // Without transactions, nothing keeps a zombie's older counts out of a changelog.
        match dice.below(if self.config.is_exactly_once() { 9 } else { 4 }) {
            0..=2 => process.crash_after(dice.below(60)),
            3 => stop.send_modify(|signal| *signal = Signal::Close),
            4 => {
                let pause = dice.millis(3000);
                [Lane::Group, Lane::Data].into_iter().for_each(|lane| process.block(lane, pause));
            }
            5 => process.block(Lane::Group, dice.millis(2500)),
            6 => process.block(Lane::Data, dice.millis(2500)),
            7 => *self.world.down_until.lock() = Instant::now() + dice.millis(800),
            _ => *self.world.lossy_until.lock() = Instant::now() + dice.millis(1000),
        }
    }

    /// Whether all input is processed and committed, and every instance has all its tasks open.
    fn is_done(&self) -> bool {
        let cluster = self.world.cluster.lock();
        let is_input =
            |partition: &&TopicPartition| *partition.topic == *INPUT || partition.topic.ends_with("-repartition");
        let is_running = |running: &Running| running.instance.status.borrow().state == State::Running;
        self.machines.iter().all(|machine| machine.running.as_ref().is_some_and(is_running))
            && self.running_tasks() == cluster.coordinator.task_count()
            && cluster.logs.keys().filter(is_input).all(|partition| cluster.is_consumed(partition))
    }

    fn running_tasks(&self) -> usize {
        let instances = self.machines.iter().flat_map(|machine| &machine.running);
        instances
            .flat_map(|instance| instance.instance.metrics().tasks)
            .filter(|task| task.state == TaskState::Running)
            .count()
    }

    /// The counts of the words, as queries of all instances return them.
    fn stored_words(&self) -> BTreeMap<String, i64> {
        let instances = self.machines.iter().flat_map(|machine| &machine.running);
        instances
            .flat_map(|instance| {
                instance.instance.stores.key_value::<String, i64>("words").unwrap().all().unwrap_or_default()
            })
            .collect()
    }

    /// Starts all instances and waits until they have been done for longer than any fault lasts.
    async fn recover(&mut self) {
        let started = Instant::now();
        let mut done_since = None;
        while done_since.is_none_or(|since: Instant| since.elapsed() < cluster::TRANSACTION_TIMEOUT * 2) {
            let metrics =
                self.machines.iter().flat_map(|machine| &machine.running).map(|running| running.instance.metrics());
            assert!(started.elapsed() < RECOVERY_TIMEOUT, "the group does not recover: {:?}", Vec::from_iter(metrics));
            (0..MACHINES.len()).for_each(|index| self.start(index));
            self.tick().await;
            done_since = self.is_done().then(|| done_since.unwrap_or_else(Instant::now));
        }
    }
}

/// Runs and checks one seed. Returns what has happened, and all committed results.
async fn simulate(seed: u64, guarantee: Guarantee) -> (BTreeMap<&'static str, u64>, [Results; 3]) {
    let dice = Dice::new(seed);
    let topology = workload::topology();
    let input = workload::input(&dice, TICKS_WITH_FAULTS);
    let expected = workload::expected(&topology, &input);
    let mut simulation = Simulation::new(topology.plan().unwrap(), guarantee, dice.clone());
    for index in 0..=dice.below(MACHINES.len()) {
        simulation.start(index);
    }
    let ticks_per_fault = 6 + dice.below(24);
    for record in input {
        simulation.world.cluster.lock().append(&[record], None).unwrap();
        if dice.below(ticks_per_fault) == 0 {
            simulation.inject_fault();
        } else if dice.below(20) == 0 {
            simulation.start(dice.below(MACHINES.len()));
        }
        simulation.tick().await;
    }

    simulation.recover().await;
    let cluster = simulation.world.cluster.lock();
    if guarantee == Guarantee::ExactlyOnce {
        workload::check_exactly_once(&cluster, &expected);
        let counts =
            expected[0].iter().filter_map(|(key, all)| Some((key.strip_prefix("word ")?.to_owned(), all.len() as i64)));
        assert_eq!(simulation.stored_words(), BTreeMap::from_iter(counts), "the stores");
    } else {
        workload::check_at_least_once(&cluster, &expected);
    }
    (dice.seen.lock().clone(), OUTPUTS.map(|topic| workload::results(&cluster, topic)))
}

fn run(seed: u64, guarantee: Guarantee) -> (BTreeMap<&'static str, u64>, [Results; 3]) {
    println!("seed {seed}");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, simulate(seed, guarantee))
}

#[allow(clippy::disallowed_methods, reason = "the environment selects a seed")]
fn run_all(seeds: Range<u64>, guarantee: Guarantee, sometimes: &[&str]) {
    if let Ok(seed) = std::env::var("VLTAVA_SEED") {
        return println!("{:#?}", run(seed.parse().unwrap(), guarantee).0);
    }
    let mut seen = BTreeMap::<_, u64>::new();
    for (event, count) in seeds.flat_map(|seed| run(seed, guarantee).0) {
        *seen.entry(event).or_default() += count;
    }
    println!("{seen:#?}");
    let never: Vec<_> = sometimes.iter().filter(|event| !seen.contains_key(*event)).collect();
    assert!(never.is_empty(), "this has never happened: {never:?}");
}

#[test]
fn exactly_once_results_equal_those_of_an_undisturbed_run() {
    run_all(0..4, Guarantee::ExactlyOnce, &SOMETIMES[..4]);
}

#[test]
fn at_least_once_counts_miss_no_record_after_crashes() {
    run_all(0..1, Guarantee::AtLeastOnce, &[]);
}

#[test]
fn a_seed_repeats_its_run() {
    assert_eq!(run(3, Guarantee::ExactlyOnce), run(3, Guarantee::ExactlyOnce));
}

#[test]
#[ignore = "repeats the simulation with more seeds"]
fn guarantees_hold_under_more_seeds() {
    run_all(4..80, Guarantee::ExactlyOnce, SOMETIMES);
    run_all(1..10, Guarantee::AtLeastOnce, &[]);
}
