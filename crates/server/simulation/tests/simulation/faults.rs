//! The steps of a script that act on machines and on the network.
//!
//! A script must not destroy an acknowledged record, because the checks of transactions and groups need them all.
//! `disasters` has no such limit. With the default durability a record is in the memory of two replicas, so only one
//! broker loses its power until all replicas are in sync again. With `vltava.durability=synced`, any number can.
//!
//! A broker loses files only while all replicas are in sync, and no other broker loses its power until they are again.
//! A step that would break these rules becomes a milder one.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use groups::ConsumerGroupState;
use metadata::Command;
use metadata::controller::FenceBroker;
use runtime::{Disk, Fault, Random};
use transactions::TransactionState;
use types::{CLUSTER_METADATA, NodeId};

use super::damage::{Backup, Damage};
use super::network::CLIENT_HOST;
use super::script::{Cut, Deed};
use super::shape::{LOG_DIR, METADATA_DIR};
use super::world::{Event, World};

/// The name of the publisher's event loop.
const PUBLISHER: &str = "metadata";
/// In a cluster, a planned power cut comes after this time at the latest.
const POWER_CUT_MS: u64 = 3_000;
/// The loss of a disk waits this long for all replicas to be in sync.
const IN_SYNC_MS: u64 = 8_000;

/// What has happened to the machines.
#[derive(Default)]
pub(super) struct Outages {
    /// Nodes whose power will go at a planned disk operation.
    armed: BTreeSet<NodeId>,
    /// A broker that has lost its power since all replicas were last in sync.
    lost_power: Option<NodeId>,
    /// A broker that has lost its disk since all replicas were last in sync.
    lost_disk: Option<NodeId>,
    /// Nodes stay down until the test starts them.
    pub(super) is_directed: bool,
}

impl Outages {
    pub(super) fn is_armed(&self, id: NodeId) -> bool {
        self.armed.contains(&id)
    }
}

/// Returns true if the partition's active segment has no batches.
pub(super) fn ends_empty(disk: &Disk, partition: &Path) -> bool {
    let logs = disk.list(partition).unwrap_or_default().into_iter().filter(|it| it.name.ends_with(".log"));
    logs.max_by(|a, b| a.name.cmp(&b.name)).is_some_and(|active| active.length == 0)
}

impl World {
    /// Carries out a step. `seed` chooses the node.
    pub(super) fn inject(&mut self, seed: u64, deed: Deed) {
        let count = self.shape.nodes().count() as u64;
        let controller = self.active_controller().filter(|_| (seed >> 8).is_multiple_of(5));
        let id = controller.unwrap_or(1 + (seed % count) as NodeId);
        let (owner, time) = (self.machine(id).owner, Duration::from_millis);
        let broker = self.shape.brokers[(seed % self.shape.brokers.len() as u64) as usize];
        if deed.is_fault() {
            self.note(format!("node {id}: {deed:?}"));
        }
        match deed {
            Deed::Compact if self.machine(id).compact() => self.history.lock().sometimes("a log was compacted"),
            Deed::Maintain => self.machine(id).maintain(),
            Deed::CutAllPower if self.shape.is_synced && self.outages.lost_disk.is_none() => {
                self.shape.nodes().for_each(|id| self.lose_power(id))
            }
            Deed::CutPower { after } if self.admits_power_cut(id) => self.arm(id, after),
            Deed::Kill | Deed::CutPower { .. } => self.kill(id),
            Deed::Stop => self.machine(id).terminate(),
            Deed::Outage => self.outage(seed),
            Deed::LoseDisk if self.admits_disk_fault(broker) => self.lose_disk(broker),
            Deed::DamageFiles(damage) if self.admits_disk_fault(broker) => self.damage_files(broker, damage),
            Deed::RestoreDisk => self.back_up_or_restore(broker),
            Deed::FillDisk { ms } => self.fill_disk(id, ms),
            Deed::HangDisk { blocked, ms } => self.hang_disk(id, blocked, ms),
            Deed::StepAside(fault) => self.check_step_aside(id, fault),
            Deed::HalfOpen => self.network.make_half_open(id),
            Deed::SetClock { by_ms } => {
                let clock = &self.machine(id).clock;
                clock.set(clock.now_ms() + by_ms);
                // A single node shares its machine with the clients.
                if !self.shape.is_cluster() {
                    self.clock.set(clock.now_ms());
                }
            }
            Deed::Pause { ms } => {
                self.executor.pause(owner);
                self.plan(ms, Event::Resume(owner));
            }
            Deed::Partition { kind, ms } => self.partition(id, kind, ms),
            Deed::CloseConnections => self.network.reset_some(id),
            Deed::SilenceConnections { ms } => self.network.silence_some(id, time(ms)),
            Deed::Suspect => self.suspect(id),
            Deed::StallPublisher { ms } => self.stall_publisher(id, ms),
            _ => {}
        }
        self.after_work_of(id);
    }

    /// The node that is the active controller in the highest epoch.
    pub(super) fn active_controller(&self) -> Option<NodeId> {
        let active = self.nodes().filter(|node| node.kraft.is_active_here());
        active.max_by_key(|node| node.kraft.status().report().epoch).map(|node| node.id)
    }

    /// Applies the rule in this file's header, and records the power cut if it is admitted.
    fn admits_power_cut(&mut self, id: NodeId) -> bool {
        if !self.shape.is_cluster() || !self.shape.brokers.contains(&id) {
            return true;
        }
        if self.is_in_sync() {
            self.outages = Outages { is_directed: self.outages.is_directed, ..Outages::default() };
        }
        if self.shape.is_synced || self.outages.lost_disk.is_some() {
            return self.outages.lost_disk.is_none_or(|other| other == id);
        }
        // With `min.insync.replicas=1`, the controller can drop the other copy from the ISR at any moment.
        self.shape.min_in_sync > 1 && *self.outages.lost_power.get_or_insert(id) == id
    }

    fn is_in_sync(&self) -> bool {
        self.outages.armed.is_empty() && self.unsettled(false).is_none()
    }

    fn admits_disk_fault(&mut self, id: NodeId) -> bool {
        self.machine(id).simulated.set_full(false);
        self.shape.min_in_sync > 1 && self.run_until(IN_SYNC_MS, World::is_in_sync)
    }

    /// About three in four nodes lose their power at once, or are killed if that is not admitted.
    fn outage(&mut self, seed: u64) {
        let (random, mut nodes) = (Random::seeded(seed), self.shape.nodes().collect::<Vec<_>>());
        nodes.sort_by_cached_key(|_| random.next_u64());
        for id in nodes.into_iter().filter(|_| !random.next_u64().is_multiple_of(4)) {
            if self.admits_power_cut(id) {
                self.lose_power(id);
            } else {
                self.kill(id);
            }
        }
    }

    /// Kills a broker and corrupts about half of its partitions.
    fn damage_files(&mut self, id: NodeId, damage: Damage) {
        self.kill(id);
        self.outages.lost_disk = Some(id);
        let (disk, directory) = (self.machine(id).simulated.disk(), Path::new(LOG_DIR));
        for entry in disk.list(directory).expect("the log directory") {
            let is_hit = entry.is_dir && entry.name != METADATA_DIR && self.random.next_u64().is_multiple_of(2);
            let partition = directory.join(entry.name);
            // These runs expect no corrupt log, and the loss of a closed segment's records makes one.
            let hits_closed_segment = damage != Damage::RemovePartition && ends_empty(&disk, &partition);
            if is_hit
                && !hits_closed_segment
                && let Some(done) = damage.apply(&disk, &partition, &self.random)
            {
                self.note(format!("node {id}: {done}"));
            }
        }
    }

    /// Restores the partitions of the broker that has a backup. If none has, this broker gets one.
    fn back_up_or_restore(&mut self, broker: NodeId) {
        let Some((id, backup)) = self.backups.pop_first() else {
            self.backups.insert(broker, Backup::of(&self.machine(broker).simulated.disk(), Path::new(LOG_DIR)));
            return;
        };
        if self.admits_disk_fault(id) {
            self.note(format!("node {id} gets an older copy of its partitions"));
            self.kill(id);
            self.outages.lost_disk = Some(id);
            backup.restore(&self.machine(id).simulated.disk(), Path::new(LOG_DIR), &[METADATA_DIR, "meta.properties"]);
        }
    }

    /// Kills a broker and replaces its disk. A voter that could not rejoin the quorum loses only its partitions.
    pub(super) fn lose_disk(&mut self, id: NodeId) {
        let can_rejoin = self.shape.has_auto_join && self.are_all_voters();
        self.kill(id);
        self.outages.lost_disk = Some(id);
        if can_rejoin || !self.shape.controllers.contains(&id) {
            self.note(format!("node {id} gets an empty disk"));
            self.history.lock().sometimes("a disk was replaced");
            return self.replace_disk(id, &self.shape.format_of_replacement(id));
        }
        self.note(format!("node {id} loses its partitions"));
        self.history.lock().sometimes("a broker lost its partitions");
        let (disk, directory) = (self.machine(id).simulated.disk(), Path::new(LOG_DIR));
        for entry in disk.list(directory).expect("the log directory") {
            if entry.is_dir && !entry.name.starts_with(CLUSTER_METADATA) {
                disk.remove_dir_all(&directory.join(entry.name)).expect("the disk works");
            }
        }
        disk.sync_dir(directory).expect("the disk works");
    }

    /// Does every controller run as a voter?
    pub(super) fn are_all_voters(&self) -> bool {
        let is_voter = |id: &NodeId| self.machine(*id).node().is_some_and(|node| node.kraft.status().report().is_voter);
        self.shape.controllers.iter().all(is_voter)
    }

    /// Every write to the node's disk fails with ENOSPC for this time.
    pub(super) fn fill_disk(&mut self, id: NodeId, ms: u64) {
        self.machine(id).simulated.set_full(true);
        self.filled.insert(id);
        self.plan(ms, Event::FreeDisk(id));
    }

    fn arm(&mut self, id: NodeId, operations: u64) {
        self.machine(id).simulated.fail_after(operations, Fault::PowerCut);
        self.outages.armed.insert(id);
        if self.shape.is_cluster() {
            self.plan(POWER_CUT_MS, Event::CutPower(id));
        }
    }

    pub(super) fn kill(&mut self, id: NodeId) {
        self.look_back(id, "the node went between a decision and its markers");
        if self.end_process(id) {
            self.restart_later(id);
        }
    }

    /// The machine loses its power. Its peers see no close of their connections before it is back.
    pub(super) fn lose_power(&mut self, id: NodeId) {
        self.note(format!("node {id} has lost its power"));
        self.look_back(id, "the power went between a decision and its markers");
        self.end_process(id);
        self.machine(id).simulated.restore_power();
        if self.shape.is_cluster() {
            self.machine(id).simulated.clear_faults();
        }
        self.outages.armed.remove(&id);
        let down_ms = self.restart_later(id);
        self.partition(id, Cut::Isolate, down_ms);
        self.network.cut(id, CLIENT_HOST, Duration::from_millis(down_ms));
    }

    /// Plans the next start of a node, and returns the time until then.
    pub(super) fn restart_later(&mut self, id: NodeId) -> u64 {
        if self.outages.is_directed {
            return 0;
        }
        let outlasts_session = self.shape.is_cluster() && self.random.next_u64().is_multiple_of(4);
        let down_ms = 10 + self.random.next_u64() % if outlasts_session { 12_000 } else { 3_000 };
        self.plan_start(id, down_ms);
        down_ms
    }

    /// Counts the operations that were in progress when the node went down.
    fn look_back(&self, id: NodeId, before_markers: &'static str) {
        let Some(broker) = self.machine(id).node().and_then(|node| node.broker.as_ref()) else { return };
        let mut history = self.history.lock();
        let prepared = [TransactionState::PrepareCommit, TransactionState::PrepareAbort];
        let counts = broker.transactions.count_by_state();
        if prepared.into_iter().any(|state| counts[state as usize] > 0) {
            history.sometimes(before_markers);
        }
        let rebalancing = [ConsumerGroupState::Assigning, ConsumerGroupState::Reconciling];
        let census = broker.groups.census();
        if rebalancing.into_iter().any(|state| census.consumer_in(state) > 0) {
            history.sometimes("a rebalance met a restart");
        }
    }

    pub(super) fn partition(&self, id: NodeId, kind: Cut, ms: u64) {
        let mut others: Vec<NodeId> = self.shape.nodes().filter(|&other| other != id).collect();
        if let Cut::OneLink = kind {
            others = vec![others[(self.random.next_u64() % others.len() as u64) as usize]];
        }
        for other in others {
            if !matches!(kind, Cut::Incoming) {
                self.network.cut(id, other, Duration::from_millis(ms));
            }
            if matches!(kind, Cut::Incoming | Cut::Isolate) {
                self.network.cut(other, id, Duration::from_millis(ms));
            }
        }
    }

    pub(super) fn stall_publisher(&self, id: NodeId, ms: u64) {
        self.executor.stall(self.machine(id).owner, PUBLISHER, Duration::from_millis(ms));
    }

    /// Gives the active controller the hint that it gets when a broker's connections close.
    pub(super) fn suspect(&self, broker_id: NodeId) {
        let Some(controller) = self.active_controller().map(|id| self.machine(id)) else { return };
        let Some(node) = controller.node().cloned() else { return };
        let Some(broker_epoch) = node.cluster.image().broker(broker_id).map(|broker| broker.epoch) else { return };
        let _controller = self.executor.enter(controller.owner);
        tasks::spawn(async move {
            // The controller may have resigned.
            let _ =
                node.kraft.ask_controller(Command::FenceBroker(FenceBroker { broker_id, broker_epoch }), None).await;
        });
    }

    /// Heals the network and cancels planned power cuts. Nodes that are down or paused return by themselves.
    pub(super) fn end_faults(&mut self) {
        self.note("the faults end");
        self.shape.nodes().for_each(|id| self.machine(id).simulated.clear_faults());
        self.shape.nodes().for_each(|id| self.machine(id).simulated.set_full(false));
        self.outages.armed.clear();
        self.network.heal();
    }
}
