//! Evening out preferred leaders by reordering replicas.
//!
//! Two brokers without a common partition can still pass a leadership along a chain of brokers (an augmenting path), so
//! the result is the most even one that the assignment allows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use types::SharedSort;

use super::Goal;
use super::layout::{Balance, Layout, level};

/// A partition whose leader may change. Those that the plan changes anyway sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    is_unchanged: bool,
    partition: usize,
}

struct Leaders<'a, 'b> {
    layout: &'a mut Layout<'b>,
    counts: Vec<u64>,
    /// By leader and follower, the partitions that the follower could lead instead. No set is empty.
    handovers: Vec<BTreeMap<usize, BTreeSet<Candidate>>>,
}

pub(super) fn even_out(layout: &mut Layout<'_>, goal: Goal) {
    let (brokers, size) = (layout.available.clone(), layout.brokers.len());
    let mut leaders = Leaders { layout, counts: vec![0; size], handovers: vec![BTreeMap::new(); size] };
    for partition in 0..leaders.layout.partitions.len() {
        let Some(&leader) = leaders.layout.replicas[partition].first() else { continue };
        leaders.counts[leader] += 1;
        let is_unchanged = !leaders.layout.is_changed(partition);
        if goal == Goal::Rebalance || !is_unchanged {
            leaders.offer(Candidate { is_unchanged, partition });
        }
    }
    level(&mut leaders, &brokers, 1);
}

impl Leaders<'_, '_> {
    fn offer(&mut self, candidate: Candidate) {
        let replicas = &self.layout.replicas[candidate.partition];
        for &follower in replicas[1..].iter().filter(|&&broker| self.layout.brokers[broker].is_available) {
            self.handovers[replicas[0]].entry(follower).or_default().insert(candidate);
        }
    }

    fn hand_over(&mut self, from: usize, to: usize) {
        let Some(&candidate) = self.handovers[from].get(&to).and_then(BTreeSet::first) else { return };
        let replicas = &mut self.layout.replicas[candidate.partition];
        for follower in &replicas[1..] {
            let Some(candidates) = self.handovers[from].get_mut(follower) else { continue };
            candidates.remove(&candidate);
            if candidates.is_empty() {
                self.handovers[from].remove(follower);
            }
        }
        replicas.shared_sort_by_key(|&broker| broker != to);
        self.counts[from] -= 1;
        self.counts[to] += 1;
        self.offer(Candidate { is_unchanged: false, ..candidate });
    }

    /// A breadth-first search. Returns each reached broker's predecessor on a shortest chain.
    fn chain(&self, from: usize, to: usize) -> Option<Vec<Option<usize>>> {
        let (mut previous, mut queue) = (vec![None; self.counts.len()], VecDeque::from([from]));
        while let Some(broker) = queue.pop_front() {
            self.layout.steps.set(self.layout.steps.get() + 1);
            if self.handovers[broker].contains_key(&to) {
                previous[to] = Some(broker);
                return Some(previous);
            }
            for &next in self.handovers[broker].keys() {
                if next != from && previous[next].is_none() {
                    previous[next] = Some(broker);
                    queue.push_back(next);
                }
            }
        }
        None
    }
}

impl Balance for Leaders<'_, '_> {
    fn load(&self, broker: usize) -> u64 {
        self.counts[broker]
    }

    fn shift(&mut self, from: usize, to: usize) -> bool {
        let Some(previous) = self.chain(from, to) else { return false };
        let mut broker = to;
        while let Some(leader) = previous[broker] {
            self.hand_over(leader, broker);
            broker = leader;
        }
        true
    }
}
