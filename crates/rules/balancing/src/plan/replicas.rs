//! Placing replicas: off a drained broker, across racks, and in equal numbers.
//!
//! Brokers and partitions are indexes into the `Layout`, the planned placement. Its `available` brokers are those that
//! may give and receive replicas.

use std::cmp::Reverse;

use types::{NodeId, SharedSort};

use super::layout::{Balance, Layout, level};
use super::{Obstacle, Obstacles};

/// How many replicas are compared by topic and size for one move.
const CANDIDATES: usize = 32;
/// A replica is busy if it has this many times the traffic of its broker's mean replica.
const BUSY_FACTOR: u64 = 2;

/// Moves every replica off the brokers, the largest first.
/// Returns the partitions for which no replacement exists.
pub(super) fn drain(layout: &mut Layout<'_>, ids: &[NodeId]) -> Obstacles {
    let leaving = (0..layout.brokers.len()).filter(|&broker| ids.contains(&layout.brokers[broker].id));
    let mut replicas: Vec<(usize, usize)> = leaving
        .flat_map(|from| layout.brokers[from].partitions.iter().map(move |&partition| (partition, from)))
        .collect();
    // Equal sizes keep the order of the planner's input (`origins`). `shared_sort_by_key` works like `sort_by_key`.
    replicas.shared_sort_by_key(|&(partition, _)| (Reverse(layout.size(partition)), layout.origins[partition]));

    let mut obstacles = Vec::new();
    let no_unsuitable_brokers = &[];
    for (partition, from) in replicas {
        match replacement(layout, partition, from, no_unsuitable_brokers) {
            Ok(to) => layout.relocate(partition, from, to),
            Err(obstacle) => obstacles.push((obstacle, Some(layout.partitions[partition].key.clone()))),
        }
    }
    // A partition on several of the drained brokers can meet the same obstacle for each.
    obstacles.dedup();
    obstacles
}

/// The broker that should take a replica, apart from those in `unsuitable`. The partition keeps its number of racks.
pub(crate) fn replacement(
    layout: &Layout<'_>,
    partition: usize,
    from: usize,
    unsuitable: &[NodeId],
) -> Result<usize, Obstacle> {
    if !layout.partitions[partition].has_leader {
        return Err(Obstacle::NoLeader);
    }
    let mut candidates: Vec<usize> = layout.available.clone();
    candidates.retain(|&to| !layout.holds(to, partition) && !unsuitable.contains(&layout.brokers[to].id));
    if candidates.is_empty() {
        return Err(Obstacle::TooFewBrokers);
    }

    let rack = layout.brokers[from].rack;
    // The partition's other replicas in a broker's rack. A replica that is alone in its rack must stay alone.
    let neighbours = |to: usize| layout.in_rack_of(to, partition) - usize::from(layout.brokers[to].rack == rack);
    if rack.is_some() && neighbours(from) == 0 {
        candidates.retain(|&to| neighbours(to) == 0);
    }
    // There was a candidate before the rack filter, so `None` means that this filter has removed all.
    emptiest(layout, partition, &candidates, neighbours).unwrap_or(Err(Obstacle::TooFewRacks))
}

/// The candidate with enough space that has the fewest `neighbours` in its rack, then one whose replica may stay, then
/// one that keeps its reserve, and then the one with the fewest replicas, the fewest of this topic, and the least
/// traffic and bytes.
/// Returns `None` without a candidate, and an error if none has space. The reserve is the disk space that moves for an
/// even load leave free.
pub(super) fn emptiest(
    layout: &Layout<'_>,
    partition: usize,
    candidates: &[usize],
    neighbours: impl Fn(usize) -> usize,
) -> Option<Result<usize, Obstacle>> {
    let rank = |&to: &usize| {
        // `in_topic_of` gives a broker's numbers of replicas and of leaders in the partition's topic.
        let of_topic = layout.in_topic_of(to, partition)[0];
        let load = &layout.brokers[to];
        // A broker that is filled beyond its reserve soon has to give a replica away again.
        let uses_reserve = !layout.fits_above_reserve(partition, to);
        (
            !layout.fits(partition, to),
            neighbours(to),
            !layout.may_stay(to, partition),
            uses_reserve,
            layout.count(to),
            of_topic,
            load.traffic,
            load.bytes,
        )
    };
    let to = candidates.iter().copied().min_by_key(rank)?;
    Some(if layout.fits(partition, to) { Ok(to) } else { Err(Obstacle::NoSpace(layout.brokers[to].id)) })
}

/// Moves replicas out of a rack that has at least two more of a partition than another rack.
pub(crate) fn spread_over_racks(layout: &mut Layout<'_>) -> Obstacles {
    let mut obstacles = Vec::new();
    // With a single rack, or none, there is nothing to spread.
    let first_rack = layout.available.first().map(|&broker| layout.brokers[broker].rack);
    if layout.available.iter().all(|&broker| Some(layout.brokers[broker].rack) == first_rack) {
        return obstacles;
    }
    for partition in 0..layout.partitions.len() {
        // A pinned partition moves only in a drain, or to replace a lost replica.
        if layout.partitions[partition].is_pinned {
            continue;
        }
        if let Err(obstacle) = spread(layout, partition) {
            obstacles.push((obstacle, Some(layout.partitions[partition].key.clone())));
        }
    }
    obstacles
}

/// Moves replicas of one partition out of its most crowded rack, until no move improves the spread.
fn spread(layout: &mut Layout<'_>, partition: usize) -> Result<(), Obstacle> {
    loop {
        let neighbours = |broker: usize| layout.in_rack_of(broker, partition);
        let movable = layout.replicas[partition].iter().copied().filter(|&broker| layout.brokers[broker].is_available);
        let crowded = movable.max_by_key(|&broker| (neighbours(broker), layout.count(broker)));
        let Some(from) = crowded.filter(|&broker| neighbours(broker) > 1) else { return Ok(()) };
        let mut candidates: Vec<usize> = layout.available.clone();
        // With a difference of one, the two racks would only exchange their numbers.
        candidates.retain(|&to| !layout.holds(to, partition) && neighbours(to) + 2 <= neighbours(from));
        let Some(to) = emptiest(layout, partition, &candidates, neighbours) else { return Ok(()) };
        layout.relocate(partition, from, to?);
    }
}

/// Evens out the number of replicas. Without racks this takes the fewest moves possible.
pub(crate) fn even_out(layout: &mut Layout<'_>) {
    let brokers = layout.available.clone();
    let cursors = vec![0; layout.brokers.len()];
    let tolerance = 1;
    // `level` calls `Balance::shift` for pairs of brokers whose counts differ by more than the tolerance.
    level(&mut Counts { layout, cursors }, &brokers, tolerance);
}

struct Counts<'a, 'b> {
    layout: &'a mut Layout<'b>,
    /// Where each broker's next search begins. The searches go round, so a replica that cannot move is rarely
    /// revisited.
    cursors: Vec<usize>,
}

impl Balance for Counts<'_, '_> {
    fn load(&self, broker: usize) -> u64 {
        self.layout.count(broker)
    }

    /// Moves one replica. `from` has at least two replicas more than `to`. Returns false if none can move.
    ///
    /// It prefers the topic that is most uneven between the two, and then a size that evens out the bytes. Both save
    /// swaps of replicas in the plan's later phases. A busy replica of an uneven topic goes first, because no later
    /// phase moves a replica for its traffic.
    fn shift(&mut self, from: usize, to: usize) -> bool {
        let layout = &*self.layout;
        let source = &layout.brokers[from];
        let target = &layout.brokers[to];
        let cursor = self.cursors[from];

        // At the ideal size, the bytes become even together with the counts.
        let bytes = source.bytes.saturating_sub(target.bytes).min(target.free_bytes);
        let ideal_size = bytes / (layout.count(from) - layout.count(to));
        let from_cursor = source.partitions.range(cursor..).chain(source.partitions.range(..cursor)).copied();
        // `may_move` excludes pinned partitions, those that `to` has already, and moves that would worsen the spread
        // over racks. `fits` checks the disk space.
        let movable =
            from_cursor.filter(|&partition| layout.may_move(partition, from, to) && layout.fits(partition, to));
        let candidates: Vec<usize> = movable.take(CANDIDATES).collect();

        let busy_traffic = (source.traffic / layout.count(from)).saturating_mul(BUSY_FACTOR);
        let best = candidates.iter().min_by_key(|&&partition| {
            // This is how many more replicas of the topic `from` has than `to`. Index 1 would count the leaders.
            let surplus = layout.in_topic_of(from, partition)[0] - layout.in_topic_of(to, partition)[0];
            // The replica is rated by the traffic that it has as a follower.
            let is_leader = false;
            // With a surplus of 1, the two brokers would only exchange their numbers of this topic's replicas.
            let spreads_traffic = surplus > 1 && layout.traffic_of(partition, is_leader) > busy_traffic;
            (!spreads_traffic, Reverse(surplus), layout.size(partition).abs_diff(ideal_size))
        });

        let (Some(&partition), Some(&last)) = (best, candidates.last()) else { return false };
        self.cursors[from] = last + 1;
        self.layout.relocate(partition, from, to);
        true
    }
}

/// The brokers that stay short of replicas only because their disks are too full, even with their reserve.
pub(super) fn lacking_space(layout: &Layout<'_>) -> Obstacles {
    let largest = layout.partitions.iter().map(|partition| partition.bytes).max().unwrap_or(0);
    // The obstacle is a replica that a broker with at least two more could give to `to`, but for its size.
    let obstacle = |to: usize| {
        let mut fuller = layout.available.iter().filter(|&&from| layout.count(from) > layout.count(to) + 1);
        let partition = fuller.find_map(|&from| {
            // `free_capacity` is the free space that one replica can use, so at most that of one disk. `held` means
            // that the broker had the replica before the plan, so it needs no space for it.
            let is_too_large = |partition: usize| {
                layout.size(partition) >= layout.brokers[to].free_capacity() && !layout.held(to, partition)
            };
            layout.brokers[from]
                .partitions
                .iter()
                .find(|&&partition| layout.may_move(partition, from, to) && is_too_large(partition))
        })?;
        Some((Obstacle::NoSpace(layout.brokers[to].id), Some(layout.partitions[*partition].key.clone())))
    };
    // A broker that gives replicas away for its disk is meant to have fewer.
    // A broker with space for the largest replica need not be searched.
    let is_tight = |&to: &usize| layout.brokers[to].free_capacity() <= largest && layout.brokers[to].excess_bytes == 0;
    layout.available.iter().copied().filter(is_tight).filter_map(obstacle).collect()
}
