//! Share groups and the share coordinator: invalid members, ids and keys.

use types::Uuid;
use wire::{ShareGroupHeartbeatRequest as Heartbeat, describe_share_group_offsets_request as offsets};

use crate::hostile::stage::{Row, Stage, TOPIC, row};

/// A request to the share coordinator for a partition that cannot exist.
macro_rules! negative_partition {
    ($name:literal, $module:ident::$request:ident) => {
        row!($name, "INVALID_REQUEST", async |it: &Stage| {
            let partitions = vec![wire::$module::Partition { partition: i32::MIN, ..Default::default() }];
            let topic = wire::$module::Topic { topic_id: Uuid::from_bytes([7; 16]), partitions, ..Default::default() };
            let request = wire::$request { group_id: "queue".into(), topics: vec![topic], ..Default::default() };
            it.ask(0, &request, |response| response.results[0].partitions[0].error_code).await
        })
    };
}

pub const ROWS: &[Row] = &[
    row!("a share member without an id", "INVALID_REQUEST", async |it: &Stage| {
        heartbeat(it, Heartbeat { member_id: "".into(), ..member() }).await
    }),
    row!("a share member without topics", "INVALID_REQUEST", async |it: &Stage| {
        heartbeat(it, Heartbeat { subscribed_topic_names: None, ..member() }).await
    }),
    row!("a share member with the lowest epoch", "INVALID_REQUEST", async |it: &Stage| {
        heartbeat(it, Heartbeat { member_epoch: i32::MIN, ..member() }).await
    }),
    row!("a share member with 3 MB of topic names", "MESSAGE_TOO_LARGE", async |it: &Stage| {
        let names = (0..15_000).map(|number| format!("{number:0200}").into());
        heartbeat(it, Heartbeat { subscribed_topic_names: Some(names.collect()), ..member() }).await
    }),
    row!("one share group, 1000 times", "1", async |it: &Stage| {
        let request = wire::ShareGroupDescribeRequest { group_ids: vec!["x".into(); 1_000], ..Default::default() };
        it.connect().await.ask(1, &request).await.groups.len().to_string()
    }),
    row!("the offsets of one share group, 1000 times", "1", async |it: &Stage| {
        let groups = vec![offsets::Group { group_id: "x".into(), topics: None, ..Default::default() }; 1_000];
        let request = wire::DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        it.connect().await.ask(1, &request).await.groups.len().to_string()
    }),
    row!("altering the offsets of a share group without a name", "INVALID_GROUP_ID", async |it: &Stage| {
        it.ask(0, &wire::AlterShareGroupOffsetsRequest::default(), |response| response.error_code).await
    }),
    row!("deleting the offsets of a share group without a name", "INVALID_GROUP_ID", async |it: &Stage| {
        it.ask(0, &wire::DeleteShareGroupOffsetsRequest::default(), |response| response.error_code).await
    }),
    row!("a malformed key of a share coordinator", "INVALID_REQUEST", async |it: &Stage| {
        let coordinator_keys = vec!["queue:é:0".into()];
        let request = wire::FindCoordinatorRequest { key_type: 2, coordinator_keys, ..Default::default() };
        it.ask(6, &request, |response| response.coordinators[0].error_code).await
    }),
    negative_partition!(
        "initializing invalid share state",
        initialize_share_group_state_request::InitializeShareGroupStateRequest
    ),
    negative_partition!("reading invalid share state", read_share_group_state_request::ReadShareGroupStateRequest),
    negative_partition!("writing invalid share state", write_share_group_state_request::WriteShareGroupStateRequest),
    negative_partition!("deleting invalid share state", delete_share_group_state_request::DeleteShareGroupStateRequest),
    negative_partition!(
        "the summary of invalid share state",
        read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest
    ),
];

fn member() -> Heartbeat {
    let subscribed_topic_names = Some(vec![TOPIC.into()]);
    Heartbeat { group_id: "queue".into(), member_id: "m".into(), subscribed_topic_names, ..Default::default() }
}

async fn heartbeat(it: &Stage, request: Heartbeat) -> String {
    it.ask(1, &request, |response| response.error_code).await
}
