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
    committed: BTreeSet<i64>,
    /// Every offset from here to `position` has been seen.
    seen_from: i64,
    position: i64,
    end: i64,
    gaps: Vec<Range<i64>>,
}

impl Search {
    /// The first round starts at the slowest group. One round is kept for each of the groups nearest to the end.
    fn next_offset(&self, round: usize) -> Option<i64> {
        let kept = self.committed.iter().nth_back(MAX_ROUNDS - 1 - round).filter(|_| round > 0);
        let offset = self.position.max(kept.copied().unwrap_or(0));
        // Without any gap so far, the topic probably has no transactions.
        let offset = if self.gaps.is_empty() { *self.committed.range(offset..).next()? } else { offset };
        (offset < self.end).then_some(offset)
    }

    fn read(&mut self, offset: i64, mut records: FetchedRecords, mut budget: usize) {
        records.limit_decompression(MAX_BATCH_BYTES);
        records.limit_headers(MAX_HEADERS);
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
        self.skip_to(records.next_offset());
    }

    fn add(&mut self, offset: i64, backlog: Backlog) {
        if offset != self.position {
            self.seen_from = offset;
        }
        self.gaps.extend(backlog.gaps);
        self.position = backlog.gaps_end.max(offset);
    }

    fn skip_to(&mut self, offset: i64) {
        if self.position < offset {
            self.gaps.push(self.position..offset);
            self.position = offset;
        }
    }
}

pub(super) async fn subtract(admin: &Admin, groups: &mut [Positions]) {
    let mut searches: BTreeMap<TopicPartition, Search> = BTreeMap::new();
    for (partition, position) in groups.iter().flatten() {
        if let (Some(1..=MAX_LAG), Some(committed), Some(end)) = (position.lag, position.committed, position.end) {
            let search = searches.entry(partition.clone()).or_insert_with(|| Search { end, ..Search::default() });
            search.committed.insert(committed.max(position.start.unwrap_or(0)));
        }
    }

    for round in 0..MAX_ROUNDS {
        let offsets = searches.iter().filter_map(|(key, search)| Some((key.clone(), search.next_offset(round)?)));
        let mut offsets: Vec<_> = offsets.take(MAX_PARTITIONS).collect();
        let Some(bytes) = ROUND_BYTES.checked_div(offsets.len()).map(|share| share.min(MAX_PARTITION_BYTES)) else {
            break;
        };
        for (index, backlog) in brokers::backlogs(admin, &offsets, bytes).await.into_iter().rev() {
            let (partition, offset) = offsets.swap_remove(index);
            searches.entry(partition).and_modify(|search| search.add(offset, backlog));
        }
        if offsets.is_empty() {
            continue;
        }

        let mut fetched = admin.fetch_records(&offsets, bytes, IsolationLevel::ReadCommitted).await;
        for (partition, offset) in offsets {
            let Some(search) = searches.get_mut(&partition) else { continue };
            match fetched.remove(&partition) {
                Some(Ok(records)) => search.read(offset, records, MAX_EXPANSION * bytes),
                _ => (search.seen_from, search.position) = (search.end, search.end),
            }
        }
    }

    for (partition, position) in groups.iter_mut().flatten() {
        position.is_upper_bound = position.lag > Some(0);
        let (Some(search), Some(committed)) = (searches.get(partition), position.committed) else { continue };
        let empty: i64 =
            search.gaps.iter().map(|gap| (gap.end.min(search.end) - gap.start.max(committed)).max(0)).sum();
        position.after_gaps =
            search.gaps.iter().fold(committed, |next, gap| if gap.contains(&next) { gap.end } else { next });

        // The gaps may or may not be among the offsets that a share group has finished.
        let offsets = health::lag::offsets_behind(committed, search.end);
        let is_ambiguous = empty > 0 && position.lag < Some(offsets);
        match offsets - empty {
            ..=0 => {
                position.lag = Some(0);
                position.skip_to(search.end);
            }
            // The lag of a share group already lacks the offsets that it has finished.
            records => position.lag = position.lag.map(|lag| lag.min(records)),
        }

        let is_complete = search.seen_from <= committed && search.position >= search.end;
        position.is_upper_bound = (is_ambiguous || !is_complete) && position.lag > Some(0);
    }
}
