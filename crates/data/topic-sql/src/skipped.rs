//! Counts the unreadable records of a table. Several scans and overlapping windows meet the same record, and it counts once.

use std::collections::BTreeMap;

use types::Offset;

/// For a partition and a block of 64 offsets, one bit for each offset.
type Offsets = BTreeMap<(i32, Offset), u64>;

const BLOCK_OFFSETS: Offset = u64::BITS as Offset;
/// The nodes of the map can be half empty.
const BLOCK_BYTES: usize = 2 * size_of::<((i32, Offset), u64)>();

#[derive(Default)]
pub(crate) struct Skipped {
    topic_id: String,
    /// What this run has skipped.
    current: Offsets,
    /// The same for the last run that has skipped anything. A run that needs no row of the table does not scan it.
    previous: Offsets,
    /// The number of records that this run is the first to skip, and the fault of the first of them.
    unreported: Option<(u64, String)>,
}

impl Skipped {
    /// Starts a new run of the statement. If the topic's id has changed, it forgets everything, because a recreated
    /// topic has other records at the same offsets.
    pub(crate) fn start_run(&mut self, topic_id: &str) {
        if self.topic_id != topic_id {
            *self = Skipped { topic_id: topic_id.to_owned(), ..Skipped::default() };
        } else if !self.current.is_empty() {
            self.previous = std::mem::take(&mut self.current);
        }
    }

    /// Notes an unreadable record, and counts it unless this run of the statement or the previous one has skipped it
    /// already. `fault` describes why it is unreadable, and is called only for the first record of a report.
    pub(crate) fn add(&mut self, partition: i32, offset: Offset, fault: impl FnOnce() -> String) {
        let block = (partition, offset.div_euclid(BLOCK_OFFSETS));
        let bit = 1 << offset.rem_euclid(BLOCK_OFFSETS);
        let bits = self.current.entry(block).or_default();
        let known = *bits | self.previous.get(&block).copied().unwrap_or(0);
        *bits |= bit;

        if known & bit == 0 {
            self.unreported.get_or_insert_with(|| (0, fault())).0 += 1;
        }
    }

    pub(crate) fn take_unreported(&mut self) -> Option<(u64, String)> {
        self.unreported.take()
    }

    pub(crate) fn bytes(&self) -> usize {
        (self.current.len() + self.previous.len()) * BLOCK_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_counts_once_in_overlapping_scans_and_windows() {
        let mut skipped = Skipped::default();
        let mut run = |topic_id: &str, records: &[(i32, Offset)]| {
            skipped.start_run(topic_id);
            for (partition, offset) in records {
                skipped.add(*partition, *offset, || offset.to_string());
            }
            skipped.take_unreported()
        };
        assert_eq!(run("a", &[(0, 63), (0, 64), (1, 64), (0, 63)]), Some((3, "63".to_owned())));
        assert_eq!(run("a", &[]), None);
        assert_eq!(run("a", &[(0, 64), (0, 5)]), Some((1, "5".to_owned())));
        assert_eq!(run("a", &[(0, 64)]), None);
        assert_eq!(run("b", &[(0, 64)]), Some((1, "64".to_owned())));
    }
}
