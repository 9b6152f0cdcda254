//! Evening out traffic by changing preferred leaders, which copies nothing.
//!
//! A busy broker gives a leadership to one of that partition's followers, and gets a quieter one in return, so that
//! the numbers of leaders stay even. A swap *gains* what it brings both brokers closer to their mean.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::layout::{Balance, Layout, level};

/// Leaders are swapped until no broker is more than this percentage above the mean.
const EVEN_PERCENT: u64 = 5;
/// A coordinator that moves must load its state, and its clients wait meanwhile. So a partition of an internal topic is
/// only ever given in return, and only to a broker that is still this far above the mean after all other swaps.
const COORDINATOR_PERCENT: u64 = 10;
/// A broker may always be this many bytes per second above the mean.
const MIN_EXCESS: u64 = 16 << 10;
/// A swap must gain at least the mean divided by this.
const GAIN_DIVISOR: u64 = 500;
/// The same for a swap that may move a coordinator.
const COORDINATOR_GAIN_DIVISOR: u64 = 50;
/// Two partitions count as equally busy if their traffic differs by less than the busier one's divided by this. Such a
/// small difference can reverse at any time.
const MIN_DIFFERENCE_DIVISOR: u64 = 5;
/// How many leaderships on each side of the ideal one are tried in return for a busy one.
const NEIGHBOURS: usize = 8;

/// The mean traffic of the available brokers.
pub(crate) fn mean(layout: &Layout<'_>) -> u64 {
    let total = layout.available.iter().map(|&broker| layout.brokers[broker].traffic).fold(0, u64::saturating_add);
    total / layout.available.len().max(1) as u64
}

/// The traffic that exceeds the mean by this percentage, or by `MIN_EXCESS` if that is more.
fn limit(mean: u64, percent: u64) -> u64 {
    mean.saturating_add((mean / 100 * percent).max(MIN_EXCESS))
}

/// The busiest broker, if it is more than this percentage above the mean.
pub(crate) fn busiest_above(layout: &Layout<'_>, percent: u64) -> Option<usize> {
    let busiest = layout.available.iter().copied().max_by_key(|&broker| layout.brokers[broker].traffic)?;
    (layout.brokers[busiest].traffic > limit(mean(layout), percent)).then_some(busiest)
}

/// Swaps preferred leaders in two passes. Only the second may move partitions of internal topics, whose leaders are
/// coordinators.
pub(crate) fn even_out(layout: &mut Layout<'_>) {
    let brokers = layout.available.clone();
    let mean = mean(layout);
    // `level` calls `Balance::shift` for pairs of a busy and a quieter broker. It needs no tolerance, because `shift`
    // decides what is worthwhile.
    level(&mut Swaps { layout, mean, returns_coordinators: false }, &brokers, 0);
    level(&mut Swaps { layout, mean, returns_coordinators: true }, &brokers, 0);
}

struct Swaps<'a, 'b> {
    layout: &'a mut Layout<'b>,
    mean: u64,
    returns_coordinators: bool,
}

/// A leadership that one broker could give to another. Of equally busy ones, the cheapest sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Offer {
    /// The leader's traffic minus a follower's.
    traffic: u64,
    /// 1 if the plan does not change the partition anyway.
    cost: u64,
    partition: usize,
}

/// A partition and its new leader.
type Handover = (usize, usize);

/// A swap's gain, capped at the giver's excess over the mean, and its cost. A greater rank is better.
type Rank = (u64, Reverse<u64>);

impl Swaps<'_, '_> {
    /// The leaderships that a broker may give away.
    fn offers(&self, from: usize, with_coordinators: bool) -> Vec<Offer> {
        let layout = &*self.layout;
        let mut offers = Vec::new();
        for &partition in
            layout.brokers[from].partitions.iter().filter(|&&partition| layout.replicas[partition][0] == from)
        {
            let described = layout.partitions[partition];
            let is_coordinator = types::is_internal(&described.key.topic);
            // A partition is pinned if the operator says so or it cannot move now, and pinned for traffic if it has
            // moved recently.
            if described.is_pinned || described.is_pinned_for_traffic || (is_coordinator && !with_coordinators) {
                continue;
            }
            // The broker stays a follower, so it loses only the difference between a leader's traffic and a follower's.
            let traffic = layout.traffic_of(partition, true) - layout.traffic_of(partition, false);
            offers.push(Offer { traffic, cost: (!layout.is_changed(partition)).into(), partition });
        }
        offers
    }

    fn min_gain(&self) -> u64 {
        let divisor = if self.returns_coordinators { COORDINATOR_GAIN_DIVISOR } else { GAIN_DIVISOR };
        (self.mean / divisor).max(1)
    }

    /// `None` if the swap is not worthwhile.
    fn rank(&self, from: usize, to: usize, given: Offer, returned: Option<Offer>) -> Option<Rank> {
        let gap = self.load(from) - self.load(to);
        let need = self.load(from) - self.mean;
        let shifted = given.traffic.saturating_sub(returned.map_or(0, |offer| offer.traffic));
        // What is shifted beyond half the gap makes `to` the busier broker, and reduces the gain.
        let gain = shifted.min(gap.saturating_sub(shifted));
        let cost = given.cost + returned.map_or(0, |offer| offer.cost);

        let is_worthwhile = gain >= self.min_gain() && shifted >= given.traffic / MIN_DIFFERENCE_DIVISOR;
        is_worthwhile.then_some((gain.min(need), Reverse(cost)))
    }

    /// The swap between two brokers that gains what `from` needs at the lowest cost, or else gains the most.
    fn direct_swap(&self, from: usize, to: usize, outgoing: &[Offer]) -> Option<Vec<Handover>> {
        let mut incoming = self.offers(to, self.returns_coordinators);
        // A leadership can only pass to a broker that has a replica of the partition.
        incoming.retain(|offer| self.layout.holds(from, offer.partition));
        incoming.sort_unstable();

        let gap = self.load(from) - self.load(to);
        // A broker with more leaders can give one away without making the numbers less even.
        let needs_no_return = self.layout.brokers[from].leaders > self.layout.brokers[to].leaders;
        let mut best: Option<(Rank, Offer, Option<Offer>)> = None;
        for &given in outgoing {
            // A return with this traffic would make the two brokers equal. The zeros make it sort first among its
            // equals.
            let ideal = Offer { traffic: given.traffic.saturating_sub(gap / 2), cost: 0, partition: 0 };
            let position = incoming.partition_point(|offer| *offer < ideal);
            let near = &incoming[position.saturating_sub(NEIGHBOURS)..incoming.len().min(position + NEIGHBOURS)];

            // `None` stands for giving the leadership away without a return.
            for returned in near.iter().copied().map(Some).chain(needs_no_return.then_some(None)) {
                if let Some(rank) = self.rank(from, to, given, returned)
                    && best.is_none_or(|(best, ..)| rank > best)
                {
                    best = Some((rank, given, returned));
                }
            }
        }

        let (_, given, returned) = best?;
        let mut handovers = vec![(given.partition, to)];
        handovers.extend(returned.map(|offer| (offer.partition, from)));
        Some(handovers)
    }

    /// The fallback if `direct_swap` finds nothing. `from` gives `to` the best of the `outgoing` leaderships. In
    /// return, `to` gives a quiet one to another broker, which does the same, until one reaches `from`. So every broker
    /// keeps its number of leaders. A leadership is quiet if it has at most a fifth of the given one's traffic.
    ///
    /// A breadth-first search finds the shortest chain. Returns `None` if no offer is worthwhile, if there is no chain,
    /// or if the chain that was found would leave a broker as busy as `from` is.
    fn swap_along_chain(&self, from: usize, to: usize, outgoing: &[Offer]) -> Option<Vec<Handover>> {
        // The returned leadership is not known yet, and will be quiet, so the offers are ranked without one.
        let ranked = outgoing.iter().filter_map(|&offer| Some((self.rank(from, to, offer, None)?, offer)));
        let (_, given) = ranked.max()?;

        // For each broker that is reached: the broker before it, and the leadership that it gets from that one.
        let mut received: Vec<Option<(usize, Offer)>> = vec![None; self.layout.brokers.len()];
        let mut queue = VecDeque::from([to]);
        while received[from].is_none() {
            let giver = queue.pop_front()?;
            let mut quiet = self.offers(giver, self.returns_coordinators);
            quiet.retain(|offer| offer.traffic <= given.traffic / MIN_DIFFERENCE_DIVISOR);
            quiet.sort_unstable();
            for offer in quiet {
                // The first replica is the preferred leader, `giver`. Only its followers can take over without copying
                // data.
                for &next in &self.layout.replicas[offer.partition][1..] {
                    if next != to && self.layout.brokers[next].is_available && received[next].is_none() {
                        received[next] = Some((giver, offer));
                        queue.push_back(next);
                    }
                }
            }
        }

        // Each broker of the chain must end below the present traffic of `from`, or the swaps might never end.
        let mut handovers = vec![(given.partition, to)];
        let mut broker = from;
        let mut passed_on = given;
        loop {
            // The walk goes back from `from` to `to`. Only `to` has no entry: it receives the busy leadership from
            // `from`.
            let (giver, offer) = received[broker].unwrap_or((from, given));
            let after = self.load(broker).saturating_add(offer.traffic).saturating_sub(passed_on.traffic);
            if after >= self.load(from) {
                return None;
            }
            if broker == to {
                return Some(handovers);
            }
            handovers.push((offer.partition, broker));
            broker = giver;
            passed_on = offer;
        }
    }
}

impl Balance for Swaps<'_, '_> {
    fn load(&self, broker: usize) -> u64 {
        self.layout.brokers[broker].traffic
    }

    /// Makes one swap that relieves `from`. Returns false if it needs none, or none is worthwhile.
    fn shift(&mut self, from: usize, to: usize) -> bool {
        let percent = if self.returns_coordinators { COORDINATOR_PERCENT } else { EVEN_PERCENT };
        if self.load(from) <= limit(self.mean, percent) {
            return false;
        }
        // A coordinator's partition is only ever given in return, as `COORDINATOR_PERCENT` explains.
        let with_coordinators = false;
        let mut outgoing = self.offers(from, with_coordinators);
        outgoing.retain(|offer| offer.traffic >= self.min_gain() && self.layout.holds(to, offer.partition));
        if outgoing.is_empty() {
            return false;
        }

        let swap = self.direct_swap(from, to, &outgoing).or_else(|| self.swap_along_chain(from, to, &outgoing));
        let Some(handovers) = swap else { return false };
        for (partition, leader) in handovers {
            self.layout.promote(partition, leader);
        }
        true
    }
}
