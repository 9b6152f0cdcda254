//! Moving replicas off the brokers whose disks are nearly full.
//!
//! Brokers and partitions are indexes into the `Layout`, the planned placement. Its `available` brokers are those that
//! may give and receive replicas. A broker's `excess_bytes` are those that it must lose because its disks are nearly
//! full. A pinned partition is one that the plan must leave in place.

use std::collections::BTreeSet;

use types::NodeId;

use super::layout::Layout;

/// A replica is not worth its move if it is smaller than this fraction of what its broker must lose.
const MIN_SIZE_DIVISOR: u64 = 1_000;

/// Why a broker stays full. If its replicas meet several obstacles, the latest variant in this list is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StaysFull {
    /// All its replicas that are worth a move leave it, and that is not enough.
    OtherFiles,
    /// A replica belongs to a partition that the plan must leave in place.
    Pinned,
    /// Each broker that the racks allow has a replica of the partition already.
    NoTarget,
    /// No broker that may take a replica has the disk space for it.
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
        // The smallest replica that covers the excess is preferred, unless it is over twice the excess. The largest one
        // below the excess then comes first, if there is one.
        let larger = by_size.range((excess, 0)..).next();
        let smaller = by_size.range(..(excess, 0)).next_back();
        let chosen = larger.filter(|(size, _)| size / 2 <= excess).or(smaller).or(larger);
        let Some(&(size, partition)) = chosen else { return Err(obstacle) };
        by_size.remove(&(size, partition));

        // `may_move` checks the racks and the pin, and that the target has no replica of the partition yet.
        let allowed: Vec<usize> =
            layout.available.iter().copied().filter(|&to| layout.may_move(partition, from, to)).collect();
        let with_space = allowed.iter().copied().filter(|&to| layout.fits(partition, to));
        // `spare_bytes` is a broker's free space, less its reserve, which no move may use only to even out the load,
        // and less the space for its daily peak of disk usage.
        // The emptiest broker is often the target of a long drain, so one that can copy at once comes first.
        if let Some(to) = with_space.max_by_key(|&to| (!layout.brokers[to].is_busy, layout.spare_bytes(to))) {
            layout.relocate(partition, from, to);
            excess = excess.saturating_sub(size);
        } else if !allowed.is_empty() {
            obstacle = StaysFull::NoSpace;
        } else if layout.partitions[partition].is_pinned {
            // The greatest variant is reported. That is `NoSpace`, so the branch above needs no `max`.
            obstacle = obstacle.max(StaysFull::Pinned);
        } else {
            obstacle = obstacle.max(StaysFull::NoTarget);
        }
    }
    Ok(())
}
