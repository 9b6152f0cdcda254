//! A producer ends its transaction, in both protocol versions, with and without retries.

use transactions::{Command, Producer};

use super::commands::{abort, add, commit, init, producer};
use super::play::{Play, expect};

/// "x" of producer 7/0, with an open transaction on t-0.
fn open(client_version: i16) -> Play {
    let mut play = Play::at_level(2);
    play.ask("a", Command::InitProducerId(init(Some(7))));
    play.ask("a", add(producer(7, 0), &[0], client_version));
    play.said();
    play
}

/// The error code or the producer in the immediate response to an end, or "waits".
fn answer(play: &mut Play, who: Producer, committed: bool, version: i16) -> String {
    play.said();
    play.ask("ends", if committed { commit(who, version) } else { abort(who, version) });
    let said = play.said();
    let answer = said.iter().find_map(|line| line.split_once("ends: ")).map(|(_, answer)| answer.to_owned());
    answer.unwrap_or_else(|| "waits".to_owned())
}

#[test]
fn a_commit_of_version_0_keeps_the_epoch() {
    let mut play = open(0);
    play.ask("commits", commit(producer(7, 0), 0));
    play.mark();
    play.ask("again", commit(producer(7, 0), 0));
    play.ask("otherwise", abort(producer(7, 0), 0));
    expect(
        &mut play,
        &[
            "0 log: x PrepareCommit 7/0 t-0",
            "0 order: commit 7/0 t-0 in version 0, Client",
            "0 commits: 7/0",
            "0 log: x CompleteCommit 7/0",
            "0 markers: NONE",
            "0 again: 7/0",
            "0 otherwise: INVALID_TXN_STATE",
        ],
    );
}

#[test]
fn a_commit_of_version_2_takes_the_next_epoch() {
    let mut play = open(2);
    play.ask("commits", commit(producer(7, 0), 2));
    play.mark();
    play.ask("next", add(producer(7, 1), &[4], 2));
    play.ask("delayed", add(producer(7, 0), &[5], 2));
    expect(
        &mut play,
        &[
            "0 log: x PrepareCommit 7/1 t-0",
            "0 order: commit 7/1 t-0 in version 2, Client",
            "0 commits: 7/1",
            "0 log: x CompleteCommit 7/1",
            "0 markers: NONE",
            "0 log: x Ongoing 7/1 t-4",
            "0 next: NONE",
            "0 delayed: PRODUCER_FENCED",
        ],
    );
}

#[test]
fn retried_end_waits_for_the_markers_and_gets_the_same_response() {
    for version in [0, 2] {
        let mut play = open(version);
        play.ask("commits", commit(producer(7, 0), version));
        play.said();
        play.ask("again", commit(producer(7, 0), version));
        assert_eq!(play.unanswered(), 1);
        assert_eq!(answer(&mut play, producer(7, 0), false, version), "INVALID_TXN_STATE");
        play.mark();
        let epoch = if version == 2 { 1 } else { 0 };
        assert_eq!(play.said().last(), Some(&format!("0 again: 7/{epoch}")));
    }
}

#[test]
fn the_table_of_version_2_holds() {
    let (again, present) = (producer(7, 0), producer(7, 1));
    // Empty: nothing to repeat; an abort of nothing is allowed, a commit is not.
    let empty = || {
        let mut play = Play::at_level(2);
        play.ask("a", Command::InitProducerId(init(Some(7))));
        play.ask("a", Command::InitProducerId(init(None)));
        play
    };
    assert_eq!(answer(&mut empty(), again, false, 2), "PRODUCER_FENCED");
    assert_eq!(answer(&mut empty(), present, false, 2), "7/2");
    assert_eq!(answer(&mut empty(), again, true, 2), "PRODUCER_FENCED");
    assert_eq!(answer(&mut empty(), present, true, 2), "INVALID_TXN_STATE");
    for committed in [true, false] {
        let ended = || {
            let mut play = open(2);
            answer(&mut play, again, committed, 2);
            play.mark();
            play
        };
        assert_eq!(answer(&mut ended(), again, committed, 2), "7/1");
        assert_eq!(answer(&mut ended(), again, !committed, 2), "INVALID_TXN_STATE");
        assert_eq!(answer(&mut ended(), present, false, 2), "7/2");
        assert_eq!(answer(&mut ended(), present, true, 2), "INVALID_TXN_STATE");
        assert_eq!(answer(&mut ended(), producer(7, 2), committed, 2), "PRODUCER_FENCED");
    }
}

#[test]
fn version_0_ends_nothing_that_is_not_open() {
    let mut play = Play::at_level(2);
    play.ask("a", Command::InitProducerId(init(Some(7))));
    assert_eq!(answer(&mut play, producer(7, 0), false, 0), "INVALID_TXN_STATE");
    assert_eq!(answer(&mut play, producer(7, 0), true, 0), "INVALID_TXN_STATE");
    assert_eq!(answer(&mut play, producer(7, 1), true, 0), "PRODUCER_FENCED");
    assert_eq!(answer(&mut play, producer(8, 0), true, 0), "INVALID_PRODUCER_ID_MAPPING");
}

#[test]
fn abort_without_a_transaction_completes_at_once() {
    let mut play = Play::at_level(2);
    play.ask("a", Command::InitProducerId(init(Some(7))));
    play.said();
    play.ask("aborts", abort(producer(7, 0), 2));
    expect(&mut play, &["0 log: x PrepareAbort 7/1", "0 log: x CompleteAbort 7/1", "0 aborts: 7/1"]);
}

#[test]
fn an_end_of_the_next_transaction_waits_for_the_one_before() {
    let mut play = open(2);
    play.ask("commits", commit(producer(7, 0), 2));
    play.said();
    play.ask("aborts the next", abort(producer(7, 1), 2));
    play.ask("commits the next", commit(producer(7, 1), 2));
    play.mark();
    expect(
        &mut play,
        &[
            "0 log: x CompleteCommit 7/1",
            "0 log: x PrepareAbort 7/2",
            "0 log: x CompleteAbort 7/2",
            "0 markers: NONE",
            "0 aborts the next: 7/2",
            "0 commits the next: INVALID_TXN_STATE",
        ],
    );
}

#[test]
fn markers_of_another_end_complete_nothing() {
    let mut play = open(2);
    play.ask("aborts", abort(producer(7, 0), 2));
    let order = play.orders.pop_front().unwrap();
    play.said();
    let mut other = order.clone();
    other.producer.epoch = 0;
    play.ask("stale", super::commands::written(&other));
    play.ask("right", super::commands::written(&order));
    play.ask("twice", super::commands::written(&order));
    expect(
        &mut play,
        &["0 stale: INVALID_TXN_STATE", "0 log: x CompleteAbort 7/1", "0 right: NONE", "0 twice: INVALID_TXN_STATE"],
    );
}

#[test]
fn a_prepared_transaction_is_finished_by_the_next_coordinator() {
    let mut play = open(2);
    play.ask("commits", commit(producer(7, 0), 2));
    play.fail_over();
    play.said();
    play.until(0);
    play.mark();
    expect(
        &mut play,
        &["0 order: commit 7/1 t-0 in version 2, Resumed", "0 log: x CompleteCommit 7/1", "0 markers: NONE"],
    );
}

#[test]
fn skipped_order_is_repeated_only_while_it_is_needed() {
    let mut play = open(2);
    play.ask("commits", commit(producer(7, 0), 2));
    play.ask("again", Command::OrderMarkers("x".into()));
    assert_eq!(play.orders.len(), 2);
    play.mark();
    play.orders.clear();
    play.ask("again", Command::OrderMarkers("x".into()));
    assert!(play.orders.is_empty());
}
