//! Commits and fetches offsets as a member of a group.

use types::ErrorCode;
use wire::offset_commit_request::{Partition, Topic};
use wire::offset_fetch_request::OffsetFetchRequestTopic;
use wire::{OffsetCommitRequest, OffsetFetchRequest};

use super::{Client, DELIVERY, code, is_passing};
use crate::history::Member;

/// The topic that groups read.
pub(crate) const INPUT: &str = "input";

/// Commits the next offset of a partition, and returns the final result.
pub(crate) async fn commit(
    client: &mut Client,
    member: &Member,
    member_id: &str,
    instance_id: Option<&str>,
    partition: i32,
) -> ErrorCode {
    let (offset, was_past, was_replaced) = {
        let mut history = client.history.lock();
        let was_replaced = instance_id.is_some_and(|instance| history.is_replaced(instance, member_id));
        (history.commits(&member.group, partition), history.is_past(member, partition), was_replaced)
    };
    let asked = Partition { partition_index: partition, committed_offset: offset, ..Partition::default() };
    let topic = Topic { name: INPUT.into(), partitions: vec![asked], ..Topic::default() };
    let request = OffsetCommitRequest {
        group_id: member.group.as_str().into(),
        generation_id_or_member_epoch: member.epoch,
        member_id: member_id.into(),
        group_instance_id: instance_id.map(Into::into),
        retention_time_ms: -1,
        topics: vec![topic],
        ..OffsetCommitRequest::default()
    };
    let (mut is_loose, until) = (false, tasks::now() + DELIVERY);
    while tasks::now() < until {
        match client.ask(9, &request).await {
            Err(_) => is_loose = true,
            Ok(answer) => {
                let told = code(answer.topics[0].partitions[0].error_code);
                if !is_passing(told) {
                    let mut history = client.history.lock();
                    if was_replaced && told.is_none() {
                        history.still_bears(&member.who);
                    }
                    history.committed(member, partition, offset, told.is_none(), is_loose, was_past);
                    return told;
                }
                // The records may have been appended before the coordinator gave up.
                is_loose |= told != ErrorCode::CoordinatorLoadInProgress;
            }
        }
        client.back_off().await;
    }
    ErrorCode::RequestTimedOut
}

/// Fetches the committed offset of a partition; `None` if no coordinator responds now.
pub(crate) async fn fetch(client: &mut Client, group: &str, topic: &str, partition: i32) -> Option<i64> {
    let asked = OffsetFetchRequestTopic {
        name: topic.into(),
        partition_indexes: vec![partition],
        ..OffsetFetchRequestTopic::default()
    };
    let request =
        OffsetFetchRequest { group_id: group.into(), topics: Some(vec![asked]), ..OffsetFetchRequest::default() };
    let answer = client.ask(5, &request).await.ok()?;
    let told = &answer.topics.first()?.partitions[0];
    (answer.error_code == 0 && told.error_code == 0).then_some(told.committed_offset)
}

/// Fetches one partition's offset once, and compares it with the history.
pub(crate) async fn recall(client: &mut Client, group: &str, partition: i32) {
    let began = client.history.lock().tick();
    if let Some(offset) = fetch(client, group, INPUT, partition).await {
        client.history.lock().fetched(group, partition, began, offset);
    }
}
