//! `Stop`: handles Ctrl-C and SIGTERM, for work that should end cleanly.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// After a stop signal, the command waits at most this long for the cluster.
const GRACE: Duration = Duration::from_secs(3);

/// Listens for stop signals.
pub struct Stop {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
    /// When the first stop signal arrived.
    asked: Option<Instant>,
}

impl Stop {
    /// Installs the signal handlers. Must be called within a runtime.
    pub fn new() -> io::Result<Stop> {
        let [interrupt, terminate] = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
        Ok(Stop { interrupt: interrupt?, terminate: terminate?, hangup: None, asked: None })
    }

    /// Also stops on SIGHUP, unless that is ignored, as under `nohup`. Only Linux reports the ignored signals without
    /// unsafe code, so elsewhere this adds nothing.
    pub fn with_hangup(self) -> io::Result<Stop> {
        #[expect(clippy::disallowed_methods, reason = "it is no file on a disk")]
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
        // The lowest bit stands for SIGHUP.
        let hangup = mask.is_some_and(|ignored| ignored & 1 == 0).then(|| signal(SignalKind::hangup()));
        Ok(Stop { hangup: hangup.transpose()?, ..self })
    }

    /// Waits for a stop signal. It returns at once if one has arrived before.
    pub async fn asked(&mut self) {
        if self.asked.is_none() {
            self.signal().await;
            self.asked = Some(Instant::now());
        }
    }

    /// Awaits work that should not be interrupted. Returns `None` if a stop signal is followed by a second one, or by
    /// the end of the grace period.
    pub async fn finish<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        // In both waits, `biased` lets finished work win over a signal or the deadline.
        tokio::select! {
            biased;
            done = &mut work => return Some(done),
            () = self.asked() => {}
        }
        // `asked` has recorded the time of the first signal. The grace period counts from then, so several calls share
        // it.
        let deadline = self.asked.unwrap_or_else(Instant::now) + GRACE;
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.signal() => None,
            () = tokio::time::sleep_until(deadline) => None,
        }
    }

    /// Waits for the next stop signal.
    async fn signal(&mut self) {
        // A terminal that closes can send SIGHUP twice, which must not cut the wait short.
        let hangup = self.hangup.as_mut().filter(|_| self.asked.is_none());
        tokio::select! {
            Some(()) = async { hangup?.recv().await } => {}
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
