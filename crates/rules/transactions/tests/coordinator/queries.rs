//! Describing one transactional id, and listing all.

use std::collections::BTreeSet;

use transactions::{Command, InitProducerId, ListTransactions, TransactionState};
use types::Str;

use super::commands::{add, init, producer};
use super::play::{Play, expect};

fn three() -> Play {
    let mut play = Play::at_level(2);
    for (id, fresh) in [("x", 7), ("y", 8), ("z", 9)] {
        let command = InitProducerId { transactional_id: Str::from(id), ..init(Some(fresh)) };
        play.ask(id, Command::InitProducerId(command));
    }
    play.until(1_000);
    play.ask("x", add(producer(7, 0), &[0], 2));
    play.until(5_000);
    play.said();
    play
}

#[test]
fn description_shows_the_current_state() {
    let mut play = three();
    for id in ["x", "y", "w", ""] {
        play.ask(id, Command::Describe(Str::from(id)));
    }
    expect(
        &mut play,
        &["5000 x: Ongoing 7/0", "5000 y: Empty 8/0", "5000 w: TRANSACTIONAL_ID_NOT_FOUND", "5000 : INVALID_REQUEST"],
    );
}

#[test]
fn lists_are_filtered_by_state_producer_and_duration() {
    let mut play = three();
    let all = ListTransactions::default();
    let ongoing = ListTransactions { states: Some([TransactionState::Ongoing].into()), ..all.clone() };
    let nothing = ListTransactions { states: Some(BTreeSet::new()), ..all.clone() };
    let producers = ListTransactions { producer_ids: [8, 9, 10].into(), ..all.clone() };
    let longer = |ms| ListTransactions { longer_than_ms: Some(ms), ..ongoing.clone() };
    for (name, command) in [
        ("all", all.clone()),
        ("ongoing", ongoing.clone()),
        ("nothing", nothing),
        ("producers", producers),
        ("longer than 3999", longer(3_999)),
        ("longer than 4000", longer(4_000)),
    ] {
        play.ask(name, Command::List(command));
    }
    expect(
        &mut play,
        &[
            "5000 all: x 7 Ongoing, y 8 Empty, z 9 Empty",
            "5000 ongoing: x 7 Ongoing",
            "5000 nothing: ",
            "5000 producers: y 8 Empty, z 9 Empty",
            "5000 longer than 3999: x 7 Ongoing",
            "5000 longer than 4000: ",
        ],
    );
}
