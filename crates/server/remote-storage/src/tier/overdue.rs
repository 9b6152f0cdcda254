//! Retention on a disk that runs short, without the store.
//!
//! Normally a segment is uploaded before retention deletes it, and the leader first checks the store's owner. So an
//! outage of the store would keep expired records until the disk is full. The leader therefore deletes them as
//! DeleteRecords does, which needs only the disk. The objects go when the store returns.

use std::sync::Arc;

use conditions::table::cluster::DISK_LOW;
use replica_manager::partition::Partition;
use storage::{Log, LogDirectory, StorageError};
use tiering::Chain;
use types::{Offset, TimestampMs};

use crate::remote::{Remote, RemoteError};

/// Applies retention to the replicas of one directory that this broker leads.
pub(super) async fn expire(
    remote: &Arc<Remote>,
    directory: &Arc<LogDirectory>,
    mut replicas: Vec<Arc<Partition>>,
) -> Result<(), RemoteError> {
    replicas.retain(|replica| replica.is_leader() && replica.log().options().delete);
    if replicas.is_empty() {
        return Ok(());
    }

    let shared_remote = remote.clone();
    let directory = directory.clone();
    let work = move || {
        for partition in replicas {
            if let Err(error) = expire_one(&shared_remote, &directory, &partition) {
                tracing::debug!(%partition, %error, "cannot apply retention without the object store");
            }
        }
        Ok(())
    };
    remote.blocking(work).await
}

/// Deletes one leader's expired records, and logs that as an automatic repair.
fn expire_one(remote: &Remote, directory: &LogDirectory, partition: &Partition) -> Result<(), RemoteError> {
    let log = partition.log();
    let now_ms = remote.logs.clock.now_ms();
    let end = expired_end(log, &*remote.chain(partition)?, now_ms)?;
    // A mirror's copy and a former leader reject the deletion.
    if end <= log.local_start_offset() || partition.delete_records(end).is_err() {
        return Ok(());
    }

    // Wake the fetches, checkpoint the new log start offset, and then remove the segments below it.
    partition.announce_log_start();
    directory.store_log_starts(std::slice::from_ref(log))?;
    remote.logs.directories.retain(log, now_ms);
    let what = format!(
        "deleted the expired records of {partition} before offset {end}, to free disk space without the object store"
    );
    remote.logs.conditions.repaired(&DISK_LOW, what);
    Ok(())
}

/// The end of the closed local segments that `retention.ms` or `retention.bytes` no longer keep.
/// `chain` lists the log's segments in the object store. Returns the start of the local log if nothing may be deleted.
fn expired_end(log: &Log, chain: &Chain, now_ms: TimestampMs) -> Result<Offset, StorageError> {
    let options = log.options();
    let start = log.local_start_offset();
    // A negative limit means none.
    let oldest_ms = if options.retention_ms < 0 { TimestampMs::MIN } else { now_ms - options.retention_ms };
    let allowed = u64::try_from(options.retention_bytes).unwrap_or(u64::MAX);

    // `excess` is the number of bytes by which the whole log, remote and local, exceeds `retention.bytes`.
    let excess = (chain.size_below(start) + log.size_from(start)).saturating_sub(allowed);
    // Deleting local records raises the log start offset past all older ones, which only the store has. So `chain` must
    // list those without a gap, and all must have expired. `covered_from` returns the first offset from the log start
    // offset on that `chain` lacks, and `retained_from` the log start offset after retention of the remote segments.
    if chain.covered_from(chain.log().start) < start || chain.retained_from(oldest_ms, excess, start) < start {
        return Ok(start);
    }

    let mut end = start;
    while let Some(segment) = log.local_segment(end)? {
        // `newest_ms` is the segment's largest timestamp. `newer_bytes` is the size of all later segments: if they
        // reach `retention.bytes` alone, this one is not needed.
        let has_expired = segment.newest_ms < oldest_ms || segment.newer_bytes >= allowed;
        if !has_expired || segment.is_active || segment.offsets.end > log.high_watermark() {
            break;
        }
        end = segment.offsets.end;
    }
    Ok(end)
}
