//! `PartitionList`: names many partitions in one log line of limited length.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Topics that a line names. For the others, it has the total number of their partitions.
const MAX_TOPICS: usize = 10;
/// Partitions of one topic that a line names. If there are more, it has their number.
const MAX_PARTITIONS: usize = 3;

/// The partitions that one cause has changed. Prints as `orders (50 partitions), users-0, users-3`.
#[derive(Debug, Default)]
pub struct PartitionList(BTreeMap<String, BTreeSet<i32>>);

impl PartitionList {
    /// Adds a partition, unless the list has it.
    pub fn add(&mut self, topic: &str, partition: i32) {
        self.0.entry(topic.to_owned()).or_default().insert(partition);
    }

    /// The number of partitions, named or not.
    pub fn count(&self) -> usize {
        self.0.values().map(BTreeSet::len).sum()
    }
}

impl fmt::Display for PartitionList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = Vec::new();
        for (topic, partitions) in self.0.iter().take(MAX_TOPICS) {
            if partitions.len() > MAX_PARTITIONS {
                names.push(format!("{topic} ({} partitions)", partitions.len()));
            } else {
                names.extend(partitions.iter().map(|partition| format!("{topic}-{partition}")));
            }
        }
        if self.0.len() > MAX_TOPICS {
            names.push(format!("and {} more", self.0.values().skip(MAX_TOPICS).map(BTreeSet::len).sum::<usize>()));
        }

        f.write_str(&names.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_partitions_are_named_and_many_are_counted() {
        let mut list = PartitionList::default();
        (0..50).for_each(|partition| list.add("orders", partition));
        [3, 0, 3].into_iter().for_each(|partition| list.add("users", partition));
        assert_eq!(list.to_string(), "orders (50 partitions), users-0, users-3");

        (0..1_000).for_each(|topic| list.add(&format!("z{topic:03}"), 0));
        assert_eq!(list.count(), 1_052);
        assert!(list.to_string().ends_with("z007-0, and 992 more"), "{list}");
    }
}
