//! The definitions of windows, and when each kind closes.

use std::marker::PhantomData;
use std::time::Duration;

use crate::data::{MAX_TIMESTAMP, millis};

pub(super) const NO_GRACE: &str = "records that arrive out of order would be dropped; call `grace` with the time to \
    wait for them, which may be `Duration::ZERO`";

/// Marks tumbling, hopping, sliding and unlimited [`Windows`].
#[derive(Clone, Copy, Debug)]
pub struct FixedSize;

/// Marks session [`Windows`], whose aggregates also need a function that merges them.
#[derive(Clone, Copy, Debug)]
pub struct Sessions;

/// How records are grouped by time, and when results are emitted.
///
/// Each windowed operator has its own stream time: the largest timestamp that has reached it. A window closes when that
/// time passes the window's end by the [grace](Windows::grace) period. Records for closed windows are late.
///
/// Late records are dropped, so the topology is invalid unless it sets a grace period or reads
/// [`late_records`](crate::WindowedStream::late_records).
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Windows<Kind> {
    pub(super) spec: WindowSpec,
    kind: PhantomData<Kind>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Hopping { size: i64, advance: i64 },
    Sliding { difference: i64 },
    Session { gap: i64 },
    Unlimited { start: i64 },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WindowSpec {
    pub shape: Shape,
    pub grace: i64,
    /// Whether the application has decided what happens to late records.
    pub expects_late_records: bool,
    pub emits_on_close: bool,
    pub idle_timeout: Option<i64>,
}

impl Windows<FixedSize> {
    /// Windows of `size` that do not overlap. They start at multiples of the size.
    pub fn tumbling(size: Duration) -> Self {
        Windows::hopping(size, size)
    }

    /// Windows of `size` that start at multiples of `advance`.
    pub fn hopping(size: Duration, advance: Duration) -> Self {
        Windows::of(Shape::Hopping { size: millis(size), advance: millis(advance) })
    }

    /// One window for each distinct set of a key's records that are at most `difference` apart.
    pub fn sliding(difference: Duration) -> Self {
        Windows::of(Shape::Sliding { difference: millis(difference) })
    }

    /// One window that starts at `start`, in milliseconds since 1970, and never closes. Its end is `i64::MAX`. Earlier
    /// records are late.
    pub fn unlimited(start: i64) -> Self {
        Windows::of(Shape::Unlimited { start })
    }
}

impl Windows<Sessions> {
    /// Sessions of a key's records that follow each other within `gap`.
    pub fn session(gap: Duration) -> Self {
        Windows::of(Shape::Session { gap: millis(gap) })
    }
}

impl<Kind> Windows<Kind> {
    fn of(shape: Shape) -> Self {
        let spec =
            WindowSpec { shape, grace: 0, expects_late_records: false, emits_on_close: false, idle_timeout: None };
        Windows { spec, kind: PhantomData }
    }

    /// Keeps windows open for out-of-order records for this long after their end. Later records are dropped.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.spec.grace = millis(grace);
        self.spec.expects_late_records = true;
        self
    }

    /// Emits only the final result of each window, when it closes.
    pub fn emit_on_close(mut self) -> Self {
        self.spec.emits_on_close = true;
        self
    }

    /// Like [`emit_on_close`](Windows::emit_on_close), and also closes windows when no more records arrive.
    ///
    /// Once the operator has received no record for `timeout` and its task has no lag, its stream time advances with
    /// the wall clock until its last window is closed. Results then depend on when records arrive.
    pub fn close_when_idle(mut self, timeout: Duration) -> Self {
        self.spec.idle_timeout = Some(millis(timeout));
        self.emit_on_close()
    }
}

/// Commits save this text, so it must not change.
impl std::fmt::Display for Shape {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Shape::Hopping { size, advance } if size == advance => write!(f, "tumbling {size} ms"),
            Shape::Hopping { size, advance } => write!(f, "hopping {size} ms every {advance} ms"),
            Shape::Sliding { difference } => write!(f, "sliding {difference} ms"),
            Shape::Session { gap } => write!(f, "session gap {gap} ms"),
            Shape::Unlimited { start } => write!(f, "unlimited from {start}"),
        }
    }
}

impl WindowSpec {
    /// How far the close time, which decides which windows are closed, is behind the stream time.
    pub fn close_delay(&self) -> i64 {
        match self.shape {
            Shape::Session { gap } => self.grace + gap,
            _ => self.grace,
        }
    }

    /// A window is closed once its time in the store plus this span is at most the close time.
    /// That time is a window's start, or a session's end. Sliding windows and sessions include their end, which adds 1.
    pub fn span(&self) -> i64 {
        match self.shape {
            Shape::Hopping { size, .. } => size,
            Shape::Sliding { difference } => difference + 1,
            Shape::Session { .. } => 1,
            Shape::Unlimited { .. } => millis(Duration::MAX),
        }
    }

    /// How long the store must keep a window, counted from its time in the store.
    pub fn minimum_retention(&self) -> i64 {
        match self.shape {
            Shape::Hopping { size, .. } => size + self.grace,
            // A new window is built from an earlier one that can start up to twice the difference before the record.
            Shape::Sliding { difference } => 2 * difference + self.grace,
            Shape::Session { gap } => gap + self.grace,
            Shape::Unlimited { .. } => self.span(),
        }
    }

    /// Why these windows are invalid, if they are.
    pub fn problem(&self) -> Option<&'static str> {
        match self.shape {
            Shape::Hopping { size: 0, .. } => Some("the size must be at least 1 ms"),
            // A larger advance would leave times that belong to no window.
            Shape::Hopping { size, advance } if advance == 0 || advance > size => {
                Some("the advance must be at least 1 ms and at most the size")
            }
            Shape::Unlimited { start: ..0 } => Some("the start must not be negative"),
            // Up to `MAX_TIMESTAMP`, adding durations to a time cannot overflow.
            Shape::Unlimited { start } if start > MAX_TIMESTAMP => Some("the start is out of range"),
            Shape::Unlimited { .. } if self.emits_on_close => {
                Some("an unlimited window never closes; emit its updates")
            }
            Shape::Unlimited { .. } => None,
            _ => (!self.expects_late_records).then_some(NO_GRACE),
        }
    }
}
