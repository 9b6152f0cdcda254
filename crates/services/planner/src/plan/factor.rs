//! Changes the replication factor. It only adds or only removes replicas of a partition.

use std::num::NonZeroUsize;

use super::layout::Layout;
use super::replicas::emptiest;
use super::{Broker, Goal, Move, Obstacle, Obstacles, Partition, missing_racks, reject, unusable_targets};

/// Returns the moves that give each of `partitions` this number of replicas, spread over racks and brokers.
pub fn change_factor(
    brokers: &[Broker],
    partitions: &[Partition],
    factor: NonZeroUsize,
) -> Result<Vec<Move>, Obstacles> {
    reject(missing_racks(brokers, Goal::Rebalance))?;
    let mut layout = Layout::new(brokers, partitions, Goal::Rebalance);
    let obstacles = partitions.iter().enumerate().filter_map(|(index, partition)| {
        Some((resize(&mut layout, index, factor.get()).err()?, Some(partition.key.clone())))
    });
    reject(obstacles.collect())?;
    let moves = layout.moves();
    reject(unusable_targets(brokers, &moves))?;
    Ok(moves)
}

fn resize(layout: &mut Layout<'_>, partition: usize, factor: usize) -> Result<(), Obstacle> {
    if layout.replicas[partition].len() != factor && !layout.partitions[partition].has_leader {
        return Err(Obstacle::NoLeader);
    }
    let size = layout.size(partition);
    while layout.replicas[partition].len() < factor {
        let candidates: Vec<usize> =
            layout.available.iter().copied().filter(|&to| !layout.holds(to, partition)).collect();
        let to = emptiest(layout, partition, &candidates, |to| layout.in_rack_of(to, partition));
        let to = to.unwrap_or(Err(Obstacle::TooFewBrokers))?;
        layout.replicas[partition].push(to);
        let load = &mut layout.brokers[to];
        load.partitions.insert(partition);
        (load.bytes, load.free_bytes) = (load.bytes + size, load.free_bytes - size);
    }
    while layout.replicas[partition].len() > factor {
        // Unavailable brokers go first, and the preferred leader goes last.
        let surplus = layout.replicas[partition].iter().copied().enumerate().max_by_key(|&(position, from)| {
            (!layout.brokers[from].is_available, position > 0, layout.in_rack_of(from, partition), layout.count(from))
        });
        let Some((position, from)) = surplus else { break };
        layout.replicas[partition].remove(position);
        layout.brokers[from].partitions.remove(&partition);
        layout.brokers[from].bytes -= size;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::plan::State;

    #[test]
    fn every_change_keeps_the_leader_and_uses_all_racks() {
        let broker = |id: i32| Broker {
            id,
            rack: Some((id % 3).to_string()),
            state: State::Available,
            free_bytes: 99,
            disk_bytes: 99,
        };
        let brokers: Vec<Broker> = (0..6).map(broker).collect();
        for (old, new) in (1..=6).flat_map(|old| (1..=7).map(move |new| (old, new))) {
            let partition = |number: i32| Partition {
                key: types::TopicPartition::new("t", number),
                replicas: (number..).take(old).map(|id| id % 6).collect(),
                bytes: 1,
                has_leader: true,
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
