//! The assignment that the planner changes. Brokers, racks, topics and partitions are indices here.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use types::{NodeId, SharedSort};

use super::{Broker, MAX_PASSES, Move, Partition, Reason, State};

/// 2^64 divided by the golden ratio. Its multiples are spread evenly, however few are taken.
const SCATTER: u64 = 0x9e37_79b9_7f4a_7c15;

/// A broker and what it holds in the plan so far.
#[derive(Default)]
pub(crate) struct Load {
    pub(crate) id: NodeId,
    /// `None` for a broker without a rack.
    pub(super) rack: Option<usize>,
    pub(super) is_available: bool,
    /// A further copy to it would wait for the running ones.
    pub(super) is_busy: bool,
    /// The disk space that new replicas may use.
    pub(super) free_bytes: u64,
    /// The part of that space that is on one disk.
    pub(super) disk_bytes: u64,
    /// The part of the free space that no move may use only to even out the load.
    pub(super) reserved_bytes: u64,
    /// A further part, which the broker's daily peak may need.
    peak_bytes: u64,
    /// The bytes that it must lose because its disks are nearly full.
    pub(super) excess_bytes: u64,
    pub(super) bytes: u64,
    /// Bytes in and out per second, with replication.
    pub(crate) traffic: u64,
    pub(crate) leaders: u64,
    pub(super) partitions: BTreeSet<usize>,
    /// The numbers of its replicas and its leaders, by topic. Nothing iterates over it.
    topics: HashMap<usize, [i32; 2]>,
}

impl Load {
    /// A new replica must be smaller than this.
    pub(super) fn free_capacity(&self) -> u64 {
        self.free_bytes.min(self.disk_bytes)
    }
}

pub(crate) struct Layout<'a> {
    /// Scattered, so that a search that looks at a few neighbours sees many topics.
    pub(crate) partitions: Vec<&'a Partition>,
    /// Each partition's index in the planner's input.
    pub(crate) origins: Vec<usize>,
    /// Each partition's topic.
    topics: Vec<usize>,
    pub(crate) brokers: Vec<Load>,
    /// The brokers of each partition, the preferred leader first.
    pub(crate) replicas: Vec<Vec<usize>>,
    /// One broker of each rack.
    racks: Vec<usize>,
    /// Whether a partition has equally many replicas in each rack, so that none may change its rack. Searches test this
    /// for many partitions, and unlike `replicas`, this vector fits into the CPU's cache.
    fills_racks: Vec<bool>,
    /// The brokers that may give and receive replicas.
    pub(crate) available: Vec<usize>,
    /// Why the present phase moves replicas.
    pub(crate) reason: Reason,
    /// Whether the present phase leaves each broker's `reserved_bytes` free.
    pub(crate) keeps_reserve: bool,
    /// For each partition that was changed: the first reason, and its replicas before.
    changed: BTreeMap<usize, (Reason, Vec<usize>)>,
    /// Counts the moves that were considered. Tests check with it how the cost grows.
    pub(super) steps: Cell<u64>,
}

impl<'a> Layout<'a> {
    /// Builds the layout of the present assignment, with each broker's sums. The brokers in `leaving` receive nothing.
    pub(crate) fn new(brokers: &[Broker], partitions: &'a [Partition], leaving: &[NodeId]) -> Layout<'a> {
        let known: BTreeMap<NodeId, &Broker> = brokers.iter().map(|broker| (broker.id, broker)).collect();
        // A broker that only a partition names is included too. It is not available, and has no rack or space.
        let mut ids: BTreeSet<NodeId> = known.keys().copied().collect();
        for partition in partitions.iter() {
            ids.extend(&partition.replicas);
        }
        let indices: BTreeMap<NodeId, usize> = ids.iter().copied().zip(0..).collect();

        let load = |&id: &NodeId| {
            let Some(broker) = known.get(&id) else { return Load { id, ..Load::default() } };
            let rack = broker.rack.as_ref();
            Load {
                id,
                // A rack is identified by the position of its first broker in the input.
                rack: rack.and_then(|rack| brokers.iter().position(|broker| broker.rack.as_ref() == Some(rack))),
                is_available: broker.state == State::Available && !leaving.contains(&id),
                is_busy: broker.is_busy,
                free_bytes: broker.free_bytes,
                disk_bytes: broker.disk_bytes,
                reserved_bytes: broker.reserved_bytes,
                peak_bytes: broker.peak_bytes,
                excess_bytes: broker.excess_bytes,
                traffic: broker.rack_reads,
                ..Load::default()
            }
        };
        let brokers: Vec<Load> = ids.iter().map(load).collect();
        // Collecting by rack keeps one broker of each. The brokers without a rack count as one rack.
        let racks: BTreeMap<Option<usize>, usize> = brokers.iter().map(|broker| broker.rack).zip(0..).collect();

        // Sorting by this hash is a shuffle that gives the same result each time. `shared_sort_by_key` is `sort_by_key`
        // with less generated code.
        let mut origins: Vec<usize> = (0..partitions.len()).collect();
        origins.shared_sort_by_key(|&index| (index as u64).wrapping_mul(SCATTER));
        let partitions: Vec<&Partition> = origins.iter().map(|&index| &partitions[index]).collect();
        // A topic is identified by the index of its first partition after the shuffle.
        let mut names: HashMap<&str, usize> = HashMap::new();
        let topics =
            partitions.iter().zip(0..).map(|(partition, first)| *names.entry(&partition.key.topic).or_insert(first));

        // `reason` and `keeps_reserve` are only initial values, which the planner's phases change. `account` below
        // computes `fills_racks`.
        let mut layout = Layout {
            topics: topics.collect(),
            replicas: partitions
                .iter()
                .map(|partition| partition.replicas.iter().map(|id| indices[id]).collect())
                .collect(),
            racks: racks.into_values().collect(),
            fills_racks: vec![false; partitions.len()],
            available: (0..brokers.len()).filter(|&broker| brokers[broker].is_available).collect(),
            partitions,
            origins,
            brokers,
            reason: Reason::Requested,
            keeps_reserve: false,
            changed: BTreeMap::new(),
            steps: Cell::new(0),
        };
        let adds = true;
        for partition in 0..layout.partitions.len() {
            layout.account(partition, adds);
        }
        layout
    }

    /// Adds a partition's replicas to the sums of their brokers, or takes them out.
    fn account(&mut self, partition: usize, adds: bool) {
        let size = self.size(partition);
        let topic = self.topics[partition];
        let change = |sum: u64, part: u64| if adds { sum.saturating_add(part) } else { sum.saturating_sub(part) };
        let step = if adds { 1 } else { -1 };

        for position in 0..self.replicas[partition].len() {
            let broker = self.replicas[partition][position];
            let traffic = self.traffic_of(partition, position == 0);
            // The plan has put this replica here, so it must be copied and takes free space.
            let is_copy = !self.held(broker, partition);
            let load = &mut self.brokers[broker];
            load.bytes = change(load.bytes, size);
            load.traffic = change(load.traffic, traffic);
            load.leaders = change(load.leaders, (position == 0).into());
            let of_topic = load.topics.entry(topic).or_default();
            *of_topic = [of_topic[0] + step, of_topic[1] + if position == 0 { step } else { 0 }];

            // The space of a replica that exists on disk is not reused: the moves can end in any order.
            if is_copy {
                load.free_bytes = if adds { load.free_bytes - size } else { load.free_bytes + size };
            }
            if adds {
                load.partitions.insert(partition);
            } else {
                load.partitions.remove(&partition);
            }
        }

        let in_rack = |broker: usize| self.in_rack_of(broker, partition);
        self.fills_racks[partition] = self.racks.windows(2).all(|pair| in_rack(pair[0]) == in_rack(pair[1]));
    }

    /// Gives a partition other replicas. Each new one must fit.
    pub(crate) fn assign(&mut self, partition: usize, replicas: Vec<usize>) {
        // The old replicas are taken out of the brokers' sums, and the new ones are added below.
        self.account(partition, false);
        let before = std::mem::replace(&mut self.replicas[partition], replicas);
        self.changed.entry(partition).or_insert((self.reason, before));
        self.account(partition, true);
    }

    /// Takes back all changes.
    pub(crate) fn reset(&mut self) {
        let changed = std::mem::take(&mut self.changed);
        for (partition, (_, before)) in changed {
            self.assign(partition, before);
        }
        // `assign` has recorded the restorations as changes.
        self.changed.clear();
    }

    pub(crate) fn relocate(&mut self, partition: usize, from: usize, to: usize) {
        debug_assert!(self.holds(from, partition) && !self.holds(to, partition));
        let replicas = self.replicas[partition].iter().map(|&broker| if broker == from { to } else { broker });
        self.assign(partition, replicas.collect());
    }

    /// Makes a follower the preferred leader.
    pub(super) fn promote(&mut self, partition: usize, leader: usize) {
        let mut replicas = self.replicas[partition].clone();
        // The sort is stable, so the other replicas keep their order.
        replicas.shared_sort_by_key(|&broker| broker != leader);
        self.assign(partition, replicas);
    }

    pub(crate) fn count(&self, broker: usize) -> u64 {
        self.brokers[broker].partitions.len() as u64
    }

    /// The numbers of the broker's replicas and leaders in this partition's topic.
    pub(super) fn in_topic_of(&self, broker: usize, partition: usize) -> [i32; 2] {
        self.brokers[broker].topics.get(&self.topics[partition]).copied().unwrap_or_default()
    }

    pub(super) fn size(&self, partition: usize) -> u64 {
        self.partitions[partition].bytes
    }

    /// What one replica adds to the traffic of its broker.
    pub(super) fn traffic_of(&self, partition: usize, is_leader: bool) -> u64 {
        let input = self.partitions[partition];
        input.traffic.of_replica(input.replicas.len(), is_leader)
    }

    pub(super) fn holds(&self, broker: usize, partition: usize) -> bool {
        self.replicas[partition].contains(&broker)
    }

    /// Whether the broker has the partition on disk now, before any move.
    pub(super) fn held(&self, broker: usize, partition: usize) -> bool {
        self.partitions[partition].replicas.contains(&self.brokers[broker].id) || self.may_stay(broker, partition)
    }

    /// Whether a running move removes this broker's replica, which could stay instead.
    pub(super) fn may_stay(&self, broker: usize, partition: usize) -> bool {
        self.partitions[partition].may_stay.contains(&self.brokers[broker].id)
    }

    /// The number of the partition's replicas in this broker's rack.
    pub(super) fn in_rack_of(&self, broker: usize, partition: usize) -> usize {
        let rack = self.brokers[broker].rack;
        self.replicas[partition].iter().filter(|&&other| self.brokers[other].rack == rack).count()
    }

    /// Whether the partition is not pinned, and stays spread over the racks at least as evenly as before.
    pub(super) fn may_move(&self, partition: usize, from: usize, to: usize) -> bool {
        self.steps.set(self.steps.get() + 1);
        // A replica may change its rack only for one with fewer replicas of the partition.
        let keeps_racks = self.brokers[from].rack == self.brokers[to].rack
            || (!self.fills_racks[partition] && self.in_rack_of(to, partition) < self.in_rack_of(from, partition));
        keeps_racks && !self.holds(to, partition) && !self.partitions[partition].is_pinned
    }

    /// Whether the broker has space for a replica of the partition, or has that replica on disk already.
    /// A broker without free space takes no replica, not even an empty one.
    pub(super) fn fits(&self, partition: usize, broker: usize) -> bool {
        let load = &self.brokers[broker];
        let usable = match (self.keeps_reserve, self.reason) {
            (false, _) => load.free_bytes,
            // A move off a nearly full disk (`Disk`) or into a further rack (`Racks`) is more important than even
            // counts, so it may use the space kept for the daily peak.
            (true, Reason::Disk | Reason::Racks) => load.free_bytes.saturating_sub(load.reserved_bytes),
            (true, _) => self.spare_bytes(broker),
        };
        // A replica must fit on a single disk.
        let free_capacity = usable.min(load.disk_bytes);
        // A broker that is too full must not get back what it has just given away.
        let may_keep = !self.keeps_reserve || load.excess_bytes == 0;
        self.size(partition) < free_capacity || (may_keep && self.held(broker, partition))
    }

    /// Whether the replica would leave the broker's reserve and its daily peak free, or is on its disk already.
    pub(super) fn fits_above_reserve(&self, partition: usize, broker: usize) -> bool {
        self.size(partition) < self.spare_bytes(broker) || self.held(broker, partition)
    }

    /// The broker's space above its reserve and its daily peak.
    pub(crate) fn spare_bytes(&self, broker: usize) -> u64 {
        let load = &self.brokers[broker];
        load.free_bytes.saturating_sub(load.reserved_bytes).saturating_sub(load.peak_bytes)
    }

    fn ids(&self, partition: usize) -> impl Iterator<Item = NodeId> + '_ {
        self.replicas[partition].iter().map(|&broker| self.brokers[broker].id)
    }

    /// Whether the partition's replicas, or their order, differ from the planner's input.
    pub(super) fn is_changed(&self, partition: usize) -> bool {
        !self.ids(partition).eq(self.partitions[partition].replicas.iter().copied())
    }

    /// The partition's move, if the plan changes it.
    pub(crate) fn move_of(&self, partition: usize) -> Option<Move> {
        let (reason, _) = self.changed.get(&partition).filter(|_| self.is_changed(partition))?;
        let input = self.partitions[partition];
        let to = self.ids(partition).collect();
        Some(Move { key: input.key.clone(), from: input.replicas.clone(), to, bytes: input.bytes, reason: *reason })
    }

    /// In the order of the planner's input.
    pub(crate) fn moves(&self) -> Vec<Move> {
        let mut changed: Vec<usize> = self.changed.keys().copied().collect();
        changed.shared_sort_by_key(|&partition| self.origins[partition]);
        changed.into_iter().filter_map(|partition| self.move_of(partition)).collect()
    }
}

/// A quantity that can be shifted between brokers.
pub(super) trait Balance {
    fn load(&self, broker: usize) -> u64;

    /// Shifts some load. Returns false if that is not possible between these two brokers.
    fn shift(&mut self, from: usize, to: usize) -> bool;
}

/// Shifts load from the most loaded brokers to the least loaded, while they differ by more than `tolerance`. Returns
/// whether anything was shifted.
pub(super) fn level(balance: &mut dyn Balance, brokers: &[usize], tolerance: u64) -> bool {
    // A pass can make further shifts possible, so passes repeat until one shifts nothing.
    (0..MAX_PASSES).take_while(|_| level_once(balance, brokers, tolerance)).count() > 0
}

/// One pass of `level`. Returns whether anything was shifted.
/// A pair of brokers that has failed is not tried again, which bounds the searches that find nothing.
fn level_once(balance: &mut dyn Balance, brokers: &[usize], tolerance: u64) -> bool {
    let size = brokers.iter().max().map_or(0, |last| last + 1);
    let mut has_failed = vec![vec![false; size]; size];
    let mut is_finished = vec![false; size];
    let mut order = brokers.to_vec();
    let mut has_shifted = false;
    loop {
        order.shared_sort_by_key(|&broker| balance.load(broker));
        // The most loaded broker that is not finished gives to the least loaded one that it has not failed with.
        let Some(&from) = order.iter().rev().find(|&&broker| !is_finished[broker]) else { return has_shifted };
        let lighter = order.iter().take_while(|&&to| balance.load(to) + tolerance < balance.load(from));
        let to = lighter.copied().find(|&to| !has_failed[from][to]);
        match to {
            Some(to) if balance.shift(from, to) => has_shifted = true,
            Some(to) => has_failed[from][to] = true,
            None => is_finished[from] = true,
        }
    }
}
