//! The copy of one partition: whether fetched batches continue it, and how far it lags.
//!
//! After every interruption the last copied batch is fetched again and compared. That finds a divergence also at a
//! source that reports neither topic ids nor diverging epochs.
//!
//! The copy is the mirrored partition in this cluster, and the source is the cluster from which it is fetched. A gap is
//! a range of offsets that the source compacted before it was copied, and may have held a tombstone. A mark in the
//! metadata log records that a partition has gaps which are not compared with the source yet (`gaps.rs`). A hole is a
//! range that the source deleted from the start of its log before it was copied (`holes.rs`).

use std::sync::Arc;

use batch::{BatchError, Batches, Header};
use bytes::Bytes;
use metadata::Refusal;
use metadata::image::mirror::{MirroredTopic, key};
use replica_manager::directories::Directories;
use replica_manager::partition::{Mirrored, Partition, Topic};
use replication::Position;
use tokio::time::Instant;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset, Str, TimestampMs, Uuid};
use wire::{Records, fetch_response, metadata_response};

use super::gaps::{self, Gaps};
use super::settings::MirrorSettings;
use super::writes::{self, SourceBatches};
use super::{Key, SharedProgress, holes, source, tombstones, watch};

/// An idle partition is confirmed about once a second. Within this time it has no lag.
const FRESH_MS: i64 = 3_000;
const REMEDY: &str = "keep the copy with `vltava mirrors failover --topics`, or delete the topic here to copy it again";

/// Why a partition makes no progress.
#[derive(Debug)]
pub(super) enum Stop {
    /// The error may be transient.
    Retry(Str),
    /// The cause lasts until an operator acts, usually at the source. The next attempts find that out.
    Blocked(Str),
    /// The topic fails.
    Fail(Str),
}

impl From<Refusal> for Stop {
    fn from(error: Refusal) -> Stop {
        // An error is lasting if only an operator can correct it.
        if watch::is_lasting(&error) { Stop::Blocked(error.message) } else { Stop::Retry(error.message) }
    }
}

fn fail(cause: String) -> Stop {
    Stop::Fail(format!("{cause}: {REMEDY}").into())
}

/// The failure of a topic whose copy may keep values that the source has deleted or aborted.
pub(super) fn missed_tombstones(cause: &str) -> Stop {
    let message = format!(
        "{cause}, so compaction may have removed tombstones or transaction markers: delete the topic here to copy it \
         again, or set compaction.gaps.allowed=true and run `vltava mirrors resume`"
    );
    Stop::Fail(message.into())
}

/// Checks that the source has the topic that was copied so far.
pub(super) fn check_identity(
    topic: Option<&metadata_response::Topic>,
    id: Uuid,
) -> Result<&metadata_response::Topic, Stop> {
    let Some(topic) = topic.filter(|topic| topic.error_code != ErrorCode::UnknownTopicOrPartition.code()) else {
        let message =
            "the source does not have the topic: keep the copy with `vltava mirrors failover --topics`, or delete it";
        return Err(Stop::Retry(message.into()));
    };
    // The text names the permission that the message asks for after an authorization error.
    source::check(topic.error_code, "Read on the topic")?;
    // The id is zero if the source has no topic ids.
    if !id.is_zero() && !topic.topic_id.is_zero() && topic.topic_id != id {
        return Err(fail(format!("the source topic was recreated (its id changed from {id} to {})", topic.topic_id)));
    }
    Ok(topic)
}

/// What a leader knows about its copy.
#[derive(Debug)]
pub(super) struct Progress {
    /// The source's high watermark, and when it last moved.
    pub(super) source_end: Offset,
    pub(super) moved_at: Instant,
    /// Up to this time, the copy has missed no tombstone or marker. See [`key::COMPLETE_MS`].
    pub(super) complete_ms: TimestampMs,
    /// The copy has all that the source had at this time.
    caught_up_ms: Option<TimestampMs>,
    /// The timestamp of the last batch, which stands in for that before the copy has caught up.
    newest_ms: TimestampMs,
    /// A high watermark that the copy has not reached yet, with its time.
    pending: Option<(Offset, TimestampMs)>,
    /// Set until a new or marked copy has caught up: the batches from this offset on were requested at this time or
    /// later.
    first_copy: Option<(Offset, TimestampMs)>,
    /// The copy has caught up once, so skipped offsets are a hole. See [`key::STARTED`].
    has_started: bool,
    pub(super) error: Str,
    /// The error is [`Stop::Blocked`].
    pub(super) is_lasting: bool,
    /// The error is that no broker of the source responds.
    pub(super) is_source_down: bool,
    pub(super) has_failed: bool,
    /// From where the source may have other records; -1 if it has not diverged. See [`key::DIVERGED_AT`].
    pub(super) diverged_at: Offset,
    /// The stored value that changes whenever an operator resumes the topic. See [`key::RESUMED`].
    resumed: i64,
    pub(super) gaps: Gaps,
}

impl Progress {
    /// The progress of a new leader, from the topic's state in the metadata log.
    pub(super) fn new(stored: &MirroredTopic, partition: i32) -> Progress {
        Progress {
            source_end: NO_OFFSET,
            moved_at: tasks::now(),
            complete_ms: stored.number(key::COMPLETE_MS),
            caught_up_ms: None,
            newest_ms: -1,
            pending: None,
            // A marked partition is compared with the source anyway, so it is treated like a first copy.
            first_copy: gaps::is_marked(stored, partition).then(|| (0, stored.number(key::COMPLETE_MS))),
            // `STARTED` is the number of partitions whose copy has started.
            has_started: i64::from(partition) < stored.number(key::STARTED),
            error: Str::EMPTY,
            is_lasting: false,
            is_source_down: false,
            has_failed: false,
            diverged_at: NO_OFFSET,
            resumed: stored.number(key::RESUMED),
            gaps: Gaps::default(),
        }
    }

    /// Whether the topic has been resumed since this progress was created. Its failure then no longer counts.
    pub(super) fn is_outdated(&self, stored: &MirroredTopic) -> bool {
        self.resumed != stored.number(key::RESUMED)
    }

    /// The progress after an operator has resumed the topic: without the error, but with what the copy has achieved.
    pub(super) fn resume(&self, stored: &MirroredTopic, partition: i32) -> Progress {
        Progress { complete_ms: self.complete_ms, has_started: self.has_started, ..Progress::new(stored, partition) }
    }

    /// Whether the copy runs, and has caught up since its last gap.
    pub(super) fn has_passed_gaps(&self) -> bool {
        self.error.is_empty() && self.caught_up_ms >= Some(self.gaps.seen_ms)
    }

    /// Advances `complete_ms` during a first copy. The log ended at `end` when the fetch was sent, at `sent_ms`.
    ///
    /// A first copy may take longer than `delete.retention.ms`, because the comparison finds missed tombstones. It
    /// cannot find every missed marker, so the time still counts from the fetch of the oldest open transaction, whose
    /// first offset is `oldest_open`.
    fn advance_first_copy(&mut self, oldest_open: Option<Offset>, end: Offset, sent_ms: TimestampMs) {
        let Some((offset, since_ms)) = self.first_copy else { return };
        // The time stays while a transaction from before the last step is still open.
        if oldest_open.is_none_or(|start| start >= offset) {
            self.complete_ms = self.complete_ms.max(if oldest_open.is_some() { since_ms } else { sent_ms });
            self.first_copy = Some((end, sent_ms));
        }
    }

    /// Notes the source's high watermark in a response to a fetch that was sent at `at_ms`.
    fn observe(&mut self, source_end: Offset, log_end: Offset, at_ms: TimestampMs) {
        if std::mem::replace(&mut self.source_end, source_end) != source_end {
            self.moved_at = tasks::now();
        }

        // A busy source may always be ahead. The copy then counts as caught up to the time of an earlier high watermark
        // that it has reached.
        let reached = self.pending.take_if(|(end, _)| *end <= log_end).map(|(_, at_ms)| at_ms);
        if let Some(at_ms) = (log_end >= source_end).then_some(at_ms).or(reached) {
            self.caught_up_ms = Some(at_ms);
            self.has_started = true;
            // A first copy ends only when it reaches the source's current end.
            if log_end >= source_end || self.first_copy.is_none() {
                self.complete_ms = at_ms;
                self.first_copy = None;
            }
        }

        self.pending.get_or_insert((source_end, at_ms));
        if !self.has_failed {
            self.error = Str::EMPTY;
        }
    }

    /// The age of the oldest record that the copy may lack; -1 if it is not known.
    pub(super) fn lag_ms(&self, log_end: Offset, now_ms: TimestampMs) -> i64 {
        match self.caught_up_ms.unwrap_or(self.newest_ms) {
            // The copy has neither caught up nor a batch with a timestamp.
            ..0 => -1,
            since if now_ms - since < FRESH_MS && log_end == self.source_end && self.error.is_empty() => 0,
            since => (now_ms - since).max(0),
        }
    }
}

/// A partition for a fetcher.
#[derive(Clone)]
pub(super) struct Assigned {
    pub(super) key: Key,
    pub(super) partition: Arc<Partition>,
    pub(super) topic: Arc<Topic>,
    /// The leader epoch in this cluster.
    pub(super) epoch: LeaderEpoch,
    /// The leader epoch at the source. `assign` sets it from the source's metadata.
    pub(super) source_epoch: LeaderEpoch,
    /// Copied batches must have lower leader epochs than this one.
    pub(super) first_local_epoch: LeaderEpoch,
    pub(super) source_topic_id: Uuid,
    /// The source's `delete.retention.ms`, if it compacts the topic.
    pub(super) tombstone_ms: Option<i64>,
    pub(super) progress: SharedProgress,
}

impl PartialEq for Assigned {
    /// Equal assignments let a fetcher continue. The shared progress identifies the partition.
    fn eq(&self, other: &Assigned) -> bool {
        let numbers = |assigned: &Assigned| {
            (assigned.epoch, assigned.source_epoch, assigned.first_local_epoch, assigned.tombstone_ms)
        };
        Arc::ptr_eq(&self.progress, &other.progress) && numbers(self) == numbers(other)
    }
}

impl Assigned {
    pub(super) fn new(
        key: Key,
        partition: Arc<Partition>,
        topic: Arc<Topic>,
        epoch: LeaderEpoch,
        stored: &MirroredTopic,
        progress: SharedProgress,
    ) -> Assigned {
        let first_local_epoch = stored.first_local_epoch();
        let source_topic_id = stored.source_topic_id();
        let source_epoch = NO_EPOCH;
        let tombstone_ms = tombstones::retention_ms(stored);
        Assigned {
            key,
            partition,
            topic,
            epoch,
            source_epoch,
            first_local_epoch,
            source_topic_id,
            tombstone_ms,
            progress,
        }
    }

    /// Stores an error that concerns this partition, and not the whole source.
    pub(super) fn note(&self, stop: &Stop) {
        self.note_error(stop, false);
    }

    /// Stores an error in the partition's progress, for the reports. A failure is never overwritten.
    pub(super) fn note_error(&self, stop: &Stop, is_source_down: bool) {
        let (Stop::Retry(error) | Stop::Blocked(error) | Stop::Fail(error)) = stop;
        let mut progress = self.progress.lock();
        if !progress.has_failed {
            progress.error = error.clone();
            progress.is_lasting = matches!(stop, Stop::Blocked(_));
            progress.is_source_down = is_source_down;
            progress.has_failed = matches!(stop, Stop::Fail(_));
        }
    }
}

/// A fetcher's position in one partition.
pub(super) struct Cursor {
    pub(super) assigned: Assigned,
    /// The log end offset after this fetcher's last append.
    end: Offset,
    /// The last copied batch, until the source has shown the same.
    unverified: Option<Header>,
    /// The source's log start offset, while the copy continues exactly there.
    starts_at: Option<Offset>,
    /// The source's log start offset and high watermark in the last response, if that had no error.
    confirmed: Option<(Offset, Offset)>,
    /// The next batches have a gap, and wait for [`super::gaps::mark`].
    pub(super) needs_mark: bool,
    /// What the last append has skipped.
    pub(super) skipped: Option<holes::Count>,
}

/// What the cursors use of their fetcher.
pub(super) struct Round<'a> {
    pub(super) settings: &'a MirrorSettings,
    pub(super) directories: &'a Directories,
    /// When the request was sent.
    pub(super) sent_ms: TimestampMs,
}

impl Cursor {
    pub(super) fn new(assigned: Assigned) -> Cursor {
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
    pub(super) fn reset(&mut self) {
        let partition = &self.assigned.partition;
        self.end = partition.log_end();
        self.starts_at = None;
        self.confirmed = None;
        self.unverified = tasks::block_in_place(|| Mirrored::of(partition).last_header());
        self.assigned.progress.lock().newest_ms = self.unverified.map_or(-1, |last| last.max_timestamp());
    }

    /// The partition's entry in the next fetch request.
    pub(super) fn position(&self) -> Position {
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
    pub(super) fn move_into_range(&mut self, start: Offset, end: Offset) -> Result<(), Stop> {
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
    pub(super) fn apply(&mut self, round: &Round<'_>, fetched: &fetch_response::Partition) -> Result<usize, Stop> {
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
    pub(super) fn confirm(&mut self, round: &Round<'_>) {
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
