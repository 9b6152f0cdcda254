//! Evening out preferred leaders by reordering replicas.
//!
//! Two brokers without a common partition can still pass a leadership along a chain of brokers (an augmenting path), so
//! the result is the most even one that the assignment allows.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::layout::{Balance, Layout, level};

/// How many partitions are compared by topic for one change.
const CANDIDATES: usize = 16;

/// The partitions whose leader may change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All, except the pinned ones (`vltava.balancer.pinned`) that the plan has not changed.
    All,
    /// Those that the plan changes anyway.
    Changed,
}

/// A partition whose leader may change. Those that the plan changes anyway sort first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    is_unchanged: bool,
    partition: usize,
}

struct Leaders<'a, 'b> {
    /// The assignment that is being planned. Brokers and partitions are indices into it, and a partition's first
    /// replica is its preferred leader.
    layout: &'a mut Layout<'b>,
    /// By leader and follower, the partitions that the follower could lead instead. No set is empty.
    handovers: Vec<BTreeMap<usize, BTreeSet<Candidate>>>,
}

/// Changes preferred leaders until their numbers on the available brokers differ by at most one, if possible.
pub(crate) fn even_out(layout: &mut Layout<'_>, scope: Scope) {
    let brokers = layout.available.clone();
    let size = layout.brokers.len();
    let mut leaders = Leaders { layout, handovers: vec![BTreeMap::new(); size] };
    for partition in 0..leaders.layout.partitions.len() {
        let is_unchanged = !leaders.layout.is_changed(partition);
        if !is_unchanged || (scope == Scope::All && !leaders.layout.partitions[partition].is_pinned) {
            leaders.offer(Candidate { is_unchanged, partition });
        }
    }
    let tolerance = 1;
    // `level` calls `Balance::shift` for pairs of brokers whose numbers differ by more than the tolerance.
    level(&mut leaders, &brokers, tolerance);
}

impl Leaders<'_, '_> {
    /// Records that each available follower of the partition could take over its leadership.
    fn offer(&mut self, candidate: Candidate) {
        let replicas = &self.layout.replicas[candidate.partition];
        for &follower in replicas.iter().skip(1).filter(|&&broker| self.layout.brokers[broker].is_available) {
            self.handovers[replicas[0]].entry(follower).or_default().insert(candidate);
        }
    }

    /// Makes the broker `to` the preferred leader of one partition in place of `from`, if it follows any of them.
    /// To spread each topic's leaders too, it prefers the topic in which `from` leads the most relative to `to`.
    fn hand_over(&mut self, from: usize, to: usize) {
        let layout = &*self.layout;
        // `in_topic_of` gives a broker's numbers of replicas and of leaders in the partition's topic.
        let surplus = |partition: usize| layout.in_topic_of(from, partition)[1] - layout.in_topic_of(to, partition)[1];
        // Only the first candidates are compared, which bounds the cost. Among equal ones, the first wins, so a
        // partition that the plan changes anyway is preferred.
        let candidates = self.handovers[from].get(&to).into_iter().flatten().take(CANDIDATES);
        let Some(&candidate) = candidates.min_by_key(|offered| Reverse(surplus(offered.partition))) else { return };

        // The partition gets another leader, so its entries under the old one are removed, and `offer` adds the new
        // ones.
        for follower in &layout.replicas[candidate.partition][1..] {
            let Some(candidates) = self.handovers[from].get_mut(follower) else { continue };
            candidates.remove(&candidate);
            if candidates.is_empty() {
                self.handovers[from].remove(follower);
            }
        }
        // `promote` moves `to` to the front of the partition's replicas, and updates the brokers' counts.
        self.layout.promote(candidate.partition, to);
        self.offer(Candidate { is_unchanged: false, ..candidate });
    }

    /// A breadth-first search. Returns each reached broker's predecessor on a shortest chain.
    /// Returns `None` if no chain of handovers leads from `from` to `to`.
    fn chain(&self, from: usize, to: usize) -> Option<Vec<Option<usize>>> {
        let mut previous = vec![None; self.handovers.len()];
        let mut queue = VecDeque::from([from]);
        while let Some(broker) = queue.pop_front() {
            // Tests check with this counter how the cost grows.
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
        self.layout.brokers[broker].leaders
    }

    fn shift(&mut self, from: usize, to: usize) -> bool {
        let Some(previous) = self.chain(from, to) else { return false };
        // The chain is walked from its end. Each broker in between gives one leadership and gets one, so its count
        // stays.
        let mut broker = to;
        while let Some(leader) = previous[broker] {
            self.hand_over(leader, broker);
            broker = leader;
        }
        true
    }
}
