//! Finds the offsets of a lag that hold nothing to read: transaction markers, aborted and compacted records.
//!
//! Only the log shows where they are, so the leaders search it, within limits. From Apache Kafka, the console fetches
//! the unread records. An offset that it has not seen counts as a record, and marks the count as an upper bound.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use health::lag::brokers::{self, Backlog};
use vltava_client::{Admin, FetchedRecords, IsolationLevel, TopicPartition};

use super::lag::Positions;

/// The records of a larger lag are not fetched.
const MAX_LAG: i64 = 10_000;
const MAX_PARTITIONS: usize = 10_000;
/// Each round fetches once from each partition.
const MAX_ROUNDS: usize = 4;
const ROUND_BYTES: usize = 2 << 20;
const MAX_PARTITION_BYTES: usize = 256 << 10;
const MAX_BATCH_BYTES: u64 = 1 << 20;
/// The records of a response are read up to this multiple of the requested bytes.
const MAX_EXPANSION: usize = 4;
const MAX_HEADERS: i32 = 1000;

/// The search in one partition. It only moves forwards.
#[derive(Default)]
struct Search {
    /// The offset from which each group has unread records.
    committed: BTreeSet<i64>,
    /// Every offset from here to `position` has been seen.
    seen_from: i64,
    position: i64,
    end: i64,
    /// The ranges without a record to read that were found so far, in ascending order.
    gaps: Vec<Range<i64>>,
}

impl Search {
    /// The first round starts at the slowest group. One round is kept for each of the groups nearest to the end.
    /// Returns the offset at which this round reads, or `None` if there is nothing to search.
    fn next_offset(&self, round: usize) -> Option<i64> {
        // Round 1 skips ahead to the third group from the end, and the last round to the last group, unless the search
        // is already past it.
        let kept = self.committed.iter().nth_back(MAX_ROUNDS - 1 - round).filter(|_| round > 0);
        let offset = self.position.max(kept.copied().unwrap_or(0));
        // Without any gap so far, the topic probably has no transactions, so the search skips to the next group.
        let offset = if self.gaps.is_empty() { *self.committed.range(offset..).next()? } else { offset };
        (offset < self.end).then_some(offset)
    }

    /// Notes the gaps between the records that were fetched from `offset` on. It stops at a record that cannot be
    /// decoded, or after `budget` bytes.
    fn read(&mut self, offset: i64, mut records: FetchedRecords, mut budget: usize) {
        records.limit_decompression(MAX_BATCH_BYTES);
        records.limit_headers(MAX_HEADERS);
        // The search has skipped ahead, so the offsets before this one were not all seen.
        if offset != self.position {
            self.seen_from = offset;
            self.position = offset;
        }
        for record in records.by_ref() {
            let Some(record) = record.ok().filter(|_| budget > 0) else { return };
            budget = budget.saturating_sub(crate::records::size(&record));
            self.skip_to(record.offset);
            self.position = record.offset.saturating_add(1);
        }
        // The response may end with markers or aborted records.
        self.skip_to(records.next_offset());
    }

    /// Takes over the gaps that the leader has found in its log from `offset` on. They are complete up to `gaps_end`.
    fn add(&mut self, offset: i64, backlog: Backlog) {
        if offset != self.position {
            self.seen_from = offset;
        }
        self.gaps.extend(backlog.gaps);
        self.position = backlog.gaps_end.max(offset);
    }

    /// Records the offsets from the position up to `offset` as a gap.
    fn skip_to(&mut self, offset: i64) {
        if self.position < offset {
            self.gaps.push(self.position..offset);
            self.position = offset;
        }
    }
}

/// Lowers each position's `lag` by its gaps, the offsets without a record to read. A position is one group's progress
/// in one partition. It also sets `is_upper_bound` if the true lag may be smaller, and `after_gaps`. All groups that
/// read a partition share one search.
pub(super) async fn subtract(admin: &Admin, groups: &mut [Positions]) {
    let mut searches: BTreeMap<TopicPartition, Search> = BTreeMap::new();
    for (partition, position) in groups.iter().flatten() {
        if let (Some(1..=MAX_LAG), Some(committed), Some(end)) = (position.lag, position.committed, position.end) {
            let search = searches.entry(partition.clone()).or_insert_with(|| Search { end, ..Search::default() });
            // The offsets before the log start offset cannot be searched.
            search.committed.insert(committed.max(position.start.unwrap_or(0)));
        }
    }

    for round in 0..MAX_ROUNDS {
        let offsets = searches.iter().filter_map(|(key, search)| Some((key.clone(), search.next_offset(round)?)));
        let mut offsets: Vec<_> = offsets.take(MAX_PARTITIONS).collect();
        // The partitions share the round's bytes. The division fails if no partition is left to search.
        let Some(bytes) = ROUND_BYTES.checked_div(offsets.len()).map(|share| share.min(MAX_PARTITION_BYTES)) else {
            break;
        };
        // `backlogs` has each leader look for gaps in `bytes` of its log. The results come by their index in `offsets`.
        // In descending order, `swap_remove` moves no entry that is still to be removed.
        for (index, backlog) in brokers::backlogs(admin, &offsets, bytes).await.into_iter().rev() {
            let (partition, offset) = offsets.swap_remove(index);
            searches.entry(partition).and_modify(|search| search.add(offset, backlog));
        }
        // What remains are the partitions whose leaders have not searched. Their records are fetched instead.
        if offsets.is_empty() {
            continue;
        }

        let mut fetched = admin.fetch_records(&offsets, bytes, IsolationLevel::ReadCommitted).await;
        for (partition, offset) in offsets {
            let Some(search) = searches.get_mut(&partition) else { continue };
            match fetched.remove(&partition) {
                Some(Ok(records)) => search.read(offset, records, MAX_EXPANSION * bytes),
                // A failed fetch ends the search, and leaves the count an upper bound.
                _ => (search.seen_from, search.position) = (search.end, search.end),
            }
        }
    }

    for (partition, position) in groups.iter_mut().flatten() {
        // A lag without a search stays an upper bound.
        position.is_upper_bound = position.lag > Some(0);
        let (Some(search), Some(committed)) = (searches.get(partition), position.committed) else { continue };
        let gap_offsets: i64 =
            search.gaps.iter().map(|gap| (gap.end.min(search.end) - gap.start.max(committed)).max(0)).sum();
        // This follows the gaps that adjoin the committed offset, up to the first offset that may hold a record.
        position.after_gaps =
            search.gaps.iter().fold(committed, |next, gap| if gap.contains(&next) { gap.end } else { next });

        // A lag below the distance to the end is that of a share group, which has finished offsets out of order. The
        // gaps may or may not be among those, so its exact lag is unknown.
        let offsets = health::lag::offsets_behind(committed, search.end);
        let is_ambiguous = gap_offsets > 0 && position.lag < Some(offsets);
        match offsets - gap_offsets {
            ..=0 => {
                position.lag = Some(0);
                // No record is left to read. This also lowers the measurement from which pages derive the lag that they
                // show.
                position.skip_to(search.end);
            }
            // The lag of a share group already lacks the offsets that it has finished.
            records => position.lag = position.lag.map(|lag| lag.min(records)),
        }

        let is_complete = search.seen_from <= committed && search.position >= search.end;
        position.is_upper_bound = (is_ambiguous || !is_complete) && position.lag > Some(0);
    }
}
