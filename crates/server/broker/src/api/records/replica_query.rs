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

/// Handles one of four queries, which it distinguishes by their fields: adopt a follower's log start offset, upload
/// segments early, report this replica's high watermark, or check the batches in a range of the log and optionally
/// return them.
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

    // `vltava.durability` decides whether `progress` must fsync the log first.
    let durability = Durability::named(context.node.settings.get_str(config::key!("vltava.durability")));
    let directory = context.node.directories.at(partition.directory()).cloned();
    let result = tasks::blocking(move || {
        // A follower is short of disk space. It can evict (delete locally) only the segments that the leader has
        // uploaded to the object store.
        if let Some(offset) = request.upload_before() {
            return evict::upload_before(&partition, offset).map(|()| ReplicaReport::default());
        }
        // A query without a start offset requests the progress.
        if request.start_offset < 0 {
            return progress(&partition, durability);
        }

        let mut report = read(&partition, &request).unwrap_or_else(|error| failed(error.code()));
        // A gap is a range of offsets without a batch. An empty range is the query for the gap limits, the offsets
        // below which this log's gaps have a known cause, such as compaction. They are sent even if the read has
        // failed.
        // `explained` derives them from the log and from the directory's record of earlier compactions.
        if request.start_offset == request.end_offset {
            report.set_gap_limits(gaps::to_field(gaps::explained(partition.log(), directory.as_deref())?));
        }
        Ok(report)
    });
    // The outer error means that the blocking task has not completed, as after a panic. The inner one is the log's.
    result
        .await
        .map_or(failed(ErrorCode::KafkaStorageError), |report| report.unwrap_or_else(|error| failed(error.code())))
}

/// Moves the leader's log start offset towards a follower's, as far as those records are deleted or have expired. The
/// report has the resulting offset, with the deletion that explains it.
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

/// Reports this replica's high watermark, and the leader epoch of the record before it. The log is first fsynced up to
/// there, unless `vltava.durability` selects Kafka's behaviour.
fn progress(partition: &Partition, durability: Durability) -> Result<ReplicaReport, StorageError> {
    let next_offset = partition.high_watermark();
    if durability != Durability::Kafka {
        partition.log().sync_up_to(next_offset)?;
    }
    Ok(ReplicaReport { next_offset, last_epoch: partition.epoch_before(next_offset)?, ..Default::default() })
}

/// Verifies the batches in the queried range, up to `READ_BYTES`. The report says how far it got, and has the records
/// if they were requested.
fn read(partition: &Partition, request: &ReplicaQuery) -> Result<ReplicaReport, StorageError> {
    let log = partition.log();
    // A gap is a range of offsets without a batch. If gaps are rejected, each counts as lost records.
    let gaps = if request.rejects_gaps { Gaps::Rejected } else { Gaps::Allowed };
    match log.read_verified(request.start_offset..request.end_offset, READ_BYTES, gaps)? {
        Verified::Intact { records, next_offset } => {
            let records = if request.include_records { records.into() } else { Default::default() };
            Ok(ReplicaReport { next_offset, records, ..Default::default() })
        }
        Verified::Corrupt { reason, .. } => {
            // Start a repair of this replica, unless the query's stricter rule for gaps may have caused the failure.
            if let Some(segment) = log.segment_range(request.start_offset).filter(|_| gaps == Gaps::Allowed) {
                partition.note_corruption(segment.start, gaps, &reason);
            }
            Ok(failed(ErrorCode::CorruptMessage))
        }
    }
}
