//! Reads a consumer's topics from the prefix that all versions of ConsumerProtocolSubscription share.
//!
//! The version number is ignored, so that newer clients work too; a version may only append fields.

use bytes::Buf;

/// The bytes are not a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed consumer subscription")]
pub(crate) struct MalformedSubscription;

/// Visits the name of each topic in the encoded subscription `rest`. The names are not collected, because as strings
/// they would take many times their encoded size. After an error, the topics before it have been visited.
pub(crate) fn each_topic(mut rest: &[u8], mut visit: impl FnMut(&[u8])) -> Result<(), MalformedSubscription> {
    let _version = rest.try_get_i16().map_err(|_| MalformedSubscription)?;
    let count = rest.try_get_i32().map_err(|_| MalformedSubscription)?;
    if count < 0 {
        return Err(MalformedSubscription);
    }

    // Each iteration consumes at least two bytes or fails, so a wrong count ends the loop soon.
    for _ in 0..count {
        let length = rest.try_get_i16().map_err(|_| MalformedSubscription)?;
        let length = usize::try_from(length).map_err(|_| MalformedSubscription)?;
        visit(take(&mut rest, length)?);
    }

    // All versions continue with the user data. It is not used, but bytes that end within it are malformed. A negative
    // length means that there is none.
    let length = rest.try_get_i32().map_err(|_| MalformedSubscription)?;
    take(&mut rest, usize::try_from(length).unwrap_or(0)).map(drop)
}

/// Visits the name of each topic in a ConsumerProtocolAssignment. Returns `None` if the bytes end early or are
/// malformed; the topics before that point have been visited.
pub(crate) fn each_assigned_topic(mut rest: &[u8], mut visit: impl FnMut(&[u8])) -> Option<()> {
    let _version = rest.try_get_i16().ok()?;
    let count = rest.try_get_i32().ok()?;
    for _ in 0..count {
        let length = usize::try_from(rest.try_get_i16().ok()?).ok()?;
        visit(take(&mut rest, length).ok()?);
        // The partition numbers are skipped.
        let partitions = usize::try_from(rest.try_get_i32().ok()?).ok()?;
        take(&mut rest, partitions.checked_mul(size_of::<i32>())?).ok()?;
    }
    Some(())
}

fn take<'b>(rest: &mut &'b [u8], length: usize) -> Result<&'b [u8], MalformedSubscription> {
    rest.split_off(..length).ok_or(MalformedSubscription)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO_TOPICS: &[u8] = b"\0\x03\0\0\0\x02\0\x01a\0\x02bc\xff\xff\xff\xff\0\0\0\0";

    fn subscribed_topics(metadata: &[u8]) -> Result<Vec<Vec<u8>>, MalformedSubscription> {
        let mut topics = Vec::new();
        each_topic(metadata, |name| topics.push(name.to_vec())).map(|()| topics)
    }

    #[test]
    fn newer_version_is_read_by_its_known_prefix() {
        let topics = subscribed_topics(TWO_TOPICS).unwrap();
        assert_eq!(topics, [&b"a"[..], b"bc"]);
    }

    #[test]
    fn an_assignment_names_its_topics() {
        let mut topics = Vec::new();
        let assignment = b"\0\0\0\0\0\x02\0\x01a\0\0\0\x01\0\0\0\x07\0\x02bc\0\0\0\0";
        assert_eq!(each_assigned_topic(assignment, |name| topics.push(name.to_vec())), Some(()));
        assert_eq!(topics, [&b"a"[..], b"bc"]);
    }

    #[test]
    fn every_truncation_is_malformed_and_nothing_panics() {
        let whole = TWO_TOPICS.len() - 4;
        for end in 0..whole {
            assert_eq!(subscribed_topics(&TWO_TOPICS[..end]), Err(MalformedSubscription), "{end}");
        }
        assert!(subscribed_topics(&TWO_TOPICS[..whole]).is_ok());
    }

    #[test]
    fn wrong_counts_and_lengths_are_malformed() {
        assert!(subscribed_topics(b"\0\0\x7f\xff\xff\xff").is_err());
        assert!(subscribed_topics(b"\0\0\xff\xff\xff\xff\0\0\0\0").is_err());
        assert!(subscribed_topics(b"\0\0\0\0\0\x01\xff\xffa\0\0\0\0").is_err());
        assert!(subscribed_topics(b"\0\0\0\0\0\0\0\0\0\x09").is_err());
    }
}
