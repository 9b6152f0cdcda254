//! Rebalances and timeouts of a classic group are reported with their reasons.

use groups::EventKind::{ClassicRebalance, MemberTimedOut, NewGeneration};
use groups::RebalanceReason::{Joined, LeaderRejoined, Left, SubscriptionChanged, TimedOut};
use groups::{Command, EventKind, GroupOptions, Timeout};

use super::commands::{join, leave, rejoin};
use super::play::{Play, stable_group};

#[track_caller]
fn expect_events(play: &mut Play, expected: &[(&str, EventKind)]) {
    let events = play.soft.take_events();
    let found: Vec<_> = events.iter().map(|event| (event.member_id.as_deref().unwrap_or(""), event.kind)).collect();
    assert_eq!(found, expected);
}

fn group_of_two() -> Play {
    let mut play = stable_group(GroupOptions::default(), &["a", "b"]);
    let first = ClassicRebalance { generation: 0, reason: Joined };
    expect_events(&mut play, &[("a", first), ("", NewGeneration { generation: 1, members: 2 })]);
    play
}

#[test]
fn request_that_starts_a_rebalance_is_named() {
    let mut changed = rejoin("b");
    changed.protocols[0].1 = "other metadata".into();
    for (command, member, reason) in [
        (Command::Join(join("c")), "c", Joined),
        (Command::Join(rejoin("a")), "a", LeaderRejoined),
        (Command::Join(changed), "b", SubscriptionChanged),
        (Command::Leave(leave(&["b"])), "b", Left),
    ] {
        let mut play = group_of_two();
        play.ask("request", command);
        expect_events(&mut play, &[(member, ClassicRebalance { generation: 1, reason })]);
    }
}

#[test]
fn members_that_miss_the_join_or_the_sync_are_named() {
    let mut play = group_of_two();
    play.ask("a rejoins", Command::Join(rejoin("a")));
    play.soft.take_events();
    play.until(20_000);
    expect_events(
        &mut play,
        &[("b", MemberTimedOut(Timeout::Join)), ("", NewGeneration { generation: 2, members: 1 })],
    );
    play.until(30_000);
    let rebalance = ClassicRebalance { generation: 2, reason: TimedOut(Timeout::Sync) };
    let empty = NewGeneration { generation: 3, members: 0 };
    expect_events(&mut play, &[("a", MemberTimedOut(Timeout::Sync)), ("a", rebalance), ("", empty)]);
}

#[test]
fn member_whose_session_expires_is_named() {
    let mut play = group_of_two();
    play.until(40_000);
    let rebalance = ClassicRebalance { generation: 1, reason: TimedOut(Timeout::Session) };
    let empty = NewGeneration { generation: 2, members: 0 };
    let timed_out = MemberTimedOut(Timeout::Session);
    expect_events(&mut play, &[("a", timed_out), ("a", rebalance), ("b", timed_out), ("", empty)]);
}
