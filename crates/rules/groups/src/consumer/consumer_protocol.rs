//! The opaque payloads of classic consumers: ConsumerProtocolSubscription and ConsumerProtocolAssignment.
//!
//! Both begin with a version. Newer versions only append fields, and unknown fields are not read. An assignment is
//! written in the member's version.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use types::Str;

/// The bytes are malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed embedded consumer protocol")]
pub(crate) struct MalformedProtocol;

/// A classic consumer's subscription.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Subscription {
    pub(crate) version: i16,
    pub(crate) topics: BTreeSet<Str>,
    /// Version 1 and later: its owned partitions.
    pub(crate) owned: Vec<(Str, Vec<i32>)>,
    /// Version 3 and later: its rack.
    pub(crate) rack_id: Option<Str>,
}

/// Reads a ConsumerProtocolSubscription. It skips the user data and the generation.
pub(crate) fn subscription(metadata: &Bytes) -> Result<Subscription, MalformedProtocol> {
    let mut rest = metadata.clone();
    let version = rest.try_get_i16().map_err(|_| MalformedProtocol)?;
    let mut subscription = Subscription { version, ..Subscription::default() };
    for _ in 0..count(&mut rest)? {
        subscription.topics.insert(text(&mut rest)?.ok_or(MalformedProtocol)?);
    }
    skip_bytes(&mut rest)?;

    if version >= 1 {
        subscription.owned = topic_partitions(&mut rest)?;
    }
    if version >= 2 {
        let _generation = rest.try_get_i32().map_err(|_| MalformedProtocol)?;
    }
    if version >= 3 {
        subscription.rack_id = text(&mut rest)?;
    }
    Ok(subscription)
}

/// The assignment that a classic leader gave to a member.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Assignment {
    pub(crate) topics: Vec<(Str, Vec<i32>)>,
    /// The assignor has added user data.
    pub(crate) has_user_data: bool,
}

/// Reads an assignment; no bytes at all are an empty one.
pub(crate) fn assignment(bytes: &Bytes) -> Result<Assignment, MalformedProtocol> {
    if bytes.is_empty() {
        return Ok(Assignment::default());
    }

    let mut rest = bytes.clone();
    let _version = rest.try_get_i16().map_err(|_| MalformedProtocol)?;
    let topics = topic_partitions(&mut rest)?;
    let user_data_length = rest.try_get_i32().map_err(|_| MalformedProtocol)?;
    Ok(Assignment { topics, has_user_data: user_data_length > 0 })
}

/// Writes an assignment in this version. `topics` has the partition numbers of each topic.
pub(crate) fn assignment_bytes(version: i16, topics: &BTreeMap<Str, Vec<i32>>) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i16(version);
    bytes.put_i32(topics.len() as i32);
    for (topic, numbers) in topics {
        bytes.put_i16(topic.len() as i16);
        bytes.put_slice(topic.as_bytes());
        bytes.put_i32(numbers.len() as i32);
        for number in numbers {
            bytes.put_i32(*number);
        }
    }
    // No user data.
    bytes.put_i32(-1);
    bytes.freeze()
}

fn topic_partitions(rest: &mut Bytes) -> Result<Vec<(Str, Vec<i32>)>, MalformedProtocol> {
    let mut topics = Vec::new();
    for _ in 0..count(rest)? {
        let topic = text(rest)?.ok_or(MalformedProtocol)?;
        let mut numbers = Vec::new();
        for _ in 0..count(rest)? {
            numbers.push(rest.try_get_i32().map_err(|_| MalformedProtocol)?);
        }
        topics.push((topic, numbers));
    }
    Ok(topics)
}

/// Every element consumes bytes, so a wrong count fails soon. The count is never used to allocate memory.
fn count(rest: &mut Bytes) -> Result<usize, MalformedProtocol> {
    let count = rest.try_get_i32().map_err(|_| MalformedProtocol)?;
    usize::try_from(count).map_err(|_| MalformedProtocol)
}

/// Reads a nullable string; `None` for null.
fn text(rest: &mut Bytes) -> Result<Option<Str>, MalformedProtocol> {
    let length = rest.try_get_i16().map_err(|_| MalformedProtocol)?;
    if length == -1 {
        return Ok(None);
    }
    let bytes = take(rest, usize::try_from(length).map_err(|_| MalformedProtocol)?)?;
    let text = String::from_utf8_lossy(&bytes);
    // Replacing invalid UTF-8 makes the text longer. It could then exceed the int16 length of a string in the
    // group's records.
    if text.len() > i16::MAX as usize {
        return Err(MalformedProtocol);
    }
    Ok(Some(Str::from(text.into_owned())))
}

/// Skips a nullable byte array. A negative length means null.
fn skip_bytes(rest: &mut Bytes) -> Result<(), MalformedProtocol> {
    let length = rest.try_get_i32().map_err(|_| MalformedProtocol)?;
    take(rest, usize::try_from(length).unwrap_or(0)).map(|_| ())
}

fn take(rest: &mut Bytes, length: usize) -> Result<Bytes, MalformedProtocol> {
    if length > rest.len() {
        return Err(MalformedProtocol);
    }
    Ok(rest.split_to(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUBSCRIPTION: &[u8] =
        b"\0\x03\0\0\0\x01\0\x01a\xff\xff\xff\xff\0\0\0\x01\0\x01a\0\0\0\x02\0\0\0\0\0\0\0\x05\0\0\0\x07\0\x02r1";

    #[test]
    fn a_subscription_of_version_3_is_read_whole() {
        let read = subscription(&Bytes::from_static(SUBSCRIPTION)).unwrap();
        assert_eq!(read.topics, BTreeSet::from([Str::from("a")]));
        assert_eq!(read.owned, [(Str::from("a"), vec![0, 5])]);
        assert_eq!(read.rack_id, Some(Str::from("r1")));
    }

    #[test]
    fn every_truncation_is_malformed_and_nothing_panics() {
        for end in 0..SUBSCRIPTION.len() {
            assert!(subscription(&Bytes::from_static(&SUBSCRIPTION[..end])).is_err(), "{end}");
        }
    }

    #[test]
    fn name_too_long_for_a_record_is_malformed() {
        let named = |length: i16, byte: u8| {
            let mut bytes = BytesMut::from(&b"\0\0\0\0\0\x01"[..]);
            bytes.put_i16(length);
            bytes.put_bytes(byte, length as usize);
            bytes.put_i32(-1);
            subscription(&bytes.freeze())
        };
        assert!(named(i16::MAX, b'a').is_ok());
        assert!(named(10_000, 0xff).is_ok());
        assert_eq!(named(i16::MAX, 0xff), Err(MalformedProtocol));
    }

    #[test]
    fn an_assignment_is_read_as_it_was_written() {
        let topics = BTreeMap::from([(Str::from("a"), vec![1, 2]), (Str::from("b"), vec![0])]);
        let bytes = assignment_bytes(3, &topics);
        let read = assignment(&bytes).unwrap();
        assert_eq!((read.topics, read.has_user_data), (topics.into_iter().collect(), false));
        assert_eq!(assignment(&Bytes::new()), Ok(Assignment::default()));
    }
}
