//! Evening out traffic by swaps, which keep the numbers of each broker's replicas and leaders.
//!
//! Swapping preferred leaders copies nothing, so it comes first. A swap *gains* what it brings both brokers closer to
//! their mean.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use super::layout::{Balance, Layout, level};

/// Leaders are swapped until no broker is further above the mean.
const LEADER_PERCENT: u64 = 5;
/// The same for replicas.
const REPLICA_PERCENT: u64 = 10;
/// A broker may always be this many bytes per second above the mean.
const MIN_EXCESS: u64 = 16 << 10;
/// A swap must gain this fraction of the mean.
const LEADER_GAIN_DIVISOR: u64 = 500;
const REPLICA_GAIN_DIVISOR: u64 = 50;
/// Two partitions whose traffic differs by less than this fraction are equally busy. Tomorrow the other may be ahead.
const MIN_DIFFERENCE_DIVISOR: u64 = 5;
/// A swap may copy at most the traffic that it gains in this time, a month.
const MAX_PAYBACK_SECONDS: u64 = 30 * 86_400;
/// How many replicas on each side of the ideal one are tried in return for a busy one.
const NEIGHBOURS: usize = 8;

/// The limits on swapping replicas.
pub(crate) struct Copying {
    /// The replicas that a broker copies in the whole plan.
    pub(crate) max_copies: usize,
    /// The size of each broker's replicas stays in this range.
    pub(crate) bytes: RangeInclusive<u64>,
}

fn mean(layout: &Layout<'_>) -> u64 {
    let total = layout.available.iter().map(|&broker| layout.brokers[broker].traffic).fold(0, u64::saturating_add);
    total / layout.available.len().max(1) as u64
}

fn limit(mean: u64, percent: u64) -> u64 {
    mean.saturating_add((mean / 100 * percent).max(MIN_EXCESS))
}

/// The busiest broker, if it is more than this percentage above the mean.
pub(crate) fn busiest_above(layout: &Layout<'_>, percent: u64) -> Option<usize> {
    let busiest = layout.available.iter().copied().max_by_key(|&broker| layout.brokers[broker].traffic)?;
    (layout.brokers[busiest].traffic > limit(mean(layout), percent)).then_some(busiest)
}

/// Without `copying`, only leaders are swapped.
pub(crate) fn even_out(layout: &mut Layout<'_>, copying: Option<&Copying>) {
    let (brokers, mean) = (layout.available.clone(), mean(layout));
    level(&mut Swaps { layout, mean, copying: None }, &brokers, 0);
    if copying.is_some() && level(&mut Swaps { layout, mean, copying }, &brokers, 0) {
        level(&mut Swaps { layout, mean, copying: None }, &brokers, 0);
    }
}

/// Swaps replicas if it has `copying`, and otherwise leaders.
struct Swaps<'a, 'b> {
    layout: &'a mut Layout<'b>,
    mean: u64,
    copying: Option<&'a Copying>,
}

/// A replica or a leadership that one broker could give to another. Of equal ones, the cheapest sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    is_leader: bool,
    traffic: u64,
    /// The bytes to copy. For a leadership, 1 if the plan does not change the partition anyway.
    cost: u64,
    partition: usize,
}

/// What a swap gains of what is needed, and its cost. The greater is the better.
type Rank = (u64, Reverse<u64>);

impl Swaps<'_, '_> {
    fn offer(&self, partition: usize, from: usize, to: usize) -> Option<Offer> {
        let layout = &*self.layout;
        let it = layout.partitions[partition];
        // A coordinator that moves must load its state, and its clients wait meanwhile.
        if it.is_pinned || it.is_pinned_for_traffic || types::is_internal(&it.key.topic) {
            return None;
        }

        let is_leader = layout.replicas[partition][0] == from;
        let traffic = layout.traffic_of(partition, is_leader);
        if self.copying.is_some() {
            let cost = if layout.held(to, partition) { 0 } else { it.bytes };
            let may_move = layout.may_move(partition, from, to) && layout.fits(partition, to);
            return may_move.then_some(Offer { is_leader, traffic, cost, partition });
        }
        (is_leader && layout.holds(to, partition)).then(|| {
            let traffic = traffic - layout.traffic_of(partition, false);
            Offer { is_leader, traffic, cost: (!layout.is_changed(partition)).into(), partition }
        })
    }

    fn offers(&self, from: usize, to: usize) -> impl Iterator<Item = Offer> {
        self.layout.brokers[from].partitions.iter().filter_map(move |&partition| self.offer(partition, from, to))
    }

    fn keeps_bytes(&self, (from, given): (usize, Offer), (to, returned): (usize, Offer)) -> bool {
        let Some(copying) = self.copying else { return true };
        let (given, returned) = (self.layout.size(given.partition), self.layout.size(returned.partition));
        let after =
            [self.layout.brokers[from].bytes + returned - given, self.layout.brokers[to].bytes + given - returned];
        after.iter().all(|bytes| copying.bytes.contains(bytes))
    }

    /// The swap that gains what `from` needs at the lowest cost, or else gains the most.
    fn best_swap(&self, from: usize, to: usize) -> Option<(Offer, Option<Offer>)> {
        let divisor = if self.copying.is_some() { REPLICA_GAIN_DIVISOR } else { LEADER_GAIN_DIVISOR };
        let min_gain = (self.mean / divisor).max(1);
        let outgoing: Vec<Offer> = self.offers(from, to).filter(|it| it.traffic >= min_gain).collect();
        if outgoing.is_empty() {
            return None;
        }
        let mut incoming: Vec<Offer> = self.offers(to, from).collect();
        incoming.sort_unstable();

        let (gap, need) = (self.load(from) - self.load(to), self.load(from) - self.mean);
        let needs_no_return =
            self.copying.is_none() && self.layout.brokers[from].leaders > self.layout.brokers[to].leaders;
        let mut best: Option<(Rank, Offer, Option<Offer>)> = None;
        for given in outgoing {
            let ideal = Offer { traffic: given.traffic.saturating_sub(gap / 2), cost: 0, partition: 0, ..given };
            let position = incoming.partition_point(|it| *it < ideal);
            let near = &incoming[position.saturating_sub(NEIGHBOURS)..incoming.len().min(position + NEIGHBOURS)];
            let near = near.iter().filter(|it| it.is_leader == given.is_leader);
            let near = near.filter(|it| self.keeps_bytes((from, given), (to, **it))).map(|it| Some(*it));

            for returned in near.chain(needs_no_return.then_some(None)) {
                let shifted = given.traffic.saturating_sub(returned.map_or(0, |it| it.traffic));
                let gain = shifted.min(gap.saturating_sub(shifted));
                let cost = given.cost.saturating_add(returned.map_or(0, |it| it.cost));
                let rank = (gain.min(need), Reverse(cost));
                let is_significant = gain >= min_gain && shifted >= given.traffic / MIN_DIFFERENCE_DIVISOR;
                let is_worthwhile = is_significant && cost <= gain.saturating_mul(MAX_PAYBACK_SECONDS);
                if is_worthwhile && best.is_none_or(|(best, ..)| rank > best) {
                    best = Some((rank, given, returned));
                }
            }
        }
        best.map(|(_, given, returned)| (given, returned))
    }
}

impl Balance for Swaps<'_, '_> {
    fn load(&self, broker: usize) -> u64 {
        self.layout.brokers[broker].traffic
    }

    fn shift(&mut self, from: usize, to: usize) -> bool {
        let percent = if self.copying.is_some() { REPLICA_PERCENT } else { LEADER_PERCENT };
        let copies = self.layout.brokers[from].copies.max(self.layout.brokers[to].copies);
        if self.load(from) <= limit(self.mean, percent) || self.copying.is_some_and(|it| copies >= it.max_copies) {
            return false;
        }
        let Some((given, returned)) = self.best_swap(from, to) else { return false };

        for (offer, from, to) in [(Some(given), from, to), (returned, to, from)] {
            match offer {
                Some(offer) if self.copying.is_some() => self.layout.relocate(offer.partition, from, to),
                Some(offer) => self.layout.promote(offer.partition, to),
                None => {}
            }
        }
        true
    }
}
