//! What a running plug-in reports beyond warnings: retries, and copies that differ. The worker raises conditions for them.

use std::fmt::Display;
use std::sync::Arc;

/// Receives the cause of each failure in one series of retries. It is dropped when the series ends.
pub type RetryListener = Box<dyn FnMut(&str) + Send + Sync>;

/// The worker's side of [`Warnings`](crate::Warnings). Plug-ins do not implement it.
pub trait Observer: Send + Sync {
    /// Reports the start of a series of failures of an operation.
    fn retrying(self: Arc<Self>, operation: &'static str, is_background: bool) -> RetryListener;

    /// See [`Warnings::copy_differs`](crate::Warnings::copy_differs).
    fn copy_differs(&self, key: &str, table: Option<&str>, message: &str);

    /// See [`Warnings::stop_at_difference`](crate::Warnings::stop_at_difference).
    fn stop_at_difference(&self, key: &str, message: &str) {
        self.copy_differs(key, None, message);
    }

    /// See [`Warnings::copied_again`](crate::Warnings::copied_again).
    fn copied_again(&self, table: &str, requested_ms: i64);

    /// See [`Warnings::resolve`](crate::Warnings::resolve).
    fn resolve(&self, _key: &str) {}

    /// See [`Warnings::repaired`](crate::Warnings::repaired).
    fn repaired(&self, _what: &str) {}

    /// See [`Warnings::withdraw`](crate::Warnings::withdraw).
    fn withdraw(&self, _key: &str) {}
}

/// An operation that a task retries by itself. The worker raises a condition when it keeps failing, and clears it at a
/// success or when this value is dropped.
pub struct Retrying {
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) operation: &'static str,
    pub(crate) is_background: bool,
    pub(crate) listener: Option<RetryListener>,
}

impl Retrying {
    /// The cause for an operation that works, but too slowly. The condition shows it unchanged.
    pub const BEHIND: &'static str = "it has fallen behind";

    /// Reports a failed attempt. Only callers that may read the task's status see the whole cause.
    pub fn failed(&mut self, cause: impl Display) {
        // A plug-in that runs without a worker has no observer.
        let Some(observer) = &self.observer else { return };
        // The first failure starts a series. Its listener then receives each cause.
        let begin = || observer.clone().retrying(self.operation, self.is_background);
        self.listener.get_or_insert_with(begin)(&cause.to_string());
    }

    /// Reports that a background operation is late for a known `reason`. The condition shows it, so it must not contain
    /// the values of records.
    pub fn held_back(&mut self, reason: impl Display) {
        self.failed(format_args!("{}, because {reason}", Retrying::BEHIND));
    }

    /// Reports a successful attempt.
    pub fn succeeded(&mut self) {
        // Dropping the listener ends the series, which clears the worker's condition.
        self.listener = None;
    }

    /// Whether a failure has been reported to the worker since the last success.
    pub fn is_failing(&self) -> bool {
        self.listener.is_some()
    }
}
