//! Session windows. A session is `[start, end]`, and is open while its end is at or after the close time, which is the
//! stream time minus the grace period and the gap.

use std::sync::Arc;

use super::aggregate::{Adder, Aggregator, Initializer};
use super::window_close::WindowState;
use crate::codec::put_session_suffix;
use crate::error::Flow;
use crate::store::Fold;
use crate::task::Context;
use crate::{Data, FailureKind, Windowed};

pub(super) struct SessionAggregator<K, A> {
    pub state: Arc<WindowState<K, A>>,
    pub gap: i64,
    pub initial: Initializer<A>,
    /// The user's function that adds a session's aggregate to the new one. Session windows always have it.
    pub merge: Option<Adder<K, A, A>>,
}

impl<K: Data, A: Data> Aggregator<K, A> for SessionAggregator<K, A> {
    fn drops_null_values(&self) -> bool {
        false
    }

    /// Merges the record and the sessions within its gap into one session. Returns false if that session is already
    /// closed, so that the record is late. `key_bytes` is the serialized key, to which each write appends a session's
    /// bounds. `fold` applies the record, and returns false if the user's aggregator has failed.
    fn add(&self, cx: &mut Context, key: &K, key_bytes: &mut Vec<u8>, fold: Fold<'_, A>) -> Flow<bool> {
        let timestamp = cx.timestamp();
        // This advances the stream time to the record's timestamp.
        let close_time = self.state.advance(cx);
        let writer = &self.state.writer;
        // In a session store, an entry's `time` is the session's end, and its `discriminator` is the start. These are
        // the sessions that end at most a gap before the record, and start at most a gap after it.
        let mut sessions = cx.store(self.state.store)?.fetch(key_bytes, timestamp - self.gap, i64::MAX)?;
        sessions.retain(|session| session.discriminator <= timestamp + self.gap);
        let start = sessions.iter().map(|session| session.discriminator).fold(timestamp, i64::min);
        let end = sessions.iter().map(|session| session.time).fold(timestamp, i64::max);
        if end < close_time {
            return Ok(false);
        }

        let values = sessions.iter().map(|session| writer.rows.value.decode_row(key_bytes, &session.value));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let mut window = Windowed { key: key.clone(), start, end };
        let key_length = key_bytes.len();
        // Stores and emits the session with these bounds, with its end as the timestamp. A `new` of `None` deletes it.
        let mut write = |cx: &mut Context, (start, end), new: Option<&A>, old: Option<&A>| {
            window.start = start;
            window.end = end;
            key_bytes.truncate(key_length);
            put_session_suffix(key_bytes, start, end);
            cx.at(end, |cx| writer.write(cx, key_bytes, Some(&window), new, old))
        };

        // With `reduce`, there is no initial value, so `aggregate` is an `Option`.
        let mut aggregate = (self.initial)();
        let mut replaced = None;
        let merge = |value: &A| self.merge.as_ref().map_or(Ok(()), |merge| merge(&mut aggregate, key, value));
        let merged = values.iter().try_for_each(merge);
        // After a failure, the sessions stay as they are. The caller reports a failure of `fold`, and `cx.fail` lets
        // the error handler skip the record or stop the task. The record has still advanced the stream time, and is not
        // late.
        if merged.is_err() || !fold(&mut aggregate) {
            merged.or_else(|error| cx.fail(FailureKind::Process, error))?;
            return self.state.emit_closed(cx, close_time).map(|()| true);
        }

        for (session, value) in sessions.iter().zip(values) {
            // As in Kafka Streams, each merged session is deleted first. The exception is `start == end`: the only
            // possible session then has these same bounds, and is updated with its value as the old one.
            if start == end {
                replaced = Some(value);
            } else {
                // The deletion has the session's aggregate as its old value.
                write(cx, (session.discriminator, session.time), None, Some(&value))?;
            }
        }

        write(cx, (start, end), aggregate.as_deref(), replaced.as_ref())?;
        // If the operator emits only final results, this emits the sessions that have closed since the last call.
        self.state.emit_closed(cx, close_time)?;
        Ok(true)
    }
}
