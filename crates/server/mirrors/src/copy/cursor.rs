//! Checks that fetched batches continue the copy of a partition, and appends them.
//!
//! After every interruption the last copied batch is fetched again and compared. That finds a divergence also at a
//! source that reports neither topic ids nor diverging epochs.
//!
//! The parent module defines the terms copy, source, gap, mark and hole.

use batch::{BatchError, Batches, Header};
use bytes::Bytes;
use replica_manager::directories::Directories;
use replica_manager::partition::Mirrored;
use replication::Position;
use types::{NO_EPOCH, NO_OFFSET, Offset, TimestampMs};
use wire::{Records, fetch_response};

use super::{Assigned, REMEDY, Stop, fail, missed_tombstones};
use crate::settings::MirrorSettings;
use crate::writes::{self, SourceBatches};
use crate::{holes, source};

/// A fetcher's position in one partition.
pub(crate) struct Cursor {
    pub(crate) assigned: Assigned,
    /// The log end offset after this fetcher's last append.
    end: Offset,
    /// The last copied batch, until the source has shown the same.
    unverified: Option<Header>,
    /// The source's log start offset, while the copy continues exactly there.
    starts_at: Option<Offset>,
    /// The source's log start offset and high watermark in the last response, if that had no error.
    confirmed: Option<(Offset, Offset)>,
    /// The next batches have a gap, and wait for [`crate::gaps::mark`].
    pub(crate) needs_mark: bool,
    /// What the last append has skipped.
    pub(crate) skipped: Option<holes::Count>,
}

/// What the cursors use of their fetcher.
pub(crate) struct Round<'a> {
    pub(crate) settings: &'a MirrorSettings,
    pub(crate) directories: &'a Directories,
    /// When the request was sent.
    pub(crate) sent_ms: TimestampMs,
}

impl Cursor {
    pub(crate) fn new(assigned: Assigned) -> Cursor {
        Cursor {
            assigned,
            end: 0,
            unverified: None,
            starts_at: None,
            confirmed: None,
            needs_mark: false,
            skipped: None,
        }
    }

    /// Continues at the log end, and compares the last batch first.
    pub(crate) fn reset(&mut self) {
        let partition = &self.assigned.partition;
        self.end = partition.log_end();
        self.starts_at = None;
        self.confirmed = None;
        self.unverified = tasks::block_in_place(|| Mirrored::of(partition).last_header());
        self.assigned.progress.lock().newest_ms = self.unverified.map_or(-1, |last| last.max_timestamp());
    }

    /// The partition's entry in the next fetch request.
    pub(crate) fn position(&self) -> Position {
        // The source checks for a divergence with this epoch, which is meaningful only if the fetch continues the log.
        let last_epoch =
            self.assigned.partition.log().latest_epoch().filter(|_| self.starts_at.is_none() && self.end > 0);
        Position {
            leader_epoch: self.assigned.source_epoch,
            // One offset before the end fetches the last batch again, for the comparison.
            fetch_offset: self.starts_at.unwrap_or(self.end - Offset::from(self.unverified.is_some())),
            last_fetched_epoch: last_epoch.unwrap_or(NO_EPOCH),
            log_start: NO_OFFSET,
        }
    }

    /// Has no record been copied yet?
    fn is_new(&self) -> bool {
        let log = self.assigned.partition.log();
        self.end == 0 || (log.latest_epoch().is_none() && log.size() == 0)
    }

    /// The failure for a divergence at an unknown offset. Any record may differ, so it is recorded at the log start.
    fn diverged(&self, detail: String) -> Stop {
        self.diverged_at(self.assigned.partition.log_start(), detail)
    }

    fn diverged_at(&self, offset: Offset, detail: String) -> Stop {
        self.assigned.progress.lock().diverged_at = offset;
        fail(format!("the source has diverged from the copy, which ends at offset {} ({detail})", self.end))
    }

    /// Handles OFFSET_OUT_OF_RANGE, given the source's offsets.
    pub(crate) fn move_into_range(&mut self, start: Offset, end: Offset) -> Result<(), Stop> {
        self.confirmed = None;
        if self.end > end {
            Err(self.diverged(format!("the source ends at {end}")))
        } else if self.end <= start && self.starts_at != Some(start) {
            // The source has deleted the offsets at which the copy would continue, so it skips to the source's start.
            self.starts_at = Some(start);
            self.unverified = None;
            Ok(())
        } else {
            Err(Stop::Retry(
                format!("the source returned OFFSET_OUT_OF_RANGE for offset {}; if that persists, {REMEDY}", self.end)
                    .into(),
            ))
        }
    }

    /// Appends the new batches of a response. Returns their size.
    pub(crate) fn apply(&mut self, round: &Round<'_>, fetched: &fetch_response::Partition) -> Result<usize, Stop> {
        source::check(fetched.error_code, "Read on the topic")?;
        let diverging = &fetched.diverging_epoch;
        // The source reports a divergence (KIP-595). If the copy has that epoch too, the logs are equal up to the lower
        // of the epoch's two ends.
        if diverging.end_offset >= 0 {
            let detail = format!("its leader epoch {} ends at {}", diverging.epoch, diverging.end_offset);
            return Err(match self.assigned.partition.log().epoch_end_offset(diverging.epoch) {
                Ok(own) if own.epoch == diverging.epoch && own.end_offset >= 0 => {
                    self.diverged_at(own.end_offset.min(diverging.end_offset), detail)
                }
                _ => self.diverged(detail),
            });
        }

        let records = match &fetched.records {
            Some(Records::Bytes(records)) => records.clone(),
            _ => Bytes::new(),
        };
        let (mut batches, count) = self.select(round, records)?;
        // The high watermark of a new source leader can be behind for a while, so this is not a divergence yet.
        if fetched.high_watermark < self.end {
            let own = self.end;
            let source = fetched.high_watermark;
            return Err(Stop::Retry(
                format!("the source ends at offset {source} and the copy at {own}; if that persists, {REMEDY}").into(),
            ));
        }

        let size = batches.records.len();
        // `restart_at` is set if the source's batches do not start at the copy's end.
        if let Some(start) = batches.restart_at {
            // The source has records after `start`, but none is ready to append. Only their first batch shows where
            // they begin, so the skip waits for it.
            if size == 0 && fetched.high_watermark > start && !self.is_new() {
                return Ok(0);
            }
            self.skip_to(round, &mut batches, start)?;
        } else if size > 0 {
            self.append(round, &batches)?;
        }

        if size > 0 {
            let counts = self.assigned.topic.counts();
            counts.messages_in.add(count);
            counts.bytes_in.add(size as u64);
            self.assigned.partition.count_written(size);
        }

        // The source's offsets count as progress only after the last copied batch has been compared.
        self.confirmed = self.unverified.is_none().then_some((fetched.log_start_offset, fetched.high_watermark));
        self.confirm(round);
        Ok(size)
    }

    /// Appends batches that begin at another offset than the log end, because the source's log starts there.
    fn skip_to(&mut self, round: &Round<'_>, batches: &mut SourceBatches, start: Offset) -> Result<(), Stop> {
        let is_new = self.is_new();
        let count = start - self.end;
        // Without a batch, the next fetch must still start at the source's log start offset.
        let starts_at = self.starts_at.filter(|_| batches.records.is_empty());
        // `bridge` inserts the markers that lead the existing log across the hole, or fails if that is not safe.
        if !is_new {
            holes::bridge(&self.assigned, round.settings, batches, start)?;
        }
        self.append(round, batches)?;
        self.starts_at = starts_at;
        // Offsets that the source deleted before the copy began are not a loss.
        let has_started = self.assigned.progress.lock().has_started;
        if count > 0 && (has_started || !is_new) {
            self.skipped = Some(holes::Count::of(count, &self.assigned.key.0, has_started, round.settings));
        }
        Ok(())
    }

    /// Returns the fetched batches that continue the copy, and the number of their records. It does not append them. It
    /// fails if they show that the source has diverged, or that the copy may have missed tombstones.
    fn select(&mut self, round: &Round<'_>, records: Bytes) -> Result<(SourceBatches, u64), Stop> {
        // `bytes` is the part of `records` to append. `start` is the offset at which it begins, and `next` the one
        // after it.
        let is_new = self.is_new();
        let mut bytes = 0..0;
        let mut count = 0;
        let mut has_gap = false;
        let mut newest_ms = None;
        let mut start = self.starts_at.unwrap_or(self.end);
        let mut next = start;

        for batch in Batches::stored(&records) {
            let (header, size) = match batch {
                Ok(batch) => (*batch.header(), batch.bytes().len()),
                // The fetch's size limit can truncate the last batch.
                Err(BatchError::Incomplete { .. }) => break,
                Err(error) => {
                    return Err(Stop::Retry(
                        format!("the source sent a corrupt batch at offset {next}: {error}").into(),
                    ));
                }
            };

            // Some sources start their response before the batch that has the fetch offset.
            if bytes.is_empty() && header.next_offset() <= next {
                // The batch that ends at the copy's end is the one to compare.
                let own = self.unverified.take_if(|_| header.next_offset() == next);
                if own.is_some_and(|own| !self.is_same(&own, &header)) {
                    return Err(self.diverged("the last batches differ".to_owned()));
                }
                bytes = bytes.end + size..bytes.end + size;
                continue;
            }

            if header.base_offset() < next {
                // Only the first batch may start early, and it must not overlap copied records.
                // DeleteRecords can leave the source's log start offset inside a batch.
                let lowest_start = if is_new { 0 } else { self.end };
                if !bytes.is_empty() || header.base_offset() < lowest_start {
                    return Err(self.diverged(format!("a batch starts at {}", header.base_offset())));
                }
                start = header.base_offset();
            }

            // Followers reject a batch from a higher leader epoch than the local one, which is at least
            // `first_local_epoch`. The mirror's coordinator raises both when it sees the source's epoch.
            if header.leader_epoch() >= self.assigned.first_local_epoch {
                if bytes.is_empty() {
                    return Err(Stop::Retry("waiting for a leader epoch above the source's".into()));
                }
                break;
            }

            // Compaction may have removed the batch that was to be compared.
            self.unverified = None;
            // Compaction leaves gaps between batches, and inside them: a batch then has fewer records than offsets.
            has_gap |= header.base_offset() > next || header.count() <= header.last_offset_delta();
            next = header.next_offset();
            newest_ms = Some(header.max_timestamp());
            bytes.end += size;
            count += header.count().max(0) as u64;
        }

        // The copy also counts as new if it skips ahead and follows the source's log start offset. All its earlier
        // records are then deleted, so no missed tombstone matters.
        self.note_first_copy(round, is_new || (start > self.end && round.settings.follows_log_start));
        let mut progress = self.assigned.progress.lock();
        // The copy is late if the source may already have removed tombstones that were written since it was complete.
        let is_late = self.assigned.tombstone_ms.is_some_and(|kept| round.sent_ms - progress.complete_ms > kept);
        if has_gap && !is_new && !round.settings.allows_compaction_gaps {
            if is_late {
                return Err(missed_tombstones("the copy was behind for longer than the source's delete.retention.ms"));
            }
            // `admit` notes the gap in memory, and returns whether this leader has already stored the partition's mark.
            if !progress.gaps.admit(self.assigned.epoch, next, round.sent_ms) {
                // Nothing is appended until the gap has its mark.
                self.needs_mark = true;
                bytes = 0..0;
                next = start;
                count = 0;
                newest_ms = None;
            }
        }

        progress.newest_ms = newest_ms.unwrap_or(progress.newest_ms);
        let restart_at = Some(start).filter(|start| *start != self.end);
        // `from` and `to` are the log end offsets before and after the append. `restart_at` is set if the batches do
        // not begin at `from`. With a `log_start` of 0, the append deletes no records.
        Ok((SourceBatches { records: records.slice(bytes), from: self.end, to: next, restart_at, log_start: 0 }, count))
    }

    /// Starts, ends or advances the first copy, during which `delete.retention.ms` does not limit the lag. `is_new`
    /// means that the copy keeps no record from before this response.
    fn note_first_copy(&self, round: &Round<'_>, is_new: bool) {
        let Assigned { partition, progress, tombstone_ms, .. } = &self.assigned;
        if is_new {
            let mut progress = progress.lock();
            progress.complete_ms = round.sent_ms;
            progress.first_copy = Some((0, round.sent_ms));
        } else if !round.settings.follows_log_start && partition.log().options().delete {
            // The comparison cannot check the values before the source's log start offset.
            progress.lock().first_copy = None;
        } else if tombstone_ms.is_some() && progress.lock().first_copy.is_some() {
            // After an error, `complete_ms` stays as it is until the next response.
            let Ok(producers) = partition.log().active_producers() else { return };
            let oldest_open = producers.iter().filter_map(|producer| producer.transaction_start).min();
            progress.lock().advance_first_copy(oldest_open, self.end, round.sent_ms);
        }
    }

    /// Whether the source's batch is the one that was copied.
    /// Compaction changes a batch's records, but not its offsets, leader epoch and producer.
    fn is_same(&self, own: &Header, source: &Header) -> bool {
        let identity = |header: &Header| {
            (header.base_offset(), header.leader_epoch(), header.producer_id(), header.base_sequence())
        };
        let is_compacted = self.assigned.tombstone_ms.is_some() || self.assigned.partition.log().options().compact;
        // A message of format 0 or 1 lacks the fields to compare.
        own.is_legacy() || (identity(own) == identity(source) && (is_compacted || own.crc() == source.crc()))
    }

    /// Writes the batches to the local log, and moves the cursor past them.
    fn append(&mut self, round: &Round<'_>, batches: &SourceBatches) -> Result<(), Stop> {
        let Assigned { partition, epoch, .. } = &self.assigned;
        let directory =
            round.directories.at(partition.directory()).ok_or_else(|| Stop::Retry("the log is offline".into()))?;
        let appended = writes::append(partition, *epoch, directory, batches);
        appended.map_err(|error| Stop::Retry(format!("cannot append the source's batches: {error}").into()))?;
        self.end = batches.to;
        if !batches.records.is_empty() {
            self.starts_at = None;
        }
        Ok(())
    }

    /// Applies the source's last offsets to the progress and to the log start offset. They also hold without a new
    /// response, because a fetch session leaves out only the partitions that have not changed.
    pub(crate) fn confirm(&mut self, round: &Round<'_>) {
        let Some((log_start, source_end)) = self.confirmed else { return };
        self.assigned.progress.lock().observe(source_end, self.end, round.sent_ms);
        let partition = &self.assigned.partition;
        // The copied retention limits may delete only the records before the source's log start offset.
        Mirrored::of(partition).with(|state| state.set_source_start(log_start));
        if round.settings.follows_log_start && log_start.min(partition.high_watermark()) > partition.log_start() {
            // An append without records only moves the log start offset.
            let from = self.end;
            let to = self.end;
            // After an error, the next round tries again.
            let _ = self.append(round, &SourceBatches { records: Bytes::new(), from, to, restart_at: None, log_start });
        }
    }
}
