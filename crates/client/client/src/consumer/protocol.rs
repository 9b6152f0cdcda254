//! The embedded consumer protocol of classic groups: subscriptions, assignments and assignor user data. The encoding is
//! identical to the Java client's, so both can be members of one group.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use types::{Str, TopicPartition};
use wire::consumer_protocol_assignment::{AssignedPartition, ConsumerProtocolAssignment};
use wire::consumer_protocol_subscription::{ConsumerProtocolSubscription, OwnedPartition};
use wire::{Message, Reader};

/// The protocol version that this client writes.
const VERSION: i16 = 3;

/// A member's subscription.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Subscription {
    /// The subscribed topics.
    pub(crate) topics: Vec<String>,
    /// The partitions that the member owns.
    pub(crate) owned: Vec<TopicPartition>,
    /// The generation in which they were assigned, or −1 if unknown.
    pub(crate) generation: i32,
    /// The assignor's user data.
    pub(crate) user_data: Option<Bytes>,
    /// The member's rack.
    pub(crate) rack: Option<String>,
}

/// Encodes a message with its version prefix.
fn versioned<M: Message>(message: &M) -> Bytes {
    let body = message.to_bytes(VERSION).unwrap_or_default();
    let mut bytes = BytesMut::with_capacity(2 + body.len());
    bytes.put_i16(VERSION);
    bytes.put_slice(&body);
    bytes.freeze()
}

/// Decodes a message with a version prefix. A newer version is read as the latest known one.
/// Returns `None` if the bytes are malformed.
fn read_versioned<M: Message>(bytes: &Bytes) -> Option<M> {
    let (version, _) = bytes.split_first_chunk::<2>()?;
    let version = i16::from_be_bytes(*version);
    if version < 0 {
        return None;
    }
    let mut reader = Reader::new(bytes.slice(2..));
    // Newer versions only append fields, so their beginning can be read.
    M::decode(&mut reader, version.min(*M::VERSIONS.end())).ok()
}

impl Subscription {
    /// Encodes the subscription for JoinGroup.
    pub(crate) fn to_bytes(&self) -> Bytes {
        let owned = by_topic(&self.owned).into_iter();
        let mut topics: Vec<&String> = self.topics.iter().collect();
        topics.sort();
        versioned(&ConsumerProtocolSubscription {
            topics: topics.into_iter().map(Into::into).collect(),
            user_data: self.user_data.clone(),
            owned_partitions: owned.map(|(topic, partitions)| OwnedPartition { topic, partitions }).collect(),
            generation_id: self.generation,
            rack_id: self.rack.as_ref().map(Into::into),
        })
    }

    /// Decodes a member's subscription.
    pub(crate) fn from_bytes(bytes: &Bytes) -> Option<Subscription> {
        let read: ConsumerProtocolSubscription = read_versioned(bytes)?;
        let owned = read.owned_partitions.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| TopicPartition::new(topic.topic.as_str(), *partition))
        });
        Some(Subscription {
            topics: read.topics.into_iter().map(Into::into).collect(),
            owned: owned.collect(),
            generation: read.generation_id,
            user_data: read.user_data,
            rack: read.rack_id.map(Into::into),
        })
    }
}

/// Encodes an assignment for SyncGroup.
pub(crate) fn assignment_to_bytes(partitions: &[TopicPartition]) -> Bytes {
    let assigned = by_topic(partitions).into_iter();
    versioned(&ConsumerProtocolAssignment {
        assigned_partitions: assigned.map(|(topic, partitions)| AssignedPartition { topic, partitions }).collect(),
        user_data: None,
    })
}

/// Decodes an assignment. Empty bytes are an empty assignment.
pub(crate) fn assignment_from_bytes(bytes: &Bytes) -> Option<Vec<TopicPartition>> {
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    let read: ConsumerProtocolAssignment = read_versioned(bytes)?;
    let assigned = read.assigned_partitions.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| TopicPartition::new(topic.topic.as_str(), *partition))
    });
    Some(assigned.collect())
}

/// Groups the partition numbers by topic, with both in ascending order.
fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<Str, Vec<i32>> {
    let mut topics: BTreeMap<Str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(Str::from(&partition.topic)).or_default().push(partition.partition);
    }
    for partitions in topics.values_mut() {
        partitions.sort_unstable();
    }
    topics
}

/// Encodes the sticky assignor's user data: the member's previous partitions and their generation. Lengths have a fixed
/// size, as in non-flexible protocol versions.
pub(crate) fn sticky_to_bytes(owned: &[TopicPartition], generation: i32) -> Bytes {
    let mut bytes = BytesMut::new();
    let topics = by_topic(owned);
    bytes.put_i32(topics.len() as i32);
    for (topic, partitions) in topics {
        bytes.put_i16(topic.len() as i16);
        bytes.put_slice(topic.as_bytes());
        bytes.put_i32(partitions.len() as i32);
        for partition in partitions {
            bytes.put_i32(partition);
        }
    }
    bytes.put_i32(generation);
    bytes.freeze()
}

/// Decodes the sticky assignor's user data. The oldest format has no generation, so −1 is returned for it.
pub(crate) fn sticky_from_bytes(bytes: &Bytes) -> Option<(Vec<TopicPartition>, i32)> {
    let mut rest = &bytes[..];
    let mut owned = Vec::new();
    // The format is a count of topics, each with its name and its list of partitions, and then the generation.
    for _ in 0..rest.try_get_i32().ok()? {
        let length = usize::try_from(rest.try_get_i16().ok()?).ok()?;
        let (topic, after) = rest.split_at_checked(length)?;
        let topic: std::sync::Arc<str> = std::str::from_utf8(topic).ok()?.into();
        rest = after;
        for _ in 0..rest.try_get_i32().ok()? {
            owned.push(TopicPartition::new(topic.clone(), rest.try_get_i32().ok()?));
        }
    }
    Some((owned, rest.try_get_i32().unwrap_or(-1)))
}

/// Encodes the cooperative sticky assignor's user data, which is only the generation.
pub(crate) fn cooperative_to_bytes(generation: i32) -> Bytes {
    Bytes::copy_from_slice(&generation.to_be_bytes())
}

/// Decodes the cooperative sticky assignor's user data.
pub(crate) fn cooperative_from_bytes(bytes: &Bytes) -> Option<i32> {
    bytes.first_chunk().map(|chunk| i32::from_be_bytes(*chunk))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn partitions() -> Vec<TopicPartition> {
        vec![TopicPartition::new("a", 0), TopicPartition::new("a", 3), TopicPartition::new("bc", 1)]
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    /// The expected bytes are what `ConsumerProtocol`, `StickyAssignor` and `CooperativeStickyAssignor` of
    /// kafka-clients 4.3.1 write for the same values.
    #[test]
    fn encodings_match_the_java_client() {
        let subscription = Subscription {
            topics: vec!["bc".to_owned(), "a".to_owned()],
            owned: partitions(),
            generation: 7,
            user_data: Some(Bytes::from_static(b"xy")),
            rack: Some("r1".to_owned()),
        };
        assert_eq!(
            hex(&subscription.to_bytes()),
            "00030000000200016100026263000000027879000000020001610000000200000000000000030002626300000001000000010000000700027231"
        );
        assert_eq!(
            hex(&assignment_to_bytes(&partitions())),
            "000300000002000161000000020000000000000003000262630000000100000001ffffffff"
        );
        // Java writes the topics in no particular order.
        let topics = ["000161000000020000000000000003", "000262630000000100000001"];
        let sticky = hex(&sticky_to_bytes(&partitions(), 7));
        assert_eq!(sticky, format!("00000002{}{}00000007", topics[0], topics[1]));
        assert_eq!(hex(&cooperative_to_bytes(7)), "00000007");
    }

    #[test]
    fn encodings_round_trip() {
        let subscription =
            Subscription { topics: vec!["a".to_owned()], owned: partitions(), ..Subscription::default() };
        assert_eq!(Subscription::from_bytes(&subscription.to_bytes()), Some(subscription));
        assert_eq!(assignment_from_bytes(&assignment_to_bytes(&partitions())), Some(partitions()));
        assert_eq!(sticky_from_bytes(&sticky_to_bytes(&partitions(), 7)), Some((partitions(), 7)));
        assert_eq!(assignment_from_bytes(&Bytes::new()), Some(Vec::new()));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            let _ = Subscription::from_bytes(&bytes);
            let _ = assignment_from_bytes(&bytes);
            if let Some((owned, _)) = sticky_from_bytes(&bytes) {
                prop_assert!(owned.len() <= bytes.len());
            }
        }
    }
}
