//! Which dead letters a redrive has still to send. A dead letter stands for a record that a share group has given up
//! on (KIP-1191), and a redrive sends that record to its partition again.
//!
//! The committed offset is the first such letter. Records are sent several at a time, so later ones may be stored when
//! one fails. The offset's metadata lists those, as `sent:OFFSET:BITS` with four offsets for each hexadecimal digit.
//!
//! While a round is in flight, ` unsure:TIME` follows. It stays if the run is killed or gets no acknowledgement.

use std::collections::BTreeSet;
use std::ops::Range;

use types::{Offset, TimestampMs, TopicPartition};
use vltava_client::AclOperation::{Describe, Read};
use vltava_client::AclResourceType::{Group, Topic};
use vltava_client::{Admin, CommittedOffset, IsolationLevel};

use crate::Error;
use crate::reader::Reader;

/// The maximum number of offsets between two commits. Their bits take a quarter of the default
/// `offset.metadata.max.bytes`.
pub(crate) const MAX_SPAN: Offset = 4_000;
const UNSURE: &str = " unsure:";

/// The dead letters of one partition that no redrive has handled. Other groups' letters are among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The partition of the dead letter topic.
    pub partition: TopicPartition,
    /// The offsets to read.
    pub offsets: Range<Offset>,
    /// The letters among them that are handled.
    pub handled: BTreeSet<Offset>,
    /// Since this time, a run may have sent records of letters that do not count as handled.
    pub(crate) unsure_since_ms: Option<TimestampMs>,
    /// Whether the group has no stored progress in this partition.
    pub(crate) is_new: bool,
}

/// The consumer group that stores the progress of a share group's redrives.
pub fn progress_group(group: &str) -> String {
    format!("{}{group}", types::REDRIVE_GROUP_PREFIX)
}

/// Reads a share group's progress in each partition of a dead letter topic.
/// A letter is handled once a redrive has sent or skipped it.
pub async fn pending(admin: &Admin, group: &str, topic: &str) -> Result<Vec<Pending>, Error> {
    let described = admin.describe_topics([topic]).await.remove(topic).transpose();
    // `Error::of_topic` and `Error::of_call` take the ACL that the call needs, to name it if access is denied.
    let described = described.map_err(|error| Error::of_topic(format!("topic {topic}"), error, Read, topic))?;
    let numbers = described.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.partition);
    let mut partitions: Vec<_> = numbers.map(|number| TopicPartition::new(topic, number)).collect();
    partitions.sort();

    let group = progress_group(group);
    let resources = [(Group, group.as_str()), (Topic, topic)];
    let failed =
        |error| Error::of_call(format!("cannot read the progress in the group {group}"), error, Describe, &resources);
    let mut committed = admin.list_group_offsets(&group, Some(&partitions)).await.map_err(failed)?;

    let reader = Reader::new(admin, IsolationLevel::ReadCommitted);
    let mut pending = Vec::new();
    for partition in partitions {
        let stored =
            reader.offsets(&partition).await.map_err(|error| Error::of_topic(&partition, error, Read, topic))?;
        let next = committed.remove(&partition).transpose().map_err(failed)?.flatten();
        // `stored` is the log's range of offsets. A committed offset beyond its end cannot be a position in this log,
        // so the redrive starts at the log start offset, and any of the letters may have been sent.
        let is_new = next.is_none();
        let next = next.filter(|next| next.offset <= stored.end);
        let unsure_since_ms = next.as_ref().map_or((!is_new).then_some(0), unsure_since_ms);
        let start = next.as_ref().map_or(stored.start, |next| next.offset.max(stored.start));
        // Retention may have moved the start past some of the listed letters.
        let handled = next.as_ref().map(decode).unwrap_or_default().split_off(&start);
        pending.push(Pending { partition, offsets: start..stored.end, handled, unsure_since_ms, is_new });
    }
    Ok(pending)
}

impl Pending {
    /// The offset to commit. With `lists_handled`, its metadata has the handled letters after it. Otherwise the next
    /// run looks for their records.
    pub(crate) fn to_committed(&self, lists_handled: bool) -> CommittedOffset {
        let start = self.offsets.start;
        let last = self.handled.range(start..start + MAX_SPAN).next_back().copied();
        // Each digit covers four offsets from `first` on, with the lowest bit for the first of them.
        let digit =
            |first: Offset| self.handled.range(first..first + 4).map(|offset| 1 << (offset - first)).sum::<u32>();
        let (bits, unsure_since_ms) = match last {
            None => (String::new(), self.unsure_since_ms),
            Some(_) if !lists_handled => (String::new(), Some(0)),
            Some(last) => {
                let digits = (start..=last).step_by(4).filter_map(|first| char::from_digit(digit(first), 16));
                (digits.collect(), self.unsure_since_ms)
            }
        };
        let metadata = match unsure_since_ms {
            Some(time) => format!("sent:{start}:{bits}{UNSURE}{time}"),
            None if bits.is_empty() => String::new(),
            None => format!("sent:{start}:{bits}"),
        };
        CommittedOffset { metadata, ..CommittedOffset::new(start) }
    }
}

/// What follows `sent:OFFSET:` in the metadata. It is empty if an operator has moved the offset since.
fn details(committed: &CommittedOffset) -> &str {
    committed.metadata.strip_prefix(&format!("sent:{}:", committed.offset)).unwrap_or_default()
}

fn unsure_since_ms(committed: &CommittedOffset) -> Option<TimestampMs> {
    details(committed).split_once(UNSURE).map(|(_, time)| time.parse().unwrap_or(0).max(0))
}

/// The handled letters in a committed offset's metadata.
fn decode(committed: &CommittedOffset) -> BTreeSet<Offset> {
    let digits = details(committed).chars().map_while(|digit| digit.to_digit(16));
    let flags = digits.flat_map(|digit| (0..4).map(move |bit| digit >> bit & 1 == 1));
    (committed.offset..).zip(flags).filter_map(|(offset, is_set)| is_set.then_some(offset)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handled_letters_survive_a_commit_but_not_a_reset() {
        let handled: BTreeSet<Offset> = [8, 9, 11, 12, 500, 6 + MAX_SPAN].into();
        let partition = TopicPartition::new("dlq.a", 0);
        let pending = Pending { partition, offsets: 7..9_000, handled, unsure_since_ms: Some(55), is_new: false };
        let committed = pending.to_committed(true);
        assert_eq!((decode(&committed), unsure_since_ms(&committed)), (pending.handled.clone(), Some(55)));
        assert_eq!(pending.to_committed(false).metadata, "sent:7: unsure:0");
        assert!(committed.metadata.len() < 1_024);
        assert!(decode(&CommittedOffset { offset: 0, ..committed }).is_empty());
    }
}
