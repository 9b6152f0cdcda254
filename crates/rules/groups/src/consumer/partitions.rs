//! `Partitions`: sets of partitions by topic id, with or without their assignment epochs.

use std::collections::{BTreeMap, BTreeSet};

use types::Uuid;

/// Partitions by topic; a topic without any is left out.
pub type Partitions = BTreeMap<Uuid, BTreeSet<i32>>;

/// The partitions that a member owns, each with the member epoch in which it was assigned. Commits for a partition are
/// accepted from that epoch on (KIP-1251).
pub type HeldPartitions = BTreeMap<Uuid, BTreeMap<i32, i32>>;

/// Is this partition among them?
pub(crate) fn contains(partitions: &Partitions, topic: Uuid, partition: i32) -> bool {
    partitions.get(&topic).is_some_and(|numbers| numbers.contains(&partition))
}

/// Is this partition held?
pub(crate) fn holds(held: &HeldPartitions, topic: Uuid, partition: i32) -> bool {
    held.get(&topic).is_some_and(|numbers| numbers.contains_key(&partition))
}

/// Iterates over the topic, partition and epoch of each entry.
pub(crate) fn each(held: &HeldPartitions) -> impl Iterator<Item = (Uuid, i32, i32)> {
    held.iter().flat_map(|(&topic, numbers)| numbers.iter().map(move |(&partition, &epoch)| (topic, partition, epoch)))
}

/// The number of partitions.
pub(crate) fn count(partitions: &Partitions) -> usize {
    partitions.values().map(BTreeSet::len).sum()
}

/// Without the epochs.
pub(crate) fn without_epochs(held: &HeldPartitions) -> Partitions {
    held.iter().map(|(&topic, numbers)| (topic, numbers.keys().copied().collect())).collect()
}

/// Collects the partitions of a request, in which a topic may be repeated or have no partitions.
pub(crate) fn collect(pairs: impl IntoIterator<Item = (Uuid, Vec<i32>)>) -> Partitions {
    let mut partitions = Partitions::new();
    for (topic, numbers) in pairs.into_iter().filter(|(_, numbers)| !numbers.is_empty()) {
        partitions.entry(topic).or_default().extend(numbers);
    }
    partitions
}
