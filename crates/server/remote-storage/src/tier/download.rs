//! A replica of a compacted topic with unlimited local retention downloads the records that it lacks. The topic is then
//! readable without the store, and can become classic again.
//!
//! A classic topic is one without remote storage. The *chain* is the remote part of the log, and a *piece* is the range
//! of offsets that it takes from one segment.

use std::sync::Arc;

use replica_manager::partition::{Partition, Tiered};
use storage::Tiering;
use tiering::Chain;
use types::Offset;

use super::clean::{SEQUENTIAL, read};
use crate::remote::{Cursor, Remote, RemoteError};

/// Whether the replica must download records that only the store has.
pub(super) fn is_due(partition: &Partition) -> bool {
    needs_whole_log(partition) && partition.log().has_remote_only_records()
}

/// Whether the topic is tiered and compacted, with unlimited local retention.
pub(super) fn needs_whole_log(partition: &Partition) -> bool {
    let rules = *Tiered::of(partition).state().rules.lock();
    let is_unlimited = rules.local_retention_ms < 0 && rules.local_retention_bytes < 0;
    is_unlimited && rules.tiering != Tiering::Off && partition.log().options().compact
}

/// Returns true if the disk has the whole log now.
pub(super) async fn run(remote: &Arc<Remote>, partition: &Arc<Partition>) -> Result<bool, RemoteError> {
    let log = partition.log().clone();
    // Below the purged offset, the cleaner may have removed tombstones, so a download could bring deleted values back.
    // Local retention deletes the local segments there first.
    if !is_due(partition) || partition.local_start() < log.purged_offset()? {
        return Ok(false);
    }
    // This stops the local cleaner, which compacts only below the tiered end.
    log.set_tiered_end(0);
    // A follower's catalog may still list segments that a compaction has replaced.
    remote.catch_up(partition.key()).await?;
    let chain = remote.chain(partition)?;
    // The log start offset needs no producer snapshot.
    let no_producers = None;
    prepend(remote, partition, &chain, (chain.log().start, no_producers), is_due).await
}

/// Downloads the records from `start` on, and puts them in front of the local ones. `start` is the log start offset, or
/// else the start of a piece, and then `producers` is the producer snapshot at that offset. Returns false, and leaves
/// the log unchanged, if `is_wanted` ceases to hold during the download.
pub(super) async fn prepend(
    remote: &Arc<Remote>,
    partition: &Arc<Partition>,
    chain: &Chain,
    (start, producers): (Offset, Option<Vec<u8>>),
    is_wanted: fn(&Partition) -> bool,
) -> Result<bool, RemoteError> {
    let log = partition.log().clone();
    // The prefix collects the downloaded segments on the disk. It ends at the first local segment.
    let mut prefix = log.begin_prefix();
    if let Some(snapshot) = producers {
        prefix.set_producers(snapshot);
    }

    let offsets = start..prefix.end();
    // `covered_from` returns the first offset at or after its argument that no piece has.
    if chain.covered_from(offsets.start) < offsets.end {
        return Err(RemoteError::Gap(chain.covered_from(offsets.start)));
    }

    // Each piece becomes one local segment.
    for piece in chain.within(offsets.clone()) {
        // The log start offset can be inside a batch, so the first local segment starts where its remote one does.
        let base = if piece.start == chain.log().start { piece.segment.start } else { piece.start };
        tasks::block_in_place(|| prefix.begin_segment(base))?;
        // `SEQUENTIAL` makes a read wait for its download, and start those of the following chunks.
        let mut cursor = Cursor::new(remote, partition, chain, piece.start..piece.end.min(offsets.end), SEQUENTIAL);
        while !cursor.offsets.is_empty() {
            let batches = read(&mut cursor).await?;
            tasks::block_in_place(|| prefix.write(&batches))?;
            if !is_wanted(partition) {
                return Ok(false);
            }
        }
        // These aborted transactions form the segment's transaction index.
        let aborted = remote.aborted_in(&Tiered::of(partition).id(), piece, offsets.end).await?;
        tasks::block_in_place(|| prefix.end_segment(aborted))?;
    }

    // `Outdated` means that the partition has changed meanwhile, here so that it has no log directory.
    let directory = remote.logs.directories.at(partition.directory()).cloned().ok_or(RemoteError::Outdated)?;
    let prepend = move || {
        // The cleaner must see the new values before it removes any tombstone, so `reset` moves its checkpoint back
        // to the log start offset. A run of the cleaner records its end after it has released the log's lock, so the
        // reset is repeated afterwards.
        let reset = || directory.set_cleaned_to(&log, log.log_start_offset());
        Ok(log.prepend(prefix, reset)? && reset().map(|()| true)?)
    };

    // False means that the log was busy or has changed, and has not taken the prefix.
    if !remote.blocking(prepend).await? {
        return Err(RemoteError::Outdated);
    }
    tracing::info!(%partition, from = offsets.start, to = offsets.end, "downloaded remote records");
    Ok(true)
}
