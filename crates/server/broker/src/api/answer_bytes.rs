//! Estimates how much memory a response needs beyond what its request suggests. Some responses list a whole collection,
//! which is in memory twice: as a struct and encoded. An estimate that is too high only makes the request queue with
//! other large work, so Metadata and OffsetFetch, which all consumers send, get a closer estimate.

use std::any::Any;

use broker_state::node::Node;
use metadata::ClusterImage;
use replica_manager::memory::ELEMENT_BYTES;
use wire::{Api, MetadataRequest, OffsetFetchRequest, metadata_request};

use super::cluster::describe_activity;

/// The approximate memory needed to describe all configs of one topic or group.
const SETTINGS_BYTES: usize = 32 * 1024;

/// Returns the estimate in bytes for a request of this API that has `named` elements. `request` is the decoded
/// request, of the type that belongs to `api`. The elements are the entries of its lists, such as topics or partitions.
/// `ELEMENT_BYTES` is the approximate memory of one, from decoding to the response. A factor of 2 stands for the struct
/// and its encoded form.
pub(super) fn answer_bytes(node: &Node, api: Api, request: &dyn Any, named: usize) -> usize {
    use Api::*;
    // The usage is the approximate memory of the committed offsets and of the members in this broker's groups.
    let groups = || node.broker().groups.usage();
    match api {
        Metadata => listed_partitions(&node.cluster.image(), request.downcast_ref()) * ELEMENT_BYTES,
        // With a null list of topics, these requests cover all partitions.
        DescribeLogDirs | ElectLeaders => node.cluster.image().partition_count() * ELEMENT_BYTES,
        // The response to CreateTopics lists each new topic's configs too.
        DescribeConfigs | CreateTopics => named * SETTINGS_BYTES,
        // Only the named offsets are returned, each with at most the maximum metadata.
        OffsetFetch if request.downcast_ref().is_some_and(names_its_partitions) => {
            let max_metadata_bytes = node.settings.get_int("offset.metadata.max.bytes") as usize;
            2 * groups().offset_bytes().min(named * max_metadata_bytes)
        }
        OffsetFetch | ListGroups => 2 * groups().offset_bytes(),
        DescribeGroups | ConsumerGroupDescribe | StreamsGroupDescribe | ShareGroupDescribe => {
            2 * groups().member_bytes()
        }
        // A group stores only the number of each partition, so its description is many times larger than the group. But
        // each named element lists every partition at most once.
        DescribeShareGroupOffsets => (16 * groups().member_bytes())
            .min(named.saturating_mul(node.cluster.image().partition_count() * ELEMENT_BYTES)),
        // `remembered` counts the bytes that the transactional ids take in all of this broker's coordinators.
        DescribeTransactions | ListTransactions => 2 * node.broker().markers.remembered().get(),
        // This is Vltava's own API. Its response depends on the query that the request carries.
        DescribeActivity => {
            request.downcast_ref().map_or(0, |request| describe_activity::response_bytes(node, request))
        }
        // `producer_bytes` is the memory of the producer state of all logs on this node.
        DescribeProducers => node.memory.logs.producer_bytes(),
        // `entry_bytes` is the memory of all configs, quotas, ACLs, SCRAM credentials and delegation tokens.
        DescribeAcls
        | DeleteAcls
        | DescribeClientQuotas
        | DescribeUserScramCredentials
        | DescribeDelegationToken
        | ListConfigResources => 2 * node.cluster.image().entry_bytes(),
        // Any other response is small, or proportional to its request.
        _ => 0,
    }
}

/// The number of partitions that the Metadata response lists, given the cluster's metadata in `image`.
fn listed_partitions(image: &ClusterImage, request: Option<&MetadataRequest>) -> usize {
    let partitions = |requested: &metadata_request::Topic| {
        let topic = image.topic_by_id(requested.topic_id).or_else(|| image.topic(requested.name.as_deref()?));
        topic.map_or(0, |topic| topic.partitions.len())
    };
    match request.and_then(|request| request.topics.as_deref()) {
        // An empty list means all in version 0.
        None | Some([]) => image.partition_count(),
        Some(topics) => topics.iter().map(partitions).sum::<usize>().min(image.partition_count()),
    }
}

/// Whether the request lists its partitions. A null list of topics requests all offsets of a group.
fn names_its_partitions(request: &OffsetFetchRequest) -> bool {
    match &request.groups[..] {
        // Before version 8 the request has a single group, whose topics are at the top level.
        [] => request.topics.is_some(),
        groups => groups.iter().all(|group| group.topics.is_some()),
    }
}
