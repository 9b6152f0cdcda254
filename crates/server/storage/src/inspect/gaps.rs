//! Finds the offsets that a log lacks, within its segments, between them and at its end.

use std::io;
use std::ops::Range;
use std::path::Path;

use runtime::Disk;
use types::{CLUSTER_METADATA, Offset, TopicPartition, canary};

use super::{SegmentReport, relies_on_journal};
use crate::format::offset_checkpoint;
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
    limits: GapLimits,
    log_start: Offset,
    /// The segments reach at least this offset.
    committed_end: Offset,
}

impl LogOutline {
    /// Reads a partition directory. One that is not in a log directory under its own name has no checkpoints.
    /// Call it before the segments are read, which a running broker may extend.
    pub fn read(disk: &Disk, directory: &Path) -> io::Result<LogOutline> {
        let name = directory.file_name().and_then(|name| name.to_str());
        let partition = name.and_then(names::parse_partition);
        let checkpoint = |file: &str| read_checkpoint(disk, directory, file, partition.as_ref());

        // A running broker only adds to the log, so the high watermark is read before the names.
        let committed_end = if relies_on_journal(disk, directory) { 0 } else { checkpoint(names::HIGH_WATERMARKS) };
        let entries = disk.list(directory)?;
        let mut base_offsets: Vec<Offset> = entries.iter().filter_map(|entry| segment_base(&entry.name)).collect();
        base_offsets.sort_unstable();

        let mut limits = GapLimits::in_files(&entries).unwrap_or(GapLimits::UNRECORDED);
        let mut log_start = checkpoint(names::LOG_STARTS);
        if partition.as_ref().is_some_and(|partition| *partition.topic == *CLUSTER_METADATA) {
            // The metadata log has no gaps after its newest snapshot.
            limits = GapLimits::default();
            log_start = entries.iter().filter_map(|entry| snapshot_end(&entry.name)).fold(log_start, Offset::max);
        } else if checkpoint(names::CLEANED_TO) > 0 || entries.iter().any(|entry| entry.name == names::PURGED) {
            limits = limits.after_compaction();
        }
        Ok(LogOutline { base_offsets, limits, log_start, committed_end })
    }

    /// The gaps in a segment and after it. A segment with corrupt batches has none, because those are reported already.
    pub fn gaps(&self, segment: &Path, report: &SegmentReport) -> Vec<Gap> {
        let name = segment.file_name().and_then(|name| name.to_str());
        let Some(base_offset) = name.and_then(segment_base) else { return Vec::new() };
        if report.corruptions.iter().any(|(path, _)| path == segment) || canary::planted("verify-ignores-gaps") {
            return Vec::new();
        }

        let mut gaps = Vec::new();
        let mut add = |position: u64, offsets: Range<Offset>, limits: GapLimits| {
            let verdict = limits.judge(offsets.end, self.log_start);
            if !offsets.is_empty() && verdict != GapVerdict::Explained {
                gaps.push(Gap { position, offsets: offsets.start.max(self.log_start)..offsets.end, verdict });
            }
        };
        for (position, offsets) in &report.gaps {
            add(*position, offsets.clone(), self.limits);
        }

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

fn snapshot_end(name: &str) -> Option<Offset> {
    name.strip_suffix(".checkpoint")?.split_once('-')?.0.parse().ok()
}

/// A partition's offset in a checkpoint file. It is 0 if the file is absent or corrupt, which its own check reports.
fn read_checkpoint(disk: &Disk, directory: &Path, file: &str, partition: Option<&TopicPartition>) -> Offset {
    let read = || {
        let content = disk.read(&directory.parent()?.join(file)).ok()?;
        offset_checkpoint::decode(&content).ok()?.get(partition?).copied()
    };
    read().unwrap_or(0)
}
