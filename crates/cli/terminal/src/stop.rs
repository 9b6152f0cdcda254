//! `Stop`: Ctrl-C and SIGTERM, for work that should end well.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Who has asked to stop waits no longer than this for a cluster that does not answer.
const GRACE: Duration = Duration::from_secs(3);

/// Hears whether somebody wants the program to stop.
pub struct Stop {
    interrupt: Signal,
    terminate: Signal,
    asked: Option<Instant>,
}

impl Stop {
    /// Installs the signal handlers. Must be called within a runtime.
    pub fn new() -> io::Result<Stop> {
        let [interrupt, terminate] = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
        Ok(Stop { interrupt: interrupt?, terminate: terminate?, asked: None })
    }

    /// Waits until somebody has asked.
    pub async fn asked(&mut self) {
        if self.asked.is_none() {
            self.signal().await;
            self.asked = Some(Instant::now());
        }
    }

    /// Lets work come to its end that should not be broken off. `None` where somebody has asked to stop, and either asked again or
    /// waited long enough.
    pub async fn finish<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        tokio::select! {
            biased;
            done = &mut work => return Some(done),
            () = self.asked() => {}
        }
        let patience = self.asked.unwrap_or_else(Instant::now) + GRACE;
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.signal() => None,
            () = tokio::time::sleep_until(patience) => None,
        }
    }

    async fn signal(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
