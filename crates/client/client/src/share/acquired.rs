//! Selects the acquired records from the whole batches of a ShareFetch response. The broker has locked the *acquired*
//! offsets for this member of the share group, which must acknowledge each of them.

use bytes::Bytes;
use types::TopicPartition;
use wire::share_fetch_response::AcquiredRecord;

use super::acknowledgements::{AcknowledgeType, Range};
use crate::IsolationLevel;
use crate::consumer::{ConsumerError, ConsumerRecord, Fetched};

/// The acquired offsets of one partition. Each is either in `records` or in `missing`.
#[derive(Debug, Default)]
pub(super) struct Acquired {
    /// The acquired records and their delivery counts.
    pub(super) records: Vec<(ConsumerRecord, i16)>,
    /// The offsets without a record. They are acknowledged as gaps if the batches show that no record exists. Offsets
    /// that could not be read are released instead, because the broker never delivers a gap again.
    /// Each entry has the first offset, the last offset and the acknowledgement type.
    pub(super) missing: Vec<Range>,
    pub(super) error: Option<ConsumerError>,
}

/// Decodes the records in the acquired ranges. An acquired offset without a record is listed in `missing`, with the
/// acknowledgement that the broker must get for it.
pub(super) fn read(
    partition: &TopicPartition,
    batches: Bytes,
    mut ranges: Vec<AcquiredRecord>,
    check_crcs: bool,
) -> Acquired {
    ranges.sort_unstable_by_key(|range| range.first_offset);
    let mut acquired = Acquired::default();
    // The first offset that is in neither `records` nor `missing` yet.
    let mut next = ranges.first().map_or(0, |range| range.first_offset.max(0));
    // The broker applies the group's isolation level.
    let isolation = IsolationLevel::ReadUncommitted;
    let aborted_transactions = Vec::new();
    // `Fetched` decodes the batches from `next` on. Its `next_offset` follows the last offset that it has returned or
    // skipped.
    let mut fetched = Fetched::new(partition.clone(), batches, next, aborted_transactions, isolation, check_crcs);
    // A record that was read ahead, because its offset is after `next`.
    let mut peeked: Option<ConsumerRecord> = None;

    for range in ranges {
        next = next.max(range.first_offset);
        let end = range.last_offset.saturating_add(1);
        while next < end {
            // Each round takes one record, or finds that the offsets from `next` up to `until` have none.
            let (until, kind) = match peeked.take().map(Ok).or_else(|| fetched.next()) {
                // The decoder ends after an error, so the next round takes one of the `None` arms.
                Some(Err(error)) => {
                    acquired.error = Some(error);
                    continue;
                }
                // The batch also has records that this member has not acquired.
                Some(Ok(record)) if record.offset < next => continue,
                Some(Ok(record)) if record.offset == next => {
                    acquired.records.push((record, range.delivery_count));
                    next += 1;
                    continue;
                }
                // The offsets before this record have none, for example after compaction.
                Some(Ok(record)) => (peeked.insert(record).offset.min(end), AcknowledgeType::Gap),
                // The batches cover these offsets without a record, as with a transaction marker.
                None if next < fetched.next_offset() => (fetched.next_offset().min(end), AcknowledgeType::Gap),
                // The batches end early or are corrupt, so these records may exist, and must be delivered again.
                None => (end, AcknowledgeType::Release),
            };
            acquired.missing.push((next, until - 1, kind));
            next = until;
        }
    }

    acquired
}

#[cfg(test)]
mod tests {
    use batch::BatchBuilder;
    use runtime::Random;

    use super::*;

    #[test]
    fn each_acquired_offset_is_handled_once_and_no_record_becomes_a_gap() {
        for seed in 0..500 {
            let random = Random::seeded(seed);
            let below = |limit: usize| random.next_u64() as usize % limit;
            let mut bytes = Vec::new();
            let mut stored = Vec::new();
            let mut offset = 0;
            for _ in 0..6 {
                offset += below(3) as i64;
                let mut builder = BatchBuilder::new(offset);
                for _ in 0..=below(4) {
                    builder.append(1, None, Some(&b"value"[..]), &[]);
                    stored.push(offset);
                    offset += 1;
                }
                bytes.extend_from_slice(&builder.build().unwrap());
                if seed % 3 == 1 && below(4) == 0 {
                    *bytes.last_mut().unwrap() ^= 1;
                }
            }
            if seed % 3 == 2 {
                bytes.truncate(below(bytes.len()));
            }
            let range = |first_offset: i64| AcquiredRecord {
                first_offset,
                last_offset: first_offset + below(5) as i64,
                ..Default::default()
            };
            let ranges: Vec<_> = (0..offset).step_by(5).map(range).collect();
            let expected: Vec<i64> = ranges.iter().flat_map(|it| it.first_offset..=it.last_offset).collect();
            let found = read(&TopicPartition::new("t", 0), bytes.into(), ranges, true);
            let mut handled: Vec<i64> = found.records.iter().map(|(record, _)| record.offset).collect();
            for (first, last, kind) in found.missing {
                let has_record = stored.iter().any(|it| (first..=last).contains(it));
                assert!(!has_record || (kind == AcknowledgeType::Release && seed % 3 > 0), "seed {seed}");
                handled.extend(first..=last);
            }
            handled.sort_unstable();
            assert_eq!(handled, expected, "seed {seed}");
        }
    }
}
