//! Classic consumer groups: assignment, offset commits and rebalances. `consumer_protocol.rs` tests KIP-848.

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
use crate::fixture::{Fixture, unique};

/// The minimum session timeout that brokers allow by default.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a test waits for a group to become stable.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// The timeout of one poll.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_millis(100);

pub(crate) fn config(fixture: &Fixture, group: &str) -> ConsumerConfig {
    ConsumerConfig::new(fixture.servers.as_str())
        .in_group(group)
        .offset_reset(OffsetReset::Earliest)
        .session_timeout(SESSION_TIMEOUT)
        .heartbeat_interval(Duration::from_millis(200))
}

pub(crate) fn member(config: ConsumerConfig, topics: &[&str]) -> Consumer {
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    consumer.subscribe(topics.iter().copied()).expect("the consumer has a group");
    consumer
}

/// Polls all members until their assignments satisfy the condition.
pub(crate) async fn poll_until(
    what: &str,
    members: &mut [&mut Consumer],
    condition: impl Fn(&[BTreeSet<TopicPartition>]) -> bool,
) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        for member in members.iter_mut() {
            member.poll(POLL_TIMEOUT).await.expect("polled");
        }
        let assigned: Vec<_> = members.iter().map(|member| member.assignment()).collect();
        if condition(&assigned) {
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

/// A rebalance listener that records each callback with its number of partitions.
#[derive(Clone, Default)]
pub(crate) struct RecordingListener(Arc<Mutex<Vec<(&'static str, usize)>>>);

impl RecordingListener {
    /// The recorded callbacks that had at least one partition.
    pub(crate) fn non_empty_events(&self) -> Vec<(&'static str, usize)> {
        self.0.lock().iter().copied().filter(|(_, count)| *count > 0).collect()
    }
}

impl RebalanceListener for RecordingListener {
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
    let fixture = Fixture::start().await;
    let topic = fixture.topic(4).await;
    for strategy in [
        AssignmentStrategy::Range,
        AssignmentStrategy::RoundRobin,
        AssignmentStrategy::Sticky,
        AssignmentStrategy::CooperativeSticky,
    ] {
        let group = unique("group");
        let config = || config(&fixture, &group).assignment_strategies(vec![strategy]);
        let mut one = member(config(), &[&topic]);
        poll_until("the first member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
        let mut two = member(config(), &[&topic]);
        poll_until("each member has two partitions", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [2, 2])
            .await;
        let described = fixture.admin().describe_groups([&group]).await;
        let described = described[&group].as_ref().expect("described");
        assert_eq!((described.assignor.as_str(), described.members.len()), (strategy.name(), 2));
        assert!(described.members.iter().all(|member| member.assignment.len() == 2));
        two.close().await.expect("left");
        poll_until("the first member has all partitions again", &mut [&mut one], |assigned| sizes(assigned) == [4])
            .await;
        one.close().await.expect("left");
    }
}

#[tokio::test(start_paused = true)]
async fn cooperative_rebalance_revokes_only_moved_partitions() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(4).await;
    let group = unique("group");
    let config = || config(&fixture, &group).assignment_strategies(vec![AssignmentStrategy::CooperativeSticky]);
    let listener = RecordingListener::default();
    let mut one = member(config(), &[&topic]);
    one.on_rebalance(listener.clone());
    poll_until("the first member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
    let before = one.assignment();
    let mut two = member(config(), &[&topic]);
    poll_until("each member has two partitions", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [2, 2]).await;
    assert!(one.assignment().is_subset(&before));

    let events = listener.0.lock().clone();
    let moved: Vec<_> = events.iter().filter(|(_, count)| *count > 0).collect();
    assert_eq!(moved, [&("assigned", 4), &("revoked", 2)]);
}

#[tokio::test(start_paused = true)]
async fn dead_member_is_removed_after_its_session_timeout() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let group = unique("group");
    let mut one = member(config(&fixture, &group), &[&topic]);
    let mut two = member(config(&fixture, &group), &[&topic]);
    poll_until("each member has one partition", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    // A dropped consumer sends no LeaveGroup request.
    drop(two);
    poll_until("the first member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
}

#[tokio::test(start_paused = true)]
async fn member_that_does_not_poll_leaves_and_rejoins() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let group = unique("group");
    let slow = config(&fixture, &group).max_poll_interval(Duration::from_secs(2));
    let mut one = member(config(&fixture, &group), &[&topic]);
    let listener = RecordingListener::default();
    let mut two = member(slow, &[&topic]);
    two.on_rebalance(listener.clone());
    poll_until("each member has one partition", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    poll_until("the first member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
    let late = two.commit_sync().await;
    assert!(matches!(late, Ok(()) | Err(CommitError::Fenced(_))), "{late:?}");
    poll_until("each member has one partition again", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1])
        .await;
    assert!(listener.0.lock().contains(&("lost", 1)), "{:?}", listener.0.lock());
}

#[tokio::test(start_paused = true)]
async fn position_in_a_deleted_topic_is_not_committed_for_the_recreated_topic() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let admin = fixture.admin();
    write(&fixture.servers, &topic, 0, ["old".to_owned()]).await;
    let mut consumer = member(config(&fixture, &unique("group")), &[&topic]);
    poll_records(&mut consumer, 1).await;
    let old_id = admin.describe_topics([&topic]).await[&topic].as_ref().expect("described").id;
    admin.delete_topics([&topic]).await[&topic].as_ref().expect("deleted");
    let create = async || admin.create_topics([NewTopic::new(&topic, 1, 1)], Execution::Apply).await[&topic].is_ok();
    crate::fixture::eventually("the topic is created again", create).await;
    fixture.wait_for_leaders(&topic, |it| it.id != old_id).await;
    write(&fixture.servers, &topic, 0, ["new".to_owned()]).await;
    let result = consumer.commit_sync().await;
    assert!(result.is_err(), "{result:?}");
    assert_eq!(value(&poll_records(&mut consumer, 1).await[0]), "new");
    consumer.commit_sync().await.expect("the new position is committed");
}

#[tokio::test(start_paused = true)]
async fn static_member_regains_its_partitions_without_a_rebalance() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let group = unique("group");
    let static_member = |name: &str| {
        let config = config(&fixture, &group).session_timeout(Duration::from_secs(25));
        member(config.group_instance_id(name.to_owned()), &[&topic])
    };
    let listener = RecordingListener::default();
    let mut one = static_member("one");
    let mut two = static_member("two");
    poll_until("each member has one partition", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    one.on_rebalance(listener.clone());
    let previous = two.assignment();
    two.close().await.expect("closed");
    let mut two = static_member("two");
    poll_until("the member has its previous assignment", &mut [&mut two], |assigned| assigned[0] == previous).await;
    one.poll(POLL_TIMEOUT).await.expect("polled");
    assert_eq!(*listener.0.lock(), [], "the other member saw no rebalance");

    let mut replacement = static_member("two");
    poll_until("a member with the same instance id gets the assignment", &mut [&mut replacement], |assigned| {
        assigned[0] == previous
    })
    .await;
    let fenced = tokio::time::timeout(WAIT_TIMEOUT, async {
        loop {
            if let Err(error) = two.poll(POLL_TIMEOUT).await {
                return error;
            }
        }
    });
    let fenced = fenced.await.expect("the replaced member is fenced");
    assert!(fenced.is_fatal(), "{fenced}");
}

#[tokio::test(start_paused = true)]
async fn consumer_resumes_at_the_committed_offset() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&fixture.servers, &topic, 0, (0..100).map(|number| number.to_string())).await;
    let group = unique("group");
    let manual = || config(&fixture, &group).auto_commit(false).max_poll_records(10usize);
    let mut one = member(manual(), &[&topic]);
    poll_records(&mut one, 30).await;
    one.commit_sync().await.expect("committed");
    let with_metadata = CommittedOffset { metadata: "half".to_owned(), ..CommittedOffset::new(50) };
    one.commit_offsets([(partition.clone(), with_metadata.clone())]).await.expect("committed");
    assert_eq!(one.committed(std::slice::from_ref(&partition)).await.expect("fetched")[&partition], with_metadata);
    poll_records(&mut one, 10).await;
    one.close().await.expect("left");
    let mut two = member(manual(), &[&topic]);
    assert_eq!(value(&poll_records(&mut two, 10).await[0]), "50");

    let pending = two.commit_async().expect("accepted");
    let later = two.commit_async().expect("accepted");
    later.await.expect("committed");
    pending.await.expect("the earlier commit has succeeded");
    two.close().await.expect("left");
    // With auto-commit, closing the consumer commits the offsets of the records that `poll` has returned.
    let mut three = member(config(&fixture, &group).max_poll_records(10usize), &[&topic]);
    assert_eq!(value(&poll_records(&mut three, 10).await[0]), "60");
    three.close().await.expect("left");
    let mut four = member(config(&fixture, &group), &[&topic]);
    assert_eq!(value(&poll_records(&mut four, 1).await[0]), "70");
}

#[tokio::test(start_paused = true)]
async fn offsets_are_auto_committed_while_polling() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    write(&fixture.servers, &topic, 0, (0..10).map(|number| number.to_string())).await;
    let group = unique("group");
    let mut one = member(config(&fixture, &group).auto_commit_interval(Duration::from_millis(50)), &[&topic]);
    poll_records(&mut one, 10).await;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        one.poll(POLL_TIMEOUT).await.expect("polled");
        let committed = one.committed(std::slice::from_ref(&partition)).await.expect("fetched");
        if committed.get(&partition).is_some_and(|committed| committed.offset == 10) {
            break;
        }
        assert!(Instant::now() < deadline, "{committed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn auto_commit_excludes_the_records_of_the_last_poll() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let [partition, other] = [0, 1].map(|number| TopicPartition::new(topic.as_str(), number));
    write(&fixture.servers, &topic, 0, (0..10).map(|number| number.to_string())).await;
    let mut one = member(config(&fixture, &unique("group")).auto_commit_interval(Duration::ZERO), &[&topic]);
    poll_records(&mut one, 10).await;
    assert_eq!(one.position(&partition).await, Ok(10));
    // Commits run in order, so all earlier ones are complete after this one.
    one.commit_offsets([(other, CommittedOffset::new(0))]).await.expect("committed");
    let committed = one.committed(std::slice::from_ref(&partition)).await.expect("fetched");
    assert_ne!(committed.get(&partition).map(|committed| committed.offset), Some(10));
}

#[tokio::test(start_paused = true)]
async fn auto_commits_do_not_accumulate_while_one_is_pending() {
    testkit::simulate();
    let unresponsive = testkit::Listener::bind().await;
    let servers = unresponsive.address().to_string();
    let config = ConsumerConfig::new(servers.as_str()).in_group("group");
    let mut consumer = Consumer::new(config.auto_commit_interval(Duration::from_millis(1))).expect("valid");
    let partition = TopicPartition::new("topic", 0);
    consumer.assign([partition.clone()]).expect("not subscribed");
    consumer.seek(&partition, 5).expect("assigned");
    assert!(consumer.poll(Duration::from_secs(5)).await.expect("polled").is_empty());
    consumer.commit_async().expect("the commit queue is not full");
}

#[tokio::test(start_paused = true)]
async fn commit_for_an_unknown_topic_fails_early_and_other_offsets_are_committed() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let missing = unique("missing");
    let mut consumer = Consumer::new(config(&fixture, &unique("group"))).expect("a valid configuration");
    let [existing, missing] = [topic, missing].map(|topic| TopicPartition::new(topic, 0));
    let offsets = [existing.clone(), missing].map(|partition| (partition, CommittedOffset::new(0)));
    // The commit must fail without waiting for `default.api.timeout.ms`.
    let committed = tokio::time::timeout(WAIT_TIMEOUT, consumer.commit_offsets(offsets)).await.expect("a response");
    assert_eq!(committed, Err(CommitError::Refused(ErrorCode::UnknownTopicOrPartition)));
    assert!(consumer.committed(std::slice::from_ref(&existing)).await.expect("fetched").contains_key(&existing));
}

#[tokio::test(start_paused = true)]
async fn next_owner_starts_at_the_offsets_that_the_listener_commits() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    for partition in 0..2 {
        write(&fixture.servers, &topic, partition, (0..20).map(|number| number.to_string())).await;
    }
    let group = unique("group");
    let manual = || config(&fixture, &group).auto_commit(false).max_poll_records(10usize);
    let listener = RecordingListener::default();
    let mut one = member(manual(), &[&topic]);
    one.on_rebalance(listener.clone());
    poll_records(&mut one, 40).await;
    let mut two = member(manual(), &[&topic]);
    poll_until("each member has one partition", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    assert!(
        two.poll(Duration::from_millis(200)).await.expect("polled").is_empty(),
        "the first member has read all records"
    );
    assert!(listener.0.lock().contains(&("revoked", 2)));
}

#[tokio::test(start_paused = true)]
async fn pattern_subscription_finds_new_topics_and_partitions() {
    let fixture = Fixture::start().await;
    let admin = fixture.admin();
    let prefix = unique("pattern");
    let create = async |name: String| {
        let created = admin.create_topics([NewTopic::new(&name, 1, 1)], Execution::Apply).await;
        created[&name].as_ref().expect("created");
    };
    create(format!("{prefix}-a")).await;
    let mut config = config(&fixture, &unique("group"));
    config.client = config.client.metadata_max_age(Duration::from_millis(300));
    let mut consumer = Consumer::new(config).expect("a valid configuration");
    consumer.subscribe_pattern("a)|(b").expect_err("an invalid pattern");
    consumer.subscribe_pattern(&format!("{prefix}-.*")).expect("a pattern");
    poll_until("the first topic is assigned", &mut [&mut consumer], |assigned| sizes(assigned) == [1]).await;
    create(format!("{prefix}-b")).await;
    create(format!("other-{prefix}-c")).await;
    poll_until("the second topic is assigned", &mut [&mut consumer], |assigned| sizes(assigned) == [2]).await;
    let grow = BTreeMap::from([(format!("{prefix}-b"), NewPartitions { total: 3, assignments: None })]);
    assert!(admin.create_partitions(grow, Execution::Apply).await.values().all(Result::is_ok));
    poll_until("the new partitions are assigned", &mut [&mut consumer], |assigned| sizes(assigned) == [4]).await;
    assert_eq!(consumer.subscription().len(), 2);
    consumer.close().await.expect("left");
}

#[tokio::test(start_paused = true)]
async fn assignment_follows_subscription_changes() {
    let fixture = Fixture::start().await;
    let first = fixture.topic(1).await;
    let second = fixture.topic(2).await;
    let mut consumer = member(config(&fixture, &unique("group")), &[&first]);
    poll_until("the first topic is assigned", &mut [&mut consumer], |assigned| sizes(assigned) == [1]).await;
    consumer.subscribe([first.as_str(), second.as_str()]).expect("the consumer has a group");
    poll_until("both topics are assigned", &mut [&mut consumer], |assigned| sizes(assigned) == [3]).await;
    consumer.subscribe([second.as_str()]).expect("the consumer has a group");
    poll_until("the second topic is assigned", &mut [&mut consumer], |assigned| sizes(assigned) == [2]).await;
    consumer.unsubscribe().await.expect("left");
    assert!(consumer.assignment().is_empty());
    consumer.assign([TopicPartition::new(first.as_str(), 0)]).expect("the consumer has unsubscribed");
}

#[tokio::test(start_paused = true)]
async fn fenced_member_cannot_commit_to_an_empty_group() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let group = unique("group");
    let mut slow = member(config(&fixture, &group).max_poll_interval(Duration::from_secs(2)), &[&topic]);
    poll_until("the member has all partitions", &mut [&mut slow], |assigned| sizes(assigned) == [1]).await;
    let mut successor = member(config(&fixture, &group), &[&topic]);
    poll_until("the successor has all partitions", &mut [&mut successor], |assigned| sizes(assigned) == [1]).await;
    successor.close().await.expect("left");
    let late = slow.commit_offsets([(TopicPartition::new(topic.as_str(), 0), CommittedOffset::new(0))]).await;
    assert!(matches!(late, Err(CommitError::Fenced(_))), "{late:?}");
}

#[tokio::test(start_paused = true)]
async fn pending_commits_complete_before_a_member_leaves() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let partition = TopicPartition::new(topic.as_str(), 0);
    let mut one = member(config(&fixture, &unique("group")).auto_commit(false), &[&topic]);
    poll_until("the member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [1]).await;
    for offset in 1..=50 {
        one.seek(&partition, offset).expect("assigned");
        drop(one.commit_async().expect("queued"));
    }
    one.unsubscribe().await.expect("left");
    assert_eq!(one.committed(std::slice::from_ref(&partition)).await.expect("fetched")[&partition].offset, 50);
}

#[tokio::test(start_paused = true)]
async fn leader_detects_new_partitions_in_another_members_topic() {
    let fixture = Fixture::start().await;
    let own = fixture.topic(1).await;
    let other = fixture.topic(1).await;
    let mut config = config(&fixture, &unique("group"));
    config.client = config.client.metadata_max_age(Duration::from_millis(300));
    let mut leader = member(config.clone(), &[&own]);
    poll_until("the leader has its partition", &mut [&mut leader], |assigned| sizes(assigned) == [1]).await;
    let mut follower = member(config, &[&other]);
    poll_until("each member has its topic's partition", &mut [&mut leader, &mut follower], |assigned| {
        sizes(assigned) == [1, 1]
    })
    .await;
    // No member polls until the leader's metadata for the topic has expired.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    let grow = BTreeMap::from([(other, NewPartitions { total: 3, assignments: None })]);
    assert!(fixture.admin().create_partitions(grow, Execution::Apply).await.values().all(Result::is_ok));
    poll_until("the new partitions are assigned", &mut [&mut leader, &mut follower], |assigned| {
        sizes(assigned) == [1, 3]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn delayed_fetch_does_not_block_a_commit() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    write(&fixture.servers, &topic, 0, ["a".to_owned()]).await;
    let mut config = config(&fixture, &unique("group")).auto_commit(false).fetch_max_wait(WAIT_TIMEOUT * 4);
    config.client.request_timeout = WAIT_TIMEOUT * 5;
    let mut consumer = member(config, &[&topic]);
    poll_records(&mut consumer, 1).await;
    assert!(consumer.poll(POLL_TIMEOUT).await.expect("polled").is_empty(), "the next fetch is delayed by the broker");

    let committed = tokio::time::timeout(WAIT_TIMEOUT / 2, consumer.commit_sync()).await;
    assert_eq!(committed, Ok(Ok(())));
}

#[tokio::test(start_paused = true)]
async fn offsets_that_exceed_one_batch_are_committed_and_deleted() {
    let fixture = Fixture::start().await;
    // Each offset record contains the group id, so 60 of them exceed 1 MiB.
    let topic = fixture.topic(60).await;
    let group = unique(&"g".repeat(20_000));
    let admin = fixture.admin();
    let keys: Vec<TopicPartition> = (0..60).map(|number| TopicPartition::new(topic.as_str(), number)).collect();
    let offsets = |offset| keys.iter().map(move |key| (key.clone(), CommittedOffset::new(offset)));
    let altered = admin.alter_group_offsets(&group, offsets(1)).await.expect("committed");
    assert_eq!(altered.values().flatten().count(), 60);

    let mut consumer = Consumer::new(config(&fixture, &group)).expect("a valid configuration");
    consumer.commit_offsets(offsets(2)).await.expect("committed");
    let listed = admin.list_group_offsets(&group, None).await.expect("listed");
    assert_eq!(listed.values().flatten().flatten().filter(|it| it.offset == 2).count(), 60);

    let deleted = admin.delete_group_offsets(&group, keys.clone()).await.expect("deleted");
    assert_eq!(deleted.values().flatten().count(), 60);
}
