//! Groups that use the consumer protocol (KIP-848). `groups.rs` tests the classic protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use testkit::Client;
use vltava_client::{
    Consumer, ConsumerConfig, ConsumerError, ErrorCode, GroupKind, GroupProtocol, OffsetReset, TopicPartition,
};
use wire::join_group_request::Protocol;
use wire::{ConsumerGroupHeartbeatRequest, JoinGroupRequest};

use crate::consumer::write;
use crate::fixture::{Fixture, unique};
use crate::groups::{self, POLL_TIMEOUT, RecordingListener, WAIT_TIMEOUT, member, poll_until, sizes};

/// The member epoch that a member sends in a heartbeat to leave the group.
const LEAVE_EPOCH: i32 = -1;

fn config(fixture: &Fixture, group: &str) -> ConsumerConfig {
    ConsumerConfig::new(fixture.servers.as_str())
        .in_group(group)
        .offset_reset(OffsetReset::Earliest)
        .group_protocol(GroupProtocol::Consumer)
}

async fn client(fixture: &Fixture) -> Client {
    Client::connect(fixture.servers.parse().expect("an address")).await
}

/// Polls until the consumer returns an error.
async fn failure(consumer: &mut Consumer) -> ConsumerError {
    let failed = tokio::time::timeout(WAIT_TIMEOUT, async {
        loop {
            if let Err(error) = consumer.poll(POLL_TIMEOUT).await {
                return error;
            }
        }
    });
    failed.await.expect("the consumer fails")
}

#[tokio::test(start_paused = true)]
async fn partitions_move_incrementally_when_members_join_and_leave() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(4).await;
    let group = unique("group");
    let listener = RecordingListener::default();
    let mut one = member(config(&fixture, &group), &[&topic]);
    one.on_rebalance(listener.clone());
    poll_until("the first member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
    let before = one.assignment();
    let mut two = member(config(&fixture, &group), &[&topic]);
    poll_until("each member has two partitions", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [2, 2]).await;
    assert!(one.assignment().is_subset(&before));
    assert_eq!(listener.non_empty_events(), [("assigned", 4), ("revoked", 2)]);

    let described = fixture.admin().describe_groups([&group]).await;
    let described = described[&group].as_ref().expect("described");
    assert_eq!((described.kind, described.members.len()), (GroupKind::Consumer, 2));
    two.close().await.expect("left");
    poll_until("the first member has all partitions again", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
    one.close().await.expect("left");
}

#[tokio::test(start_paused = true)]
async fn every_record_is_read_once_while_partitions_move() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(4).await;
    let group = unique("group");
    let config = || config(&fixture, &group).max_poll_records(3usize);
    let mut members = vec![member(config(), &[&topic])];
    let mut found: BTreeSet<(TopicPartition, i64)> = BTreeSet::new();
    for round in 1..=3 {
        for partition in 0..4 {
            write(&fixture.servers, &topic, partition, (0..30).map(|number| number.to_string())).await;
        }
        let all = tokio::time::timeout(WAIT_TIMEOUT, async {
            while found.len() < round * 120 || members.iter().any(|member| member.assignment().is_empty()) {
                for member in &mut members {
                    for record in member.poll(POLL_TIMEOUT).await.expect("polled") {
                        let position = (record.partition, record.offset);
                        assert!(found.insert(position.clone()), "{position:?} was read twice");
                    }
                }
                if members.len() == round {
                    // The new member is assigned partitions that are partly consumed.
                    members.push(member(config(), &[&topic]));
                }
            }
        });
        all.await.expect("the records arrive");
    }
}

#[tokio::test(start_paused = true)]
async fn static_member_keeps_its_partitions_and_its_instance_id() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let group = unique("group");
    let static_member = |name: &str| member(config(&fixture, &group).group_instance_id(name.to_owned()), &[&topic]);
    let listener = RecordingListener::default();
    let mut one = static_member("one");
    let mut two = static_member("two");
    poll_until("each member has one partition", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    one.on_rebalance(listener.clone());
    let previous = two.assignment();
    two.close().await.expect("closed");
    let mut two = static_member("two");
    poll_until("the member has its previous assignment", &mut [&mut one, &mut two], |assigned| assigned[1] == previous)
        .await;
    assert_eq!(listener.non_empty_events(), [], "the other member saw no rebalance");

    let rejection = failure(&mut static_member("two")).await;
    assert_eq!((rejection.code(), rejection.is_fatal()), (Some(ErrorCode::UnreleasedInstanceId), true), "{rejection}");
}

#[tokio::test(start_paused = true)]
async fn removed_member_rejoins() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let group = unique("group");
    let listener = RecordingListener::default();
    let mut one = member(config(&fixture, &group), &[&topic]);
    one.on_rebalance(listener.clone());
    poll_until("the member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
    let metadata = one.group_metadata().expect("the consumer has a group");
    let leave_request = ConsumerGroupHeartbeatRequest {
        group_id: (&metadata.group_id).into(),
        member_id: (&metadata.member_id).into(),
        member_epoch: LEAVE_EPOCH,
        ..ConsumerGroupHeartbeatRequest::default()
    };
    assert_eq!(client(&fixture).await.ask(1, &leave_request).await.error_code, 0);

    let expected_events = [("assigned", 2), ("lost", 2), ("assigned", 2)];
    poll_until("the member has all partitions again", &mut [&mut one], |assigned| {
        sizes(assigned) == [2] && listener.non_empty_events() == expected_events
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn member_with_an_unpolled_stream_leaves_and_rejoins() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(2).await;
    let group = unique("group");
    let mut one = member(config(&fixture, &group), &[&topic]);
    let mut two = member(config(&fixture, &group).max_poll_interval(Duration::from_secs(2)), &[&topic]);
    poll_until("each member has one partition", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    let mut stream = two.stream();
    tokio::time::timeout(POLL_TIMEOUT, stream.next()).await.expect_err("there is no record");
    // The stream still exists, but it is no longer polled.
    poll_until("the first member has all partitions", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
    drop(stream);
    poll_until("each member has one partition again", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1])
        .await;
}

#[tokio::test(start_paused = true)]
async fn classic_group_migrates_to_the_consumer_protocol() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(4).await;
    let group = unique("group");
    let mut old = member(groups::config(&fixture, &group), &[&topic]);
    poll_until("the classic member has all partitions", &mut [&mut old], |assigned| sizes(assigned) == [4]).await;
    let mut new = member(config(&fixture, &group), &[&topic]);
    poll_until("each member has two partitions", &mut [&mut old, &mut new], |assigned| sizes(assigned) == [2, 2]).await;
    old.close().await.expect("left");
    poll_until("the new member has all partitions", &mut [&mut new], |assigned| sizes(assigned) == [4]).await;
    let described = fixture.admin().describe_groups([&group]).await;
    assert_eq!(described[&group].as_ref().expect("described").kind, GroupKind::Consumer);
}

#[tokio::test(start_paused = true)]
async fn joining_a_connect_group_is_a_fatal_error() {
    let fixture = Fixture::start().await;
    let topic = fixture.topic(1).await;
    let group = unique("group");
    // This call waits until the group coordinator is available.
    let absent = fixture.admin().describe_groups([&group]).await;
    assert_eq!(absent[&group].as_ref().expect_err("no member has joined").code(), Some(ErrorCode::GroupIdNotFound));

    let join_request = JoinGroupRequest {
        group_id: (&group).into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "connect".into(),
        protocols: vec![Protocol { name: "default".into(), ..Protocol::default() }],
        ..JoinGroupRequest::default()
    };
    let mut worker = client(&fixture).await;
    assert_eq!(worker.ask(3, &join_request).await.error_code, 0);

    let rejection = failure(&mut member(config(&fixture, &group), &[&topic])).await;
    assert_eq!((rejection.code(), rejection.is_fatal()), (Some(ErrorCode::GroupIdNotFound), true), "{rejection}");
}
