//! Finds the offsets that a log lacks: at its start, within its segments, between them and at its end.

use std::io;
use std::ops::Range;
use std::path::Path;

use runtime::Disk;
use types::{CLUSTER_METADATA, Offset, TopicPartition, canary};

use super::{SegmentReport, relies_on_journal};
use crate::format::{clean_shutdown, logs_checkpoint, offset_checkpoint, run_file};
use crate::log::{GapLimits, GapVerdict};
use crate::names;

/// Offsets without a batch that nothing explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The position in the segment at which the batches are missing.
    pub position: u64,
    /// The offsets.
    pub offsets: Range<Offset>,
    /// Whether the records are lost, or only may be.
    pub verdict: GapVerdict,
}

/// What the names of a log's files and its directory's checkpoints say about its offsets.
#[derive(Clone, Debug)]
pub struct LogOutline {
    /// In ascending order.
    base_offsets: Vec<Offset>,
    /// The offsets below which compaction or an earlier broker may have left gaps.
    limits: GapLimits,
    log_start: Offset,
    /// The segments reach at least this offset.
    committed_end: Offset,
    /// The offsets of the first segments, if someone other than the broker has removed them.
    missing_start: Option<Range<Offset>>,
}

impl LogOutline {
    /// Reads a partition directory. One that is not in a log directory under its own name has no checkpoints.
    /// Call it before the segments are read, which a running broker may extend.
    pub fn read(disk: &Disk, directory: &Path) -> io::Result<LogOutline> {
        let name = directory.file_name().and_then(|name| name.to_str());
        let partition = name.and_then(names::parse_partition);
        // This reads the partition's offset from a checkpoint file of the log directory. A missing one counts as 0.
        let checkpoint =
            |file: &str| read_checkpoint(disk, directory, file, partition.as_ref()).map(|offset| offset.unwrap_or(0));

        // A running broker only adds to the log, so the high watermark is read before the names.
        // The journal is the log directory's write-ahead file. Committed records may be only there, so the segments of
        // a log that uses it need not reach the high watermark.
        let committed_end = if relies_on_journal(disk, directory) { 0 } else { checkpoint(names::HIGH_WATERMARKS)? };
        let entries = disk.list(directory)?;
        let mut base_offsets: Vec<Offset> = entries.iter().filter_map(|entry| segment_base(&entry.name)).collect();
        base_offsets.sort_unstable();

        // The limits are in the name of an empty file. Without it, no gap counts as a certain loss.
        let mut limits = GapLimits::in_files(&entries).unwrap_or(GapLimits::UNRECORDED);
        let mut log_start = checkpoint(names::LOG_STARTS)?;
        if partition.as_ref().is_some_and(|partition| *partition.topic == *CLUSTER_METADATA) {
            // The metadata log has no gaps after its newest snapshot.
            limits = GapLimits::default();
            log_start = entries.iter().filter_map(|entry| snapshot_end(&entry.name)).fold(log_start, Offset::max);
        } else if checkpoint(names::CLEANED_TO)? > 0 || entries.iter().any(|entry| entry.name == names::PURGED) {
            // A cleaner checkpoint or a record of removed tombstones shows that the log was compacted, which explains
            // its gaps.
            limits = limits.after_compaction();
        }

        // If the first segment begins after the log start offset, earlier ones may have been removed. That is not
        // checked for a log without records, or while a `.swap` file exists: recovery completes that interrupted
        // compaction, whose result may be the first segment.
        let is_swapping = entries.iter().any(|entry| entry.name.ends_with(names::SWAP));
        let has_records = entries.iter().any(|entry| segment_base(&entry.name).is_some() && entry.length > 0);
        let first = base_offsets.first().copied().filter(|first| *first > log_start && has_records && !is_swapping);
        let mut missing_start = None;
        if let Some((first, partition)) = first.zip(partition) {
            // Segments are missing only if the broker has recorded that the first one begins at a lower offset.
            let recorded = max_first_segment(disk, directory, &partition)?;
            missing_start = recorded.map(|start| start..first).filter(|offsets| !offsets.is_empty());
        }
        Ok(LogOutline { base_offsets, limits, log_start, committed_end, missing_start })
    }

    /// The gaps in a segment, after it, and before it if it is the first. A segment with corrupt batches has none,
    /// because those are reported already.
    pub fn gaps(&self, segment: &Path, report: &SegmentReport) -> Vec<Gap> {
        let name = segment.file_name().and_then(|name| name.to_str());
        let Some(base_offset) = name.and_then(segment_base) else { return Vec::new() };
        // `planted` is a deliberate bug that only tests turn on.
        if report.corruptions.iter().any(|(path, _)| path == segment) || canary::planted("verify-ignores-gaps") {
            return Vec::new();
        }

        let mut gaps = Vec::new();
        let mut add = |position: u64, offsets: Range<Offset>, limits: GapLimits| {
            // A gap is explained if it ends at or before the log start, or within the offsets that the limits allow to
            // be missing.
            let verdict = limits.judge(offsets.end, self.log_start);
            if !offsets.is_empty() && verdict != GapVerdict::Explained {
                gaps.push(Gap { position, offsets: offsets.start.max(self.log_start)..offsets.end, verdict });
            }
        };
        // Not even compaction removes a first segment without a record of it.
        if let Some(offsets) = self.missing_start.clone().filter(|offsets| offsets.end == base_offset) {
            // The default limits allow no gap after the log start.
            add(0, offsets, GapLimits::default());
        }
        for (position, offsets) in &report.gaps {
            add(*position, offsets.clone(), self.limits);
        }

        // `report.offsets` has the first and the last offset of the segment's batches.
        let end = report.offsets.map_or(base_offset, |(_, last)| last + 1);
        match self.base_offsets.get(self.base_offsets.partition_point(|other| *other <= base_offset)) {
            Some(&next_base) => add(report.end_position, end..next_base, self.limits),
            // Not even compaction moves the end of a log back.
            None => add(report.end_position, end..self.committed_end, GapLimits::default()),
        }
        gaps
    }
}

/// `None` for other files, and for a segment that awaits its removal or a swap.
fn segment_base(name: &str) -> Option<Offset> {
    names::parse_file_name(name).filter(|(_, kind)| *kind == names::LOG).map(|(offset, _)| offset)
}

/// The end offset in the name of a metadata snapshot, `OFFSET-EPOCH.checkpoint`.
fn snapshot_end(name: &str) -> Option<Offset> {
    name.strip_suffix(".checkpoint")?.split_once('-')?.0.parse().ok()
}

/// The highest base offset that the first segment can have, by the files that the broker checks at its start. The
/// broker raises it before it removes a segment, so it must be read after the names.
///
/// A power failure can leave these files incomplete. The broker then ignores their content, and so does this function.
fn max_first_segment(disk: &Disk, directory: &Path, partition: &TopicPartition) -> io::Result<Option<Offset>> {
    if *partition.topic == *CLUSTER_METADATA {
        return Ok(None);
    }
    let read = |file: &str| read_beside(disk, directory, file);
    // After a clean shutdown, its summary lists the segments. Otherwise `vltava-run` does, or the file that replaces it
    // when the directory fails.
    let recorded = match read(names::CLEAN_SHUTDOWN)?.and_then(|content| clean_shutdown::decode(&content)) {
        Some(broker_epoch) => read(names::LOGS)?.and_then(|content| {
            let logs = logs_checkpoint::decode(&content, broker_epoch)?;
            let closed = logs.iter().find(|closed| closed.partition == *partition)?;
            closed.summary.segments.first().map(|(base_offset, _)| *base_offset)
        }),
        None => {
            let run = match read(names::RUN)? {
                Some(content) => Some(content),
                None => read(names::FAILED_RUN)?,
            };
            run.and_then(|content| {
                let (_, logs) = run_file::decode(&content)?;
                logs.max_first_segments.get(partition).copied()
            })
        }
    };

    // A startup replaces those files, so it lists the segments that it has found missing in a file of their own.
    let missed = read_checkpoint(disk, directory, names::MISSING_SEGMENTS, Some(partition))?;
    Ok(recorded.into_iter().chain(missed).min())
}

/// A partition's offset in a checkpoint file. `None` if the file is absent or corrupt, which its own check reports.
fn read_checkpoint(
    disk: &Disk,
    directory: &Path,
    file: &str,
    partition: Option<&TopicPartition>,
) -> io::Result<Option<Offset>> {
    let Some(partition) = partition else { return Ok(None) };
    let content = read_beside(disk, directory, file)?;
    Ok(content.and_then(|content| offset_checkpoint::decode(&content).ok()?.get(partition).copied()))
}

/// A file of the log directory that contains this partition directory. `None` only if it does not exist: one that
/// cannot be read may be the only record of lost segments.
fn read_beside(disk: &Disk, directory: &Path, file: &str) -> io::Result<Option<Vec<u8>>> {
    let Some(path) = directory.parent().map(|log_dir| log_dir.join(file)) else { return Ok(None) };
    match disk.read(&path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => {
            let message = format!("the check for missing offsets needs {}: {error}", path.display());
            Err(io::Error::new(error.kind(), message))
        }
    }
}
