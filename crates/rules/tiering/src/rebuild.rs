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
    pub fn compare_with(&mut self, stored: StoredLog, mark: Mark) {
        // A later leader may have truncated the log, but not below the start of its epoch.
        let end = match self.highest_epoch {
            epoch if epoch <= stored.leader_epoch => stored.end,
            epoch if epoch == mark.leader_epoch => stored.end.min(mark.epoch_start),
            _ => return,
        };
        self.highest_epoch = self.highest_epoch.max(stored.leader_epoch);
        let missing = self.offsets.end.max(stored.start)..end;
        match self.gaps.last_mut().filter(|last| last.start >= self.offsets.end) {
            Some(last) => last.end = last.end.max(end),
            None => self.gaps.extend(Some(missing).filter(|it| !it.is_empty())),
        }
    }
}

/// Finds the log in the segments and sections of one partition.
pub fn plan(segments: &[Span], sections: &[Section], mark: Mark) -> Plan {
    let latest = sections.iter().map(|it| (it.leader_epoch, it.log_start, it.high_watermark));
    let (epoch, ..) = latest.clone().fold((mark.leader_epoch, 0, 0), Ord::max);
    // An unclean election can lower both offsets, so only the latest leader's count.
    let known = latest.chain([(mark.leader_epoch, mark.log_start, mark.tiered_end)]).filter(|it| it.0 == epoch);
    let (log_start, committed) = known.fold((0, 0), |(start, end), it| (it.1.max(start), it.2.max(end)));
    let is_abandoned = |segment: &Span| {
        sections.iter().any(|it| {
            let is_confirmed = mark.leader_epoch >= it.leader_epoch && segment.offsets.end <= mark.tiered_end;
            it.batch_epoch > segment.last_epoch && it.first < segment.offsets.end && !is_confirmed
        })
    };
    let mut order: Vec<usize> = (0..segments.len()).filter(|it| segments[*it].offsets.end >= log_start).collect();
    order.shared_sort_by_key(|it| (segments[*it].last_epoch, segments[*it].offsets.end));
    let last_segment = order.into_iter().rfind(|it| !is_abandoned(&segments[*it]));
    let mut gaps = Vec::new();
    let (start, tail) = match last_segment.map(|it| &segments[it]) {
        Some(last) => (tiered_start(segments, last, log_start, &mut gaps), (last.offsets.end, last.last_epoch)),
        None => {
            let first = sections.iter().filter(|it| it.next > log_start).map(|it| it.first).min();
            let start = first.filter(|first| *first <= committed).unwrap_or(committed).max(log_start);
            (start, (start, NO_EPOCH))
        }
    };
    // A new leader's log start offset can be behind what its predecessor has deleted.
    let deleted = sections.iter().map(|it| it.log_start).fold(mark.log_start, Ord::max);
    if deleted < start {
        gaps.insert(0, deleted..start);
    }
    let pieces = continuation(sections, tail);
    let end = pieces.last().map_or(tail.0, |it| it.offsets.end);
    let uploaded = sections.iter().filter(|it| it.leader_epoch == epoch).map(|it| it.next).fold(committed, Ord::max);
    gaps.extend((end < committed).then_some(end..uploaded));
    let highest_epoch = segments.iter().map(|it| it.last_epoch).fold(epoch, Ord::max);
    Plan { offsets: start..end, last_segment, pieces, committed: committed.clamp(tail.0, end), gaps, highest_epoch }
}

/// Where the segments up to `last` start.
fn tiered_start(segments: &[Span], last: &Span, log_start: Offset, gaps: &mut Vec<Range<Offset>>) -> Offset {
    let mut ranges: Vec<_> = segments.iter().map(|it| &it.offsets).filter(|it| it.start < last.offsets.end).collect();
    ranges.shared_sort_by_key(|it| it.start);
    let start = ranges.iter().find(|it| it.end > log_start).map_or(log_start, |it| it.start.max(log_start));
    let mut covered = start;
    for range in ranges {
        gaps.extend((covered < range.start).then_some(covered..range.start));
        covered = covered.max(range.end);
    }
    start
}

/// The pieces that continue a log which ends at this offset with a record of this epoch.
pub fn continuation(sections: &[Section], (mut end, mut epoch): (Offset, LeaderEpoch)) -> Vec<Piece> {
    let mut sorted: Vec<&Section> = sections.iter().collect();
    sorted.shared_sort_by_key(|it| it.first);
    let (mut later, mut open, mut pieces) = (&sorted[..], Vec::<&Section>::new(), Vec::new());
    let continues = |section: &Section, end: Offset, epoch: LeaderEpoch| {
        let before = if section.first < end { section.batch_epoch } else { section.previous_epoch };
        section.batch_epoch >= epoch && (before == epoch || before == NO_EPOCH || epoch == NO_EPOCH)
    };
    loop {
        let (reached, rest) = later.split_at(later.partition_point(|it| it.first <= end));
        open.extend(reached);
        open.retain(|it| it.next > end);
        later = rest;
        let best = open.iter().filter(|it| continues(it, end, epoch)).max_by_key(|it| (it.leader_epoch, it.next));
        let Some(&&section) = best else { return pieces };
        let mut inside = later.iter().take_while(|it| it.first < section.next);
        let branch =
            inside.find(|it| it.leader_epoch > section.leader_epoch && continues(it, it.first, section.batch_epoch));
        let next = branch.map_or(section.next, |it| it.first);
        pieces.push(Piece { section, offsets: end..next });
        (end, epoch) = (next, section.batch_epoch);
    }
}
