//! Proposes replica assignments that spread partitions evenly over brokers, and each partition's replicas over racks.
//!
//! The brokers form a ring in which racks alternate as far as possible. A topic's leaders are assigned round-robin.
//! Followers are taken from the brokers after the leader, at a distance that grows with each pass around the ring.
//! Racks that have no replica yet are preferred.

use std::collections::BTreeMap;

use types::{NodeId, TopicPartition};

use super::AdminError;
use crate::cluster::Node;

/// Proposes replicas for these partitions, like `kafka-reassign-partitions.sh --generate`. Each topic keeps its
/// replication factor. `random` chooses the first broker and the follower shift of each topic.
///
/// Fails if a topic has more replicas than there are brokers, or if only some brokers have a rack.
pub fn propose_reassignment(
    current: &BTreeMap<TopicPartition, Vec<NodeId>>,
    brokers: &[Node],
    mut random: impl FnMut() -> u64,
) -> Result<BTreeMap<TopicPartition, Vec<NodeId>>, AdminError> {
    let with_rack = brokers.iter().filter(|broker| broker.rack.is_some()).count();
    if with_rack != 0 && with_rack != brokers.len() {
        return Err(AdminError::Invalid("not all brokers have a rack".to_owned()));
    }

    let ring = ring(brokers);
    let mut proposed = BTreeMap::new();
    let current: Vec<_> = current.iter().collect();
    // The map is sorted by topic, so each chunk has the partitions of one topic.
    for partitions in current.chunk_by(|(a, _), (b, _)| a.topic == b.topic) {
        let topic = &partitions[0].0.topic;
        // The first partition determines the topic's replication factor.
        let replicas = partitions.first().map_or(0, |(_, replicas)| replicas.len());
        if replicas > ring.len() {
            let count = ring.len();
            return Err(AdminError::Invalid(format!(
                "{topic} has {replicas} replicas, but there are only {count} brokers"
            )));
        }

        // Random values keep all topics from starting at the same broker with the same followers.
        let start = random() as usize;
        let shift = random() as usize;
        for (index, &(key, _)) in partitions.iter().enumerate() {
            // `leader` is a position in the ring. The shift grows with each pass around the ring, so that the
            // partitions of one leader get different followers.
            let leader = start.wrapping_add(index) % ring.len().max(1);
            let shift = shift.wrapping_add(index / ring.len().max(1));
            proposed.insert(key.clone(), choose_replicas(&ring, leader, shift, replicas));
        }
    }
    Ok(proposed)
}

/// Orders the brokers so that their racks alternate.
fn ring(brokers: &[Node]) -> Vec<&Node> {
    let mut racks: BTreeMap<Option<&str>, Vec<&Node>> = BTreeMap::new();
    for broker in brokers.iter() {
        racks.entry(broker.rack.as_deref()).or_default().push(broker);
    }
    let longest = racks.values().map(Vec::len).max().unwrap_or(0);
    // Each round takes the next broker of every rack that still has one.
    (0..longest).flat_map(|index| racks.values().filter_map(move |rack| rack.get(index).copied())).collect()
}

/// Chooses `replicas` brokers for one partition, with the leader first. `leader` is a position in `ring`, and `shift`
/// selects which of the other brokers is the first candidate for a follower.
fn choose_replicas(ring: &[&Node], leader: usize, shift: usize, replicas: usize) -> Vec<NodeId> {
    let others = ring.len().saturating_sub(1);
    let mut candidates = vec![ring[leader]];
    // Every other broker follows once, in ring order from the shifted start.
    candidates.extend((0..others).map(|step| ring[(leader + 1 + (shift.wrapping_add(step)) % others) % ring.len()]));

    let mut chosen: Vec<&Node> = Vec::new();
    // Choose one broker from each rack first, then add the remaining brokers.
    for broker in &candidates {
        let is_new_rack = broker.rack.is_none() || chosen.iter().all(|other| other.rack != broker.rack);
        if chosen.len() < replicas && is_new_rack {
            chosen.push(broker);
        }
    }
    for broker in &candidates {
        if chosen.len() < replicas && chosen.iter().all(|other| other.id != broker.id) {
            chosen.push(broker);
        }
    }
    chosen.into_iter().map(|broker| broker.id).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn broker(id: i32, rack: Option<&str>) -> Node {
        Node { id, host: "h".to_owned(), port: 1, rack: rack.map(str::to_owned) }
    }

    fn topic(partitions: i32, replicas: usize) -> BTreeMap<TopicPartition, Vec<i32>> {
        (0..partitions).map(|partition| (TopicPartition::new("t", partition), vec![0; replicas])).collect()
    }

    #[test]
    fn replicas_are_distinct_and_leaders_evenly_spread() {
        let brokers: Vec<Node> = (1..=4).map(|id| broker(id, None)).collect();
        let proposed = propose_reassignment(&topic(8, 3), &brokers, || 5).expect("enough brokers");
        for replicas in proposed.values() {
            assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), 3);
        }
        for id in 1..=4 {
            assert_eq!(proposed.values().filter(|replicas| replicas[0] == id).count(), 2);
        }
    }

    #[test]
    fn each_rack_has_a_replica() {
        let racks = ["a", "a", "b", "b", "c", "c"];
        let brokers: Vec<Node> = racks.iter().zip(1..).map(|(rack, id)| broker(id, Some(rack))).collect();
        for start in 0..10 {
            for replicas in propose_reassignment(&topic(12, 3), &brokers, || start).expect("enough").values() {
                let racks: BTreeSet<&str> = replicas.iter().map(|id| racks[*id as usize - 1]).collect();
                assert_eq!(racks.len(), 3, "{replicas:?}");
            }
        }
    }

    #[test]
    fn too_few_brokers_and_partial_racks_are_rejected() {
        assert!(propose_reassignment(&topic(1, 2), &[broker(1, None)], || 0).is_err());
        assert!(propose_reassignment(&topic(1, 1), &[broker(1, None), broker(2, Some("a"))], || 0).is_err());
        assert_eq!(
            propose_reassignment(&topic(1, 1), &[broker(1, None)], || 9).expect("one")[&TopicPartition::new("t", 0)],
            [1]
        );
    }
}
