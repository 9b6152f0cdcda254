//! Responds to another replica's query (`peers/query.rs`) for compaction, a repair or eviction, as leader or as
//! follower.
//!
//! Authorization: ClusterAction on the cluster.

use std::sync::Arc;

use log_upkeep::scrub::READ_BYTES;
use remote_storage::tier::evict;
use replica_manager::partition::{Durability, LogStart, Partition, gaps};
use request_path::request::Context;
use security::{Operation, Resource};
use storage::{Gaps, StorageError, Verified};
use types::ErrorCode;
use wire::{ReplicaQuery, ReplicaReport};

pub(crate) async fn handle(context: Context, request: ReplicaQuery) -> ReplicaReport {
    if !context.allows(Operation::ClusterAction, Resource::CLUSTER) {
        return failed(ErrorCode::ClusterAuthorizationFailed);
    }

    let topic = context.node.broker().partitions.topic_by_id(request.topic_id);
    let Some(partition) = topic.and_then(|topic| topic.partition(request.partition)) else {
        return failed(ErrorCode::NotLeaderOrFollower);
    };
    if let Some(start) = request.log_start().map(LogStart::from_field) {
        return adopt_log_start(&context, partition, start).await.unwrap_or_else(failed);
    }

    let durability = Durability::named(context.node.settings.get_str(config::key!("vltava.durability")));
    let directory = context.node.directories.at(partition.directory()).cloned();
    let result = tasks::blocking(move || {
        if let Some(offset) = request.upload_before() {
            return evict::upload_before(&partition, offset).map(|()| ReplicaReport::default());
        }
        if request.start_offset < 0 {
            return progress(&partition, durability);
        }

        let mut report = read(&partition, &request).unwrap_or_else(|error| failed(error.code()));
        // An empty range is the query for the limits.
        if request.start_offset == request.end_offset {
            report.set_gap_limits(gaps::to_field(gaps::explained(partition.log(), directory.as_deref())?));
        }
        Ok(report)
    });
    result
        .await
        .map_or(failed(ErrorCode::KafkaStorageError), |report| report.unwrap_or_else(|error| failed(error.code())))
}

async fn adopt_log_start(
    context: &Context,
    partition: Arc<Partition>,
    start: LogStart,
) -> Result<ReplicaReport, ErrorCode> {
    let directory = context.node.directories.at(partition.directory()).ok_or(ErrorCode::KafkaStorageError)?.clone();
    let adopt = move || partition.adopt_log_start(&directory, start).map(|()| partition.explained_log_start());
    let own = tasks::blocking(adopt).await.map_err(|_| ErrorCode::KafkaStorageError)??;
    let mut report = ReplicaReport::default();
    report.set_log_start(own.to_field());
    Ok(report)
}

fn failed(code: ErrorCode) -> ReplicaReport {
    ReplicaReport { error_code: code.code(), ..Default::default() }
}

fn progress(partition: &Partition, durability: Durability) -> Result<ReplicaReport, StorageError> {
    let next_offset = partition.high_watermark();
    if durability != Durability::Kafka {
        partition.log().sync_up_to(next_offset)?;
    }
    Ok(ReplicaReport { next_offset, last_epoch: partition.epoch_before(next_offset)?, ..Default::default() })
}

fn read(partition: &Partition, request: &ReplicaQuery) -> Result<ReplicaReport, StorageError> {
    let log = partition.log();
    let gaps = if request.rejects_gaps { Gaps::Rejected } else { Gaps::Allowed };
    match log.read_verified(request.start_offset..request.end_offset, READ_BYTES, gaps)? {
        Verified::Intact { records, next_offset } => {
            let records = if request.include_records { records.into() } else { Default::default() };
            Ok(ReplicaReport { next_offset, records, ..Default::default() })
        }
        Verified::Corrupt { reason, .. } => {
            if let Some(segment) = log.segment_range(request.start_offset).filter(|_| gaps == Gaps::Allowed) {
                partition.note_corruption(segment.start, gaps, &reason);
            }
            Ok(failed(ErrorCode::CorruptMessage))
        }
    }
}
