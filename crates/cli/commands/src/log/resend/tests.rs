//! Tests of the merge of copies: each saved record arrives once, in order.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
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

/// A truncated log. Each record's timestamp is unique, and stands for the record.
struct Log {
    /// The offset and the bytes of each batch.
    batches: Vec<(Offset, Bytes)>,
    end: Offset,
    /// The offsets and timestamps of the committed records.
    committed: Vec<(Offset, i64)>,
}

/// Each entry has a number of records.
fn log(epoch: LeaderEpoch, first_ms: i64, entries: &[(Entry, i64)]) -> Log {
    let mut log = Log { batches: Vec::new(), end: 0, committed: Vec::new() };
    let mut open: BTreeMap<i64, Vec<(Offset, i64)>> = BTreeMap::new();
    for &(entry, count) in entries {
        let base = log.end;
        let records = (base..base + count).map(|offset| (offset, first_ms + offset));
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
        for (_, timestamp) in records.filter(|_| !matches!(entry, Entry::Marker(..))) {
            builder.append(timestamp, None, None, &[]);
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
}

impl World {
    /// Saves the batches with these indexes.
    fn save(&mut self, broker: NodeId, log: &Log, range: std::ops::Range<usize>, time_ms: i64) -> &mut Listed {
        let offset = |index: usize| log.batches.get(index).map_or(log.end, |it| it.0);
        let (from, end) = (offset(range.start), offset(range.end));
        let path = PathBuf::from(self.listed.len().to_string());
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
            merge::send(self, self, "t", &copies).await
        };
        work.now_or_never().expect("nothing waits")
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
        self.arrived.borrow_mut().extend(records.iter().map(|it| it.timestamp));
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
        assert!(world.progress.borrow().values().all(|text| text.len() < 1_000), "seed {seed}");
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
fn records_of_another_cluster_with_the_same_epoch_and_offsets_are_sent_too() {
    let mut world = World::default();
    for first_ms in [100, 200] {
        world.save(1, &log(7, first_ms, &[(Entry::Plain, 2)]), 0..1, first_ms);
        world.run(|_| true, None).unwrap();
    }
    assert_eq!(world.arrived.take(), [100, 101, 200, 201]);
}

#[test]
fn progress_in_an_unknown_format_is_rejected() {
    for text in ["resent2", "resent1 1:2", "resent1 1:2:3:4:all:", "resent1 1:2:3:4:only:5"] {
        assert_eq!(Progress::parse(text), None, "{text}");
    }
    let text = "resent1 1:2:-1:4:only:5@1,6@2 7:8:9:9:except:";
    assert_eq!(Progress::parse(text).unwrap().to_string(), text);
}
