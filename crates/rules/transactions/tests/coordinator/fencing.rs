//! Transactions that the coordinator aborts, because another producer takes over or they time out.

use transactions::{AddPartitions, Command, InitProducerId, TransactionOptions, TransactionState};
use types::Str;

use super::commands::{abort, add, commit, init, partitions, producer, recover};
use super::play::{Play, expect};

fn open(level: i16) -> Play {
    let mut play = Play::at_level(level);
    play.ask("a", Command::InitProducerId(init(Some(7))));
    play.ask("a", add(producer(7, 0), &[0], level));
    play.said();
    play
}

#[test]
fn a_second_producer_aborts_what_the_first_left_open_and_waits_for_that() {
    let mut play = open(2);
    play.ask("b", Command::InitProducerId(init(None)));
    play.ask("a adds", add(producer(7, 0), &[1], 2));
    play.ask("a commits", commit(producer(7, 0), 2));
    play.until(2);
    play.mark();
    play.ask("a recovers", Command::InitProducerId(recover(producer(7, 0), None)));
    expect(
        &mut play,
        &[
            "0 log: x PrepareAbort 7/1 t-0",
            "0 order: abort 7/1 t-0 in version 2, Fenced",
            "0 a adds: PRODUCER_FENCED",
            "0 a commits: INVALID_TXN_STATE",
            "2 log: x CompleteAbort 7/1",
            "2 log: x Empty 7/2",
            "2 markers: NONE",
            "2 b: 7/2",
            "2 a recovers: PRODUCER_FENCED",
        ],
    );
}

#[test]
fn replaced_producer_does_not_abort_the_transaction_of_its_successor() {
    for level in [1, 2] {
        let mut play = open(level);
        play.ask("b", Command::InitProducerId(init(None)));
        play.mark();
        play.ask("b adds", add(producer(7, 2), &[3], level));
        play.said();
        play.ask("a recovers", Command::InitProducerId(recover(producer(7, 0), None)));
        expect(&mut play, &["0 a recovers: PRODUCER_FENCED"]);
        assert_eq!(play.x().state, TransactionState::Ongoing);
        // Its own producer may.
        play.ask("b recovers", Command::InitProducerId(recover(producer(7, 2), None)));
        assert_eq!(play.x().state, TransactionState::PrepareAbort);
    }
}

#[test]
fn below_version_2_fencing_takes_one_epoch() {
    let mut play = open(1);
    play.ask("b", Command::InitProducerId(init(None)));
    play.mark();
    expect(
        &mut play,
        &[
            "0 log: x PrepareAbort 7/1 t-0",
            "0 order: abort 7/1 t-0 in version 1, Fenced",
            "0 log: x CompleteAbort 7/1",
            "0 log: x Empty 7/2",
            "0 markers: NONE",
            "0 b: 7/2",
        ],
    );
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted_at_its_deadline() {
    let mut play = open(2);
    play.until(59_999);
    expect(&mut play, &[]);
    play.until(60_000);
    play.mark();
    play.ask("a commits", commit(producer(7, 0), 2));
    play.ask("a aborts", abort(producer(7, 0), 2));
    play.ask("a adds", add(producer(7, 1), &[0], 2));
    expect(
        &mut play,
        &[
            "60000 log: x PrepareAbort 7/1 t-0",
            "60000 order: abort 7/1 t-0 in version 2, TimedOut",
            "60000 log: x CompleteAbort 7/1",
            "60000 markers: NONE",
            "60000 a commits: INVALID_TXN_STATE",
            "60000 a aborts: 7/1",
            "60000 log: x Ongoing 7/1 t-0",
            "60000 a adds: NONE",
        ],
    );
}

#[test]
fn a_transaction_that_overruns_is_aborted_at_the_next_check() {
    let mut play = Play::new(TransactionOptions { abort_interval_ms: 10_000, ..TransactionOptions::default() });
    play.until(1_000);
    play.ask("a", Command::InitProducerId(init(Some(7))));
    play.ask("a", add(producer(7, 0), &[0], 2));

    play.until(69_999);
    assert_eq!(play.x().state, TransactionState::Ongoing);
    play.until(70_000);
    assert_eq!(play.x().state, TransactionState::PrepareAbort);
}

#[test]
fn simultaneous_timeouts_are_split_into_batches_that_fit() {
    let mut play = Play::new(TransactionOptions { max_record_bytes: 1_000, ..TransactionOptions::default() });
    for number in 0..20 {
        let transactional_id = Str::from(format!("id-{number}"));
        let begins = InitProducerId { transactional_id: transactional_id.clone(), ..init(Some(number)) };
        play.ask("begins", Command::InitProducerId(begins));
        let producer = producer(number, 0);
        let partitions = partitions(&[0]);
        let adds = AddPartitions { transactional_id, producer, client_version: 2, partitions };
        play.ask("adds", Command::AddPartitions(adds));
    }
    play.until(60_000);
    assert_eq!(play.orders.len(), 20);
    assert!((1..=5).contains(&play.largest_decision()), "{}", play.largest_decision());
}

#[test]
fn timed_out_producer_continues_after_the_coordinator_moves() {
    for recovers in [false, true] {
        let mut play = open(2);
        play.until(60_000);
        play.mark();
        play.fail_over();
        play.said();
        if recovers {
            play.ask("a", Command::InitProducerId(recover(producer(7, 0), None)));
            expect(&mut play, &["60000 log: x Empty 7/1", "60000 a: 7/1"]);
        } else {
            play.ask("a", abort(producer(7, 0), 2));
            expect(&mut play, &["60000 a: 7/1"]);
        }
    }
}

#[test]
fn replaced_producer_stays_fenced_when_the_coordinator_moves() {
    let mut play = open(2);
    play.ask("b", Command::InitProducerId(init(None)));
    play.mark();
    play.fail_over();
    play.said();
    play.ask("a recovers", Command::InitProducerId(recover(producer(7, 0), None)));
    play.ask("a aborts", abort(producer(7, 0), 2));
    expect(&mut play, &["0 a recovers: PRODUCER_FENCED", "0 a aborts: PRODUCER_FENCED"]);
}

#[test]
fn the_deadline_counts_from_the_beginning_also_when_the_coordinator_moves() {
    let mut play = open(2);
    play.until(40_000);
    play.ask("a adds", add(producer(7, 0), &[1], 2));
    play.fail_over();
    play.said();
    play.until(59_999);
    expect(&mut play, &[]);
    play.until(60_000);
    assert_eq!(play.said().len(), 2);
}

#[test]
fn new_coordinator_leaves_the_producer_time_to_find_it() {
    let mut play = open(2);
    play.until(59_000);
    play.fail_over();
    play.said();
    play.until(61_999);
    expect(&mut play, &[]);
    play.until(62_000);
    assert_eq!(play.said().len(), 2);
}

#[test]
fn a_transaction_that_ended_in_time_has_no_deadline() {
    let mut play = open(2);
    play.ask("a commits", commit(producer(7, 0), 2));
    play.mark();
    play.said();
    play.until(200_000);
    expect(&mut play, &[]);
}

#[test]
fn last_epoch_is_reserved_for_fencing() {
    let mut play = Play::at_level(2);
    play.ask("a", Command::InitProducerId(init(Some(7))));
    let transactions::TransactionRecord::Transaction { transactional_id, mut transaction, version } =
        play.log[0].clone()
    else {
        panic!("a record of x");
    };
    transaction.producer.epoch = i16::MAX - 1;
    play.after(transactions::TransactionRecord::Transaction { transactional_id, transaction, version });
    let last = producer(7, i16::MAX - 1);
    play.ask("a", add(last, &[0], 2));
    play.until(60_000);
    play.mark();
    play.said();
    play.ask("a aborts", abort(last, 2));
    play.ask("a recovers", Command::InitProducerId(recover(last, Some(8))));
    // No producer receives the reserved epoch.
    expect(&mut play, &["60000 a aborts: PRODUCER_FENCED", "60000 log: x Empty 8/0", "60000 a recovers: 8/0"]);
}

#[test]
fn a_producer_that_was_timed_out_recovers_when_the_coordinator_moves_before_the_markers() {
    let mut play = open(2);
    play.until(60_000);
    play.fail_over();
    play.until(60_000);
    play.mark();
    play.said();
    play.ask("a", Command::InitProducerId(recover(producer(7, 0), None)));
    expect(&mut play, &["60000 log: x Empty 7/1", "60000 a: 7/1"]);
}
