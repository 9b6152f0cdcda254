//! Checks that a decision's records fit into one batch of the offsets topic.
//!
//! The check comes before the decision takes effect. A batch that the log rejects would pause all groups of the
//! partition.
//!
//! A *decision* is the coordinator's handling of one request or timeout. `Rejections` counts what each limit rejects.

use batch::{BatchBuilder, Codec};
use state_machine::limits::{self, Rejections};
use types::ErrorCode;

use crate::{GroupOptions, GroupRecord};

/// Fails with MESSAGE_TOO_LARGE if the group's records do not fit, and counts the rejection for the operator.
/// Two limits apply: `max_record_bytes`, the offsets topic's `max.message.bytes`, to the batch after compression, and
/// `max_uncompressed_bytes`, up to which a batch can always be loaded again, to its size before compression.
pub(crate) fn check(
    options: &GroupOptions,
    rejections: &Rejections,
    group_id: &str,
    records: &[GroupRecord],
) -> Result<(), ErrorCode> {
    // The estimate is cheap and errs on the high side. So it can accept the records, but a rejection needs their size.
    let estimate: usize = records.iter().map(GroupRecord::estimated_bytes).sum();
    if estimate <= options.max_record_bytes.min(options.max_uncompressed_bytes()) {
        return Ok(());
    }

    match measure(options, records) {
        Some(size) if size <= options.max_record_bytes => Ok(()),
        Some(size) => {
            rejections.note_for(&limits::GROUP_RECORDS, group_id, size);
            Err(ErrorCode::MessageTooLarge)
        }
        // `measure` has given up before it completed the batch, usually at the uncompressed limit. So the estimate
        // stands in for the size.
        None => Err(reject_uncompressed(options, rejections, group_id, estimate)),
    }
}

/// Notes records that exceed [`GroupOptions::max_uncompressed_bytes`], and returns their error.
pub(crate) fn reject_uncompressed(
    options: &GroupOptions,
    rejections: &Rejections,
    group_id: &str,
    size: usize,
) -> ErrorCode {
    // The rejection is attributed to the limit that has determined `max_uncompressed_bytes`.
    let limit = match options.compression().codec() {
        Codec::None => &limits::GROUP_RECORDS,
        _ if options.max_uncompressed_bytes() == options.max_member_bytes => &limits::MEMBER_MEMORY,
        _ if options.max_uncompressed_bytes() == options.max_record_bytes => &limits::GROUP_RECORDS,
        _ => &limits::COMPRESSION_RATIO,
    };
    rejections.note_for(limit, group_id, size);
    ErrorCode::MessageTooLarge
}

/// The size of the batch as it would be written. `None` if it is too large even to be built.
fn measure(options: &GroupOptions, records: &[GroupRecord]) -> Option<usize> {
    // Only the size matters, so the base offset and the timestamps are zero.
    let mut builder = BatchBuilder::new(0).compression(options.compression());
    for record in records {
        // A record that cannot be encoded, or is a transaction marker, also gives `None`.
        let (key, value) = record.to_bytes().ok()??;
        builder.append(0, Some(&key), value.as_deref(), &[]);

        // Each record repeats the group's id, so a small request can ask for gigabytes.
        if builder.size() > options.max_uncompressed_bytes() {
            return None;
        }
    }
    Some(builder.build().ok()?.len())
}

#[cfg(test)]
mod tests {
    use batch::Compression;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn records_are_rejected_only_if_their_batch_exceeds_the_limit(
            topics in prop::collection::vec("[ab]{1,200}", 10..60),
            codec in prop::sample::select(Codec::ALL.to_vec()),
        ) {
            let tombstone = |topic: &String| GroupRecord::offset_tombstone(&"g".into(), &topic.as_str().into(), 0);
            let records: Vec<GroupRecord> = topics.iter().map(tombstone).collect();
            let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
            for record in &records {
                builder.append(1_800_000_000_000, Some(&record.to_bytes().unwrap().unwrap().0), None, &[]);
            }
            let size = builder.build().unwrap().len();

            let rejections = Rejections::default();
            let options = |max_record_bytes| GroupOptions { max_record_bytes, codec, ..GroupOptions::default() };
            prop_assert_eq!(check(&options(size), &rejections, "g", &records), Ok(()));
            prop_assert_eq!(rejections.take(), []);

            prop_assert_eq!(check(&options(size - 1), &rejections, "g", &records), Err(ErrorCode::MessageTooLarge));
            let noted = rejections.take().remove(0);
            prop_assert_eq!((noted.limit, noted.subject.as_str()), (&limits::GROUP_RECORDS, "g"));
            prop_assert!(noted.needed >= size);
        }
    }
}
