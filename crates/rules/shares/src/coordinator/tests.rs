//! Generated operations against a model that has one state for each offset. After every step, a replay of the pruned
//! log, and of every tail that claims to be complete, must equal the live ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use state_machine::{Ledger, Now, Total};
use types::{ErrorCode, Offset, Uuid};

use super::*;
use crate::{DeliveryState, StateBatch};

#[derive(Debug, Default)]
struct Topic {
    is_deleted: AtomicBool,
}

impl PartitionView for Topic {
    fn leader_epoch(&self, _: Uuid, _: i32) -> Option<i32> {
        (!self.is_deleted.load(Ordering::Relaxed)).then_some(3)
    }
}

struct Driver {
    ledger: ShareCoordinator,
    soft: Soft,
    topic: Arc<Topic>,
    /// Record batches by their base offsets.
    log: BTreeMap<Offset, Vec<ShareStateRecord>>,
    end: Offset,
    now_ms: u64,
}

fn key(partition: i32) -> ShareKey {
    ShareKey { group: "a:b".into(), topic_id: Uuid::from_bytes([7; 16]), partition }
}

impl Driver {
    fn new() -> Driver {
        let options = CoordinatorOptions {
            updates_per_snapshot: 5,
            records_per_checkpoint: 10,
            max_record_bytes: 800,
            ..Default::default()
        };
        let (ledger, topic) = (ShareCoordinator::default(), Arc::<Topic>::default());
        let soft = ledger.resume(options, topic.clone(), &Total::default(), Now::at_ms(0));
        Driver { ledger, soft, topic, log: BTreeMap::new(), end: 0, now_ms: 0 }
    }

    fn append(&mut self, records: Vec<ShareStateRecord>) {
        let base_offset = self.end;
        for record in records {
            self.ledger.start_batch(base_offset);
            self.ledger.apply(&record);
            let (key, value) = record.to_bytes().unwrap();
            self.log.entry(base_offset).or_default().push(ShareStateRecord::from_bytes(key, value).unwrap());
            self.end += 1;
        }
        self.ledger.count_memory(&mut self.soft);
    }

    fn command(&mut self, command: Command) -> Result<ShareState, ErrorCode> {
        let mut decision = self.ledger.decide(&mut self.soft, Now::at_ms(self.now_ms), 1, command);
        self.append(decision.records);
        let Some((_, Answer::State(result))) = decision.answers.pop() else { panic!("no response") };
        result
    }

    fn ask(&mut self, partition: i32, operation: Operation) -> Result<ShareState, ErrorCode> {
        self.command(Command::State(key(partition), operation))
    }

    /// Runs one step of maintenance, if one is due.
    fn tick(&mut self, ms: u64) {
        self.now_ms += ms;
        let now = Now::at_ms(self.now_ms);
        if self.ledger.deadline(&self.soft).is_some_and(|due| due <= now.monotonic) {
            let decision = self.ledger.expire(&mut self.soft, now);
            self.append(decision.records);
            if let [(_, Answer::Prune(offset))] = decision.answers[..] {
                self.log = self.log.split_off(&offset);
            }
        }
    }

    fn idle(&mut self) {
        (0..40).for_each(|_| self.tick(60_000));
    }

    fn replay(&self, from: Offset) -> ShareCoordinator {
        let mut ledger = ShareCoordinator::default();
        for (&base_offset, records) in self.log.range(from..) {
            ledger.start_batch(base_offset);
            records.iter().for_each(|record| ledger.apply(record));
        }
        ledger
    }

    fn fail_over(&mut self) {
        self.ledger = self.replay(0);
        self.soft = self.ledger.resume(
            self.soft.options.clone(),
            self.topic.clone(),
            &Total::default(),
            Now::at_ms(self.now_ms),
        );
    }

    /// A key with state epoch 2 that a leader has read in epoch 3.
    fn start(&mut self, partition: i32) {
        self.ask(partition, Operation::Initialize { state_epoch: 2, start_offset: -1 }).unwrap();
        self.ask(partition, Operation::Read(3)).unwrap();
    }
}

fn record_epoch(start_offset: Offset) -> LogEpoch {
    LogEpoch::Record { epoch: 1, start_offset, previous: 0 }
}

fn write(start_offset: Offset, batches: Vec<StateBatch>) -> Operation {
    let log_epoch = (start_offset % 3 > 0).then_some(record_epoch(start_offset));
    Operation::Write(ShareState {
        state_epoch: 2,
        leader_epoch: 3,
        start_offset,
        complete_count: 0,
        log_epoch,
        deleted: None,
        skipped: None,
        batches,
    })
}

fn batch(first_offset: Offset, last_offset: Offset, state: i8, delivery_count: i16) -> StateBatch {
    StateBatch { first_offset, last_offset, state: DeliveryState::from_id(state).unwrap(), delivery_count }
}

fn by_offset(batches: &[StateBatch]) -> Vec<(Offset, (i16, DeliveryState))> {
    batches
        .iter()
        .flat_map(|it| (it.first_offset..=it.last_offset).map(|offset| (offset, (it.delivery_count, it.state))))
        .collect()
}

/// The kind of step, the partition, a start offset and batches.
type Step = (u8, i32, Offset, Vec<StateBatch>);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let one = (0..20i64, 0..8i64, 0..5i8, 0..4i16)
        .prop_map(|(first, more, state, count)| batch(first, first + more, state, count));
    prop::collection::vec((0..20u8, 0..4, -1..12i64, prop::collection::vec(one, 0..4)), 120)
}

fn run(steps: Vec<Step>) {
    let (mut it, mut model) = (Driver::new(), BTreeMap::new());
    for (kind, partition, start_offset, batches) in steps {
        match kind {
            0..=2 => {
                it.start(partition);
                model.entry(partition).or_insert((-1, BTreeMap::new()));
            }
            3 => {
                it.ask(partition, Operation::Delete).unwrap();
                model.remove(&partition);
            }
            4 if partition == 0 => it.fail_over(),
            4..=9 => it.tick(partition as u64 * 70_000),
            _ => {
                let result = it.ask(partition, write(start_offset, batches.clone()));
                assert_eq!(result.is_ok(), model.contains_key(&partition));
                let Some((start, offsets)) = model.get_mut(&partition) else { continue };
                *start = start_offset.max(*start);
                for (offset, new) in by_offset(&batches) {
                    let old = offsets.entry(offset).or_insert(new);
                    *old = new.max(*old);
                }
            }
        }
        for (&partition, (start, offsets)) in &model {
            let state = it.ask(partition, Operation::Read(3)).unwrap();
            let expected = Vec::from_iter(offsets.clone().split_off(start));
            assert_eq!((state.start_offset, by_offset(&state.batches)), (*start, expected));
        }
        assert_eq!(it.replay(0), it.ledger);
        let from = (0..=it.end).rfind(|&offset| it.ledger.is_complete_from(offset)).unwrap();
        assert_eq!(it.replay(from), it.ledger);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, rng_seed: RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn stored_state_equals_the_model_and_every_replay(steps in steps()) {
        run(steps);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]
    #[test]
    #[ignore = "many cases"]
    fn stored_state_equals_the_model_in_many_runs(steps in steps()) {
        run(steps);
    }
}

#[test]
fn busy_log_is_loaded_from_its_tail_and_idle_log_stays_pruned() {
    let mut it = Driver::new();
    (0..2).for_each(|partition| it.start(partition));
    for offset in 0..500 {
        it.ask(0, write(offset, Vec::new())).unwrap();
        it.tick(1);
    }
    assert!(it.replay(it.end - 30).is_complete_from(it.end - 30));
    it.idle();
    let end = it.end;
    it.idle();
    assert!(it.log.len() <= 2 && it.end == end, "{:?}", it.log);
}

#[test]
fn stale_leaders_are_fenced() {
    let mut it = Driver::new();
    it.start(0);
    it.ask(0, Operation::Read(4)).unwrap();
    it.fail_over();
    assert_eq!(it.ask(0, Operation::Read(3)), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(it.ask(0, write(5, Vec::new())), Err(ErrorCode::FencedLeaderEpoch));

    let initialize = |state_epoch| Operation::Initialize { state_epoch, start_offset: 0 };
    it.start(1);
    it.ask(1, initialize(3)).unwrap();
    assert_eq!(it.ask(1, initialize(2)), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(it.ask(1, write(5, Vec::new())), Err(ErrorCode::FencedStateEpoch));
    // A new group of the same name starts its epochs again.
    for state_epoch in [1, 2] {
        it.ask(1, Operation::Delete).unwrap();
        it.ask(1, initialize(state_epoch)).unwrap();
        assert_eq!(it.ask(1, write(5, Vec::new())), Err(ErrorCode::FencedStateEpoch));
    }
}

#[test]
fn state_of_a_deleted_topic_is_removed_with_or_without_notice() {
    let mut it = Driver::new();
    it.start(0);
    it.command(Command::TopicsDeleted([key(0).topic_id].into())).unwrap();
    assert!(it.ledger.entries.is_empty());
    (0..9).for_each(|partition| it.start(partition));
    it.topic.is_deleted.store(true, Ordering::Relaxed);
    it.idle();
    assert!(it.ledger.entries.is_empty() && it.ledger.bytes == 0 && it.log.len() == 1);
}

#[test]
fn invalid_and_oversized_state_is_rejected() {
    let mut it = Driver::new();
    it.start(0);
    let scattered = (0..50).map(|offset| batch(2 * offset, 2 * offset, 2, 1)).collect();
    for batches in [vec![batch(5, 4, 2, 1)], vec![batch(i64::MIN, 4, 2, 1)]] {
        assert_eq!(it.ask(0, write(0, batches)), Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(it.ask(0, write(0, scattered)), Err(ErrorCode::MessageTooLarge));
    assert_eq!(it.soft.rejections.take()[0].limit, &state_machine::limits::SHARE_RECORDS);
    it.ask(0, write(0, vec![batch(5, i64::MAX, 2, 1), batch(0, 4, 2, 1)])).unwrap();
    assert_eq!(it.ask(0, Operation::Read(3)).unwrap().batches, [batch(0, i64::MAX, 2, 1)]);
    it.soft.options.max_bytes = 100;
    assert_eq!(it.ask(1, Operation::Initialize { state_epoch: 2, start_offset: 0 }), Err(ErrorCode::PolicyViolation));
    assert_eq!(ShareKey::parse(&key(3).to_string()), Some(key(3)));
}

#[test]
fn log_epoch_survives_reads_and_late_writes_but_not_a_write_without_one() {
    let mut it = Driver::new();
    it.start(0);
    for (start_offset, expected) in [(4, Some(4)), (2, Some(4)), (6, None), (5, None), (7, Some(7))] {
        it.ask(0, write(start_offset, Vec::new())).unwrap();
        assert_eq!(it.ask(0, Operation::Read(3)).unwrap().log_epoch, expected.map(record_epoch));
    }
    it.ask(0, Operation::Read(4)).unwrap();
    it.fail_over();
    assert_eq!(it.ask(0, Operation::Read(5)).unwrap().log_epoch, Some(record_epoch(7)));
    it.ask(0, Operation::Initialize { state_epoch: 3, start_offset: 9 }).unwrap();
    it.fail_over();
    assert_eq!(it.ask(0, Operation::Read(6)).unwrap().log_epoch, Some(LogEpoch::Reset(3)));
    let change = ShareState { state_epoch: 3, start_offset: 9, log_epoch: Some(record_epoch(7)), ..Default::default() };
    it.ask(0, Operation::Write(change)).unwrap();
    assert_eq!(it.ask(0, Operation::Read(6)).unwrap().log_epoch, Some(record_epoch(7)));
}

#[test]
fn deleted_records_survive_late_writes_resets_and_failovers() {
    let mut it = Driver::new();
    it.start(0);
    let first = DeletedRecords::add(None, 5, 100, 0);
    let second = DeletedRecords::add(Some(first), 2, 90, 0);
    assert_eq!(second, DeletedRecords { first_ms: 100, last_ms: 101, count: 7 });
    assert_eq!(
        DeletedRecords::add(Some(second), 1, 200, 101),
        DeletedRecords { first_ms: 200, last_ms: 200, count: 1 }
    );
    for deleted in [Some(first), Some(second), Some(first), None] {
        it.ask(0, Operation::Write(ShareState { state_epoch: 2, deleted, ..ShareState::default() })).unwrap();
    }
    it.fail_over();
    it.ask(0, Operation::Initialize { state_epoch: 3, start_offset: 9 }).unwrap();
    it.idle();
    it.fail_over();
    assert_eq!(it.ask(0, Operation::Read(3)).unwrap().deleted, Some(second));
}

#[test]
fn skipped_records_survive_late_writes_resets_and_failovers() {
    let mut it = Driver::new();
    it.start(0);
    let at = |offset| crate::partition::Skipped { count: 1, lowest: offset, highest: offset };
    let first = SkippedRecords::add(None, at(7), 100, 0);
    let second = SkippedRecords::add(Some(first), at(3), 100, 0);
    assert_eq!((second.tally.count, second.lowest, second.highest), (2, 3, 7));
    let after_dismissal = SkippedRecords::add(Some(second), at(9), 200, second.tally.last_ms);
    assert_eq!((after_dismissal.tally.count, after_dismissal.lowest, after_dismissal.highest), (1, 9, 9));

    for skipped in [Some(first), Some(second), Some(first), None] {
        it.ask(0, Operation::Write(ShareState { state_epoch: 2, skipped, ..ShareState::default() })).unwrap();
    }
    it.fail_over();
    it.ask(0, Operation::Initialize { state_epoch: 3, start_offset: 9 }).unwrap();
    it.idle();
    it.fail_over();
    assert_eq!(it.ask(0, Operation::Read(3)).unwrap().skipped, Some(second));
}

#[test]
fn late_copy_of_an_order_for_an_added_partition_keeps_the_progress() {
    let mut it = Driver::new();
    let order = || Command::Ordered(key(0), Operation::Initialize { state_epoch: 2, start_offset: 0 }, OrderId(4, 50));
    it.command(order()).unwrap();
    it.ask(0, Operation::Read(3)).unwrap();
    it.ask(0, write(7, Vec::new())).unwrap();
    it.command(order()).unwrap();
    assert_eq!(it.ask(0, Operation::Summary).unwrap().start_offset, 7);
}

#[test]
fn late_orders_are_fenced_across_snapshots_and_failovers_until_the_timeout() {
    let initialize = |state_epoch| Operation::Initialize { state_epoch, start_offset: -1 };
    let mut it = Driver::new();
    it.command(Command::Ordered(key(0), initialize(2), OrderId(4, 50))).unwrap();
    it.ask(0, Operation::Read(3)).unwrap();
    for offset in 0..12 {
        it.ask(0, write(offset, Vec::new())).unwrap();
        it.tick(1);
    }
    it.fail_over();
    for (operation, id) in [(Operation::Delete, OrderId(4, 49)), (initialize(9), OrderId(3, 99))] {
        assert_eq!(it.command(Command::Ordered(key(0), operation, id)), Err(ErrorCode::FencedStateEpoch));
    }
    assert_eq!(it.ask(0, Operation::Summary).unwrap().start_offset, 11);
    it.now_ms += order::FENCE_TIMEOUT_MS;
    it.command(Command::Ordered(key(0), Operation::Delete, OrderId(0, 0))).unwrap();
    assert!(it.ledger.entries.is_empty());
}
