//! `Topics`: the groups' view of the cluster's topics, and the hash with which a group detects changes of its topics.
//!
//! The hash is Kafka's (KIP-1101), bit by bit: a broker of either kind that takes a group over finds it unchanged. It
//! covers id, name, number of partitions and the racks of the replicas of every topic, with XXH3.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use twox_hash::XxHash3_64;
use types::{Str, Uuid};

/// The first byte of a topic's hash input. Another layout would get another number.
const TOPIC_HASH_VERSION: u8 = 0;

/// The current metadata of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicFacts {
    /// Its id.
    pub id: Uuid,
    /// Its name.
    pub name: Str,
    /// How many partitions it has.
    pub partitions: i32,
}

/// A view of the cluster's topics, which is current at each call.
pub trait TopicView: fmt::Debug + Send + Sync {
    /// A topic by its name.
    fn topic(&self, name: &str) -> Option<TopicFacts>;
    /// The name of a topic.
    fn name(&self, id: Uuid) -> Option<Str>;
    /// The racks of a partition's replicas, in any order. Brokers without a rack are omitted.
    fn racks(&self, id: Uuid, partition: i32) -> Vec<Str>;
    /// Visits the name of every topic.
    fn each_name(&self, show: &mut dyn FnMut(&Str));
}

/// The cluster's topics, shared.
#[derive(Clone, Debug)]
pub struct Topics(Arc<dyn TopicView>);

impl Topics {
    /// Wraps this view.
    pub fn new(view: Arc<dyn TopicView>) -> Topics {
        Topics(view)
    }

    pub(crate) fn topic(&self, name: &str) -> Option<TopicFacts> {
        self.0.topic(name)
    }

    pub(crate) fn name(&self, id: Uuid) -> Option<Str> {
        self.0.name(id)
    }

    /// The topic names that satisfy the predicate.
    pub(crate) fn names_that(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<Str> {
        let mut names = BTreeSet::new();
        self.0.each_name(&mut |name| {
            if is_wanted(name) {
                names.insert(name.clone());
            }
        });
        names
    }

    /// The ids of those of these topics that exist.
    pub(crate) fn ids<'n>(&self, names: impl IntoIterator<Item = &'n Str>) -> BTreeSet<Uuid> {
        names.into_iter().filter_map(|name| self.topic(name)).map(|topic| topic.id).collect()
    }

    /// The hash over all of these topics, which are in order; 0 if none of them exists.
    pub(crate) fn hash_of<'n>(&self, names: impl IntoIterator<Item = &'n Str>) -> i64 {
        let topics = names.into_iter().filter_map(|name| self.topic(name));
        let bytes: Vec<u8> = topics.flat_map(|topic| self.topic_hash(&topic).to_le_bytes()).collect();
        if bytes.is_empty() { 0 } else { XxHash3_64::oneshot(&bytes) as i64 }
    }

    /// The hash of one topic. The layout of its input must stay exactly Kafka's.
    fn topic_hash(&self, topic: &TopicFacts) -> u64 {
        let mut bytes = vec![TOPIC_HASH_VERSION];
        let id = topic.id.to_bytes();
        // The id is hashed as two numbers, each with its lowest byte first.
        bytes.extend(id[..8].iter().rev());
        bytes.extend(id[8..].iter().rev());

        put_text(&mut bytes, &topic.name);
        bytes.extend(topic.partitions.to_le_bytes());

        for partition in 0..topic.partitions {
            bytes.extend(partition.to_le_bytes());
            let mut racks = self.0.racks(topic.id, partition);
            racks.sort();
            for rack in racks {
                // Kafka's layout has a rack's length both before and after its text.
                bytes.extend((rack.encode_utf16().count() as i32).to_le_bytes());
                put_text(&mut bytes, &rack);
            }
        }

        XxHash3_64::oneshot(&bytes)
    }
}

/// Appends the UTF-16 units, followed by their count.
fn put_text(bytes: &mut Vec<u8>, text: &str) {
    let before = bytes.len();
    bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    let units = ((bytes.len() - before) / 2) as i32;
    bytes.extend(units.to_le_bytes());
}

/// A view without topics, which a coordinator has until it is given the real one.
#[derive(Debug)]
pub(crate) struct NoTopics;

impl TopicView for NoTopics {
    fn topic(&self, _: &str) -> Option<TopicFacts> {
        None
    }
    fn name(&self, _: Uuid) -> Option<Str> {
        None
    }
    fn racks(&self, _: Uuid, _: i32) -> Vec<Str> {
        Vec::new()
    }
    fn each_name(&self, _: &mut dyn FnMut(&Str)) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two topics; the first has replicas in several racks.
    #[derive(Debug)]
    struct TwoTopics;

    const FOO: Uuid = Uuid::from_bytes([
        0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef, 0xfe, 0xdc, 0xba, 0x98, 0x76, 0x54, 0x32, 0x10,
    ]);
    const BAR: Uuid = Uuid::from_bytes([
        0x11, 0x11, 0x11, 0x11, 0x11, 0x11, 0x11, 0x11, 0x22, 0x22, 0x22, 0x22, 0x22, 0x22, 0x22, 0x22,
    ]);

    impl TopicView for TwoTopics {
        fn topic(&self, name: &str) -> Option<TopicFacts> {
            let (id, partitions) = match name {
                "foo" => (FOO, 2),
                "bar" => (BAR, 1),
                _ => return None,
            };
            Some(TopicFacts { id, name: name.into(), partitions })
        }
        fn name(&self, _: Uuid) -> Option<Str> {
            None
        }
        fn racks(&self, id: Uuid, partition: i32) -> Vec<Str> {
            let racks: &[&str] = match partition {
                _ if id == BAR => &[],
                0 => &["rack1", "rack0"],
                _ => &["rack2", "rack1"],
            };
            racks.iter().map(|rack| Str::from(*rack)).collect()
        }
        fn each_name(&self, _: &mut dyn FnMut(&Str)) {}
    }

    /// The expected values are those that Apache Kafka's coordinator computes.
    #[test]
    fn hash_is_kafkas() {
        let topics = Topics::new(Arc::new(TwoTopics));
        let hash_of = |names: &[&str]| topics.hash_of(&names.iter().map(|name| Str::from(*name)).collect::<Vec<_>>());
        assert_eq!(hash_of(&["foo"]), -3_651_539_661_068_893_492);
        assert_eq!(hash_of(&["bar", "foo", "gone"]), -556_879_919_459_959_918);
        assert_eq!(hash_of(&["gone"]), 0);
    }
}
