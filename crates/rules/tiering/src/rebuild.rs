//! Decides which log the objects of one partition describe: its remote segments, and the WAL sections after them.
//!
//! Deposed leaders leave sections that were never committed, and PUTs finish out of order. So at each offset the
//! section of the latest leader wins, among those that continue the log so far. Two logs that have a record of the
//! same epoch at the same offset are equal up to there, which is how a section shows what it continues.

#[cfg(test)]
mod tests;

use std::ops::Range;

use types::{LeaderEpoch, NO_EPOCH, Offset, SharedSort};

use crate::wal::{Mark, Section, StoredLog};

/// The extent of a remote segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its offsets.
    pub offsets: Range<Offset>,
    /// The leader epoch of its last record.
    pub last_epoch: LeaderEpoch,
}

/// The part of a section that belongs to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The section.
    pub section: Section,
    /// The offsets to take from it.
    pub offsets: Range<Offset>,
}

/// The log that the bucket holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// From the log start offset to the log end offset.
    pub offsets: Range<Offset>,
    /// The index of the segment that `pieces` follow.
    pub last_segment: Option<usize>,
    /// The rest of the log, in order.
    pub pieces: Vec<Piece>,
    /// The records below this offset are known to have been committed.
    pub committed: Offset,
    /// Committed records that cannot be recovered.
    pub gaps: Vec<Range<Offset>>,
    /// The highest leader epoch in any object.
    pub highest_epoch: LeaderEpoch,
}

impl Plan {
    /// Adds a gap if the log ends before the offset in its latest receipt.
    /// A receipt lists what a broker has put into the bucket, and `stored` is this partition's entry. `mark` has the
    /// offsets that the latest leader has reported.
    pub fn compare_with(&mut self, stored: StoredLog, mark: Mark) {
        // A later leader may have truncated the log, but not below the start of its epoch.
        let end = match self.highest_epoch {
            epoch if epoch <= stored.leader_epoch => stored.end,
            epoch if epoch == mark.leader_epoch => stored.end.min(mark.epoch_start),
            // The start of the latest epoch is unknown, so the receipt proves nothing.
            _ => return,
        };
        self.highest_epoch = self.highest_epoch.max(stored.leader_epoch);

        let missing = self.offsets.end.max(stored.start)..end;
        match self.gaps.last_mut() {
            // A gap after the log's end is known already, so it is extended.
            Some(last) if last.start >= self.offsets.end => last.end = last.end.max(end),
            _ if missing.is_empty() => {}
            _ => self.gaps.push(missing),
        }
    }
}

/// Finds the log in the segments and sections of one partition. A WAL object is an upload with the newest batches of
/// diskless partitions. A section is one partition's consecutive batches in it, with the offsets `first..next`, and
/// with the epoch, log start offset and high watermark that its leader had at the upload. `mark` has the latest offsets
/// that a leader has reported, among them `tiered_end`, below which remote segments hold the records.
pub fn plan(segments: &[Span], sections: &[Section], mark: Mark) -> Plan {
    // An unclean election can lower the log start offset and the high watermark, so only the latest leader's values are
    // used.
    let latest_epoch = sections.iter().map(|section| section.leader_epoch).fold(mark.leader_epoch, Ord::max);
    let latest_sections = || sections.iter().filter(|section| section.leader_epoch == latest_epoch);
    let mut log_start = latest_sections().map(|section| section.log_start).fold(0, Ord::max);
    let mut committed = latest_sections().map(|section| section.high_watermark).fold(0, Ord::max);
    if mark.leader_epoch == latest_epoch {
        log_start = log_start.max(mark.log_start);
        // Only committed records are tiered.
        committed = committed.max(mark.tiered_end);
    }

    // The tiered part of the log ends with the segment of the highest epoch and end offset that no later leader has
    // overwritten. A segment that ends below the log start offset counts as deleted.
    let mut candidates: Vec<usize> =
        (0..segments.len()).filter(|&index| segments[index].offsets.end >= log_start).collect();
    // `shared_sort_by_key` does what `sort_by_key` does.
    candidates.shared_sort_by_key(|&index| (segments[index].last_epoch, segments[index].offsets.end));
    let last_segment = candidates.into_iter().rfind(|&index| !is_abandoned(&segments[index], sections, mark));
    let last = last_segment.map(|index| &segments[index]);

    let mut gaps = Vec::new();
    let start = match last {
        Some(last) => tiered_start(segments, last, log_start, &mut gaps),
        None => {
            // Without a segment the log starts with its first section, or at `committed` if that is lower, but not
            // below the log start offset.
            let retained = sections.iter().filter(|section| section.next > log_start);
            let first_uploaded = retained.map(|section| section.first).min();
            first_uploaded.map_or(committed, |first| first.min(committed)).max(log_start)
        }
    };

    // A new leader's log start offset can be behind what its predecessor has deleted. So missing records count as a gap
    // only from the highest log start offset of any leader on.
    let deleted_end = sections.iter().map(|section| section.log_start).fold(mark.log_start, Ord::max);
    if deleted_end < start {
        gaps.insert(0, deleted_end..start);
    }

    let tiered_end = last.map_or(start, |last| last.offsets.end);
    let tiered_epoch = last.map_or(NO_EPOCH, |last| last.last_epoch);
    let pieces = continuation(sections, (tiered_end, tiered_epoch));
    let end = pieces.last().map_or(tiered_end, |piece| piece.offsets.end);
    // Committed records are missing. The gap also covers what the latest leader uploaded after them, which cannot be
    // attached to the log.
    if end < committed {
        let uploaded_end = latest_sections().map(|section| section.next).fold(committed, Ord::max);
        gaps.push(end..uploaded_end);
    }

    let highest_epoch = segments.iter().map(|segment| segment.last_epoch).fold(latest_epoch, Ord::max);
    // Tiered records are committed, and the committed records that are lost are reported as a gap instead.
    Plan { offsets: start..end, last_segment, pieces, committed: committed.clamp(tiered_end, end), gaps, highest_epoch }
}

/// Whether a section has records of a later epoch below the segment's end. That does not count if the section's leader,
/// or a later one, has reported those offsets as tiered.
fn is_abandoned(segment: &Span, sections: &[Section], mark: Mark) -> bool {
    sections.iter().any(|section| {
        // `batch_epoch` is the epoch of the section's records, and `leader_epoch` that of the leader that uploaded
        // them.
        let is_overwritten = section.batch_epoch > segment.last_epoch && section.first < segment.offsets.end;
        let is_confirmed = mark.leader_epoch >= section.leader_epoch && segment.offsets.end <= mark.tiered_end;
        is_overwritten && !is_confirmed
    })
}

/// Returns where the segments up to `last` start, and adds the gaps between them to `gaps`.
fn tiered_start(segments: &[Span], last: &Span, log_start: Offset, gaps: &mut Vec<Range<Offset>>) -> Offset {
    let mut ranges: Vec<_> =
        segments.iter().map(|segment| &segment.offsets).filter(|range| range.start < last.offsets.end).collect();
    ranges.shared_sort_by_key(|range| range.start);
    let first_retained = ranges.iter().find(|range| range.end > log_start);
    let start = first_retained.map_or(log_start, |range| range.start.max(log_start));

    let mut covered_end = start;
    for range in ranges {
        if covered_end < range.start {
            gaps.push(covered_end..range.start);
        }
        covered_end = covered_end.max(range.end);
    }
    start
}

/// The pieces that continue a log which ends at this offset with a record of this epoch.
pub fn continuation(sections: &[Section], (mut end, mut epoch): (Offset, LeaderEpoch)) -> Vec<Piece> {
    let mut sorted: Vec<&Section> = sections.iter().collect();
    sorted.shared_sort_by_key(|section| section.first);

    // `open` has the sections that contain the offset `end`, and `later` those that start after it.
    let mut open: Vec<&Section> = Vec::new();
    let mut later = &sorted[..];
    let mut pieces = Vec::new();
    loop {
        let (reached, rest) = later.split_at(later.partition_point(|section| section.first <= end));
        open.extend(reached);
        open.retain(|section| section.next > end);
        later = rest;

        let candidates = open.iter().copied().filter(|section| continues(section, end, epoch));
        // The latest leader wins, and among its sections the one that reaches furthest.
        let Some(&best) = candidates.max_by_key(|section| (section.leader_epoch, section.next)) else { return pieces };

        // The piece ends early where the section of a later leader branches off.
        let mut starting_inside = later.iter().take_while(|section| section.first < best.next);
        let branch = starting_inside.find(|section| {
            section.leader_epoch > best.leader_epoch && continues(section, section.first, best.batch_epoch)
        });
        let piece_end = branch.map_or(best.next, |section| section.first);

        pieces.push(Piece { section: best, offsets: end..piece_end });
        end = piece_end;
        epoch = best.batch_epoch;
    }
}

/// Whether the section can continue a log that ends at `end` with a record of `epoch`. An unknown epoch matches any.
fn continues(section: &Section, end: Offset, epoch: LeaderEpoch) -> bool {
    // If the section starts before `end`, it has the preceding record itself. Otherwise it names that record's epoch.
    let epoch_before_end = if section.first < end { section.batch_epoch } else { section.previous_epoch };
    section.batch_epoch >= epoch && (epoch_before_end == epoch || epoch_before_end == NO_EPOCH || epoch == NO_EPOCH)
}
