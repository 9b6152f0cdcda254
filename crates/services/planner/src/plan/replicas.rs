//! Placing replicas: off a drained broker, across racks, and in equal numbers.

use std::cmp::Reverse;

use types::{NodeId, SharedSort};

use super::layout::{Balance, Layout, level};
use super::{Obstacle, Obstacles};

/// How many replicas are compared by size for one move.
const CANDIDATES: usize = 16;

/// Moves every replica off the broker, the largest first.
pub(super) fn drain(layout: &mut Layout<'_>, id: NodeId) -> Obstacles {
    let Some(from) = layout.brokers.iter().position(|broker| broker.id == id) else { return Vec::new() };
    let mut partitions: Vec<usize> = layout.brokers[from].partitions.iter().copied().collect();
    partitions.shared_sort_by_key(|&partition| Reverse(layout.size(partition)));
    let mut obstacles = Vec::new();
    for partition in partitions {
        match replacement(layout, partition, from) {
            Ok(to) => layout.relocate(partition, from, to),
            Err(obstacle) => obstacles.push((obstacle, Some(layout.partitions[partition].key.clone()))),
        }
    }
    obstacles
}

fn replacement(layout: &Layout<'_>, partition: usize, from: usize) -> Result<usize, Obstacle> {
    if !layout.partitions[partition].has_leader {
        return Err(Obstacle::NoLeader);
    }
    let mut candidates: Vec<usize> = layout.available.clone();
    candidates.retain(|&to| !layout.holds(to, partition));
    if candidates.is_empty() {
        return Err(Obstacle::TooFewBrokers);
    }
    let rack = layout.brokers[from].rack;
    let neighbours = |to: usize| layout.in_rack_of(to, partition) - usize::from(layout.brokers[to].rack == rack);
    if rack.is_some() && neighbours(from) == 0 {
        candidates.retain(|&to| neighbours(to) == 0);
    }
    emptiest(layout, partition, &candidates, neighbours).unwrap_or(Err(Obstacle::TooFewRacks))
}

/// The candidate with enough space that has the fewest `neighbours` in its rack, then the fewest replicas and bytes.
pub(super) fn emptiest(
    layout: &Layout<'_>,
    partition: usize,
    candidates: &[usize],
    neighbours: impl Fn(usize) -> usize,
) -> Option<Result<usize, Obstacle>> {
    let rank = |&to: &usize| (!layout.fits(partition, to), neighbours(to), layout.count(to), layout.brokers[to].bytes);
    let to = candidates.iter().copied().min_by_key(rank)?;
    Some(if layout.fits(partition, to) { Ok(to) } else { Err(Obstacle::NoSpace(layout.brokers[to].id)) })
}

/// Moves replicas out of a rack that has at least two more of a partition than another rack.
pub(super) fn spread_over_racks(layout: &mut Layout<'_>) -> Obstacles {
    let mut obstacles = Vec::new();
    let first_rack = layout.available.first().map(|&broker| layout.brokers[broker].rack);
    if layout.available.iter().all(|&broker| Some(layout.brokers[broker].rack) == first_rack) {
        return obstacles;
    }
    for partition in 0..layout.partitions.len() {
        if let Err(obstacle) = spread(layout, partition) {
            obstacles.push((obstacle, Some(layout.partitions[partition].key.clone())));
        }
    }
    obstacles
}

fn spread(layout: &mut Layout<'_>, partition: usize) -> Result<(), Obstacle> {
    loop {
        let neighbours = |broker: usize| layout.in_rack_of(broker, partition);
        let movable = layout.replicas[partition].iter().copied().filter(|&broker| layout.brokers[broker].is_available);
        let crowded = movable.max_by_key(|&broker| (neighbours(broker), layout.count(broker)));
        let Some(from) = crowded.filter(|&broker| neighbours(broker) > 1) else { return Ok(()) };
        let mut candidates: Vec<usize> = layout.available.clone();
        candidates.retain(|&to| !layout.holds(to, partition) && neighbours(to) + 2 <= neighbours(from));
        let Some(to) = emptiest(layout, partition, &candidates, neighbours) else { return Ok(()) };
        layout.relocate(partition, from, to?);
    }
}

/// Evens out the number of replicas. Without racks this takes the fewest moves possible.
pub(super) fn even_out(layout: &mut Layout<'_>) {
    let (brokers, cursors) = (layout.available.clone(), vec![0; layout.brokers.len()]);
    level(&mut Counts { layout, cursors }, &brokers, 1);
}

struct Counts<'a, 'b> {
    layout: &'a mut Layout<'b>,
    /// Where each broker's next search begins. The searches go round, so a replica that cannot move is rarely revisited.
    cursors: Vec<usize>,
}

impl Balance for Counts<'_, '_> {
    fn load(&self, broker: usize) -> u64 {
        self.layout.count(broker)
    }

    /// Prefers a replica whose size also evens out the bytes, so that few swaps are needed later.
    fn shift(&mut self, from: usize, to: usize) -> bool {
        let layout = &*self.layout;
        let (source, target, cursor) = (&layout.brokers[from], &layout.brokers[to], self.cursors[from]);
        let bytes = source.bytes.saturating_sub(target.bytes).min(target.free_bytes);
        let ideal = bytes / (layout.count(from) - layout.count(to));
        let round = source.partitions.range(cursor..).chain(source.partitions.range(..cursor)).copied();
        let movable = round.filter(|&partition| layout.may_move(partition, from, to) && layout.fits(partition, to));
        let candidates: Vec<usize> = movable.take(CANDIDATES).collect();
        let best = candidates.iter().min_by_key(|&&partition| layout.size(partition).abs_diff(ideal));
        let (Some(&partition), Some(&last)) = (best, candidates.last()) else { return false };
        self.cursors[from] = last + 1;
        self.layout.relocate(partition, from, to);
        true
    }
}

/// The brokers that stay short of replicas only because their disks are too full.
pub(super) fn lacking_space(layout: &Layout<'_>) -> Obstacles {
    let largest = layout.partitions.iter().map(|it| it.bytes).max().unwrap_or(0);
    let obstacle = |to: usize| {
        let mut fuller = layout.available.iter().filter(|&&from| layout.count(from) > layout.count(to) + 1);
        let partition = fuller.find_map(|&from| {
            layout.brokers[from].partitions.iter().find(|&&it| layout.may_move(it, from, to) && !layout.fits(it, to))
        })?;
        Some((Obstacle::NoSpace(layout.brokers[to].id), Some(layout.partitions[*partition].key.clone())))
    };
    let tight = layout.available.iter().copied().filter(|&to| layout.brokers[to].room() <= largest);
    tight.filter_map(obstacle).collect()
}
