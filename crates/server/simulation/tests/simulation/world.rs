//! The world: machines, a network and clients, all on one thread and in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use metadata_files::format::Format;
use parking_lot::Mutex;
use runtime::{Clock, Random};
use simulation::BEGINNING_MS;
use tasks::executor::{CLIENTS, Executor, Owner};
use types::NodeId;

use super::clients::Client;
use super::damage::Backup;
use super::faults::Outages;
use super::history::{History, SharedHistory, violated};
use super::invariants::{Invariants, unsettled};
use super::machine::{Machine, node_of_owner};
use super::network::Network;
use super::shape::Shape;
use super::trace;
use super::workload::Staff;

/// The maximum number of events at one virtual instant.
const MAX_EVENTS_AT_ONCE: u32 = 100_000;
/// Without faults, the cluster recovers and a client's task completes within this time.
const RECOVERY_MS: u64 = 120_000;

/// Something that happens to a machine at a set time.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Start(NodeId),
    Resume(Owner),
    /// The power goes now, if the planned disk operation has not come.
    CutPower(NodeId),
    FreeDisk(NodeId),
    ThawDisk(Owner),
}

/// The world.
pub(super) struct World {
    pub(super) shape: Shape,
    pub(super) executor: Executor,
    pub(super) network: Network,
    /// The object store of the nodes that have `vltava.store.url`.
    pub(super) bucket: bucket_client::Simulated,
    pub(super) history: SharedHistory,
    pub(super) staff: Staff,
    pub(super) random: Random,
    pub(super) outages: Outages,
    /// The clock of the executor and the clients. It shows the true time, and each machine has a clock of its own.
    pub(super) clock: Clock,
    pub(super) machines: Vec<Machine>,
    pub(super) invariants: Invariants,
    /// Nodes that are not part of the cluster. They may fail, and the invariants do not apply to them.
    pub(super) misformatted: BTreeSet<NodeId>,
    /// Nodes whose disk has been full. They may fail with ENOSPC.
    pub(super) filled: BTreeSet<NodeId>,
    pub(super) backups: BTreeMap<NodeId, Backup>,
    agenda: BTreeMap<(Duration, u64), Event>,
    /// Nodes that have run since the invariants were last checked.
    changed: BTreeSet<NodeId>,
    _log: Option<tracing::subscriber::DefaultGuard>,
}

impl Drop for World {
    /// The tasks and the executor refer to each other, so the cycle must be broken explicitly.
    fn drop(&mut self) {
        self.machines.iter_mut().for_each(Machine::kill);
        self.executor.kill(CLIENTS);
    }
}

impl World {
    /// A world whose nodes are about to start.
    pub(super) fn new(shape: &Shape) -> World {
        let (seed, clock) = (shape.seed, Clock::manual(BEGINNING_MS));
        let executor = Executor::new(seed, clock.clone());
        let history = Arc::new(Mutex::new(History::new(clock.clone(), trace::is_on())));
        let links = simulation::Network::new(seed, executor.clone(), clock.clone());
        let network = Network::new(links, history.clone(), shape.brokers.clone());
        network.set_breaks(shape.breaks);
        history.lock().has_store = shape.settings.iter().any(|(key, _)| *key == "vltava.store.url");
        let bucket = bucket_client::Simulated::new(seed, tasks::sleep);
        let machine = |id| {
            Machine::new(id, shape, Clock::manual(BEGINNING_MS), executor.clone(), network.clone(), bucket.clone())
        };
        let mut world = World {
            machines: shape.nodes().map(machine).collect(),
            invariants: Invariants::new(history.clone(), shape.is_synced),
            _log: trace::is_on().then(|| trace::print_log(clock.clone())),
            shape: shape.clone(),
            staff: Staff::default(),
            random: Random::seeded(seed ^ 0x3031d),
            outages: Outages::default(),
            misformatted: BTreeSet::new(),
            filled: BTreeSet::new(),
            backups: BTreeMap::new(),
            agenda: BTreeMap::new(),
            changed: BTreeSet::new(),
            executor,
            network,
            bucket,
            history,
            clock,
        };
        shape.nodes().for_each(|id| world.plan(0, Event::Start(id)));
        world
    }

    pub(super) fn client(&self, name: &str) -> Client {
        Client::new(name, &self.network, &self.history)
    }

    pub(super) fn machine(&self, id: NodeId) -> &Machine {
        &self.machines[id as usize - 1]
    }

    /// The nodes that run.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.machines.iter().filter_map(Machine::node)
    }

    pub(super) fn note(&self, what: impl AsRef<str>) {
        self.history.lock().note("world", what);
    }

    pub(super) fn plan(&mut self, after_ms: u64, event: Event) {
        let at = self.clock.monotonic() + Duration::from_millis(after_ms);
        self.agenda.insert((at, self.history.lock().tick()), event);
    }

    /// Runs the simulation for this virtual time.
    pub(super) fn run_for(&mut self, ms: u64) {
        if super::mirrors::run_both(self, ms) {
            return;
        }
        let until = self.clock.monotonic() + Duration::from_millis(ms);
        let mut at_once = 0;
        loop {
            at_once += 1;
            if at_once > MAX_EVENTS_AT_ONCE {
                violated("G4: something goes on and on, and no time passes".to_owned());
            }
            if self.executor.step() {
                self.after_work_of(node_of_owner(self.executor.last_owner()));
                continue;
            }
            self.check_changed();
            let now = self.clock.monotonic();
            if let Some(event) = self.agenda.first_entry().filter(|event| event.key().0 <= now) {
                let event = event.remove();
                self.carry_out(event);
                continue;
            }
            let next = [self.executor.next_due(), self.agenda.keys().next().map(|key| key.0)];
            match next.into_iter().flatten().min().filter(|&next| next <= until) {
                Some(next) => {
                    if next > now {
                        self.advance(next - now);
                        at_once = 0;
                    }
                    self.executor.ring();
                    self.after_work_of(node_of_owner(self.executor.last_owner()));
                }
                None => return self.advance(until.saturating_sub(now)),
            }
        }
    }

    fn advance(&self, time: Duration) {
        self.clock.advance(time);
        let now = self.clock.monotonic();
        self.machines.iter().for_each(|machine| machine.advance_clock(now - time, now));
    }

    fn check_changed(&mut self) {
        while let Some(id) = self.changed.pop_first() {
            if !self.misformatted.contains(&id) {
                self.invariants.check(&self.machines, id, self.clock.monotonic());
            }
        }
    }

    /// Notices that a node has lost its power or has ended.
    pub(super) fn after_work_of(&mut self, id: NodeId) {
        if id == 0 {
            return;
        }
        if !self.machine(id).simulated.is_powered() {
            return self.lose_power(id);
        }
        self.changed.insert(id);
        match self.machine(id).take_exit() {
            Some(Ok(())) => {
                self.note(format!("node {id} has stopped"));
                self.end_process(id);
                self.restart_later(id);
            }
            Some(Err(reason)) if self.may_fail(id, &reason) => self.restart_after_failure(id, &reason),
            Some(Err(reason)) => violated(format!("S4: node {id} has failed: {reason}")),
            None => {}
        }
    }

    fn may_fail(&self, id: NodeId, reason: &str) -> bool {
        let is_full =
            reason.contains(&std::io::ErrorKind::StorageFull.to_string()) || reason.contains("no space is left");
        self.misformatted.contains(&id) || (is_full && self.filled.contains(&id))
    }

    fn restart_after_failure(&mut self, id: NodeId, reason: &str) {
        self.note(format!("node {id} has failed: {reason}"));
        self.end_process(id);
        self.restart_later(id);
    }

    /// Ends the process of a node. Returns false if it has none.
    pub(super) fn end_process(&mut self, id: NodeId) -> bool {
        let was_running = self.machine(id).node().is_some();
        let broker = self.machine(id).node().and_then(|node| node.broker.as_ref());
        if broker.is_some_and(|broker| broker.fetchers.handovers() > 0) {
            self.history.lock().sometimes("a process ended whose fetchers had handed over partitions");
        }
        self.invariants.forget(id);
        self.machines[id as usize - 1].kill();
        was_running
    }

    /// Gives a node that does not run an empty disk.
    pub(super) fn replace_disk(&mut self, id: NodeId, format: &Format) {
        self.forget_disk(id);
        self.machines[id as usize - 1].replace_disk(format);
    }

    /// The node has lost its epoch and its votes.
    pub(super) fn forget_disk(&mut self, id: NodeId) {
        self.invariants.forget_disk(id);
    }

    /// Replaces the planned start of a node.
    pub(super) fn plan_start(&mut self, id: NodeId, after_ms: u64) {
        self.agenda.retain(|_, event| !matches!(event, Event::Start(other) if *other == id));
        self.plan(after_ms, Event::Start(id));
    }

    fn carry_out(&mut self, event: Event) {
        match event {
            Event::Start(id) => self.start(id),
            Event::Resume(owner) => self.executor.resume(owner),
            Event::CutPower(id) if self.outages.is_armed(id) => self.lose_power(id),
            Event::CutPower(_) => {}
            Event::ThawDisk(owner) => self.executor.thaw(owner),
            Event::FreeDisk(id) => self.machine(id).simulated.set_full(false),
        }
    }

    pub(super) fn start(&mut self, id: NodeId) {
        match self.machines[id as usize - 1].start() {
            Ok(()) => self.note(format!("node {id} starts")),
            Err(_) if !self.machine(id).simulated.is_powered() => {
                self.history.lock().sometimes("the power went during a recovery");
            }
            Err(error) if self.may_fail(id, &error.to_string()) => self.restart_after_failure(id, &error.to_string()),
            Err(error) => violated(format!("D1: node {id} does not start: {error}")),
        }
        self.after_work_of(id);
    }

    /// Runs until a condition holds, and fails with this message if that takes longer than the limit.
    pub(super) fn wait_for(&mut self, failure: &str, limit_ms: u64, holds: impl Fn(&World) -> bool) {
        if !self.run_until(limit_ms, holds) {
            violated(failure.to_owned());
        }
    }

    pub(super) fn run_until(&mut self, limit_ms: u64, holds: impl Fn(&World) -> bool) -> bool {
        let mut waited = 0;
        while !holds(self) {
            if waited > limit_ms {
                return false;
            }
            let slice = (waited / 8).clamp(5, 500);
            self.run_for(slice);
            waited += slice;
        }
        true
    }

    /// Runs a client's task to its end.
    pub(super) fn complete<T: Send + 'static>(&mut self, task: impl Future<Output = T> + Send + 'static) -> T {
        let result = self.begin(task);
        self.finish(&result)
    }

    /// Starts a client's task.
    pub(super) fn begin<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> Arc<Mutex<Option<T>>> {
        let result = Arc::new(Mutex::new(None));
        let (slot, _clients) = (result.clone(), self.executor.enter(CLIENTS));
        tasks::spawn(async move {
            let output = task.await;
            *slot.lock() = Some(output);
        });
        result
    }

    /// Waits for the result of [`World::begin`].
    pub(super) fn finish<T>(&mut self, result: &Mutex<Option<T>>) -> T {
        self.wait_for("G4: a client gets no response", RECOVERY_MS, |_| result.lock().is_some());
        result.lock().take().expect("the task has ended")
    }

    /// Why the cluster has not recovered yet, if it has not.
    pub(super) fn unsettled(&self, are_logs_compared: bool) -> Option<String> {
        unsettled(&self.machines, are_logs_compared)
    }

    /// Runs until all nodes serve, all replicas are in sync and all logs of a partition have the same end.
    pub(super) fn settle(&mut self) {
        if !self.run_until(RECOVERY_MS, |world| world.unsettled(true).is_none()) {
            violated(self.unsettled(true).unwrap_or_default());
        }
        self.invariants.check_settled(&self.machines);
        let of_retries = [
            "coordinator-failing",
            "transaction-markers-failing",
            "controller-failing",
            "leader-unreachable",
            "replica-stuck",
        ];
        self.wait_for("a condition outlasts its cause", RECOVERY_MS, |world| {
            world.nodes().all(|node| world.conditions(node.id).iter().all(|name| !of_retries.contains(&name.as_str())))
        });
    }

    /// The names of a running node's conditions.
    pub(super) fn conditions(&self, id: NodeId) -> Vec<String> {
        let listings = self.machine(id).node().map(|node| node.conditions.list());
        listings.into_iter().flat_map(|it| it.conditions).map(|it| it.name).collect()
    }

    /// The operations of each disk.
    pub(super) fn disk_traces(&self) -> Vec<Vec<String>> {
        self.machines.iter().map(|machine| machine.simulated.trace()).collect()
    }
}
