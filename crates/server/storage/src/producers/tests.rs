//! Tests of sequence validation, duplicate detection, transactions and snapshots.

use batch::{BatchBuilder, BatchView, EndTransactionMarker, Header};
use proptest::prelude::*;
use types::ErrorCode;

use super::*;

fn data(id: i64, epoch: i16, sequence: i32, count: i32, offset: i64, transactional: bool) -> Header {
    let mut builder = BatchBuilder::new(offset).producer(id, epoch, sequence);
    if transactional {
        builder = builder.transactional();
    }
    for _ in 0..count {
        builder.append(1000 + offset, None, None, &[]);
    }
    *BatchView::parse(&builder.build().unwrap()).unwrap().header()
}

fn marker(id: i64, epoch: i16, offset: i64) -> Header {
    let mut bytes =
        BatchBuilder::end_transaction(id, epoch, 1, EndTransactionMarker { committed: true, coordinator_epoch: 0 })
            .build()
            .unwrap()
            .to_vec();
    batch::set_base_offset(&mut bytes, offset);
    *BatchView::parse(&bytes).unwrap().header()
}

fn end(committed: bool, coordinator_epoch: i32) -> Option<(EndTransactionMarker, i64)> {
    Some((EndTransactionMarker { committed, coordinator_epoch }, 77))
}

fn send(producers: &mut Producers, batch: &Header) -> Result<Applied, ErrorCode> {
    producers.apply(batch, None, Origin::Client).map(|(applied, _)| applied).map_err(|error| error.code())
}

#[test]
fn sequence_rules_match_kafka() {
    let mut producers = Producers::new(0, 100);
    assert!(send(&mut producers, &data(1, 0, 7, 3, 0, false)).is_ok(), "an unknown producer may start at any sequence");
    assert!(send(&mut producers, &data(1, 0, 10, 2, 3, false)).is_ok());
    assert_eq!(send(&mut producers, &data(1, 0, 13, 1, 5, false)), Err(ErrorCode::OutOfOrderSequenceNumber), "a gap");
    assert_eq!(
        send(&mut producers, &data(1, 0, 11, 1, 5, false)),
        Err(ErrorCode::OutOfOrderSequenceNumber),
        "an earlier sequence"
    );
    assert_eq!(
        send(&mut producers, &data(1, 1, 5, 1, 5, false)),
        Err(ErrorCode::OutOfOrderSequenceNumber),
        "a new epoch begins at 0"
    );
    assert!(send(&mut producers, &data(1, 1, 0, 1, 5, false)).is_ok());
    assert_eq!(
        send(&mut producers, &data(1, 0, 12, 1, 6, false)),
        Err(ErrorCode::InvalidProducerEpoch),
        "an older epoch"
    );
    assert!(
        producers.apply(&data(1, 0, 12, 1, 6, false), None, Origin::Replication).is_ok(),
        "the leader has already validated it"
    );
    assert!(send(&mut producers, &data(2, 0, i32::MAX - 1, 2, 7, false)).is_ok());
    assert!(send(&mut producers, &data(2, 0, 0, 1, 9, false)).is_ok(), "the sequence wraps around to 0");
}

#[test]
fn last_five_batches_are_recognized() {
    let mut producers = Producers::new(0, 100);
    for index in 0..6 {
        send(&mut producers, &data(1, 0, index * 2, 2, i64::from(index) * 2, false)).unwrap();
    }
    assert_eq!(producers.duplicate(&data(1, 0, 0, 2, 50, false)), None, "only five batches are retained");
    for index in 1..6 {
        let known = producers.duplicate(&data(1, 0, index * 2, 2, 50, false)).unwrap();
        assert_eq!((known.first_offset(), known.last_offset), (i64::from(index) * 2, i64::from(index) * 2 + 1));
    }
    assert_eq!(producers.duplicate(&data(1, 0, 10, 1, 50, false)), None, "a different range is not a duplicate");
    assert_eq!(producers.duplicate(&data(1, 1, 10, 2, 50, false)), None, "a different epoch is not a duplicate");

    let mut wrapped = Producers::new(0, 100);
    send(&mut wrapped, &data(3, 0, i32::MAX - 1, 4, 0, false)).unwrap();
    assert!(wrapped.duplicate(&data(3, 0, i32::MAX - 1, 4, 9, false)).is_some(), "the sequence wraps inside the batch");
}

/// A replica that starts from the object store has nothing but the snapshot.
#[test]
fn snapshot_alone_recognizes_the_last_five_batches() {
    let mut producers = Producers::new(0, 100);
    for index in 0..6 {
        send(&mut producers, &data(1, 0, index, 1, index.into(), false)).unwrap();
    }
    let read = Producers::from_snapshot(&producers.to_snapshot(), 6, 100).unwrap();

    let offset_of = |index| read.duplicate(&data(1, 0, index, 1, 50, false)).map(|known| known.last_offset);
    assert_eq!([0, 1, 2, 3, 4, 5].map(offset_of), [None, Some(1), Some(2), Some(3), Some(4), Some(5)]);
}

#[test]
fn open_transactions_stay_consistent_across_apply_undo_and_snapshots() {
    let random = runtime::Random::seeded(1);
    let mut producers = Producers::new(0, 100);
    for offset in 0..500 {
        let id = (random.next_u64() % 5) as i64;
        let applied = match random.next_u64() % 3 {
            0 => producers.apply(&marker(id, 0, offset), end(true, 1), Origin::Replication),
            _ => producers.apply(&data(id, 0, 0, 1, offset, true), None, Origin::Replication),
        };
        match random.next_u64() % 8 {
            0 | 1 => producers.undo(applied.unwrap().1),
            2 => producers = Producers::from_snapshot(&producers.to_snapshot(), offset + 1, 100).unwrap(),
            _ => {}
        }

        let open = producers.active().into_iter().filter_map(|it| Some((it.transaction_start?, it.producer_id)));
        let expected = Vec::from_iter(open.collect::<BTreeSet<_>>());
        assert_eq!(producers.open_transactions().collect::<Vec<_>>(), expected, "at {offset}");
    }
}

#[test]
fn transaction_is_open_from_its_first_batch_to_its_marker() {
    let mut producers = Producers::new(0, 100);
    assert_eq!(send(&mut producers, &data(1, 0, 0, 1, 5, true)), Ok(Applied::Started));
    assert_eq!(send(&mut producers, &data(1, 0, 1, 1, 6, true)), Ok(Applied::Plain));
    assert_eq!(send(&mut producers, &data(1, 0, 2, 1, 7, false)), Err(ErrorCode::InvalidTxnState));
    assert_eq!(producers.open_transactions().collect::<Vec<_>>(), [(5, 1)]);
    let coordinator = Origin::Coordinator { transaction_version: 1 };
    let (applied, _) = producers.apply(&marker(1, 0, 7), end(false, 3), coordinator).unwrap();
    let completed = CompletedTransaction { producer_id: 1, first_offset: 5, last_offset: 7, aborted: true };
    assert_eq!(applied, Applied::Completed(completed));
    assert_eq!(producers.open_transactions().count(), 0);
    let fenced = producers.apply(&marker(1, 0, 8), end(true, 2), coordinator).err().unwrap();
    assert_eq!(fenced.code(), ErrorCode::TransactionCoordinatorFenced);
    assert!(producers.apply(&marker(1, 0, 8), end(true, 3), coordinator).is_ok(), "a marker may be retried");
}

#[test]
fn marker_of_an_ended_transaction_cannot_end_the_next_one() {
    let coordinator = Origin::Coordinator { transaction_version: 2 };
    let mut producers = Producers::new(0, 100);
    send(&mut producers, &data(1, 0, 0, 1, 0, true)).unwrap();
    producers.apply(&marker(1, 1, 1), end(true, 0), coordinator).unwrap();
    assert!(producers.apply(&marker(1, 1, 2), end(true, 0), coordinator).is_ok(), "a retry with no open transaction");
    send(&mut producers, &data(1, 1, 0, 1, 3, true)).unwrap();
    let late = producers.apply(&marker(1, 1, 4), end(true, 0), coordinator).err().unwrap();
    assert_eq!(late.code(), ErrorCode::InvalidProducerEpoch, "the same epoch, with a transaction open");
    assert!(producers.apply(&marker(1, 2, 4), end(true, 0), coordinator).is_ok());
}

#[test]
fn first_batch_of_a_transaction_needs_its_guard() {
    let mut producers = Producers::new(0, 100);
    let batch = data(1, 0, 0, 1, 0, true);
    assert!(producers.check_verified(&batch, None).is_err());
    let guard = producers.begin_verification(1, 0, 0, false, 10).unwrap();
    assert!(producers.check_verified(&batch, None).is_err());
    assert!(producers.check_verified(&batch, Some(guard)).is_ok());
    assert_eq!(producers.begin_verification(1, 0, 5, false, 10), Some(guard), "one guard per producer");
    assert_eq!(
        send(&mut producers, &data(1, 0, 5, 1, 0, true)),
        Err(ErrorCode::OutOfOrderSequenceNumber),
        "a later batch arrives first"
    );
    send(&mut producers, &batch).unwrap();
    assert!(producers.check_verified(&data(1, 0, 1, 1, 1, true), None).is_ok(), "the transaction is open now");
    assert_eq!(producers.begin_verification(1, 0, 1, false, 10), None);
    producers.apply(&marker(1, 0, 2), end(true, 0), Origin::Coordinator { transaction_version: 0 }).unwrap();
    assert!(producers.check_verified(&batch, Some(guard)).is_err(), "an old guard is invalid");
}

#[test]
fn failed_write_leaves_the_producers_as_they_were() {
    let mut producers = Producers::new(0, 100);
    send(&mut producers, &data(1, 0, 0, 1, 0, false)).unwrap();
    let before = producers.to_snapshot();
    let (_, first) = producers.apply(&data(1, 0, 1, 1, 1, true), None, Origin::Client).unwrap();
    let (_, second) = producers.apply(&data(2, 0, 0, 1, 2, true), None, Origin::Client).unwrap();
    producers.undo(second);
    producers.undo(first);
    assert_eq!(producers.to_snapshot(), before);
}

#[test]
fn oldest_verifications_are_evicted_at_the_limit() {
    let mut producers = Producers::new(0, 10);
    for id in 0..25 {
        assert!(producers.begin_verification(id, 0, 0, true, id).is_some());
        assert!(producers.verifications.len() <= 10);
    }
    assert!(producers.verifications.contains_key(&24), "the newest stays");
    assert!(!producers.verifications.contains_key(&0), "the oldest is evicted");
}

#[test]
fn idle_producers_are_evicted_unless_they_have_an_open_transaction() {
    let mut producers = Producers::new(0, 4);
    for id in 0..4 {
        send(&mut producers, &data(id, 0, 0, 1, id, id == 0)).unwrap();
    }
    send(&mut producers, &data(9, 0, 0, 1, 9, false)).unwrap();
    let left: Vec<_> = producers.active().iter().map(|producer| producer.producer_id).collect();
    assert_eq!(left, [0, 2, 3, 9], "the longest-idle one is evicted");
    let left = |producers: &Producers| -> Vec<i64> { producers.active().iter().map(|it| it.producer_id).collect() };
    // The record timestamps are fifty years old, which must not expire the producers.
    let now = 1_700_000_000_000;
    let day = 86_400_000;
    producers.expire(now, now - day);
    assert_eq!(left(&producers), [0, 2, 3, 9]);
    send(&mut producers, &data(3, 0, 1, 1, 10, false)).unwrap();
    producers.expire(now + day, now);
    assert_eq!(left(&producers), [0, 3], "one has an open transaction, the other has written since");
}

#[test]
fn idle_time_restarts_after_loading_a_snapshot() {
    let mut producers = Producers::new(0, 4);
    send(&mut producers, &data(1, 0, 0, 1, 0, false)).unwrap();
    let mut read = Producers::from_snapshot(&producers.to_snapshot(), 1, 4).unwrap();
    let now = 1_700_000_000_000;
    let day = 86_400_000;
    read.expire(now, now - day);
    assert!(read.duplicate(&data(1, 0, 0, 1, 5, false)).is_some(), "a duplicate is still detected");
    read.expire(now + day, now);
    assert!(read.active().is_empty());
}

proptest! {
    #[test]
    fn snapshot_preserves_the_state_needed_for_validation(
        steps in prop::collection::vec((0i64..4, 0i16..3, 1i32..4, any::<bool>(), any::<bool>()), 0..40)
    ) {
        let mut producers = Producers::new(0, 100);
        let mut offset = 0;
        for (id, epoch, count, transactional, ends) in steps {
            if ends {
                let _ = producers.apply(&marker(id, epoch, offset), end(true, 0), Origin::Replication);
                offset += 1;
            } else {
                let sequence = producers.entries.get(&id).filter(|entry| entry.epoch == epoch).map_or(0, |entry| entry.last_sequence() + 1);
                let _ = producers.apply(&data(id, epoch, sequence, count, offset, transactional), None, Origin::Replication);
                offset += i64::from(count);
            }
        }
        let read = Producers::from_snapshot(&producers.to_snapshot(), offset, 100).unwrap();
        prop_assert_eq!(read.active(), producers.active());
        prop_assert_eq!(read.to_snapshot(), producers.to_snapshot());
    }
}
