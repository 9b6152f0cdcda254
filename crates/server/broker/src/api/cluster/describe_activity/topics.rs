//! The topics section: the state of each topic from the metadata, and this broker's part of its size and rates.

use broker_state::activity::is_under_replicated;
use broker_state::node::Node;
use metadata::image::Topic as Described;
use request_path::request::Context;
use security::{Operation, Resource};
use types::Str;
use wire::DescribeActivityRequest;
use wire::describe_activity_response::{Replica, Topic};

use super::page::Selection;

/// The maximum number of topic names that a request can exclude. Further ones are ignored.
const MAX_EXCLUDED: usize = 64;

/// The number of selected topics, and the requested page of them. `selection` has the request's names, its name filter
/// and its paging.
pub(super) fn list(
    context: &Context,
    request: &DescribeActivityRequest,
    selection: &Selection<'_>,
) -> (i32, Vec<Topic>) {
    let image = context.node.cluster.image();
    // The census is this broker's summary of all partitions, and has a sorted list of the unhealthy topics.
    let census = request.only_unhealthy_topics.then(|| context.node.activity.census.of(&image, context.node.id));
    let unhealthy = census.as_ref().map(|census| &census.unhealthy_topics);
    let excluded = request.excluded_topics().unwrap_or_default();
    let excluded: Vec<&str> = excluded.split(',').take(MAX_EXCLUDED).collect();

    let mut page = selection.page();
    let mut consider = |name: &Str| {
        if selection.matches(name)
            && !(request.exclude_internal_topics && types::is_internal(name))
            && !excluded.contains(&name.as_str())
            && unhealthy.is_none_or(|names| names.binary_search(name).is_ok())
            && context.would_allow(Operation::Describe, Resource::topic(name))
        {
            page.add(name);
        }
    };

    // Start from the shortest list of candidates that the request allows.
    match &selection.names {
        Some(names) => names.iter().filter(|name| image.topic_id(name).is_some()).for_each(|name| consider(name)),
        None if let Some(names) = unhealthy => names.iter().for_each(consider),
        None => image.topic_names().for_each(consider),
    }
    let (count, names) = page.finish();
    let topics = names.iter().filter_map(|name| image.topic(name));
    (count, topics.map(|topic| describe(&context.node, topic, request.include_replicas)).collect())
}

/// Describes one topic. The counts come from the metadata, and the sizes and rates from this broker's replicas.
fn describe(node: &Node, described: &Described, include_replicas: bool) -> Topic {
    let mut topic = Topic {
        name: described.name.clone(),
        topic_id: described.id,
        is_internal: types::is_internal(&described.name),
        partition_count: described.partitions.len() as i32,
        replication_factor: described.replication_factor() as i32,
        ..Topic::default()
    };

    for partition in described.partitions.values() {
        topic.offline_count += i32::from(!partition.has_leader());
        // A replica that a reassignment is still adding does not make a partition under-replicated.
        topic.under_replicated_count += i32::from(partition.has_leader() && is_under_replicated(partition));
        topic.reassigning_count += i32::from(partition.is_reassigning());
    }

    // A broker without a replica of the topic reports no sizes or rates.
    let Some(local) = node.broker().partitions.topic_by_id(described.id) else { return topic };
    // The rates are the growth of the topic's counters since a recent reading of them.
    [topic.bytes_in_per_sec, topic.bytes_out_per_sec, topic.records_in_per_sec] =
        node.activity.rates.of_topic(described.id, local.counts());
    for partition in local.partitions() {
        let replica = Replica {
            partition: partition.number(),
            is_leader: partition.is_leader(),
            size_bytes: partition.size_on_disk() as i64,
            log_start_offset: partition.log_start(),
            high_watermark: partition.high_watermark(),
            log_end_offset: partition.log_end(),
            ..Replica::default()
        };

        topic.replica_bytes += replica.size_bytes;
        // Only leaders count here, so that the sum over all brokers has each partition once.
        if replica.is_leader {
            topic.leader_bytes += replica.size_bytes;
            topic.records = topic.records.saturating_add((replica.high_watermark - replica.log_start_offset).max(0));
        }
        if include_replicas {
            topic.replicas.push(replica);
        }
    }

    topic
}
