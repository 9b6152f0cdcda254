//! Disks that hang, and the check that the cluster works around a node that cannot.
//!
//! | name | what must hold |
//! |---|---|
//! | F1 | within five seconds of one node's fault, every partition with a fit majority of replicas takes writes |

use std::time::Duration;

use types::NodeId;

use super::history::violated;
use super::world::{Event, World};

/// The bound of F1.
pub(super) const STEP_ASIDE_MS: u64 = 5_000;
/// No fault of a script lasts longer.
const LONGEST_FAULT_MS: u64 = 14_000;
/// The event loops that wait for a disk in any hang.
const LOOPS: [&str; 3] = ["metadata", "metadata-fsync", "metadata-snapshot"];

/// Which threads a disk that hangs has blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Blocked {
    /// Those that wait for it by design. A node with many worker threads continues to serve.
    DiskThreads,
    /// Also the worker threads and the quorum's, as on a node with two cores.
    AllWorkers,
}

/// What makes a node unfit.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unfit {
    HungDisk(Blocked),
    FullDisk,
}

impl World {
    pub(super) fn hang_disk(&mut self, id: NodeId, blocked: Blocked, ms: u64) {
        let owner = self.machine(id).owner;
        self.executor.hang(owner, blocked == Blocked::AllWorkers);
        LOOPS.iter().for_each(|name| self.executor.stall(owner, name, Duration::from_millis(ms)));
        self.plan(ms, Event::ThawDisk(owner));
    }

    /// Lets the earlier faults end, makes one node unfit, and checks F1. The clients continue meanwhile.
    pub(super) fn check_step_aside(&mut self, id: NodeId, fault: Unfit) {
        self.run_for(LONGEST_FAULT_MS);
        let are_fit = |world: &World| world.nodes().all(|node| node.fitness.problems().is_empty());
        let is_calm = |world: &World| world.unsettled(false).is_none() && are_fit(world) && world.has_spare_voter();
        if !self.run_until(LONGEST_FAULT_MS, is_calm) {
            return;
        }
        self.history.lock().fault();
        match fault {
            Unfit::HungDisk(blocked) => self.hang_disk(id, blocked, 2 * STEP_ASIDE_MS),
            Unfit::FullDisk => self.fill_disk(id, 2 * STEP_ASIDE_MS),
        }
        self.run_until(STEP_ASIDE_MS, |world| world.waits_for(id, fault).is_none());
        if let Some(partition) = self.waits_for(id, fault).filter(|_| self.has_spare_voter()) {
            violated(format!("F1: {partition} takes no writes although only node {id} is unfit: {fault:?}"));
        }
        self.history.lock().sometimes("an unfit node stepped aside");
    }

    fn has_spare_voter(&self) -> bool {
        self.nodes().all(|node| node.kraft.status().report().voters >= 3)
    }

    /// A partition with at least two other replicas that cannot commit a write because of this node.
    fn waits_for(&self, unfit: NodeId, fault: Unfit) -> Option<String> {
        let images = self.nodes().filter(|node| node.id != unfit).map(|node| node.cluster.announced());
        let (_, image) = images.max_by_key(|(offset, _)| *offset)?;
        for topic in image.topics() {
            for (&number, partition) in topic.partitions.iter() {
                let node = self.nodes().find(|node| node.id == partition.leader && node.id != unfit);
                let leader = node.and_then(|node| node.broker().partitions.topic_by_id(topic.id)?.partition(number));
                // A follower with a full disk leaves the ISR at the first record that it cannot write.
                let holds_up = matches!(fault, Unfit::HungDisk(_)) && partition.isr.contains(&unfit);
                let takes_writes = leader.is_some_and(|it| it.term_to_append(None, true).is_ok()) && !holds_up;
                if !takes_writes && partition.replicas.len() >= 3 && !partition.is_reassigning() {
                    return Some(format!("{}-{number} ({partition:?})", topic.name));
                }
            }
        }
        None
    }
}

#[test]
fn closed_listener_of_a_running_controller_is_reported_until_it_opens() {
    use super::transport::CLOSED_CONTROLLER;
    const NAME: &str = "controller-unreachable";
    let is_raised = |world: &World| (1..=3).any(|id| world.conditions(id).iter().any(|name| name == NAME));
    let shape = super::shape::Shape { controllers: vec![1, 2, 3], ..super::scenarios::shape(2) };
    let mut world = World::new(&shape);
    world.outages.is_directed = true;
    world.settle();
    let leader = world.machine(1).node().unwrap().kraft.status().report().leader_id.unwrap();
    let follower = leader % 3 + 1;

    CLOSED_CONTROLLER.set(Some(follower));
    assert!(world.run_until(90_000, is_raised));
    let listing = world.machine(leader).node().unwrap().conditions.list();
    let condition = listing.conditions.iter().find(|condition| condition.name == NAME).unwrap();
    assert!(condition.problem.contains(&format!("controller {follower} at node-{follower}:")), "{}", condition.problem);

    CLOSED_CONTROLLER.set(None);
    assert!(world.run_until(15_000, |world| !is_raised(world)));
}
