//! Finds one page of records: the first matches from a cursor on, in either direction, across partitions.
//!
//! Each partition is read in windows that grow as they move away from the cursor. The matches of all partitions are
//! merged by timestamp, but those of one partition keep their order. A partition is left alone once its next record
//! could not get onto the page. So a page never skips or repeats a record, whatever the timestamps are.
//!
//! A scan keeps only the positions of its matches. Their records are fetched again for display.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use record_filter::Filter;
use tokio::time::Instant;
use types::Offset;
use vltava_client::ConsumerRecord;

use super::cursor::Cursor;
use super::decode::{Decoding, Undecoded};
use super::reader::{self, Event, Reader};
use super::row::Row;
use super::source::{Failures, Scope, Source};
use super::transactions::Transactions;

/// Each window is this many times as long as the last, until it holds [`FULL_WINDOW_BYTES`].
const WINDOW_GROWTH: i64 = 4;
const FULL_WINDOW_BYTES: usize = 4 << 20;
/// With a filter, the first windows have about this many records together.
const FIRST_SEARCH_RECORDS: usize = 4096;
/// The unreadable batches that a page names.
const MAX_SKIPPED: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Direction {
    Older,
    Newer,
}

impl Direction {
    /// Maps offsets and timestamps to numbers that ascend in this direction, and back.
    fn rank(self, number: i64) -> i64 {
        // The bitwise complement reverses the order. Unlike negation it cannot overflow.
        if self == Direction::Newer { number } else { !number }
    }
}

/// Decides which records match, and counts what it has seen.
pub(super) struct Matcher {
    filter: Filter,
    scope: Scope,
    pub(super) decoding: Decoding,
    pub(super) records: u64,
    pub(super) bytes: u64,
    /// How many keys and values the filter saw undecoded, and the first reason.
    undecoded: Option<(u64, Undecoded)>,
}

impl Matcher {
    pub(super) fn new(source: &Source, filter: Filter, scope: Scope) -> Matcher {
        Matcher { filter, scope, decoding: source.decoding(), records: 0, bytes: 0, undecoded: None }
    }

    /// Whether the record passes the filter. It decodes only the parts that the filter reads.
    pub(super) async fn accepts(&mut self, record: &ConsumerRecord) -> bool {
        self.records += 1;
        self.bytes += reader::size(record) as u64;
        // Timestamps need not ascend, so each record is tested.
        let times_ms = self.scope.since_ms.unwrap_or(i64::MIN)..self.scope.until_ms.unwrap_or(i64::MAX);
        if !times_ms.contains(&record.timestamp_ms) {
            return false;
        }
        let parts @ [key, value] = self.decoding.decode(record, self.filter.reads()).await;
        for part in parts {
            if let Some(Err(reason)) = &part.outcome {
                self.undecoded.get_or_insert_with(|| (0, reason.clone())).0 += 1;
            }
        }
        // `or` gives the decoded JSON, or else the record's own bytes.
        self.filter.accepts(record, [key.or(record.key.as_deref()), value.or(record.value.as_deref())])
    }

    /// A sentence about the keys and values that the filter saw undecoded.
    pub(super) fn warning(&self) -> Option<String> {
        let (count, reason) = self.undecoded.as_ref()?;
        Some(format!("The filter saw undecoded keys or values ({count}). The first was not decoded: {reason}."))
    }
}

/// A match. The order is that of the page; `time` and `offset` are ranks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hit {
    time: i64,
    partition: i32,
    offset: i64,
}

/// The state of one partition.
struct Lane {
    /// The offsets that no finished window has covered.
    unread: Range<Offset>,
    window_length: i64,
    window: Window,
    /// The highest rank of a timestamp so far. Later matches rank no lower.
    time: i64,
    /// The rank of the first matching offset that did not fit the page.
    first_dropped: Option<i64>,
}

#[derive(Default)]
struct Window {
    offsets: Range<Offset>,
    /// The offsets and timestamps of the matches that are nearest to the cursor, in ascending order.
    matches: VecDeque<(Offset, i64)>,
    /// The timestamp of the record that is farthest from the cursor.
    far_timestamp: Option<i64>,
    bytes: usize,
}

pub(super) struct Scan {
    source: Source,
    reader: Reader,
    direction: Direction,
    limit: usize,
    lanes: BTreeMap<i32, Lane>,
    hits: BTreeSet<Hit>,
    /// The rows of the hits, as far as they have been loaded.
    rows: BTreeMap<(i32, Offset), Row>,
    pub(super) matcher: Matcher,
    pub(super) failures: Failures,
    /// The first of the batches that could not be read.
    skipped: BTreeSet<String>,
}

impl Scan {
    /// Prepares to find `limit` matches in `ranges`, from their ends (`Older`) or their starts (`Newer`).
    pub(super) fn new(
        source: Source,
        matcher: Matcher,
        ranges: BTreeMap<i32, Range<Offset>>,
        direction: Direction,
        limit: usize,
    ) -> Scan {
        let nonempty_partitions = ranges.values().filter(|range| !range.is_empty()).count().max(1);
        // Without a filter every record matches. The first windows then hold about four pages together, and none more
        // than one.
        let first_length = match matcher.filter.is_empty() && matcher.scope.until_ms.is_none() {
            true => (4 * limit).div_ceil(nonempty_partitions).min(limit),
            false => FIRST_SEARCH_RECORDS.div_ceil(nonempty_partitions),
        };
        let mut reader = source.reader();
        let mut lanes = BTreeMap::new();
        for (partition, unread) in ranges {
            let window_length = first_length as i64;
            let window = Window::default();
            let mut lane = Lane { unread, window_length, window, time: i64::MIN, first_dropped: None };
            reader.add(partition, &[lane.open_window(direction)]);
            lanes.insert(partition, lane);
        }
        let (hits, rows, failures, skipped) = Default::default();
        Scan { source, reader, direction, limit, lanes, hits, rows, matcher, failures, skipped }
    }

    /// Scans for about this long. Returns whether the page is complete.
    pub(super) async fn run(&mut self, duration: Duration) -> bool {
        let deadline = Instant::now() + duration;
        while let Some(event) = self.reader.next().await {
            match event {
                Event::Record(record) => {
                    let is_match = self.matcher.accepts(&record).await;
                    self.note(&record, is_match);
                }
                Event::Finished(partition) => self.finish_window(partition),
                Event::Failed(partition, error) => _ = self.failures.0.insert(partition, error),
                Event::Skipped(sentence) if self.skipped.len() < MAX_SKIPPED => _ = self.skipped.insert(sentence),
                Event::Progress if Instant::now() >= deadline => return false,
                Event::Progress | Event::Skipped(_) => {}
            }
        }
        true
    }

    /// Adds a record to its partition's current window. A window's records arrive in ascending order in either
    /// direction.
    fn note(&mut self, record: &ConsumerRecord, is_match: bool) {
        let Some(Lane { window, .. }) = self.lanes.get_mut(&record.partition.partition) else { return };
        window.bytes += reader::size(record);
        // The farthest record is the last one when going forwards, and the first one when going back.
        if self.direction == Direction::Newer || window.far_timestamp.is_none() {
            window.far_timestamp = Some(record.timestamp_ms);
        }
        if is_match {
            window.matches.push_back((record.offset, record.timestamp_ms));
            // One match more than the page can take marks where the next page starts.
            match self.direction {
                _ if window.matches.len() <= self.limit + 1 => {}
                Direction::Older => _ = window.matches.pop_front(),
                Direction::Newer => _ = window.matches.pop_back(),
            }
        }
    }

    /// Merges the matches of a partition's finished window into the page, and opens its next window if that could still
    /// add one.
    fn finish_window(&mut self, partition: i32) {
        let direction = self.direction;
        let Some(lane) = self.lanes.get_mut(&partition) else { return };
        self.hits.extend(lane.close_window(partition, direction));
        // The matches that rank last leave the page. Their partitions remember where the next page must start.
        while self.hits.len() > self.limit {
            let Some(dropped) = self.hits.pop_last() else { break };
            if let Some(Lane { first_dropped, .. }) = self.lanes.get_mut(&dropped.partition) {
                *first_dropped = Some(first_dropped.map_or(dropped.offset, |first| first.min(dropped.offset)));
            }
        }

        let Some(lane) = self.lanes.get_mut(&partition) else { return };
        // No unread record of the partition can rank better than its next offset with its highest time so far.
        let next = if direction == Direction::Newer { lane.unread.start } else { lane.unread.end - 1 };
        let best_possible = Hit { time: lane.time, partition, offset: direction.rank(next) };
        if self.hits.len() < self.limit || self.hits.last().is_some_and(|last| best_possible < *last) {
            self.reader.add(partition, &[lane.open_window(direction)]);
        }
    }

    /// Where the next page in the same direction starts. It is valid at any time, also before the page is complete.
    pub(super) fn cursor(&self) -> Cursor {
        self.lanes.iter().map(|(partition, lane)| (*partition, lane.boundary(self.direction))).collect()
    }

    /// The number of offsets beyond [`Self::cursor`].
    pub(super) fn remaining(&self) -> u64 {
        let far_edge =
            |lane: &Lane| if self.direction == Direction::Older { lane.unread.start } else { lane.unread.end };
        self.lanes
            .values()
            .map(|lane| lane.boundary(self.direction).abs_diff(far_edge(lane)))
            .fold(0, u64::saturating_add)
    }

    /// Sentences about what the scan could not read or decode.
    pub(super) fn warnings(&self) -> Vec<String> {
        let undecoded = self.matcher.warning();
        self.failures.sentences().into_iter().chain(self.skipped.iter().cloned()).chain(undecoded).collect()
    }

    /// The number of offsets that have not been scanned.
    pub(super) fn unread(&self) -> u64 {
        self.lanes.values().map(|lane| lane.unread.end.abs_diff(lane.unread.start)).fold(0, u64::saturating_add)
    }

    /// The rows to display for the matches so far, in the direction of the scan. It fetches only the records whose rows
    /// no earlier call has loaded. A record that was deleted since it matched is left out.
    pub(super) async fn rows(&mut self) -> Vec<Row> {
        // `rank` is its own inverse, so here it turns a rank back into an offset.
        let wanted: Vec<_> = self.hits.iter().map(|hit| (hit.partition, self.direction.rank(hit.offset))).collect();
        self.rows.retain(|position, _| wanted.contains(position));
        let mut missing: BTreeMap<i32, Vec<Range<Offset>>> = BTreeMap::new();
        for (partition, offset) in wanted.iter().filter(|position| !self.rows.contains_key(position)) {
            missing.entry(*partition).or_default().push(*offset..offset + 1);
        }

        let mut reader = self.source.reader();
        let mut transactions = Transactions::default();
        for (partition, mut ranges) in missing {
            // The reader needs ascending ranges.
            if self.direction == Direction::Older {
                ranges.reverse();
            }
            reader.add(partition, &ranges);
        }
        while let Some(event) = reader.next().await {
            match event {
                Event::Record(record) => {
                    // The mark says whether the record's transaction is aborted or still open. `[true; 2]` decodes both
                    // the key and the value. The view has the display settings, such as the columns and what to mask.
                    let mark = transactions.mark(&self.source, &record).await;
                    let row = Row::new(
                        &record,
                        mark,
                        self.matcher.decoding.decode(&record, [true; 2]).await,
                        &self.source.view,
                    );
                    self.rows.insert((record.partition.partition, record.offset), row);
                }
                Event::Failed(partition, error) => _ = self.failures.0.insert(partition, error),
                Event::Finished(_) | Event::Skipped(_) | Event::Progress => {}
            }
        }
        wanted.iter().filter_map(|position| self.rows.get(position).cloned()).collect()
    }
}

impl Lane {
    /// Where the next page starts in this partition: at the first match that did not fit, or else at the unread
    /// offsets.
    fn boundary(&self, direction: Direction) -> Offset {
        match (direction, self.first_dropped) {
            // Going back, a page has the offsets below its boundary, so that lies one above the match.
            (Direction::Older, Some(dropped)) => direction.rank(dropped) + 1,
            (Direction::Older, None) => self.unread.end,
            (Direction::Newer, dropped) => dropped.unwrap_or(self.unread.start),
        }
    }

    /// Selects the next window: the unread offsets that are nearest to the cursor.
    fn open_window(&mut self, direction: Direction) -> Range<Offset> {
        let Range { start, end } = self.unread;
        self.window.offsets = match direction {
            Direction::Older => start.max(end.saturating_sub(self.window_length))..end,
            Direction::Newer => start..end.min(start.saturating_add(self.window_length)),
        };
        self.window.offsets.clone()
    }

    /// Returns the matches of the window, whose offsets then count as read.
    fn close_window(&mut self, partition: i32, direction: Direction) -> Vec<Hit> {
        let mut window = std::mem::take(&mut self.window);
        match direction {
            Direction::Older => {
                self.unread.end = window.offsets.start;
                window.matches.make_contiguous().reverse();
            }
            Direction::Newer => self.unread.start = window.offsets.end,
        }
        if window.bytes < FULL_WINDOW_BYTES {
            self.window_length = self.window_length.saturating_mul(WINDOW_GROWTH);
        }
        // A match ranks no better than those before it in its partition, so the merge by time keeps their order.
        let mut hits = Vec::new();
        for (offset, timestamp) in window.matches {
            self.time = self.time.max(direction.rank(timestamp));
            hits.push(Hit { time: self.time, partition, offset: direction.rank(offset) });
        }
        // The window's far end counts even if it did not match, so that a partition without matches is left alone too.
        self.time = self.time.max(window.far_timestamp.map_or(i64::MIN, |timestamp| direction.rank(timestamp)));
        hits
    }
}
