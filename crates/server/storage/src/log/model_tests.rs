//! Tests the log against a model, a list of batches in memory. After any sequence of operations, restarts and crashes,
//! both must return the same results for every query.

mod model;

use std::path::Path;

use batch::{BatchBuilder, Codec, Compression, EndTransactionMarker};
use proptest::prelude::*;

use super::tests::{LogFixture, end_transaction, trusted};
use super::*;
use crate::names;
use model::{Model, Stored, Transaction};

#[derive(Clone, Debug)]
enum Step {
    Append {
        count: usize,
        bytes: usize,
        codec: u8,
        time: i64,
    },
    Group(Vec<usize>),
    Idempotent {
        producer: i64,
        count: usize,
    },
    Transactional {
        producer: i64,
        count: usize,
    },
    EndTransaction {
        producer: i64,
        committed: bool,
    },
    NextEpoch,
    Follow {
        gap: i64,
        count: usize,
    },
    Watermark(u8),
    DeleteRecords(u8),
    Truncate(u8),
    TruncateFully(i64),
    Roll,
    Retain {
        bytes: i64,
    },
    Sync,
    Checkpoint,
    ReleaseFiles,
    /// Moves the log to another directory and back.
    Move,
    Restart,
    RestartAfterKafka,
    Crash {
        cut: u16,
        zeros: usize,
    },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (1usize..5, 0usize..200, 0u8..5, 0i64..500)
            .prop_map(|(count, bytes, codec, time)| Step::Append { count, bytes, codec, time }),
        3 => prop::collection::vec(1usize..4, 1..6).prop_map(Step::Group),
        4 => (1i64..4, 1usize..4).prop_map(|(producer, count)| Step::Idempotent { producer, count }),
        4 => (10i64..13, 1usize..4).prop_map(|(producer, count)| Step::Transactional { producer, count }),
        3 => (10i64..13, any::<bool>()).prop_map(|(producer, committed)| Step::EndTransaction { producer, committed }),
        1 => Just(Step::NextEpoch),
        2 => (0i64..5, 1usize..4).prop_map(|(gap, count)| Step::Follow { gap, count }),
        3 => any::<u8>().prop_map(Step::Watermark),
        1 => any::<u8>().prop_map(Step::DeleteRecords),
        2 => any::<u8>().prop_map(Step::Truncate),
        1 => (0i64..50).prop_map(Step::TruncateFully),
        2 => Just(Step::Roll),
        1 => (0i64..3000).prop_map(|bytes| Step::Retain { bytes }),
        1 => Just(Step::Sync),
        2 => Just(Step::Checkpoint),
        1 => Just(Step::ReleaseFiles),
        2 => Just(Step::Move),
        1 => Just(Step::Restart),
        1 => Just(Step::RestartAfterKafka),
        2 => (any::<u16>(), 0usize..100).prop_map(|(cut, zeros)| Step::Crash { cut, zeros }),
    ];
    prop::collection::vec(step, 1..60)
}

struct Pair {
    fixture: LogFixture,
    model: Model,
}

impl Pair {
    fn new() -> Pair {
        let options = LogOptions {
            segment_bytes: 1500,
            index_interval_bytes: 200,
            transaction_verification: false,
            retention_ms: -1,
            ..LogOptions::default()
        };
        Pair { fixture: LogFixture::new(options), model: Model::default() }
    }

    /// The producer's next sequence number. It restarts at 0 if the records are deleted and only a marker is left.
    fn sequence(&self, producer: i64) -> i32 {
        let active = self.fixture.log().active_producers().unwrap();
        active.iter().find(|active| active.producer_id == producer).map_or(0, |active| active.last_sequence + 1)
    }

    fn append(&mut self, batch: ValidatedBatch, times: Vec<i64>, transaction: Option<i64>) {
        let info = self.fixture.log().append(Append::from_client(batch.clone(), self.model.epoch)).unwrap();
        assert_eq!((info.base_offset, info.duplicate), (self.model.end, false));
        self.add_to_model(&batch, times, transaction, None);
    }

    fn add_to_model(
        &mut self,
        batch: &ValidatedBatch,
        times: Vec<i64>,
        transaction: Option<i64>,
        marker: Option<(i64, bool)>,
    ) {
        let mut bytes = batch.to_bytes().to_vec();
        batch::set_base_offset(&mut bytes, self.model.end);
        batch::set_leader_epoch(&mut bytes, self.model.epoch);
        self.model.push(bytes.into(), times, transaction, marker);
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Append { count, bytes, codec, time } => {
                let codec = Codec::from_id(*codec).unwrap();
                let mut builder = BatchBuilder::new(0).compression(Compression::new(codec));
                let times: Vec<i64> = (0..*count).map(|index| time + (index as i64 * 7) % 3).collect();
                for time in &times {
                    builder.append(*time, None, Some(&vec![b'v'; *bytes]), &[]);
                }
                self.append(trusted(builder), times, None);
            }
            Step::Group(counts) => {
                let batches: Vec<_> = counts.iter().map(|&count| tests::plain(count, 100, 300)).collect();
                let appends: Vec<_> =
                    batches.iter().map(|batch| Append::from_client(batch.clone(), self.model.epoch)).collect();
                let results = self.fixture.log().append_all(&appends);
                for ((batch, result), count) in batches.iter().zip(results).zip(counts) {
                    assert_eq!(result.unwrap().base_offset, self.model.end);
                    self.add_to_model(batch, vec![300; *count], None, None);
                }
            }
            Step::Idempotent { producer, count } => {
                let batch = tests::from_producer(*producer, 0, self.sequence(*producer), *count, false);
                self.append(batch.clone(), vec![1000; *count], None);
                let again = self.fixture.log().append(Append::from_client(batch, self.model.epoch)).unwrap();
                assert!(again.duplicate && again.last_offset == self.model.end - 1);
            }
            Step::Transactional { producer, count } => {
                let batch = tests::from_producer(*producer, 0, self.sequence(*producer), *count, true);
                self.append(batch, vec![1000; *count], Some(*producer));
            }
            Step::EndTransaction { producer, committed } => self.end_transaction(*producer, *committed),
            Step::NextEpoch => self.model.epoch += 1,
            Step::Follow { gap, count } => {
                let mut builder = BatchBuilder::new(self.model.end + gap).leader_epoch(self.model.epoch);
                for _ in 0..*count {
                    builder.append(20, None, None, &[]);
                }
                let bytes = builder.build().unwrap();
                self.fixture.log().append_as_follower(&bytes, self.model.epoch).unwrap().unwrap();
                self.model.push(bytes, vec![20; *count], None, None);
            }
            _ => self.step_without_append(step),
        }
    }

    fn end_transaction(&mut self, producer: i64, committed: bool) {
        let marker = EndTransactionMarker { committed, coordinator_epoch: 0 };
        let batch = trusted(BatchBuilder::end_transaction(producer, 0, 2000, marker));
        let origin = Origin::Coordinator { transaction_version: 1 };
        let append = Append { batch: batch.clone(), leader_epoch: self.model.epoch, origin, guard: None };
        assert_eq!(self.fixture.log().append(append).unwrap().base_offset, self.model.end);
        self.add_to_model(&batch, vec![2000], None, Some((producer, committed)));
    }

    fn step_without_append(&mut self, step: &Step) {
        let low = self.model.log_start;
        let high = self.model.end;
        let between = |low: Offset, high: Offset, part: u8| low + (high - low) * i64::from(part) / 255;
        match step {
            Step::Watermark(part) => {
                let offset = between(low, high, *part);
                self.fixture.log().advance_high_watermark(offset);
                self.model.high_watermark = self.model.high_watermark.max(offset);
            }
            Step::DeleteRecords(part) => {
                let offset = between(low, self.model.high_watermark.max(low), *part);
                if offset <= self.model.high_watermark {
                    self.model.log_start = self.fixture.log().delete_records_before(offset).unwrap();
                    assert_eq!(self.model.log_start, offset.max(low));
                }
            }
            Step::Truncate(part) => {
                let offset = between(low, high + 2, *part);
                let truncated = self.fixture.log().truncate_to(offset).unwrap();
                self.model.truncate(offset);
                // In a gap or at a segment boundary, the files determine the log end offset.
                let last = self.model.batches.last().map_or(0, |batch| batch.view().next_offset());
                assert!((last..=self.model.end).contains(&truncated.log_end), "{truncated:?}");
                self.model.lower(truncated.log_end);
                self.after_truncation();
            }
            Step::TruncateFully(ahead) => {
                let offset = high + ahead;
                self.fixture.log().truncate_fully_and_start_at(offset).unwrap();
                self.model.restart_at(offset);
                self.after_truncation();
            }
            Step::Roll => self.fixture.log().roll().unwrap(),
            Step::Retain { bytes } => {
                let options = LogOptions { retention_bytes: *bytes, ..LogOptions::clone(&self.fixture.options) };
                self.fixture.log().update_options(Arc::new(options));
                if let Some(removal) = self.fixture.log().retain(0).unwrap() {
                    removal.run().unwrap();
                }
                self.fixture.log().update_options(self.fixture.options.clone());
                let start = self.fixture.log().log_start_offset();
                assert!(start >= low && start <= self.model.high_watermark.max(low));
                self.model.log_start = start;
                let size = self.fixture.log().size() as i64;
                assert!(size <= *bytes + 1500 || start == low || self.model.high_watermark < high, "{size} {bytes}");
            }
            Step::Sync => {
                assert_eq!(self.fixture.log().sync().unwrap(), high);
                self.model.durable = high;
            }
            Step::Checkpoint => {
                self.fixture.checkpoint();
                self.model.durable = high;
            }
            Step::ReleaseFiles => self.fixture.log().release_files(),
            Step::Move => {
                tests::moves::move_and_move_back(&self.fixture);
                self.model.durable = high;
            }
            Step::Restart => {
                self.fixture.restart();
                self.model.durable = high;
            }
            Step::RestartAfterKafka => {
                self.fixture.stop();
                self.fixture.disk.remove_file(Path::new("/logs/vltava-logs-checkpoint")).unwrap();
                assert!(self.fixture.crash().is_empty());
                self.recreate_if_missing();
                self.model.durable = high;
            }
            Step::Crash { cut, zeros } => self.crash(*cut, *zeros),
            _ => unreachable!("`step` handles appends"),
        }
    }

    /// Updates the checkpoints as a broker does after a truncation.
    fn after_truncation(&self) {
        let log = self.fixture.log.clone().unwrap();
        let directory = self.fixture.directory.as_ref().unwrap();
        directory.lower_recovery_points(std::slice::from_ref(&log)).unwrap();
        directory.write_log_starts(&[log]).unwrap();
    }

    /// Replaces the unflushed part of the active segment with zeros from some byte on, and recovers.
    fn crash(&mut self, cut: u16, zeros: usize) {
        let log = self.fixture.log();
        // A crash loses a log start offset that is not checkpointed. A broker tolerates that, but the model does not.
        self.fixture.directory.as_ref().unwrap().write_log_starts(&[self.fixture.log.clone().unwrap()]).unwrap();
        let state = log.state.load();
        if let Some(active) = state.active() {
            let name = active.name(names::LOG);
            let base = active.base_offset;
            let in_active = |batch: &&Stored| batch.view().base_offset() >= base;
            let safe: usize = self
                .model
                .batches
                .iter()
                .filter(in_active)
                .filter(|batch| batch.view().last_offset() < self.model.durable)
                .map(|batch| batch.bytes.len())
                .sum();
            self.fixture.tamper(&name, |content| {
                let good = content.clone();
                let keep = safe + usize::from(cut) % (content.len() - safe + 1);
                content.truncate(keep);
                content.resize(keep + zeros, 0);
                // Zeros can equal the original bytes. Change the first one, so that the data is really lost.
                if good.starts_with(&content[..keep]) && content.len() > keep {
                    content[keep] = 0x55;
                }
                if keep == good.len() {
                    content.truncate(keep);
                }
            });
            let kept = self.fixture.disk.read(&self.fixture.path(&name)).unwrap();
            self.drop_lost_batches(base, &kept);
        }
        let failed = self.fixture.crash();
        assert!(failed.is_empty(), "{failed:?}");
        self.recreate_if_missing();
        let end = self.fixture.log().log_end_offset();
        assert!(end >= self.model.end.min(self.model.durable), "synced records are lost: {end}");
        self.model.end = end.max(self.model.log_start);
        self.model.high_watermark = self.model.log_start;
    }

    /// An unused log has no files, so the broker creates it again from the metadata.
    fn recreate_if_missing(&mut self) {
        if self.fixture.log.is_none() {
            let id = Uuid::from_bytes([7; 16]);
            let directory = self.fixture.directory.as_ref().unwrap();
            self.fixture.log = Some(directory.create_log(tests::partition(), id, self.fixture.options.clone()));
        }
    }

    /// Drops the batches of the active segment that are not complete in `kept`.
    fn drop_lost_batches(&mut self, base: Offset, kept: &[u8]) {
        let mut position = 0;
        let first = self.model.batches.iter().position(|batch| batch.view().base_offset() >= base);
        let Some(first) = first else {
            return;
        };
        let mut whole = first;
        for batch in &self.model.batches[first..] {
            let bytes = &batch.bytes;
            if kept.get(position..position + bytes.len()) != Some(&bytes[..]) {
                break;
            }
            position += bytes.len();
            whole += 1;
        }
        if whole < self.model.batches.len() {
            self.model.batches.truncate(whole);
            self.model.end = self.model.batches.last().map_or(base, |batch| batch.view().next_offset()).max(base);
        }
    }

    /// Compares the result of every query with the model.
    fn compare(&mut self) {
        let log = self.fixture.log();
        let model = &mut self.model;
        model.high_watermark = log.high_watermark();
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (model.log_start, model.end));
        assert!(model.high_watermark >= model.log_start && model.high_watermark <= model.end);

        let mut read = Vec::new();
        let mut from = model.log_start;
        loop {
            let result = log.read(from, 700, true, Isolation::LogEnd).unwrap();
            let Some(slice) = result.slice else { break };
            read.extend_from_slice(&slice.read().unwrap());
            assert!(result.next_offset > from);
            from = result.next_offset;
        }
        let visible = || model.batches.iter().filter(|batch| batch.view().last_offset() >= model.log_start);
        let expected: Vec<u8> = visible().flat_map(|batch| batch.bytes.to_vec()).collect();
        assert!(read == expected, "bytes differ: {} and {}", read.len(), expected.len());

        for batch in visible() {
            let view = batch.view();
            let offset = view.base_offset().max(model.log_start);
            assert_eq!(log.epoch_of(offset).unwrap(), Some(view.leader_epoch()), "epoch of {offset}");
        }
        let last = visible().last().map(|batch| batch.view().leader_epoch());
        assert!(last.is_none_or(|last| log.latest_epoch() == Some(last)));
        self.compare_transactions();
        self.compare_times();
    }

    fn compare_transactions(&self) {
        let log = self.fixture.log();
        let model = &self.model;
        let transactions = model.transactions();
        let reachable = transactions.iter().filter(|transaction| transaction.1 >= model.log_start);
        let open = reachable.filter(|transaction| transaction.2.is_none()).map(|transaction| transaction.1).min();
        let stable = log.last_stable_offset();
        assert!(stable <= model.high_watermark && open.is_none_or(|open| stable <= open), "{stable} {open:?}");
        let is_undecided = |&(_, first, end): &Transaction| {
            first >= model.log_start && end.is_none_or(|(marker, _)| marker >= model.high_watermark)
        };
        if transactions.iter().all(|transaction| transaction.1 >= model.log_start)
            && !transactions.iter().any(is_undecided)
        {
            assert_eq!(stable, model.high_watermark);
        }
        let result = log.read(model.log_start, u32::MAX, true, Isolation::LastStable).unwrap();
        let from = model.log_start;
        let to = result.next_offset;
        let mut aborted: Vec<(i64, Offset)> = transactions
            .iter()
            .filter(
                |(_, first, end)| matches!(end, Some((last, false)) if *last >= from && *first < to && *first >= from),
            )
            .map(|&(producer, first, _)| (producer, first))
            .collect();
        aborted.sort_by_key(|&(_, first)| first);
        let found: Vec<_> = result.aborted.into_iter().filter(|&(_, first)| first >= from).collect();
        if result.slice.is_some() {
            assert_eq!(found, aborted);
        }
        for producer in log.active_producers().unwrap() {
            let last =
                model.batches.iter().rev().map(Stored::view).find(|view| view.producer_id() == producer.producer_id);
            if let Some(last) = last
                && last.base_offset() >= model.log_start
                && !last.is_control()
            {
                assert_eq!(producer.last_sequence, last.last_sequence());
            }
        }
    }

    fn compare_times(&self) {
        let log = self.fixture.log();
        let model = &self.model;
        let records = || {
            model.batches.iter().flat_map(|batch| {
                let base = batch.view().base_offset();
                batch.times.iter().enumerate().map(move |(index, &time)| (base + index as i64, time))
            })
        };
        for timestamp in [0, 20, 150, 300, 500, 1000, 2000, 2001] {
            let expected = records().find(|&(offset, time)| offset >= model.log_start && time >= timestamp);
            let found =
                log.offset_for_timestamp(timestamp, u64::MAX).unwrap().map(|found| (found.offset, found.timestamp));
            assert_eq!(found, expected, "time {timestamp}");
        }
    }
}

proptest! {
    #[test]
    fn log_matches_the_model(steps in steps()) {
        let mut pair = Pair::new();
        for step in &steps {
            pair.step(step);
            pair.compare();
        }
    }
}

/// Also checks that the shared `end_transaction` function writes the same markers.
#[test]
fn marker_without_a_transaction_is_harmless() {
    let pair = Pair::new();
    end_transaction(pair.fixture.log(), 1, 0, true).unwrap();
    pair.fixture.log().advance_high_watermark(1);
    assert_eq!(pair.fixture.log().last_stable_offset(), 1);
}
