//! Adding partitions to a transaction, and verifying them.

use transactions::{Command, TransactionOptions, TransactionState};

use super::commands::{add, commit, init, producer, verify};
use super::play::{Play, expect};

fn ready() -> Play {
    let mut play = Play::at_level(2);
    play.ask("a", Command::InitProducerId(init(Some(7))));
    play.said();
    play
}

#[test]
fn the_first_partition_begins_the_transaction_and_known_ones_cost_nothing() {
    let mut play = ready();
    play.until(5);
    play.ask("adds", add(producer(7, 0), &[0, 1], 0));
    play.until(9);
    play.ask("adds", add(producer(7, 0), &[1], 0));
    play.ask("adds", add(producer(7, 0), &[1, 2], 0));
    assert_eq!((play.x().start_ms, play.x().last_update_ms), (5, 9));
    expect(
        &mut play,
        &["5 log: x Ongoing 7/0 t-0,1", "5 adds: NONE", "9 adds: NONE", "9 log: x Ongoing 7/0 t-0,1,2", "9 adds: NONE"],
    );
}

#[test]
fn only_the_current_producer_adds_partitions() {
    let mut play = ready();
    play.ask("another id", add(producer(8, 0), &[0], 2));
    play.ask("older", add(producer(7, -1), &[0], 2));
    play.ask("newer", add(producer(7, 1), &[0], 2));
    let mut unknown = add(producer(7, 0), &[0], 2);
    if let Command::AddPartitions(command) = &mut unknown {
        command.transactional_id = "y".into();
    }
    play.ask("unknown", unknown);
    expect(
        &mut play,
        &[
            "0 another id: INVALID_PRODUCER_ID_MAPPING",
            "0 older: PRODUCER_FENCED",
            "0 newer: PRODUCER_FENCED",
            "0 unknown: INVALID_PRODUCER_ID_MAPPING",
        ],
    );
}

#[test]
fn verification_has_a_result_per_partition_and_changes_nothing() {
    let mut play = ready();
    play.ask("asks", verify(producer(7, 0), &[0]));
    play.ask("adds", add(producer(7, 0), &[0, 2], 0));
    play.said();
    play.ask("asks", verify(producer(7, 0), &[0, 1, 2]));
    play.ask("fenced", verify(producer(7, 1), &[0]));
    play.ask("commits", commit(producer(7, 0), 0));
    play.said();
    play.ask("late", verify(producer(7, 0), &[0]));
    play.mark();
    play.ask("later", verify(producer(7, 0), &[0]));
    expect(
        &mut play,
        &[
            "0 late: t-0 CONCURRENT_TRANSACTIONS",
            "0 log: x CompleteCommit 7/0",
            "0 markers: NONE",
            "0 later: t-0 TRANSACTION_ABORTABLE",
        ],
    );
}

#[test]
fn verification_before_any_addition_is_abortable() {
    let mut play = ready();
    play.ask("asks", verify(producer(7, 0), &[0, 1]));
    expect(&mut play, &["0 asks: t-0 TRANSACTION_ABORTABLE, t-1 TRANSACTION_ABORTABLE"]);
}

#[test]
fn an_addition_waits_for_the_transaction_before_and_is_written_with_its_completion() {
    let mut play = ready();
    play.ask("adds", add(producer(7, 0), &[0], 0));
    play.ask("commits", commit(producer(7, 0), 0));
    play.said();
    play.ask("adds", add(producer(7, 0), &[1], 0));
    assert_eq!(play.unanswered(), 1);
    play.until(3);
    play.mark();
    expect(&mut play, &["3 log: x CompleteCommit 7/0", "3 log: x Ongoing 7/0 t-1", "3 markers: NONE", "3 adds: NONE"]);
    assert_eq!(play.x().start_ms, 3);
}

#[test]
fn request_must_retry_after_the_hold_or_if_too_many_wait() {
    let mut play = Play::new(TransactionOptions { hold_ms: 100, max_held: 2, ..TransactionOptions::default() });
    play.ask("a", Command::InitProducerId(init(Some(7))));
    play.ask("adds", add(producer(7, 0), &[0], 0));
    play.ask("commits", commit(producer(7, 0), 0));
    play.said();
    for name in ["first", "second", "third"] {
        play.ask(name, add(producer(7, 0), &[1], 0));
    }
    play.until(100);
    expect(
        &mut play,
        &[
            "0 third: CONCURRENT_TRANSACTIONS",
            "100 first: CONCURRENT_TRANSACTIONS",
            "100 second: CONCURRENT_TRANSACTIONS",
        ],
    );
}

#[test]
fn partitions_that_exceed_the_record_limit_are_rejected() {
    let mut play = Play::new(TransactionOptions { max_record_bytes: 200, ..TransactionOptions::default() });
    play.ask("a", Command::InitProducerId(init(Some(7))));
    let many: Vec<i32> = (0..100).collect();
    play.ask("few", add(producer(7, 0), &[0], 2));
    play.ask("many", add(producer(7, 0), &many, 2));
    assert_eq!(play.x().state, TransactionState::Ongoing);
    assert_eq!(play.said().last().map(String::as_str), Some("0 many: POLICY_VIOLATION"));
}
