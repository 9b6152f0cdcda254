//! `ByPartition`: a map by group, topic and partition.
//!
//! Names are copied into their own buffers, so that they keep no request's buffer alive. They are removed with their
//! last partition.

use std::collections::{BTreeMap, BTreeSet};

use types::Str;

/// The approximate memory of a group, a topic and a partition in the map, excluding names.
const GROUP_BYTES: usize = 700;
const TOPIC_BYTES: usize = 1_000;
const PARTITION_BYTES: usize = 150;
/// The maximum memory that one more value adds, excluding strings.
pub(crate) const MAX_ENTRY_BYTES: usize = GROUP_BYTES + TOPIC_BYTES + PARTITION_BYTES;

/// A value that may own a string, whose memory is counted too.
pub(crate) trait WithText {
    /// The length of the text.
    fn text_bytes(&self) -> usize;
}

/// A group's values, by topic and partition.
pub(crate) type Topics<T> = BTreeMap<Str, BTreeMap<i32, T>>;

/// Values by group, topic and partition.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ByPartition<T> {
    groups: BTreeMap<Str, Topics<T>>,
    /// The pairs of topic and group that have values, so that `of_topic` need not visit every group.
    readers: BTreeSet<(Str, Str)>,
    len: usize,
    bytes: usize,
}

impl<T> Default for ByPartition<T> {
    fn default() -> Self {
        ByPartition { groups: BTreeMap::new(), readers: BTreeSet::new(), len: 0, bytes: 0 }
    }
}

impl<T> ByPartition<T> {
    pub(crate) fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&T> {
        self.groups.get(group)?.get(topic)?.get(&partition)
    }

    pub(crate) fn get_mut(&mut self, group: &str, topic: &str, partition: i32) -> Option<&mut T> {
        self.groups.get_mut(group)?.get_mut(topic)?.get_mut(&partition)
    }

    /// The number of values.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The approximate total memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// All values of a group.
    pub(crate) fn group(&self, group: &str) -> Option<&Topics<T>> {
        self.groups.get(group)
    }

    /// The groups that have this topic, with its partitions.
    pub(crate) fn of_topic<'a>(&'a self, topic: &'a Str) -> impl Iterator<Item = (&'a Str, &'a BTreeMap<i32, T>)> {
        // The empty name sorts first, so the range begins at the topic's first group.
        let from_topic = self.readers.range((topic.clone(), Str::EMPTY)..);
        let readers = from_topic.take_while(move |(read_topic, _)| read_topic == topic);
        readers.filter_map(|(topic, group)| Some((group, self.groups.get(group)?.get(topic)?)))
    }

    /// Everything, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Str, &Str, i32, &T)> {
        self.groups.iter().flat_map(|(group, topics)| {
            topics.iter().flat_map(move |(topic, partitions)| {
                partitions.iter().map(move |(&partition, value)| (group, topic, partition, value))
            })
        })
    }
}

impl<T: WithText> ByPartition<T> {
    /// Sets a value, and updates the index and the memory estimate.
    pub(crate) fn insert(&mut self, group: &Str, topic: &Str, partition: i32, value: T) {
        let (group, topics) = child(&mut self.groups, group);
        // Empty entries are never kept, so this one was just created.
        if topics.is_empty() {
            self.bytes += GROUP_BYTES + group.len();
        }
        let (topic, partitions) = child(topics, topic);
        if partitions.is_empty() {
            self.bytes += TOPIC_BYTES + topic.len();
            // The index shares the buffers of the keys, so each name is charged once.
            self.readers.insert((topic, group));
        }
        self.bytes += PARTITION_BYTES + value.text_bytes();
        match partitions.insert(partition, value) {
            Some(replaced) => self.bytes -= PARTITION_BYTES + replaced.text_bytes(),
            None => self.len += 1,
        }
    }

    /// Removes a value, and its topic and its group if they become empty.
    pub(crate) fn remove(&mut self, group: &str, topic: &str, partition: i32) -> Option<T> {
        let topics = self.groups.get_mut(group)?;
        let partitions = topics.get_mut(topic)?;
        let removed = partitions.remove(&partition)?;
        self.len -= 1;
        self.bytes -= PARTITION_BYTES + removed.text_bytes();
        if partitions.is_empty() {
            topics.remove(topic);
            self.readers.remove(&(Str::from(topic), Str::from(group)));
            self.bytes -= TOPIC_BYTES + topic.len();
        }
        if topics.is_empty() {
            self.groups.remove(group);
            self.bytes -= GROUP_BYTES + group.len();
        }
        Some(removed)
    }
}

/// The map's own key for a name, and its value. A missing one is created under a copy of the name.
fn child<'m, V: Default>(map: &'m mut BTreeMap<Str, V>, name: &Str) -> (Str, &'m mut V) {
    let key = match map.get_key_value(name.as_str()) {
        Some((key, _)) => key.clone(),
        None => name.detached(),
    };
    (key.clone(), map.entry(key).or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    impl WithText for char {
        fn text_bytes(&self) -> usize {
            self.len_utf8()
        }
    }

    #[test]
    fn memory_includes_names_and_strings() {
        let mut values = ByPartition::default();
        let (group, topic) = (Str::from("g"), Str::from("topic"));
        values.insert(&group, &topic, 0, 'a');
        assert_eq!(values.bytes(), MAX_ENTRY_BYTES + 7);
        values.insert(&group, &topic, 0, '😀');
        values.insert(&group, &topic, 1, 'a');
        assert_eq!(values.bytes(), MAX_ENTRY_BYTES + 6 + 4 + PARTITION_BYTES + 1);
        values.remove("g", "topic", 0);
        assert_eq!(values.bytes(), MAX_ENTRY_BYTES + 7);
        values.remove("g", "topic", 1);
        assert_eq!(values.bytes(), 0);
    }

    #[test]
    fn index_shares_the_names_of_the_maps() {
        let mut values = ByPartition::default();
        for topic in ["a", "b"] {
            values.insert(&Str::from("group"), &Str::from(topic), 0, 'a');
        }

        let kept: Vec<_> = values.iter().map(|(group, topic, ..)| (topic.as_ptr(), group.as_ptr())).collect();
        let indexed: Vec<_> = values.readers.iter().map(|(topic, group)| (topic.as_ptr(), group.as_ptr())).collect();
        assert_eq!(indexed, kept);
    }

    #[test]
    fn names_are_removed_with_their_last_partition() {
        let mut values = ByPartition::default();
        let (group, topic) = (Str::from("g"), Str::from("t"));
        values.insert(&group, &topic, 0, 'a');
        values.insert(&group, &topic, 1, 'a');
        values.insert(&group, &topic, 1, 'b');
        assert_eq!(values.get("g", "t", 1), Some(&'b'));
        assert_eq!(values.of_topic(&topic).map(|(group, it)| (group, it.len())).collect::<Vec<_>>(), [(&group, 2)]);
        assert_eq!(values.of_topic(&Str::from("s")).count(), 0);
        assert_eq!(values.remove("g", "t", 7), None);
        assert_eq!(values.remove("g", "t", 0), Some('a'));
        assert_eq!((values.iter().count(), values.len()), (1, 1));
        assert_eq!(values.remove("g", "t", 1), Some('b'));
        assert_eq!(values, ByPartition::default());
    }
}
