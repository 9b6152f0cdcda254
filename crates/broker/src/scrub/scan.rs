//! The background scan: passes over the closed segments of all replicas, in the order of their names, at a limited rate.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use storage::{Gaps, ScanFile, Verified};
use types::Offset;

use super::Scrubber;
use crate::partition::Partition;
use crate::tasks;

/// The scan leaves the disk to the start of the broker for this long.
const START_DELAY: Duration = Duration::from_secs(5);
/// The pause after a pass is this many times its duration, so small logs are scanned often at little cost.
const PAUSE_FACTOR: u32 = 100;
const MIN_PAUSE: Duration = Duration::from_secs(30);
/// A read counts at least this many bytes, for opening its files.
const MIN_READ_COST: usize = 16 * 1024;
/// How often a pass saves its position.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);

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
    let position = scrubber.load(ScanFile::Position).await.pop_first();
    let mut partitions = scrubber.logs.partitions.all();
    partitions.retain(|it| it.log().segment_count() > 1);
    partitions.sort_unstable_by(|one, other| one.log().partition().cmp(other.log().partition()));
    // A pass can take days, and must not keep the files of deleted partitions open.
    let partitions: Vec<_> = partitions.into_iter().map(|it| Arc::downgrade(&it)).collect();
    let (mut duration, mut save_at) = (Duration::ZERO, SAVE_INTERVAL);
    for partition in partitions {
        let Some(partition) = partition.upgrade() else { continue };
        let (name, end) = (partition.log().partition(), partition.log().closed_end());
        let mut offset = match &position {
            Some((saved, _)) if name < saved => continue,
            Some((saved, offset)) if name == saved => *offset,
            _ => 0,
        };
        let mut gaps = scrubber.expected_gaps(&partition).await;
        while let Some((next_offset, bytes)) = check(scrubber, &partition, offset..end, &mut gaps).await {
            let cost = Duration::from_secs_f64(bytes.max(MIN_READ_COST) as f64 / bytes_per_second);
            (offset, duration) = (next_offset, duration + cost);
            if duration >= save_at {
                scrubber.save(ScanFile::Position, BTreeMap::from([(name.clone(), offset)])).await;
                save_at = duration + SAVE_INTERVAL;
            }
            tasks::sleep(cost).await;
        }
    }
    scrubber.save(ScanFile::Position, BTreeMap::new()).await;
    duration
}

/// Checks the start of a range. Returns the next offset and the bytes read, or `None` if nothing is left to read.
pub(super) async fn check(
    scrubber: &Scrubber,
    partition: &Partition,
    range: Range<Offset>,
    gaps: &mut Gaps,
) -> Option<(Offset, usize)> {
    let range = Some(range.start.max(partition.local_start())..range.end).filter(|range| !range.is_empty())?;
    let (reason, next_offset) = match scrubber.read(partition, range.clone(), *gaps).await? {
        Verified::Intact { records, next_offset } => {
            scrubber.counts.scanned_bytes.fetch_add(records.len() as u64, Ordering::Relaxed);
            return Some((next_offset, records.len()));
        }
        Verified::Corrupt { reason, next_offset } => (reason, next_offset),
    };
    let segment = partition.log().segment_range(range.start)?;
    let missing = range.start..next_offset;
    if let Verified::Corrupt { .. } = scrubber.read(partition, missing.clone(), Gaps::Allowed).await? {
        partition.note_corruption(segment.start, Gaps::Allowed, &reason);
        return Some((next_offset, 0));
    }
    // A topic that was once compacted has gaps too. Records are missing if another replica has all of them.
    for node in scrubber.other_replicas(partition) {
        if scrubber.verify_on(node, partition, missing.start..segment.end, Gaps::Rejected).await.is_ok() {
            partition.note_corruption(segment.start, Gaps::Rejected, &reason);
            return Some((segment.end, 0));
        }
    }
    *gaps = Gaps::Allowed;
    Some((next_offset, 0))
}
