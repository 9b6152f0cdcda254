//! Counts the records that a task drops or skips, and logs their positions at a limited rate.

use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use observe::RateLimitedLog;

use super::{Context, Route};
use crate::error::Flow;
use crate::topology::TopicId;
use crate::{BoxError, Failure, FailureKind};

/// The limit for each task and each cause.
const MAX_LINES_PER_MINUTE: u32 = 10;

/// The years 2001 to 2096 in seconds.
const SECONDS: Range<i64> = 1_000_000_000..4_000_000_000;
/// This is the year 1973 in microseconds, and 5138 in milliseconds.
const MIN_MICROSECONDS: i64 = 100_000_000_000_000;

#[derive(Default)]
pub(super) struct DropLogs {
    null: RateLimitedLog,
    late: RateLimitedLog,
    failed: RateLimitedLog,
}

impl Context {
    /// Reports a record that an operator drops for its null key or value.
    pub fn drop_record(&mut self) -> Flow {
        self.counters.dropped += 1;
        self.log_drop(&self.drop_logs.null, &"dropping a record with a null key or value");
        Ok(())
    }

    /// Passes a record to the error handler because an aggregation, a table or a repartition needs its key.
    #[cold]
    pub fn fail_null_key(&mut self) -> Flow {
        let problem = "the record has a null key, so the result would lack it; give it a key, filter such records out \
            first, or let the error handler skip them";
        self.fail(FailureKind::Process, problem.into())
    }

    /// Handles a record with a null key that a repartition topic does not keep. An inner join would find no partner for
    /// it, so nothing is lost if one follows.
    pub fn reject_repartition(&mut self, topic: TopicId) -> Flow {
        if self.joined_topics.contains(&topic) { self.drop_record() } else { self.fail_null_key() }
    }

    /// Reports a record that an operator drops because it is late.
    pub fn drop_late_record(&mut self) -> Flow {
        self.counters.late += 1;
        self.log_drop(&self.drop_logs.late, &"dropping a late record");
        Ok(())
    }

    /// Reports a record that the error handler has skipped or has sent to a dead letter topic.
    pub(super) fn skip_record(&mut self, action: &str, failure: &Failure) {
        self.counters.failed += 1;
        self.log_drop(&self.drop_logs.failed, &format_args!("{action}: {failure}"));
    }

    /// Fails if a timestamp does not seem to be in milliseconds.
    #[inline]
    pub fn check_timestamp(&self, timestamp: i64) -> Result<(), BoxError> {
        let is_suspect = timestamp >= MIN_MICROSECONDS || SECONDS.contains(&timestamp);
        if is_suspect && !self.trusts_timestamps { Err(wrong_unit(timestamp)) } else { Ok(()) }
    }

    /// Fails if the current record is of a joined topic, and not in the partition that murmur2 gives `key`.
    pub fn check_partition(&mut self, key: &[u8]) -> Flow {
        let is_misplaced = |(topic, partitions): &(_, i32)| {
            self.record.topic == Some(*topic) && Route::of_key(Some(key)).partition(*partitions) != Some(self.partition)
        };
        if !self.config.hashed_inputs.iter().any(is_misplaced) {
            return Ok(());
        }
        let problem = "the record is not in the partition of its key, so a join would miss it; produce with murmur2 \
            (librdkafka: partitioner=murmur2_random) and the same key bytes, or read the topic as a stream and \
            call `repartition`, and reset the application so that its stores follow; if all joined topics share \
            another partitioner, call `trust_partitions` (Python: check_partitions=False)";
        // The error handler cannot skip a `fatal` error.
        Err(self.fatal(FailureKind::Process, problem.into()))
    }

    fn log_drop(&self, log: &RateLimitedLog, event: &dyn Display) {
        // A task has no clock of its own, so the rate limit uses the wall-clock time that it was given. `left_out`
        // counts the suppressed lines.
        log.log_up_to(MAX_LINES_PER_MINUTE, Duration::from_millis(self.wall_clock.unsigned_abs()), |left_out| {
            tracing::warn!(
                topic = self.record.topic.map(|topic| &**self.topic_name(topic)),
                partition = self.partition,
                offset = self.record.offset,
                timestamp = self.record.timestamp,
                left_out,
                "{event}"
            );
        });
    }
}

#[cold]
fn wrong_unit(timestamp: i64) -> BoxError {
    let effect = match SECONDS.contains(&timestamp) {
        true => "seconds, and would count as a time in 1970",
        false => "microseconds or nanoseconds, and would make the records after it late",
    };
    format!(
        "the timestamp {timestamp} looks like {effect}; convert it to milliseconds, or if it is right, call \
         `trust_timestamps` (Python: check_timestamps=False)"
    )
    .into()
}
