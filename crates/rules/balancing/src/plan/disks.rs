//! Moving replicas off the brokers whose disks are nearly full.

use std::collections::BTreeSet;

use types::NodeId;

use super::layout::Layout;

/// A replica is not worth its move if it is smaller than this fraction of what its broker must lose.
const MIN_SIZE_DIVISOR: u64 = 1_000;

/// Why a broker stays full. If its replicas have several obstacles, the last one here is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StaysFull {
    /// All its replicas that are worth a move leave it, and that is not enough.
    OtherFiles,
    Pinned,
    /// Each broker that the racks allow has a replica of the partition already.
    NoTarget,
    NoSpace,
}

/// Takes each broker's `excess_bytes` off it. Returns the brokers for which that is not possible.
pub(crate) fn relieve(layout: &mut Layout<'_>) -> Vec<(NodeId, StaysFull)> {
    let mut still_full = Vec::new();
    for from in 0..layout.brokers.len() {
        if layout.brokers[from].excess_bytes > 0
            && let Err(obstacle) = relieve_broker(layout, from)
        {
            still_full.push((layout.brokers[from].id, obstacle));
        }
    }
    still_full
}

/// Moves replicas off a broker until it has lost its excess bytes. After an error, the moves made so far stay.
fn relieve_broker(layout: &mut Layout<'_>, from: usize) -> Result<(), StaysFull> {
    let mut obstacle = StaysFull::OtherFiles;
    let mut excess = layout.brokers[from].excess_bytes;
    let sizes = layout.brokers[from].partitions.iter().map(|&partition| (layout.size(partition), partition));
    let mut by_size: BTreeSet<(u64, usize)> = sizes.filter(|(size, _)| *size > excess / MIN_SIZE_DIVISOR).collect();

    while excess > 0 {
        // One replica that suffices, unless smaller ones copy much less.
        let larger = by_size.range((excess, 0)..).next();
        let smaller = by_size.range(..(excess, 0)).next_back();
        // A replica of more than twice the excess is chosen only if no smaller one is left.
        let chosen = larger.filter(|(size, _)| size / 2 <= excess).or(smaller).or(larger);
        let Some(&(size, partition)) = chosen else { return Err(obstacle) };
        by_size.remove(&(size, partition));

        // `may_move` checks the racks and the pin, and that the target has no replica of the partition yet.
        let allowed: Vec<usize> =
            layout.available.iter().copied().filter(|&to| layout.may_move(partition, from, to)).collect();
        let with_space = allowed.iter().copied().filter(|&to| layout.fits(partition, to));
        if let Some(to) = with_space.max_by_key(|&to| layout.spare_bytes(to)) {
            layout.relocate(partition, from, to);
            excess = excess.saturating_sub(size);
        } else if !allowed.is_empty() {
            obstacle = StaysFull::NoSpace;
        } else if layout.partitions[partition].is_pinned {
            // The variants are ordered, and the greatest one is reported.
            obstacle = obstacle.max(StaysFull::Pinned);
        } else {
            obstacle = obstacle.max(StaysFull::NoTarget);
        }
    }
    Ok(())
}
