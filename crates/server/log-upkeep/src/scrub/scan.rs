//! The background scan. A *pass* reads the segments of all replicas once, in the order of their names, at a limited
//! rate.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use replica_manager::partition::Partition;
use storage::{Checked, GapLimits, GapVerdict, Gaps, ScanFile};
use types::{Offset, SharedSort};

use super::{Finding, READ_BYTES, Scrubber};

/// The scan leaves the disk to the start of the broker for this long.
const START_DELAY: Duration = Duration::from_secs(5);
/// The pause after a pass is this many times its duration, so small logs are scanned often at little cost.
const PAUSE_FACTOR: u32 = 100;
const MIN_PAUSE: Duration = Duration::from_secs(30);
/// A read counts at least this many bytes, for opening its files.
const MIN_READ_COST: usize = 16 * 1024;
/// How often a pass saves its position.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

/// The intact batches that one check has read.
#[derive(Default)]
pub(super) struct Read {
    bytes: usize,
    has_markers: bool,
}

/// Runs one pass after the other. A rate of 0 turns the scan off.
pub(super) async fn run(scrubber: Arc<Scrubber>) {
    let bytes_per_second = scrubber.logs.settings.get_long("vltava.log.scan.bytes.per.second") as f64;
    let max_pause = tasks::millis(scrubber.logs.settings.get_long("vltava.log.scan.max.pause.ms"));
    if bytes_per_second == 0.0 {
        return;
    }
    tasks::sleep(START_DELAY.min(max_pause)).await;
    loop {
        let duration = pass(&scrubber, bytes_per_second).await;
        scrubber.counts.passes.fetch_add(1, Ordering::Relaxed);
        tasks::sleep(duration.saturating_mul(PAUSE_FACTOR).max(MIN_PAUSE).min(max_pause)).await;
    }
}

/// Scans from the saved position to the end. Returns the time that the rate limit allots to that.
async fn pass(scrubber: &Scrubber, bytes_per_second: f64) -> Duration {
    // The saved position is a partition and an offset in it. There is none after a complete pass.
    let position = scrubber.load(ScanFile::Position).await.pop_first();
    let mut partitions = scrubber.logs.partitions.all();
    partitions.retain(|partition| partition.local_start() < partition.log_end());
    partitions.shared_sort_by(|one, other| one.log().partition().cmp(other.log().partition()));
    // A pass can take days, and must not keep the files of deleted partitions open.
    let partitions: Vec<_> = partitions.into_iter().map(|partition| Arc::downgrade(&partition)).collect();

    let mut duration = Duration::ZERO;
    let mut save_at = SAVE_INTERVAL;
    for partition in partitions {
        let Some(partition) = partition.upgrade() else { continue };
        let name = partition.log().partition();
        let end = partition.log_end();
        let mut offset = match &position {
            Some((saved, _)) if name < saved => continue,
            Some((saved, offset)) if name == saved => *offset,
            _ => 0,
        };

        // The limits are explained at `check`. Like any work through `with_log`, this gives `None` if the disk fails or
        // the broker is stopping.
        let Some(mut gaps) = scrubber.gap_limits(&partition).await else { continue };
        // Only a segment with transaction markers has its transaction index checked, once it has been read to its end.
        let mut has_markers = false;
        while let Some((next_offset, read)) = check(scrubber, &partition, offset..end, &mut gaps).await {
            has_markers |= read.has_markers;
            let last = next_offset - 1;
            let ends_segment =
                partition.log().segment_range(last).is_none_or(|segment| segment.end.min(end) == next_offset);
            // A corrupt log has its transaction indexes checked in the pass after its repair.
            if ends_segment && std::mem::take(&mut has_markers) && !partition.is_damaged() {
                scrubber.with_log(&partition, move |log| log.check_txn_index(last)).await;
            }

            let cost = Duration::from_secs_f64(read.bytes.max(MIN_READ_COST) as f64 / bytes_per_second);
            offset = next_offset;
            duration += cost;
            if duration >= save_at {
                scrubber.save(ScanFile::Position, BTreeMap::from([(name.clone(), offset)])).await;
                save_at = duration + SAVE_INTERVAL;
            }
            tasks::sleep(cost).await;
        }
    }
    // An empty file makes the next pass start from the beginning.
    scrubber.save(ScanFile::Position, BTreeMap::new()).await;
    duration
}

/// Checks the batches at the start of a range, up to `READ_BYTES`, and marks corruption and lost records for the
/// repair. Returns the next offset and what was read, which is nothing if the check has found a problem or stopped at a
/// gap. `None` if nothing is left or the log cannot be read.
///
/// A *gap* is a run of offsets without a batch. Below `gaps.known`, gaps have a known cause such as compaction. From
/// there to `gaps.inherited`, the records come from a broker that did not record its gaps, so only the other replicas
/// can show whether one is a loss. `gaps.known` rises over the inherited gaps that need no further comparison in this
/// pass.
pub(super) async fn check(
    scrubber: &Scrubber,
    partition: &Partition,
    range: Range<Offset>,
    gaps: &mut GapLimits,
) -> Option<(Offset, Read)> {
    let mut range = Some(range.start.max(partition.local_start())..range.end).filter(|range| !range.is_empty())?;
    let is_inherited = (gaps.known..gaps.inherited).contains(&range.start);
    // The read must not run past `gaps.known`, where the rule for gaps below can change.
    if range.start < gaps.known {
        range.end = range.end.min(gaps.known);
    }

    // Rejecting gaps makes the check stop at an inherited one, so that it can be examined.
    let rule = if is_inherited { Gaps::Rejected } else { Gaps::Allowed };
    let check = |range, rule| scrubber.with_log(partition, move |log| log.check_batches(range, READ_BYTES, rule));
    let Checked { corruption, next_offset, bytes, has_markers } = check(range.clone(), rule).await?;
    let Some(reason) = corruption else {
        scrubber.counts.scanned_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        return Some((next_offset, Read { bytes, has_markers }));
    };

    // This is `None` if the log no longer has the offset.
    let segment = partition.log().segment_range(range.start)?;
    // If the batches pass when gaps are allowed, the finding is a gap and no corrupt batch.
    if check(range.start..next_offset, Gaps::Allowed).await?.corruption.is_some() {
        // This starts the segment's repair. `Gaps::Allowed` says that its gaps do not count as lost records.
        partition.note_corruption(segment.start, Gaps::Allowed, &reason);
        return Some((next_offset, Read::default()));
    }

    // The limit is read again, because `cleanup.policy` can change and compaction can run during a pass.
    gaps.known = gaps.known.max(scrubber.gap_limits(partition).await?.known);
    let rest = range.start..segment.end;
    // This is the gap at the start of the range, if there is one.
    let gap = scrubber.with_log(partition, move |log| log.gap_at(rest)).await?.filter(|gap| !gap.is_empty());
    // Only a gap that neither the current limits nor the log start offset explain needs the other replicas.
    let Some(gap) = gap.filter(|gap| gaps.judge(gap.end, partition.log_start()) == GapVerdict::Unconfirmed) else {
        return Some((next_offset, Read::default()));
    };

    match scrubber.others(partition).examine_gap(gap, gaps.inherited).await {
        // Another replica has the offsets of the gap, or a corrupt batch there. So the repair treats gaps as losses.
        Finding::Loss => {
            partition.note_corruption(segment.start, Gaps::Rejected, &reason);
            return Some((segment.end, Read::default()));
        }
        Finding::Explained(known) => {
            // Another replica has gaps of a known cause up to `known`. The limit is stored, so that later passes skip
            // the comparison. Limits only rise, so 0 leaves `inherited` as it is.
            scrubber.with_log(partition, move |log| log.allow_gaps(GapLimits { known, inherited: 0 })).await;
            gaps.known = known;
        }
        // No other replica has a record in the gap, or nothing could be shown. A log that was once compacted can have
        // millions of gaps, so a pass examines one in each segment.
        Finding::Confirmed | Finding::Unconfirmed(_) => {
            gaps.known = segment.end.min(partition.high_watermark()).max(next_offset);
        }
    }
    Some((next_offset, Read::default()))
}
