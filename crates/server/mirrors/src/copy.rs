//! The state of the copy of one partition: how far it lags, and why it has stopped.
//! `copy/cursor.rs` appends the fetched batches to it.
//!
//! The copy is the mirrored partition in this cluster, and the source is the cluster from which it is fetched. A gap is
//! a range of offsets that the source compacted before it was copied, and may have held a tombstone. A mark in the
//! metadata log records that a partition has gaps which are not compared with the source yet (`gaps.rs`). A hole is a
//! range that the source deleted from the start of its log before it was copied (`holes.rs`).

mod cursor;

use std::sync::Arc;

use metadata::Refusal;
use metadata::image::mirror::{MirroredTopic, key};
use replica_manager::partition::{Partition, Topic};
use tokio::time::Instant;
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset, Str, TimestampMs, Uuid};
use wire::metadata_response;

pub(super) use self::cursor::{Cursor, Round};
use super::gaps::{self, Gaps};
use super::{Key, SharedProgress, source, tombstones, watch};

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
