//! The assignment that the planner changes. Brokers, racks and partitions are indices here.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use types::{NodeId, SharedSort};

use super::{Broker, Goal, MAX_PASSES, Move, Partition, State};

/// A broker and what it holds in the plan so far.
pub(super) struct Load {
    pub(super) id: NodeId,
    /// `None` for a broker without a rack.
    pub(super) rack: Option<usize>,
    pub(super) is_available: bool,
    pub(super) free_bytes: u64,
    pub(super) disk_bytes: u64,
    pub(super) bytes: u64,
    pub(super) partitions: BTreeSet<usize>,
}

impl Load {
    /// A new replica must be smaller than this.
    pub(super) fn room(&self) -> u64 {
        self.free_bytes.min(self.disk_bytes)
    }
}

pub(super) struct Layout<'a> {
    pub(super) partitions: &'a [Partition],
    pub(super) brokers: Vec<Load>,
    /// The brokers of each partition, the preferred leader first.
    pub(super) replicas: Vec<Vec<usize>>,
    /// The brokers that may give and receive replicas.
    pub(super) available: Vec<usize>,
    /// Counts the moves that were considered. Tests check with it how the cost grows.
    pub(super) steps: Cell<u64>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(brokers: &[Broker], partitions: &'a [Partition], goal: Goal) -> Layout<'a> {
        let known: BTreeMap<NodeId, &Broker> = brokers.iter().map(|it| (it.id, it)).collect();
        let ids: BTreeSet<NodeId> =
            known.keys().chain(partitions.iter().flat_map(|it| &it.replicas)).copied().collect();
        let indices: BTreeMap<NodeId, usize> = ids.iter().copied().zip(0..).collect();
        let load = |id: &NodeId| {
            let broker = known.get(id);
            let rack = broker.and_then(|it| it.rack.as_ref());
            Load {
                id: *id,
                rack: rack.and_then(|rack| brokers.iter().position(|it| it.rack.as_ref() == Some(rack))),
                is_available: broker.is_some_and(|it| it.state == State::Available) && goal != Goal::Drain(*id),
                free_bytes: broker.map_or(0, |it| it.free_bytes),
                disk_bytes: broker.map_or(0, |it| it.disk_bytes),
                bytes: 0,
                partitions: BTreeSet::new(),
            }
        };
        let mut brokers: Vec<Load> = ids.iter().map(load).collect();
        let replicas: Vec<Vec<usize>> =
            partitions.iter().map(|it| it.replicas.iter().map(|id| indices[id]).collect()).collect();
        for (partition, holders) in replicas.iter().enumerate() {
            for &broker in holders {
                brokers[broker].partitions.insert(partition);
                brokers[broker].bytes += partitions[partition].bytes;
            }
        }
        let available = (0..brokers.len()).filter(|&broker| brokers[broker].is_available).collect();
        Layout { partitions, brokers, replicas, available, steps: Cell::new(0) }
    }

    pub(super) fn count(&self, broker: usize) -> u64 {
        self.brokers[broker].partitions.len() as u64
    }

    pub(super) fn size(&self, partition: usize) -> u64 {
        self.partitions[partition].bytes
    }

    pub(super) fn holds(&self, broker: usize, partition: usize) -> bool {
        self.replicas[partition].contains(&broker)
    }

    /// Whether the broker has the partition on disk now, before any move.
    fn held(&self, broker: usize, partition: usize) -> bool {
        self.partitions[partition].replicas.contains(&self.brokers[broker].id)
    }

    /// The number of the partition's replicas in this broker's rack.
    pub(super) fn in_rack_of(&self, broker: usize, partition: usize) -> usize {
        let rack = self.brokers[broker].rack;
        self.replicas[partition].iter().filter(|&&other| self.brokers[other].rack == rack).count()
    }

    /// Whether the move leaves the partition spread over the racks at least as evenly as before.
    pub(super) fn may_move(&self, partition: usize, from: usize, to: usize) -> bool {
        self.steps.set(self.steps.get() + 1);
        !self.holds(to, partition)
            && (self.brokers[from].rack == self.brokers[to].rack
                || self.in_rack_of(to, partition) < self.in_rack_of(from, partition))
    }

    /// A broker without free space takes no replica, not even an empty one.
    pub(super) fn fits(&self, partition: usize, broker: usize) -> bool {
        self.size(partition) < self.brokers[broker].room() || self.held(broker, partition)
    }

    /// Moves a replica. The space of a replica that exists on disk is not reused: the moves can end in any order.
    pub(super) fn relocate(&mut self, partition: usize, from: usize, to: usize) {
        let size = self.size(partition);
        if !self.held(from, partition) {
            self.brokers[from].free_bytes += size;
        }
        if !self.held(to, partition) {
            self.brokers[to].free_bytes -= size;
        }
        self.brokers[from].bytes -= size;
        self.brokers[from].partitions.remove(&partition);
        self.brokers[to].bytes += size;
        self.brokers[to].partitions.insert(partition);
        self.replicas[partition].iter_mut().filter(|broker| **broker == from).for_each(|broker| *broker = to);
    }

    fn ids(&self, partition: usize) -> impl Iterator<Item = NodeId> + '_ {
        self.replicas[partition].iter().map(|&broker| self.brokers[broker].id)
    }

    pub(super) fn is_changed(&self, partition: usize) -> bool {
        !self.ids(partition).eq(self.partitions[partition].replicas.iter().copied())
    }

    pub(super) fn moves(&self) -> Vec<Move> {
        let changed = self.partitions.iter().enumerate().filter(|(partition, _)| self.is_changed(*partition));
        let moves = changed.map(|(partition, it)| Move {
            key: it.key.clone(),
            from: it.replicas.clone(),
            to: self.ids(partition).collect(),
            bytes: it.bytes,
        });
        moves.collect()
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
    (0..MAX_PASSES).take_while(|_| level_once(balance, brokers, tolerance)).count() > 0
}

/// A pair of brokers that has failed is not tried again, which bounds the searches that find nothing.
fn level_once(balance: &mut dyn Balance, brokers: &[usize], tolerance: u64) -> bool {
    let size = brokers.iter().max().map_or(0, |last| last + 1);
    let (mut has_failed, mut is_finished) = (vec![vec![false; size]; size], vec![false; size]);
    let (mut order, mut has_shifted) = (brokers.to_vec(), false);
    loop {
        order.shared_sort_by_key(|&broker| balance.load(broker));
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
