//! The world: a machine with a node, a network, and clients, all on one thread and in virtual time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use groups::ConsumerGroupState;
use parking_lot::Mutex;
use runtime::{Clock, Fault, Random};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use transactions::TransactionState;
use types::Offset;

use super::clients::admin::{self, Admin};
use super::clients::reader::{self, Found};
use super::clients::{Classic, Client, Consumer, Transactor, Watcher, Worker, Writer, committer};
use super::executor::{CLIENTS, Executor};
use super::history::{History, Place, SharedHistory, violated};
use super::machine::Machine;
use super::network::Network;
use super::script::{CLASSICS, COMPACTED, CONSUMERS, Deed, KEYS, Step, TRANSACTORS, WRITERS};
use crate::tasks;

/// When the clocks begin: some day in 2026.
const BEGINNING_MS: i64 = 1_780_000_000_000;
/// Partitions of the topic that groups read.
const INPUTS: i32 = 4;
/// So many things can happen in one moment.
const MOST_AT_ONCE: u32 = 100_000;
/// The two groups, and how many partitions they read.
const GROUPS: [(&str, i32); 2] = [("consumers", INPUTS), ("classics", INPUTS)];

/// What the simulated node is set to, beside the defaults: sessions that end while somebody looks.
const SETTINGS: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "100"),
    ("group.consumer.min.session.timeout.ms", "5000"),
    ("group.consumer.session.timeout.ms", "10000"),
    ("group.consumer.min.heartbeat.interval.ms", "200"),
    ("group.consumer.heartbeat.interval.ms", "1000"),
];

/// A topic and its partitions.
fn place(topic: &str, partition: i32) -> Place {
    (topic.to_owned(), partition)
}

/// The partitions in which transactions write.
fn orders() -> Vec<Place> {
    vec![place("orders", 0), place("orders", 1), place("orders", 2)]
}

/// The partition of which records are deleted.
fn scrap() -> Place {
    place("scrap", 0)
}

/// Everything that is written.
fn places() -> Vec<Place> {
    orders().into_iter().chain([scrap(), place(COMPACTED, 0)]).collect()
}

type Work = UnboundedSender<(u64, Deed)>;

/// The clients, by what they do.
#[derive(Default)]
struct Staff {
    writers: Vec<Work>,
    transactors: Vec<Work>,
    consumers: Vec<Work>,
    classics: Vec<Work>,
    watchers: Vec<Work>,
    admins: Vec<Work>,
}

/// The world.
pub(super) struct World {
    clock: Clock,
    executor: Executor,
    network: Network,
    machine: Machine,
    history: SharedHistory,
    staff: Staff,
    random: Random,
    /// When the node starts again.
    starts_at: Option<Duration>,
}

impl Drop for World {
    /// Tasks know the executor, and the executor knows them: somebody has to end that.
    fn drop(&mut self) {
        self.machine.kill();
        self.executor.kill(CLIENTS);
    }
}

/// What is found in the end.
#[derive(Default)]
struct Rest {
    all: BTreeMap<Place, Vec<Found>>,
    committed: BTreeMap<Place, Vec<Found>>,
    /// By transactional id.
    offsets: BTreeMap<String, Offset>,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        let clock = Clock::manual(BEGINNING_MS);
        let executor = Executor::new(seed, clock.clone());
        let random = Random::seeded(seed ^ 0x3031d);
        let breaks = [0, 10, 40][(random.next_u64() % 3) as usize];
        let history = Arc::new(Mutex::new(History::new(clock.clone())));
        let network = Network::new(executor.clone(), breaks, history.clone());
        let machine = Machine::new(seed, clock.clone(), executor.clone(), network.clone(), SETTINGS);
        let (staff, starts_at) = (Staff::default(), Some(Duration::ZERO));
        let mut world = World { clock, executor, network, machine, history, staff, random, starts_at };
        world.employ();
        world
    }

    pub(super) fn history(&self) -> &SharedHistory {
        &self.history
    }

    fn client(&self, name: &str) -> Client {
        Client::new(name, &self.network, &self.history)
    }

    /// Clients begin to wait for work, and topics are made.
    fn employ(&mut self) {
        let _clients = self.executor.enter(CLIENTS);
        let mut client = self.client("founder");
        tasks::spawn(async move {
            admin::create(&mut client, "orders", 3, &[]).await;
            admin::create(&mut client, "scrap", 1, &[]).await;
            admin::create(&mut client, committer::INPUT, INPUTS, &[]).await;
            let configs = [("cleanup.policy", "compact"), ("segment.ms", "500"), ("min.cleanable.dirty.ratio", "0.01")];
            admin::create(&mut client, COMPACTED, 1, &configs).await;
            admin::find_coordinator(&mut client, 0).await;
            admin::find_coordinator(&mut client, 1).await;
        });
        for number in 0..WRITERS {
            let (place, keys) = match number {
                0 | 1 => (orders()[number].clone(), 0),
                2 => (scrap(), 0),
                _ => (place(COMPACTED, 0), KEYS),
            };
            let writer = Writer::new(self.client(&format!("writer-{number}")), place, keys);
            self.staff.writers.push(hire(writer));
        }
        for number in 0..TRANSACTORS {
            let (name, id) = (format!("transactor-{number}"), format!("id-{}", number / 2));
            let transactor = Transactor::new(self.client(&name), &id, number >= TRANSACTORS / 2, orders());
            self.staff.transactors.push(hire(transactor));
        }
        for number in 0..CONSUMERS {
            let consumer = Consumer::new(self.client(&format!("consumer-{number}")), GROUPS[0].0, number);
            self.staff.consumers.push(hire(consumer));
        }
        for number in 0..CLASSICS {
            let instance = (number + 2 >= CLASSICS).then_some("same");
            let classic = Classic::new(self.client(&format!("classic-{number}")), GROUPS[1].0, instance, INPUTS);
            self.staff.classics.push(hire(classic));
        }
        self.staff.watchers.push(hire(Watcher::new(self.client("watcher"), places(), &GROUPS)));
        self.staff.admins.push(hire(Admin { client: self.client("admin"), scrap: scrap() }));
    }

    fn note(&self, what: &str) {
        self.history.lock().note("world", what);
    }

    /// Lets everything happen that happens until then.
    fn run_until(&mut self, until: Duration) {
        let mut at_once = 0;
        loop {
            at_once += 1;
            if at_once > MOST_AT_ONCE {
                violated("G4: something goes on and on, and no time passes".to_owned());
            }
            if !self.machine.simulated.is_powered() {
                self.lose_power();
            }
            if self.executor.step() || self.machine.turn() {
                continue;
            }
            let now = self.clock.monotonic();
            if self.starts_at.is_some_and(|at| at <= now) {
                self.start();
                continue;
            }
            let next = [self.executor.next_due(), self.machine.next_due(), self.starts_at];
            match next.into_iter().flatten().min().filter(|&next| next <= until) {
                Some(next) if next <= now => self.executor.ring(),
                Some(next) => {
                    self.clock.advance(next - now);
                    at_once = 0;
                }
                None => return self.clock.advance(until.saturating_sub(now)),
            }
        }
    }

    /// The same for so long.
    pub(super) fn run_for(&mut self, ms: u64) {
        self.run_until(self.clock.monotonic() + Duration::from_millis(ms));
    }

    fn start(&mut self) {
        self.starts_at = None;
        self.history.lock().starts();
        match self.machine.start() {
            Ok(()) => self.note("the node starts"),
            Err(_) if !self.machine.simulated.is_powered() => {
                self.history.lock().sometimes("the power went during a recovery");
            }
            Err(error) => violated(format!("D1: the node does not start: {error}")),
        }
    }

    fn lose_power(&mut self) {
        self.note("the power is gone");
        self.look_back("power");
        self.machine.kill();
        self.machine.simulated.restore_power();
        self.start_soon();
    }

    /// What was going on when the node went?
    fn look_back(&self, why: &str) {
        let Some(node) = self.machine.node() else { return };
        let mut history = self.history.lock();
        let prepared = [TransactionState::PrepareCommit, TransactionState::PrepareAbort];
        let counts = node.broker().transactions.count_by_state();
        if prepared.into_iter().any(|state| counts[state as usize] > 0) {
            history.sometimes(match why {
                "power" => "the power went between a decision and its markers",
                _ => "the node went between a decision and its markers",
            });
        }
        let rebalancing = [ConsumerGroupState::Assigning, ConsumerGroupState::Reconciling];
        let census = node.broker().groups.census();
        if rebalancing.into_iter().any(|state| census.consumer_in(state) > 0) {
            history.sometimes("a rebalance met a restart");
        }
    }

    fn start_soon(&mut self) {
        let pause = Duration::from_millis(50 + self.random.next_u64() % 3_000);
        self.starts_at = Some(self.clock.monotonic() + pause);
    }

    /// Does one step.
    pub(super) fn step(&mut self, step: &Step) {
        self.run_for(step.pause_ms);
        let staff = match step.deed {
            Deed::Write { writer, .. } | Deed::GiveUp { writer } => &self.staff.writers[writer],
            Deed::Transact { transactor, .. } => &self.staff.transactors[transactor],
            Deed::Consume { consumer, .. } => &self.staff.consumers[consumer],
            Deed::Join { classic, .. } => &self.staff.classics[classic],
            Deed::Watch => &self.staff.watchers[0],
            Deed::ChangeTopics | Deed::DeleteRecords => &self.staff.admins[0],
            Deed::Compact => return self.compact(),
            Deed::Kill => {
                self.note("the node is killed");
                self.look_back("kill");
                self.machine.kill();
                return self.start_soon();
            }
            Deed::Stop => {
                self.note("the node stops");
                self.machine.close();
                return self.start_soon();
            }
            Deed::CutPower { after } => return self.machine.simulated.fail_after(after, Fault::PowerCut),
            Deed::Maintain => return self.machine.maintain(),
            Deed::SetClock { by_ms } => {
                self.note(&format!("the clock is set by {by_ms} ms"));
                return self.clock.set(self.clock.now_ms() + by_ms);
            }
        };
        // They live as long as the world.
        let _ = staff.send((step.seed, step.deed));
    }

    fn compact(&self) {
        if self.machine.compact() {
            self.history.lock().sometimes("a log was compacted");
        }
    }

    /// Nothing fails any more: everybody comes to an end, and everything must be as it was promised.
    pub(super) fn make_peace(&mut self) {
        self.note("peace");
        self.machine.simulated.clear_faults();
        self.network.make_peace();
        self.run_for(400_000);
        self.check_groups();
        let rest = self.look_at_everything();
        let mut history = self.history.lock();
        for place in places() {
            history.check_log(&place, &rest.all[&place], &rest.committed[&place]);
        }
        history.check_transactions(&rest.committed, &rest.offsets);
        history.check_rest();
        drop(history);
        let node = self.machine.node().expect("a node runs in peace");
        if !node.broker().groups.are_as_logged() || !node.broker().transactions.are_as_logged() {
            violated("X8: a coordinator does not know what its log says".to_owned());
        }
    }

    /// All members take part: each group comes to rest.
    fn check_groups(&mut self) {
        let rounds = 80;
        for (consumer, staff) in self.staff.consumers.iter().enumerate() {
            let _ = staff.send((consumer as u64, Deed::Consume { consumer, rounds, leaves: false }));
        }
        // Of those who bear the same instance id, one.
        for (classic, staff) in self.staff.classics.iter().enumerate().take(CLASSICS - 1) {
            let _ = staff.send((classic as u64, Deed::Join { classic, rounds, leaves: false }));
        }
        // Longer than anything of before may still arrive.
        self.run_for(45_000);
        GROUPS.iter().for_each(|(group, partitions)| self.history.lock().check_group(group, *partitions));
        self.run_for(120_000);
    }

    fn look_at_everything(&mut self) -> Rest {
        let found = Arc::new(Mutex::new(None));
        let (mut client, result) = (self.client("checker"), found.clone());
        let mut watcher = Watcher::new(self.client("watcher"), places(), &GROUPS);
        {
            let _clients = self.executor.enter(CLIENTS);
            tasks::spawn(async move {
                let mut rest = Rest::default();
                for place in places() {
                    rest.all.insert(place.clone(), reader::read_all(&mut client, &place, false).await);
                    rest.committed.insert(place.clone(), reader::read_all(&mut client, &place, true).await);
                }
                for id in (0..TRANSACTORS / 2).map(|number| format!("id-{number}")) {
                    let offset = committer::fetch(&mut client, &format!("copies-{id}"), "orders", 0).await;
                    rest.offsets.extend(offset.map(|offset| (id, offset)));
                }
                for (group, partitions) in GROUPS {
                    for partition in 0..partitions {
                        committer::recall(&mut client, group, partition).await;
                    }
                }
                watcher.look_at_all().await;
                *result.lock() = Some(rest);
            });
        }
        self.run_for(20_000);
        let found = found.lock().take();
        found.unwrap_or_else(|| violated("G4: the node does not answer in peace".to_owned()))
    }

    /// Everything that the disk did.
    pub(super) fn disk_trace(&self) -> Vec<String> {
        self.machine.simulated.trace()
    }
}

/// A client begins to wait for work.
fn hire(mut worker: impl Worker) -> Work {
    let (sender, mut waiting) = unbounded_channel();
    tasks::spawn(async move {
        while let Some((seed, deed)) = waiting.recv().await {
            worker.work(seed, deed).await;
        }
    });
    sender
}
