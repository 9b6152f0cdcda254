//! Members join, divide the partitions, time out and leave.

use groups::{Answer, Command, ConsumerGroupState, ConsumerHeartbeat, ConsumerOptions, GroupOptions};
use types::{ErrorCode, Str};

use super::client::{Client, settle};
use super::coordinator::{Coordinated, at_once};

#[test]
fn sole_member_gets_all_partitions_in_its_first_response() {
    let mut on = Coordinated::with_topics(&[("t", 3)]);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut on);
    assert_eq!((a.epoch, a.count()), (2, 3));
    assert_eq!(on.group().state(), ConsumerGroupState::Stable);
}

#[test]
fn held_member_learns_of_a_join_at_once_and_revokes_before_the_new_member_is_assigned() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    a.beat(&mut on);
    a.beat(&mut on);
    a.beat(&mut on);
    assert!(a.ticket.is_some(), "nothing to tell: held");
    b.beat(&mut on);
    assert_eq!(b.count(), 0, "a holds everything still");
    on.pass(0);
    a.listen(&mut on);
    assert_eq!(a.count(), 2, "the held heartbeat delivers the change");
    b.beat(&mut on);
    assert!(b.ticket.is_some());
    a.beat(&mut on);
    on.pass(0);
    b.listen(&mut on);
    assert_eq!(b.count(), 2, "assigned as soon as a confirms the revocation");
    assert_eq!(on.now_ms, 1_000, "no time has passed");
    settle(&mut on, &mut [&mut a, &mut b]);
    assert_eq!(on.group().state(), ConsumerGroupState::Stable);
}

#[test]
fn held_heartbeat_completes_within_the_interval() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    (0..3).for_each(|_| a.beat(&mut on));
    let mut is_held_for = |ms: u64| {
        on.pass(ms - 1);
        a.listen(&mut on);
        let is_held = a.ticket.is_some();
        on.pass(1);
        a.listen(&mut on);
        let is_answered = a.ticket.is_none();
        a.beat(&mut on);
        is_held && is_answered
    };
    assert!(is_held_for(80), "it has just joined and comes back every 100 ms");
    assert!(!is_held_for(10_000));
    assert!(is_held_for(80), "the interval of its last response applies");
    assert!(is_held_for(4_750), "nothing has changed for ten seconds: every 5 s");
}

#[test]
fn with_holding_another_client_gets_each_response_a_second_before_its_interval_ends() {
    let mut on = Coordinated::new(GroupOptions { heartbeat_hold_ms: 5_000, ..at_once() });
    on.set_topic("t", 1);
    let mut a = Client::new("a", &["t"]);
    let heartbeat = |client: &Client| ConsumerHeartbeat { is_own_client: false, ..client.heartbeat() };
    (0..2).for_each(|_| a.beat(&mut on));
    a.says_all = true;
    let full = heartbeat(&a);
    assert_eq!(a.ask(&mut on, full).heartbeat_interval_ms, 1_000, "shortly after a change");

    a.says_all = false;
    let quiet = heartbeat(&a);
    assert_eq!(a.ask(&mut on, quiet.clone()).heartbeat_interval_ms, 1_000, "it is not held");
    on.pass(10_000);
    assert_eq!(a.ask(&mut on, quiet.clone()).heartbeat_interval_ms, 5_000);

    let ticket = on.ask(Command::ConsumerHeartbeat(quiet));
    on.pass(3_999);
    assert!(on.take(ticket).is_none());
    on.pass(1);
    assert!(on.take(ticket).is_some());
}

#[test]
fn client_without_holding_gets_an_immediate_response() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut on);
    let told = a.ask(&mut on, ConsumerHeartbeat { is_own_client: false, ..a.clone().heartbeat() });
    assert_eq!((told.error, told.member_epoch, told.heartbeat_interval_ms), (ErrorCode::None, 2, 5_000));
}

#[test]
fn a_silent_member_is_dropped_and_the_others_take_over() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    settle(&mut on, &mut [&mut a, &mut b]);
    assert_eq!((a.count(), b.count()), (2, 2));
    for _ in 0..12 {
        a.beat(&mut on);
        on.pass(5_000);
        a.listen(&mut on);
    }
    assert_eq!(a.count(), 4);
    assert_eq!(on.group().members().count(), 1);
}

#[test]
fn member_that_does_not_revoke_in_time_is_dropped() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    a.beat(&mut on);
    a.beat(&mut on);
    b.beat(&mut on);
    on.pass(0);
    // The member keeps sending heartbeats, but never confirms a revocation.
    for _ in 0..13 {
        let quiet = ConsumerHeartbeat { is_own_client: false, owned: None, topics: None, ..a.heartbeat() };
        on.told(Command::ConsumerHeartbeat(ConsumerHeartbeat { rebalance_timeout_ms: None, ..quiet }));
        on.pass(5_000);
    }
    settle(&mut on, &mut [&mut b]);
    assert_eq!(b.count(), 4);
}

#[test]
fn lost_response_is_repeated() {
    let mut on = Coordinated::with_topics(&[("t", 2)]);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut on);
    on.set_topic("t", 4);
    on.pass(0);
    // The response with epoch 3 is lost. The retry has the previous epoch, and owns only assigned partitions.
    a.says_all = true;
    let told = a.ask(&mut on, ConsumerHeartbeat { ..a.clone().heartbeat() });
    assert_eq!((told.error, told.member_epoch), (ErrorCode::None, 3));
    let told = a.ask(&mut on, ConsumerHeartbeat { ..a.clone().heartbeat() });
    assert_eq!((told.error, told.member_epoch), (ErrorCode::None, 3));
}

#[test]
fn wrong_member_epochs_are_fenced() {
    let mut on = Coordinated::with_topics(&[("t", 2)]);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut on);
    a.says_all = false;
    for epoch in [7, 99] {
        let told = a.ask(&mut on, ConsumerHeartbeat { member_epoch: epoch, ..a.clone().heartbeat() });
        assert_eq!(told.error, ErrorCode::FencedMemberEpoch);
    }
    let told = a.ask(&mut on, ConsumerHeartbeat { member_id: Str::from("x"), ..a.clone().heartbeat() });
    assert_eq!(told.error, ErrorCode::UnknownMemberId);
    let told = a.ask(&mut on, ConsumerHeartbeat { group_id: Str::from("x"), ..a.clone().heartbeat() });
    assert_eq!(told.error, ErrorCode::GroupIdNotFound);
}

#[test]
fn invalid_requests_are_rejected_with_a_message() {
    let mut on = Coordinated::with_topics(&[("t", 2)]);
    let a = Client::new("a", &["t"]);
    let joins = a.heartbeat();
    let wrong = [
        ConsumerHeartbeat { member_id: Str::EMPTY, ..joins.clone() },
        ConsumerHeartbeat { group_id: Str::EMPTY, ..joins.clone() },
        ConsumerHeartbeat { instance_id: Some(Str::EMPTY), ..joins.clone() },
        ConsumerHeartbeat { rack_id: Some(Str::EMPTY), ..joins.clone() },
        ConsumerHeartbeat { rebalance_timeout_ms: None, ..joins.clone() },
        ConsumerHeartbeat { owned: None, ..joins.clone() },
        ConsumerHeartbeat { owned: Some(vec![(on.id("t"), vec![0])]), ..joins.clone() },
        ConsumerHeartbeat { topics: None, ..joins.clone() },
        ConsumerHeartbeat { member_epoch: -2, ..joins.clone() },
        ConsumerHeartbeat { member_epoch: -3, ..joins.clone() },
    ];
    for command in wrong {
        let told = a.clone().ask(&mut on, command);
        assert_eq!(told.error, ErrorCode::InvalidRequest);
        assert!(told.message.is_some());
    }
    let told = a.clone().ask(&mut on, ConsumerHeartbeat { assignor: Some(Str::from("x")), ..joins });
    assert_eq!(told.error, ErrorCode::UnsupportedAssignor);
    assert!(on.coordinator.consumer_group("g").is_none(), "no member has joined");
}

#[test]
fn full_group_rejects_new_members() {
    let consumer = ConsumerOptions { max_group_size: 1, ..at_once().consumer };
    let mut on = Coordinated::new(GroupOptions { consumer, ..at_once() });
    Client::new("a", &["t"]).beat(&mut on);
    let mut b = Client::new("b", &["t"]);
    let told = b.ask(&mut on, b.clone().heartbeat());
    assert_eq!(told.error, ErrorCode::GroupMaxSizeReached);
}

#[test]
fn assignments_count_against_the_memory_limit() {
    let mut on = Coordinated::new(GroupOptions { max_member_bytes: 100_000, ..at_once() });
    on.set_topic("large", 10_000);
    on.set_topic("small", 10);
    let mut b = Client::new("b", &["large"]);
    let told = b.ask(&mut on, b.clone().heartbeat());
    assert_eq!(told.error, ErrorCode::GroupMaxSizeReached);
    assert!(on.coordinator.consumer_group("g").is_none(), "nothing is left of it");
    let mut a = Client::new("a", &["small"]);
    a.beat(&mut on);
    assert_eq!(a.count(), 10);
}

#[test]
fn topic_created_later_cannot_exceed_the_memory_limit() {
    let mut on = Coordinated::new(GroupOptions { max_member_bytes: 100_000, ..at_once() });
    let (mut a, mut b) = (Client::new("a", &["large"]), Client::new("b", &["large"]));
    settle(&mut on, &mut [&mut a, &mut b]);
    assert_eq!(on.soft.take_tally().targets_put_off, 0);
    on.set_topic("large", 10_000);
    on.pass(0);
    assert_eq!(on.soft.take_tally().targets_put_off, 1);
    assert_eq!(on.soft.unassigned_groups(&on.coordinator).len(), 1);
    assert_eq!(on.group().target("a").map_or(0, |target| target.len()), 0);
    let beat = ConsumerHeartbeat { is_own_client: false, ..a.heartbeat() };
    assert_eq!(a.ask(&mut on, beat).error, ErrorCode::None, "who is there goes on");
    let mut c = Client::new("c", &["large"]);
    assert_eq!(c.ask(&mut on, c.clone().heartbeat()).error, ErrorCode::GroupMaxSizeReached);
    a.leave(&mut on);
    assert_eq!(on.group().members().count(), 1, "who leaves is always heard");
    on.set_topic("large", 0);
    on.set_topic("large", 10);
    settle(&mut on, &mut [&mut b]);
    assert_eq!(b.count(), 10);
}

#[test]
fn topic_changes_are_followed_without_a_heartbeat() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t", "u"]);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(a.count(), 1);
    a.beat(&mut on);
    on.set_topic("u", 2);
    on.pass(0);
    a.listen(&mut on);
    assert_eq!(a.count(), 3, "a new topic");
    settle(&mut on, &mut [&mut a]);
    a.beat(&mut on);
    on.set_topic("t", 5);
    on.pass(0);
    a.listen(&mut on);
    assert_eq!(a.count(), 7, "a topic that has grown");
    settle(&mut on, &mut [&mut a]);
    on.set_topic("t", 0);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(a.count(), 2, "a topic that is gone");
}

#[test]
fn unsubscribed_topic_changes_nothing() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    let records = on.log.len();
    on.set_topic("other", 3);
    settle(&mut on, &mut [&mut a]);
    assert_eq!(on.log.len(), records);
}

#[test]
fn members_that_join_within_the_interval_are_assigned_together() {
    let consumer = ConsumerOptions { assignment_interval_ms: 1_000, ..ConsumerOptions::default() };
    let mut on = Coordinated::new(GroupOptions { consumer, ..at_once() });
    on.set_topic("t", 10);
    let mut clients: Vec<Client> = (0..5).map(|number| Client::new(&format!("m{number}"), &["t"])).collect();
    clients.iter_mut().for_each(|client| client.beat(&mut on));
    assert_eq!((on.group().epoch(), on.group().target_epoch()), (6, 2));
    assert_eq!(on.group().state(), ConsumerGroupState::Assigning);
    on.pass(1_000);
    assert_eq!(on.group().target_epoch(), 6);
    settle(&mut on, &mut clients.iter_mut().collect::<Vec<_>>());
    assert!(clients.iter().all(|client| client.count() == 2));
}

#[test]
fn a_new_coordinator_knows_the_members_and_drops_those_that_are_gone() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    settle(&mut on, &mut [&mut a, &mut b]);
    on.compact();
    on.fail_over();
    a.listen(&mut on);
    a.beat(&mut on);
    assert_eq!((a.count(), on.group().members().count()), (2, 2));
    for _ in 0..12 {
        on.pass(5_000);
        a.listen(&mut on);
        a.beat(&mut on);
    }
    assert_eq!(a.count(), 4, "b was not heard of again");
}

#[test]
fn release_completes_the_named_heartbeat_and_no_newer_one() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    (0..3).for_each(|_| a.beat(&mut on));
    let held = a.ticket.unwrap();
    let release = |held| Command::ReleaseHeartbeat { group_id: Str::from("g"), member_id: Str::from("a"), held };
    on.told(release(held + 100));
    assert!(on.take(held).is_none());
    on.told(release(held));
    assert!(matches!(on.take(held), Some(Answer::ConsumerHeartbeat(told)) if told.member_epoch == 2));
}

#[test]
fn an_assignment_whose_response_was_lost_is_repeated() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    (0..3).for_each(|_| a.beat(&mut on));
    b.beat(&mut on);
    on.pass(0);

    on.take(a.ticket.take().unwrap()).expect("the revocation, which a never gets");
    a.beat(&mut on);
    assert_eq!(a.count(), 4, "as in Kafka, a member has an interval to confirm its assignment");
    on.pass(5_000);
    a.beat(&mut on);
    assert_eq!(a.count(), 2);

    b.beat(&mut on);
    a.beat(&mut on);
    on.pass(0);
    on.take(b.ticket.take().unwrap()).expect("the new partitions, which b never gets");
    on.pass(5_000);
    b.beat(&mut on);
    assert_eq!(b.count(), 2);

    b.beat(&mut on);
    b.beat(&mut on);
    assert!(b.ticket.is_some(), "b has confirmed them, so its heartbeat is held again");
}
