//! What the library requires of keys, values and durations.

use std::time::Duration;

/// A type that can be a key or a value. Every type that is `Clone + Send + Sync + 'static` is one.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key or the value of a stream",
    note = "keys and values must be `Clone + Send + Sync` and must own their data"
)]
pub trait Data: Clone + Send + Sync + 'static {}

impl<T: Clone + Send + Sync + 'static> Data for T {}

/// Either `T` or `Option<T>`. Operators that give null a meaning accept both.
#[diagnostic::on_unimplemented(
    message = "expected `{T}` or `Option<{T}>`, found `{Self}`",
    label = "this operator needs `{T}`",
    note = "the type must match the codec, or the key of the joined table"
)]
pub trait Nullable<T> {
    /// Returns the value, or `None` for null.
    fn non_null(&self) -> Option<&T>;
}

impl<T> Nullable<T> for T {
    fn non_null(&self) -> Option<&T> {
        Some(self)
    }
}

impl<T> Nullable<T> for Option<T> {
    fn non_null(&self) -> Option<&T> {
        self.as_ref()
    }
}

/// A key together with the window that an aggregate belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Windowed<K> {
    /// The key of the records in the window.
    pub key: K,
    /// The first millisecond of the window.
    pub start: i64,
    /// The end of the window: exclusive for tumbling and hopping windows, inclusive for sliding windows and sessions.
    pub end: i64,
}

/// The longest duration, about 9 million years. Sums of a few durations cannot overflow.
const MAX_DURATION_MS: i64 = 1 << 58;

/// The largest valid timestamp. Adding a few durations to it cannot overflow.
pub(crate) const MAX_TIMESTAMP: i64 = 1 << 62;

/// Converts a duration to milliseconds, capped at [`MAX_DURATION_MS`].
pub(crate) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX).min(MAX_DURATION_MS)
}
