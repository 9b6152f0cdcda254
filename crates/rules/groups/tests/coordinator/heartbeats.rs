//! Heartbeats are held while nothing changes, without side effects on sessions or other requests.

use groups::{Command, GroupOptions, Heartbeat, JoinGroup};
use types::Str;

use super::commands::{assign, heartbeat, join, leave, member_commit};
use super::play::{Play, expect, stable_group};

fn of_other_client(name: &str) -> Command {
    Command::Heartbeat(Heartbeat { is_own_client: false, ..heartbeat(name, 1) })
}

fn release(name: &str, held: u64) -> Command {
    Command::ReleaseHeartbeat { group_id: Str::from("g"), member_id: Str::from(name), held }
}

#[test]
fn held_heartbeat_completes_when_a_rebalance_starts() {
    let mut play = stable_group(GroupOptions::default(), &["a", "b"]);
    play.ask("a beats", Command::Heartbeat(heartbeat("a", 1)));
    play.ask("b beats", Command::Heartbeat(heartbeat("b", 1)));
    play.until(10_500);
    expect(&mut play, &[]);
    play.ask("c joins", Command::Join(join("c")));
    expect(&mut play, &["10500 a beats: REBALANCE_IN_PROGRESS", "10500 b beats: REBALANCE_IN_PROGRESS"]);
    play.until(12_000);
    expect(&mut play, &[]);
}

#[test]
fn held_heartbeat_completes_when_its_hold_ends() {
    let mut play = stable_group(GroupOptions::default(), &["a"]);
    play.ask("a beats", Command::Heartbeat(heartbeat("a", 1)));
    play.until(14_999);
    expect(&mut play, &[]);
    play.until(15_000);
    expect(&mut play, &["15000 a beats: NONE"]);
}

#[test]
fn a_short_session_leaves_little_time_to_hold() {
    for (session_timeout_ms, answered_at_ms) in [(1_500, 0), (2_100, 200)] {
        let options =
            GroupOptions { min_session_timeout_ms: 1_000, initial_rebalance_delay_ms: 0, ..GroupOptions::default() };
        let mut play = Play::new(options);
        play.ask("a joins", Command::Join(JoinGroup { session_timeout_ms, ..join("a") }));
        play.until(0);
        play.ask("a syncs", Command::Sync(assign("a", 1, &["a"])));
        play.said();
        play.ask("a beats", Command::Heartbeat(heartbeat("a", 1)));
        play.until(1_000);
        assert_eq!(play.said(), [format!("{answered_at_ms} a beats: NONE")]);
    }
}

#[test]
fn heartbeat_of_another_client_is_held_only_as_configured() {
    for (heartbeat_hold_ms, response) in [(0, "10000 a beats: NONE"), (2_000, "12000 a beats: NONE")] {
        let mut play = stable_group(GroupOptions { heartbeat_hold_ms, ..GroupOptions::default() }, &["a"]);
        play.ask("a beats", of_other_client("a"));
        play.until(20_000);
        expect(&mut play, &[response]);
    }
}

#[test]
fn hold_ends_within_a_third_of_the_session() {
    let mut play = stable_group(GroupOptions { heartbeat_hold_ms: 60_000, ..GroupOptions::default() }, &["a"]);
    play.ask("a beats", of_other_client("a"));
    play.until(30_000);
    expect(&mut play, &["19500 a beats: NONE"]);
}

#[test]
fn held_heartbeat_does_not_prolong_the_session() {
    let mut play = stable_group(GroupOptions::default(), &["a", "b"]);
    play.ask("a beats", Command::Heartbeat(heartbeat("a", 1)));
    play.until(30_000);
    play.ask("b beats", of_other_client("b"));
    play.until(39_999);
    play.ask("b beats", of_other_client("b"));
    play.until(40_000);
    play.ask("b beats", of_other_client("b"));
    play.ask("a beats", of_other_client("a"));
    expect(
        &mut play,
        &[
            "15000 a beats: NONE",
            "30000 b beats: NONE",
            "39999 b beats: NONE",
            "40000 b beats: REBALANCE_IN_PROGRESS",
            "40000 a beats: UNKNOWN_MEMBER_ID",
        ],
    );
}

#[test]
fn first_heartbeat_at_a_new_coordinator_is_not_held() {
    let mut play = stable_group(GroupOptions::default(), &["a"]);
    play.fail_over(GroupOptions::default());
    play.ask("first", Command::Heartbeat(heartbeat("a", 1)));
    expect(&mut play, &["10000 first: NONE"]);
    play.ask("second", Command::Heartbeat(heartbeat("a", 1)));
    expect(&mut play, &[]);
}

#[test]
fn a_newer_heartbeat_releases_the_one_before() {
    let mut play = stable_group(GroupOptions::default(), &["a"]);
    play.ask("first", Command::Heartbeat(heartbeat("a", 1)));
    play.until(10_600);
    play.ask("second", Command::Heartbeat(heartbeat("a", 1)));
    play.until(15_599);
    expect(&mut play, &["10600 first: NONE"]);
    play.until(15_600);
    expect(&mut play, &["15600 second: NONE"]);
}

#[test]
fn a_commit_does_not_wait_behind_a_held_heartbeat() {
    let mut play = stable_group(GroupOptions::default(), &["a"]);
    play.ask("a beats", Command::Heartbeat(heartbeat("a", 1)));
    play.ask("a commits", Command::CommitOffsets(member_commit("a", 1, "t", 5)));
    expect(&mut play, &["10000 log: g/t-0 = 5", "10000 a beats: NONE", "10000 a commits: t-0 NONE"]);
}

#[test]
fn driver_releases_only_the_named_heartbeat() {
    let mut play = stable_group(GroupOptions::default(), &["a"]);
    let held = play.ask("a beats", Command::Heartbeat(heartbeat("a", 1)));
    play.ask("another", release("a", held + 100));
    play.ask("this one", release("a", held));
    play.ask("again", release("a", held));
    expect(&mut play, &["10000 another: NONE", "10000 a beats: NONE", "10000 this one: NONE", "10000 again: NONE"]);
}

#[test]
fn removal_of_a_member_fails_its_held_heartbeat() {
    let mut play = stable_group(GroupOptions::default(), &["a", "b"]);
    play.ask("b beats", Command::Heartbeat(heartbeat("b", 1)));
    play.ask("b is removed", Command::Leave(leave(&["b"])));
    expect(&mut play, &["10000 b beats: UNKNOWN_MEMBER_ID", r#"10000 b is removed: NONE ["NONE"]"#]);
}
