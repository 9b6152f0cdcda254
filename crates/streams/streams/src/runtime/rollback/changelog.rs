//! Finds the records that return a changelog to the position of a commit. This *rollback* is needed after a restore or
//! a failover, whose copied offsets are older than the copied topics.
//!
//! Compaction may have removed a key's earlier value because of a later one. The value that the log shows is certain
//! if no offset is missing after it, or if `min.compaction.lag.ms` has kept the later records from the log cleaner.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use vltava_client::ConsumerRecord;

use super::Obstacle;
use super::log::{Budget, Entry, Log, Record, header};
use crate::binary::Reader;
use crate::runtime::instance::Instance;
use crate::runtime::lost_state::MAX_MARKERS;
use crate::store::{Layout, REWIND_HEADER, StoreInfo};
use crate::task::{COMPACTION_LAG, CommitMetadata, Position};

/// One part in this many of `min.compaction.lag.ms` is not relied on, because clocks differ.
const CLOCK_MARGIN: i64 = 10;
/// A store keeps its entries a little longer than its retention.
const EXPIRY_MARGIN_MS: i64 = 2;

/// The records after the commit.
struct Tail {
    /// The offset and the timestamp of the first one.
    offset: i64,
    timestamp: i64,
    /// For each key: the record that restores it, and the offset of the original. It starts as a tombstone.
    rows: BTreeMap<Vec<u8>, (Record, Option<i64>)>,
    /// The largest time in a key, or -1.
    time: i64,
}

/// Returns the records to append. They give each key that was written after the commit its value at the commit, or a
/// tombstone. `metadata` is that of the task's commit, and `budget` limits the records' memory. Fails with
/// `Obstacle::Impossible` if the earlier values cannot be established or restored.
pub(super) async fn undo(
    instance: &Instance,
    log: &Log<'_>,
    store: &StoreInfo,
    metadata: &str,
    budget: &mut Budget,
) -> Result<Vec<Record>, Obstacle> {
    // The position says where the commit ends: after a number of records from an offset on. If it is absent or beyond
    // the log's end, `Unknown` skips the rollback and leaves the problem to the checks that report missing records.
    let position = match Position::read(metadata, &store.name) {
        Some(position) if position.offset.saturating_add(position.records) <= log.range.end => position,
        None if log.range.is_empty() => return Ok(Vec::new()),
        _ => return Err(Obstacle::Unknown),
    };
    let Some(mut tail) = read_tail(log, store, position, budget).await? else { return Ok(Vec::new()) };
    if store.layout == Layout::Versioned {
        return Err(impossible(log, "has later records, and a versioned store cannot delete a version"));
    }

    // Read the log before the tail for each key's last value. No offset is missing from `intact_from` on, and `newest`
    // is the largest timestamp up to the tail's first record. `time` becomes the store's time at the commit: the
    // largest time in its keys, such as the start of a window.
    let mut intact_from = None;
    let mut newest = tail.timestamp;
    let mut time = -1;
    log.scan(log.range.start..tail.offset, |entry| {
        match entry {
            Entry::Gap(end) => intact_from = Some(end),
            Entry::Marker(_) => {}
            Entry::Record(record, _) => {
                newest = newest.max(record.timestamp_ms);
                // A record of an earlier rollback has set the store's time back to the value in this header.
                let rewound = header(record, REWIND_HEADER).and_then(|bytes| Reader(bytes).i64());
                time = rewound.unwrap_or(time.max(time_of(store, record)));
                if record.key.as_deref().is_some_and(|key| tail.rows.contains_key(key)) {
                    tail.set(Record::copy(record), Some(record.offset), budget)?;
                }
            }
        }
        Ok(())
    })
    .await?;

    // The log cleaner stops at the first segment with a record that is younger than the lag. The smaller of two lags
    // counts: the topic's current one, and the one that the commit has saved, perhaps in another cluster. If either is
    // unknown, the lag is 0.
    let current_lag = instance.compaction_lags.lock().get(&*log.partition.topic).copied().flatten();
    let lag = current_lag.min(CommitMetadata::number(metadata, COMPACTION_LAG)).unwrap_or(0);
    let is_protected = lag > 0 && instance.clock.now_ms().saturating_sub(newest) < lag - lag / CLOCK_MARGIN;
    // A value from before the last gap is uncertain. So is a key without any value if there is a gap, because `None` is
    // less than any offset.
    if !is_protected && tail.rows.values().any(|(_, original)| *original < intact_from) {
        return Err(impossible(
            log,
            "has later records, and compaction may have removed the values that they replaced",
        ));
    }

    // The tail has advanced the store's time, from which its retention counts back.
    if tail.time > time {
        // A store that is restored from the changelog advances its time in the tail, and drops the entries that expire
        // by then. They were still valid at the commit, so they are written again.
        let oldest = |time: i64| time.saturating_sub(store.retention);
        let expired = oldest(time).saturating_sub(EXPIRY_MARGIN_MS)..=oldest(tail.time);
        add_times(log, store, expired, &mut tail, budget).await?;
    }

    // In a store with times, each record also tells a restoration to set the store's time back.
    let rewind = store.layout.is_timed().then(|| (REWIND_HEADER.to_owned(), Some(time.to_be_bytes().to_vec())));
    let mut records: Vec<_> = tail.rows.into_values().map(|(record, _)| record).collect();
    for record in &mut records {
        record.headers.extend(rewind.clone());
    }
    Ok(records)
}

impl Tail {
    /// Makes `record` the one that restores its key. `original` is the offset that it was copied from, or `None` for
    /// the initial tombstone.
    fn set(&mut self, record: Record, original: Option<i64>, budget: &mut Budget) -> Result<(), Obstacle> {
        let Some(key) = record.key.clone() else { return Ok(()) };
        budget.add(&record)?;
        if let Some((replaced, _)) = self.rows.insert(key, (record, original)) {
            budget.remove(&replaced);
        }
        Ok(())
    }
}

/// Skips the records of the commit, and collects the keys of all later ones. Returns `None` if there is no later
/// record.
async fn read_tail(
    log: &Log<'_>,
    store: &StoreInfo,
    position: Position,
    budget: &mut Budget,
) -> Result<Option<Tail>, Obstacle> {
    // The commit ends here at the earliest, because transaction markers can take offsets in between.
    let end = position.offset.saturating_add(position.records);
    let mut tail = None;
    // The number of the commit's records that were seen.
    let mut count = 0;
    let mut has_gap = position.offset < log.range.start;
    // Whether a transaction marker at or after `end` was seen, which closes the commit.
    let mut has_ended = false;

    log.scan(position.offset.max(log.range.start)..log.range.end, |entry| {
        match entry {
            // Offsets are missing up to `before`, which is beyond the commit's own marker. The log cleaner removes old
            // tombstones completely, so the gap may hide later writes.
            Entry::Gap(before) if before > end.saturating_add(1) => {
                return Err(impossible(log, "may have had later records, and was compacted after the commit"));
            }
            Entry::Gap(_) => has_gap = true,
            Entry::Marker(offset) => has_ended |= offset >= end,
            // After a gap, the count no longer shows where the commit ends. That matters only if this may be a later
            // record. Transaction markers can delay the commit's records by at most `MAX_MARKERS` offsets.
            Entry::Record(record, _) if has_gap => {
                if has_ended || count >= position.records || record.offset >= end.saturating_add(MAX_MARKERS) {
                    return Err(impossible(log, "has later records, and was compacted after the commit"));
                }
                count += 1;
            }
            Entry::Record(..) if count < position.records => count += 1,
            Entry::Record(record, _) => {
                let timestamp = record.timestamp_ms;
                let tail =
                    tail.get_or_insert(Tail { offset: record.offset, timestamp, rows: BTreeMap::new(), time: -1 });
                tail.time = tail.time.max(time_of(store, record));
                if let Some(key) = record.key.as_deref().filter(|key| !tail.rows.contains_key(*key)) {
                    tail.set(
                        Record { key: Some(key.to_vec()), value: None, timestamp, headers: Vec::new() },
                        None,
                        budget,
                    )?;
                }
            }
        }
        Ok(())
    })
    .await?;

    if !has_gap && count < position.records {
        return Err(impossible(log, "lacks the last commit"));
    }
    Ok(tail)
}

/// Adds the last record before the tail of each key with such a time.
async fn add_times(
    log: &Log<'_>,
    store: &StoreInfo,
    times: RangeInclusive<i64>,
    tail: &mut Tail,
    budget: &mut Budget,
) -> Result<(), Obstacle> {
    log.scan(log.range.start..tail.offset, |entry| match entry {
        Entry::Record(record, _) if times.contains(&time_of(store, record)) => {
            tail.set(Record::copy(record), Some(record.offset), budget)
        }
        _ => Ok(()),
    })
    .await
}

/// The time in a record's key, such as the start of its window. It is -1 in a store without times.
fn time_of(store: &StoreInfo, record: &ConsumerRecord) -> i64 {
    record.key.as_deref().and_then(|key| store.layout.time_of(key, record.timestamp_ms)).unwrap_or(-1)
}

fn impossible(log: &Log<'_>, event: &str) -> Obstacle {
    Obstacle::Impossible(format!("changelog {} {event}", log.partition))
}
