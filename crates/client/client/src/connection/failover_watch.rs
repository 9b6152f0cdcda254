//! Detects late responses on a connection, and runs a failover check until the server sends data.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use super::throttle::Throttle;
use crate::join_all::Boxed;

/// A response is late after this time. It exceeds the default `fetch.max.wait.ms`, so an idle fetch causes no check.
pub(crate) const LATE_AFTER: Duration = Duration::from_millis(700);
/// The reason in the errors of an abandoned connection.
pub(super) const REPLACED: &str = "it does not respond, and other nodes have taken over";

/// Detects that the cluster has replaced an unresponsive server.
pub(crate) trait FailoverCheck: Debug + Send + Sync {
    /// Completes if the cluster has replaced the server. `since` is the time at which the server stopped responding.
    /// `is_connected` is false if a connection attempt is late, not a response.
    fn replaced(&self, since: Instant, is_connected: bool) -> Boxed<'static, ()>;
}

/// Tracks how long a connection has waited without receiving any bytes.
pub(super) struct FailoverWatch {
    check: Arc<dyn FailoverCheck>,
    /// When the current wait began, or `None` if the connection is not waiting.
    since: Option<Instant>,
    /// Reset only when it expires, so that a response costs no timer operation.
    timer: Pin<Box<Sleep>>,
    /// The failover check, once a response is late.
    running: Option<Boxed<'static, ()>>,
}

impl FailoverWatch {
    pub(super) fn new(check: Arc<dyn FailoverCheck>) -> FailoverWatch {
        FailoverWatch { check, since: None, timer: Box::pin(sleep(LATE_AFTER)), running: None }
    }

    /// Resets the tracking. Called when bytes arrive or when no request is in flight.
    pub(super) fn end(&mut self) {
        self.since = None;
        self.running = None;
    }

    /// Polled while requests are in flight. Returns `Ready` if they should be abandoned. Time during which the
    /// connection is throttled does not count.
    pub(super) fn poll_replaced(&mut self, context: &mut Context<'_>, throttle: &Throttle) -> Poll<()> {
        let since = *self.since.get_or_insert_with(Instant::now);
        loop {
            if let Some(running) = &mut self.running {
                return running.as_mut().poll(context);
            }
            ready!(self.timer.as_mut().poll(context));
            // The timer may have been set for an earlier wait, so compute when this one is late. `extend` postpones
            // that to `LATE_AFTER` after the end of the throttle time.
            let late_at = throttle.extend(since + LATE_AFTER, LATE_AFTER);
            if late_at <= Instant::now() {
                let is_connected = true;
                self.running = Some(self.check.replaced(since, is_connected));
            } else {
                // The next iteration polls the timer again, which registers the waker for the new deadline.
                self.timer.as_mut().reset(late_at);
            }
        }
    }
}
