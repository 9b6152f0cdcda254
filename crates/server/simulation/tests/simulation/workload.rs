//! The clients of a run: their topics, the assignment of steps to clients, and the checks once the faults have ended.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tasks::executor::CLIENTS;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use types::Offset;

use super::clients::admin::{self, Admin};
use super::clients::reader::{self, Found};
use super::clients::sharer::{self, Sharer};
use super::clients::{Classic, Consumer, Transactor, Watcher, Worker, Writer, committer};
use super::history::{NamedPartition, violated};
use super::script::{CLASSICS, COMPACTED, CONSUMERS, Deed, KEYS, Step, TRANSACTORS, WRITERS};
use super::world::World;

/// Partitions of the topic that groups read.
const INPUTS: i32 = 4;
/// The two groups, and how many partitions they read.
const GROUPS: [(&str, i32); 2] = [("consumers", INPUTS), ("classics", INPUTS)];
/// Once the faults have ended, clients finish their steps and open transactions time out within this time.
const FINISH_MS: u64 = 900_000;

/// A topic and its partitions.
fn place(topic: &str, partition: i32) -> NamedPartition {
    (topic.to_owned(), partition)
}

/// The partitions in which transactions write.
fn orders() -> Vec<NamedPartition> {
    vec![place("orders", 0), place("orders", 1), place("orders", 2)]
}

/// The partition whose records are deleted.
fn scrap() -> NamedPartition {
    place("scrap", 0)
}

/// All partitions that clients write to.
fn places() -> Vec<NamedPartition> {
    orders().into_iter().chain([scrap(), place(COMPACTED, 0)]).collect()
}

type Work = UnboundedSender<(u64, Deed)>;

/// The clients, by role.
#[derive(Default)]
pub(super) struct Staff {
    writers: Vec<Work>,
    transactors: Vec<Work>,
    consumers: Vec<Work>,
    /// Each consumer's step is also one of a share group's member.
    sharers: Vec<Work>,
    classics: Vec<Work>,
    watchers: Vec<Work>,
    admins: Vec<Work>,
    /// Steps that clients were given and have not finished.
    unfinished: Arc<AtomicUsize>,
}

impl Staff {
    /// Starts a client's task, which waits for steps.
    fn hire(&self, mut worker: impl Worker) -> Work {
        let ((sender, mut waiting), unfinished) = (unbounded_channel(), self.unfinished.clone());
        tasks::spawn(async move {
            while let Some((seed, deed)) = waiting.recv().await {
                worker.work(seed, deed).await;
                unfinished.fetch_sub(1, Ordering::Relaxed);
            }
        });
        sender
    }

    /// Gives a step to its client. Returns false if it is not for a client.
    fn assign(&self, seed: u64, deed: Deed) -> bool {
        let client = match deed {
            Deed::Write { writer, .. } | Deed::GiveUp { writer } => &self.writers[writer],
            Deed::Transact { transactor, .. } => &self.transactors[transactor],
            Deed::Consume { consumer, .. } => {
                self.send(&self.sharers[consumer], seed, deed);
                &self.consumers[consumer]
            }
            Deed::Join { classic, .. } => &self.classics[classic],
            Deed::Watch => &self.watchers[0],
            Deed::ChangeTopics
            | Deed::DeleteRecords
            | Deed::Reassign
            | Deed::ElectLeaders
            | Deed::Throttle
            | Deed::ChangeVoters => &self.admins[0],
            _ => return false,
        };
        self.send(client, seed, deed)
    }

    fn send(&self, client: &Work, seed: u64, deed: Deed) -> bool {
        self.unfinished.fetch_add(1, Ordering::Relaxed);
        client.send((seed, deed)).is_ok()
    }

    fn is_idle(&self) -> bool {
        self.unfinished.load(Ordering::Relaxed) == 0
    }
}

/// The final state that the checks read.
#[derive(Default)]
struct Rest {
    all: BTreeMap<NamedPartition, Vec<Found>>,
    committed: BTreeMap<NamedPartition, Vec<Found>>,
    /// By transactional id.
    offsets: BTreeMap<String, Offset>,
}

impl World {
    /// Starts the nodes and creates the topics. Clients begin to wait for work.
    pub(super) fn employ(&mut self) {
        self.settle();
        let (mut client, backoff_ms) = (self.client("founder"), self.shape.seed % 2 * 200);
        self.complete(async move {
            admin::create(&mut client, "orders", 3, &[]).await;
            admin::create(&mut client, "scrap", 1, &[]).await;
            admin::create(&mut client, committer::INPUT, INPUTS, &[]).await;
            let configs = [("cleanup.policy", "compact"), ("segment.ms", "500"), ("min.cleanable.dirty.ratio", "0.01")];
            admin::create(&mut client, COMPACTED, 1, &configs).await;
            admin::find_coordinator(&mut client, 0).await;
            admin::find_coordinator(&mut client, 1).await;
            sharer::create_group(&mut client, &["orders", "scrap", COMPACTED], backoff_ms).await;
        });
        self.settle();
        let _clients = self.executor.enter(CLIENTS);
        for number in 0..WRITERS {
            let (place, keys) = match number {
                0 | 1 => (orders()[number].clone(), 0),
                2 => (scrap(), 0),
                _ => (place(COMPACTED, 0), KEYS),
            };
            let writer = Writer::new(self.client(&format!("writer-{number}")), place, keys);
            self.staff.writers.push(self.staff.hire(writer));
        }
        for number in 0..TRANSACTORS {
            let (name, id) = (format!("transactor-{number}"), format!("id-{}", number / 2));
            let transactor = Transactor::new(self.client(&name), &id, number >= TRANSACTORS / 2, orders());
            self.staff.transactors.push(self.staff.hire(transactor));
        }
        for number in 0..CONSUMERS {
            let consumer = Consumer::new(self.client(&format!("consumer-{number}")), GROUPS[0].0, number);
            self.staff.consumers.push(self.staff.hire(consumer));
            self.staff.sharers.push(self.staff.hire(self.sharer(&format!("sharer-{number}"))));
        }
        for number in 0..CLASSICS {
            let instance = (number + 2 >= CLASSICS).then_some("same");
            let classic = Classic::new(self.client(&format!("classic-{number}")), GROUPS[1].0, instance, INPUTS);
            self.staff.classics.push(self.staff.hire(classic));
        }
        self.staff.watchers.push(self.staff.hire(Watcher::new(self.client("watcher"), places(), &GROUPS)));
        self.staff.admins.push(self.staff.hire(Admin {
            client: self.client("admin"),
            scrap: scrap(),
            changes_voters: !self.shape.has_auto_join,
        }));
    }

    fn sharer(&self, name: &str) -> Sharer {
        let image = self.nodes().next().expect("the cluster has settled").cluster.image();
        let with_id = |place: NamedPartition| Some((place.clone(), image.topic_id(&place.0)?));
        Sharer::new(self.client(name), places().into_iter().map(|it| with_id(it).expect("a topic")).collect())
    }

    /// Does one step.
    pub(super) fn step(&mut self, step: &Step) {
        self.run_for(step.pause_ms);
        if step.deed.is_fault() {
            self.history.lock().fault();
        }
        if !self.staff.assign(step.seed, step.deed) {
            self.inject(step.seed, step.deed);
        }
    }

    /// Ends the faults, waits until all clients have finished, and checks every guarantee.
    pub(super) fn make_peace(&mut self) {
        self.end_faults();
        if self.shape.has_auto_join {
            self.wait_for("R15: a controller does not rejoin the quorum", FINISH_MS, World::are_all_voters);
        }
        self.settle();
        self.wait_for("G4: clients do not finish their work", FINISH_MS, |world| world.staff.is_idle());
        self.check_groups();
        self.wait_for("X6: a transaction stays open", FINISH_MS, |world| !world.has_open_transactions());
        self.settle();
        let rest = self.look_at_everything();
        let mut history = self.history.lock();
        for place in places() {
            history.check_log(&place, &rest.all[&place], &rest.committed[&place]);
        }
        history.check_transactions(&rest.committed, &rest.offsets);
        history.check_rest();
        drop(history);
        let mut sharer = self.sharer("drainer");
        self.complete(async move { sharer.drain(&rest.committed).await });
        self.settle();
        for node in self.nodes() {
            if node.broker.as_ref().is_some_and(|it| {
                !it.groups.are_as_logged()
                    || !it.transactions.are_as_logged()
                    || !it.persister.coordinators.are_as_logged()
            }) {
                violated(format!("X8: a coordinator of broker {} does not know what its log says", node.id));
            }
        }
    }

    fn has_open_transactions(&self) -> bool {
        let mut partitions = self.nodes().flat_map(|node| node.all_partitions());
        partitions.any(|it| it.is_leader() && it.log().last_stable_offset() < it.log_end())
    }

    /// Runs all members, and checks that each group becomes stable.
    fn check_groups(&mut self) {
        let rounds = 70;
        for consumer in 0..CONSUMERS {
            self.staff.assign(consumer as u64, Deed::Consume { consumer, rounds, leaves: false });
        }
        // Only one of the members that share an instance id.
        for classic in 0..CLASSICS - 1 {
            self.staff.assign(classic as u64, Deed::Join { classic, rounds, leaves: false });
        }
        // Longer than any earlier request can be delayed.
        self.run_for(45_000);
        GROUPS.iter().for_each(|(group, partitions)| self.history.lock().check_group(group, *partitions));
        self.wait_for("G4: group members do not finish their work", FINISH_MS, |world| world.staff.is_idle());
    }

    fn look_at_everything(&mut self) -> Rest {
        let mut client = self.client("checker");
        let mut watcher = Watcher::new(self.client("watcher"), places(), &GROUPS);
        self.complete(async move {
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
            rest
        })
    }
}
