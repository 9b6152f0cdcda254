//! Where the group epoch starts, and the reasons for which it rises.

use groups::{Command, ConsumerEntry, ConsumerHeartbeat, EventKind, GroupRecord, RebalanceReason, Timeout};

use super::client::Client;
use super::coordinator::Coordinated;

/// The member and the kind of each new event.
fn events(on: &mut Coordinated) -> Vec<(String, EventKind)> {
    let events = on.soft.take_events().into_iter();
    events.map(|event| (event.member_id.unwrap_or_default().to_string(), event.kind)).collect()
}

fn raised(member: &str, epoch: i32, reason: RebalanceReason) -> (String, EventKind) {
    (member.to_owned(), EventKind::ConsumerRebalance { epoch, reason })
}

#[test]
fn new_group_has_epoch_1_until_a_member_subscribes() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &[]);
    a.beat(&mut on);
    assert_eq!((a.epoch, on.group().epoch()), (1, 1));
    a.topics.insert("t".into());
    a.says_all = true;
    a.beat(&mut on);
    assert_eq!((a.epoch, a.count()), (2, 1));
}

#[test]
fn group_that_was_stored_with_epoch_1_keeps_it() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut on);
    for record in &mut on.log {
        let GroupRecord::Consumer(record) = record else { continue };
        match &mut record.entry {
            ConsumerEntry::Group(Some(value)) => value.epoch = 1,
            ConsumerEntry::TargetEpoch(Some(value)) => value.assignment_epoch = 1,
            ConsumerEntry::Assignment(_, Some(value)) => value.member_epoch = 1,
            _ => {}
        }
    }
    on.fail_over();
    a.epoch = 1;
    a.beat(&mut on);
    assert_eq!((a.epoch, a.count(), on.group().epoch()), (1, 1, 1));
    Client::new("b", &["t"]).beat(&mut on);
    assert_eq!(on.group().epoch(), 2);
}

#[test]
fn each_new_epoch_is_reported_with_its_reason() {
    use RebalanceReason::{Joined, Left, SubscriptionChanged, TimedOut, TopicsChanged};
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    a.beat(&mut on);
    a.topics.insert("u".into());
    a.beat(&mut on);
    on.set_topic("u", 1);
    on.pass(0);
    b.beat(&mut on);
    b.leave(&mut on);
    let expected = [
        raised("a", 2, Joined),
        raised("a", 3, SubscriptionChanged),
        raised("", 4, TopicsChanged),
        raised("b", 5, Joined),
        raised("b", 6, Left),
    ];
    assert_eq!(events(&mut on), expected);
    on.pass(45_000);
    let removed = ("a".to_owned(), EventKind::MemberTimedOut(Timeout::Session));
    assert_eq!(events(&mut on), [raised("a", 7, TimedOut(Timeout::Session)), removed]);
}

#[test]
fn member_that_does_not_revoke_is_reported() {
    let mut on = Coordinated::with_topics(&[("t", 2)]);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut on);
    Client::new("b", &["t"]).beat(&mut on);
    on.told(Command::ConsumerHeartbeat(ConsumerHeartbeat { rebalance_timeout_ms: Some(1_000), ..a.heartbeat() }));
    on.pass(1_000);
    assert_eq!(events(&mut on).pop(), Some(("a".to_owned(), EventKind::MemberTimedOut(Timeout::Revocation))));
}

#[test]
fn rejected_join_reports_no_rebalance() {
    let mut on = Coordinated::new(groups::GroupOptions { max_member_bytes: 100_000, ..super::coordinator::at_once() });
    on.set_topic("large", 10_000);
    on.told(Command::ConsumerHeartbeat(Client::new("a", &["large"]).heartbeat()));
    assert_eq!(events(&mut on), []);
}
