//! Finds records that a replica has and that the store lacks within its segments, and uploads them. Such a *hole* comes
//! from a version that uploaded unconfirmed gaps, or from a leader that could not know of this copy.
//!
//! Every replica compares each remote segment with its own log, once after its start or after the upload, and again
//! before it deletes its copy. It compares sizes, and downloads the segment only if they differ. Two copies with
//! different gaps can have the same size, so before a deletion it also searches its inherited offsets for a gap.
//!
//! The whole copy may be on a follower, so any replica uploads a replacement. That has a higher generation than the
//! segments that it shadows, which the leader then deletes. It enters the catalog only when it is complete, because the
//! leader aborts the unfinished copies of others.
//!
//! The *chain* is the remote part of the log, and a *piece* is the range of offsets that it takes from one segment. The
//! *catalog* lists all segments in the store. *Inherited* offsets come from a broker that does not record its gaps, so
//! a gap there may be a loss.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use batch::Batches;
use replica_manager::partition::{Partition, Tier, Tiered};
use storage::{StorageError, Tiering};
use tiering::{Author, Chain, Piece, RemoteSegment};
use types::{Offset, Uuid, canary};

use super::Manager;
use super::clean::{SEQUENTIAL, read};
use super::gaps::{self, GapCheck};
use super::upload::{Draft, SegmentWriter, read_local};
use crate::remote::{Cursor, Remote, RemoteError};

/// The remote segments that one round compares.
const MAX_SEGMENTS: usize = 32;
/// One attempt to compare a follower's whole log ends after this time.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(5);

/// Compares the next few remote segments, and replaces the first that has a hole. Returns true if there may be more.
/// `check` keeps the progress of the search for gaps in the local segment to upload, so a retry does not read it again.
pub(super) async fn fill(manager: &Manager, partition: &Partition, check: &mut GapCheck) -> Result<bool, RemoteError> {
    let remote = &manager.remote;
    if !is_compared(partition) {
        return Ok(false);
    }
    let chain = remote.chain(partition)?;
    // Below `compared_end`, the store lacks no local batch. Below `thorough_end`, a comparison also searches the local
    // log for gaps.
    let Tier { compared_end, thorough_end, .. } = Tiered::of(partition).state();
    let thorough_before = thorough_end.load(Ordering::Relaxed);
    let start = compared_end.load(Ordering::Relaxed).max(partition.local_start());

    let pieces = chain.from(start);
    for piece in pieces.iter().take(MAX_SEGMENTS) {
        match find(remote, partition, &chain, piece, start).await {
            Ok(Some(hole)) => return replace(manager, partition, &chain, piece, hole, check).await,
            // A missing or corrupt object is skipped. The check before the local deletion has it copied again.
            Err(error) if !error.is_loss() => return Err(error),
            // A thorough comparison was requested meanwhile, so this result must not move `compared_end`.
            _ if thorough_end.load(Ordering::Relaxed) != thorough_before => return Ok(true),
            Ok(None) | Err(_) => compared_end.store(piece.end, Ordering::Relaxed),
        }
    }
    Ok(pieces.len() > MAX_SEGMENTS)
}

/// Fails if the local log has a batch that this piece lacks, and has [`fill`] upload it.
pub(super) async fn check_whole(
    remote: &Arc<Remote>,
    partition: &Partition,
    chain: &Chain,
    piece: &Piece,
) -> Result<(), RemoteError> {
    if !is_compared(partition) {
        return Ok(());
    }
    require_thorough(remote, partition, piece.end).await?;

    let tier = Tiered::of(partition).state();
    let start = partition.local_start();
    // The rest of a piece takes a download to measure. It was compared when its first local segment was deleted.
    let was_compared = piece.start < start && piece.end <= tier.compared_end.load(Ordering::Relaxed);
    if was_compared {
        return Ok(());
    }

    let Some(hole) = find(remote, partition, chain, piece, start).await? else { return Ok(()) };
    // Moving `compared_end` back makes `fill` find the hole.
    if tier.compared_end.fetch_min(hole, Ordering::Relaxed) > hole {
        tier.changed.notify_one();
    }
    Err(RemoteError::Hole(hole))
}

/// How a follower's log compares with the store.
pub(super) enum Comparison {
    /// The store needs nothing from this log.
    Stored,
    /// A remote segment may lack records, and [`fill`] has yet to examine it.
    Differs,
    /// The catalog or the store has not shown that it has the records from this offset on.
    UnknownFrom(Offset),
}

/// Compares the whole log of a follower whose leader has only later records on its disk, and starts at `log_start`.
pub(super) async fn compare(remote: &Arc<Remote>, partition: &Partition, log_start: Offset) -> Comparison {
    // A cluster that rehearses a restore could not upload a replacement.
    if !is_compared(partition) || remote.is_read_only() {
        return Comparison::Stored;
    }
    let needed = log_start.max(partition.local_start());
    // The first offset that the store is not known to have. It keeps its progress if the comparison fails or times out.
    let mut unknown = needed;
    // The result is `None` after an error.
    let differs = async {
        remote.catalog.loaded(partition.key()).await.ok()?;
        // If the follower skips to its leader's records, it deletes its whole log. So its inherited offsets are
        // searched for gaps too.
        require_thorough(remote, partition, partition.log_end()).await.ok()?;
        let chain = remote.chain(partition).ok()?;
        // This broker's catalog can be older than the leader's.
        let covered_end = chain.covered_from(needed);
        let compared_end = Tiered::of(partition).state().compared_end.load(Ordering::Relaxed);
        let start = compared_end.max(partition.local_start());
        unknown = start.clamp(needed, covered_end);

        for piece in chain.within(start..covered_end).iter().filter(|piece| piece.end > needed) {
            if may_differ(remote, partition, piece, piece.start.max(start)..piece.end).await.ok()? {
                return Some(true);
            }
            unknown = piece.end;
        }
        Some(false)
    };

    match tasks::timeout(COMPARE_TIMEOUT, differs).await.flatten() {
        Some(true) => Comparison::Differs,
        // After an error or a timeout, the result depends on how far the comparison has come.
        _ if unknown >= partition.log_end() => Comparison::Stored,
        _ => Comparison::UnknownFrom(unknown),
    }
}

/// Requires a thorough comparison of the inherited offsets before `end`, which also searches them for gaps. That is
/// done only on demand, because reading them all at each start would take too long.
async fn require_thorough(remote: &Remote, partition: &Partition, end: Offset) -> Result<(), RemoteError> {
    let tier = Tiered::of(partition).state();
    let limits = gaps::gap_limits(remote, partition).await?;
    let end = end.min(limits.inherited);
    // Only inherited offsets on the disk can have a gap without a known cause. Below `known`, gaps have one.
    if end > limits.known.max(partition.local_start()) {
        let before = tier.thorough_end.fetch_max(end, Ordering::Relaxed);
        if before < end {
            // What was compared only by its size is compared again.
            tier.compared_end.fetch_min(before, Ordering::Relaxed);
        }
    }
    Ok(())
}

/// Whether this log is compared with the store at all.
/// Each copy of a compacted log has gaps of its own, and filling them could bring a deleted key back.
fn is_compared(partition: &Partition) -> bool {
    let log = partition.log();
    // A canary is a deliberate bug that only tests turn on.
    log.is_tiered() && log.size() > 0 && !log.options().compact && !canary::planted("remote-hole-stays")
}

/// The offset from which neither the local log nor the store was ever compacted.
async fn uncompacted_start(remote: &Remote, partition: &Partition, chain: &Chain) -> Result<Offset, RemoteError> {
    let log = partition.log().clone();
    // Below the purged offset, the local cleaner may have removed tombstones. Below `known`, gaps have a known cause,
    // such as compaction.
    let purged = remote.blocking(move || log.purged_offset()).await?;
    Ok(gaps::gap_limits(remote, partition).await?.known.max(purged).max(chain.rewritten_end()))
}

/// The first offset from `start` on at which the local log has a batch, and this piece has none.
async fn find(
    remote: &Arc<Remote>,
    partition: &Partition,
    chain: &Chain,
    piece: &Piece,
    start: Offset,
) -> Result<Option<Offset>, RemoteError> {
    let offsets = uncompacted_start(remote, partition, chain).await?.max(start).max(piece.start)..piece.end;
    if offsets.is_empty() || !may_differ(remote, partition, piece, offsets.clone()).await? {
        return Ok(None);
    }

    // The sizes allow a difference, so the piece is downloaded, and each of its gaps is looked up in the local log.
    let mut expected = offsets.start;
    let mut cursor = Cursor::new(remote, partition, chain, offsets.clone(), SEQUENTIAL);
    while !cursor.offsets.is_empty() {
        let batches = read(&mut cursor).await?;
        let mut remote_gaps = Vec::new();
        for batch in Batches::stored(&batches).map_while(Result::ok) {
            // A compressed message of format 0 or 1 stores only its last offset.
            if batch.base_offset() > expected && !batch.is_legacy() {
                remote_gaps.push(expected..batch.base_offset());
            }
            expected = batch.next_offset();
        }
        for gap in remote_gaps {
            if let Some(hole) = first_local_batch(remote, partition, gap).await? {
                return Ok(Some(hole));
            }
        }
    }
    // The piece can also lack batches after its last one.
    first_local_batch(remote, partition, expected..offsets.end).await
}

/// False if the piece has every local batch at these offsets.
async fn may_differ(
    remote: &Arc<Remote>,
    partition: &Partition,
    piece: &Piece,
    offsets: Range<Offset>,
) -> Result<bool, RemoteError> {
    let id = Tiered::of(partition).id();
    // These are byte positions in the remote segment.
    let start = remote.bytes_before(&id, piece, offsets.start).await?;
    let end = remote.bytes_before(&id, piece, offsets.end).await?;
    let thorough = offsets.start..offsets.end.min(Tiered::of(partition).state().thorough_end.load(Ordering::Relaxed));
    let log = partition.log().clone();

    match remote.blocking(move || log.bytes_between(offsets)).await {
        Ok(local_bytes) if local_bytes != u64::from(end.saturating_sub(start)) => Ok(true),
        // Only the offsets that need a thorough comparison are searched, and that range can be empty.
        // Equal sizes prove nothing if the local log has a gap too.
        Ok(_) => gaps::has_gap(remote, partition, thorough).await,
        Err(RemoteError::Log(StorageError::Corrupt { .. })) => Ok(true),
        Err(error) => Err(error),
    }
}

/// The first offset in this range at which the local log has a batch, even a corrupt one, which a repair can restore.
async fn first_local_batch(
    remote: &Remote,
    partition: &Partition,
    mut offsets: Range<Offset>,
) -> Result<Option<Offset>, RemoteError> {
    while !offsets.is_empty() {
        let log = partition.log().clone();
        let range = offsets.clone();
        match remote.blocking(move || log.gap_at(range)).await? {
            Some(gap) if !gap.is_empty() => offsets.start = gap.end,
            // The range starts with a batch, or the log is corrupt there.
            _ => return Ok(Some(offsets.start)),
        }
    }
    Ok(None)
}

/// Replaces `piece`, which lacks the batch at the offset `hole`, by uploading the local segment that has it. Returns
/// true if the caller should run another round at once, and false if the upload must wait.
async fn replace(
    manager: &Manager,
    partition: &Partition,
    chain: &Chain,
    piece: &Piece,
    hole: Offset,
    check: &mut GapCheck,
) -> Result<bool, RemoteError> {
    let remote = &manager.remote;
    let truncations = partition.log().truncation_count();
    // A truncation or a change of the topic's settings ends the upload. While copying is disabled, the hole stays.
    let may_upload = || match Tiered::of(partition).state().rules.lock().tiering {
        _ if partition.log().truncation_count() != truncations || !is_compared(partition) => Err(RemoteError::Outdated),
        Tiering::Copying => Ok(()),
        _ => Err(RemoteError::Hole(hole)),
    };
    may_upload()?;

    let log = partition.log().clone();
    // No local segment has the offset if the log has deleted or truncated it meanwhile.
    let Some(local) = remote.blocking(move || log.local_segment(hole)).await? else { return Ok(false) };
    // Only closed segments are uploaded, so this round rolls the log, and the next one uploads.
    if local.is_active {
        let log = partition.log().clone();
        return remote.blocking(move || log.roll().map(|_| true)).await;
    }
    // Only a segment that is committed and not corrupt is uploaded. A follower's last stable offset can lag, but the
    // offsets that the chain covers without a break from `hole` on are committed too.
    let stable_end = chain.covered_from(hole).max(partition.log().last_stable_offset());
    if local.offsets.end > stable_end || partition.corrupt_segments().contains_key(&local.offsets.start) {
        return Ok(false);
    }

    // Records that compaction has left on the disk must not replace those that it has left in the store.
    // So in a segment with compacted offsets, the replacement starts at the hole.
    let is_uncompacted = local.offsets.start >= uncompacted_start(remote, partition, chain).await?;
    let start = if is_uncompacted { local.offsets.start } else { hole };

    // The upload starts after any local gap before the hole, which would hide records in the store. This fails while
    // the local segment has a gap that no replica has explained.
    let start = check.upload_start(remote, partition, chain, start..local.offsets.end, hole).await?;
    // The draft describes the segment to upload. Its author, the writer of a catalog record, is a placeholder here,
    // because `register` sets its own.
    let mut draft = Draft::of_local(remote, partition, chain, &local, start, Author::default()).await?;
    let shadowed = chain.within(start..local.offsets.end).iter().map(|piece| piece.segment.generation);
    let generation = shadowed.max().unwrap_or(0) + 1;
    let id = replacement_id(remote, &piece.segment, &draft.segment);
    draft.segment = Arc::new(RemoteSegment { id, generation, ..RemoteSegment::clone(&draft.segment) });

    let uploaded = upload(manager, partition, &draft, may_upload).await;
    remote.stats.copies.count(&uploaded);
    uploaded?;
    tracing::warn!(%partition, offset = hole, "a remote segment lacked records; replaced it with this replica's copy");
    Ok(true)
}

/// The catalog does not list a failed attempt, so the next one writes the same objects, also after a restart.
/// The id is therefore a hash of the replaced segment's id, this broker, and the replacement's offsets and size.
fn replacement_id(remote: &Remote, replaced: &RemoteSegment, replacement: &RemoteSegment) -> Uuid {
    let parts = [remote.logs.node as u64, replacement.start as u64, replacement.end as u64, replacement.size.into()];
    // The prime of the 128-bit FNV hash.
    let mix = |hash: u128, part: u64| (hash ^ u128::from(part)).wrapping_mul((1 << 88) + 0x13b);
    let hash = parts.into_iter().fold(u128::from_be_bytes(replaced.id.to_bytes()), mix);
    Uuid::from_random(hash.to_be_bytes())
}

/// Writes a replacement's objects, and then adds it to the catalog. An error of `may_upload` ends the upload.
async fn upload(
    manager: &Manager,
    partition: &Partition,
    draft: &Draft,
    may_upload: impl Fn() -> Result<(), RemoteError>,
) -> Result<(), RemoteError> {
    let remote = &manager.remote;
    let id = Tiered::of(partition).id();
    let memory = SegmentWriter::reserve(manager, draft).await;
    // This fails unless the cluster owns the store.
    remote.owner().await?;

    let mut writer = SegmentWriter::new(remote, &id, draft, memory);
    let mut offset = draft.segment.start;
    while offset < draft.segment.end {
        let (batches, next_offset) = read_local(remote, partition, offset..draft.segment.end).await?;
        writer.write(batches, &may_upload).await?;
        offset = next_offset;
    }
    writer.finish(&may_upload).await?;
    remote.register(&id, std::slice::from_ref(&draft.segment)).await
}
