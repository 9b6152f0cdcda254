//! Busy polling. Waking a thread on a halted CPU takes longer than serving a small request, several times longer on a
//! virtual machine, and the thread then has cold caches.
//!
//! Before an idle worker sleeps in tokio's epoll, it polls that epoll for readiness in a loop, without consuming
//! events. Once an event is ready, the sleep returns immediately. A worker busy-polls only if its last wait was short,
//! so a lightly loaded node sleeps as usual. Only one worker polls at a time.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;

/// The period of the timer in [`Polling::tick`]. It is shorter than the usual `fetch.max.wait.ms` of consumers.
const TICK: Duration = Duration::from_millis(50);

thread_local! {
    /// When this thread last ran out of work.
    static IDLE_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The duration of this thread's last idle period.
    static LAST_WAIT: Cell<Duration> = const { Cell::new(Duration::MAX) };
}

struct Polling {
    max_poll_time: Duration,
    /// Locked by the thread that is busy polling.
    epoll: OnceLock<Mutex<OwnedFd>>,
    /// A thread has busy-polled since the last tick.
    has_polled: AtomicBool,
    is_ticking: AtomicBool,
    restart_tick: Notify,
}

/// Builds a runtime whose idle workers busy-poll for at most `max_poll_time` before they sleep.
pub(super) fn build(mut builder: Builder, max_poll_time: Duration) -> io::Result<Runtime> {
    let polling = Arc::new(Polling {
        max_poll_time,
        epoll: OnceLock::new(),
        has_polled: AtomicBool::new(false),
        is_ticking: AtomicBool::new(false),
        restart_tick: Notify::new(),
    });
    let for_workers = polling.clone();
    builder.on_thread_park(move || for_workers.wait());
    builder.on_thread_unpark(|| LAST_WAIT.set(IDLE_SINCE.get().map_or(Duration::MAX, |since| since.elapsed())));

    // tokio does not expose its epoll descriptor, so compare the process's descriptors before and after the build.
    let before = epolls()?;
    let runtime = builder.build()?;
    let raw_fd = epolls()?.difference(&before).next().copied();
    let raw_fd =
        raw_fd.ok_or_else(|| io::Error::other("cannot find the runtime's epoll descriptor in /proc/self/fd"))?;

    #[allow(unsafe_code, reason = "only the raw descriptor is available")]
    // SAFETY: the runtime has opened the descriptor, and keeps it open beyond this statement.
    let epoll = unsafe { BorrowedFd::borrow_raw(raw_fd) }.try_clone_to_owned()?;
    polling.epoll.get_or_init(|| Mutex::new(epoll));
    runtime.spawn(async move { polling.tick().await });
    Ok(runtime)
}

/// The epoll descriptors of this process.
fn epolls() -> io::Result<BTreeSet<RawFd>> {
    let files = std::fs::read_dir("/proc/self/fd")?.flatten();
    let epolls =
        files.filter(|file| file.path().read_link().is_ok_and(|target| target.as_os_str() == "anon_inode:[eventpoll]"));
    Ok(epolls.filter_map(|file| file.file_name().to_str()?.parse().ok()).collect())
}

impl Polling {
    /// Keeps a short timer pending during busy polling. Otherwise the timer of each delayed fetch would be the earliest
    /// one. For such a timer tokio wakes its epoll, finds no task, and sleeps without calling the park hook again.
    async fn tick(&self) {
        loop {
            self.restart_tick.notified().await;
            // The timer stops after a period without busy polling, so that it does not wake an idle node.
            while self.has_polled.swap(false, Ordering::Relaxed) {
                tokio::time::sleep(TICK).await;
            }
            self.is_ticking.store(false, Ordering::Relaxed);
        }
    }

    /// The park hook, which tokio calls before a worker sleeps. Returns when there is work, or when it is time to
    /// sleep.
    fn wait(&self) {
        let since = Instant::now();
        IDLE_SINCE.set(Some(since));
        // The worker sleeps at once if `build` has not stored the epoll yet, if its last wait was long, or if another
        // worker is already polling.
        let Some(epoll) = self.epoll.get().filter(|_| LAST_WAIT.get() < self.max_poll_time).and_then(Mutex::try_lock)
        else {
            return;
        };

        self.has_polled.store(true, Ordering::Relaxed);
        // If `tick` has stopped, waking it gives the runtime a task to run, so this call does not poll.
        if !self.is_ticking.swap(true, Ordering::Relaxed) {
            return self.restart_tick.notify_one();
        }

        // With a zero timeout, `poll` returns at once. `Ok(0)` means that no event is ready.
        let mut poll_fds = [PollFd::new(&*epoll, PollFlags::IN)];
        let tasks = Handle::current().metrics();
        // A task that is spawned from outside the runtime enters the global queue. tokio counts this worker as
        // searching for work and wakes no other, so the loop must watch that queue too.
        while poll(&mut poll_fds, Some(&Timespec::default())) == Ok(0)
            && tasks.global_queue_depth() == 0
            && since.elapsed() < self.max_poll_time
        {
            // Let other threads use this CPU, such as a local client that is about to send a request.
            std::thread::yield_now();
        }
    }
}
