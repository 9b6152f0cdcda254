//! A model of a cluster around the balancer. It asserts the safety rules for each decision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{NodeId, TopicPartition};

use crate::balancer::{Balancer, BrokerState, Cluster, DiskReport, MAX_COPIES, PartitionState, Round, Settings};
use crate::plan::{Move, Reason, Traffic};
use crate::space::{Disk, Disks};

pub(super) const GIB: u64 = 1 << 30;
pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3_600);
pub(super) const DISK_BYTES: u64 = 1_000 * GIB;

#[derive(Default)]
pub(super) struct Machine {
    pub(super) state: BrokerState,
    pub(super) down_since: Option<Duration>,
    /// What else is on its disk.
    pub(super) other_bytes: u64,
    /// It keeps its last report.
    pub(super) is_silent: bool,
    /// Its replicas do not join the ISR.
    pub(super) is_lagging: bool,
    /// It stops or starts in each round.
    pub(super) is_crashing: bool,
    /// The size of all its disks together.
    pub(super) disk_bytes: u64,
    pub(super) directories: Directories,
    pub(super) delete_delay: Duration,
    /// The replicas that have left it: when their files are deleted, and their size.
    deletions: Vec<(Duration, u64)>,
}

/// A machine's log directories.
#[derive(Clone, Copy, Default)]
pub(super) enum Directories {
    #[default]
    One,
    /// Four directories on four disks that are equally large and equally full.
    OnEqualDisks,
    /// Four directories on one disk.
    OnSharedDisk,
    /// Two directories on two disks, of which the first has all the data.
    OneOfTwoUsed,
}

impl Machine {
    fn disks(&self, used_bytes: u64) -> Disks {
        let (ids, parts): (&[u64], u64) = match self.directories {
            Directories::OneOfTwoUsed => {
                let total_bytes = self.disk_bytes / 2;
                let disk =
                    |id, free_bytes| Disk { total_bytes, file_system_id: Some(id), free_bytes, ..Disk::default() };
                return Disks::new(vec![disk(1, total_bytes.saturating_sub(used_bytes)), disk(2, total_bytes)]);
            }
            Directories::One => (&[1], 1),
            Directories::OnEqualDisks => (&[1, 2, 3, 4], 4),
            Directories::OnSharedDisk => (&[1, 1, 1, 1], 1),
        };
        let disk = |id: &u64| Disk {
            total_bytes: self.disk_bytes / parts,
            file_system_id: Some(*id),
            free_bytes: self.disk_bytes.saturating_sub(used_bytes) / parts,
            evictable_bytes: 0,
            is_cordoned: self.state.is_cordoned,
        };
        Disks::new(ids.iter().map(disk).collect())
    }

    fn undeleted_bytes(&self, now: Duration) -> u64 {
        self.deletions.iter().filter(|(deleted_at, _)| now < *deleted_at).map(|(_, bytes)| bytes).sum()
    }
}

pub(super) struct Model {
    pub(super) now: Duration,
    /// The time between two rounds.
    pub(super) tick: Duration,
    pub(super) settings: Settings,
    pub(super) balancer: Balancer,
    pub(super) machines: BTreeMap<NodeId, Machine>,
    pub(super) partitions: Vec<PartitionState>,
    /// What one new replica copies in a round.
    pub(super) bytes_per_tick: u64,
    /// The controller rejects the balancer's elections.
    pub(super) rejects_elections: bool,
    copied: BTreeMap<(usize, NodeId), u64>,
    calm_since: Option<Duration>,
    moved_at: BTreeMap<usize, Duration>,
    /// Since when each replica has been outside the ISR, or in a failed directory.
    absent_since: BTreeMap<(usize, NodeId), Duration>,
    /// When each broker last returned, and its outages without a broker timeout of uptime between them.
    outages: BTreeMap<NodeId, (Duration, u32)>,
    /// The brokers that have gone down again before a replica had caught up, or three times in a row.
    relapsed: BTreeSet<NodeId>,
    pub(super) started: Vec<Move>,
    pub(super) cancelled: Vec<&'static str>,
    pub(super) last: Round,
}

impl Model {
    /// Brokers 1 to `brokers`, in `racks` racks in turn, and topics of 12 partitions with three replicas of 5 GiB.
    pub(super) fn new(brokers: NodeId, racks: NodeId, topics: usize) -> Model {
        let settings = Settings {
            is_enabled: true,
            broker_timeout: 30 * MINUTE,
            window: 24 * HOUR,
            bytes_per_second: 1_000,
            draining: Vec::new(),
        };
        let mut model = Model {
            now: Duration::ZERO,
            tick: MINUTE,
            settings,
            balancer: Balancer::default(),
            machines: BTreeMap::new(),
            partitions: Vec::new(),
            bytes_per_tick: 3 * GIB,
            rejects_elections: false,
            copied: BTreeMap::new(),
            calm_since: None,
            moved_at: BTreeMap::new(),
            absent_since: BTreeMap::new(),
            outages: BTreeMap::new(),
            relapsed: BTreeSet::new(),
            started: Vec::new(),
            cancelled: Vec::new(),
            last: Round::default(),
        };
        (1..=brokers).for_each(|id| model.add(id, (racks > 0).then(|| (id % racks).to_string())));

        for index in 0..12 * topics as NodeId {
            let replicas: Vec<NodeId> = (index..).take(3).map(|it| it % brokers + 1).collect();
            model.partitions.push(PartitionState {
                key: TopicPartition::new(format!("t{}", index / 12), index % 12),
                leader: Some(replicas[0]),
                isr: replicas.clone(),
                replicas,
                adding: Vec::new(),
                copied_bytes: BTreeMap::new(),
                removing: Vec::new(),
                offline: Vec::new(),
                elr: Vec::new(),
                min_isr: 2,
                reason: None,
                bytes: 5 * GIB,
                traffic: Traffic::default(),
                is_pinned: false,
                uses_store: false,
            });
        }
        model
    }

    pub(super) fn add(&mut self, id: NodeId, rack: Option<String>) {
        let state = BrokerState { id, rack, is_active: true, ..BrokerState::default() };
        self.machines.insert(id, Machine { state, disk_bytes: DISK_BYTES, ..Machine::default() });
    }

    pub(super) fn machine(&mut self, id: NodeId) -> &mut Machine {
        self.machines.get_mut(&id).unwrap()
    }

    pub(super) fn set_running(&mut self, id: NodeId, is_running: bool) {
        let is_stopping = !is_running && self.machines[&id].state.is_active;
        if is_stopping && self.absent_since.keys().any(|(_, absent)| *absent == id) {
            self.relapsed.insert(id);
        }
        let (returned_at, outages) = self.outages.entry(id).or_default();
        if is_stopping {
            *outages = if self.now > *returned_at + self.settings.broker_timeout { 1 } else { *outages + 1 };
            if *outages >= 3 {
                self.relapsed.insert(id);
            }
        } else if is_running && !self.machines[&id].state.is_active {
            *returned_at = self.now;
        }

        let now = self.now;
        let machine = self.machine(id);
        machine.state.is_active = is_running;
        machine.down_since = (!is_running).then(|| machine.down_since.unwrap_or(now));
    }

    /// The new replica joins the ISR in the next round.
    pub(super) fn finish_copy(&mut self, index: usize, id: NodeId) {
        self.copied.remove(&(index, id));
    }

    /// Another controller takes over, without any timer.
    pub(super) fn fail_over(&mut self) {
        self.balancer = Balancer::default();
        self.moved_at.clear();
    }

    /// What `auto.leader.rebalance.enable` does after a restart.
    pub(super) fn elect_preferred_leaders(&mut self) {
        self.partitions.iter_mut().for_each(elect);
    }

    pub(super) fn count(&self, id: NodeId) -> usize {
        self.partitions.iter().filter(|it| it.replicas.contains(&id)).count()
    }

    pub(super) fn counts(&self) -> Vec<usize> {
        self.machines.keys().map(|id| self.count(*id)).collect()
    }

    pub(super) fn copies(&self) -> usize {
        self.started.iter().map(|it| it.added().count()).sum()
    }

    /// The bytes in and out of each broker, by its actual leaders.
    pub(super) fn traffic(&self) -> Vec<u64> {
        let of = |id: &NodeId| {
            let held = self.partitions.iter().filter(|it| it.replicas.contains(id));
            held.map(|it| it.traffic.of_replica(3, it.leader == Some(*id))).sum::<u64>()
        };
        self.machines.keys().map(of).collect()
    }

    pub(super) fn waits_for(&self, part: &str) -> bool {
        self.last.waits.iter().any(|it| it.text.contains(part))
    }

    /// The bytes on a broker's disk, and those that its new replicas must still copy.
    pub(super) fn bytes(&self, id: NodeId) -> (u64, u64) {
        let machine = &self.machines[&id];
        let mut used = machine.other_bytes + machine.undeleted_bytes(self.now);
        let mut incoming = 0;
        for (index, it) in self.partitions.iter().enumerate().filter(|(_, it)| it.replicas.contains(&id)) {
            let copied = self.copied.get(&(index, id)).map_or(it.bytes, |copied| it.bytes.min(*copied));
            (used, incoming) = (used + copied, incoming + it.bytes - copied);
        }
        (used, incoming)
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            self.now += self.tick;
            let crashing = self.machines.values().filter(|machine| machine.is_crashing);
            for (id, was_running) in Vec::from_iter(crashing.map(|it| (it.state.id, it.state.is_active))) {
                self.set_running(id, !was_running);
            }
            (0..self.partitions.len()).for_each(|index| self.replicate(index));
            self.round();
        }
    }

    fn is_online(&self, partition: &PartitionState, id: NodeId) -> bool {
        self.machines.get(&id).is_some_and(|it| it.state.is_active) && !partition.offline.contains(&id)
    }

    fn replicate(&mut self, index: usize) {
        let mut it = self.partitions[index].clone();
        let online: Vec<NodeId> = it.replicas.iter().copied().filter(|id| self.is_online(&it, *id)).collect();
        // The last members of an ISR stay in it.
        if it.isr.iter().any(|id| online.contains(id)) {
            it.isr.retain(|id| online.contains(id));
        }
        let may_lead = |id: &NodeId| online.contains(id) && it.isr.contains(id);
        it.leader = it.leader.filter(may_lead).or_else(|| online.iter().copied().find(may_lead));

        for &id in online.iter().filter(|_| it.leader.is_some()) {
            let copied = self.copied.get_mut(&(index, id)).map(|copied| {
                *copied += self.bytes_per_tick;
                *copied
            });
            let has_caught_up = copied.is_none_or(|copied| copied >= it.bytes) && !self.machines[&id].is_lagging;
            if has_caught_up && !it.isr.contains(&id) {
                it.isr.push(id);
                self.copied.remove(&(index, id));
            }
        }
        let absent: Vec<NodeId> = it.target().filter(|id| !it.isr.contains(id)).collect();
        let is_sufficient = it.reason.is_some()
            && !absent.iter().any(|id| it.adding.contains(id))
            && it.target().count() - absent.len() >= it.min_isr.max(2);
        if it.is_reassigning() && (absent.is_empty() || is_sufficient) {
            let now = self.now;
            for &id in &it.removing {
                let machine = self.machine(id);
                machine.deletions.push((now + machine.delete_delay, it.bytes));
            }
            let target = it.target().collect();
            end_move(&mut it, target);
        }
        self.copied.retain(|(other, id), _| *other != index || it.replicas.contains(id));
        let size_on = |id: NodeId| self.copied.get(&(index, id)).map_or(it.bytes, |copied| it.bytes.min(*copied));
        it.copied_bytes = it.adding.iter().map(|&id| (id, size_on(id))).collect();
        self.partitions[index] = it;
    }

    fn round(&mut self) {
        for id in Vec::from_iter(self.machines.keys().copied()) {
            let ((used, incoming_bytes), tick) = (self.bytes(id), self.tick);
            let machine = self.machine(id);
            let disks = machine.disks(used);
            let delete_delay = machine.delete_delay;
            match &mut machine.state.report {
                Some(report) if machine.is_silent || !machine.state.is_active => {
                    (report.age, report.incoming_bytes) =
                        (report.age + tick, (used + incoming_bytes).saturating_sub(report.disks.sum().used_bytes()));
                }
                report => *report = Some(DiskReport { age: Duration::ZERO, disks, incoming_bytes, delete_delay }),
            }
        }
        self.time_absences();

        let is_lost = |id: NodeId| {
            self.machines[&id].down_since.is_some_and(|since| self.now >= since + self.settings.broker_timeout)
        };
        let is_gone = |it: &PartitionState| it.established().all(|id| it.offline.contains(&id) || is_lost(id));
        let is_calm = self.partitions.iter().all(|it| it.is_in_sync() || is_gone(it));
        self.calm_since = is_calm.then(|| self.calm_since.unwrap_or(self.now));

        let brokers = self.machines.values().map(|it| it.state.clone()).collect();
        let cluster = Cluster { brokers, partitions: self.partitions.clone(), ..Cluster::default() };
        let round = self.balancer.step(self.now, &self.settings, &cluster);

        let index_of = |key: &TopicPartition| cluster.partitions.iter().position(|it| it.key == *key).unwrap();
        let changed = round.starts.iter().chain(round.cancels.iter().map(|it| &it.0)).map(|it| &it.key);
        assert_eq!(changed.clone().collect::<BTreeSet<_>>().len(), changed.count(), "one change for each partition");
        let is_replacement = |it: &Move| matches!(it.reason, Reason::Lost | Reason::Drain);
        assert!(round.cancels.is_empty() || round.starts.iter().all(is_replacement), "evens out beside a cancellation");
        round.starts.iter().for_each(|it| self.check_start(index_of(&it.key), it));
        round.starts.iter().for_each(|it| self.start(index_of(&it.key), it));
        round.starts.iter().for_each(|it| self.check_limits(index_of(&it.key), it));
        round.cancels.iter().for_each(|(it, cause)| self.cancel(index_of(&it.key), cause));
        let elected = round.elections.iter().filter(|_| !self.rejects_elections);
        elected.for_each(|key| elect(&mut self.partitions[index_of(key)]));
        self.last = round;
    }

    fn time_absences(&mut self) {
        let earlier = std::mem::take(&mut self.absent_since);
        for (index, partition) in self.partitions.iter().enumerate() {
            let is_absent = |id: &&NodeId| !partition.isr.contains(id) || partition.offline.contains(id);
            for &id in partition.replicas.iter().filter(is_absent) {
                let since = earlier.get(&(index, id)).copied().unwrap_or(self.now);
                self.absent_since.insert((index, id), since);
            }
        }
    }

    fn may_count_as_lost(&self, index: usize, id: NodeId) -> bool {
        let timeout = self.settings.broker_timeout;
        if self.machines[&id].down_since.is_some_and(|since| self.now >= since + timeout) {
            return true;
        }
        let Some(&since) = self.absent_since.get(&(index, id)) else { return false };
        let allowed = if self.is_online(&self.partitions[index], id) { 3 * timeout } else { timeout };
        self.now >= since + allowed || self.relapsed.contains(&id)
    }

    fn racks(&self, replicas: &[NodeId]) -> usize {
        replicas.iter().map(|id| &self.machines[id].state.rack).collect::<BTreeSet<_>>().len()
    }

    fn check_start(&self, index: usize, started: &Move) {
        let it = &self.partitions[index];
        assert!(self.settings.is_enabled, "the balancer is off: {started:?}");
        assert!(self.machines.values().all(|it| !it.state.is_foreign || !it.state.is_active), "a node runs Kafka");
        assert!(it.leader.is_some(), "no leader: {started:?}");
        assert!(!it.is_reassigning() || it.reason.is_some(), "another client's move: {started:?}");
        assert_eq!(started.from, Vec::from_iter(it.target()));
        assert_eq!(started.to.iter().collect::<BTreeSet<_>>().len(), 3, "the replication factor: {started:?}");
        assert!(self.racks(&started.to) >= self.racks(&started.from), "fewer racks: {started:?}");
        assert!(started.to.iter().all(|id| self.is_online(it, *id)), "it would never complete: {started:?}");

        for id in started.added() {
            let state = &self.machines[&id].state;
            assert!(!state.is_unfit && !state.is_cordoned && !self.settings.draining.contains(&id), "{started:?}");
        }
        let removed = || started.from.iter().filter(|id| !started.to.contains(id));
        if started.reason == Reason::Lost {
            let holders: Vec<&Machine> = self.machines.values().filter(|it| self.count(it.state.id) > 0).collect();
            assert!(3 * holders.iter().filter(|it| !it.state.is_active).count() <= holders.len(), "over a third");
        }
        for id in removed().filter(|id| !self.settings.draining.contains(id)) {
            let machine = &self.machines[id];
            if started.reason == Reason::Lost || !machine.state.is_active {
                assert!(self.may_count_as_lost(index, *id), "too early: {started:?}");
            } else {
                assert!(!it.is_pinned, "pinned: {started:?}");
            }
        }
        if started.reason == Reason::Disk {
            let is_full = |id: &NodeId| {
                let machine = &self.machines[id];
                let lasting_bytes = self.bytes(*id).0 - machine.undeleted_bytes(self.now);
                machine.is_silent || lasting_bytes * 100 > machine.disk_bytes * 75
            };
            assert!(removed().any(is_full), "a disk was judged before its deletions: {started:?}");
        }

        if started.reason >= Reason::Racks {
            assert!(self.calm_since.is_some_and(|since| self.now >= since + 5 * MINUTE), "not calm: {started:?}");
            assert!(self.partitions.iter().all(|it| !it.is_reassigning() || it.reason.is_some()), "others' moves");
            let mut active = self.machines.values().filter(|it| it.state.is_active);
            assert!(active.all(|it| it.state.report.as_ref().is_some_and(|it| it.age <= 3 * MINUTE)), "old reports");
        }
        if started.reason == Reason::Traffic {
            assert_eq!(started.added().count(), 0, "a replica is copied for its traffic: {started:?}");
            assert!(self.moved_at.get(&index).is_none_or(|at| self.now >= *at + 6 * HOUR), "again: {started:?}");
        }
    }

    /// Holds after all starts of a round.
    fn check_limits(&self, index: usize, started: &Move) {
        // A replica that stays after all is not copied.
        for id in started.added().filter(|id| self.copied.contains_key(&(index, *id))) {
            let copies =
                self.copied.keys().filter(|(index, other)| *other == id && self.partitions[*index].leader.is_some());
            assert!(copies.count() <= MAX_COPIES, "too many copies");
            let (used, incoming) = self.bytes(id);
            let percent = if started.reason <= Reason::Drain { 85 } else { 75 };
            // Other files can have grown since a silent broker's report.
            assert!(
                self.machines[&id].is_silent || (used + incoming) * 100 <= self.machines[&id].disk_bytes * percent,
                "too full: {started:?}"
            );
        }
    }

    /// Reassigns as the controller does. Without a reason, it is another client's move.
    pub(super) fn reassign(&mut self, index: usize, target: &[NodeId], reason: Option<Reason>) {
        let it = &mut self.partitions[index];
        let established: Vec<NodeId> = it.established().collect();
        self.copied.extend(target.iter().filter(|id| !it.replicas.contains(id)).map(|id| ((index, *id), 0)));
        it.removing = it.replicas.iter().copied().filter(|id| !target.contains(id)).collect();
        it.replicas = target.iter().chain(&it.removing).copied().collect();
        it.adding = it.replicas.iter().copied().filter(|id| !established.contains(id)).collect();
        it.reason = reason.filter(|_| it.is_reassigning());
        if !it.is_reassigning() {
            elect(it);
        }
    }

    fn start(&mut self, index: usize, started: &Move) {
        self.reassign(index, &started.to, Some(started.reason));
        self.moved_at.insert(index, self.now);
        self.started.push(started.clone());
    }

    fn cancel(&mut self, index: usize, cause: &'static str) {
        let it = &mut self.partitions[index];
        assert!(it.reason.is_some() && it.leader.is_some(), "{it:?}");
        assert!(it.adding.iter().all(|id| !it.elr.contains(id)), "a cancellation deletes a member of the ELR: {it:?}");
        let (in_sync, established) = (it.isr.len(), it.established().collect());
        end_move(it, established);
        assert!(it.isr.len() >= in_sync.min(it.min_isr).max(1), "a cancellation has shrunk the ISR too far: {it:?}");
        self.copied.retain(|(other, _), _| *other != index);
        self.cancelled.push(cause);
    }
}

fn end_move(it: &mut PartitionState, replicas: Vec<NodeId>) {
    it.isr.retain(|id| replicas.contains(id));
    it.offline.retain(|id| replicas.contains(id));
    it.leader =
        it.leader.filter(|id| replicas.contains(id)).or(replicas.iter().copied().find(|id| it.isr.contains(id)));
    (it.replicas, it.adding, it.removing, it.reason) = (replicas, Vec::new(), Vec::new(), None);
}

fn elect(it: &mut PartitionState) {
    if it.leader.is_some() && it.isr.contains(&it.replicas[0]) {
        it.leader = Some(it.replicas[0]);
    }
}
