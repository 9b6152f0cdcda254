//! Tumbling, hopping and unlimited windows. A window is `[start, start + size)`, and is open while its end is after
//! the close time.
//!
//! The close time is the operator's stream time minus the grace period. In a window's key, the sequence number after
//! the start is always 0.

use std::sync::Arc;

use super::aggregate::Aggregator;
use super::window_close::WindowState;
use crate::Data;
use crate::codec::put_window_suffix;
use crate::error::Flow;
use crate::store::Fold;
use crate::task::Context;

pub(super) struct TimeAggregator<K, A> {
    pub state: Arc<WindowState<K, A>>,
    pub size: i64,
    pub advance: i64,
}

impl<K: Data, A: Data> Aggregator<K, A> for TimeAggregator<K, A> {
    fn drops_null_values(&self) -> bool {
        false
    }

    /// Applies `fold` to each open window that contains the record. Returns false if there is none.
    /// `fold` adds the record to a window's aggregate. `key` holds the record's encoded key, and is reused for the
    /// windows' store keys, which append the start and the sequence number to it.
    fn add(&self, cx: &mut Context, _: &K, key: &mut Vec<u8>, fold: Fold<'_, A>) -> Flow<bool> {
        let timestamp = cx.timestamp();
        // This advances the operator's stream time to the record. It is unrelated to `self.advance`, the windows' step.
        let close_time = self.state.advance(cx);
        let key_length = key.len();
        // Windows start at multiples of `advance`, from 0 on. This is the first that ends after both the record and the
        // close time.
        let mut start = (timestamp.max(close_time) - self.size + self.advance).max(0) / self.advance * self.advance;
        let is_in_time = start <= timestamp;
        while start <= timestamp {
            key.truncate(key_length);
            put_window_suffix(key, start, 0);
            // The store's time is the latest window start that it has seen, and retention counts back from it. It must
            // advance now, although the cache may hold the write back.
            cx.store(self.state.store)?.observe(start);
            // Without a decoded key (`None`), the writer decodes it if an operator needs it.
            self.state.writer.update(cx, key, None, fold)?;
            start += self.advance;
        }
        // An operator that emits only final results emits the windows that have just closed.
        self.state.emit_closed(cx, close_time)?;
        Ok(is_in_time)
    }
}

pub(super) struct UnlimitedAggregator<K, A> {
    pub state: Arc<WindowState<K, A>>,
    pub start: i64,
}

impl<K: Data, A: Data> Aggregator<K, A> for UnlimitedAggregator<K, A> {
    fn drops_null_values(&self) -> bool {
        false
    }

    /// Applies `fold` to the one window. Returns false for a record before its start.
    fn add(&self, cx: &mut Context, _: &K, key: &mut Vec<u8>, fold: Fold<'_, A>) -> Flow<bool> {
        if cx.timestamp() < self.start {
            return Ok(false);
        }
        put_window_suffix(key, self.start, 0);
        self.state.writer.update(cx, key, None, fold).map(|()| true)
    }
}
