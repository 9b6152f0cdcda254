//! Waiting awake. To wake a thread whose processor has halted takes longer than to serve a small request, on a virtual machine several times
//! as long, and the thread then finds its caches cold.
//!
//! A thread that has nothing to do is about to sleep in tokio's epoll. Before that it asks that epoll again and again whether anything is
//! ready, and takes nothing from it: when something is, the sleep that follows returns at once. A thread does so only if its last wait was short,
//! so a node that is seldom asked sleeps as ever; and only one does at a time.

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

/// Shorter than consumers let a fetch wait.
const TICK: Duration = Duration::from_millis(50);

thread_local! {
    /// When this thread last ran out of work.
    static IDLE_SINCE: Cell<Option<Instant>> = const { Cell::new(None) };
    /// How long it then took until there was more.
    static LAST_WAIT: Cell<Duration> = const { Cell::new(Duration::MAX) };
}

struct Polling {
    longest: Duration,
    /// Locked by the one who waits awake.
    epoll: OnceLock<Mutex<OwnedFd>>,
    /// Somebody has waited awake since the last tick.
    has_polled: AtomicBool,
    is_ticking: AtomicBool,
    tick_again: Notify,
}

pub(super) fn build(mut builder: Builder, longest: Duration) -> io::Result<Runtime> {
    let (epoll, has_polled, is_ticking, tick_again) = Default::default();
    let polling = Arc::new(Polling { longest, epoll, has_polled, is_ticking, tick_again });
    let of_threads = polling.clone();
    builder.on_thread_park(move || of_threads.wait());
    builder.on_thread_unpark(|| LAST_WAIT.set(IDLE_SINCE.get().map_or(Duration::MAX, |since| since.elapsed())));
    // tokio does not hand its epoll out: it is the one that was not there before.
    let before = epolls()?;
    let runtime = builder.build()?;
    let number = epolls()?.difference(&before).next().copied();
    let number = number.ok_or_else(|| io::Error::other("the epoll of the threads is not among the process's files"))?;
    #[allow(unsafe_code, reason = "a file that is known by its number alone")]
    // SAFETY: the runtime has opened it, and keeps it open beyond this statement.
    let epoll = unsafe { BorrowedFd::borrow_raw(number) }.try_clone_to_owned()?;
    polling.epoll.get_or_init(|| Mutex::new(epoll));
    runtime.spawn(async move { polling.tick().await });
    Ok(runtime)
}

/// The numbers of this process's epolls.
fn epolls() -> io::Result<BTreeSet<RawFd>> {
    let files = std::fs::read_dir("/proc/self/fd")?.flatten();
    let epolls =
        files.filter(|file| file.path().read_link().is_ok_and(|it| it.as_os_str() == "anon_inode:[eventpoll]"));
    Ok(epolls.filter_map(|file| file.file_name().to_str()?.parse().ok()).collect())
}

impl Polling {
    /// Keeps a timer near while threads wait awake. For a timer that is earlier than all others, as that of each fetch that waits would be, tokio
    /// makes its epoll ready, finds no task, and goes to sleep without coming here again.
    async fn tick(&self) {
        loop {
            self.tick_again.notified().await;
            while self.has_polled.swap(false, Ordering::Relaxed) {
                tokio::time::sleep(TICK).await;
            }
            self.is_ticking.store(false, Ordering::Relaxed);
        }
    }

    /// Returns when there is work, or when it is time to sleep.
    fn wait(&self) {
        let since = Instant::now();
        IDLE_SINCE.set(Some(since));
        let Some(epoll) = self.epoll.get().filter(|_| LAST_WAIT.get() < self.longest).and_then(Mutex::try_lock) else {
            return;
        };
        self.has_polled.store(true, Ordering::Relaxed);
        if !self.is_ticking.swap(true, Ordering::Relaxed) {
            return self.tick_again.notify_one();
        }
        let (mut asked, tasks) = ([PollFd::new(&*epoll, PollFlags::IN)], Handle::current().metrics());
        // tokio takes this thread for one that looks for work, and so wakes nobody for a task that comes from outside.
        while poll(&mut asked, Some(&Timespec::default())) == Ok(0)
            && tasks.global_queue_depth() == 0
            && since.elapsed() < self.longest
        {
            // Whoever else wants this processor has it, the client that is about to ask for instance.
            std::thread::yield_now();
        }
    }
}
