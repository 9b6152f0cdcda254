//! Members that subscribe to a pattern: the coordinator resolves it.

use groups::{ConsumerHeartbeat, Viewer};
use types::{ErrorCode, Str};

use super::client::{Client, settle};
use super::coordinator::Coordinated;

fn reader(id: &str, pattern: &str) -> Client {
    Client { regex: Some(Str::from(pattern)), ..Client::new(id, &[]) }
}

#[test]
fn a_pattern_stands_for_the_topics_that_it_matches_whole() {
    let mut on = Coordinated::with_topics(&[("logs-a", 2), ("logs-b", 1), ("old-logs-a", 5)]);
    let mut a = reader("a", "logs-.*");
    a.beat(&mut on);
    assert_eq!(a.count(), 3);
    on.set_topic("logs-c", 4);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(a.count(), 7, "a topic that is made later");
    on.set_topic("logs-a", 0);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(a.count(), 5, "a topic that is gone");
}

#[test]
fn topics_that_the_member_may_not_describe_are_left_out() {
    let mut on = Coordinated::with_topics(&[("logs-a", 2), ("logs-secret", 1)]);
    let a = reader("a", "logs-.*");
    let viewer = Viewer::new(|topic| topic != "logs-secret");
    let told = a.clone().ask(&mut on, ConsumerHeartbeat { viewer, ..a.heartbeat() });
    let given: Vec<_> = told.assignment.unwrap().into_keys().collect();
    assert_eq!(given, [on.id("logs-a")]);
}

#[test]
fn what_is_no_pattern_is_refused_and_changes_nothing() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    for pattern in ["(", "a{1,99999999}", "((((a{99}){99}){99}){99})"] {
        let a = reader("a", pattern);
        let told = a.clone().ask(&mut on, a.heartbeat());
        assert_eq!(told.error, ErrorCode::InvalidRegularExpression, "{pattern}");
        assert!(on.coordinator.consumer_group("g").is_none());
    }
}

#[test]
fn a_pattern_that_nobody_subscribes_to_any_more_is_forgotten() {
    let mut on = Coordinated::with_topics(&[("t", 1), ("u", 1)]);
    let (mut a, mut b) = (reader("a", "t"), reader("b", "t|u"));
    settle(&mut on, &mut [&mut a, &mut b]);
    assert!(on.group().regex("t").is_some() && on.group().regex("t|u").is_some());
    a.regex = Some(Str::EMPTY);
    a.topics = [Str::from("u")].into();
    a.says_all = true;
    settle(&mut on, &mut [&mut a, &mut b]);
    assert!(on.group().regex("t").is_none());
    b.leave(&mut on);
    assert!(on.group().regex("t|u").is_none());
}

#[test]
fn a_topic_is_assigned_that_was_made_before_the_first_heartbeat_after_a_restart() {
    let mut on = Coordinated::with_topics(&[("logs-a", 2)]);
    let mut a = reader("a", "logs-.*");
    settle(&mut on, &mut [&mut a]);
    on.fail_over();
    on.set_topic("logs-c", 4);
    on.pass(1);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(a.count(), 6);
}
