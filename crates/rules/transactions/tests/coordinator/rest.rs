//! The expiration of unused transactional ids.

use transactions::{Command, InitProducerId, TransactionOptions};
use types::Str;

use super::commands::{abort, add, commit, init, producer};
use super::play::{Play, expect};

fn short(max_record_bytes: usize) -> TransactionOptions {
    TransactionOptions {
        id_expiration_ms: 10_000,
        expiration_check_interval_ms: 4_000,
        max_record_bytes,
        ..TransactionOptions::default()
    }
}

#[test]
fn an_unused_id_is_forgotten_and_one_with_an_open_transaction_is_not() {
    let mut play = Play::new(short(1_000_000));
    play.ask("x", Command::InitProducerId(init(Some(7))));
    let other = InitProducerId { transactional_id: Str::from("y"), ..init(Some(8)) };
    play.ask("y", Command::InitProducerId(other));
    play.ask("x", add(producer(7, 0), &[0], 2));
    play.said();
    play.until(12_000);
    expect(&mut play, &["12000 log: y gone"]);
    play.ask("x", commit(producer(7, 0), 2));
    play.mark();
    play.said();
    play.until(23_999);
    expect(&mut play, &[]);
    play.until(24_000);
    expect(&mut play, &["24000 log: x gone"]);
    play.ask("late", abort(producer(7, 1), 2));
    expect(&mut play, &["24000 late: INVALID_PRODUCER_ID_MAPPING"]);
}

#[test]
fn many_expired_ids_are_removed_in_batches_that_fit() {
    let mut play = Play::new(short(600));
    for number in 0..5 {
        let id = Str::from(format!("id-{number}"));
        play.ask("new", Command::InitProducerId(InitProducerId { transactional_id: id, ..init(Some(number)) }));
    }
    play.said();
    let before = play.log.len();
    play.until(12_000);
    assert_eq!(play.coordinator.id_count(), 0);
    assert_eq!(play.log.len(), before + 5);
    // Half of this batch limit holds only two tombstones.
    assert!(play.largest_decision() <= 2, "{}", play.largest_decision());
}
