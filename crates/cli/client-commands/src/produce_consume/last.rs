//! Finds where the last N records of each partition start (`vltava consume --last`).
//!
//! Subtracting N from the end offset is not enough: transaction markers, aborted transactions and compaction leave
//! offsets without a record. So the search reads backwards in growing windows until it has found N records.
//! With a filter, only the matching records count.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use terminal::exit::Failure;
use tokio::time::Instant;
use types::{Offset, TopicPartition};
use vltava_client::{Consumer, ConsumerConfig};

use super::consume::Selector;

/// How long a poll, and a fetch at the end of a partition, may wait.
const WAIT: Duration = Duration::from_millis(10);
/// Each window is this many times as long as the one after it.
const GROWTH: i64 = 4;

/// The search in one partition.
struct Search {
    log_start: Offset,
    /// The offsets that are read in this round.
    window: std::ops::Range<Offset>,
    /// The number of records that are still to be found.
    missing: usize,
    /// The offsets of the last records in the window, at most `missing` of them.
    found: VecDeque<Offset>,
    /// The first record of the later windows, or else the end of the log.
    first_found: Offset,
}

impl Search {
    /// The first window is the last `count` offsets, which is enough if each of them has a record.
    fn new(log_start: Offset, end: Offset, count: usize) -> Search {
        // The log start offset was read later than `end`, and may have passed it.
        let start = end.saturating_sub(i64::try_from(count).unwrap_or(i64::MAX)).max(log_start).min(end);
        Search { log_start, window: start..end, missing: count, found: VecDeque::new(), first_found: end }
    }

    /// Whether printing can start at the window's start without a search: no record is wanted, or the window holds the
    /// whole log and cannot hold too many records.
    fn needs_no_reading(&self) -> bool {
        let length = self.window.end - self.window.start;
        self.missing == 0 || (self.window.start <= self.log_start && length as u64 <= self.missing as u64)
    }

    /// Records a matching offset. Offsets arrive in ascending order, so the oldest one makes room.
    fn note(&mut self, offset: Offset) {
        if self.window.contains(&offset) {
            self.found.push_back(offset);
            if self.found.len() > self.missing {
                self.found.pop_front();
            }
        }
    }

    /// Returns the result, or moves on to the preceding window.
    /// The result is the offset at which printing starts. At the start of the log, the search ends with fewer records.
    fn end_round(&mut self) -> Option<Offset> {
        self.missing -= self.found.len();
        self.first_found = std::mem::take(&mut self.found).front().copied().unwrap_or(self.first_found);
        if self.missing == 0 {
            return Some(self.first_found);
        }
        let length = (self.window.end - self.window.start).saturating_mul(GROWTH);
        self.window = self.window.start.saturating_sub(length).max(self.log_start)..self.window.start;
        self.window.is_empty().then_some(self.first_found)
    }
}

/// The offset of the first of the last `count` records before each of these end offsets.
pub(super) async fn start_offsets(
    config: ConsumerConfig,
    ends: &BTreeMap<TopicPartition, Offset>,
    count: usize,
    selector: &mut Selector,
) -> Result<BTreeMap<TopicPartition, Offset>, Failure> {
    let timeout = config.api_timeout;
    // The search has a consumer of its own. If retention deletes the start of a window, it continues at the log start.
    let config = ConsumerConfig { fetch_max_wait: WAIT, ..config.offset_reset(vltava_client::OffsetReset::Earliest) };
    let mut consumer = Consumer::new(config)?;
    let mut starts = BTreeMap::new();
    let mut searches = BTreeMap::new();
    for (partition, log_start) in consumer.beginning_offsets(ends.keys().cloned()).await? {
        let search = Search::new(log_start, ends[&partition], count);
        if search.needs_no_reading() {
            starts.insert(partition, search.window.start);
        } else {
            searches.insert(partition, search);
        }
    }
    while !searches.is_empty() {
        read_windows(&mut consumer, &mut searches, selector, timeout).await?;
        // A search that has ended moves its result to `starts`.
        searches.retain(|partition, search| {
            search.end_round().map(|start| starts.insert(partition.clone(), start)).is_none()
        });
    }
    Ok(starts)
}

/// One round: reads the current window of each partition, and notes the records that the filter of `selector` accepts.
/// Fails if no position moves for `timeout`.
async fn read_windows(
    consumer: &mut Consumer,
    searches: &mut BTreeMap<TopicPartition, Search>,
    selector: &mut Selector,
    timeout: Duration,
) -> Result<(), Failure> {
    let mut unread: Vec<TopicPartition> = searches.keys().cloned().collect();
    consumer.assign(unread.clone())?;
    // The previous round has paused each partition at the end of its window.
    consumer.resume(&unread)?;
    searches.iter().try_for_each(|(partition, search)| consumer.seek(partition, search.window.start))?;

    let mut positions = BTreeMap::new();
    let mut last_progress = Instant::now();
    while let Some(waiting) = unread.first() {
        if last_progress.elapsed() > timeout {
            return Err(Failure::new(format!("cannot read {waiting} within {timeout:?}; check that it has a leader")));
        }

        for record in &consumer.poll(WAIT).await? {
            if let Some(search) =
                searches.get_mut(&record.partition).filter(|search| search.window.contains(&record.offset))
                && selector.accepts(record).await?
            {
                search.note(record.offset);
            }
        }

        let before = std::mem::replace(&mut positions, consumer.positions());
        if positions != before {
            last_progress = Instant::now();
        }

        // The position decides, because the last offsets of a window may have no record.
        let is_read = |partition: &mut TopicPartition| {
            positions.get(partition).is_some_and(|at| at.offset >= searches[partition].window.end)
        };
        consumer.pause(&unread.extract_if(.., is_read).collect::<Vec<_>>())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(records: &[Offset], log: std::ops::Range<Offset>, count: usize) -> Offset {
        let mut search = Search::new(log.start, log.end, count);
        if search.needs_no_reading() {
            return search.window.start;
        }
        loop {
            records.iter().for_each(|offset| search.note(*offset));
            if let Some(start) = search.end_round() {
                return start;
            }
        }
    }

    #[test]
    fn offsets_without_a_record_do_not_count() {
        let records = [10, 11, 12, 500, 998];
        let starts = [0, 1, 2, 3, 5, 6, 5_000].map(|count| start(&records, 7..1_000, count));
        assert_eq!(starts, [1_000, 998, 500, 12, 10, 10, 7]);
        assert_eq!(start(&[], 4..4, 3), 4);
    }
}
