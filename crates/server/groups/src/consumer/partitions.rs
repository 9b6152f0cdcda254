//! `Partitions`: which partitions of which topics, by topic id; and the same with the epoch in which each was given.

use std::collections::{BTreeMap, BTreeSet};

use types::Uuid;

/// Partitions by topic; a topic without any is left out.
pub type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// Partitions that a member holds, each with the member epoch in which it got it. Commits for a partition are good from that
/// epoch on (KIP-1251).
pub type HeldPartitions = BTreeMap<Uuid, BTreeMap<i32, i32>>;

/// Is this partition among them?
pub(crate) fn contains(partitions: &Partitions, topic: Uuid, partition: i32) -> bool {
    partitions.get(&topic).is_some_and(|numbers| numbers.contains(&partition))
}

/// Is this partition held?
pub(crate) fn holds(held: &HeldPartitions, topic: Uuid, partition: i32) -> bool {
    held.get(&topic).is_some_and(|numbers| numbers.contains_key(&partition))
}

/// One by one.
pub(crate) fn each(held: &HeldPartitions) -> impl Iterator<Item = (Uuid, i32, i32)> {
    held.iter().flat_map(|(&topic, numbers)| numbers.iter().map(move |(&partition, &epoch)| (topic, partition, epoch)))
}

/// How many there are.
pub(crate) fn count(partitions: &Partitions) -> usize {
    partitions.values().map(BTreeSet::len).sum()
}

/// Without the epochs.
pub(crate) fn without_epochs(held: &HeldPartitions) -> Partitions {
    held.iter().map(|(&topic, numbers)| (topic, numbers.keys().copied().collect())).collect()
}

/// As requests have them: a topic may come more than once, and without partitions.
pub(crate) fn collect(pairs: impl IntoIterator<Item = (Uuid, Vec<i32>)>) -> Partitions {
    let mut partitions = Partitions::new();
    for (topic, numbers) in pairs.into_iter().filter(|(_, numbers)| !numbers.is_empty()) {
        partitions.entry(topic).or_default().extend(numbers);
    }
    partitions
}
