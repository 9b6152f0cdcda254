//! `Patience`: a server that has told the client to pause reads nothing until the pause is over, so nothing is late before (KIP-219).
//!
//! What is sent meanwhile waits in the socket: the client needs no pause of its own.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Until when the server of a connection does not listen.
#[derive(Debug)]
pub(super) struct Patience {
    began: Instant,
    until_ms: AtomicU64,
}

impl Patience {
    pub(super) fn new() -> Patience {
        Patience { began: Instant::now(), until_ms: AtomicU64::new(0) }
    }

    /// An answer says how long the server will not listen.
    pub(super) fn told(&self, throttle_time_ms: i32) {
        if let Ok(pause_ms @ 1..) = u64::try_from(throttle_time_ms) {
            let now_ms = self.began.elapsed().as_millis() as u64;
            self.until_ms.fetch_max(now_ms + pause_ms, Ordering::Relaxed);
        }
    }

    /// When an answer is late that has so much time and was to come by `deadline`.
    pub(super) fn extend(&self, deadline: Instant, timeout: Duration) -> Instant {
        match self.until_ms.load(Ordering::Relaxed) {
            0 => deadline,
            until_ms => deadline.max(self.began + Duration::from_millis(until_ms) + timeout),
        }
    }
}
