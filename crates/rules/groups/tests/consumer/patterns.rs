//! Members that subscribe to a pattern: the coordinator resolves it.

use groups::{ConsumerHeartbeat, ConsumerOptions, GroupOptions, Viewer};
use types::{ErrorCode, Str};

use super::client::{Client, settle};
use super::coordinator::{Coordinated, at_once};

fn reader(id: &str, pattern: &str) -> Client {
    Client { regex: Some(Str::from(pattern)), ..Client::new(id, &[]) }
}

#[test]
fn pattern_subscribes_to_the_topics_whose_whole_name_matches() {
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
fn pattern_raises_the_epoch_only_when_it_matches_a_topic() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = reader("a", "logs-.*");
    settle(&mut on, &mut [&mut a]);
    assert_eq!((a.epoch, a.count()), (1, 0));
    on.set_topic("logs-a", 3);
    settle(&mut on, &mut [&mut a]);
    assert_eq!((a.epoch, a.count()), (2, 3));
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
fn invalid_pattern_is_rejected_and_changes_nothing() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    for pattern in ["(", "a{1,99999999}", "((((a{99}){99}){99}){99})"] {
        let a = reader("a", pattern);
        let told = a.clone().ask(&mut on, a.heartbeat());
        assert_eq!(told.error, ErrorCode::InvalidRegularExpression, "{pattern}");
        assert!(on.coordinator.consumer_group("g").is_none());
    }
}

#[test]
fn pattern_without_subscribers_is_removed() {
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
fn topic_created_before_the_first_heartbeat_after_a_restart_is_assigned() {
    let mut on = Coordinated::with_topics(&[("logs-a", 2)]);
    let mut a = reader("a", "logs-.*");
    settle(&mut on, &mut [&mut a]);
    on.fail_over();
    on.set_topic("logs-c", 4);
    on.pass(1);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(a.count(), 6);
}

#[test]
fn each_reader_of_a_pattern_is_charged_with_its_topics() {
    let mut on = Coordinated::new(GroupOptions { max_member_bytes: 200_000, ..at_once() });
    (0..200).for_each(|number| on.set_topic(&format!("t{number}"), 1));
    let mut joins = |number: &i32| {
        let member = reader(&number.to_string(), "t.*");
        member.clone().ask(&mut on, member.heartbeat()).error.is_none()
    };
    let members = (0..30).take_while(&mut joins).count();
    assert!((5..20).contains(&members), "{members}");
}

#[test]
fn topics_that_did_not_fit_are_assigned_when_memory_is_free() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = reader("a", "t.*");
    settle(&mut on, &mut [&mut a]);
    on.soft.set_options(GroupOptions { max_member_bytes: 1, ..at_once() });
    on.set_topic("t2", 2);
    on.pass(1);
    assert_eq!(on.group().regex("t.*").map(|it| it.topics.len()), Some(1));
    let consumer = ConsumerOptions { regex_refresh_interval_ms: 0, ..at_once().consumer };
    on.soft.set_options(GroupOptions { max_member_bytes: 1, consumer, ..at_once() });
    let refreshing = ConsumerHeartbeat { is_own_client: false, ..a.heartbeat() };
    assert_eq!(a.clone().ask(&mut on, refreshing).error, ErrorCode::None, "it goes on with what it has");
    on.soft.set_options(at_once());
    on.pass(6_000);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(a.count(), 3);
}
