//! The lag of a group in a partition, as the console and `vltava groups` show it. A broker's metrics follow the same
//! definition, and `console/tests/console/on_call.rs` compares the two.
//!
//! The *oldest unread record* is the first one from the committed offset on that the log still has, apart from
//! transaction markers and aborted records. In a partition that has an owner and no committed offset, it is the log's
//! first. The lag in records counts the offsets from there to the high watermark, and the lag in time is how long that
//! record has waited. Vltava's brokers find both. With Apache Kafka the record is fetched, and the time is its age.

pub mod brokers;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use types::{ErrorCode, Offset, SharedSort, TimestampMs, TopicPartition};
use vltava_client::{Admin, FetchedRecords, IsolationLevel};

/// A Fetch request has one offset for each partition. If groups are at more offsets of a partition than this, the
/// timestamps between the fetched ones are interpolated.
const SEARCHES_PER_PARTITION: usize = 3;
/// The bytes for each partition in the rounds of a search. A batch that does not fit is fetched again in the next.
const ROUND_BYTES: [usize; 4] = [16 << 10, 16 << 10, 128 << 10, 2 << 20];
const MAX_RESPONSE_BYTES: usize = 16 << 20;
const MAX_DECOMPRESSED_BYTES: u64 = 8 << 20;
const MAX_HEADERS: i32 = 10_000;

/// The lag in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lag {
    /// Until [`measure`] has found the oldest unread record, markers before it count too.
    pub records: i64,
    /// The lag in time. `None` while it is unknown.
    pub ms: Option<i64>,
    /// Whether the time is interpolated.
    pub is_estimate: bool,
    from: Offset,
    end: Offset,
}

impl Lag {
    /// `log` reaches from the log start offset to the high watermark. `None` if the partition does not count.
    /// That is the case if it has neither a committed offset nor an owner.
    pub fn new(committed: Option<Offset>, is_assigned: bool, log: Range<Offset>) -> Option<Lag> {
        let from = committed.or(is_assigned.then_some(log.start))?.max(log.start);
        let unlimited = Lag { records: i64::MAX, ms: None, is_estimate: false, from, end: log.end };
        Some(unlimited.at_most(offsets_behind(from, log.end)))
    }

    /// Limits the records. A share group may have finished some of those behind the oldest unread one.
    #[must_use]
    pub fn at_most(self, records: i64) -> Lag {
        let records = self.records.min(records).max(0);
        Lag { records, ms: if records == 0 { Some(0) } else { self.ms }, ..self }
    }
}

/// The figure of Kafka's tools, which also counts markers and deleted records. JSON documents have it beside [`Lag`].
pub fn offsets_behind(committed: Offset, end: Offset) -> i64 {
    end.saturating_sub(committed).max(0)
}

/// The lags of one group.
pub type Lags<'a> = Vec<(&'a TopicPartition, &'a mut Lag)>;

/// The caller lacks Read on a topic, so the time is unknown there.
#[derive(Clone, Copy, Debug)]
pub struct Denied;

/// The oldest unread record. If there is none, the offset is the log's end.
#[derive(Clone, Copy)]
struct Unread {
    offset: Offset,
    timestamp_ms: Option<TimestampMs>,
}

/// Finds the oldest unread records, at most `max_searches`. Each group gets an equal part of those, for its partitions
/// with the largest lag. The number of requests does not depend on the number of groups.
/// It fills in the lags. `Denied` means that a topic could not be read, and the lags in the others are still filled in.
pub async fn measure(
    admin: &Admin,
    groups: Vec<Lags<'_>>,
    max_searches: usize,
    now_ms: TimestampMs,
) -> Result<(), Denied> {
    let mut searches = plan(&groups, max_searches);
    // The searches that the brokers have not done, as with Apache Kafka, fetch the records instead.
    let mut known = query_brokers(admin, &mut searches).await;
    let [first, second, third] = searches;
    let results = tokio::join!(search(admin, first), search(admin, second), search(admin, third));
    let mut outcome = Ok(());
    for (partition, from, result) in [results.0, results.1, results.2].into_iter().flatten() {
        match result {
            Ok(unread) => _ = known.entry(partition).or_default().insert(from, unread),
            Err(denied) => outcome = Err(denied),
        }
    }

    for (partition, lag) in groups.into_iter().flatten().filter(|(_, lag)| lag.records > 0) {
        if let Some(known) = known.get(partition) {
            complete(lag, known, now_ms);
        }
    }
    outcome
}

/// Removes the searches that the brokers have done, and returns their results by partition and offset.
async fn query_brokers(
    admin: &Admin,
    searches: &mut [BTreeMap<TopicPartition, Range<Offset>>],
) -> BTreeMap<TopicPartition, BTreeMap<Offset, Unread>> {
    let wanted = Vec::from_iter(searches.iter().flatten().map(|(key, offsets)| (key.clone(), offsets.start)));
    let mut known: BTreeMap<TopicPartition, BTreeMap<Offset, Unread>> = BTreeMap::new();
    // The leaders can also search a number of bytes of each log for gaps in the offsets. The lag does not need that.
    let no_gap_search = 0;
    for (index, backlog) in brokers::backlogs(admin, &wanted, no_gap_search).await {
        let (key, from) = wanted[index].clone();
        known.entry(key).or_default().insert(from, Unread { offset: backlog.unread, timestamp_ms: backlog.since_ms });
    }

    for search in searches {
        search.retain(|key, offsets| !known.get(key).is_some_and(|known| known.contains_key(&offsets.start)));
    }
    known
}

/// The offsets that each search covers. They include the lowest and the highest wanted offset of each partition.
fn plan(groups: &[Lags<'_>], max_searches: usize) -> [BTreeMap<TopicPartition, Range<Offset>>; SEARCHES_PER_PARTITION] {
    let behind_groups = groups.iter().filter(|lags| lags.iter().any(|(_, lag)| lag.records > 0)).count();
    let per_group = max_searches.div_ceil(behind_groups.max(1));
    // For each partition, this has the offsets from which groups have not read, and the log's end.
    let mut wanted: BTreeMap<&TopicPartition, (BTreeSet<Offset>, Offset)> = BTreeMap::new();
    for lags in groups {
        let mut behind: Vec<_> = lags.iter().filter(|(_, lag)| lag.records > 0).collect();
        behind.shared_sort_by_key(|(_, lag)| Reverse(lag.records));
        for (partition, lag) in behind.into_iter().take(per_group) {
            wanted.entry(partition).or_insert((BTreeSet::new(), lag.end)).0.insert(lag.from);
        }
    }

    let mut searches: [BTreeMap<TopicPartition, Range<Offset>>; SEARCHES_PER_PARTITION] = Default::default();
    for (partition, (offsets, end)) in wanted {
        let offsets = Vec::from_iter(offsets);
        // The searches start at the lowest, the middle and the highest offset. The set drops repeated ones.
        let spread = |search: usize| offsets[search * (offsets.len() - 1) / (SEARCHES_PER_PARTITION - 1)];
        let chosen: BTreeSet<Offset> = (0..SEARCHES_PER_PARTITION).map(spread).collect();
        for (search, offset) in searches.iter_mut().zip(chosen) {
            search.insert(partition.clone(), offset..end);
        }
    }
    searches
}

/// `known` has the results of a partition's searches, by the offset from which each started.
/// Sets the lag exactly if a search has found its oldest unread record. Otherwise it interpolates the time between the
/// searches below and above its offset.
fn complete(lag: &mut Lag, known: &BTreeMap<Offset, Unread>, now_ms: TimestampMs) {
    let age_ms = |timestamp_ms: TimestampMs| now_ms.saturating_sub(timestamp_ms).max(0);
    let Some((_, below)) = known.range(..=lag.from).next_back() else { return };
    // The search from an earlier offset has found no record before this group's offset, so its result holds here too.
    if below.offset >= lag.from {
        lag.ms = below.timestamp_ms.map(age_ms);
        *lag = lag.at_most(lag.end - below.offset);
        return;
    }

    let Some((_, above)) = known.range(lag.from..).next() else { return };
    let Some(low_ms) = below.timestamp_ms else { return };
    let fraction = (lag.from - below.offset) as f64 / (above.offset - below.offset).max(1) as f64;
    // A search that has reached the log's end has no timestamp, and the present takes its place.
    let later_ms = above.timestamp_ms.unwrap_or(now_ms).saturating_sub(low_ms) as f64 * fraction;
    lag.ms = Some(age_ms(low_ms.saturating_add(later_ms as i64)));
    lag.is_estimate = true;
}

/// The search in one partition.
struct Search {
    /// From the group's offset to the high watermark.
    offsets: Range<Offset>,
    /// The offset of the next fetch.
    position: Offset,
    isolation: IsolationLevel,
}

/// Fetches the oldest unread record of each partition. `wanted` has the offsets from a group's position to the high
/// watermark. Returns each partition with the offset from which its search started. A partition is left out, and its
/// lag in time stays unknown, if its search has not ended after the last round or fails with another error than
/// `Denied`.
async fn search(
    admin: &Admin,
    wanted: BTreeMap<TopicPartition, Range<Offset>>,
) -> Vec<(TopicPartition, Offset, Result<Unread, Denied>)> {
    let begin =
        |offsets: Range<Offset>| Search { position: offsets.start, offsets, isolation: IsolationLevel::ReadCommitted };
    let mut pending: BTreeMap<TopicPartition, Search> =
        wanted.into_iter().map(|(key, start)| (key, begin(start))).collect();
    let mut results = Vec::new();
    for bytes in ROUND_BYTES {
        // A fetch has one isolation level. A search starts with `read_committed`, to skip aborted records, and switches
        // at the last stable offset.
        for isolation in [IsolationLevel::ReadCommitted, IsolationLevel::ReadUncommitted] {
            // The searches that would exceed the response size wait for a later round.
            let due =
                pending.iter().filter(|(_, search)| search.isolation == isolation).take(MAX_RESPONSE_BYTES / bytes);
            let offsets: Vec<(TopicPartition, Offset)> =
                due.map(|(key, search)| (key.clone(), search.position)).collect();
            if offsets.is_empty() {
                continue;
            }
            for (partition, fetched) in admin.fetch_records(&offsets, bytes, isolation).await {
                let Some(mut search) = pending.remove(&partition) else { continue };
                // A fetch may bring no record, only markers or aborted ones. `read` then advances the search past them.
                match fetched.map(|records| search.read(records)) {
                    Ok(Some(unread)) => results.push((partition, search.offsets.start, Ok(unread))),
                    Ok(None) => _ = pending.insert(partition, search),
                    Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                        results.push((partition, search.offsets.start, Err(Denied)));
                    }
                    Err(_) => {}
                }
            }
        }
    }
    results
}

impl Search {
    /// `None` if the search must continue.
    fn read(&mut self, mut records: FetchedRecords) -> Option<Unread> {
        records.limit_decompression(MAX_DECOMPRESSED_BYTES);
        records.limit_headers(MAX_HEADERS);
        let batches = records.batches();
        match records.next() {
            Some(Ok(record)) => {
                // A broker's own search reads only batch headers, so it counts the offsets that compaction has removed
                // within a batch. The start of the batch gives the same lag here.
                let batch = batches.iter().find(|batch| batch.offsets.contains(&record.offset));
                let offset = batch.map_or(record.offset, |batch| batch.offsets.start).max(self.position);
                Some(Unread { offset, timestamp_ms: Some(record.timestamp_ms).filter(|time_ms| *time_ms >= 0) })
            }
            // A record that cannot be decoded is still unread, but its time is unknown.
            Some(Err(_)) => Some(Unread { offset: self.position, timestamp_ms: None }),
            None => {
                self.position = self.position.max(records.next_offset());
                // With `read_committed`, `end_offset` is the last stable offset. The search continues beyond it,
                // because the records of an open transaction are unread too.
                if self.position >= records.end_offset() {
                    self.isolation = IsolationLevel::ReadUncommitted;
                }
                (self.position >= self.offsets.end).then_some(Unread { offset: self.offsets.end, timestamp_ms: None })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_starts_at_the_log_start_for_deleted_records_and_for_an_owner_without_a_commit() {
        let records = |committed, is_assigned| Lag::new(committed, is_assigned, 60..100).map(|it| it.records);
        assert_eq!([Some(70), Some(5), Some(120)].map(|it| records(it, false)), [Some(30), Some(40), Some(0)]);
        assert_eq!([true, false].map(|it| records(None, it)), [Some(40), None]);
    }

    #[test]
    fn fifty_groups_in_one_partition_need_three_searches() {
        let partition = TopicPartition::new("orders", 0);
        let mut lags: Vec<Lag> = (0..50).filter_map(|it| Lag::new(Some(it), false, 0..100)).collect();
        let groups: Vec<Lags<'_>> = lags.iter_mut().map(|lag| vec![(&partition, lag)]).collect();
        assert_eq!(plan(&groups, 200).map(|search| search[&partition].start), [0, 24, 49]);

        let found = |offset, timestamp_ms| Unread { offset, timestamp_ms: Some(timestamp_ms) };
        let known = BTreeMap::from([(0, found(4, 1_000)), (24, found(24, 3_000))]);
        let completed = [2, 14, 24, 25].map(|index| {
            complete(&mut lags[index], &known, 10_000);
            (lags[index].records, lags[index].ms)
        });
        assert_eq!(completed, [(96, Some(9_000)), (86, Some(8_000)), (76, Some(7_000)), (75, None)]);
    }
}
