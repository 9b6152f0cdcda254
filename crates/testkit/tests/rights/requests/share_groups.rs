//! Share groups and the share coordinator. No member joins, and no state is created.

use wire::describe_share_group_offsets_request::{Group, Topic};

use super::PARTITIONS;
use crate::rights::question::{Question, in_version};
use crate::rights::things::Things;

pub fn heartbeat(it: &Things) -> Question {
    let request = wire::ShareGroupHeartbeatRequest {
        group_id: it.group.clone(),
        member_id: "unknown".into(),
        member_epoch: 5,
        subscribed_topic_names: Some(vec![it.topic.clone()]),
        ..Default::default()
    };
    in_version(1, request)
}

pub fn describe(it: &Things) -> Question {
    in_version(1, wire::ShareGroupDescribeRequest { group_ids: vec![it.group.clone()], ..Default::default() })
}

pub fn describe_offsets(it: &Things) -> Question {
    let topic = Topic { topic_name: it.topic.clone(), partitions: PARTITIONS.into(), ..Default::default() };
    let groups = vec![Group { group_id: it.group.clone(), topics: Some(vec![topic]), ..Default::default() }];
    in_version(1, wire::DescribeShareGroupOffsetsRequest { groups, ..Default::default() })
}

pub fn alter_offsets(it: &Things) -> Question {
    in_version(0, wire::AlterShareGroupOffsetsRequest { group_id: it.group.clone(), ..Default::default() })
}

pub fn delete_offsets(it: &Things) -> Question {
    in_version(0, wire::DeleteShareGroupOffsetsRequest { group_id: it.group.clone(), ..Default::default() })
}

pub fn find_coordinator(it: &Things) -> Question {
    let coordinator_keys = vec![format!("{}:{}:0", it.group, it.topic_id).into()];
    in_version(6, wire::FindCoordinatorRequest { key_type: 2, coordinator_keys, ..Default::default() })
}

macro_rules! state_requests {
    ($($name:ident: $module:ident::$request:ident,)*) => {$(
        pub fn $name(it: &Things) -> Question {
            let partitions = vec![wire::$module::Partition { partition: 99, ..Default::default() }];
            let topics = vec![wire::$module::Topic { topic_id: it.topic_id, partitions, ..Default::default() }];
            in_version(0, wire::$request { group_id: it.group.clone(), topics, ..Default::default() })
        }
    )*};
}

state_requests! {
    initialize_state: initialize_share_group_state_request::InitializeShareGroupStateRequest,
    read_state: read_share_group_state_request::ReadShareGroupStateRequest,
    write_state: write_share_group_state_request::WriteShareGroupStateRequest,
    delete_state: delete_share_group_state_request::DeleteShareGroupStateRequest,
    read_summary: read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest,
}
