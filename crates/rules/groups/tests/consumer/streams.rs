//! Streams groups. The harness checks after every decision that the replayed group equals the live one.

use groups::{
    Answer, Command, CommitOffsets, CommitPartition, CommitTopic, DeleteGroups, GroupOptions, StreamsGroupState,
    StreamsHeartbeat, StreamsHeartbeatAnswer, StreamsOptions, StreamsStatus, TaskSets,
};
use internal_records::StreamsGroupTopologyValue;
use internal_records::streams_group_topology_value::{StateChangelogTopic, Subtopology};
use types::{ErrorCode, Uuid};

use crate::consumer::coordinator::Coordinated;

fn options() -> GroupOptions {
    let streams = StreamsOptions { assignment_interval_ms: 0, initial_rebalance_delay_ms: 0, ..Default::default() };
    GroupOptions { streams, ..GroupOptions::default() }
}

/// A cluster with the source topic and the changelog of `topology("in")`.
fn cluster(options: GroupOptions) -> Coordinated {
    let mut it = Coordinated::new(options);
    it.set_topic("in", 2);
    it.set_topic("log", 2);
    it
}

fn topology(source: &str) -> Option<StreamsGroupTopologyValue> {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![source.into()],
        state_changelog_topics: vec![StateChangelogTopic { name: "log".into(), ..Default::default() }],
        ..Default::default()
    };
    Some(StreamsGroupTopologyValue { subtopologies: vec![subtopology], ..Default::default() })
}

fn tasks(active: &[i32], standby: &[i32]) -> Option<TaskSets> {
    let set = |partitions: &[i32]| partitions.iter().map(|&partition| ("0".into(), partition)).collect();
    Some(TaskSets { active: set(active), standby: set(standby) })
}

fn beat(member: &str, member_epoch: i32, owned: Option<TaskSets>) -> StreamsHeartbeat {
    StreamsHeartbeat {
        group_id: "g".into(),
        member_id: member.into(),
        member_epoch,
        owned,
        is_own_client: true,
        ..Default::default()
    }
}

/// Each member is a process of its own.
fn join(member: &str) -> StreamsHeartbeat {
    StreamsHeartbeat {
        rebalance_timeout_ms: Some(10_000),
        topology: topology("in"),
        process_id: Some(member.into()),
        ..beat(member, 0, tasks(&[], &[]))
    }
}

fn send(it: &mut Coordinated, request: StreamsHeartbeat) -> StreamsHeartbeatAnswer {
    let Answer::StreamsHeartbeat(answer) = it.told(Command::StreamsHeartbeat(Box::new(request))) else { panic!() };
    *answer
}

#[track_caller]
fn step(it: &mut Coordinated, request: StreamsHeartbeat) -> (i32, Option<TaskSets>) {
    let answer = send(it, request);
    assert_eq!(answer.error, ErrorCode::None, "{:?}", answer.message);
    (answer.member_epoch, answer.tasks)
}

fn statuses(answer: &StreamsHeartbeatAnswer) -> Vec<StreamsStatus> {
    answer.statuses.iter().map(|(status, _)| *status).collect()
}

fn state(it: &Coordinated) -> Option<StreamsGroupState> {
    it.coordinator.streams_group("g").map(|group| group.state())
}

fn commit(it: &mut Coordinated, member: &str, generation: i32, partition: i32) -> ErrorCode {
    let partitions = vec![CommitPartition { partition, offset: 7, leader_epoch: -1, metadata: None }];
    let command = CommitOffsets {
        group_id: "g".into(),
        generation,
        member_id: member.into(),
        instance_id: None,
        retention_ms: None,
        reports_missing_group: true,
        transaction: None,
        topics: vec![CommitTopic { name: "in".into(), topic_id: Uuid::ZERO, partitions }],
    };
    let Answer::CommitOffsets(topics) = it.told(Command::CommitOffsets(command)) else { panic!() };
    topics[0].partitions[0].error
}

#[test]
fn group_is_not_ready_until_its_topics_exist() {
    let mut it = Coordinated::new(options());
    let answer = send(&mut it, join("a"));
    assert_eq!((statuses(&answer), answer.heartbeat_interval_ms), (vec![StreamsStatus::MissingSourceTopics], 5_000));
    it.set_topic("in", 2);
    let answer = send(&mut it, beat("a", 2, None));
    assert_eq!((statuses(&answer), answer.heartbeat_interval_ms), (vec![StreamsStatus::MissingInternalTopics], 100));
    assert_eq!((answer.missing_topics[0].partitions, state(&it)), (2, Some(StreamsGroupState::NotReady)));
    it.set_topic("log", 2);
    assert_eq!(step(&mut it, beat("a", 3, None)), (4, tasks(&[0, 1], &[])));
    it.pass(10_000);
    assert_eq!(send(&mut it, beat("a", 4, None)).heartbeat_interval_ms, 5_000);
    it.set_topic("in", 3);
    let answer = send(&mut it, beat("a", 4, None));
    assert_eq!((statuses(&answer), answer.tasks), (vec![StreamsStatus::IncorrectlyPartitionedTopics], tasks(&[], &[])));
}

#[test]
fn task_is_revoked_before_it_is_assigned_also_across_a_failover() {
    let mut it = cluster(options());
    assert_eq!(step(&mut it, join("a")), (2, tasks(&[0, 1], &[])));
    assert_eq!(step(&mut it, join("b")), (3, tasks(&[], &[])));
    assert_eq!(step(&mut it, beat("a", 2, None)), (2, tasks(&[0], &[])));
    it.compact();
    it.fail_over();
    assert_eq!(step(&mut it, beat("b", 3, None)), (3, None));
    assert_eq!(commit(&mut it, "a", 2, 1), ErrorCode::None);
    assert_eq!(step(&mut it, beat("a", 2, tasks(&[0], &[]))), (3, None));
    assert_eq!(step(&mut it, beat("b", 3, None)), (3, tasks(&[1], &[])));
    assert_eq!(state(&it), Some(StreamsGroupState::Stable));

    assert_eq!(
        [0, 1].map(|partition| commit(&mut it, "a", 2, partition)),
        [ErrorCode::None, ErrorCode::StaleMemberEpoch]
    );
    assert_eq!(commit(&mut it, "", -1, 0), ErrorCode::UnknownMemberId);
    assert_eq!(step(&mut it, beat("a", 2, tasks(&[0], &[]))), (3, tasks(&[0], &[])), "a lost response is repeated");
    assert_eq!(send(&mut it, beat("a", 2, tasks(&[0, 1], &[]))).error, ErrorCode::FencedMemberEpoch);
}

#[test]
fn member_that_does_not_revoke_in_time_is_removed() {
    let mut it = cluster(options());
    step(&mut it, join("a"));
    step(&mut it, join("b"));
    step(&mut it, beat("a", 2, None));
    it.pass(10_000);
    assert_eq!(send(&mut it, beat("a", 2, None)).error, ErrorCode::UnknownMemberId);
    assert_eq!(step(&mut it, beat("b", 3, None)), (4, tasks(&[0, 1], &[])));
}

#[test]
fn standby_is_promoted_in_one_step_when_the_owner_times_out() {
    let mut options = options();
    (options.streams.standby_replicas, options.streams.initial_rebalance_delay_ms) = (1, 3_000);
    let mut it = cluster(options);
    assert_eq!(statuses(&send(&mut it, join("a"))), [StreamsStatus::AssignmentDelayed]);
    assert_eq!(step(&mut it, join("b")), (1, tasks(&[], &[])));
    it.pass(3_000);
    assert_eq!(step(&mut it, beat("a", 1, None)), (3, tasks(&[0], &[1])));
    it.pass(30_000);
    assert_eq!(step(&mut it, beat("b", 1, None)), (3, tasks(&[1], &[0])));
    it.pass(15_000);
    assert_eq!(step(&mut it, beat("b", 3, None)), (4, tasks(&[0, 1], &[])));
}

#[test]
fn restarted_member_gets_its_tasks_back_at_once() {
    let mut it = cluster(options());
    let first = step(&mut it, join("a"));
    let written = it.log.len();
    assert_eq!((step(&mut it, join("a")), it.log.len()), (first, written));
}

#[test]
fn topology_changes_only_when_no_other_process_runs() {
    let mut it = cluster(options());
    it.set_topic("other", 2);
    let changed = |member| StreamsHeartbeat { topology: topology("other"), ..join(member) };
    step(&mut it, join("a"));
    assert_eq!(send(&mut it, changed("b")).error, ErrorCode::InvalidRequest);
    assert_eq!(step(&mut it, changed("a")).1, tasks(&[0, 1], &[]));
    assert_eq!(send(&mut it, join("b")).error, ErrorCode::InvalidRequest);
    step(&mut it, beat("a", -1, None));
    assert_eq!(step(&mut it, join("b")).1, tasks(&[0, 1], &[]));
}

#[test]
fn members_with_different_topic_configs_share_a_group() {
    let mut it = cluster(options());
    let mut upgraded = join("b");
    let configs = &mut upgraded.topology.as_mut().unwrap().subtopologies[0].state_changelog_topics[0].topic_configs;
    configs.push(Default::default());
    (configs[0].key, configs[0].value) = ("segment.ms".into(), "60000".into());
    let (epoch, owned) = step(&mut it, join("a"));
    step(&mut it, upgraded);
    assert_eq!(step(&mut it, beat("a", epoch, owned)).1.unwrap().active.len(), 1);
    step(&mut it, join("c"));
}

#[test]
fn shutdown_request_lasts_until_the_group_is_empty() {
    let mut it = cluster(options());
    step(&mut it, join("a"));
    step(&mut it, join("b"));
    step(&mut it, StreamsHeartbeat { shutdown_application: true, ..beat("a", -1, None) });
    assert_eq!(statuses(&send(&mut it, beat("b", 3, None))), [StreamsStatus::ShutdownApplication]);
    step(&mut it, beat("b", -1, None));
    assert_eq!(statuses(&send(&mut it, join("a"))), []);
}

#[test]
fn unchanged_tasks_are_repeated_only_if_the_member_may_have_missed_them() {
    let mut it = cluster(options());
    let none = || tasks(&[], &[]);
    assert_eq!(step(&mut it, join("a")), (2, tasks(&[0, 1], &[])));
    assert_eq!(step(&mut it, beat("a", 2, none())), (2, None), "they came with its epoch");
    assert_eq!(step(&mut it, join("b")), (3, none()));
    step(&mut it, beat("a", 2, tasks(&[0], &[])));
    for _ in 0..2 {
        assert_eq!(step(&mut it, beat("b", 3, none())), (3, tasks(&[1], &[])), "they came later in its epoch");
    }
}

#[test]
fn group_without_endpoints_sends_none_to_a_member_that_has_none() {
    let mut it = cluster(options());
    let answer = send(&mut it, join("a"));
    assert_eq!((answer.endpoint_epoch, answer.endpoints), (0, None));
    assert!(send(&mut it, StreamsHeartbeat { endpoint_epoch: -1, ..join("a") }).endpoints.is_some());
}

#[test]
fn endpoints_are_sent_until_the_member_has_them() {
    let mut it = cluster(options());
    let answer = send(&mut it, StreamsHeartbeat { endpoint: Some(("host".into(), 80)), ..join("a") });
    assert_eq!(answer.endpoints.unwrap()[&("host".into(), 80)].active["in"], [0, 1].into());
    assert!(send(&mut it, beat("a", 2, None)).endpoints.is_some());
    let current = StreamsHeartbeat { endpoint_epoch: answer.endpoint_epoch, ..beat("a", 2, None) };
    assert_eq!(send(&mut it, current).endpoints, None);
}

#[test]
fn converted_group_keeps_its_offsets_and_is_deleted_only_when_empty() {
    let mut it = cluster(options());
    assert_eq!(commit(&mut it, "", -1, 0), ErrorCode::None);
    step(&mut it, join("a"));
    assert!(it.coordinator.group("g").is_none() && it.coordinator.offset("g", "in", 0).is_some());
    let delete =
        |it: &mut Coordinated| match it.told(Command::DeleteGroups(DeleteGroups { group_ids: vec!["g".into()] })) {
            Answer::DeleteGroups(groups) => groups[0].error,
            other => panic!("{other:?}"),
        };
    assert_eq!(delete(&mut it), ErrorCode::NonEmptyGroup);
    step(&mut it, beat("a", -1, None));
    assert_eq!(delete(&mut it), ErrorCode::None);
    it.compact();
    assert_eq!((it.log.len(), it.coordinator.group_count()), (0, 0));
}

#[test]
fn offsets_and_group_expire_after_the_last_member_is_gone() {
    let mut it =
        cluster(GroupOptions { offsets_retention_ms: 60_000, retention_check_interval_ms: 1_000, ..options() });
    step(&mut it, join("a"));
    commit(&mut it, "a", 2, 0);
    it.pass(104_000);
    assert!(state(&it) == Some(StreamsGroupState::Empty) && it.coordinator.offset("g", "in", 0).is_some());
    it.pass(2_000);
    assert_eq!(it.coordinator.group_count(), 0);
}

#[test]
fn rejected_joins_write_nothing() {
    let mut it = cluster(GroupOptions { max_member_bytes: 1_000, ..options() });
    for (request, code) in [
        (join("a"), ErrorCode::GroupMaxSizeReached),
        (StreamsHeartbeat { topology: None, ..join("a") }, ErrorCode::InvalidRequest),
        (StreamsHeartbeat { owned: tasks(&[0], &[]), ..join("a") }, ErrorCode::InvalidRequest),
        (StreamsHeartbeat { topology: topology("__consumer_offsets"), ..join("a") }, ErrorCode::StreamsInvalidTopology),
        (StreamsHeartbeat { topology: topology("a b"), ..join("a") }, ErrorCode::StreamsInvalidTopology),
        (beat("a", 1, None), ErrorCode::GroupIdNotFound),
    ] {
        assert_eq!(send(&mut it, request).error, code);
    }
    assert!(it.log.is_empty());
}

#[test]
fn static_member_is_replaced_without_a_rebalance() {
    let it = &mut cluster(options());
    let fixed = |request| StreamsHeartbeat { instance_id: Some("i".into()), process_id: Some("p".into()), ..request };
    let (epoch, assigned) = step(it, fixed(join("a")));
    assert_eq!(assigned, tasks(&[0, 1], &[]));
    assert_eq!(send(it, fixed(join("b"))).error, ErrorCode::UnreleasedInstanceId);
    assert_eq!(send(it, beat("a", -2, None)).error, ErrorCode::InvalidRequest);
    assert_eq!(step(it, fixed(beat("a", -2, None))).0, -2);
    assert_eq!(commit(it, "a", epoch, 0), ErrorCode::StaleMemberEpoch);

    assert_eq!(step(it, fixed(join("b"))), (epoch, assigned));
    assert_eq!(state(it), Some(StreamsGroupState::Stable));
    for old_epoch in [epoch, -1, -2] {
        assert_eq!(send(it, fixed(beat("a", old_epoch, None))).error, ErrorCode::FencedInstanceId);
    }
    assert_eq!([commit(it, "a", epoch, 0), commit(it, "b", epoch, 0)], [ErrorCode::UnknownMemberId, ErrorCode::None]);

    // An absent member keeps its tasks from a new member, until it leaves permanently.
    step(it, fixed(beat("b", -2, None)));
    let (epoch, assigned) = step(it, join("c"));
    assert_eq!(assigned, tasks(&[], &[]));
    step(it, fixed(beat("b", -1, None)));
    assert_eq!(step(it, beat("c", epoch, None)).1, tasks(&[0, 1], &[]));
}
