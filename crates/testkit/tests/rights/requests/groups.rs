//! Groups, their members and their offsets. The member ids are unknown to the group, so no member joins.

use types::Str;
use wire::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest, SyncGroupRequest, leave_group_request, offset_commit_request, offset_delete_request,
    offset_fetch_request, streams_group_heartbeat_request,
};

use super::PARTITIONS;
use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

const UNKNOWN_MEMBER: Str = Str::from_static("stranger");

pub fn find_coordinator(it: &Things) -> Question {
    in_version(4, FindCoordinatorRequest { coordinator_keys: vec![it.group.clone()], ..Default::default() })
}

/// Its session timeout is outside the allowed range.
pub fn join(it: &Things) -> Question {
    let request =
        JoinGroupRequest { group_id: it.group.clone(), protocol_type: "consumer".into(), ..Default::default() };
    in_version(5, request)
}

pub fn sync(it: &Things) -> Question {
    in_version(3, SyncGroupRequest { group_id: it.group.clone(), member_id: UNKNOWN_MEMBER, ..Default::default() })
}

pub fn heartbeat(it: &Things) -> Question {
    in_version(3, HeartbeatRequest { group_id: it.group.clone(), member_id: UNKNOWN_MEMBER, ..Default::default() })
}

pub fn leave(it: &Things) -> Question {
    let member = leave_group_request::Member { member_id: UNKNOWN_MEMBER, ..Default::default() };
    in_version(3, LeaveGroupRequest { group_id: it.group.clone(), members: vec![member], ..Default::default() })
}

pub fn consumer_heartbeat(it: &Things) -> Question {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: it.group.clone(),
        member_id: UNKNOWN_MEMBER,
        member_epoch: 5,
        subscribed_topic_names: Some(vec![it.topic.clone()]),
        ..Default::default()
    };
    in_version(0, request)
}

pub fn commit_offsets(it: &Things) -> Question {
    in_version(8, offsets_of(it))
}

pub fn commit_offsets_by_id(it: &Things) -> Question {
    in_version(10, offsets_of(it))
}

fn offsets_of(it: &Things) -> OffsetCommitRequest {
    let partitions = PARTITIONS.map(|partition_index| offset_commit_request::Partition {
        partition_index,
        committed_metadata: Some(Str::EMPTY),
        ..Default::default()
    });
    let topic = offset_commit_request::Topic {
        name: it.topic.clone(),
        topic_id: it.topic_id,
        partitions: partitions.into(),
        ..Default::default()
    };
    OffsetCommitRequest { group_id: it.group.clone(), topics: vec![topic], ..OffsetCommitRequest::default() }
}

pub fn fetch_offsets(it: &Things) -> Question {
    in_version(8, fetch_offsets_from(it, true))
}

pub fn fetch_offsets_by_id(it: &Things) -> Question {
    in_version(10, fetch_offsets_from(it, true))
}

pub fn fetch_all_offsets(it: &Things) -> Question {
    in_version(8, fetch_offsets_from(it, false))
}

fn fetch_offsets_from(it: &Things, names_topic: bool) -> OffsetFetchRequest {
    let topic = offset_fetch_request::GroupTopic {
        name: it.topic.clone(),
        topic_id: it.topic_id,
        partition_indexes: PARTITIONS.into(),
        ..Default::default()
    };
    let group = offset_fetch_request::Group {
        group_id: it.group.clone(),
        topics: names_topic.then(|| vec![topic]),
        ..Default::default()
    };
    OffsetFetchRequest { groups: vec![group], ..OffsetFetchRequest::default() }
}

pub fn delete_offsets(it: &Things) -> Question {
    let partitions = PARTITIONS.map(|partition_index| offset_delete_request::Partition { partition_index });
    let topic = offset_delete_request::Topic { name: it.topic.clone(), partitions: partitions.into() };
    in_version(0, OffsetDeleteRequest { group_id: it.group.clone(), topics: vec![topic] })
}

pub fn describe(it: &Things) -> Question {
    in_version(5, DescribeGroupsRequest { groups: vec![it.group.clone()], ..Default::default() })
}

pub fn consumer_describe(it: &Things) -> Question {
    in_version(0, ConsumerGroupDescribeRequest { group_ids: vec![it.group.clone()], ..Default::default() })
}

/// The coordinator rejects it, because only a join may have a topology.
pub fn streams_heartbeat(it: &Things) -> Question {
    use streams_group_heartbeat_request::{Subtopology, Topology};
    let subtopologies = vec![Subtopology { source_topics: vec![it.topic.clone()], ..Default::default() }];
    let request = StreamsGroupHeartbeatRequest {
        group_id: it.group.clone(),
        member_id: UNKNOWN_MEMBER,
        member_epoch: 5,
        topology: Some(Topology { subtopologies, ..Default::default() }),
        ..Default::default()
    };
    in_version(0, request)
}

pub fn streams_describe(it: &Things) -> Question {
    in_version(0, StreamsGroupDescribeRequest { group_ids: vec![it.group.clone()], ..Default::default() })
}

pub fn streams_topology_update(it: &Things) -> Question {
    let (group_id, member_id) = (it.group.clone(), UNKNOWN_MEMBER);
    in_version(0, wire::StreamsGroupTopologyDescriptionUpdateRequest { group_id, member_id, ..Default::default() })
}

pub fn list(_: &Things) -> Question {
    in_version(4, ListGroupsRequest::default())
}

pub fn delete(it: &Things) -> Question {
    in_version(2, DeleteGroupsRequest { groups_names: vec![it.group.clone()], ..Default::default() })
}
