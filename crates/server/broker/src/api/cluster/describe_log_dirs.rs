//! DescribeLogDirs (35), versions 1–5: which partitions are in which directory, and how large they are.
//!
//! Behaviour: `null` topics mean all. A moving replica is listed twice: in its current directory, and with
//! `is_future_key` and the lag of the copy in its target. An offline directory has KAFKA_STORAGE_ERROR and no
//! partitions. Version notes: 3+ a top-level error; 4+ the volume's total and free space; 5 cordoned directories.
//! Authorization: Describe on the cluster.

use std::collections::{BTreeMap, BTreeSet};

use request_path::request::Context;
use security::{Operation, Resource};
use types::{ErrorCode, Str};
use wire::describe_log_dirs_response::{Partition, Result as DirectoryResult, Topic};
use wire::{DescribeLogDirsRequest, DescribeLogDirsResponse};

pub(crate) async fn handle(context: Context, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    if !context.allows(Operation::Describe, Resource::CLUSTER) {
        // Earlier versions have no top-level error, and get only an empty list.
        let error_code = if context.version() >= 3 { ErrorCode::ClusterAuthorizationFailed.code() } else { 0 };
        return DescribeLogDirsResponse { error_code, ..DescribeLogDirsResponse::default() };
    }

    let wanted: Option<BTreeSet<(Str, i32)>> = request.topics.map(|topics| {
        let topics = topics.into_iter();
        topics.flat_map(|topic| topic.partitions.into_iter().map(move |number| (topic.topic.clone(), number))).collect()
    });
    let local = &context.node.broker().partitions;
    // A requested partition without a replica on this broker is left out, without an error.
    let partitions = match wanted {
        Some(wanted) => wanted.iter().filter_map(|(topic, number)| local.topic(topic)?.partition(*number)).collect(),
        None => local.all(),
    };

    // The replicas by the index of their directory, and then by topic.
    let mut by_directory: BTreeMap<usize, BTreeMap<&str, Vec<Partition>>> = BTreeMap::new();
    for partition in &partitions {
        // For the current replica, the protocol defines the lag as the distance of its log end to the high watermark.
        let described = Partition {
            partition_index: partition.number(),
            partition_size: partition.size_on_disk() as i64,
            offset_lag: (partition.high_watermark() - partition.log_end()).max(0),
            is_future_key: false,
            ..Partition::default()
        };
        let mut add_replica = |directory: usize, described: Partition| {
            by_directory.entry(directory).or_default().entry(partition.topic_name()).or_default().push(described);
        };
        add_replica(partition.directory(), described);

        // A move to another directory builds a copy there, which Kafka calls the future replica. `progress` has the
        // size and the end offset of that copy.
        if let Some(moving) = context.node.broker().moves.under_way(partition) {
            let future = Partition {
                partition_index: partition.number(),
                partition_size: moving.progress.bytes() as i64,
                offset_lag: (partition.log_end() - moving.progress.end()).max(0),
                is_future_key: true,
                ..Partition::default()
            };
            add_replica(moving.target, future);
        }
    }

    let results = context.node.directories.iter().enumerate().map(|(index, directory)| {
        let topics = by_directory.remove(&index).unwrap_or_default().into_iter();
        // If the space cannot be read, both sizes are -1.
        let space = directory.space().ok();
        let offline = directory.is_offline();
        // A cordoned directory takes no new replicas.
        DirectoryResult {
            error_code: if offline { ErrorCode::KafkaStorageError.code() } else { 0 },
            log_dir: directory.path().display().to_string().into(),
            topics: if offline {
                Vec::new()
            } else {
                topics.map(|(name, partitions)| Topic { name: name.into(), partitions, ..Topic::default() }).collect()
            },
            total_bytes: space.map_or(-1, |space| space.total as i64),
            usable_bytes: space.map_or(-1, |space| space.available as i64),
            is_cordoned: context.node.directories.is_cordoned(directory.id()),
            ..DirectoryResult::default()
        }
    });

    DescribeLogDirsResponse { results: results.collect(), ..DescribeLogDirsResponse::default() }
}
