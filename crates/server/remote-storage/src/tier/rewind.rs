//! The object store's part when a mirror truncates a tiered topic, in a failback or after a rehearsal.
//!
//! ```text
//!  every replica downloads ─▶ every replica saves and truncates on its disk (mirrors) ─▶ the leader deletes
//! ```
//!
//! The mirror's coordinator starts each step when the one before is complete, and each can be repeated. Segments with
//! truncated records must leave the store, because a rebuild prefers the highest leader epoch and the mirror's later
//! batches can have lower ones.
//!
//! A failback makes a topic the mirror of its former copy, so it loses the records that the new source lacks. A
//! `Rewind` has the end of the records that both sides have (`common_end`), and where the log must end (`target`). The
//! *catalog* lists the remote segments, and the *chain* is the selection of them that forms this log.

use std::sync::Arc;

use replica_manager::mirror_state::{Rewind, StoreStep};
use replica_manager::partition::{Mirrored, Partition, Tiered};
use tiering::{Chain, Cut, Event, PartitionCatalog};
use types::Offset;

use super::download;
use super::leader::Leader;
use crate::remote::{Remote, RemoteError};

/// Whether a failback is going to truncate this tiered log, or has just done so.
pub(super) fn is_due(partition: &Partition) -> bool {
    partition.log().is_tiered() && Mirrored::of(partition).with(|state| state.truncates()) == Some(true)
}

/// Does the next part of the replica's current step. `leader` is `None` on a follower. Returns true if more remains.
pub(super) async fn run(
    remote: &Arc<Remote>,
    partition: &Arc<Partition>,
    leader: Option<&Leader<'_>>,
) -> Result<bool, RemoteError> {
    let mirrored = Mirrored::of(partition);
    let epoch = leader.map_or_else(|| partition.leader_epoch(), |leader| leader.epoch);
    // There is nothing to do without a step, or if the flag says that it is done in this leader epoch already.
    let Some((step, false)) = mirrored.with(|state| state.store_step(partition.number(), epoch)).flatten() else {
        return Ok(false);
    };
    let has_more = match (step, leader) {
        (StoreStep::Download(rewind), _) => download_next(remote, partition, rewind).await?,
        (StoreStep::Delete(offset), Some(leader)) => leader.delete_from(offset).await?,
        // Only the leader deletes, so a follower has finished this step.
        (StoreStep::Delete(_), None) => false,
    };
    if !has_more {
        mirrored.with(|state| state.finish_store_step(step, epoch));
    }
    Ok(has_more)
}

/// Downloads the remote records that the truncation needs on the disk.
/// Returns false if the disk has all that is needed. A download can show that a transaction starts still earlier.
async fn download_next(remote: &Arc<Remote>, partition: &Arc<Partition>, rewind: Rewind) -> Result<bool, RemoteError> {
    if !partition.log().has_remote_only_records() {
        return Ok(false);
    }
    remote.catch_up(partition.key()).await?;
    let chain = remote.chain(partition)?;
    let needed = first_needed(remote, partition, &chain, rewind).await?;
    if needed.max(chain.log().start) >= partition.local_start() {
        return Ok(false);
    }

    // Only the end of a whole segment has a producer snapshot.
    let start = match chain.pieces().iter().rfind(|piece| piece.end <= needed && piece.is_whole()) {
        Some(before) => {
            let state = remote.start_state(&Tiered::of(partition).id(), &before.segment).await?;
            (state.offset, Some(state.producers))
        }
        // The log start offset needs no producer snapshot.
        None => (chain.log().start, None),
    };
    // This puts the records from `start` on in front of the local ones. It returns false if `is_due` has ceased to
    // hold.
    download::prepend(remote, partition, &chain, start, is_due).await
}

/// The replica saves the truncated records and the transactions that lose their markers. It must also keep the records
/// of each segment that is deleted.
/// So this returns the first offset that must be on the disk.
async fn first_needed(
    remote: &Remote,
    partition: &Partition,
    chain: &Chain,
    Rewind { common_end, target }: Rewind,
) -> Result<Offset, RemoteError> {
    let mut needed = common_end;
    if (partition.local_start()..partition.log_end()).contains(&common_end) {
        let log = partition.log().clone();
        // A transaction that is open at the start of the segment with `common_end` has begun earlier, at the last
        // stable offset of that start.
        let state = remote.blocking(move || log.start_state(common_end)).await?;
        needed = state.last_stable_offset().filter(|offset| *offset < state.offset).unwrap_or(common_end);
    }
    // A segment that spans the target is deleted whole, with its records before the target.
    let deleted = chain.pieces().iter().find(|piece| piece.start < target && piece.segment.end > target);
    Ok(deleted.map_or(needed, |segment| segment.start.min(needed)))
}

impl Leader<'_> {
    /// On the partition's leader, deletes the next few remote segments that end after this offset. Returns true if it
    /// has deleted some, and must be called again.
    async fn delete_from(&self, offset: Offset) -> Result<bool, RemoteError> {
        let remote = self.remote;
        // `owner` fails unless this cluster owns the store. `catch_up` waits until this broker has read all committed
        // catalog records of the partition, and `check` fails if a later leader exists.
        remote.owner().await?;
        remote.catch_up(self.id.key()).await?;
        self.check()?;

        // A rebuild restores a lost log from the objects in the store. The name of this empty object tells it to ignore
        // what earlier leaders have stored beyond the offset. It is written once, after the catalog has all affected
        // segments.
        let name = Cut { leader_epoch: self.epoch, offset }.name(&self.id);
        // The object is empty, so the size limit of the read is 0.
        match remote.store.get(&name, 0).await {
            Err(error) if error.is_not_found() => {
                // The catalog can have lost segments, which a rebuild would still find. `register` adds them again, so
                // that they are deleted below.
                let mut stored = remote.list_segments(&self.id).await?;
                stored.retain(|segment| segment.end > offset);
                remote.register(&self.id, &stored).await?;
                remote.store.put(&name, Default::default()).await?;
            }
            read => drop(read?),
        }

        // Each segment is paired with the catalog event that records the start of its deletion.
        let truncated = |catalog: &PartitionCatalog| -> Vec<_> {
            catalog
                .all()
                .filter(|segment| segment.end > offset)
                .map(|segment| (segment.clone(), Event::DeleteStarted))
                .collect()
        };
        // The catalog has no entry for a partition without segments. The second `check` ensures that the list has no
        // segment of a later leader.
        let segments = remote.catalog.with(self.id.key(), truncated)?.unwrap_or_default();
        self.check()?;
        if !segments.is_empty() {
            return remote.delete_segments(&self.id, self.epoch, segments).await.map(|()| true);
        }

        // A deleted segment may have had earlier records too. The log rolls, because they are copied again only when
        // their local segment is closed.
        let log = self.partition.log().clone();
        remote.blocking(move || log.roll().map(drop)).await?;
        // Wake the task that backs up the log start and tiered offsets.
        remote.logs.partitions.store().uploads.log_start_moved.notify_one();
        Ok(false)
    }
}
