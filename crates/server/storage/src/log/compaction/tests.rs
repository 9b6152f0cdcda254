//! Tests compaction against a model: a consumer that reads from the log start gets the same values, and retained
//! records keep their offsets.

mod failures;
mod lookups;
mod markers;

use std::cell::Cell;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use batch::{BatchBuilder, Codec, Compression, EndTransactionMarker, Records, ValidatedBatch};
use bytes::Bytes;
use proptest::prelude::*;
use types::Offset;

use super::super::tests::{LogFixture, trusted, unverified};
use super::super::{Append, Isolation, Origin, Removal};
use super::{Cleaned, CleanerOptions};
use crate::options::LogOptions;

const OPTIONS: CleanerOptions =
    CleanerOptions { dedupe_bytes: 1 << 20, load_factor: 0.9, io_bytes: 2000, fsyncs_first: true };
const DAY: i64 = 24 * 60 * 60 * 1000;

fn options() -> LogOptions {
    LogOptions {
        segment_bytes: 2000,
        index_interval_bytes: 300,
        compact: true,
        delete: false,
        min_cleanable_dirty_ratio: 0.0,
        ..unverified()
    }
}

/// Keys and values; `None` is a tombstone.
fn keyed(records: &[(u8, Option<usize>)], codec: Codec) -> BatchBuilder {
    let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
    for (key, value) in records {
        let value = value.map(|length| vec![b'v'; length]);
        builder.append(1000 + i64::from(*key), Some(&[b'k', *key]), value.as_deref(), &[]);
    }
    builder
}

fn append(fixture: &LogFixture, batch: ValidatedBatch) {
    fixture.log().append(Append::from_client(batch, 0)).unwrap();
}

fn end_transaction(fixture: &LogFixture, producer: i64, committed: bool) {
    let marker = EndTransactionMarker { committed, coordinator_epoch: 0 };
    let batch = trusted(BatchBuilder::end_transaction(producer, 0, 2000, marker));
    let origin = Origin::Coordinator { transaction_version: 1 };
    fixture.log().append(Append { batch, leader_epoch: 0, origin, guard: None }).unwrap();
}

/// Runs compaction once and removes the replaced files.
fn clean(fixture: &LogFixture, cleaned_to: Option<Offset>, now_ms: i64, options: &CleanerOptions) -> Option<Cleaned> {
    fixture.log().advance_high_watermark(i64::MAX);
    let cleanable = fixture.log().cleanable(cleaned_to, now_ms).unwrap()?;
    let cleaned = fixture.log().clean(&cleanable, options, now_ms, &|_| true, &remove_now).unwrap()?;
    assert!(cleaned.end <= cleanable.first_uncleanable.max(cleanable.first_dirty));
    Some(cleaned)
}

/// Removes replaced files immediately, because these tests have no concurrent readers.
fn remove_now(removal: Removal) {
    removal.run().unwrap();
}

/// All batches that are in the log.
fn batches(fixture: &LogFixture) -> Vec<Bytes> {
    let log = fixture.log();
    let mut all = Vec::new();
    let mut from = log.log_start_offset();
    while let Some(slice) = log
        .read(from, 700, true, Isolation::LogEnd)
        .map(|read| {
            from = read.next_offset;
            read.slice
        })
        .unwrap()
    {
        let bytes = slice.read().unwrap();
        all.extend(batch::Batches::new(&bytes).map(|batch| bytes.slice_ref(batch.unwrap().bytes())));
    }
    all
}

type Values = BTreeMap<Vec<u8>, Option<Bytes>>;

/// The final state of a `read_committed` consumer: the last value of each key, without tombstones.
fn values(fixture: &LogFixture) -> Values {
    let log = fixture.log();
    log.advance_high_watermark(i64::MAX);
    let mut values = Values::new();
    let mut from = log.log_start_offset();
    loop {
        let read = log.read(from, 700, true, Isolation::LastStable).unwrap();
        let Some(slice) = read.slice else { break };
        let bytes = slice.read().unwrap();
        let mut aborted = read.aborted;
        let mut aborting: HashSet<i64> = HashSet::new();
        for batch in batch::Batches::new(&bytes) {
            let batch = batch.unwrap();
            assert!(batch.crc_is_valid());
            aborted.retain(|&(producer, first)| {
                let begins = first <= batch.last_offset();
                if begins {
                    aborting.insert(producer);
                }
                !begins
            });
            if batch.is_control() {
                aborting.remove(&batch.producer_id());
            } else if !(batch.is_transactional() && aborting.contains(&batch.producer_id())) {
                for record in Records::new(&bytes.slice_ref(batch.bytes())).unwrap() {
                    let record = record.unwrap();
                    values.insert(record.key.unwrap().to_vec(), record.value);
                }
            }
        }
        from = read.next_offset;
    }
    values.retain(|_, value| value.is_some());
    values
}

#[test]
fn last_record_of_each_key_keeps_its_offset() {
    let fixture = LogFixture::new(options());
    for round in 0..30 {
        append(&fixture, trusted(keyed(&[(round % 3, Some(100)), (round, Some(200))], Codec::None)));
    }
    let before = values(&fixture);
    let size = fixture.log().size();
    let tail = batches(&fixture).last().unwrap().clone();
    let cleaned = clean(&fixture, None, 0, &OPTIONS).unwrap();
    assert!(fixture.log().size() < size && cleaned.stats.records_written < cleaned.stats.records_read);
    assert_eq!(values(&fixture), before);
    assert_eq!(batches(&fixture).last(), Some(&tail), "the active segment is unchanged");
    assert_eq!(fixture.log().log_end_offset(), 60);
    let log = fixture.log().state.load();
    let again = clean(&fixture, Some(cleaned.end), 0, &OPTIONS).unwrap();
    assert_eq!(again.end, cleaned.end);
    assert!(Arc::ptr_eq(&log.segments, &fixture.log().state.load().segments), "there is nothing more to do");
    assert!(!fixture.names().iter().any(|name| name.ends_with(".cleaned") || name.ends_with(".swap")));
}

#[test]
fn tombstones_are_removed_after_delete_retention() {
    let fixture = LogFixture::new(LogOptions { delete_retention_ms: DAY, ..options() });
    append(&fixture, trusted(keyed(&[(1, Some(10)), (2, Some(10))], Codec::Lz4)));
    append(&fixture, trusted(keyed(&[(1, None), (3, Some(10))], Codec::Lz4)));
    fixture.log().roll().unwrap();
    append(&fixture, trusted(keyed(&[(9, Some(10))], Codec::None)));
    let tombstones = |fixture: &LogFixture| {
        let records = batches(fixture).into_iter().flat_map(|batch| Records::new(&batch).unwrap().map(Result::unwrap));
        records.filter(|record| record.value.is_none()).count()
    };
    let horizons = |fixture: &LogFixture| -> Vec<_> {
        batches(fixture)
            .iter()
            .filter_map(|bytes| batch::BatchView::parse(bytes).unwrap().delete_horizon_ms())
            .collect()
    };
    let before = values(&fixture);
    let end = clean(&fixture, None, 5000, &OPTIONS).unwrap().end;
    assert_eq!((tombstones(&fixture), horizons(&fixture)), (1, vec![5000 + DAY]));
    let end = clean_again(&fixture, end, 5000 + DAY - 1);
    assert_eq!((tombstones(&fixture), horizons(&fixture)), (1, vec![5000 + DAY]), "the delete horizon is unchanged");
    clean_again(&fixture, end, 5000 + DAY);
    assert_eq!(tombstones(&fixture), 0);
    assert_eq!(values(&fixture), before);
}

/// Appends dirty records and compacts again. A log without dirty records is not cleaned.
fn clean_again(fixture: &LogFixture, cleaned_to: Offset, now_ms: i64) -> Offset {
    append(fixture, trusted(keyed(&[(9, Some(10))], Codec::None)));
    fixture.log().roll().unwrap();
    append(fixture, trusted(keyed(&[(9, Some(10))], Codec::None)));
    clean(fixture, Some(cleaned_to), now_ms, &OPTIONS).unwrap().end
}

#[test]
fn aborted_records_are_removed_before_their_markers() {
    let fixture = LogFixture::new(LogOptions { delete_retention_ms: DAY, ..options() });
    let transactional = |producer, sequence, key| {
        trusted(keyed(&[(key, Some(50))], Codec::None).producer(producer, 0, sequence).transactional())
    };
    append(&fixture, transactional(10, 0, 1));
    append(&fixture, transactional(11, 0, 2));
    end_transaction(&fixture, 10, false);
    end_transaction(&fixture, 11, true);
    append(&fixture, transactional(10, 1, 3));
    append(&fixture, transactional(11, 1, 3));
    fixture.log().roll().unwrap();
    end_transaction(&fixture, 10, true);
    end_transaction(&fixture, 11, true);
    fixture.log().roll().unwrap();
    append(&fixture, trusted(keyed(&[(9, Some(10))], Codec::None)));
    let before = values(&fixture);
    let producers = fixture.log().active_producers().unwrap();
    let counts = |fixture: &LogFixture| -> Vec<(Offset, i32)> {
        let view = |bytes: &Bytes| {
            let batch = batch::BatchView::parse(bytes).unwrap();
            (batch.base_offset(), batch.count())
        };
        batches(fixture).iter().map(view).collect()
    };
    let mut end = clean(&fixture, None, 0, &OPTIONS).unwrap().end;
    // The aborted record is removed with its batch, because its producer has written since. The marker is retained.
    assert_eq!(counts(&fixture), [(1, 1), (2, 1), (3, 1), (4, 0), (5, 1), (6, 1), (7, 1), (8, 1)]);
    for now in [1, DAY + 1, 2 * DAY + 2, 3 * DAY + 3] {
        end = clean_again(&fixture, end, now);
        assert_eq!(values(&fixture), before);
    }
    // The empty batch is retained for the producer state, and so is the marker of its transaction.
    assert_eq!(counts(&fixture), [(1, 1), (3, 1), (4, 0), (5, 1), (6, 1), (7, 1), (15, 1), (16, 1)]);
    assert_eq!(fixture.log().active_producers().unwrap(), producers);
}

#[test]
fn full_offset_map_needs_several_runs() {
    let fixture = LogFixture::new(options());
    for round in 0..200u16 {
        append(&fixture, trusted(keyed(&[((round % 100) as u8, Some(20))], Codec::None)));
    }
    let before = values(&fixture);
    let small = CleanerOptions { dedupe_bytes: 24 * 30, ..OPTIONS };
    let mut cleaned_to = None;
    let mut runs = 0;
    let limit = fixture.log().state.load().active().unwrap().base_offset;
    while cleaned_to != Some(limit) {
        cleaned_to = Some(clean(&fixture, cleaned_to, 0, &small).unwrap().end);
        assert_eq!(values(&fixture), before);
        runs += 1;
        assert!(runs < 20);
    }
    assert!(runs > 3, "{runs}");
    assert!(batches(&fixture).len() <= 100 + 30, "only the active segment is dirty");
}

#[test]
fn interrupted_run_leaves_the_log_unchanged() {
    let fixture = LogFixture::new(options());
    for round in 0..30 {
        append(&fixture, trusted(keyed(&[(round % 3, Some(100)), (round, Some(200))], Codec::None)));
    }
    fixture.log().advance_high_watermark(i64::MAX);
    let before = batches(&fixture);
    let names = fixture.names();
    let cleanable = fixture.log().cleanable(None, 0).unwrap().unwrap();
    let left = Cell::new(3000i64);
    let throttle = |bytes: u64| {
        left.set(left.get() - bytes as i64);
        left.get() > 0
    };
    assert!(fixture.log().clean(&cleanable, &OPTIONS, 0, &throttle, &remove_now).unwrap().is_none());
    assert_eq!(batches(&fixture), before);
    assert_eq!(fixture.names(), names);
}

#[test]
fn truncation_aborts_a_run() {
    let fixture = LogFixture::new(options());
    for round in 0..30 {
        append(&fixture, trusted(keyed(&[(round % 3, Some(100)), (round, Some(200))], Codec::None)));
    }
    fixture.log().advance_high_watermark(i64::MAX);
    let cleanable = fixture.log().cleanable(None, 0).unwrap().unwrap();
    let log = fixture.log.clone().unwrap();
    let done = Cell::new(false);
    let throttle = |_| {
        if !done.replace(true) {
            log.truncate_to(4).unwrap();
        }
        true
    };
    let cleaned = fixture.log().clean(&cleanable, &OPTIONS, 0, &throttle, &remove_now).unwrap();
    assert!(cleaned.is_none());
    assert_eq!((fixture.log().log_end_offset(), batches(&fixture).len()), (4, 2));
}

#[test]
fn in_flight_reads_survive_segment_replacement() {
    let fixture = LogFixture::new(options());
    for round in 0..30 {
        append(&fixture, trusted(keyed(&[(round % 3, Some(100)), (round, Some(200))], Codec::None)));
    }
    fixture.log().advance_high_watermark(i64::MAX);
    fixture.log().release_files();
    let slice = fixture.log().read(0, 1500, true, Isolation::LogEnd).unwrap().slice.unwrap();
    let old = fixture.log().state.load();
    clean(&fixture, None, 0, &OPTIONS).unwrap();
    assert_eq!(batch::Batches::new(&slice.read().unwrap()).next().unwrap().unwrap().base_offset(), 0);
    // Opening a replaced segment after its files were removed fails, but the directory stays online.
    old.segments[0].release();
    assert!(old.segments[0].file().is_err());
    assert!(fixture.directory.as_ref().unwrap().failure().is_none());
}

#[test]
fn lag_and_dirty_ratio_decide_when_to_clean() {
    let fixture =
        LogFixture::new(LogOptions { min_compaction_lag_ms: 500, max_compaction_lag_ms: 10_000, ..options() });
    for key in 0..10 {
        append(&fixture, trusted(keyed(&[(key, Some(300))], Codec::None)));
    }
    assert!(fixture.log().segment_count() > 1);
    fixture.log().advance_high_watermark(i64::MAX);
    let at = |now| fixture.log().cleanable(Some(0), now).unwrap().unwrap();
    assert_eq!((at(1400).first_uncleanable, at(1400).dirty_bytes, at(1400).overdue_ms), (0, 0, 0));
    let due = at(2000);
    assert!(due.first_uncleanable > 0 && due.dirty_ratio() == 1.0 && due.is_due(0.9) && !due.is_due(1.0));
    assert!(at(12_000).overdue_ms > 0 && at(12_000).is_due(1.0), "a record exceeds the maximum compaction lag");
    let supposed = fixture.log().cleanable_after(Some(due.first_uncleanable), 2000).unwrap().unwrap();
    assert_eq!((supposed.dirty_bytes, fixture.log().cleaned_end()), (0, 0));
    let cleaned = fixture.log().cleanable(Some(due.first_uncleanable), 2000).unwrap().unwrap();
    assert_eq!(fixture.log().cleaned_end(), due.first_uncleanable);
    assert_eq!((cleaned.dirty_bytes, cleaned.dirty_ratio()), (0, 0.0));
    let wrong = fixture.log().cleanable(Some(1000), 2000).unwrap().unwrap();
    assert!(wrong.is_reset && wrong.first_dirty == 0);
}

#[test]
fn small_segments_are_merged_up_to_the_segment_size() {
    let fixture = LogFixture::new(options());
    for key in 0..20 {
        append(&fixture, trusted(keyed(&[(key, Some(300))], Codec::None)));
        fixture.log().roll().unwrap();
    }
    append(&fixture, trusted(keyed(&[(0, Some(10))], Codec::None)));
    let before = values(&fixture);
    let count = fixture.log().segment_count();
    clean(&fixture, None, 0, &OPTIONS).unwrap();
    let sizes: Vec<u64> = fixture.log().state.load().segments.iter().map(|segment| segment.size()).collect();
    assert!(count == 21 && (4..8).contains(&sizes.len()), "{count} became {sizes:?}");
    assert!(sizes.iter().all(|&size| size <= 2000), "{sizes:?}");
    assert_eq!(values(&fixture), before);
}

#[test]
fn compact_and_delete_policy_keeps_the_last_values_until_they_expire() {
    let fixture = LogFixture::new(LogOptions { delete: true, retention_ms: 10_000, ..options() });
    let put = |key: u8, bytes: usize, timestamp: i64| {
        let mut builder = BatchBuilder::new(0);
        builder.append(timestamp, Some(&[b'k', key]), Some(&vec![b'v'; bytes]), &[]);
        append(&fixture, trusted(builder));
    };
    put(9, 1800, 1000);
    (0..20).for_each(|round| put(round % 2, 300, 20_000));
    clean(&fixture, None, 20_000, &OPTIONS).unwrap();
    let keys = |fixture: &LogFixture| values(fixture).into_keys().map(|key| key[1]).collect::<Vec<_>>();
    assert_eq!((keys(&fixture), batches(&fixture).len() < 21), (vec![0, 1, 9], true));
    assert!(fixture.log().retain(11_000).unwrap().is_none(), "exactly as old as allowed");
    fixture.log().retain(25_000).unwrap().unwrap().run().unwrap();
    assert_eq!(keys(&fixture), [0, 1]);
}

#[test]
fn empty_segment_does_not_block_retention() {
    let fixture = LogFixture::new(LogOptions { delete: true, retention_ms: 10_000, ..options() });
    // Two records fill a segment, and each supersedes the one before it.
    (0..6).for_each(|_| append(&fixture, trusted(keyed(&[(1, Some(900))], Codec::None))));
    clean(&fixture, None, 0, &OPTIONS).unwrap();
    let sizes: Vec<u64> = fixture.log().state.load().segments.iter().map(|segment| segment.size()).collect();
    assert!(sizes.len() == 3 && sizes[0] == 0 && sizes[1] > 0, "{sizes:?}");
    fixture.log().retain(30_000).unwrap().unwrap().run().unwrap();
    assert_eq!((fixture.log().log_start_offset(), fixture.log().size()), (6, 0));
}

#[test]
fn nothing_above_the_last_stable_offset_is_cleaned() {
    let fixture = LogFixture::new(options());
    for round in 0..10 {
        append(&fixture, trusted(keyed(&[(1, Some(300)), (round, Some(300))], Codec::None)));
    }
    fixture.log().advance_high_watermark(5);
    let cleanable = fixture.log().cleanable(None, 0).unwrap().unwrap();
    assert!(cleanable.first_uncleanable <= 5 && cleanable.first_uncleanable > 0, "{cleanable:?}");
}

/// The producer state, without the coordinator epoch, which is lost with the marker.
fn producer_state(fixture: &LogFixture) -> Vec<(i64, i16, i32, Option<Offset>)> {
    let active = fixture.log().active_producers().unwrap();
    active.iter().map(|it| (it.producer_id, it.epoch, it.last_sequence, it.transaction_start)).collect()
}

#[derive(Clone, Debug)]
enum Step {
    Append { records: Vec<(u8, Option<usize>)>, codec: u8 },
    Idempotent { producer: i64, key: u8 },
    Transactional { producer: i64, key: u8, tombstone: bool },
    EndTransaction { producer: i64, committed: bool },
    Roll,
    Clean { keys: usize, later_ms: i64 },
    Crash,
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let record = (0u8..12, prop::option::weighted(0.8, 0usize..200));
    let step = prop_oneof![
        8 => (prop::collection::vec(record, 1..6), 0u8..5)
            .prop_map(|(records, codec)| Step::Append { records, codec }),
        3 => (1i64..3, 0u8..12).prop_map(|(producer, key)| Step::Idempotent { producer, key }),
        4 => (10i64..13, 0u8..12, any::<bool>())
            .prop_map(|(producer, key, tombstone)| Step::Transactional { producer, key, tombstone }),
        4 => (10i64..13, any::<bool>()).prop_map(|(producer, committed)| Step::EndTransaction { producer, committed }),
        3 => Just(Step::Roll),
        5 => (1usize..30, 0i64..2 * DAY).prop_map(|(keys, later_ms)| Step::Clean { keys, later_ms }),
        1 => Just(Step::Crash),
        1 => Just(Step::Restart),
    ];
    prop::collection::vec(step, 1..60)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn compaction_preserves_the_last_value_of_each_key(steps in steps()) {
        let mut fixture = LogFixture::new(LogOptions { delete_retention_ms: DAY, ..options() });
        let mut written: BTreeMap<Offset, (Vec<u8>, Option<Bytes>, i64)> = BTreeMap::new();
        let mut sequences: BTreeMap<i64, i32> = BTreeMap::new();
        let mut cleaned_to = None;
        let mut now = 0;
        for step in &steps {
            let end = fixture.log().log_end_offset();
            let mut next = |producer: i64| { let next = sequences.entry(producer).or_insert(0); *next += 1; *next - 1 };
            match step {
                Step::Append { records, codec } => append(&fixture, trusted(keyed(records, Codec::from_id(*codec).unwrap()))),
                Step::Idempotent { producer, key } => {
                    append(&fixture, trusted(keyed(&[(*key, Some(30))], Codec::None).producer(*producer, 0, next(*producer))));
                }
                Step::Transactional { producer, key, tombstone } => {
                    let builder = keyed(&[(*key, (!tombstone).then_some(30))], Codec::None);
                    append(&fixture, trusted(builder.producer(*producer, 0, next(*producer)).transactional()));
                }
                Step::EndTransaction { producer, committed } => end_transaction(&fixture, *producer, *committed),
                Step::Roll => fixture.log().roll().unwrap(),
                Step::Clean { keys, later_ms } => {
                    now += later_ms;
                    fixture.log().advance_high_watermark(i64::MAX);
                    let producers = fixture.log().active_producers().unwrap();
                    let before = values(&fixture);
                    let tail_from = fixture.log().state.load().active().map_or(0, |it| it.base_offset);
                    let tail = |fixture: &LogFixture| -> Vec<Bytes> {
                        let above = |bytes: &Bytes| batch::BatchView::parse(bytes).unwrap().base_offset() >= tail_from;
                        batches(fixture).into_iter().filter(above).collect()
                    };
                    let tail_before = tail(&fixture);
                    let options = CleanerOptions { dedupe_bytes: keys * 24, fsyncs_first: keys % 2 == 0, ..OPTIONS };
                    if let Some(cleaned) = clean(&fixture, cleaned_to, now, &options) {
                        cleaned_to = Some(cleaned.end);
                    }
                    prop_assert_eq!(values(&fixture), before);
                    prop_assert_eq!(tail(&fixture), tail_before);
                    prop_assert_eq!(fixture.log().log_end_offset(), end);
                    prop_assert_eq!(fixture.log().active_producers().unwrap(), producers);
                }
                Step::Crash => {
                    let before = values(&fixture);
                    let producers = producer_state(&fixture);
                    prop_assert!(fixture.crash().is_empty());
                    if fixture.log.is_none() { return Ok(()); }
                    fixture.log().advance_high_watermark(i64::MAX);
                    prop_assert_eq!(values(&fixture), before);
                    prop_assert_eq!(producer_state(&fixture), producers);
                }
                Step::Restart => fixture.restart(),
            }
            for bytes in batches(&fixture) {
                if !batch::BatchView::parse(&bytes).unwrap().is_control() {
                    for record in Records::new(&bytes).unwrap() {
                        let record = record.unwrap();
                        let content = (record.key.unwrap().to_vec(), record.value, record.timestamp);
                        if record.offset >= end {
                            written.insert(record.offset, content);
                        } else {
                            prop_assert_eq!(written.get(&record.offset), Some(&content));
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn old_snapshot_does_not_reopen_a_transaction() {
    let mut fixture = LogFixture::new(LogOptions { delete_retention_ms: DAY, ..options() });
    append(&fixture, trusted(keyed(&[(7, Some(1800))], Codec::None)));
    append(&fixture, trusted(keyed(&[(1, Some(10))], Codec::None).producer(10, 0, 0).transactional()));
    fixture.log().roll().unwrap();
    crate::log::tests::end_transaction(fixture.log(), 10, 1, false).unwrap();
    append(&fixture, trusted(keyed(&[(8, Some(300))], Codec::None)));
    let end = (0..4).fold(0, |end, round| clean_again(&fixture, end, round * 2 * DAY));
    fixture.checkpoint();
    fixture.log().roll().unwrap();
    clean_again(&fixture, end, 10 * DAY);
    assert!(fixture.crash().is_empty());
    fixture.log().advance_high_watermark(i64::MAX);
    assert_eq!(fixture.log().last_stable_offset(), fixture.log().log_end_offset());
}

#[test]
fn highly_compressed_batch_is_cleaned() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 1 << 20, ..options() });
    append(&fixture, trusted(keyed(&[(1, Some(65 << 20))], Codec::Zstd)));
    assert_eq!(clean_again(&fixture, 0, 0), 2);
}

#[test]
fn delete_horizon_is_not_set_while_the_value_remains() {
    let fixture = LogFixture::new(LogOptions { segment_bytes: 1 << 20, delete_retention_ms: DAY, ..options() });
    (0..100).for_each(|key| append(&fixture, trusted(keyed(&[(key, Some(10))], Codec::None))));
    append(&fixture, trusted(keyed(&[(0, None)], Codec::None)));
    fixture.log().roll().unwrap();
    let end = clean(&fixture, None, 0, &CleanerOptions { dedupe_bytes: 24 * 30, ..OPTIONS }).unwrap().end;
    assert!(end < 100, "the offset map was full");
    clean_again(&fixture, end, 2 * DAY);
    let mut records = batches(&fixture).into_iter().flat_map(|batch| Records::new(&batch).unwrap().map(Result::unwrap));
    assert!(records.any(|record| record.value.is_none()), "a consumer may have read the value a moment ago");
}
