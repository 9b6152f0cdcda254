//! AlterReplicaLogDirs (34), versions 1–2: moves replicas between directories of this node.
//!
//! Behaviour: a directory that is not in `log.dirs` fails with LOG_DIR_NOT_FOUND, an unknown partition with
//! UNKNOWN_TOPIC_OR_PARTITION, and one without a local replica with REPLICA_NOT_AVAILABLE. An offline directory or
//! partition fails with KAFKA_STORAGE_ERROR, and a cordoned directory with INVALID_REPLICA_ASSIGNMENT. A replica that
//! is already in the target directory succeeds at once. The response is sent when the moves have started, and
//! DescribeLogDirs reports their progress. A request for another directory replaces a running move, and one for the
//! current directory cancels it. Authorization: Alter on the cluster. Skipped: choosing the directory of a replica that
//! this broker does not have yet.

use std::path::Path;

use log_upkeep::moves;
use request_path::request::Context;
use security::{Operation, Resource};
use types::ErrorCode;
use wire::alter_replica_log_dirs_response::{Partition, Result as TopicResult};
use wire::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};

pub(crate) async fn handle(context: Context, request: AlterReplicaLogDirsRequest) -> AlterReplicaLogDirsResponse {
    let allowed = context.allows(Operation::Alter, Resource::CLUSTER);
    let mut results = Vec::new();
    for dir in request.dirs {
        let target = context.node.directories.iter().position(|directory| directory.path() == Path::new(&*dir.path));
        for topic in dir.topics {
            let partitions = topic.partitions.iter().map(|&number| {
                let code = if allowed {
                    move_replica(&context, target, &topic.name, number)
                } else {
                    ErrorCode::ClusterAuthorizationFailed
                };
                Partition { partition_index: number, error_code: code.code(), ..Partition::default() }
            });
            let partitions = partitions.collect();
            results.push(TopicResult { topic_name: topic.name, partitions, ..TopicResult::default() });
        }
    }
    AlterReplicaLogDirsResponse { results, ..AlterReplicaLogDirsResponse::default() }
}

/// Starts moving one replica, and returns the partition's error code. `target` is the directory's index in `log.dirs`,
/// or `None` if the path is not there.
fn move_replica(context: &Context, target: Option<usize>, topic: &str, number: i32) -> ErrorCode {
    let Some(target) = target else { return ErrorCode::LogDirNotFound };
    let partition = context.node.broker().partitions.topic(topic).and_then(|topic| topic.partition(number));
    let directories = &context.node.directories;
    // A cordoned directory takes no new replicas, but one that is already there may stay.
    let is_cordoned = directories.at(target).is_some_and(|directory| directories.is_cordoned(directory.id()));
    match partition {
        // `why_missing` tells an unknown partition from an offline replica, and from one that is on other brokers.
        None => match context.node.why_missing(topic, number) {
            // Kafka's reassignment tool retries only this code while it waits for a new replica.
            ErrorCode::NotLeaderOrFollower => ErrorCode::ReplicaNotAvailable,
            code => code,
        },
        Some(partition) if is_cordoned && partition.directory() != target => ErrorCode::InvalidReplicaAssignment,
        Some(partition) => moves::begin(&context.node.broker().moves, &partition, target),
    }
}
