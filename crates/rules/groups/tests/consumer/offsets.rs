//! Which members may commit and fetch.

use groups::{
    Answer, Command, CommitOffsets, CommitPartition, CommitTopic, DeleteOffsets, FetchGroup, FetchOffsets, FetchTopic,
    GroupOptions, Producer,
};
use types::{ErrorCode, Str, Uuid};

use super::client::{Client, settle};
use super::coordinator::{Coordinated, at_once};

fn committed(on: &mut Coordinated, member: &str, epoch: i32, partition: i32, offset: i64, new: bool) -> ErrorCode {
    outcome(on, CommitOffsets { reports_missing_group: new, ..command(member, epoch, partition, offset) })
}

fn command(member: &str, epoch: i32, partition: i32, offset: i64) -> CommitOffsets {
    let partitions = vec![CommitPartition { partition, offset, leader_epoch: -1, metadata: None }];
    CommitOffsets {
        group_id: Str::from("g"),
        generation: epoch,
        member_id: Str::from(member),
        instance_id: None,
        retention_ms: None,
        reports_missing_group: true,
        transaction: None,
        topics: vec![CommitTopic { name: Str::from("t"), topic_id: Uuid::ZERO, partitions }],
    }
}

fn outcome(on: &mut Coordinated, command: CommitOffsets) -> ErrorCode {
    let Answer::CommitOffsets(topics) = on.told(Command::CommitOffsets(command)) else { panic!("not answered") };
    topics[0].partitions[0].error
}

/// Commits an offset of topic "t" in group "g", in a version that knows about epochs.
#[track_caller]
pub fn commit(on: &mut Coordinated, member: &str, epoch: i32, partition: i32, offset: i64) {
    assert_eq!(committed(on, member, epoch, partition, offset, true), ErrorCode::None);
}

#[test]
fn a_member_commits_in_its_epoch_and_in_those_since_it_holds_the_partition() {
    let mut on = Coordinated::with_topics(&[("t", 4)]);
    let (mut a, mut b) = (Client::new("a", &["t"]), Client::new("b", &["t"]));
    settle(&mut on, &mut [&mut a]);
    settle(&mut on, &mut [&mut a, &mut b]);
    let epoch = a.epoch;
    assert!(epoch > 2);
    let (mine, others): (Vec<i32>, Vec<i32>) = (0..4).partition(|number| a.owned[&on.id("t")].contains(number));
    commit(&mut on, "a", epoch, mine[0], 1);
    commit(&mut on, "a", epoch, others[0], 1);
    commit(&mut on, "a", 2, mine[0], 2);
    assert_eq!(committed(&mut on, "a", 2, others[0], 3, true), ErrorCode::StaleMemberEpoch);
    assert_eq!(committed(&mut on, "b", 2, others[0], 3, true), ErrorCode::StaleMemberEpoch, "b got it later");
    for stale in [2, epoch + 1] {
        let transaction = Some(Producer { id: 7, epoch: 0 });
        for (reports_missing_group, code) in
            [(false, ErrorCode::IllegalGeneration), (true, ErrorCode::StaleMemberEpoch)]
        {
            let commit = CommitOffsets { transaction, reports_missing_group, ..command("a", stale, others[0], 3) };
            assert_eq!(outcome(&mut on, commit), code);
        }
    }
    assert_eq!(committed(&mut on, "a", epoch + 1, mine[0], 3, true), ErrorCode::StaleMemberEpoch);
    assert_eq!(committed(&mut on, "x", epoch, mine[0], 3, true), ErrorCode::UnknownMemberId);
    assert_eq!(committed(&mut on, "", -1, mine[0], 3, true), ErrorCode::UnknownMemberId);
    assert_eq!(committed(&mut on, "a", epoch, mine[0], 3, false), ErrorCode::UnsupportedVersion);
    assert_eq!(on.coordinator.offset("g", "t", mine[0]).unwrap().offset, 2);
}

#[test]
fn client_without_a_member_id_commits_for_an_empty_group() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    a.leave(&mut on);
    commit(&mut on, "", -1, 0, 7);
    assert_eq!(on.coordinator.offset("g", "t", 0).unwrap().offset, 7);
}

#[test]
fn offsets_outlive_the_last_member_however_old_they_are() {
    let retention_ms = 100_000;
    let options = GroupOptions { offsets_retention_ms: retention_ms, retention_check_interval_ms: 1_000, ..at_once() };
    let mut on = Coordinated::new(options);
    on.set_topic("t", 1);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    commit(&mut on, "a", a.epoch, 0, 7);
    // Nothing arrives, and nothing is committed, for a long time.
    for _ in 0..3 {
        settle(&mut on, &mut [&mut a]);
    }
    a.leave(&mut on);
    on.compact();
    on.fail_over();
    on.pass(retention_ms as u64 - 1_000);
    assert_eq!(on.coordinator.offset("g", "t", 0).map(|committed| committed.offset), Some(7));
    on.pass(2_000);
    assert_eq!(on.coordinator.group_count(), 0);
}

#[test]
fn a_fetch_in_the_wrong_epoch_is_stale() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let mut a = Client::new("a", &["t"]);
    settle(&mut on, &mut [&mut a]);
    commit(&mut on, "a", a.epoch, 0, 7);
    let mut fetch = |member: Option<&str>, epoch: i32| {
        let topics = vec![FetchTopic { name: Str::from("t"), topic_id: Uuid::ZERO, partitions: vec![0] }];
        let group = FetchGroup {
            group_id: Str::from("g"),
            member_id: member.map(Str::from),
            member_epoch: epoch,
            topics: Some(topics),
        };
        let command = Command::FetchOffsets(FetchOffsets { groups: vec![group], require_stable: false });
        let Answer::FetchOffsets(groups) = on.told(command) else { panic!("not answered") };
        (groups[0].error, groups[0].topics.first().map(|topic| topic.partitions[0].offset))
    };
    assert_eq!(fetch(None, -1), (ErrorCode::None, Some(7)));
    assert_eq!(fetch(Some("a"), 2), (ErrorCode::None, Some(7)));
    assert_eq!(fetch(Some("a"), 0), (ErrorCode::StaleMemberEpoch, None));
    assert_eq!(fetch(Some("x"), 1), (ErrorCode::UnknownMemberId, None));
}

#[test]
fn recreated_topic_inherits_no_offsets_after_a_missed_deletion() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    let partitions = vec![CommitPartition { partition: 0, offset: 7, leader_epoch: -1, metadata: None }];
    on.told(Command::CommitOffsets(CommitOffsets {
        group_id: Str::from("g"),
        generation: -1,
        member_id: Str::EMPTY,
        instance_id: None,
        retention_ms: None,
        reports_missing_group: false,
        transaction: None,
        topics: vec![CommitTopic { name: Str::from("t"), topic_id: on.id("t"), partitions }],
    }));
    let by_name_and_all = |on: &mut Coordinated| {
        let named = vec![FetchTopic { name: Str::from("t"), topic_id: Uuid::ZERO, partitions: vec![0] }];
        [Some(named), None].map(|topics| {
            let group = FetchGroup { group_id: Str::from("g"), member_id: None, member_epoch: -1, topics };
            let command = Command::FetchOffsets(FetchOffsets { groups: vec![group], require_stable: false });
            let Answer::FetchOffsets(groups) = on.told(command) else { panic!("not answered") };
            groups[0].topics.first().map(|topic| topic.partitions[0].offset)
        })
    };
    assert_eq!(by_name_and_all(&mut on), [Some(7), Some(7)]);
    on.set_topic("t", 0);
    on.set_topic("t", 1);
    assert_eq!(by_name_and_all(&mut on), [Some(-1), None]);
}

#[test]
fn offset_that_is_named_repeatedly_gets_one_tombstone() {
    let mut on = Coordinated::with_topics(&[("t", 1)]);
    commit(&mut on, "", -1, 0, 7);
    let before = on.log.len();
    let topics = vec![(Str::from("t"), vec![0; 10]); 10];
    on.told(Command::DeleteOffsets(DeleteOffsets { group_id: Str::from("g"), topics }));
    assert_eq!(on.log.len(), before + 1);
}
