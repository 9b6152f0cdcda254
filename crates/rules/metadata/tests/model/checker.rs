//! The properties, and the search for a state that violates one.

use std::collections::HashSet;
use std::fmt::Write;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use metadata::controller::Completeness;
use stateright::{Checker, HasDiscoveries, Model, Property};
use types::NodeId;

use super::controller::{Graph, Request};
use super::world::{Step, World};
use super::{Bounds, Budget};

/// A fair run that has not come to rest after this many steps is taken for a livelock.
const MAX_FAIR_STEPS: usize = 200;

/// Visits every state within the bounds. Panics with the shortest run that violates a property.
pub fn check(bounds: Bounds) {
    let builder = || Replication::new(bounds).checker().finish_when(HasDiscoveries::AnyFailures);
    // Depth-first search needs less memory, and breadth-first search finds a shorter run.
    let search = builder().spawn_dfs().join();
    if search.discoveries().is_empty() {
        // A step that changes nothing vanishes, so a controller that rejected every move would pass.
        assert!(search.model().has_spent_budget.load(Ordering::Relaxed), "no run has all events of {bounds:?}");
        return println!("{} states", search.unique_state_count());
    }

    let violations = builder().spawn_bfs().join().discoveries();
    let runs = violations.into_iter().map(|(property, path)| (path.into_vec(), property));
    let (run, property) = runs.min_by_key(|(run, property)| (run.len(), *property)).expect("the states are the same");
    let mut text = String::new();
    for (World { controller, brokers, committed, .. }, step) in run {
        let step = step.map_or(String::new(), |step| format!("{step:?}"));
        writeln!(text, "    {controller:?}\n    {brokers:?}, committed {committed:?}\n{step}").expect("it is text");
    }
    panic!("violated: {property}\n{text}");
}

struct Replication {
    bounds: Bounds,
    graph: Graph,
    first: World,
    /// The fingerprints of the states whose fair runs are known to end well.
    recovering: Mutex<HashSet<u64>>,
    has_spent_budget: AtomicBool,
}

impl Model for Replication {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![self.first.clone()]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        world.normal_steps(steps);
        world.other_steps(&self.bounds, steps);
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let next = world.after(&self.graph, step)?;
        self.has_spent_budget.fetch_or(next.budget == Budget::default(), Ordering::Relaxed);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Replication>> {
        vec![
            Property::always("the leader has every committed record", |_, world: &World| {
                let partition = &world.controller.partition;
                !partition.has_leader() || is_complete(world, partition.leader)
            }),
            Property::always("the ISR and the ELR have every committed record", |_, world: &World| {
                let partition = &world.controller.partition;
                partition.isr.iter().chain(&partition.eligible_leader_replicas).all(|id| is_complete(world, *id))
            }),
            Property::always("the high watermark does not go back", |_, world: &World| {
                has_monotonic_high_watermark(world)
            }),
            // stateright's `eventually` is wrong on cycles, so progress is an invariant too.
            Property::always("the partition recovers", Replication::recovers),
        ]
    }
}

/// A broker that has lost records is exempt until it registers, because the controller cannot know before.
fn is_complete(world: &World, id: NodeId) -> bool {
    let broker = world.broker(id);
    broker.log.starts_with(&world.committed) || !broker.is_running() && broker.inherited == Completeness::Doubtful
}

/// A new leader may start with a lower high watermark, but must not report it (KIP-207).
fn has_monotonic_high_watermark(world: &World) -> bool {
    let epoch = world.controller.partition.leader_epoch;
    let leaders = world.brokers.iter().filter_map(|broker| Some(&broker.leading()?.leader));
    let mut reporting = leaders.filter(|leader| leader.epoch() == epoch && leader.knows_high_watermark());
    !world.has_revoked_commit && reporting.all(|leader| leader.high_watermark() >= world.committed.end())
}

impl Replication {
    fn new(bounds: Bounds) -> Replication {
        let (graph, controller) = Graph::new(&bounds);
        let first = World::new(controller, bounds.budget);
        Replication { bounds, graph, first, recovering: Mutex::default(), has_spent_budget: AtomicBool::new(false) }
    }

    /// Starts all brokers, and lets them run without faults until nothing changes.
    fn recovers(&self, world: &World) -> bool {
        let mut recovering = self.recovering.lock().expect("no check has panicked");
        let mut visited = Vec::new();
        let mut world = world.clone();
        // The run uses none of it, so states that differ only in it share their result.
        world.budget = Default::default();
        let mut steps = Vec::new();
        while visited.len() < MAX_FAIR_STEPS {
            let mut hasher = DefaultHasher::new();
            world.hash(&mut hasher);
            let fingerprint = hasher.finish();
            if recovering.contains(&fingerprint) {
                break;
            }
            visited.push(fingerprint);

            world.normal_steps(&mut steps);
            match steps.drain(..).find_map(|step| world.after(&self.graph, step)) {
                Some(next) => world = next,
                None if is_replicated(&world) || self.waits_for_operator(&world) => break,
                None => return false,
            }
        }

        let is_at_rest = visited.len() < MAX_FAIR_STEPS;
        if is_at_rest {
            recovering.extend(visited);
        }
        is_at_rest
    }

    /// Is this a case of "When the election waits for you" in `docs/reference/node-failures.md`, and does the unclean
    /// election that it offers find a leader?
    fn waits_for_operator(&self, world: &World) -> bool {
        let controller = &world.controller;
        let partition = &controller.partition;
        let has_new_disk = |id: &NodeId| !controller.has_directory(*id);

        let holders = [&partition.eligible_leader_replicas, &partition.ineligible_holders, &partition.last_known_elr];
        let lacks_holders = holders.into_iter().flatten().all(has_new_disk);

        let new_disks = partition.replicas.iter().filter(|id| has_new_disk(id)).count();
        let minimum = partition.outage_min_in_sync.map_or(controller.min_in_sync, usize::from);
        let copies = minimum.min(partition.replicas.len() - partition.adding_replicas.len());
        let lacks_newest_copies = new_disks >= copies && partition.last_known_elr.iter().any(has_new_disk);

        let logs = || partition.replicas.iter().map(|id| world.broker(*id).log);
        let has_diverged = logs().any(|log| logs().any(|other| log.diverges_from(&other)));

        let (forced, _) = self.graph.decide(controller, &Request::ElectUncleanly);
        let has_remedy = forced.partition.has_leader() || new_disks == partition.replicas.len();
        !partition.has_leader() && (lacks_holders || lacks_newest_copies || has_diverged) && has_remedy
    }
}

/// No move is left, and every replica is in the ISR and knows that the leader's whole log is committed.
fn is_replicated(world: &World) -> bool {
    let partition = &world.controller.partition;
    let is_in_sync = |id: &NodeId| {
        let log = world.broker(partition.leader).log;
        let replica = world.broker(*id);
        partition.isr.contains(id) && replica.log == log && replica.high_watermark == log.end()
    };
    partition.has_leader() && !partition.is_reassigning() && partition.replicas.iter().all(is_in_sync)
}
