//! Groups that change their protocol while they have members, one member at a time.

use bytes::Bytes;
use groups::{
    Answer, Command, ConsumerOptions, GroupOptions, Heartbeat, JoinAnswer, JoinGroup, LeaveGroup, LeavingMember,
    MigrationPolicy, SyncGroup,
};
use types::{ErrorCode, Str};

use super::client::{Client, settle};
use super::coordinator::{Coordinated, at_once};

/// A consumer of the classic protocol.
struct Classic {
    id: Str,
    instance_id: Option<Str>,
    generation: i32,
    owned: Vec<i32>,
}

impl Classic {
    fn new(id: &str) -> Classic {
        Classic { id: Str::from(id), instance_id: None, generation: -1, owned: Vec::new() }
    }

    /// Its subscription: version 1, topic "t" and its owned partitions.
    fn metadata(&self) -> Bytes {
        let mut bytes = b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff\0\0\0\x01\0\x01t".to_vec();
        bytes.extend((self.owned.len() as i32).to_be_bytes());
        self.owned.iter().for_each(|number| bytes.extend(number.to_be_bytes()));
        bytes.into()
    }

    fn join(&self) -> JoinGroup {
        JoinGroup {
            group_id: Str::from("g"),
            member_id: if self.instance_id.is_some() && self.generation < 0 { Str::EMPTY } else { self.id.clone() },
            instance_id: self.instance_id.clone(),
            protocol_type: Str::from("consumer"),
            protocols: vec![(Str::from("cooperative-sticky"), self.metadata())],
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 30_000,
            client_id: Str::from("classic"),
            client_host: Str::from("/127.0.0.1"),
            new_member_id: self.id.clone(),
            requires_known_member_id: true,
            supports_skipping_assignment: true,
        }
    }

    fn take_join(&mut self, answer: &JoinAnswer) {
        assert_eq!(answer.error, ErrorCode::None);
        self.generation = answer.generation;
    }

    fn rejoin(&mut self, on: &mut Coordinated) {
        let Answer::Join(answer) = on.told(Command::Join(self.join())) else { panic!("not a join") };
        self.take_join(&answer);
        self.sync(on, Vec::new());
    }

    fn sync(&mut self, on: &mut Coordinated, assignments: Vec<(Str, Bytes)>) {
        let command = SyncGroup {
            group_id: Str::from("g"),
            generation: self.generation,
            member_id: self.id.clone(),
            instance_id: None,
            protocol_type: Some(Str::from("consumer")),
            protocol_name: Some(Str::from("cooperative-sticky")),
            assignments,
        };
        let Answer::Sync(answer) = on.told(Command::Sync(command)) else { panic!("not a sync") };
        assert_eq!(answer.error, ErrorCode::None);
        self.owned = numbers(&answer.assignment);
    }

    fn beat(&self, on: &mut Coordinated) -> ErrorCode {
        let command = Heartbeat {
            group_id: Str::from("g"),
            generation: self.generation,
            member_id: self.id.clone(),
            instance_id: None,
            is_own_client: false,
        };
        let Answer::Heartbeat(code) = on.told(Command::Heartbeat(command)) else { panic!("not a heartbeat") };
        code
    }

    /// Rejoins for as long as the coordinator requests it.
    fn follow(&mut self, on: &mut Coordinated) {
        for _ in 0..5 {
            match self.beat(on) {
                ErrorCode::None => return,
                ErrorCode::RebalanceInProgress => self.rejoin(on),
                other => panic!("{} was told {other}", self.id),
            }
        }
    }

    fn leave(&self, on: &mut Coordinated) {
        let members = vec![LeavingMember { member_id: self.id.clone(), instance_id: None }];
        let command = Command::Leave(LeaveGroup { group_id: Str::from("g"), members });
        let Answer::Leave(answer) = on.told(command) else { panic!("not a leave") };
        assert_eq!(answer.members[0].error, ErrorCode::None);
    }
}

/// The numbers of topic "t" in an assignment.
fn numbers(assignment: &Bytes) -> Vec<i32> {
    let front = 2 + 4;
    if assignment.len() < front + 3 + 4 || assignment[5] == 0 {
        return Vec::new();
    }
    let list = &assignment[front + 3..];
    let number = |at: usize| i32::from_be_bytes([list[at], list[at + 1], list[at + 2], list[at + 3]]);
    (0..number(0) as usize).map(|place| number(4 + place * 4)).collect()
}

fn assignment(numbers: &[i32]) -> Bytes {
    let mut bytes = b"\0\x01\0\0\0\x01\0\x01t".to_vec();
    bytes.extend((numbers.len() as i32).to_be_bytes());
    numbers.iter().for_each(|number| bytes.extend(number.to_be_bytes()));
    bytes.extend((-1i32).to_be_bytes());
    bytes.into()
}

/// A classic group of two in a stable generation, two partitions each.
fn classic_pair(on: &mut Coordinated) -> (Classic, Classic) {
    let (mut a, mut b) = (Classic::new("a"), Classic::new("b"));
    for member in [&a, &b] {
        let first = JoinGroup { member_id: Str::EMPTY, ..member.join() };
        let Answer::Join(told) = on.told(Command::Join(first)) else { panic!("not a join") };
        assert_eq!(told.error, ErrorCode::MemberIdRequired);
    }
    let (first, second) = (on.ask(Command::Join(a.join())), on.ask(Command::Join(b.join())));
    on.pass(10);
    for (member, ticket) in [(&mut a, first), (&mut b, second)] {
        let Answer::Join(told) = on.answer(ticket) else { panic!("not a join") };
        member.take_join(&told);
    }
    let plan = vec![(Str::from("a"), assignment(&[0, 1])), (Str::from("b"), assignment(&[2, 3]))];
    a.sync(on, plan);
    b.sync(on, Vec::new());
    assert_eq!((&a.owned, &b.owned), (&vec![0, 1], &vec![2, 3]));
    (a, b)
}

fn owned(client: &Client, on: &Coordinated) -> Vec<i32> {
    client.owned.get(&on.id("t")).into_iter().flatten().copied().collect()
}

#[test]
fn a_rolling_upgrade_keeps_every_partition_with_one_member_at_each_step() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = classic_pair(&mut on);
    let generation = a.generation;
    let mut c = Client::new("c", &["t"]);
    c.beat(&mut on);
    assert_eq!(on.group().members().count(), 3);
    assert!(on.group().epoch() > generation, "the generation goes on as the epoch");
    assert_eq!(c.count(), 0);
    for _ in 0..4 {
        a.follow(&mut on);
        b.follow(&mut on);
        settle_short(&mut on, &mut c);
    }
    let mut all: Vec<i32> = [a.owned.clone(), b.owned.clone(), owned(&c, &on)].concat();
    all.sort();
    assert_eq!(all, [0, 1, 2, 3]);
    a.leave(&mut on);
    let mut d = Client::new("d", &["t"]);
    for _ in 0..4 {
        b.follow(&mut on);
        settle_short(&mut on, &mut c);
        settle_short(&mut on, &mut d);
    }
    b.leave(&mut on);
    settle(&mut on, &mut [&mut c, &mut d]);
    assert_eq!((c.count(), d.count()), (2, 2));
    assert!(on.group().members().all(|(_, member)| member.classic.is_none()));
}

fn settle_short(on: &mut Coordinated, client: &mut Client) {
    for _ in 0..3 {
        client.beat(on);
        on.pass(10);
        client.listen(on);
    }
}

#[test]
fn when_the_last_consumer_member_leaves_the_group_is_classic_again() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = classic_pair(&mut on);
    let mut c = Client::new("c", &["t"]);
    for _ in 0..4 {
        settle_short(&mut on, &mut c);
        a.follow(&mut on);
        b.follow(&mut on);
    }
    let epoch = on.group().epoch();
    c.leave(&mut on);
    assert!(on.coordinator.consumer_group("g").is_none());
    let stored = on.coordinator.group("g").expect("a classic group");
    assert_eq!((stored.generation, stored.members.len()), (epoch, 2));
    assert_eq!(a.beat(&mut on), ErrorCode::RebalanceInProgress, "its epoch was the last one");
    let (first, second) = (on.ask(Command::Join(a.join())), on.ask(Command::Join(b.join())));
    on.pass(10);
    let Answer::Join(told) = on.answer(first) else { panic!("not a join") };
    assert_eq!((told.error, told.generation), (ErrorCode::None, epoch + 1));
    assert!(matches!(on.answer(second), Answer::Join(told) if told.error.is_none()));
}

#[test]
fn upgrade_does_not_lose_the_user_data_of_a_custom_assignor() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, _) = classic_pair(&mut on);
    let said = Classic { owned: vec![0], ..Classic::new("a") };
    let protocols = vec![(Str::from("cooperative-sticky"), said.metadata())];
    let ticket = on.ask(Command::Join(JoinGroup { protocols, ..a.join() }));
    let other = on.ask(Command::Join(Classic::new("b").join()));
    on.pass(10);
    let Answer::Join(told) = on.answer(ticket) else { panic!("not a join") };
    a.take_join(&told);
    assert!(matches!(on.answer(other), Answer::Join(told) if told.error.is_none()));
    let mut given = assignment(&[0, 1]).to_vec();
    given.splice(given.len() - 4.., b"\0\0\0\x01x".iter().copied());
    a.sync(&mut on, vec![(Str::from("a"), given.into())]);
    let c = Client::new("c", &["t"]);
    let told = c.clone().ask(&mut on, c.heartbeat());
    assert_eq!(told.error, ErrorCode::GroupIdNotFound);
    assert!(told.message.expect("a reason").contains("custom assignor"));
    assert_eq!(a.beat(&mut on), ErrorCode::None, "the classic group goes on");
}

#[test]
fn migration_policy_limits_upgrades_and_downgrades() {
    let with = |migration| {
        let consumer = ConsumerOptions { migration, ..at_once().consumer };
        let mut on = Coordinated::new(GroupOptions { consumer, ..at_once() });
        on.set_topic("t", 4);
        on
    };
    let mut on = with(MigrationPolicy::Downgrade);
    classic_pair(&mut on);
    let mut c = Client::new("c", &["t"]);
    let told = c.ask(&mut on, c.clone().heartbeat());
    assert_eq!(told.error, ErrorCode::GroupIdNotFound);
    assert!(on.coordinator.group("g").is_some());

    let mut on = with(MigrationPolicy::Upgrade);
    classic_pair(&mut on);
    let mut c = Client::new("c", &["t"]);
    c.beat(&mut on);
    c.leave(&mut on);
    assert_eq!(on.group().members().count(), 2, "it stays a group of the consumer protocol");
}

#[test]
fn empty_group_of_either_protocol_is_replaced_by_the_other() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (a, b) = classic_pair(&mut on);
    a.leave(&mut on);
    b.leave(&mut on);
    on.pass(10);
    assert_eq!(on.soft.waiting(), 0);
    let mut c = Client::new("c", &["t"]);
    settle(&mut on, &mut [&mut c]);
    assert_eq!(c.count(), 4);
    c.leave(&mut on);
    classic_pair(&mut on);
    assert!(on.coordinator.consumer_group("g").is_none());
}

#[test]
fn a_classic_member_rejoins_when_there_is_a_new_target_and_not_before() {
    let consumer = ConsumerOptions { assignment_interval_ms: 1_000, ..at_once().consumer };
    let mut on = Coordinated::new(GroupOptions { consumer, ..at_once() });
    on.set_topic("t", 4);
    let mut a = Client::new("a", &["t"]);
    a.beat(&mut on);
    let mut b = Classic::new("b");
    b.rejoin(&mut on);
    assert_eq!((b.beat(&mut on), b.owned.len()), (ErrorCode::None, 0), "the next target is not due");
    on.pass(1_000);
    assert_eq!(b.beat(&mut on), ErrorCode::RebalanceInProgress);
}

#[test]
fn a_classic_member_that_does_not_rejoin_in_time_is_dropped() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (a, mut b) = classic_pair(&mut on);
    let mut c = Client::new("c", &["t"]);
    c.beat(&mut on);
    for _ in 0..31 {
        // The member keeps sending heartbeats, but ignores the responses.
        let known = on.group().members().any(|(id, _)| id.as_str() == "a");
        assert_eq!(a.beat(&mut on), if known { ErrorCode::RebalanceInProgress } else { ErrorCode::UnknownMemberId });
        b.follow(&mut on);
        settle_short(&mut on, &mut c);
        on.pass(1_000);
    }
    assert_eq!(on.group().members().count(), 2);
}

#[test]
fn rebalancing_group_is_upgraded_and_waiting_members_rejoin() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (a, _) = classic_pair(&mut on);
    // The member's metadata changes, so the group rebalances, and the join waits for the other member.
    let said = Classic { owned: vec![0], ..Classic::new("a") };
    let protocols = vec![(Str::from("cooperative-sticky"), said.metadata())];
    let waiting = on.ask(Command::Join(JoinGroup { protocols, ..a.join() }));
    assert!(on.take(waiting).is_none());
    let mut c = Client::new("c", &["t"]);
    c.beat(&mut on);
    assert!(matches!(on.answer(waiting), Answer::Join(told) if told.error == ErrorCode::RebalanceInProgress));
    assert_eq!(on.group().members().count(), 3);
    assert_eq!(on.coordinator.group("g"), None);
}

#[test]
fn group_is_upgraded_while_a_member_joins_without_its_last_protocol() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let mut a = Classic::new("a");
    let range = (Str::from("range"), a.metadata());
    let protocols = vec![(Str::from("cooperative-sticky"), a.metadata()), range.clone()];
    let first = JoinGroup { member_id: Str::EMPTY, protocols, requires_known_member_id: false, ..a.join() };
    let joining = on.ask(Command::Join(first));
    on.pass(10);
    let Answer::Join(told) = on.answer(joining) else { panic!("not a join") };
    a.take_join(&told);
    a.sync(&mut on, vec![(Str::from("a"), assignment(&[0, 1, 2, 3]))]);
    let b = JoinGroup {
        member_id: Str::EMPTY,
        protocols: vec![range],
        requires_known_member_id: false,
        ..Classic::new("b").join()
    };
    let waiting = on.ask(Command::Join(b));
    assert!(on.take(waiting).is_none(), "it waits for the other");
    let mut c = Client::new("c", &["t"]);
    c.beat(&mut on);
    assert_eq!(on.group().members().count(), 3);
}

#[test]
fn classic_member_that_replaces_a_static_consumer_downgrades_the_group() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let mut a = Client::static_one("a", "one", &["t"]);
    settle(&mut on, &mut [&mut a]);
    let mut classic = Classic::new("b");
    classic.instance_id = Some(Str::from("one"));
    let Answer::Join(told) = on.told(Command::Join(classic.join())) else { panic!("not a join") };
    assert_eq!((told.error, told.member_id.as_str()), (ErrorCode::None, "b"));
    let stored = on.coordinator.group("g").expect("a classic group");
    assert_eq!(stored.members[0].member_id.as_str(), "b");
    assert_eq!(numbers(&stored.members[0].assignment), [0, 1, 2, 3]);
}

#[test]
fn member_that_downgrades_the_group_leads_only_if_it_can_skip_the_assignment() {
    for (can_skip, leader, member_count) in [(false, "", 0), (true, "b", 1)] {
        let mut on = Coordinated::with_topics(&[("t", 4)]);
        let mut a = Client::static_one("a", "one", &["t"]);
        settle(&mut on, &mut [&mut a]);
        let classic = Classic { instance_id: Some(Str::from("one")), ..Classic::new("b") };
        let join = JoinGroup { supports_skipping_assignment: can_skip, ..classic.join() };

        let Answer::Join(response) = on.told(Command::Join(join)) else { panic!("not a join") };
        assert_eq!(response.error, ErrorCode::None);
        assert_eq!(response.leader.as_str(), leader);
        assert_eq!(response.members.len(), member_count);
        assert_eq!(response.skip_assignment, can_skip);
    }
}

#[test]
fn group_that_is_downgraded_before_it_is_stable_rebalances() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    classic_pair(&mut on);
    Client::static_one("c", "one", &["t"]).beat(&mut on);
    let mut d = Classic { instance_id: Some(Str::from("one")), ..Classic::new("d") };
    let Answer::Join(told) = on.told(Command::Join(d.join())) else { panic!("not a join") };
    d.take_join(&told);
    assert_eq!(d.beat(&mut on), ErrorCode::RebalanceInProgress, "its target is still another's");
}

#[test]
fn an_upgrade_by_a_static_member_finishes_the_rebalance() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (_, b) = classic_pair(&mut on);
    let s = Classic { instance_id: Some(Str::from("one")), ..Classic::new("s") };
    on.ask(Command::Join(s.join()));
    b.leave(&mut on);
    let mut c = Client::static_one("c", "one", &["t"]);
    c.beat(&mut on);
    assert_eq!(owned(&c, &on), [2, 3]);
}

#[test]
fn an_administrator_removes_a_member_of_the_consumer_protocol() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    Client::static_one("a", "one", &["t"]).beat(&mut on);
    let members = vec![LeavingMember { member_id: Str::EMPTY, instance_id: Some(Str::from("one")) }];
    let command = Command::Leave(LeaveGroup { group_id: Str::from("g"), members });
    let Answer::Leave(told) = on.told(command) else { panic!("not a leave") };
    assert_eq!((told.members[0].error, told.members[0].member_id.as_str()), (ErrorCode::None, ""));
    assert_eq!(on.group().members().count(), 0);
}
