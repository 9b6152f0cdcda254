//! Decodes the consumers' subscriptions and assignments in a group's record. The coordinator treats them as bytes.
//!
//! Each starts with its version. One that cannot be decoded stays bytes.

use bytes::Bytes;
use internal_records::describe::Described;
use types::Str;
use wire::consumer_protocol_assignment::ConsumerProtocolAssignment;
use wire::consumer_protocol_subscription::ConsumerProtocolSubscription;
use wire::{Message, Reader};

/// Takes the decoded fields of a classic group's `GroupMetadataValue` record, and also decodes its members' data if
/// they are consumers. Other protocol types, such as `connect`, have their own formats, so their data stays bytes.
pub(super) fn with_members(fields: Described) -> Described {
    let Described::Fields(mut fields) = fields else { return fields };
    let consumers = |(name, value): &(String, Described)| {
        name == "protocolType" && matches!(value, Described::Text(text) if text.as_str() == "consumer")
    };
    if fields.iter().any(consumers) {
        let members = fields.iter_mut().find(|(name, _)| name == "members");
        if let Some((_, Described::List(members))) = members {
            for entry in members.iter_mut() {
                member(entry);
            }
        }
    }
    Described::Fields(fields)
}

/// Replaces the bytes of a member's subscription and assignment with their decoded fields.
fn member(member: &mut Described) {
    let Described::Fields(fields) = member else { return };
    for (name, value) in fields {
        let Described::Bytes(bytes) = &*value else { continue };
        let read = match name.as_str() {
            "subscription" => subscription(bytes),
            "assignment" => assignment(bytes),
            _ => None,
        };
        if let Some(read) = read {
            *value = read;
        }
    }
}

/// The fields of a consumer's subscription that exist in its version. `None` if the bytes cannot be decoded.
fn subscription(bytes: &Bytes) -> Option<Described> {
    let (read, version) = versioned::<ConsumerProtocolSubscription>(bytes)?;
    let owned = read.owned_partitions.iter().map(|topic| partitions(&topic.topic, &topic.partitions));
    // Each field follows the first version that has it.
    let fields = [
        (0, "topics", Described::List(read.topics.into_iter().map(Described::Text).collect())),
        (0, "userData", read.user_data.map_or(Described::Null, Described::Bytes)),
        (1, "ownedPartitions", Described::List(owned.collect())),
        (2, "generationId", Described::Int(i64::from(read.generation_id))),
        (3, "rackId", read.rack_id.map_or(Described::Null, Described::Text)),
    ];
    let fields = fields.into_iter().filter(|(since, ..)| *since <= version);
    Some(Described::Fields(fields.map(|(_, name, value)| (name.to_owned(), value)).collect()))
}

fn assignment(bytes: &Bytes) -> Option<Described> {
    let (read, _) = versioned::<ConsumerProtocolAssignment>(bytes)?;
    let assigned = read.assigned_partitions.iter().map(|topic| partitions(&topic.topic, &topic.partitions));
    Some(Described::Fields(vec![
        ("assignedPartitions".to_owned(), Described::List(assigned.collect())),
        ("userData".to_owned(), read.user_data.map_or(Described::Null, Described::Bytes)),
    ]))
}

fn partitions(topic: &Str, partitions: &[i32]) -> Described {
    let numbers = partitions.iter().map(|number| Described::Int(i64::from(*number)));
    Described::Fields(vec![
        ("topic".to_owned(), Described::Text(topic.clone())),
        ("partitions".to_owned(), Described::List(numbers.collect())),
    ])
}

/// Decodes a message that follows its two-byte version, and returns both. `None` for an unknown version or bad bytes.
fn versioned<M: Message>(bytes: &Bytes) -> Option<(M, i16)> {
    let (version, body) = bytes.split_first_chunk::<2>()?;
    let version = i16::from_be_bytes(*version);
    if !M::VERSIONS.contains(&version) {
        return None;
    }
    Some((M::decode(&mut Reader::new(bytes.slice_ref(body)), version).ok()?, version))
}

#[cfg(test)]
mod tests {
    use super::super::described::json;
    use super::*;

    fn group(protocol: &str, subscription: &'static [u8]) -> Described {
        let member = vec![("subscription".to_owned(), Described::Bytes(Bytes::from_static(subscription)))];
        Described::Fields(vec![
            ("protocolType".to_owned(), Described::Text(protocol.into())),
            ("members".to_owned(), Described::List(vec![Described::Fields(member)])),
        ])
    }

    #[test]
    fn a_consumers_subscription_shows_the_fields_of_its_version() {
        let words = group("consumer", b"\0\x01\0\0\0\x01\0\x01a\xff\xff\xff\xff\0\0\0\x01\0\x01a\0\0\0\x01\0\0\0\x02");
        assert_eq!(
            json(&with_members(words)),
            r#"{"protocolType":"consumer","members":[{"subscription":{"topics":["a"],"userData":null,"ownedPartitions":[{"topic":"a","partitions":[2]}]}}]}"#
        );
    }

    #[test]
    fn other_protocols_and_undecodable_data_stay_bytes() {
        for words in [group("connect", b"\0\0\0\0\0\0"), group("consumer", b"\0\0\0"), group("consumer", b"\0\x09")] {
            assert_eq!(with_members(words.clone()), words);
        }
    }
}
