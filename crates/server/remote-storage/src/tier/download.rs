//! A replica of a compacted topic with unlimited local retention downloads the records that it lacks. The topic is then
//! readable without the store, and can become classic again.

use std::sync::Arc;

use replica_manager::partition::{Partition, Tiered};
use storage::Tiering;
use tiering::Chain;
use types::Offset;

use super::clean::{SEQUENTIAL, read};
use crate::remote::{Cursor, Remote, RemoteError};

pub(super) fn is_due(partition: &Partition) -> bool {
    needs_whole_log(partition) && partition.log().has_remote_only_records()
}

pub(super) fn needs_whole_log(partition: &Partition) -> bool {
    let rules = *Tiered::of(partition).state().rules.lock();
    let is_unlimited = rules.local_retention_ms < 0 && rules.local_retention_bytes < 0;
    is_unlimited && rules.tiering != Tiering::Off && partition.log().options().compact
}

/// Returns true if the disk has the whole log now.
pub(super) async fn run(remote: &Arc<Remote>, partition: &Arc<Partition>) -> Result<bool, RemoteError> {
    let log = partition.log().clone();
    if !is_due(partition) || partition.local_start() < log.purged_offset()? {
        return Ok(false);
    }
    log.set_tiered_end(0);
    // A follower's catalog may still list segments that a compaction has replaced.
    remote.catch_up(partition.key()).await?;
    let chain = remote.chain(partition)?;
    prepend(remote, partition, &chain, (chain.log().start, None), is_due).await
}

/// Puts the records from `start` on in front of the local ones. That is the log start offset, or the start of a piece
/// with the producer snapshot there. Returns false if they are no longer wanted.
pub(super) async fn prepend(
    remote: &Arc<Remote>,
    partition: &Arc<Partition>,
    chain: &Chain,
    (start, producers): (Offset, Option<Vec<u8>>),
    is_wanted: fn(&Partition) -> bool,
) -> Result<bool, RemoteError> {
    let log = partition.log().clone();
    let mut prefix = log.begin_prefix();
    if let Some(snapshot) = producers {
        prefix.set_producers(snapshot);
    }

    let offsets = start..prefix.end();
    if chain.covered_from(offsets.start) < offsets.end {
        return Err(RemoteError::Gap(chain.covered_from(offsets.start)));
    }

    for piece in chain.within(offsets.clone()) {
        // The log start offset can be inside a batch.
        let base = if piece.start == chain.log().start { piece.segment.start } else { piece.start };
        tasks::block_in_place(|| prefix.begin_segment(base))?;
        let mut cursor = Cursor::new(remote, partition, chain, piece.start..piece.end.min(offsets.end), SEQUENTIAL);
        while !cursor.offsets.is_empty() {
            let batches = read(&mut cursor).await?;
            tasks::block_in_place(|| prefix.write(&batches))?;
            if !is_wanted(partition) {
                return Ok(false);
            }
        }
        let aborted = remote.aborted_in(&Tiered::of(partition).id(), piece, offsets.end).await?;
        tasks::block_in_place(|| prefix.end_segment(aborted))?;
    }

    let directory = remote.logs.directories.at(partition.directory()).cloned().ok_or(RemoteError::Outdated)?;
    let prepend = move || {
        // The cleaner must see the new values before it removes any tombstone. It records the end of a run after
        // releasing its lock, so once more afterwards.
        let reset = || directory.set_cleaned_to(&log, log.log_start_offset());
        Ok(log.prepend(prefix, reset)? && reset().map(|()| true)?)
    };

    if !remote.blocking(prepend).await? {
        return Err(RemoteError::Outdated);
    }
    tracing::info!(%partition, from = offsets.start, to = offsets.end, "downloaded remote records");
    Ok(true)
}
