//! Changes the replication factor. It only adds or only removes replicas of a partition.

use std::num::NonZeroUsize;

use types::SharedSort;

use super::layout::Layout;
use super::replicas::emptiest;
use super::{Broker, Move, Obstacle, Obstacles, Partition, missing_racks, reject, unusable_targets};

/// Returns the moves that give each of `partitions` this number of replicas, spread over racks and brokers.
pub fn change_factor(
    brokers: &[Broker],
    partitions: &[Partition],
    factor: NonZeroUsize,
) -> Result<Vec<Move>, Obstacles> {
    let no_leaving_brokers = &[];
    // This fails if only some of the brokers that may receive replicas have a rack.
    reject(missing_racks(brokers, no_leaving_brokers))?;
    let mut layout = Layout::new(brokers, partitions, no_leaving_brokers);
    // The layout has its own order of partitions, and `origins` restores that of the input.
    let mut order: Vec<usize> = (0..partitions.len()).collect();
    order.shared_sort_by_key(|&partition| layout.origins[partition]);

    // Every partition is resized, so that all obstacles are reported together. `reject` fails if there is any.
    let obstacles = order.into_iter().filter_map(|partition| {
        Some((resize(&mut layout, partition, factor.get()).err()?, Some(layout.partitions[partition].key.clone())))
    });
    reject(obstacles.collect())?;
    let moves = layout.moves();
    // The controller would reject or never complete a move that keeps a replica on a cordoned or down broker.
    reject(unusable_targets(brokers, &moves))?;
    Ok(moves)
}

/// Adds or removes replicas one at a time, until the partition has `factor` of them.
/// `layout` is the planned placement, in which partitions and brokers are indexes. `assign` replaces a partition's
/// planned replicas. It fails for a partition without a leader, from which new replicas would copy.
fn resize(layout: &mut Layout<'_>, partition: usize, factor: usize) -> Result<(), Obstacle> {
    if layout.replicas[partition].len() != factor && !layout.partitions[partition].has_leader {
        return Err(Obstacle::NoLeader);
    }

    while layout.replicas[partition].len() < factor {
        let candidates: Vec<usize> =
            layout.available.iter().copied().filter(|&to| !layout.holds(to, partition)).collect();
        // `in_rack_of` counts the partition's replicas in a broker's rack. `emptiest` prefers the lowest count, and
        // then the least loaded broker. It returns `None` without a candidate, and an error if none has enough disk
        // space.
        let to = emptiest(layout, partition, &candidates, |to| layout.in_rack_of(to, partition));
        let to = to.unwrap_or(Err(Obstacle::TooFewBrokers))?;
        layout.assign(partition, layout.replicas[partition].iter().copied().chain([to]).collect());
    }

    while layout.replicas[partition].len() > factor {
        // Unavailable brokers go first, and the preferred leader goes last.
        // Among the others, the replica in the most crowded rack goes, and then the one on the broker with most
        // replicas.
        let surplus = layout.replicas[partition].iter().copied().enumerate().max_by_key(|&(position, from)| {
            (!layout.brokers[from].is_available, position > 0, layout.in_rack_of(from, partition), layout.count(from))
        });
        let Some((_, from)) = surplus else { break };
        layout.assign(partition, layout.replicas[partition].iter().copied().filter(|&broker| broker != from).collect());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_change_keeps_the_leader_and_uses_all_racks() {
        let broker = |id: i32| Broker {
            id,
            rack: Some((id % 3).to_string()),
            free_bytes: 99,
            disk_bytes: 99,
            ..Broker::default()
        };
        let brokers: Vec<Broker> = (0..6).map(broker).collect();
        for (old, new) in (1..=6).flat_map(|old| (1..=7).map(move |new| (old, new))) {
            let partition = |number: i32| {
                let replicas = (number..).take(old).map(|id| id % 6).collect();
                Partition::new(types::TopicPartition::new("t", number), replicas, 1)
            };
            let planned =
                change_factor(&brokers, &Vec::from_iter((0..12).map(partition)), NonZeroUsize::new(new).unwrap());
            assert_eq!(planned.as_ref().ok().map(Vec::len), (new < 7).then_some(if old == new { 0 } else { 12 }));
            for it in planned.unwrap_or_default() {
                let distinct = |modulus: i32| it.to.iter().map(|id| id % modulus).collect::<BTreeSet<_>>().len();
                assert_eq!((it.to[0], distinct(6), distinct(3)), (it.from[0], new, new.min(3)), "{it:?}");
                assert_eq!(it.added().count(), new.saturating_sub(old));
            }
        }
    }
}
