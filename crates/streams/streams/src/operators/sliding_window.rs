//! Sliding windows (KIP-450). A window is `[start, start + difference]`, where `difference` is the largest time between
//! two of its records. It is open while its end is at or after the close time.
//!
//! A record at `t` defines its left window, which ends at `t`, and its right window, which starts at `t + 1` and exists
//! only once it holds a record. The timestamp of a window is that of its latest record.
//!
//! In a `TimedEntry` of the store, `time` is the window's start, and `timestamp` is the window's timestamp.

use std::sync::Arc;

use super::aggregate::Aggregator;
use super::window_close::WindowState;
use crate::Data;
use crate::codec::put_window_suffix;
use crate::error::Flow;
use crate::store::{Fold, TimedEntry};
use crate::task::Context;

pub(super) struct SlidingAggregator<K, A> {
    pub state: Arc<WindowState<K, A>>,
    pub difference: i64,
}

impl<K: Data, A: Data> Aggregator<K, A> for SlidingAggregator<K, A> {
    fn drops_null_values(&self) -> bool {
        true
    }

    /// Adds the record to its open windows, and creates those that it defines. Returns false if no window has taken it.
    /// The store needs only the encoded `key`, so the decoded one is unused. `fold` applies the record to an aggregate.
    fn add(&self, cx: &mut Context, _: &K, key: &mut Vec<u8>, fold: Fold<'_, A>) -> Flow<bool> {
        let time = cx.timestamp();
        // This advances the stream time to the record. The close time trails the stream time by the delay in which late
        // records are still accepted.
        let close_time = self.state.advance(cx);
        let difference = self.difference;
        // Even the last window that could contain the record is closed.
        if time + difference < close_time {
            return Ok(false);
        }
        // These are the key's windows that start in this range: those that contain the record, its right window, and
        // the earlier ones that overlap its left window, from which that window may get its first aggregate.
        let windows = cx.store(self.state.store)?.fetch(key, time - 2 * difference, time + 1)?;
        let state = &*self.state;
        let mut step = Step {
            cx,
            state,
            key,
            fold,
            windows: &windows,
            time,
            difference,
            close_time,
            was_added: false,
            has_failed: false,
        };
        // No window starts before time 0, so a record whose left window would do so is a special case.
        if time < difference {
            step.add_early()?
        } else {
            step.add()?
        }
        let was_added = step.was_added;
        // This has an effect only if the operator emits final results, when their windows close.
        self.state.emit_closed(cx, close_time)?;
        Ok(was_added)
    }
}

/// A window's new and old aggregate.
type Folded<A> = [Option<Arc<A>>; 2];

/// The processing of one record.
struct Step<'a, K, A> {
    cx: &'a mut Context,
    state: &'a WindowState<K, A>,
    key: &'a mut Vec<u8>,
    /// Applies the record to an aggregate. It returns false if the user's aggregator has failed.
    fold: Fold<'a, A>,
    /// The key's windows near the record, by start, as they were before the record.
    windows: &'a [TimedEntry],
    time: i64,
    difference: i64,
    close_time: i64,
    /// Whether any window has taken the record.
    was_added: bool,
    /// Whether the user's aggregator has failed for the record.
    has_failed: bool,
}

impl<'a, K: Data, A: Data> Step<'a, K, A> {
    fn find(&self, start: i64) -> Option<&'a TimedEntry> {
        self.windows.iter().find(|window| window.time == start)
    }

    /// Adds a record whose left window starts at or after 0.
    fn add(&mut self) -> Flow {
        let time = self.time;
        let left_start = self.time - self.difference;
        // The existing windows that contain the record, with the latest start first.
        let containing = self.windows.iter().rev().filter(|window| (left_start..=time).contains(&window.time));
        for window in containing.clone() {
            self.add_to(window.time, Some(window))?;
        }

        let left = self.find(left_start);
        // An earlier record has the same timestamp, and has already created the windows that this one defines.
        if left.is_some_and(|left| left.timestamp >= time) {
            return Ok(());
        }

        // The timestamp of the last window before the left one, or else of the left one, is that of the previous
        // record.
        let before = self.windows.iter().rfind(|window| window.time < left_start);
        if let Some(previous) = before.or(left) {
            self.add_right_window_of(previous.timestamp)?;
        }
        if left.is_none() {
            // The new left window starts from the aggregate of `before` if that window's latest record is in it.
            self.add_to(left_start, before.filter(|before| before.timestamp >= left_start))?;
        }
        // The window that starts last has the records after this one, if any window has.
        self.copy_to_right_window(containing.clone().next().filter(|latest| latest.time > left_start))
    }

    /// Adds a record whose left window would start before 0. All such records share the window that starts at 0.
    fn add_early(&mut self) -> Flow {
        let time = self.time;
        let first = self.find(0);
        // `latest` becomes the window that starts last among those that contain the record.
        let mut latest = self.find(0);
        for window in self.windows.iter().filter(|window| (1..=time).contains(&window.time)) {
            self.add_to(window.time, Some(window))?;
            latest = Some(window);
        }
        // A record that the aggregator rejects must not get a right window. So the shared window is folded first,
        // although it is written last.
        let folded = self.fold_into(0, first)?;
        self.copy_to_right_window(latest)?;
        if let Some(first) = first.filter(|first| first.timestamp < time) {
            self.add_right_window_of(first.timestamp)?;
        }
        self.write_folded(0, first, folded)
    }

    /// Creates the right window of the record at `previous`, if it is missing and contains the current record.
    fn add_right_window_of(&mut self, previous: i64) -> Flow {
        let start = previous + 1;
        if self.find(start).is_none() && start + self.difference >= self.time {
            // No earlier record is in that window, so it has no base.
            self.add_to(start, None)
        } else {
            Ok(())
        }
    }

    /// Creates the current record's right window from `source`, if it is missing and `source` has later records.
    fn copy_to_right_window(&mut self, source: Option<&TimedEntry>) -> Flow {
        let start = self.time + 1;
        match source.filter(|source| !self.has_failed && source.timestamp >= start && self.find(start).is_none()) {
            Some(source) => {
                let aggregate = self.state.writer.rows.value.decode_row(self.key, &source.value)?;
                // The window is new, so it has no old value.
                self.write(start, source.timestamp, Some(&aggregate), None)
            }
            None => Ok(()),
        }
    }

    /// Sets the window at `start` to the aggregate of `base` plus the record, if that window is open.
    fn add_to(&mut self, start: i64, base: Option<&TimedEntry>) -> Flow {
        let folded = self.fold_into(start, base)?;
        self.write_folded(start, base, folded)
    }

    /// Applies the record to the aggregate of `base`, for the window at `start`, without writing. Returns `None` if
    /// that window is closed or the aggregator fails.
    fn fold_into(&mut self, start: i64, base: Option<&TimedEntry>) -> Flow<Option<Folded<A>>> {
        if start + self.difference < self.close_time {
            return Ok(None);
        }
        let rows = &self.state.writer.rows;
        let mut aggregate = rows.value.decode_option(self.key, base.map(|base| &base.value[..]))?.map(Arc::new);
        // Only a window that already exists has an old value. A base with another start is just copied.
        let old = aggregate.clone().filter(|_| rows.sends_old_values() && base.is_some_and(|base| base.time == start));
        self.has_failed = !(self.fold)(&mut aggregate);
        Ok((!self.has_failed).then_some([aggregate, old]))
    }

    /// Writes the result of `fold_into`, if there is one.
    fn write_folded(&mut self, start: i64, base: Option<&TimedEntry>, folded: Option<Folded<A>>) -> Flow {
        let Some([aggregate, old]) = folded else { return Ok(()) };
        self.was_added = true;
        let timestamp = base.map_or(self.time, |base| base.timestamp.max(self.time));
        self.write(start, timestamp, aggregate.as_deref(), old.as_deref())
    }

    /// Stores and emits the window at `start`. The key's suffix is removed again for the next window.
    fn write(&mut self, start: i64, timestamp: i64, new: Option<&A>, old: Option<&A>) -> Flow {
        let key_length = self.key.len();
        // An aggregate's sequence number is always 0.
        put_window_suffix(self.key, start, 0);
        // Without a decoded key (`None`), the writer decodes it if an operator needs it.
        // `at` gives the result the window's timestamp instead of the record's.
        self.cx.at(timestamp, |cx| self.state.writer.write(cx, self.key, None, new, old))?;
        self.key.truncate(key_length);
        Ok(())
    }
}
