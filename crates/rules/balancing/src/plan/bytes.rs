//! Evening out bytes by swapping a large replica for a small one, which keeps the replica counts. A broker that has
//! more replicas than the other may also give one away without a swap.
//!
//! Brokers and partitions are indexes into the `Layout`, the planned placement. Its `available` brokers are those that
//! may give and receive replicas.

use std::collections::BTreeSet;

use super::layout::{Balance, Layout, level};

/// Brokers may differ by this fraction of the mean.
const TOLERANCE_DIVISOR: u64 = 10;
/// Brokers may always differ by this much, so that the normal growth of small logs causes no moves.
pub(super) const MIN_TOLERANCE: u64 = 64 << 20;
/// A swap may copy at most this many bytes for each byte by which it brings the two brokers closer to their mean.
const MAX_COST: u64 = 5;
/// A swap must gain at least this fraction of the mean replica size.
const MIN_GAIN_DIVISOR: u64 = 10;

/// Swaps replicas until the available brokers' bytes are within the tolerance, or no swap is worthwhile.
/// Returns whether any replica moved.
pub(super) fn even_out(layout: &mut Layout<'_>) -> bool {
    let brokers = layout.available.clone();
    let total: u64 = brokers.iter().map(|&broker| layout.brokers[broker].bytes).sum();
    let replicas: u64 = brokers.iter().map(|&broker| layout.count(broker)).sum();
    let mean = total / brokers.len().max(1) as u64;
    let tolerance = tolerance(mean);
    let min_gain = (total / replicas.max(1) / MIN_GAIN_DIVISOR).max(1);
    // `level` calls `Balance::shift` for pairs of a heavy and a light broker that differ by more than the tolerance.
    level(&mut Bytes { layout, mean, tolerance, min_gain }, &brokers, tolerance)
}

fn tolerance(mean: u64) -> u64 {
    (mean / TOLERANCE_DIVISOR).max(MIN_TOLERANCE)
}

struct Bytes<'a, 'b> {
    layout: &'a mut Layout<'b>,
    mean: u64,
    tolerance: u64,
    min_gain: u64,
}

/// Replicas as pairs of size and partition.
type BySize = BTreeSet<(u64, usize)>;

impl Bytes<'_, '_> {
    /// The replicas of `from` that are not pinned in place, and that the racks allow to move to `to`.
    fn movable(&self, from: usize, to: usize) -> BySize {
        let layout = &*self.layout;
        let movable = layout.brokers[from].partitions.iter().filter(|&&partition| layout.may_move(partition, from, to));
        movable.map(|&partition| (layout.size(partition), partition)).collect()
    }

    /// The bytes to transfer: until one of the brokers reaches the mean, and at most half their difference.
    fn amount(&self, from: usize, to: usize) -> u64 {
        let heavy = self.load(from);
        let light = self.load(to);
        match heavy > self.mean && self.mean > light {
            // The lower bound keeps the transfer from being tiny when one of the two is close to the mean.
            true => (heavy - self.mean).min(self.mean - light).max(self.tolerance / 2),
            false => (heavy - light) / 2,
        }
    }

    /// Whether to swap replicas of these two sizes between brokers that are `gap` bytes apart.
    fn is_worthwhile(&self, large: u64, small: u64, gap: u64) -> bool {
        let transferred = large.saturating_sub(small);
        // What is transferred beyond half the gap makes the other broker the heavier one, and reduces the gain.
        let gain = transferred.min(gap.saturating_sub(transferred));
        gain >= self.min_gain && gain.saturating_mul(MAX_COST) >= large + small
    }
}

impl Balance for Bytes<'_, '_> {
    fn load(&self, broker: usize) -> u64 {
        self.layout.brokers[broker].bytes
    }

    /// Makes all swaps between the two brokers in one pass, so their replicas are sorted only once. `from` is the
    /// heavier one. Returns whether any replica moved.
    fn shift(&mut self, from: usize, to: usize) -> bool {
        let outgoing = self.movable(from, to);
        let mut incoming = self.movable(to, from);
        let mut remaining = self.amount(from, to);
        let mut has_moved = false;
        // Each step moves the largest replica that is left, and takes the smallest suitable one in return.
        for &(size, given_partition) in outgoing.iter().rev() {
            // The rest is too small to matter, compared with the difference that is tolerated anyway.
            if remaining <= self.tolerance / 8 {
                break;
            }

            let gap = self.load(from) - self.load(to);
            // This is the minimum size of the replica in return. It keeps the net transfer below twice `remaining`,
            // where the overshoot would be as large as what remains now.
            let smallest = (size + 1).saturating_sub(2 * remaining);
            // If that minimum is zero, no replica need come back, provided that the counts do not become more uneven.
            // `fits` checks the receiving broker's disk space.
            let returned = match smallest == 0 && self.layout.count(from) > self.layout.count(to) {
                true => None,
                false => match incoming.range((smallest, 0)..).next() {
                    Some(&(size, returned_partition)) if self.layout.fits(returned_partition, from) => {
                        Some((size, returned_partition))
                    }
                    _ => continue,
                },
            };

            let returned_size = returned.map_or(0, |(size, _)| size);
            if !self.layout.fits(given_partition, to) || !self.is_worthwhile(size, returned_size, gap) {
                continue;
            }

            self.layout.relocate(given_partition, from, to);
            if let Some(returned) = returned {
                self.layout.relocate(returned.1, to, from);
                incoming.remove(&returned);
            }
            remaining = remaining.saturating_sub(size - returned_size);
            has_moved = true;
        }
        has_moved
    }
}
