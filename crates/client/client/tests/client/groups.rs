//! Members of a group: who reads what, what is committed, what happens when members come and go. `consumer_protocol.rs` has those
//! whose coordinator assigns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vltava_client::{
    AssignmentStrategy, CommitError, CommittedOffset, Consumer, ConsumerConfig, ErrorCode, Execution, NewPartitions,
    NewTopic, OffsetReset, RebalanceListener, TopicPartition,
};

use crate::consumer::{poll_records, value, write};
use crate::subject::{Subject, unique};

/// The shortest that brokers allow.
const SESSION: Duration = Duration::from_secs(6);
/// How long a group may take to come to rest.
pub(crate) const PATIENCE: Duration = Duration::from_secs(90);
/// How long a poll may take.
pub(crate) const POLL: Duration = Duration::from_millis(100);

pub(crate) fn config(subject: &Subject, group: &str) -> ConsumerConfig {
    ConsumerConfig::new(subject.servers.as_str())
        .in_group(group)
        .offset_reset(OffsetReset::Earliest)
        .session_timeout(SESSION)
        .heartbeat_interval(Duration::from_millis(200))
}

pub(crate) fn member(config: ConsumerConfig, topics: &[&str]) -> Consumer {
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    consumer.subscribe(topics.iter().copied()).expect("it has a group");
    consumer
}

/// Polls all members until it holds for what they have.
pub(crate) async fn settle(
    what: &str,
    members: &mut [&mut Consumer],
    holds: impl Fn(&[BTreeSet<TopicPartition>]) -> bool,
) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        for member in members.iter_mut() {
            member.poll(POLL).await.expect("polled");
        }
        let assigned: Vec<_> = members.iter().map(|member| member.assignment()).collect();
        if holds(&assigned) {
            return;
        }
        assert!(Instant::now() < deadline, "{what}: {assigned:?}");
    }
}

pub(crate) fn sizes(assigned: &[BTreeSet<TopicPartition>]) -> Vec<usize> {
    let mut all = BTreeSet::new();
    assigned.iter().flatten().for_each(|partition| assert!(all.insert(partition), "{partition} has two owners"));
    assigned.iter().map(BTreeSet::len).collect()
}

/// Remembers what it hears.
#[derive(Clone, Default)]
pub(crate) struct Ear(Arc<Mutex<Vec<(&'static str, usize)>>>);

impl Ear {
    /// What has moved.
    pub(crate) fn moved(&self) -> Vec<(&'static str, usize)> {
        self.0.lock().iter().copied().filter(|(_, count)| *count > 0).collect()
    }
}

impl RebalanceListener for Ear {
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        self.0.lock().push(("assigned", partitions.len()));
    }

    fn revoked(
        &mut self,
        partitions: &[TopicPartition],
        positions: &BTreeMap<TopicPartition, i64>,
    ) -> BTreeMap<TopicPartition, CommittedOffset> {
        self.0.lock().push(("revoked", partitions.len()));
        positions.iter().map(|(partition, offset)| (partition.clone(), CommittedOffset::new(*offset))).collect()
    }

    fn lost(&mut self, partitions: &[TopicPartition]) {
        self.0.lock().push(("lost", partitions.len()));
    }
}

#[tokio::test(start_paused = true)]
async fn members_share_the_partitions_with_every_strategy() {
    let subject = Subject::start().await;
    let topic = subject.topic(4).await;
    for strategy in [
        AssignmentStrategy::Range,
        AssignmentStrategy::RoundRobin,
        AssignmentStrategy::Sticky,
        AssignmentStrategy::CooperativeSticky,
    ] {
        let group = unique("group");
        let config = || config(&subject, &group).assignment_strategies(vec![strategy]);
        let mut one = member(config(), &[&topic]);
        settle("one has all", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
        let mut two = member(config(), &[&topic]);
        settle("both have half", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [2, 2]).await;
        let described = subject.admin().describe_groups([&group]).await;
        let described = described[&group].as_ref().expect("described");
        assert_eq!((described.assignor.as_str(), described.members.len()), (strategy.name(), 2));
        assert!(described.members.iter().all(|member| member.assignment.len() == 2));
        two.close().await.expect("left");
        settle("one has all again", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
        one.close().await.expect("left");
    }
}

#[tokio::test(start_paused = true)]
async fn cooperative_members_keep_what_they_keep() {
    let subject = Subject::start().await;
    let topic = subject.topic(4).await;
    let group = unique("group");
    let config = || config(&subject, &group).assignment_strategies(vec![AssignmentStrategy::CooperativeSticky]);
    let (ear, mut one) = (Ear::default(), member(config(), &[&topic]));
    one.on_rebalance(ear.clone());
    settle("one has all", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
    let before = one.assignment();
    let mut two = member(config(), &[&topic]);
    settle("both have half", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [2, 2]).await;
    assert!(one.assignment().is_subset(&before));
    let heard = ear.0.lock().clone();
    let moved: Vec<_> = heard.iter().filter(|(_, count)| *count > 0).collect();
    assert_eq!(moved, [&("assigned", 4), &("revoked", 2)]);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_dies_is_replaced_after_its_session() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    let group = unique("group");
    let mut one = member(config(&subject, &group), &[&topic]);
    let mut two = member(config(&subject, &group), &[&topic]);
    settle("both have one", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    // Dropped without a word.
    drop(two);
    settle("one has all", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_does_not_poll_leaves_and_comes_back() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    let group = unique("group");
    let lazy = config(&subject, &group).max_poll_interval(Duration::from_secs(2));
    let mut one = member(config(&subject, &group), &[&topic]);
    let (ear, mut two) = (Ear::default(), member(lazy, &[&topic]));
    two.on_rebalance(ear.clone());
    settle("both have one", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    settle("one has all", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
    let late = two.commit_sync().await;
    assert!(matches!(late, Ok(()) | Err(CommitError::Fenced(_))), "{late:?}");
    settle("both have one again", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    assert!(ear.0.lock().contains(&("lost", 1)), "{:?}", ear.0.lock());
}

#[tokio::test(start_paused = true)]
async fn position_in_a_deleted_topic_is_not_committed_for_its_successor() {
    let subject = Subject::start().await;
    let (topic, admin) = (subject.topic(1).await, subject.admin());
    write(&subject.servers, &topic, 0, ["old".to_owned()]).await;
    let mut consumer = member(config(&subject, &unique("group")), &[&topic]);
    poll_records(&mut consumer, 1).await;
    let old_id = admin.describe_topics([&topic]).await[&topic].as_ref().expect("described").id;
    admin.delete_topics([&topic]).await[&topic].as_ref().expect("deleted");
    let create = async || admin.create_topics([NewTopic::new(&topic, 1, 1)], Execution::Apply).await[&topic].is_ok();
    crate::subject::eventually("the topic is created again", create).await;
    subject.wait_for_leaders(&topic, |it| it.id != old_id).await;
    write(&subject.servers, &topic, 0, ["new".to_owned()]).await;
    let result = consumer.commit_sync().await;
    assert!(result.is_err(), "{result:?}");
    assert_eq!(value(&poll_records(&mut consumer, 1).await[0]), "new");
    consumer.commit_sync().await.expect("the new position is committed");
}

#[tokio::test(start_paused = true)]
async fn a_static_member_comes_back_to_its_partitions_without_a_rebalance() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    let group = unique("group");
    let named = |name: &str| {
        let config = config(&subject, &group).session_timeout(Duration::from_secs(25));
        member(config.group_instance_id(name.to_owned()), &[&topic])
    };
    let (ear, mut one, mut two) = (Ear::default(), named("one"), named("two"));
    settle("both have one", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    one.on_rebalance(ear.clone());
    let had = two.assignment();
    two.close().await.expect("closed");
    let mut two = named("two");
    settle("it has the same", &mut [&mut two], |assigned| assigned[0] == had).await;
    one.poll(POLL).await.expect("polled");
    assert_eq!(*ear.0.lock(), [], "the other one did not notice");
    let again = named("two");
    let mut again = again;
    settle("a second one with the name takes over", &mut [&mut again], |assigned| assigned[0] == had).await;
    let fenced = tokio::time::timeout(PATIENCE, async {
        loop {
            if let Err(error) = two.poll(POLL).await {
                return error;
            }
        }
    });
    let fenced = fenced.await.expect("the first one hears of it");
    assert!(fenced.is_fatal(), "{fenced}");
}

#[tokio::test(start_paused = true)]
async fn reading_goes_on_where_it_was_committed() {
    let subject = Subject::start().await;
    let topic = subject.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&subject.servers, &topic, 0, (0..100).map(|number| number.to_string())).await;
    let group = unique("group");
    let manual = || config(&subject, &group).auto_commit(false).max_poll_records(10usize);
    let mut one = member(manual(), &[&topic]);
    poll_records(&mut one, 30).await;
    one.commit_sync().await.expect("committed");
    let noted = CommittedOffset { metadata: "half".to_owned(), ..CommittedOffset::new(50) };
    one.commit_offsets([(partition.clone(), noted.clone())]).await.expect("committed");
    assert_eq!(one.committed(std::slice::from_ref(&partition)).await.expect("known")[&partition], noted);
    poll_records(&mut one, 10).await;
    one.close().await.expect("left");
    let mut two = member(manual(), &[&topic]);
    assert_eq!(value(&poll_records(&mut two, 10).await[0]), "50");
    let pending = two.commit_async().expect("taken");
    let later = two.commit_async().expect("taken");
    later.await.expect("committed");
    pending.await.expect("committed before");
    two.close().await.expect("left");
    // Without asking: what has been handed out is committed when the member leaves.
    let mut three = member(config(&subject, &group).max_poll_records(10usize), &[&topic]);
    assert_eq!(value(&poll_records(&mut three, 10).await[0]), "60");
    three.close().await.expect("left");
    let mut four = member(config(&subject, &group), &[&topic]);
    assert_eq!(value(&poll_records(&mut four, 1).await[0]), "70");
}

#[tokio::test(start_paused = true)]
async fn offsets_are_committed_by_themselves_while_polling() {
    let subject = Subject::start().await;
    let topic = subject.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&subject.servers, &topic, 0, (0..10).map(|number| number.to_string())).await;
    let group = unique("group");
    let mut one = member(config(&subject, &group).auto_commit_interval(Duration::from_millis(50)), &[&topic]);
    poll_records(&mut one, 10).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        one.poll(POLL).await.expect("polled");
        let committed = one.committed(std::slice::from_ref(&partition)).await.expect("known");
        if committed.get(&partition).is_some_and(|committed| committed.offset == 10) {
            break;
        }
        assert!(Instant::now() < deadline, "{committed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_the_program_still_works_on_is_not_committed() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    let [partition, other] = [0, 1].map(|number| TopicPartition::new(topic.as_str(), number));
    write(&subject.servers, &topic, 0, (0..10).map(|number| number.to_string())).await;
    let mut one = member(config(&subject, &unique("group")).auto_commit_interval(Duration::ZERO), &[&topic]);
    poll_records(&mut one, 10).await;
    assert_eq!(one.position(&partition).await, Ok(10));
    // Commits are carried out one after the other: this is the last one.
    one.commit_offsets([(other, CommittedOffset::new(0))]).await.expect("committed");
    let committed = one.committed(std::slice::from_ref(&partition)).await.expect("known");
    assert_ne!(committed.get(&partition).map(|committed| committed.offset), Some(10));
}

#[tokio::test(start_paused = true)]
async fn automatic_commits_do_not_pile_up_behind_a_slow_one() {
    testkit::simulate();
    let silent = testkit::Listener::bind().await;
    let servers = silent.address().to_string();
    let config = ConsumerConfig::new(servers.as_str()).in_group("group");
    let mut consumer = Consumer::new(config.auto_commit_interval(Duration::from_millis(1))).expect("valid");
    let partition = TopicPartition::new("topic", 0);
    consumer.assign([partition.clone()]).expect("not subscribed");
    consumer.seek(&partition, 5).expect("assigned");
    assert!(consumer.poll(Duration::from_secs(5)).await.expect("polled").is_empty());
    consumer.commit_async().expect("the queue of commits has room");
}

#[tokio::test(start_paused = true)]
async fn a_commit_for_a_topic_that_is_gone_is_refused_soon_and_the_others_are_made() {
    let subject = Subject::start().await;
    let (topic, gone) = (subject.topic(1).await, unique("gone"));
    let mut consumer = Consumer::new(config(&subject, &unique("group"))).expect("a valid configuration");
    let [there, gone] = [topic, gone].map(|topic| TopicPartition::new(topic, 0));
    let offsets = [there.clone(), gone].map(|partition| (partition, CommittedOffset::new(0)));
    // `default.api.timeout.ms` is longer.
    let committed = tokio::time::timeout(PATIENCE, consumer.commit_offsets(offsets)).await.expect("answered");
    assert_eq!(committed, Err(CommitError::Refused(ErrorCode::UnknownTopicOrPartition)));
    assert!(consumer.committed(std::slice::from_ref(&there)).await.expect("known").contains_key(&there));
}

#[tokio::test(start_paused = true)]
async fn what_a_listener_commits_is_where_the_next_owner_begins() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    for partition in 0..2 {
        write(&subject.servers, &topic, partition, (0..20).map(|number| number.to_string())).await;
    }
    let group = unique("group");
    let manual = || config(&subject, &group).auto_commit(false).max_poll_records(10usize);
    let (ear, mut one) = (Ear::default(), member(manual(), &[&topic]));
    one.on_rebalance(ear.clone());
    poll_records(&mut one, 40).await;
    let mut two = member(manual(), &[&topic]);
    settle("both have one", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    assert!(two.poll(Duration::from_millis(200)).await.expect("polled").is_empty(), "all had been read");
    assert!(ear.0.lock().contains(&("revoked", 2)));
}

#[tokio::test(start_paused = true)]
async fn a_pattern_finds_topics_that_come_later_and_topics_that_grow() {
    let subject = Subject::start().await;
    let admin = subject.admin();
    let prefix = unique("pattern");
    let create = async |name: String| {
        let created = admin.create_topics([NewTopic::new(&name, 1, 1)], Execution::Apply).await;
        created[&name].as_ref().expect("created");
    };
    create(format!("{prefix}-a")).await;
    let mut config = config(&subject, &unique("group"));
    config.client = config.client.metadata_max_age(Duration::from_millis(300));
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    consumer.subscribe_pattern("a)|(b").expect_err("no pattern by itself");
    consumer.subscribe_pattern(&format!("{prefix}-.*")).expect("a pattern");
    settle("the first topic", &mut [&mut consumer], |assigned| sizes(assigned) == [1]).await;
    create(format!("{prefix}-b")).await;
    create(format!("other-{prefix}-c")).await;
    settle("the second topic", &mut [&mut consumer], |assigned| sizes(assigned) == [2]).await;
    let grow = BTreeMap::from([(format!("{prefix}-b"), NewPartitions { total: 3, assignments: None })]);
    assert!(admin.create_partitions(grow, Execution::Apply).await.values().all(Result::is_ok));
    settle("its new partitions", &mut [&mut consumer], |assigned| sizes(assigned) == [4]).await;
    assert_eq!(consumer.subscription().len(), 2);
    consumer.close().await.expect("left");
}

#[tokio::test(start_paused = true)]
async fn a_subscription_may_change() {
    let subject = Subject::start().await;
    let (first, second) = (subject.topic(1).await, subject.topic(2).await);
    let mut consumer = member(config(&subject, &unique("group")), &[&first]);
    settle("the first topic", &mut [&mut consumer], |assigned| sizes(assigned) == [1]).await;
    consumer.subscribe([first.as_str(), second.as_str()]).expect("it has a group");
    settle("both topics", &mut [&mut consumer], |assigned| sizes(assigned) == [3]).await;
    consumer.subscribe([second.as_str()]).expect("it has a group");
    settle("the second topic", &mut [&mut consumer], |assigned| sizes(assigned) == [2]).await;
    consumer.unsubscribe().await.expect("left");
    assert!(consumer.assignment().is_empty());
    consumer.assign([TopicPartition::new(first.as_str(), 0)]).expect("no subscription any more");
}

#[tokio::test(start_paused = true)]
async fn who_has_lost_its_place_does_not_rewind_an_empty_group() {
    let subject = Subject::start().await;
    let (topic, group) = (subject.topic(1).await, unique("group"));
    let mut lazy = member(config(&subject, &group).max_poll_interval(Duration::from_secs(2)), &[&topic]);
    settle("it has all", &mut [&mut lazy], |assigned| sizes(assigned) == [1]).await;
    let mut heir = member(config(&subject, &group), &[&topic]);
    settle("another has all", &mut [&mut heir], |assigned| sizes(assigned) == [1]).await;
    heir.close().await.expect("left");
    let late = lazy.commit_offsets([(TopicPartition::new(topic.as_str(), 0), CommittedOffset::new(0))]).await;
    assert!(matches!(late, Err(CommitError::Fenced(_))), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn commits_that_wait_are_made_before_a_member_leaves() {
    let subject = Subject::start().await;
    let topic = subject.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    let mut one = member(config(&subject, &unique("group")).auto_commit(false), &[&topic]);
    settle("it has all", &mut [&mut one], |assigned| sizes(assigned) == [1]).await;
    for offset in 1..=50 {
        one.seek(&partition, offset).expect("its own");
        drop(one.commit_async().expect("queued"));
    }
    one.unsubscribe().await.expect("left");
    assert_eq!(one.committed(std::slice::from_ref(&partition)).await.expect("known")[&partition].offset, 50);
}

#[tokio::test(start_paused = true)]
async fn the_leader_notices_that_a_topic_of_another_member_grows() {
    let subject = Subject::start().await;
    let (own, other) = (subject.topic(1).await, subject.topic(1).await);
    let mut config = config(&subject, &unique("group"));
    config.client = config.client.metadata_max_age(Duration::from_millis(300));
    let mut leader = member(config.clone(), &[&own]);
    settle("it leads", &mut [&mut leader], |assigned| sizes(assigned) == [1]).await;
    let mut follower = member(config, &[&other]);
    settle("each has its own", &mut [&mut leader, &mut follower], |assigned| sizes(assigned) == [1, 1]).await;
    // Nobody polls for so long that the leader forgets the topic.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let grow = BTreeMap::from([(other, NewPartitions { total: 3, assignments: None })]);
    assert!(subject.admin().create_partitions(grow, Execution::Apply).await.values().all(Result::is_ok));
    settle("the new partitions", &mut [&mut leader, &mut follower], |assigned| sizes(assigned) == [1, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_does_not_wait_behind_a_delayed_fetch() {
    let subject = Subject::start().await;
    let topic = subject.topic(1).await;
    write(&subject.servers, &topic, 0, ["a".to_owned()]).await;
    let mut config = config(&subject, &unique("group")).auto_commit(false).fetch_max_wait(PATIENCE * 4);
    config.client.request_timeout = PATIENCE * 5;
    let mut consumer = member(config, &[&topic]);
    poll_records(&mut consumer, 1).await;
    assert!(consumer.poll(POLL).await.expect("polled").is_empty(), "the next fetch is delayed by the broker");
    let committed = tokio::time::timeout(PATIENCE / 2, consumer.commit_sync()).await;
    assert_eq!(committed, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn offsets_that_exceed_one_batch_are_committed_and_deleted() {
    let subject = Subject::start().await;
    // Each offset record contains the group id, so 60 of them exceed 1 MiB.
    let (topic, group, admin) = (subject.topic(60).await, unique(&"g".repeat(20_000)), subject.admin());
    let keys: Vec<TopicPartition> = (0..60).map(|number| TopicPartition::new(topic.as_str(), number)).collect();
    let offsets = |offset| keys.iter().map(move |key| (key.clone(), CommittedOffset::new(offset)));
    let altered = admin.alter_group_offsets(&group, offsets(1)).await.expect("committed");
    assert_eq!(altered.values().flatten().count(), 60);
    let mut consumer = Consumer::new(config(&subject, &group)).expect("a valid configuration");
    consumer.commit_offsets(offsets(2)).await.expect("committed");
    let listed = admin.list_group_offsets(&group, None).await.expect("listed");
    assert_eq!(listed.values().flatten().flatten().filter(|it| it.offset == 2).count(), 60);
    let deleted = admin.delete_group_offsets(&group, keys.clone()).await.expect("deleted");
    assert_eq!(deleted.values().flatten().count(), 60);
}
