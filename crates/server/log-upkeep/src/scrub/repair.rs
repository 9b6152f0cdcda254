//! Repairs the corruption that the scan, a fetch or compaction has found.
//!
//! 1. The corrupt batches of a segment are copied from any replicas that have them, or restored if only a
//!    header field outside the CRC is corrupt. No role changes.
//! 2. If that is not possible, the replica is fetched again (`moves/report.rs`), but only after another member of the
//!    ISR has verified its whole log, and no possible source lacks a record that this replica has.
//! 3. Otherwise the log stays as it is, and the repair is retried.
//!
//! A *gap* is a range of offsets without a batch, and a *hole* is a gap where records were lost. A log's gap limits are
//! the offsets below which it may have gaps: `known` for a cause such as compaction, and `inherited` for the records of
//! a broker that did not record its gaps.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use replica_manager::partition::Partition;
use storage::{Gaps, Log, Patches, ScanFile, StorageError, Verified};
use types::{Backoff, NodeId, Offset, Uuid, canary};

use super::{Scrubber, Unavailable, scan};

/// The memory limit for the batches that one segment gets from other replicas.
const MAX_PATCH_BYTES: usize = 32 * 1024 * 1024;
const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// Once the backoff is at its maximum, the task pauses this many times as long as it has worked, up to `MAX_REST`.
const REST_FACTOR: u32 = 20;
const MAX_REST: Duration = Duration::from_secs(600);

/// Repairs the corrupt replicas in rounds, as long as the broker runs.
pub(super) async fn run(scrubber: Arc<Scrubber>) {
    recheck_known(&scrubber).await;
    let found = &scrubber.logs.partitions.activity().corruption;
    let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
    loop {
        let began = tasks::now();
        check_inherited_gaps(&scrubber).await;
        for partition in list_and_save(&scrubber).await {
            repair(&scrubber, &partition).await;
        }
        let rest = ((tasks::now() - began) * REST_FACTOR).min(MAX_REST);
        // The list is saved again, without the segments that this round has repaired.
        if list_and_save(&scrubber).await.is_empty() {
            backoff.reset();
            found.notified().await;
        } else {
            // The first retries follow quickly, since most failures are a replica that is about to return.
            let least = if backoff.is_at_max() { rest } else { Duration::ZERO };
            let delay = backoff.next_delay(scrubber.logs.random.next_u64()).max(least);
            tasks::timeout(delay, found.notified()).await;
        }
        tasks::sleep(MIN_BACKOFF).await;
    }
}

/// Checks the segments that the last process left corrupt, so that a restart does not hide them.
async fn recheck_known(scrubber: &Scrubber) {
    for (name, mut offset) in scrubber.load(ScanFile::Corrupt).await {
        let topic = scrubber.logs.partitions.topic(&name.topic);
        let Some(partition) = topic.and_then(|topic| topic.partition(name.partition)) else { continue };
        let Some(segment) = partition.log().segment_range(offset) else { continue };
        let Some(mut gaps) = scrubber.gap_limits(&partition).await else { continue };
        // `check` marks what it finds as corrupt.
        while let Some((next_offset, _)) = scan::check(scrubber, &partition, offset..segment.end, &mut gaps).await {
            offset = next_offset;
        }
    }
}

/// Checks the inherited gaps that fetches have just passed. Only a comparison with other replicas shows a loss there.
async fn check_inherited_gaps(scrubber: &Scrubber) {
    for partition in scrubber.logs.partitions.all() {
        if let Some(offset) = partition.take_inherited_gap()
            && !scrubber.others(&partition).nodes().is_empty()
            && let Some(mut gaps) = scrubber.gap_limits(&partition).await
        {
            scan::check(scrubber, &partition, offset..partition.log_end(), &mut gaps).await;
        }
    }
}

/// Returns the corrupt replicas, and saves the first corrupt segment of each, so that a restart checks it again.
async fn list_and_save(scrubber: &Scrubber) -> Vec<Arc<Partition>> {
    let mut corrupt = scrubber.logs.partitions.all();
    corrupt.retain(|partition| partition.is_damaged());
    let first = |partition: &Arc<Partition>| {
        Some((partition.log().partition().clone(), partition.corrupt_segments().pop_first()?.0))
    };
    let entries = corrupt.iter().filter_map(first).collect();
    scrubber.save(ScanFile::Corrupt, entries).await;
    corrupt
}

/// Patches each corrupt segment of a replica. If one stays corrupt, decides whether the replica can be fetched again.
async fn repair(scrubber: &Scrubber, partition: &Partition) {
    // `unrepaired` is the strictest rule under which a segment has stayed corrupt. `Gaps::Rejected` counts every gap as
    // a loss, and is stricter than `Gaps::Allowed`.
    let mut unrepaired = None;
    for (base, found_with) in partition.corrupt_segments() {
        let segment = partition.log().segment_range(base);
        let Some(segment) = segment.filter(|segment| segment.start == base && segment.end > partition.local_start())
        else {
            // The segment has been deleted or replaced.
            partition.forget_corruption(base);
            continue;
        };

        let Some(limits) = scrubber.gap_limits(partition).await else { continue };
        // Gaps are tolerated only where the log is known to have some. If the strict repair fails, the rule under which
        // the corruption was found is tried too.
        let gaps = if limits.known > base { found_with } else { Gaps::Rejected };
        let mut is_repaired = patch(scrubber, partition, segment.clone(), gaps).await;
        if is_repaired == Some(false) && found_with < gaps {
            is_repaired = patch(scrubber, partition, segment, found_with).await;
        }

        match is_repaired {
            Some(true) => {
                tracing::warn!(%partition, segment = base, "repaired a corrupt segment; check the disk");
                scrubber.counts.repaired_segments.fetch_add(1, Ordering::Relaxed);
                partition.forget_corruption(base);
            }
            Some(false) => unrepaired = unrepaired.max(Some(found_with)),
            // The log cannot be changed now, so the next round tries again.
            None => {}
        }
    }

    let Some(gaps) = unrepaired else { return };
    let is_replaceable = can_be_replaced(scrubber, partition, gaps).await;
    // This allows or forbids step 2 above. `moves/report.rs` carries it out.
    partition.set_replaceable(is_replaceable);
}

/// Replaces the corrupt ranges of the segment with these offsets, and rewrites it. With `Gaps::Rejected` every gap
/// counts as corrupt, and with `Gaps::Allowed` only one beyond the gap limits. Returns whether the segment was
/// repaired, or `None` if the local log cannot be read or changed now. `with_log` gives `None` for any storage error.
async fn patch(scrubber: &Scrubber, partition: &Partition, segment: Range<Offset>, gaps: Gaps) -> Option<bool> {
    // For the first offset of each corrupt range, the batches that replace it.
    let mut patches = Patches::new();
    let mut offset = segment.start;
    let mut max_bytes = MAX_PATCH_BYTES;
    while offset < segment.end {
        // Each read covers the offsets from `offset` to `next_offset`, which are all intact or all corrupt.
        offset = match scrubber.read(partition, offset..segment.end, gaps).await? {
            Verified::Intact { next_offset, .. } => next_offset,
            Verified::Corrupt { next_offset, .. } => {
                // A corrupt base offset moves a batch forward and leaves a hole before it. If another replica has a
                // different batch at the start of the next segment, that may be the cause, and no patch here fixes it.
                if gaps == Gaps::Rejected
                    && next_offset == segment.end
                    && scrubber.differs_at(partition, next_offset).await
                {
                    return Some(false);
                }
                // The records before the local log start offset are deleted, and need no repair.
                let range = offset.max(partition.local_start())..next_offset;
                let mut records = fetch(scrubber, partition, range, gaps, max_bytes).await;
                // No replica has the range. If only header fields outside the CRC are corrupt, the local batch can be
                // restored.
                if records.is_none() {
                    let restore = move |log: &Log| log.restore_header(offset..next_offset, max_bytes);
                    records = scrubber.with_log(partition, restore).await?;
                }
                let Some(records) = records else { return Some(false) };
                max_bytes -= records.len();
                patches.insert(offset, records);
                next_offset
            }
        };
    }

    // Only a closed segment can be rewritten.
    if segment.start >= partition.log().closed_end() {
        scrubber.with_log(partition, Log::roll).await?;
    }
    match scrubber.with_log(partition, move |log| Ok(log.repair(segment.start, &patches, gaps))).await? {
        Ok(removal) => {
            // `None` means that the log was busy or has changed, and nothing was repaired. Otherwise the old files are
            // deleted once their readers have finished.
            scrubber.logs.directories.later(removal?);
            Some(true)
        }
        Err(error) => {
            tracing::warn!(%partition, %error, "cannot repair a segment in place");
            // `Corrupt` means that the patches do not restore the segment. Other errors are worth a retry.
            matches!(error, StorageError::Corrupt { .. }).then_some(false)
        }
    }
}

/// Collects the batches of a range, each from any replica that has it intact.
/// Returns `None` if no replica supplies some part, or if the batches exceed `max_bytes`.
async fn fetch(
    scrubber: &Scrubber,
    partition: &Partition,
    mut range: Range<Offset>,
    gaps: Gaps,
    max_bytes: usize,
) -> Option<Vec<u8>> {
    let mut records = Vec::new();
    let mut nodes = scrubber.others(partition).nodes();
    'range: while !range.is_empty() {
        for index in 0..nodes.len() {
            // `true` includes the records. `is_own_history` checks that their leader epochs match this log's, so that
            // they are the records that it had.
            if let Ok(response) = scrubber.others(partition).read_on(nodes[index], range.clone(), gaps, true).await
                && records.len() + response.records.len() <= max_bytes
                && partition.log().is_own_history(&response.records).ok()?
            {
                records.extend_from_slice(&response.records);
                range.start = response.next_offset;
                // Another replica may share the hole and have a wrong batch at its end. So the one that has supplied
                // this part is queried first for the next.
                nodes.swap(0, index);
                continue 'range;
            }
        }
        return None;
    }
    Some(records)
}

/// Returns whether the log can be discarded and fetched again.
/// `gaps` is the strictest rule under which an unrepaired segment was found corrupt. `Gaps::Rejected` means a hole.
async fn can_be_replaced(scrubber: &Scrubber, partition: &Partition, gaps: Gaps) -> bool {
    let Some(registration) = scrubber.logs.registration(partition) else { return false };
    let own = scrubber.logs.node;
    // The decision is made, and the controller already has the replica as lost.
    if partition.is_replaceable() && registration.directory_of(own) == Some(Uuid::DIRECTORY_LOST) {
        return true;
    }
    let others: Vec<_> = registration.isr.iter().copied().filter(|node| *node != own).collect();
    // The ISR must be large enough without this replica. If the log has a hole, one other member is enough.
    if others.len() < partition.others_needed() {
        return false;
    }

    let mut has_intact_copy = false;
    for node in others {
        // The new copy comes from the leader or, if this broker leads, from any member of the ISR that succeeds it.
        // Such a source is always checked. Another member is checked only to find one intact copy, and never for a
        // hole.
        let is_source = [own, node].contains(&registration.leader);
        if !is_source && (has_intact_copy || gaps == Gaps::Rejected) {
            continue;
        }
        match check_source(scrubber, partition, node).await {
            // A planted canary is a deliberate bug that only tests turn on.
            _ if canary::planted("repair-trusts-the-isr") => return true,
            // A broker that cannot verify its log is trusted. The corrupt log is set aside in any case, not deleted.
            Ok(()) | Err(Unavailable::Unsupported) => has_intact_copy = true,
            Err(Unavailable::Absent) if is_source => return false,
            // A corrupt leader sends nothing beyond the corruption until it is repaired itself.
            Err(Unavailable::Absent | Unavailable::Corrupt) => {}
        }
    }
    has_intact_copy
}

/// Checks that another replica has this log's records, and also those in its holes.
async fn check_source(scrubber: &Scrubber, partition: &Partition, node: NodeId) -> Result<(), Unavailable> {
    let start = scrubber.others(partition).needed_from(node).await;
    scrubber.compare_with(node, partition, start).await?;
    // A segment that is corrupt only when gaps are rejected has a hole.
    for (base, _) in partition.corrupt_segments().into_iter().filter(|(_, gaps)| *gaps == Gaps::Rejected) {
        let end =
            partition.log().segment_range(base).map_or(base, |segment| segment.end.min(partition.high_watermark()));
        scrubber.others(partition).verify_on(node, base.max(start)..end, Gaps::Rejected).await?;
    }
    Ok(())
}
