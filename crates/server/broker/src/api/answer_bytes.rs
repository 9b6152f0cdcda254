//! Estimates how much memory a response needs beyond what its request suggests. Some responses list a whole collection,
//! which is in memory twice: as a struct and encoded. An estimate that is too high only makes the request queue with
//! other large work, so the two requests that every client sends get a closer estimate.

use std::any::Any;

use broker_state::node::Node;
use metadata::ClusterImage;
use replica_manager::memory::ELEMENT_BYTES;
use wire::{Api, MetadataRequest, OffsetFetchRequest, metadata_request};

use super::cluster::describe_activity;

/// The approximate memory needed to describe all configs of one topic or group.
const SETTINGS_BYTES: usize = 32 * 1024;

/// Returns the estimate for a request of this API that has `named` elements.
pub(super) fn answer_bytes(node: &Node, api: Api, request: &dyn Any, named: usize) -> usize {
    use Api::*;
    let groups = || node.broker().groups.usage();
    match api {
        Metadata => listed_partitions(&node.cluster.image(), request.downcast_ref()) * ELEMENT_BYTES,
        DescribeLogDirs | ElectLeaders => node.cluster.image().partition_count() * ELEMENT_BYTES,
        DescribeConfigs | CreateTopics => named * SETTINGS_BYTES,
        OffsetFetch if request.downcast_ref().is_some_and(names_its_partitions) => {
            let each = node.settings.get_int("offset.metadata.max.bytes") as usize;
            2 * groups().offset_bytes().min(named * each)
        }
        OffsetFetch | ListGroups => 2 * groups().offset_bytes(),
        DescribeGroups | ConsumerGroupDescribe | StreamsGroupDescribe | ShareGroupDescribe => {
            2 * groups().member_bytes()
        }
        // A group stores only the number of each partition.
        DescribeShareGroupOffsets => (16 * groups().member_bytes())
            .min(named.saturating_mul(node.cluster.image().partition_count() * ELEMENT_BYTES)),
        DescribeTransactions | ListTransactions => 2 * node.broker().markers.remembered().get(),
        DescribeActivity => {
            request.downcast_ref().map_or(0, |request| describe_activity::response_bytes(node, request))
        }
        DescribeProducers => node.memory.logs.producer_bytes(),
        DescribeAcls
        | DeleteAcls
        | DescribeClientQuotas
        | DescribeUserScramCredentials
        | DescribeDelegationToken
        | ListConfigResources => 2 * node.cluster.image().entry_bytes(),
        _ => 0,
    }
}

fn listed_partitions(image: &ClusterImage, request: Option<&MetadataRequest>) -> usize {
    let partitions = |asked: &metadata_request::Topic| {
        let topic = image.topic_by_id(asked.topic_id).or_else(|| image.topic(asked.name.as_deref()?));
        topic.map_or(0, |topic| topic.partitions.len())
    };
    match request.and_then(|request| request.topics.as_deref()) {
        // An empty list means all in version 0.
        None | Some([]) => image.partition_count(),
        Some(topics) => topics.iter().map(partitions).sum::<usize>().min(image.partition_count()),
    }
}

fn names_its_partitions(request: &OffsetFetchRequest) -> bool {
    match &request.groups[..] {
        [] => request.topics.is_some(),
        groups => groups.iter().all(|group| group.topics.is_some()),
    }
}
