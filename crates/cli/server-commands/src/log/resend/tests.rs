//! Tests of the merge of copies: each saved record arrives once, in order.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use batch::{BatchBuilder, EndTransactionMarker, Record};
use bytes::Bytes;
use futures_util::FutureExt;
use storage::CopyPosition;
use terminal::exit::Failure;
use types::{LeaderEpoch, NodeId, Offset, TopicPartition};

use super::merge::{self, Counts, Destination};
use super::progress::Progress;
use super::saved::{self, Listed, Saved, Source};

#[derive(Clone, Copy)]
enum Entry {
    Plain,
    Transactional(i64),
    Marker(i64, bool),
}

/// A truncated log. A record's timestamp, plus [`CLUSTER`] for each byte of its value, stands for the record.
struct Log {
    /// The offset and the bytes of each batch.
    batches: Vec<(Offset, Bytes)>,
    end: Offset,
    /// The offsets and ids of the committed records.
    committed: Vec<(Offset, i64)>,
}

const CLUSTER: i64 = 1_000_000_000;

/// Each entry has a number of records.
fn log(epoch: LeaderEpoch, first_ms: i64, entries: &[(Entry, i64)]) -> Log {
    log_of(0, epoch, first_ms, entries)
}

/// The logs of two clusters differ only in their values.
fn log_of(cluster: usize, epoch: LeaderEpoch, first_ms: i64, entries: &[(Entry, i64)]) -> Log {
    let value = vec![0_u8; cluster];
    let mut log = Log { batches: Vec::new(), end: 0, committed: Vec::new() };
    let mut open: BTreeMap<i64, Vec<(Offset, i64)>> = BTreeMap::new();
    for &(entry, count) in entries {
        let base = log.end;
        let records = (base..base + count).map(|offset| (offset, first_ms + offset + CLUSTER * cluster as i64));
        let mut builder = BatchBuilder::new(base).leader_epoch(epoch);
        match entry {
            Entry::Plain => log.committed.extend(records.clone()),
            Entry::Transactional(id) => {
                builder = builder.producer(id, 0, 0).transactional();
                open.entry(id).or_default().extend(records.clone());
            }
            Entry::Marker(id, committed) => {
                let marker = EndTransactionMarker { committed, coordinator_epoch: 0 };
                builder = builder.producer(id, 0, -1).transactional().control();
                builder.append(first_ms + base, Some(&marker.key()), Some(&marker.value()), &[]);
                log.committed.extend(open.remove(&id).filter(|_| committed).unwrap_or_default());
            }
        }
        for (offset, _) in records.filter(|_| !matches!(entry, Entry::Marker(..))) {
            builder.append(first_ms + offset, None, Some(value.as_slice()), &[]);
        }
        log.end += i64::from(builder.count());
        log.batches.push((base, builder.build().expect("a valid batch")));
    }
    log.committed.sort_unstable();
    log
}

/// The brokers' copies, and the cluster that receives their records.
#[derive(Default)]
struct World {
    listed: Vec<Listed>,
    batches: BTreeMap<PathBuf, Vec<Bytes>>,
    progress: RefCell<BTreeMap<LeaderEpoch, String>>,
    arrived: RefCell<Vec<i64>>,
    /// The run is killed after this many steps. A commit has one before and one after its effect.
    steps_left: Cell<Option<u64>>,
    allows_duplicates: bool,
    /// For each copy of the last successful run, whether `--delete` would delete it.
    proven: RefCell<Vec<bool>>,
}

impl World {
    /// Saves the batches with these indexes.
    fn save(&mut self, broker: NodeId, log: &Log, range: std::ops::Range<usize>, time_ms: i64) -> &mut Listed {
        let offset = |index: usize| log.batches.get(index).map_or(log.end, |it| it.0);
        let (from, end) = (offset(range.start), offset(range.end));
        let path = PathBuf::from(self.batches.len().to_string());
        self.batches.insert(path.clone(), log.batches[range].iter().map(|it| it.1.clone()).collect());
        self.listed.push(Listed {
            broker: Some(broker),
            path,
            partition: TopicPartition::new("t", 0),
            is_unconfirmed: false,
            is_split: false,
            note: format!("time.ms={time_ms}\ntruncated.to={from}\nlog.end.offset={end}\nmarks.split=true\n"),
            progress: String::new(),
            is_neighbour: false,
        });
        self.listed.last_mut().expect("the new copy")
    }

    fn step(&self) -> Result<(), Failure> {
        let left = self.steps_left.get();
        self.steps_left.set(left.map(|it| it.saturating_sub(1)));
        if left == Some(0) { Err(Failure::new("killed")) } else { Ok(()) }
    }

    fn run(&self, sees: impl Fn(&Listed) -> bool, steps: Option<u64>) -> Result<Vec<Counts>, Failure> {
        self.steps_left.set(steps);
        let work = async {
            let mut copies = Vec::new();
            for listed in self.listed.iter().filter(|&it| sees(it)) {
                copies.push(Saved::scan(self, listed).await?);
            }
            saved::link(&mut copies);
            if self.allows_duplicates {
                copies.iter_mut().for_each(Saved::drop_guess);
            }
            let result = merge::send(self, self, "t", &copies, self.allows_duplicates).await;
            if let Ok(counts) = &result {
                self.proven.replace(super::proven_sent(&copies, counts));
            }
            result
        };
        work.now_or_never().expect("nothing waits")
    }

    /// Sends all copies, and deletes those that `--delete` would.
    fn run_and_delete(&mut self, steps: Option<u64>) -> Result<(), Failure> {
        self.run(|_| true, steps)?;
        let mut proven = self.proven.take().into_iter();
        self.listed.retain(|_| proven.next() != Some(true));
        Ok(())
    }

    /// The ids that have arrived, sorted.
    fn sorted(&self) -> Vec<i64> {
        let mut arrived = self.arrived.borrow().clone();
        arrived.sort_unstable();
        arrived
    }
}

impl Source for World {
    async fn read(&self, copy: &Listed, from: CopyPosition) -> Result<(Bytes, CopyPosition), Failure> {
        let batches = self.batches[&copy.path].iter().skip(from.segment).take(2);
        let bytes: Vec<u8> = batches.flat_map(|it| it.to_vec()).collect();
        Ok((bytes.into(), CopyPosition { segment: from.segment + 2, byte: 0 }))
    }
}

impl Destination for World {
    async fn progress(&self, epoch: LeaderEpoch) -> Result<Progress, Failure> {
        let text = self.progress.borrow().get(&epoch).cloned().unwrap_or_default();
        Ok(Progress::parse(&text).expect("the stored progress"))
    }

    async fn commit(&self, epoch: LeaderEpoch, progress: &Progress, records: &[Record]) -> Result<(), Failure> {
        self.step()?;
        self.progress.borrow_mut().insert(epoch, progress.to_string());
        let id = |record: &Record| record.timestamp + CLUSTER * record.value.as_ref().map_or(0, |it| it.len() as i64);
        self.arrived.borrow_mut().extend(records.iter().map(id));
        self.step()
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    fn entry(&mut self) -> (Entry, i64) {
        let producer = self.below(3) as i64;
        let entry = match self.below(3) {
            0 => Entry::Plain,
            1 => Entry::Transactional(producer),
            _ => Entry::Marker(producer, self.below(3) > 0),
        };
        // Large batches make several rounds.
        let limit = if self.below(8) == 0 { 900 } else { 3 };
        (entry, 1 + self.below(limit) as i64)
    }
}

#[test]
fn each_saved_record_arrives_once_and_in_order() {
    for seed in 0..if types::test_size::is_short() { 60 } else { 600 } {
        let mut random = Random(seed);
        let mut world = World::default();
        let mut expected = Vec::new();
        let are_all_up = seed % 2 == 0;

        // The truncations have the same offsets.
        for epoch in 0..1 + random.below(2) as i32 {
            let entries: Vec<_> = (0..2 + random.below(30)).map(|_| random.entry()).collect();
            let time_ms = 1_000_000 * i64::from(epoch + 1);
            let log = log(epoch, time_ms, &entries);
            let longest = random.below(3) as NodeId;
            for broker in 0..3 {
                let length = if broker == longest { entries.len() } else { 1 + random.below(entries.len()) };
                // A broker can truncate in two steps. The first has a copy of its own.
                let middle = if random.below(2) == 0 { 0 } else { random.below(length) };
                if middle > 0 {
                    world.save(broker, &log, 0..middle, time_ms + 1);
                }
                let copy = world.save(broker, &log, middle..length, time_ms);

                // An earlier version has sent the start of one copy.
                if are_all_up && epoch == 0 && broker == longest && middle == 0 {
                    let sent = &log.committed[..random.below(log.committed.len() + 1)];
                    copy.progress = sent.last().map(|it| format!("t={}\n", it.0 + 1)).unwrap_or_default();
                    world.arrived.borrow_mut().extend(sent.iter().map(|it| it.1));
                }
            }
            expected.extend(log.committed.iter().map(|it| it.1));
        }

        for _ in 0..random.below(5) {
            let up = if are_all_up { 0b111 } else { random.below(8) };
            let steps = random.below(6) as u64;
            world.run(|copy| copy.broker.is_some_and(|id| (up >> id) & 1 == 1), Some(steps)).ok();
        }
        world.run(|_| true, None).unwrap();
        for broker in 0..3 {
            world.run(|copy| copy.broker == Some(broker), None).unwrap();
        }

        let mut arrived = world.arrived.take();
        if !are_all_up {
            // Records that only an absent broker has follow those that were sent without it.
            arrived.sort_unstable();
        }
        assert!(arrived == expected, "seed {seed}: {} arrived, {} expected", arrived.len(), expected.len());
        assert!(world.progress.borrow().values().all(|text| text.len() < 4_096), "seed {seed}");
    }
}

#[test]
fn split_copy_gives_only_the_transactions_that_the_next_copy_commits() {
    use Entry::{Marker, Plain, Transactional};

    let before = [Transactional(1), Plain, Transactional(2), Marker(2, true), Transactional(3), Transactional(4)];
    let entries: Vec<_> =
        before.into_iter().chain([Marker(1, true), Marker(3, false), Plain]).map(|it| (it, 1)).collect();
    let log = log(0, 0, &entries);
    for is_marked in [true, false] {
        let mut world = World::default();
        world.save(1, &log, 6..9, 1);
        let split = world.save(1, &log, 0..6, 1);
        split.is_split = is_marked;
        split.note = split.note.replace("marks.split=true", if is_marked { "marks.split=true" } else { "" });

        let counts = world.run(|_| true, None).unwrap();
        assert_eq!((world.arrived.take(), counts[1].undecided), (vec![0, 8], 1));

        // A later truncation removes the records that the failback has left.
        world.save(2, &log, 0..4, 2);
        world.run(|_| true, None).unwrap();
        assert_eq!(world.arrived.take(), [1, 2]);
    }
}

#[test]
fn mark_in_a_copy_of_an_earlier_version_does_not_hide_records_that_its_run_has_passed() {
    use Entry::{Marker, Plain, Transactional};

    // The marks are those of a run without the next copy, and of one with it.
    let log = log(0, 0, &[Transactional(1), Plain, Transactional(1), Marker(1, true)].map(|it| (it, 1)));
    for (mark, allows_duplicates, expected) in [(2, false, vec![0, 2]), (3, true, vec![0, 1, 2])] {
        let mut world = World { allows_duplicates, ..World::default() };
        world.save(1, &log, 3..4, 1);
        let copy = world.save(1, &log, 0..3, 1);
        copy.note = copy.note.replace("marks.split=true", "");
        copy.progress = format!("t={mark}\n");

        world.run(|_| true, None).unwrap();
        assert_eq!(world.arrived.take(), expected);
    }
}

/// Two copies of an earlier version. The first commits the transaction of the second, which has a plain record at 0.
fn world_with_a_guess() -> World {
    let log = log(0, 0, &[(Entry::Plain, 1), (Entry::Transactional(1), 1), (Entry::Marker(1, true), 1)]);
    let mut world = World::default();
    for range in [2..3, 0..2] {
        let copy = world.save(1, &log, range, 1);
        copy.note = copy.note.replace("marks.split=true", "");
    }
    world
}

#[test]
fn copies_are_kept_while_a_record_is_left_out_on_a_guess() {
    let mut world = world_with_a_guess();
    world.run_and_delete(None).unwrap();
    assert_eq!((world.arrived.take(), world.listed.len()), (vec![1], 2));

    world.allows_duplicates = true;
    world.run_and_delete(None).unwrap();
    assert_eq!((world.arrived.take(), world.listed.len()), (vec![0], 0));
}

#[test]
fn mark_of_a_run_with_a_guess_does_not_hide_records_once_the_next_copy_is_gone() {
    let mut world = world_with_a_guess();
    let counts = world.run(|_| true, None).unwrap();
    world.listed[1].progress = format!("t={}\n", counts[1].next);
    world.listed.remove(0);

    world.run_and_delete(None).unwrap();
    assert_eq!(world.sorted(), [0, 1]);
}

#[test]
fn progress_of_many_copies_fits_the_default_metadata_limit() {
    let mut world = World::default();
    for index in 0..30 {
        world.save(1, &log(7, 1_800_000_000_000 + 100 * index, &[(Entry::Plain, 1); 10]), 0..10, 0);
        world.run_and_delete(None).unwrap();
    }
    assert_eq!(world.arrived.take().len(), 300);
    assert!(world.progress.borrow()[&7].len() <= 4_000);
}

#[test]
fn progress_without_digests_leaves_its_records_in_doubt() {
    let mut world = World::default();
    world.progress.borrow_mut().insert(7, "resent1 0:1:100:101:except:".to_owned());
    world.save(1, &log(7, 100, &[(Entry::Plain, 2)]), 0..1, 0);
    let error = world.run_and_delete(None).unwrap_err();
    assert!(error.to_string().contains("--allow-duplicates"), "{error}");

    world.listed[0].progress = "t=2\n".to_owned();
    world.run_and_delete(None).unwrap();
    assert!(world.arrived.take().is_empty() && world.listed.is_empty());
}

#[test]
fn records_of_another_cluster_with_the_same_epoch_and_offsets_are_sent_too() {
    let mut world = World::default();
    for first_ms in [100, 200] {
        world.save(1, &log(7, first_ms, &[(Entry::Plain, 2)]), 0..1, first_ms);
        world.run(|_| true, None).unwrap();
    }
    assert_eq!(world.arrived.take(), [100, 101, 200, 201]);
}

#[test]
fn no_record_is_lost_or_repeated_among_clusters_with_equal_epochs_offsets_and_times() {
    for seed in 0..if types::test_size::is_short() { 40 } else { 600 } {
        let mut random = Random(seed);
        let mut world = World::default();
        let mut saved: BTreeMap<PathBuf, Vec<i64>> = BTreeMap::new();

        // Most logs have more batches than the progress lists. A large batch ends a round.
        let logs = [0, 1, 2].map(|cluster| {
            let length = 1 + random.below(120);
            let count = |_| if random.below(100) == 0 { 1_000 } else { 1 + random.below(2) as i64 };
            let entries: Vec<_> = (0..length).map(count).map(|it| (Entry::Plain, it)).collect();
            log_of(cluster, 7, 100, &entries)
        });

        for _ in 0..8 {
            let log = &logs[random.below(logs.len())];
            let end = 1 + random.below(log.batches.len());
            let start = if random.below(2) == 0 { 0 } else { random.below(end) };
            let offsets = log.batches[start].0..log.batches.get(end).map_or(log.end, |it| it.0);
            let ids = log.committed.iter().filter(|it| offsets.contains(&it.0)).map(|it| it.1).collect();
            let path = world.save(random.below(3) as NodeId, log, start..end, 0).path.clone();
            saved.insert(path, ids);

            let steps = (random.below(2) == 0).then(|| random.below(4) as u64);
            let up = random.below(8);
            let result = match random.below(3) {
                0 => world.run_and_delete(steps),
                _ => world.run(|copy| copy.broker.is_some_and(|id| (up >> id) & 1 == 1), steps).map(drop),
            };
            if let Err(error) = result {
                let error = error.to_string();
                assert!(error.contains("killed") || error.contains("--allow-duplicates"), "seed {seed}: {error}");
            }

            let arrived = world.sorted();
            assert!(arrived.windows(2).all(|it| it[0] != it[1]), "seed {seed}: a record is repeated");
            let deleted = saved.iter().filter(|it| world.listed.iter().all(|copy| copy.path != *it.0));
            let is_lost = deleted.flat_map(|it| it.1).any(|id| arrived.binary_search(id).is_err());
            assert!(!is_lost, "seed {seed}: a deleted copy had an unsent record");
            assert!(world.progress.borrow().values().all(|text| text.len() < 4_096), "seed {seed}");
        }

        world.allows_duplicates = true;
        world.run_and_delete(None).unwrap();
        let arrived: BTreeSet<i64> = world.sorted().into_iter().collect();
        let expected: BTreeSet<i64> = saved.into_values().flatten().collect();
        assert!(arrived == expected && world.listed.is_empty(), "seed {seed}");
    }
}

#[test]
fn other_records_with_the_same_epoch_offsets_and_times_are_sent_in_the_same_or_a_later_run() {
    for is_same_run in [true, false] {
        let mut world = World::default();
        world.save(1, &log_of(0, 7, 100, &[(Entry::Plain, 2)]), 0..1, 0);
        if !is_same_run {
            world.run_and_delete(None).unwrap();
        }
        world.save(2, &log_of(1, 7, 100, &[(Entry::Plain, 2)]), 0..1, 0);
        world.run_and_delete(None).unwrap();
        assert_eq!(world.sorted(), [100, 101, CLUSTER + 100, CLUSTER + 101]);
    }
}

#[test]
fn replica_that_is_longer_or_a_little_shorter_is_recognized_without_the_sent_copy() {
    let log = log(7, 0, &[(Entry::Plain, 1); 200]);
    let mut world = World::default();
    for range in [10..150, 10..140, 0..200, 0..190] {
        world.save(1, &log, range, 0);
        world.run_and_delete(None).unwrap();
    }
    assert_eq!(world.sorted(), (0..200).collect::<Vec<i64>>());
}

#[test]
fn copy_in_doubt_is_rejected_until_the_sent_copy_is_present_or_duplicates_are_allowed() {
    let log = log(7, 0, &[(Entry::Plain, 1); 200]);
    let mut world = World::default();
    world.save(1, &log, 0..200, 0);
    world.run(|_| true, None).unwrap();

    world.save(2, &log, 5..10, 0);
    let error = world.run(|copy| copy.broker == Some(2), None).unwrap_err();
    assert!(error.to_string().contains("--allow-duplicates"), "{error}");
    world.run_and_delete(None).unwrap();
    assert_eq!(world.arrived.take().len(), 200);

    world.save(3, &log_of(1, 7, 0, &[(Entry::Plain, 1)]), 0..1, 0);
    assert!(world.run_and_delete(None).is_err());
    world.allows_duplicates = true;
    world.run_and_delete(None).unwrap();
    assert_eq!(world.arrived.take(), [CLUSTER]);
}

#[test]
fn batch_that_one_cluster_aborts_and_another_commits_is_sent() {
    let mut world = World::default();
    for is_committed in [false, true] {
        world.save(1, &log(7, 100, &[(Entry::Transactional(1), 1), (Entry::Marker(1, is_committed), 1)]), 0..2, 0);
        world.run_and_delete(None).unwrap();
    }
    assert_eq!(world.arrived.take(), [100]);
}

#[test]
fn record_in_different_remains_of_one_batch_is_sent_once() {
    let mut world = World::default();
    for (broker, count) in [(1, 2), (2, 3)] {
        world.save(broker, &log(7, 100, &[(Entry::Plain, count)]), 0..1, 0);
    }
    world.run(|_| true, None).unwrap();
    assert_eq!(world.arrived.take(), [100, 101, 102]);
}

#[test]
fn progress_in_an_unknown_format_is_rejected() {
    let spans = ["1:2", "1:2:3:4:all::a:", "1:2:3:4:only:5:a:", "1:2:3:4:only:::", "1:2:3:4:only::a:x"];
    for text in spans.map(|it| format!("resent2 {it}")).into_iter().chain(["resent3".to_owned()]) {
        assert_eq!(Progress::parse(&text), None, "{text}");
    }
    let text = "resent2 1:2:-1:4:only:5@1,6@2:ff:a,b 7:8:9:9:except::c:";
    assert_eq!(Progress::parse(text).unwrap().to_string(), text);
}
