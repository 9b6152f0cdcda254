//! DescribeShareGroupOffsets (90), versions 0–1: the start offsets of share groups. A partition without state has -1.
//!
//! Version notes: 1 adds the lag, which is the number of offsets that are neither finished nor deleted (KIP-1226).
//! Authorization: Describe on each group and topic. A request without a list of topics omits the unauthorized ones.

use std::collections::{BTreeMap, BTreeSet};

use coordinators::share_partitions::LogEnd;
use request_path::request::Context;
use security::{Operation, Resource};
use shares::coordinator::ShareKey;
use types::{ErrorCode, NO_OFFSET, Str, Uuid};
use wire::describe_share_group_offsets_request as request;
use wire::describe_share_group_offsets_response::{Group, Partition, Topic};
use wire::{DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse};

use super::ask::{self, Error};
use crate::api::once::once;

pub(crate) async fn handle(
    context: Context,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::new();
    for asked in once(&request.groups, |group| group.group_id.as_str()) {
        let group_id = asked.group_id.clone();
        groups.push(match requested(&context, asked).await {
            Ok(topics) => Group { group_id, topics, ..Group::default() },
            Err((code, error_message)) => {
                Group { group_id, error_code: code.code(), error_message, ..Group::default() }
            }
        });
    }
    fill_in(&context, &mut groups).await;
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

/// The topics and partitions of the response, without offsets.
async fn requested(context: &Context, asked: &request::Group) -> Result<Vec<Topic>, Error> {
    ask::check(context, Operation::Describe, &asked.group_id)?;
    if let Some(topics) = &asked.topics {
        let mut named = BTreeMap::<&Str, BTreeSet<i32>>::new();
        for topic in topics.iter() {
            named.entry(&topic.topic_name).or_default().extend(&topic.partitions);
        }
        return Ok(named.iter().map(|(name, numbers)| topic(context, name, numbers)).collect());
    }

    // Without a list, the response has all partitions whose share state is initialized. An unknown group has none.
    let group = match ask::group(context, &asked.group_id).await {
        Err((ErrorCode::GroupIdNotFound, _)) => return Ok(Vec::new()),
        result => result?,
    };
    let image = context.node.cluster.image();
    let named = group.initialized().iter().filter_map(|(&id, numbers)| Some((&image.topic_by_id(id)?.name, numbers)));
    // These topics were not named, so `would_allow` filters them without counting a denial as a rejected request.
    let visible = named.filter(|(name, _)| context.would_allow(Operation::Describe, Resource::topic(name)));
    Ok(visible.map(|(name, numbers)| topic(context, name, numbers)).collect())
}

/// A topic whose partitions have no offsets yet. Its id is zero if it is unknown or may not be described, so `existing`
/// skips it.
fn topic(context: &Context, name: &Str, numbers: &BTreeSet<i32>) -> Topic {
    let (topic_id, code) = match context.allows(Operation::Describe, Resource::topic(name)) {
        true => (context.node.cluster.image().topic(name).map_or(Uuid::ZERO, |topic| topic.id), ErrorCode::None),
        false => (Uuid::ZERO, ErrorCode::TopicAuthorizationFailed),
    };
    let unknown = Partition { start_offset: NO_OFFSET, error_code: code.code(), ..Partition::default() };
    let partitions = numbers.iter().map(|&partition_index| Partition { partition_index, ..unknown.clone() });
    Topic { topic_name: name.clone(), topic_id, partitions: partitions.collect(), ..Topic::default() }
}

/// The partitions that exist and may be described: their keys in the share coordinator, and in the same order their
/// topic ids and their entries in the response.
fn existing<'a>(context: &Context, groups: &'a mut [Group]) -> (Vec<ShareKey>, Vec<(Uuid, &'a mut Partition)>) {
    let image = context.node.cluster.image();
    let mut keys = Vec::new();
    let mut partitions = Vec::new();
    for group in groups {
        for topic in &mut group.topics {
            let Some(found) = image.topic_by_id(topic.topic_id) else { continue };
            for partition in topic
                .partitions
                .iter_mut()
                .filter(|partition| found.partitions.contains_key(&partition.partition_index))
            {
                keys.push(ShareKey {
                    group: group.group_id.clone(),
                    topic_id: found.id,
                    partition: partition.partition_index,
                });
                partitions.push((found.id, partition));
            }
        }
    }
    (keys, partitions)
}

/// Adds the start offsets from the share coordinators, and then the lag, for which it queries the partitions' leaders.
async fn fill_in(context: &Context, groups: &mut [Group]) {
    let (keys, partitions) = existing(context, groups);
    // `persister` is the client of the share coordinators. It returns one result for each key, in the same order.
    let summaries = context.node.broker().persister.summaries(keys).await;

    // The partitions whose lag can be computed, each with the offset from which to measure it.
    let mut lagging = Vec::new();
    for ((topic_id, partition), summary) in partitions.into_iter().zip(summaries) {
        match summary {
            Ok(state) => {
                partition.start_offset = state.start_offset;
                // The stored epoch is -1 until a partition leader has read the state, and is then reported as 0.
                partition.leader_epoch = state.leader_epoch.max(0);
                // `complete_count` is the number of finished records from the start offset on, or -1 if that is
                // unknown. Adding it to the start offset leaves the lag as the distance to the log's end.
                if context.version() >= 1 && state.start_offset >= 0 && state.complete_count >= 0 {
                    let finished = state.start_offset.saturating_add(state.complete_count.into());
                    lagging.push(((topic_id, partition.partition_index), finished, partition));
                }
            }
            Err(code) => partition.error_code = code.code(),
        }
    }

    let wanted = lagging.iter().map(|(id, ..)| *id).collect();
    let broker = context.node.broker();
    // `log_offsets` asks the leaders for the start or the end offsets of these logs, with `coordinators` as the client
    // for the other brokers.
    let list = |end| broker.share_partitions.log_offsets(&broker.coordinators, end, &wanted);
    let (earliest, latest) = tokio::join!(biased; list(LogEnd::Earliest), list(LogEnd::Latest));
    for (id, finished, partition) in lagging {
        // Deleted records are no lag. The stored start offset follows a deletion within seconds.
        let finished = earliest.get(&id).map_or(finished, |start| finished.max(*start));
        // The lag is -1 if the leader has not responded.
        partition.lag = latest.get(&id).map_or(-1, |end| end.saturating_sub(finished).max(0));
    }
}
