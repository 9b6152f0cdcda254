//! Directed cases, and a seeded comparison with a model that keeps each offset by itself.

use std::collections::BTreeMap;

use types::ErrorCode;

use super::*;
use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};

fn log(batches: i64, size: i64) -> Vec<LogBatch> {
    (0..batches)
        .map(|it| LogBatch { first: it * size, end: (it + 1) * size, timestamp: 0, is_skipped: false })
        .collect()
}

fn read(log: &[LogBatch], from: Offset) -> LogRead {
    let batches = log.iter().copied().filter(|batch| batch.end > from).collect();
    LogRead { from, readable_end: log.last().unwrap().end, batches }
}

fn request(owner: Owner, max_records: i64) -> Acquire {
    Acquire { owner, max_records, batch_size: max_records, is_exact: false, is_memory_low: false }
}

impl SharePartition {
    /// Completes the writes and fetches. Returns first offset, last offset and delivery count.
    fn fetch(&mut self, ms: u64, request: Acquire, log: &[LogBatch]) -> Vec<(Offset, Offset, i16)> {
        self.expire(Now::at_ms(ms));
        self.begin_write();
        self.complete_write();
        let Some(from) = self.next_offset(request.is_memory_low) else { return Vec::new() };
        let acquired = self.acquire(Now::at_ms(ms), &request, &read(log, from));
        acquired.iter().map(|it| (it.first, it.end - 1, it.delivery_count)).collect()
    }

    fn report(&mut self, ms: u64, owner: Owner, first: Offset, last: Offset, kind: AcknowledgeType) -> ErrorCode {
        let types = [kind as i8];
        let batches = Acknowledgements::new(vec![(first, last, &types)], true).unwrap();
        self.acknowledge(Now::at_ms(ms), owner, &batches).map_or_else(AcknowledgeError::code, |_| ErrorCode::None)
    }
}

#[test]
fn failing_records_are_isolated_as_in_kafka() {
    let (mut partition, mut seen) = (SharePartition::load(Options::default(), 0, &[]), Vec::new());
    while let [range] = partition.fetch(0, request(1, 500), &log(1, 8))[..] {
        partition.report(0, 1, range.0, range.1, Release);
        seen.push(range);
    }
    let half = |first| [(first, first + 3, 4)].into_iter().chain((first..first + 4).map(|it| (it, it, 5)));
    assert_eq!(seen, (1..=3).map(|count| (0, 7, count)).chain(half(0)).chain(half(4)).collect::<Vec<_>>());
    assert_eq!(partition.start_offset(), 8);
}

#[test]
fn only_records_at_the_delivery_limit_without_a_dead_letter_count_as_skipped() {
    for has_dead_letters in [false, true] {
        let options = Options { delivery_limit: 2, has_dead_letters, ..Options::default() };
        let mut partition = SharePartition::load(options, 0, &[]);
        partition.fetch(0, request(1, 500), &log(1, 4));
        partition.report(0, 1, 0, 0, Reject);
        partition.report(0, 1, 1, 3, Release);
        assert_eq!(partition.take_skipped(), None);

        // The last attempts end with a release, with the session, and with the lock.
        assert_eq!(partition.fetch(0, request(1, 500), &log(1, 4)), [(1, 1, 2)]);
        partition.report(0, 1, 1, 1, Release);
        assert_eq!(partition.fetch(0, request(1, 500), &log(1, 4)), [(2, 2, 2)]);
        partition.release_all(Now::at_ms(0), 1);
        assert_eq!(partition.fetch(0, request(1, 500), &log(1, 4)), [(3, 3, 2)]);
        partition.expire(Now::at_ms(30_000));
        let expected = (!has_dead_letters).then_some(Skipped { count: 3, lowest: 1, highest: 3 });
        assert_eq!((partition.take_skipped(), partition.take_skipped()), (expected, None));
    }
}

#[test]
fn last_attempt_has_one_record_with_any_delivery_limit() {
    for delivery_limit in 2..=10 {
        let options = Options { delivery_limit, has_dead_letters: true, ..Options::default() };
        let mut partition = SharePartition::load(options, 0, &[]);
        while let [(first, last, _)] = partition.fetch(0, request(1, 500), &log(1, 30))[..] {
            partition.report(0, 1, first, last, if (first..=last).contains(&7) { Release } else { Accept });
        }
        assert_eq!(Vec::from_iter(partition.dead_letters().map(|it| it.offset)), [7], "limit {delivery_limit}");
    }
}

#[test]
fn accept_after_the_last_lock_has_timed_out_fails() {
    let mut partition = SharePartition::load(Options { delivery_limit: 2, ..Options::default() }, 0, &[]);
    partition.fetch(0, request(1, 1), &log(2, 1));
    partition.report(0, 1, 0, 0, Release);
    assert_eq!(partition.fetch(0, request(1, 1), &log(2, 1)), [(0, 0, 2)]);
    assert_eq!(partition.report(30_000, 1, 0, 0, Accept), ErrorCode::InvalidRecordState);
    assert_eq!(partition.start_offset(), 1);
}

#[test]
fn stalled_dead_letters_do_not_stop_the_window_within_their_limit() {
    for (are_stalled, rejects_every, expected) in [(false, 50, 2_000), (true, 50, 30_000), (true, 2, 12_000)] {
        let mut partition = SharePartition::load(Options { has_dead_letters: true, ..Options::default() }, 0, &[]);
        partition.set_letters_stalled(are_stalled);
        let types: Vec<i8> = (0..1_000).map(|it| if it % rejects_every == 0 { Reject } else { Accept } as i8).collect();
        while let [(first, last, _)] = partition.fetch(0, request(1, 1_000), &log(30, 1_000))[..] {
            let batches = Acknowledgements::new(vec![(first, last, &types)], false).unwrap();
            partition.acknowledge(Now::at_ms(0), 1, &batches).unwrap();
        }
        assert_eq!(partition.usage().in_flight, expected);
        assert_eq!(partition.dead_letters().count() as i64, expected / rejects_every);
    }
}

#[test]
fn only_unfinished_records_count_as_deleted() {
    let mut partition = SharePartition::load(Options::default(), 0, &[]);
    partition.fetch(0, request(1, 10), &log(10, 10));
    partition.report(0, 1, 1, 4, Accept);
    partition.report(0, 1, 5, 6, Release);
    assert_eq!([90, 90].map(|log_start| partition.follow_log_start(log_start)), [82, 0]);
    partition.report(0, 1, 0, 0, Accept);
    partition.release_all(Now::at_ms(0), 1);
    assert_eq!(partition.follow_log_start(90), 3);
}

#[test]
fn one_slow_record_stops_the_window_unless_the_group_has_a_backoff() {
    for (backoff_ms, expected) in [(0, 1_999), (10, 4_999)] {
        let mut partition = SharePartition::load(Options { backoff_ms, ..Options::default() }, 0, &[]);
        let (log, mut last) = (log(50, 100), 0);
        assert_eq!(partition.fetch(0, Acquire { is_exact: true, ..request(1, 1) }, &log), [(0, 0, 1)]);
        while let [range] = partition.fetch(0, request(2, 150), &log)[..] {
            assert_eq!((range.0, range.1 % 200), (last + 1, 199));
            partition.report(0, 2, range.0, range.1, Accept);
            last = range.1;
        }
        assert_eq!((last, partition.usage().ranges), (expected, 2));
    }
}

#[test]
fn fetch_is_cut_by_batch_size_memory_and_the_overshoot_limit() {
    let fetch = |request, log: &[LogBatch]| SharePartition::load(Options::default(), 0, &[]).fetch(0, request, log);
    assert_eq!(
        fetch(Acquire { batch_size: 15, ..request(1, 45) }, &log(9, 10)),
        [(0, 19, 1), (20, 39, 1), (40, 49, 1)]
    );
    assert_eq!(fetch(Acquire { is_memory_low: true, ..request(1, 500) }, &log(1, 100)), [(0, 31, 1)]);
    assert_eq!(fetch(request(1, 500), &log(2, 1 << 30)), [(0, 10_499, 1)]);
}

#[test]
fn delivery_delay_counts_from_the_timestamp_unless_that_is_in_the_future() {
    let mut partition = SharePartition::load(Options { delay_ms: 1_000, ..Options::default() }, 0, &[]);
    let mut log = log(3, 1);
    (log[0].timestamp, log[1].timestamp, log[2].timestamp) = (100, i64::MAX, 9_000_000);
    for (ms, expected) in
        [(500, None), (1_099, None), (1_100, Some((0, 0, 1))), (1_499, None), (1_500, Some((1, 2, 1)))]
    {
        assert_eq!(partition.fetch(ms, request(1, 10), &log).pop(), expected, "at {ms}");
    }
}

#[test]
fn changed_settings_apply_to_waiting_records() {
    let options = Options { backoff_ms: i64::MAX, has_dead_letters: true, ..Options::default() };
    let (mut partition, log) = (SharePartition::load(options, 0, &[]), log(1, 1));
    partition.fetch(0, request(1, 1), &log);
    partition.release_all(Now::at_ms(0), 1);
    partition.configure(Now::at_ms(0), Options { backoff_ms: 5, ..options });
    assert_eq!(partition.fetch(5, request(1, 1), &log), [(0, 0, 2)]);
    partition.release_all(Now::at_ms(5), 1);
    partition.configure(Now::at_ms(5), Options { delivery_limit: 2, ..options });
    partition.configure(Now::at_ms(5), Options::default());
    assert_eq!(partition.fetch(99, request(1, 1), &log), []);
    assert_eq!(partition.dead_letters().map(|it| it.cause).collect::<Vec<_>>(), [Cause::DeliveryLimit]);
}

#[test]
fn invalid_acknowledgements_get_kafkas_codes() {
    let malformed: [&[(Offset, Offset, &[i8])]; 8] = [
        &[(1, 0, &[1])],
        &[(i64::MIN, 5, &[1])],
        &[(0, i64::MAX, &[1])],
        &[(0, 2, &[1]), (2, 3, &[1])],
        &[(0, 2, &[])],
        &[(0, 2, &[1, 1])],
        &[(0, 0, &[-1])],
        &[(0, 0, &[4])],
    ];
    for batches in malformed {
        assert_eq!(Acknowledgements::new(batches.to_vec(), false).unwrap_err().code(), ErrorCode::InvalidRequest);
    }
    let mut partition = SharePartition::load(Options { allows_renewal: false, ..Options::default() }, 0, &[]);
    assert_eq!(partition.report(0, 1, 0, 0, Accept), ErrorCode::InvalidRecordState);
    partition.fetch(0, request(1, 5), &log(1, 5));
    assert_eq!(partition.report(0, 1, 0, 1 << 40, Accept), ErrorCode::InvalidRequest);
    assert_eq!(partition.report(0, 2, 0, 4, Accept), ErrorCode::InvalidRecordState);
    assert_eq!(partition.report(0, 1, 0, 4, Renew), ErrorCode::InvalidRecordState);
    assert_eq!(partition.report(30_000, 1, 0, 4, Accept), ErrorCode::InvalidRecordState);
}

/// One record in the model. Times are in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Record {
    Waiting { until: u64 },
    Locked { owner: Owner, until: u64 },
    Failed,
    Done,
}

type Records = BTreeMap<Offset, (Record, i16)>;

struct Model {
    random: u64,
    ms: u64,
    options: Options,
    log: Vec<LogBatch>,
    log_start: Offset,
    timed_out_end: Offset,
    partition: SharePartition,
    records: Records,
    /// The write in flight, with the records that a new leader must find after it.
    in_flight: Option<(StateWrite, Records)>,
    durable: Records,
    /// The coordinator's start offset and batches.
    stored: (Offset, Vec<StateBatch>),
}

impl Model {
    fn new(seed: u64) -> Model {
        let options = Options {
            lock_ms: 100,
            delivery_limit: 2 + (seed % 5) as i16,
            max_locks: 10 + (seed % 31) as i64,
            has_dead_letters: !seed.is_multiple_of(3),
            backoff_ms: (seed % 2) as i64 * 20,
            max_backoff_ms: 70,
            ..Options::default()
        };
        let mut model = Model {
            random: seed,
            ms: 0,
            options,
            log: Vec::new(),
            log_start: 0,
            timed_out_end: 0,
            partition: SharePartition::load(options, 0, &[]),
            records: Records::new(),
            in_flight: None,
            durable: Records::new(),
            stored: (0, Vec::new()),
        };
        for _ in 0..30 {
            let first = model.log.last().map_or(0, |it| it.end) + [0, 0, 0, 1, 60][model.below(5) as usize];
            let (end, is_skipped) = (first + 1 + model.below(8), model.below(6) == 0);
            model.log.push(LogBatch { first, end, timestamp: 0, is_skipped });
            let offsets = (first..end).filter(|_| !is_skipped);
            model.records.extend(offsets.map(|offset| (offset, (Record::Waiting { until: 0 }, 0))));
        }
        model.durable = model.records.clone();
        model
    }

    fn below(&mut self, limit: i64) -> i64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as i64 % limit
    }

    fn apply(&mut self, offset: Offset, owner: Owner, kind: AcknowledgeType) {
        let (record, count) = self.records.get_mut(&offset).unwrap();
        *record = match kind {
            Renew => Record::Locked { owner, until: self.ms + 100 },
            Release if *count < self.options.delivery_limit => {
                Record::Waiting { until: self.ms + (self.options.backoff_ms << (*count - 1)).min(70) as u64 }
            }
            Release | Reject if self.options.has_dead_letters => Record::Failed,
            _ => Record::Done,
        };
    }

    fn locked(&self, test: impl Fn(Owner, u64) -> bool) -> Vec<Offset> {
        let is_match = |record| matches!(record, Record::Locked { owner, until } if test(owner, until));
        self.records.iter().filter(|(_, it)| is_match(it.0)).map(|(offset, _)| *offset).collect()
    }

    fn pass(&mut self, ms: u64) {
        self.ms += ms;
        self.partition.expire(Now::at_ms(self.ms));
        for offset in self.locked(|_, until| until <= self.ms) {
            self.timed_out_end = self.timed_out_end.max(offset + 1);
            self.apply(offset, 0, Release);
        }
    }

    /// The members all read the log before the first one acquires.
    fn fetch(&mut self, owners: &[Owner]) {
        self.partition.follow_log_start(self.log_start);
        let deleted = self.records.range_mut(..self.log_start).map(|(_, it)| &mut it.0);
        deleted.filter(|it| matches!(it, Record::Waiting { .. })).for_each(|it| *it = Record::Done);
        let Some(from) = self.partition.next_offset(false) else { return };
        for &owner in owners {
            let mut log = read(&self.log, from);
            log.batches.truncate(1 + self.below(6) as usize);
            let request = Acquire { is_exact: self.below(2) == 0, ..request(owner, 1 + self.below(12)) };
            let acquired = self.partition.acquire(Now::at_ms(self.ms), &request, &log);
            let total: i64 = acquired.iter().map(|it| it.end - it.first).sum();
            assert!(total <= request.max_records + if request.is_exact { 0 } else { 7 });
            for (offset, number) in acquired.iter().flat_map(|it| (it.first..it.end).map(|at| (at, it.delivery_count)))
            {
                let (record, count) = self.records[&offset];
                assert!(matches!(record, Record::Waiting { until } if until <= self.ms), "{offset}: {record:?}");
                assert!(number == count + 1 && number <= self.options.delivery_limit);
                assert_eq!(self.durable[&offset].1, count, "the previous delivery is stored");
                assert!(log.batches.iter().any(|it| (it.first..it.end).contains(&offset)));
                self.records.insert(offset, (Record::Locked { owner, until: self.ms + 100 }, number));
            }
        }
        assert!(self.locked(|_, _| true).len() as i64 <= self.options.max_locks + 7);
    }

    fn acknowledge(&mut self, owner: Owner) {
        let (held, start) = (self.locked(|it, _| it == owner), self.partition.start_offset());
        let first = held.get(self.below(held.len() as i64 + 1) as usize).copied().unwrap_or((start - 2).max(0));
        let choices = [Gap, Accept, Accept, Release, Release, Release, Reject, Renew];
        let kinds: Vec<_> = (0..=self.below(4)).map(|_| choices[self.below(8) as usize]).collect();
        let (types, end): (Vec<i8>, _) = (kinds.iter().map(|it| *it as i8).collect(), first + kinds.len() as i64);
        let batches = Acknowledgements::new(vec![(first, end - 1, &types)], true).unwrap();
        let is_late = first < start.min(self.timed_out_end);
        let is_valid = !is_late && (first.max(start)..end).all(|offset| held.contains(&offset));
        assert_eq!(self.partition.acknowledge(Now::at_ms(self.ms), owner, &batches).is_ok(), is_valid);
        (first..).zip(kinds).filter(|it| is_valid && it.0 >= start).for_each(|it| self.apply(it.0, owner, it.1));
    }

    /// Completes the write in flight, or begins one.
    fn write(&mut self) {
        if let Some((write, durable)) = self.in_flight.take() {
            assert!(write.start_offset >= self.stored.0);
            let batches = crate::coordinator::merge(&self.stored.1, &write.batches, write.start_offset);
            let complete =
                batches.iter().filter(|it| it.state.is_final()).map(|it| it.last_offset - it.first_offset + 1);
            assert_eq!(complete.sum::<i64>(), i64::from(write.complete_count));
            (self.stored, self.durable) = ((write.start_offset, batches), durable);
            self.partition.complete_write();
        } else if let Some(write) = self.partition.begin_write() {
            let durable = self.records.iter().map(|(&offset, &(record, count))| match record {
                Record::Locked { .. } => (offset, (Record::Waiting { until: 0 }, count - 1)),
                Record::Waiting { .. } => (offset, (Record::Waiting { until: 0 }, count)),
                _ => (offset, (record, count)),
            });
            self.in_flight = Some((write, durable.collect()));
        }
    }

    fn write_dead_letters(&mut self) {
        let letters: Vec<_> = self.partition.dead_letters().take(3).collect();
        for letter in &letters {
            assert_eq!(self.durable[&letter.offset], (Record::Failed, letter.delivery_count));
            assert_eq!(self.records[&letter.offset].0, Record::Failed);
            self.apply(letter.offset, 0, Accept);
        }
        self.partition.archive(&letters);
    }

    fn step(&mut self) {
        let (owner, amount) = (self.below(3) as Owner, self.below(60));
        match self.below(50) {
            0 => {
                self.partition = SharePartition::load(self.options, self.stored.0, &self.stored.1);
                (self.records, self.in_flight) = (self.durable.clone(), None);
                self.timed_out_end = 0;
                self.partition.restart_backoffs(Now::at_ms(self.ms));
                for (offset, (record, count)) in self.durable.clone() {
                    if count > 0 && matches!(record, Record::Waiting { .. }) {
                        self.apply(offset, owner, Release);
                    }
                }
            }
            1 => self.log_start = (self.log_start + amount / 2).min(self.log[29].end),
            2..=3 => {
                self.partition.release_all(Now::at_ms(self.ms), owner);
                self.locked(|it, _| it == owner).into_iter().for_each(|offset| self.apply(offset, owner, Release));
            }
            4..=8 => self.pass(amount as u64),
            9..=12 => self.write_dead_letters(),
            13..=15 => self.fetch(&[0, 1, 2]),
            16..=22 => self.fetch(&[owner]),
            23..=35 => self.write(),
            _ => self.acknowledge(owner),
        }
        let lost = self.records.range(..self.partition.start_offset()).find(|(_, it)| it.0 != Record::Done);
        assert_eq!(lost, None);
    }
}

fn compare_with_model(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let run = std::panic::catch_unwind(|| {
            let mut model = Model::new(seed);
            let is_done = (0..50_000).any(|_| {
                model.step();
                model.stored.0 == model.log[29].end
            });
            assert!(is_done && model.partition.is_idle(), "{:?}", model.partition);
        });
        assert!(run.is_ok(), "seed {seed}");
    }
}

#[test]
fn share_partition_matches_the_model() {
    compare_with_model(0..60);
}

#[test]
#[ignore = "many seeds"]
fn share_partition_matches_the_model_for_many_seeds() {
    compare_with_model(60..1_500);
}
