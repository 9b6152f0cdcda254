//! What a caller gives to a query besides its text.
//!
//! A standing query runs again after each step, which is a period of time, over the records of its window.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use record_filter::Filter;
use vltava_client::{Admin, ConsumerRecord};

use crate::Position;

/// Hides parts of the records of one topic, before SQL sees them.
pub trait Mask {
    /// Returns whether it has changed the record.
    fn apply<'a>(&'a mut self, record: &'a mut ConsumerRecord) -> LocalBoxFuture<'a, bool>;

    /// Why it could not decode parts of the last record, which it has therefore hidden as a whole.
    fn decoding_errors(&self) -> Vec<&formats::Error>;

    /// The text that replaces what is hidden.
    fn text(&self) -> &'static str;
}

/// Returns a mask for a topic.
pub type Masks = Box<dyn Fn(&str) -> Box<dyn Mask> + Send + Sync>;

/// The clients that read for a query, with the caller's credentials.
pub struct Cluster {
    /// Fetches the records.
    pub admin: Admin,
    /// Provides the schemas.
    pub registry: Option<formats::client::Client>,
    /// What the caller must not see.
    pub masks: Option<Masks>,
}

/// A position in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// An offset.
    Offset(i64),
    /// Milliseconds since 1970.
    Time(i64),
}

/// The limits of one run of a statement.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// For the inner sides of joins and for `@latest` tables. One row may have a sixteenth of it, and SQLite's own
    /// heap twice as much.
    pub memory_bytes: u64,
    /// For what sorts and groups write to temporary files.
    pub disk_bytes: u64,
    /// `None` is no limit.
    pub time: Option<Duration>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { memory_bytes: 512 << 20, disk_bytes: 4 << 30, time: None }
    }
}

/// Which records a query reads, and how.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The first record. It does not apply to `@latest` tables, which would lack their older keys.
    pub from: Option<Point>,
    /// The first record that is left out.
    pub to: Option<Point>,
    /// Whether values are read as `_value` has them, in their envelopes and without conversion to their schemas' types.
    /// A nested boolean is then reported as 1 or 0, and the result of a JSON function as text. The query connector sets
    /// this unless `typed.json` is on, so that an existing connector keeps the columns and the types in its topic.
    pub has_untyped_json: bool,
    /// The partitions, or none for all.
    pub partitions: Vec<i32>,
    /// Applies to the records of every table.
    pub filter: Filter,
    /// Whether a value that does not fit its use, such as text that is no number in a sum, counts as null with a
    /// warning. Otherwise it fails the query, unless that skips errors.
    pub tolerates_invalid_values: bool,
    /// The columns that are read as text, whatever their values are.
    pub text_columns: Vec<String>,
    /// Whether a record with an unreadable value is skipped and counted. Otherwise it fails the query.
    pub skips_errors: bool,
    /// Whether a standing query reports a row only if its previous step had none with the same `_key`.
    pub is_alert: bool,
    /// Whether a standing query that has started waits while a partition or the registry is unavailable. Otherwise it
    /// fails, and its caller resumes it. The rows of a step then come together at its end.
    pub waits_through_outages: bool,
    /// The limits.
    pub limits: Limits,
}

impl Options {
    /// Whether a value that does not fit its use counts as null, instead of failing the query.
    pub(crate) fn is_tolerant(&self) -> bool {
        self.tolerates_invalid_values || self.skips_errors
    }

    /// The offsets between `from` and `to`. A side that is open, or given as a time, has no limit.
    pub(crate) fn offsets(&self) -> Range<i64> {
        self.bounds(|point| if let Point::Offset(offset) = point { Some(offset) } else { None })
    }

    /// The timestamps between `from` and `to`. A side that is open, or given as an offset, has no limit.
    pub(crate) fn times_ms(&self) -> Range<i64> {
        self.bounds(|point| if let Point::Time(time_ms) = point { Some(time_ms) } else { None })
    }

    fn bounds(&self, number: fn(Point) -> Option<i64>) -> Range<i64> {
        self.from.and_then(number).unwrap_or(i64::MIN)..self.to.and_then(number).unwrap_or(i64::MAX)
    }
}

/// When a standing query runs.
#[derive(Clone, Debug)]
pub struct Schedule {
    /// The length of a step. Steps end at its multiples, counted from 1970.
    pub every_ms: i64,
    /// How far back each run reads.
    pub window_ms: i64,
    /// How long after its end a step runs.
    pub delay_ms: i64,
    /// A time in the first step. `None` is now minus the delay, and 0 the time of the topics' first record.
    pub from_ms: Option<i64>,
    /// Where an earlier run of the query has ended. It overrides `from_ms`.
    pub position: Option<Position>,
}

impl Schedule {
    /// Shorter steps would spend their time on requests.
    pub const MIN_EVERY_MS: i64 = 100;
    /// The longest window, which keeps the arithmetic of times from overflowing.
    pub const MAX_WINDOW_MS: i64 = 3_660 * 86_400_000;
    /// By then, the records of punctual producers have arrived.
    pub const DEFAULT_DELAY_MS: i64 = 1_000;

    /// When the step after the one that ends at `end_ms` is due.
    pub fn next_due_ms(&self, end_ms: i64) -> i64 {
        end_ms + self.every_ms + self.delay_ms
    }

    /// Returns the reason why these lengths cannot be used.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.every_ms < Schedule::MIN_EVERY_MS {
            return Err("a step must be at least 100 ms long");
        }
        if self.window_ms < self.every_ms || self.window_ms % self.every_ms != 0 {
            return Err("the window must be one step, or a whole number of steps");
        }
        if self.window_ms > Schedule::MAX_WINDOW_MS {
            return Err("the window must be at most ten years long");
        }
        if !(0..=Schedule::MAX_WINDOW_MS).contains(&self.delay_ms) {
            return Err("the delay must be between zero and ten years");
        }
        Ok(())
    }
}
