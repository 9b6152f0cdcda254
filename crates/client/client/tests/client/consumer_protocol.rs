//! Members of groups whose coordinator assigns (KIP-848). Who speaks the classic protocol is in `groups.rs`.

use std::collections::BTreeSet;
use std::time::Duration;

use testkit::Client;
use vltava_client::{
    Consumer, ConsumerConfig, ConsumerError, ErrorCode, GroupKind, GroupProtocol, OffsetReset, TopicPartition,
};
use wire::join_group_request::Protocol;
use wire::{ConsumerGroupHeartbeatRequest, JoinGroupRequest};

use crate::consumer::write;
use crate::groups::{self, Ear, PATIENCE, POLL, member, settle, sizes};
use crate::subject::{Subject, unique};

/// Instead of a member's epoch: it leaves.
const LEAVES: i32 = -1;

fn config(subject: &Subject, group: &str) -> ConsumerConfig {
    ConsumerConfig::new(subject.servers.as_str())
        .in_group(group)
        .offset_reset(OffsetReset::Earliest)
        .group_protocol(GroupProtocol::Consumer)
}

async fn client(subject: &Subject) -> Client {
    Client::connect(subject.servers.parse().expect("an address")).await
}

/// Polls until it fails.
async fn failure(consumer: &mut Consumer) -> ConsumerError {
    let failed = tokio::time::timeout(PATIENCE, async {
        loop {
            if let Err(error) = consumer.poll(POLL).await {
                return error;
            }
        }
    });
    failed.await.expect("it is refused")
}

#[tokio::test(start_paused = true)]
async fn partitions_move_one_by_one_when_members_come_and_go() {
    let subject = Subject::start().await;
    let topic = subject.topic(4).await;
    let group = unique("group");
    let (ear, mut one) = (Ear::default(), member(config(&subject, &group), &[&topic]));
    one.on_rebalance(ear.clone());
    settle("one has all", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
    let before = one.assignment();
    let mut two = member(config(&subject, &group), &[&topic]);
    settle("both have half", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [2, 2]).await;
    assert!(one.assignment().is_subset(&before));
    assert_eq!(ear.moved(), [("assigned", 4), ("revoked", 2)]);
    let described = subject.admin().describe_groups([&group]).await;
    let described = described[&group].as_ref().expect("described");
    assert_eq!((described.kind, described.members.len()), (GroupKind::Consumer, 2));
    two.close().await.expect("left");
    settle("one has all again", &mut [&mut one], |assigned| sizes(assigned) == [4]).await;
    one.close().await.expect("left");
}

#[tokio::test(start_paused = true)]
async fn every_record_is_read_once_while_partitions_move() {
    let subject = Subject::start().await;
    let topic = subject.topic(4).await;
    let group = unique("group");
    let config = || config(&subject, &group).max_poll_records(3usize);
    let mut members = vec![member(config(), &[&topic])];
    let mut found: BTreeSet<(TopicPartition, i64)> = BTreeSet::new();
    for round in 1..=3 {
        for partition in 0..4 {
            write(&subject.servers, &topic, partition, (0..30).map(|number| number.to_string())).await;
        }
        let all = tokio::time::timeout(PATIENCE, async {
            while found.len() < round * 120 || members.iter().any(|member| member.assignment().is_empty()) {
                for member in &mut members {
                    for record in member.poll(POLL).await.expect("polled") {
                        let place = (record.partition, record.offset);
                        assert!(found.insert(place.clone()), "{place:?} was read twice");
                    }
                }
                if members.len() == round {
                    // It takes partitions over in the middle of their records.
                    members.push(member(config(), &[&topic]));
                }
            }
        });
        all.await.expect("the records come");
    }
}

#[tokio::test(start_paused = true)]
async fn a_static_member_comes_back_to_its_partitions_and_nobody_takes_its_name() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    let group = unique("group");
    let named = |name: &str| member(config(&subject, &group).group_instance_id(name.to_owned()), &[&topic]);
    let (ear, mut one, mut two) = (Ear::default(), named("one"), named("two"));
    settle("both have one", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    one.on_rebalance(ear.clone());
    let had = two.assignment();
    two.close().await.expect("closed");
    let mut two = named("two");
    settle("it has the same", &mut [&mut one, &mut two], |assigned| assigned[1] == had).await;
    assert_eq!(ear.moved(), [], "the other one did not notice");
    let refused = failure(&mut named("two")).await;
    assert_eq!((refused.code(), refused.is_fatal()), (Some(ErrorCode::UnreleasedInstanceId), true), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_sent_away_joins_again() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    let group = unique("group");
    let (ear, mut one) = (Ear::default(), member(config(&subject, &group), &[&topic]));
    one.on_rebalance(ear.clone());
    settle("it has all", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
    let known = one.group_metadata().expect("it has a group");
    let leaves = ConsumerGroupHeartbeatRequest {
        group_id: (&known.group_id).into(),
        member_id: (&known.member_id).into(),
        member_epoch: LEAVES,
        ..ConsumerGroupHeartbeatRequest::default()
    };
    assert_eq!(client(&subject).await.ask(1, &leaves).await.error_code, 0);
    let came_back = [("assigned", 2), ("lost", 2), ("assigned", 2)];
    settle("it has all again", &mut [&mut one], |assigned| sizes(assigned) == [2] && ear.moved() == came_back).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_gives_up_waiting_for_records_leaves_in_time_and_comes_back() {
    let subject = Subject::start().await;
    let topic = subject.topic(2).await;
    let group = unique("group");
    let mut one = member(config(&subject, &group), &[&topic]);
    let mut two = member(config(&subject, &group).max_poll_interval(Duration::from_secs(2)), &[&topic]);
    settle("both have one", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
    let mut stream = two.stream();
    tokio::time::timeout(POLL, stream.next()).await.expect_err("there is no record");
    // The stream is still there, but nobody asks it for anything.
    settle("one has all", &mut [&mut one], |assigned| sizes(assigned) == [2]).await;
    drop(stream);
    settle("both have one again", &mut [&mut one, &mut two], |assigned| sizes(assigned) == [1, 1]).await;
}

#[tokio::test(start_paused = true)]
async fn a_group_of_classic_members_is_taken_over_one_by_one() {
    let subject = Subject::start().await;
    let topic = subject.topic(4).await;
    let group = unique("group");
    let mut old = member(groups::config(&subject, &group), &[&topic]);
    settle("the classic member has all", &mut [&mut old], |assigned| sizes(assigned) == [4]).await;
    let mut new = member(config(&subject, &group), &[&topic]);
    settle("both have half", &mut [&mut old, &mut new], |assigned| sizes(assigned) == [2, 2]).await;
    old.close().await.expect("left");
    settle("the new member has all", &mut [&mut new], |assigned| sizes(assigned) == [4]).await;
    let described = subject.admin().describe_groups([&group]).await;
    assert_eq!(described[&group].as_ref().expect("described").kind, GroupKind::Consumer);
}

#[tokio::test(start_paused = true)]
async fn a_group_of_others_than_consumers_is_refused_for_good() {
    let subject = Subject::start().await;
    let topic = subject.topic(1).await;
    let group = unique("group");
    // There is a coordinator when this has an answer.
    let absent = subject.admin().describe_groups([&group]).await;
    assert_eq!(absent[&group].as_ref().expect_err("nobody has joined").code(), Some(ErrorCode::GroupIdNotFound));
    let joins = JoinGroupRequest {
        group_id: (&group).into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "connect".into(),
        protocols: vec![Protocol { name: "default".into(), ..Protocol::default() }],
        ..JoinGroupRequest::default()
    };
    let mut worker = client(&subject).await;
    assert_eq!(worker.ask(3, &joins).await.error_code, 0);
    let refused = failure(&mut member(config(&subject, &group), &[&topic])).await;
    assert_eq!((refused.code(), refused.is_fatal()), (Some(ErrorCode::GroupIdNotFound), true), "{refused}");
}
