//! `ExactTimer`: a sleep that wakes its thread once.
//!
//! tokio's timer wheel wakes the thread twice: at the start of the 64 ms slot that contains the deadline, and at the
//! deadline. For a loop that does little else, that doubles the wake-ups. On Linux this timer is a `timerfd` instead.

use std::time::Duration;

/// A timer for a loop that sleeps repeatedly. It opens a file descriptor at its first sleep, and keeps it.
#[derive(Debug, Default)]
pub struct ExactTimer {
    #[cfg(target_os = "linux")]
    file: Option<tokio::io::unix::AsyncFd<std::os::fd::OwnedFd>>,
}

impl ExactTimer {
    /// Sleeps for `duration`. All calls must come from one runtime.
    pub async fn sleep(&mut self, duration: Duration) {
        #[cfg(target_os = "linux")]
        if self.sleep_on_timerfd(duration).await.is_ok() {
            return;
        }
        // Fall back to tokio's timer if the process is out of descriptors, or a sandbox forbids the call.
        tokio::time::sleep(duration).await;
    }

    /// Arms the `timerfd` for one expiry, and waits for it. The first call creates the descriptor.
    #[cfg(target_os = "linux")]
    async fn sleep_on_timerfd(&mut self, duration: Duration) -> std::io::Result<()> {
        use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
        use tokio::io::Interest;
        use tokio::io::unix::AsyncFd;

        let file = match &mut self.file {
            Some(file) => file,
            absent => {
                let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
                let file = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?;
                #[allow(unsafe_code, reason = "tokio cannot check that a descriptor stays open")]
                // SAFETY: the `AsyncFd` owns the descriptor, and nothing replaces or closes it.
                let registered = unsafe { AsyncFd::register_with_interest(file, Interest::READABLE) }?;
                absent.insert(registered)
            }
        };

        // An `it_value` of zero would disarm the timer, and an `it_interval` of zero makes it expire only once. Setting
        // the timer also discards the expiry of a sleep that was cancelled.
        let it_value = Timespec::try_from(duration.max(Duration::from_nanos(1))).map_err(std::io::Error::other)?;
        let setting = Itimerspec { it_interval: Timespec::default(), it_value };
        rustix::time::timerfd_settime(file.get_ref(), TimerfdTimerFlags::empty(), &setting)?;

        loop {
            let mut ready = file.readable().await?;
            // Clearing the readiness before the read loses nothing, because a later expiry makes the file ready again.
            ready.clear_ready();
            // The read consumes the count of expiries. `EAGAIN` means that the readiness was stale, so the wait
            // continues.
            match rustix::io::read(file.get_ref(), &mut [0u8; 8]) {
                Err(rustix::io::Errno::AGAIN) => {}
                read => return read.map(drop).map_err(Into::into),
            }
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test]
    async fn timerfd_sleep_ends_and_a_cancelled_sleep_does_not_end_the_next() {
        let mut timer = ExactTimer::default();
        timer.sleep_on_timerfd(Duration::ZERO).await.unwrap();
        timer.sleep_on_timerfd(Duration::from_millis(1)).await.unwrap();

        // One poll starts this sleep, which then expires after it was dropped.
        let _ = pin!(timer.sleep(Duration::from_millis(1))).poll(&mut Context::from_waker(Waker::noop()));
        tokio::time::sleep(Duration::from_millis(5)).await;

        let next = timer.sleep(Duration::from_secs(3_600));
        assert!(tokio::time::timeout(Duration::from_millis(5), next).await.is_err());
    }
}
