//! InitProducerId: new ids, epoch bumps, recovery and exhausted epochs.

use transactions::{Command, InitProducerId, TransactionOptions};
use types::Str;

use super::commands::{abort, add, commit, end, init, producer, recover};
use super::play::{Play, expect};

fn inits(command: InitProducerId) -> Command {
    Command::InitProducerId(command)
}

/// "x" with producer 7 in this epoch, after one transaction of version 2.
fn in_epoch(epoch: i16) -> Play {
    let mut play = Play::at_level(2);
    play.ask("a", inits(init(Some(7))));
    let transactions::TransactionRecord::Transaction { transactional_id, mut transaction, version } =
        play.log[0].clone()
    else {
        panic!("a record of x");
    };
    transaction.producer.epoch = epoch;
    play.after(transactions::TransactionRecord::Transaction { transactional_id, transaction, version });
    play.said();
    play
}

#[test]
fn new_id_needs_a_producer_id_and_begins_at_epoch_0() {
    let mut play = Play::at_level(2);
    play.ask("a", inits(init(None)));
    play.ask("a", inits(init(Some(7))));
    play.ask("b", inits(init(None)));
    expect(
        &mut play,
        &["0 a: needs a producer id", "0 log: x Empty 7/0", "0 a: 7/0", "0 log: x Empty 7/1", "0 b: 7/1"],
    );
}

#[test]
fn invalid_requests_are_rejected() {
    let mut play = Play::new(TransactionOptions { max_timeout_ms: 1_000, ..TransactionOptions::default() });
    let ask = |timeout_ms, id: &str| InitProducerId { transactional_id: Str::from(id), timeout_ms, ..init(Some(1)) };
    play.ask("empty", inits(ask(5, "")));
    play.ask("zero", inits(ask(0, "x")));
    play.ask("negative", inits(ask(-1, "x")));
    play.ask("long", inits(ask(1_001, "x")));
    play.ask("longest", inits(ask(1_000, "x")));
    expect(
        &mut play,
        &[
            "0 empty: INVALID_REQUEST",
            "0 zero: INVALID_TRANSACTION_TIMEOUT",
            "0 negative: INVALID_TRANSACTION_TIMEOUT",
            "0 long: INVALID_TRANSACTION_TIMEOUT",
            "0 log: x Empty 1/0",
            "0 longest: 1/0",
        ],
    );
}

#[test]
fn new_ids_beyond_the_limit_are_rejected_and_known_ones_continue() {
    let mut play = Play::new(TransactionOptions { max_transactional_ids: 1, ..TransactionOptions::default() });
    play.ask("x", inits(init(Some(1))));
    play.ask("y", inits(InitProducerId { transactional_id: Str::from("y"), ..init(Some(2)) }));
    play.ask("x", inits(init(None)));
    expect(&mut play, &["0 log: x Empty 1/0", "0 x: 1/0", "0 y: POLICY_VIOLATION", "0 log: x Empty 1/1", "0 x: 1/1"]);
}

#[test]
fn ids_and_partitions_take_memory_that_has_a_limit() {
    let mut play = Play::new(TransactionOptions { max_bytes: 4_000, ..TransactionOptions::default() });
    play.ask("x", inits(init(Some(1))));
    let long = Str::from("y".repeat(3_000));
    play.ask("long name", inits(InitProducerId { transactional_id: long, ..init(Some(2)) }));
    play.ask("few", add(producer(1, 0), &[0], 2));
    let many: Vec<i32> = (0..1_000).collect();
    play.ask("many", add(producer(1, 0), &many, 2));
    play.ask("one more", add(producer(1, 0), &[1], 2));
    let told: Vec<String> = play.said().into_iter().filter(|line| !line.contains(" log: ")).collect();
    assert_eq!(
        told,
        ["0 x: 1/0", "0 long name: POLICY_VIOLATION", "0 few: NONE", "0 many: POLICY_VIOLATION", "0 one more: NONE"]
    );
}

#[test]
fn new_ids_leave_memory_for_the_transactions_of_existing_ones() {
    let mut play = Play::new(TransactionOptions { max_bytes: 100_000, ..TransactionOptions::default() });
    play.ask("x", inits(init(Some(1))));
    for id in 2..1_000 {
        play.ask("new", inits(InitProducerId { transactional_id: Str::from(id.to_string()), ..init(Some(id)) }));
    }
    assert_eq!(play.said().pop().as_deref(), Some("0 new: POLICY_VIOLATION"));
    play.ask("x", add(producer(1, 0), &(0..100).collect::<Vec<_>>(), 2));
    assert_eq!(play.said().pop().as_deref(), Some("0 x: NONE"));
}

#[test]
fn recovering_producer_gets_the_next_epoch_and_the_same_response_on_a_retry() {
    let mut play = Play::at_level(2);
    play.ask("a", inits(init(Some(7))));
    play.ask("a", inits(recover(producer(7, 0), None)));
    play.ask("again", inits(recover(producer(7, 0), None)));
    play.said();
    play.ask("another", inits(init(None)));
    play.ask("a", inits(recover(producer(7, 1), None)));
    play.ask("a", inits(recover(producer(7, 0), None)));
    play.ask("stranger", inits(recover(producer(8, 2), None)));
    assert_eq!(play.x().producer, producer(7, 2));
    expect(
        &mut play,
        &[
            "0 log: x Empty 7/2",
            "0 another: 7/2",
            "0 a: PRODUCER_FENCED",
            "0 a: PRODUCER_FENCED",
            "0 stranger: PRODUCER_FENCED",
        ],
    );
}

#[test]
fn a_retried_recovery_leaves_the_epoch_as_it_is() {
    let mut play = Play::at_level(2);
    play.ask("a", inits(init(Some(7))));
    play.ask("a", inits(recover(producer(7, 0), None)));
    play.ask("again", inits(recover(producer(7, 0), None)));
    expect(
        &mut play,
        &["0 log: x Empty 7/0", "0 a: 7/0", "0 log: x Empty 7/1", "0 a: 7/1", "0 log: x Empty 7/1", "0 again: 7/1"],
    );
}

#[test]
fn a_producer_whose_id_was_forgotten_recovers_with_a_new_one() {
    let mut play = Play::at_level(2);
    play.ask("a", inits(recover(producer(7, 3), Some(9))));
    expect(&mut play, &["0 log: x Empty 9/0", "0 a: 9/0"]);
}

#[test]
fn after_the_last_epoch_a_new_producer_id_begins() {
    let mut play = in_epoch(i16::MAX - 2);
    play.ask("a", inits(init(None)));
    play.ask("b", inits(init(None)));
    play.ask("b", inits(init(Some(8))));
    expect(
        &mut play,
        &["0 log: x Empty 7/32766", "0 a: 7/32766", "0 b: needs a producer id", "0 log: x Empty 8/0", "0 b: 8/0"],
    );
}

#[test]
fn retried_recovery_gets_the_same_new_producer_id() {
    let mut play = in_epoch(i16::MAX - 1);
    play.ask("a", inits(recover(producer(7, i16::MAX - 1), Some(8))));
    play.ask("again", inits(recover(producer(7, i16::MAX - 1), None)));
    play.ask("long ago", inits(recover(producer(7, 5), None)));
    expect(
        &mut play,
        &["0 log: x Empty 8/0", "0 a: 8/0", "0 log: x Empty 8/0", "0 again: 8/0", "0 long ago: PRODUCER_FENCED"],
    );
}

#[test]
fn the_end_of_a_transaction_in_the_last_epoch_brings_a_new_producer_id() {
    let mut play = in_epoch(i16::MAX - 1);
    let last = producer(7, i16::MAX - 1);
    play.ask("a adds", add(last, &[0], 2));
    play.ask("a commits", commit(last, 2));
    play.ask(
        "a commits",
        Command::End(transactions::EndTransaction { fresh_producer_id: Some(8), ..end(last, true, 2) }),
    );
    // The client has received its new id, but the markers are not written yet.
    play.ask("a adds", add(producer(8, 0), &[1], 2));
    play.mark();
    play.ask("a repeats", commit(last, 2));
    expect(
        &mut play,
        &[
            "0 log: x Ongoing 7/32766 t-0",
            "0 a adds: NONE",
            "0 a commits: needs a producer id",
            "0 log: x PrepareCommit 7/32767 then 8 t-0",
            "0 order: commit 7/32767 t-0 in version 2, Client",
            "0 a commits: 8/0",
            "0 log: x CompleteCommit 8/0",
            "0 log: x Ongoing 8/0 t-1",
            "0 markers: NONE",
            "0 a adds: NONE",
            "0 a repeats: INVALID_PRODUCER_ID_MAPPING",
        ],
    );
}

#[test]
fn retried_end_gets_the_same_new_producer_id() {
    let mut play = in_epoch(i16::MAX - 1);
    let last = producer(7, i16::MAX - 1);
    let aborts = transactions::EndTransaction { fresh_producer_id: Some(8), ..end(last, false, 2) };
    play.ask("a aborts", Command::End(aborts));
    play.ask("again", abort(last, 2));
    play.fail_over();
    play.ask("elsewhere", abort(last, 2));
    play.ask("recovers", inits(recover(last, None)));
    expect(
        &mut play,
        &[
            "0 log: x PrepareAbort 7/32767 then 8",
            "0 log: x CompleteAbort 8/0",
            "0 a aborts: 8/0",
            "0 again: 8/0",
            "0 elsewhere: 8/0",
            "0 log: x Empty 8/0",
            "0 recovers: 8/0",
        ],
    );
}
