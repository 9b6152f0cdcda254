//! Static members leave temporarily, and return to their assignment with a new member id.

use groups::{ConsumerHeartbeat, ConsumerOptions, GroupOptions};
use types::{ErrorCode, Str};

use super::client::{Client, settle};
use super::coordinator::{Coordinated, at_once};

fn pair(on: &mut Coordinated) -> (Client, Client) {
    let (mut a, mut b) = (Client::static_one("a", "one", &["t"]), Client::static_one("b", "two", &["t"]));
    settle(on, &mut [&mut a, &mut b]);
    (a, b)
}

#[test]
fn static_member_that_returns_in_time_keeps_its_assignment_without_a_rebalance() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, _) = pair(&mut on);
    let before = a.owned.clone();
    let epoch = on.group().epoch();
    let told = a.ask(&mut on, ConsumerHeartbeat { member_epoch: -2, ..a.clone().heartbeat() });
    assert_eq!((told.error, told.member_epoch), (ErrorCode::None, -2));
    let mut again = Client::static_one("c", "one", &["t"]);
    again.beat(&mut on);
    assert_eq!(again.owned, before);
    assert_eq!(on.group().epoch(), epoch, "no rebalance");
    assert_eq!(on.group().members().count(), 2);
}

#[test]
fn absent_static_member_is_dropped_after_its_session() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = pair(&mut on);
    a.ask(&mut on, ConsumerHeartbeat { member_epoch: -2, ..a.clone().heartbeat() });
    settle(&mut on, &mut [&mut b]);
    assert_eq!(b.count(), 4);
}

#[test]
fn static_member_that_leaves_during_a_revocation_gets_its_full_session() {
    for moves in [false, true] {
        let consumer = ConsumerOptions { session_timeout_ms: 200_000, ..at_once().consumer };
        let mut on = Coordinated::new(GroupOptions { consumer, ..at_once() });
        on.set_topic("t", 4);
        let (mut a, mut b) = (Client::static_one("a", "one", &["t"]), Client::static_one("b", "two", &["t"]));
        a.beat(&mut on);
        b.beat(&mut on);
        a.beat(&mut on);
        assert_eq!(a.count(), 2, "the others it must give up");
        a.ask(&mut on, ConsumerHeartbeat { member_epoch: -2, ..a.clone().heartbeat() });
        if moves {
            on.fail_over();
        }
        // Longer than its rebalance timeout, and shorter than its session.
        on.pass(100_000);
        assert_eq!(on.group().members().count(), 2);
    }
}

#[test]
fn an_instance_that_is_in_use_is_not_released_and_the_wrong_member_is_fenced() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (a, _) = pair(&mut on);
    let mut other = Client::static_one("c", "one", &["t"]);
    let told = other.ask(&mut on, other.clone().heartbeat());
    assert_eq!(told.error, ErrorCode::UnreleasedInstanceId);
    let told = other.ask(&mut on, ConsumerHeartbeat { member_epoch: a.epoch, ..other.clone().heartbeat() });
    assert_eq!(told.error, ErrorCode::FencedInstanceId);
    let told = other.ask(&mut on, ConsumerHeartbeat { member_epoch: -2, ..other.clone().heartbeat() });
    assert_eq!(told.error, ErrorCode::FencedInstanceId);
    let unknown = Some(Str::from("three"));
    let unknown = ConsumerHeartbeat { member_epoch: 1, instance_id: unknown, ..other.clone().heartbeat() };
    assert_eq!(other.ask(&mut on, unknown).error, ErrorCode::UnknownMemberId);
}

#[test]
fn static_member_that_leaves_permanently_is_removed_at_once() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = pair(&mut on);
    a.leave(&mut on);
    assert_eq!(on.group().members().count(), 1);
    settle(&mut on, &mut [&mut b]);
    assert_eq!(b.count(), 4);
}
