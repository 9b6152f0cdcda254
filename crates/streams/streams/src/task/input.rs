//! The buffered records of one input partition, and the choice of the next record among the inputs.

use std::sync::Arc;

use super::Pause;
use super::context::Context;
use super::records::{RecordQueue, RecordRef};
use crate::FailureKind;
use crate::codec::CodecError;
use crate::data::MAX_TIMESTAMP;
use crate::error::Flow;
use crate::topology::{Source, TopicId};

pub(super) struct Input {
    pub topic: TopicId,
    source: Arc<dyn Source>,
    /// The buffered records, tagged with their offsets.
    pub queue: RecordQueue<i64>,
    /// The timestamp of the first record, once it is decoded.
    head_time: Option<i64>,
    /// Present if tombstones have no time.
    next_row: Option<NextRow>,
    /// The offset after the last record that was added.
    pub position: Option<i64>,
    /// The number of records that the consumer has not fetched, if it is known.
    pub lag: Option<i64>,
    /// The wall-clock time since which the input has been empty without lag.
    idle_since: Option<i64>,
    /// The largest timestamp that was processed, or -1.
    pub time: i64,
}

/// The result of the last search for the row after a tombstone.
#[derive(Default)]
struct NextRow {
    /// The row's offset and time.
    found: Option<(i64, i64)>,
    /// The input's position at that search.
    position: Option<i64>,
}

impl Input {
    pub fn new(topic: TopicId, source: Arc<dyn Source>) -> Input {
        let queue = RecordQueue::default();
        // A table that takes its timestamps from its rows has none for a tombstone.
        let next_row = source.has_row_times().then(NextRow::default);
        Input { topic, source, queue, head_time: None, next_row, position: None, lag: None, idle_since: None, time: -1 }
    }

    /// The offset to commit: that of the first record that is not processed.
    pub fn next_offset(&self) -> Option<i64> {
        self.queue.front().map(|(offset, _)| offset).or(self.position)
    }

    pub fn is_caught_up(&self) -> bool {
        self.queue.len() == 0 && self.lag == Some(0)
    }

    /// With an unknown lag, the input neither has lag nor is caught up.
    pub fn has_lag(&self) -> bool {
        self.queue.len() > 0 || self.lag > Some(0)
    }

    /// Makes a record the current one of the context.
    fn enter(&self, cx: &mut Context, offset: i64, record: &RecordRef<'_>, timestamp: i64) {
        cx.record.topic = Some(self.topic);
        cx.record.offset = offset;
        cx.record.timestamp = timestamp;
        cx.record.set_headers(record.headers.0);
    }

    /// Decodes the first record unless it is decoded already, and leaves its timestamp in `head_time`. A record that
    /// fails goes to the error handler, and the next one is tried. Returns a pause if a codec must first wait for work,
    /// such as fetching a schema. An error in the `Flow` stops the task.
    #[inline]
    fn decode_head(&mut self, cx: &mut Context) -> Flow<Option<Pause>> {
        while self.head_time.is_none()
            && let Some((offset, record)) = self.queue.front()
        {
            self.idle_since = None;
            cx.record.topic = Some(self.topic);
            cx.record.offset = offset;
            let error = match self.source.decode(cx, &record) {
                // Durations can be added to a timestamp up to `MAX_TIMESTAMP` without an overflow. `check_timestamp`
                // looks for a time that is not in milliseconds.
                Ok(timestamp @ 0..=MAX_TIMESTAMP) => match cx.check_timestamp(timestamp) {
                    Ok(()) => {
                        self.head_time = Some(timestamp);
                        break;
                    }
                    Err(error) => error,
                },
                Ok(timestamp) => {
                    format!("the timestamp {timestamp} is out of range; set one with `with_timestamps`").into()
                }
                // `fetch` returns the future to wait for. The record stays in the queue, and is decoded again later.
                Err(CodecError::NotReady(fetch)) => return Ok(Some(Pause::Codec(fetch()))),
                Err(CodecError::Invalid(error)) => error,
                // The codec cannot work and the record is not at fault, so the error handler must not skip it.
                Err(CodecError::Unavailable(error)) => return Err(cx.fatal(FailureKind::Decode, error)),
            };

            // The record has failed, so it keeps Kafka's timestamp. If the handler does not stop the task, the record
            // is skipped.
            self.enter(cx, offset, &record, record.timestamp);
            cx.fail(FailureKind::Decode, error)?;
            // `decode` may have noted whether the key or the value is invalid. `fail` has reported that.
            cx.failed_part = None;
            // If the handler has chosen a dead letter topic, this writes the record's original bytes to it.
            cx.write_dead_letters(Some(&record));
            // The offset has moved past the skipped record.
            cx.needs_commit = true;
            self.queue.pop();
        }
        Ok(None)
    }

    /// Returns the time by which the first record is ordered among the inputs, if it is a tombstone without a time.
    /// Its record timestamp may be on a later clock than the rows, and must not delay the next one.
    /// So it is ordered no later than the next row in the buffer.
    #[inline(never)]
    fn order_tombstone(&mut self, stream_time: i64) -> Option<i64> {
        let next = self.next_row.as_mut()?;
        let (offset, tombstone) = self.queue.front().filter(|(_, record)| record.value.is_none())?;
        // Search again if the row that was found is already processed, or if none was found and records have arrived
        // since.
        if next.found.map_or(next.position != self.position, |(at, _)| at < offset) {
            next.found = self.queue.iter().find_map(|(at, record)| Some((at, self.source.row_time(&record)?)));
            next.position = self.position;
        }
        // The tombstone is processed at the current stream time, so it does not advance that.
        self.head_time = Some(stream_time.max(0));
        Some(next.found.map_or(tombstone.timestamp, |(_, time)| time.min(tombstone.timestamp)))
    }

    /// Passes the first record, which is decoded, through the operators.
    #[inline]
    pub fn process_head(&mut self, cx: &mut Context) -> Flow {
        let (Some(timestamp), Some((offset, record))) = (self.head_time.take(), self.queue.front()) else {
            return Ok(());
        };
        self.enter(cx, offset, &record, timestamp);
        self.time = self.time.max(timestamp);
        cx.counters.processed += 1;
        cx.needs_commit = true;
        // The source passes on the key and the value that it has decoded. The operators may leave dead letters to
        // write.
        self.source.forward(cx, &record)?;
        cx.write_dead_letters(Some(&record));
        self.queue.pop();
        Ok(())
    }

    /// Returns whether other inputs must wait for this empty one (`max.task.idle.ms`).
    /// They always wait while it has lag or its lag is unknown, and otherwise for `max_idle_ms`.
    fn holds_back(&mut self, now: i64, max_idle_ms: i64) -> bool {
        if self.lag != Some(0) {
            self.idle_since = None;
            return true;
        }
        now - *self.idle_since.get_or_insert(now) < max_idle_ms
    }
}

/// Returns the input whose first record has the smallest timestamp, and advances the stream time to it. Otherwise
/// returns the reason why the task must wait.
#[inline]
pub(super) fn choose(inputs: &mut [Input], cx: &mut Context) -> Flow<Result<usize, Pause>> {
    // The smallest time and the index of its input. At equal times, the first input wins.
    let mut earliest = None::<(i64, usize)>;
    let mut must_wait = false;
    for (index, input) in inputs.iter_mut().enumerate() {
        if let Some(pause) = input.decode_head(cx)? {
            return Ok(Err(pause));
        }
        let order = if input.next_row.is_some() { input.order_tombstone(cx.stream_time) } else { None };
        match order.or(input.head_time) {
            Some(time) if earliest.is_none_or(|(earliest, _)| time < earliest) => earliest = Some((time, index)),
            Some(_) => {}
            // The input is empty. With a negative `max_idle_ms`, the task never waits for it.
            None => must_wait |= cx.config.max_idle_ms >= 0 && input.holds_back(cx.wall_clock, cx.config.max_idle_ms),
        }
    }
    Ok(match earliest {
        None => Err(Pause::Empty),
        Some(_) if must_wait => Err(Pause::OtherInput),
        Some((time, index)) => {
            // For a tombstone without a time, `head_time` differs from the time by which it was ordered.
            cx.stream_time = cx.stream_time.max(inputs[index].head_time.unwrap_or(time));
            Ok(index)
        }
    })
}
