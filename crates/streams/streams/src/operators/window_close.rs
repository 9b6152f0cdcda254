//! The stream time of a windowed aggregation, and the final results that it emits when windows close.
//!
//! The close time is the stream time minus the grace period, and for sessions also minus the gap. A window is closed
//! once its time in the store (its start, or a session's end) plus `span` is at most the close time. The span is the
//! size of a hopping window, the time difference plus 1 for a sliding one, and 1 for a session. A `Clock` is a number
//! that each task saves with its commits, and that starts at -1.

use std::sync::Arc;

use super::windows::{Shape, WindowSpec};
use super::{Change, TablePort};
use crate::codec::Serde;
use crate::error::Flow;
use crate::store::{ByteStore, Layout, RowWriter, StoreId, StoreInfo};
use crate::task::{Clock, Context, RecordContext, Slot};
use crate::topology::{Hook, NodeId};
use crate::{Data, Topology, Windowed};

/// After its lag was unknown, a task waits this long for records that arrived meanwhile. It does not wait for the whole
/// idle timeout again, because each task that closes a large window stalls the other tasks of its thread.
const LAG_CONFIRMATION_MS: i64 = 2000;

/// What all kinds of windowed aggregations have.
pub(super) struct WindowState<K, A> {
    pub writer: Arc<RowWriter<Windowed<K>, A>>,
    pub store: StoreId,
    layout: Layout,
    spec: WindowSpec,
    key: Serde<K>,
    port: TablePort<Windowed<K>, A>,
    stream_time: Clock,
    /// The close time up to which final results were emitted. Java saves it under the same name.
    emitted: Clock,
    idle: Slot<Option<IdleStart>>,
}

/// The moment since which the operator has received no record and its task has had no lag.
#[derive(Clone, Copy)]
struct IdleStart {
    wall_clock: i64,
    stream_time: i64,
}

impl<K: Data, A: Data> WindowState<K, A> {
    /// Creates the state of the operator at `node`. With an idle timeout, it also adds the hook that closes windows by
    /// the wall clock.
    pub fn new(
        topology: &Topology,
        node: NodeId,
        store: &StoreInfo,
        spec: WindowSpec,
        key: Serde<K>,
        writer: Arc<RowWriter<Windowed<K>, A>>,
        port: TablePort<Windowed<K>, A>,
    ) -> Arc<Self> {
        let stream_time = topology.clock(node, format!("{}.stream-time", store.name));
        let emitted = topology.clock(node, store.name.clone());
        let idle = topology.slot();
        let (store, layout) = (store.id, store.layout);
        let state = Arc::new(WindowState { writer, store, layout, spec, key, port, stream_time, emitted, idle });
        if let Some(timeout) = spec.idle_timeout {
            let state = state.clone();
            topology.hook(node, Hook::WallClock, move |cx| state.advance_if_idle(cx, timeout));
        }
        state
    }

    /// Advances the stream time to the current record. Returns the close time.
    pub fn advance(&self, cx: &mut Context) -> i64 {
        if self.spec.idle_timeout.is_some() {
            // A record ends the idle period.
            *cx.state(self.idle) = None;
        }
        cx.advance(self.stream_time) - self.spec.close_delay()
    }

    /// Sends the final results of the windows that have closed since the last call to the downstream operators, if this
    /// operator emits only final results. An error stops the task.
    pub fn emit_closed(&self, cx: &mut Context, close_time: i64) -> Flow {
        let previous = *cx.clock(self.emitted);
        if !self.spec.emits_on_close || close_time <= previous {
            return Ok(());
        }

        *cx.clock(self.emitted) = close_time;
        // The windows that have just closed are those whose time in the store is above `after` and at most `until`.
        let after = previous - self.spec.span();
        let until = close_time - self.spec.span();
        // Hopping windows start at multiples of `advance`. If the range has none, the flush and the scan are not
        // needed.
        if let Shape::Hopping { advance, .. } = self.spec.shape
            && after.div_euclid(advance) == until.div_euclid(advance)
        {
            return Ok(());
        }

        // The writer caches updated rows, and the scan reads only the store, so the cache is written first.
        self.writer.flush(cx)?;
        // The scan returns the entries whose time is in this inclusive range, a page at a time.
        let mut cursor = ByteStore::times(after + 1, until);
        while let Some(page) = cx.store(self.store)?.next_timed(&mut cursor)? {
            for (key, entry) in page {
                let value = self.writer.rows.value.decode_row(&key, &entry.value)?;
                // The stored key is only the record's key. `window` adds the window's bounds, which come from the
                // entry.
                let key = entry.window(self.layout, self.key.decode(&key)?);
                // The result's timestamp is a session's end, or else the one that is stored with the aggregate.
                let timestamp = if self.layout == Layout::Session { key.end } else { entry.timestamp };
                // `at` gives the result that timestamp. This is the window's only result, so it has no old value.
                cx.at(timestamp, |cx| self.port.send(cx, &key, Change::latest(Some(&value), None)))?;
            }
        }
        Ok(())
    }

    /// Advances the stream time with the wall clock once the input has been idle for `timeout`, and emits the windows
    /// that this closes.
    fn advance_if_idle(&self, cx: &mut Context, timeout: i64) -> Flow {
        let wall_clock = cx.wall_clock;
        let stream_time = *cx.clock(self.stream_time);
        // The task is not idle while it has lag, and has no windows before its first record.
        if cx.has_lag || stream_time < 0 {
            *cx.state(self.idle) = None;
            return Ok(());
        }

        // `caught_up_since` is the wall-clock time since which the task is known to have no lag. Without it, the lag is
        // unknown: the idle period continues, but closes no window.
        let Some(caught_up_since) = cx.caught_up_since else { return Ok(()) };
        let start = *cx.state(self.idle).get_or_insert(IdleStart { wall_clock, stream_time });
        let idle_time = wall_clock - start.wall_clock;
        // Time stops when the last window has closed, so that later records are not late without need. The store's
        // `time` is the largest time that was put into it.
        let last_close = cx.store(self.store)?.time() + self.spec.span() + self.spec.close_delay();
        let advanced = (start.stream_time + idle_time).min(last_close);
        let is_confirmed = wall_clock - caught_up_since >= timeout.min(LAG_CONFIRMATION_MS);
        if idle_time < timeout || !is_confirmed || advanced <= stream_time {
            return Ok(());
        }

        *cx.clock(self.stream_time) = advanced;
        let close_time = advanced - self.spec.close_delay();
        // No input record has caused these results, so they are emitted like a punctuation.
        cx.with_record(&mut RecordContext::punctuation(advanced), |cx| self.emit_closed(cx, close_time))
    }
}
