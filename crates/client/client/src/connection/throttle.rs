//! Extends request deadlines by the broker's throttle time (KIP-219).
//!
//! A broker reads nothing from a throttled connection, so no response is late until the throttle time ends. The client
//! does not delay requests itself: they wait in the socket.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// The time until which the server throttles a connection.
#[derive(Debug)]
pub(super) struct Throttle {
    /// The reference point of `until_ms`, because an `Instant` cannot be stored in an atomic.
    began: Instant,
    /// The end of the throttle time in milliseconds since `began`, or 0 if the connection was never throttled.
    until_ms: AtomicU64,
}

impl Throttle {
    pub(super) fn new() -> Throttle {
        Throttle { began: Instant::now(), until_ms: AtomicU64::new(0) }
    }

    /// Records the throttle time of a response.
    pub(super) fn record(&self, throttle_time_ms: i32) {
        if let Ok(throttle_ms @ 1..) = u64::try_from(throttle_time_ms) {
            let now_ms = self.began.elapsed().as_millis() as u64;
            self.until_ms.fetch_max(now_ms + throttle_ms, Ordering::Relaxed);
        }
    }

    /// Returns `deadline`, or `timeout` after the end of the throttle time if that is later.
    pub(super) fn extend(&self, deadline: Instant, timeout: Duration) -> Instant {
        match self.until_ms.load(Ordering::Relaxed) {
            0 => deadline,
            until_ms => deadline.max(self.began + Duration::from_millis(until_ms) + timeout),
        }
    }
}
