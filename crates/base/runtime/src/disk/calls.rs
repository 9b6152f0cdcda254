//! Counts the system calls in flight under a directory, so that another thread can detect a hung disk.
//!
//! A call is counted in one of two generations. The observer starts a new generation only when the previous one has
//! no calls left, so a generation that does not drain holds an old call. A call reads no clock and takes no lock.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::per_thread::PerThread;

const SECTOR_BYTES: u64 = 512;

thread_local! {
    static HAS_LOW_PRIORITY: Cell<bool> = const { Cell::new(false) };
}

/// Marks the calling thread as low priority. It can wait seconds for a core, so all its calls count as lengthy.
pub(crate) fn mark_low_priority() {
    HAS_LOW_PRIORITY.set(true);
}

/// The kind of a system call, by its expected duration on a healthy disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// A read, a write or an open.
    Brief,
    /// A call of unbounded duration. For example, removing a large file can take seconds of CPU time.
    Lengthy,
    /// The fsync of a file. On a healthy disk, it is slow only while the device is busy.
    Fsync,
}

const KINDS: usize = 3;

/// The calls in flight under one directory.
#[derive(Debug)]
pub struct Calls {
    root: PathBuf,
    /// The kernel's statistics of the block device.
    statistics: Option<PathBuf>,
    /// The current generation of each kind of call.
    generations: [AtomicUsize; KINDS],
    /// The number of calls in flight, by kind and generation.
    counts: PerThread<[[AtomicUsize; 2]; KINDS]>,
}

/// The I/O statistics of a block device since boot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceWork {
    /// The bytes of completed reads and writes.
    pub bytes: u64,
    /// The total time during which the device had requests in flight.
    pub busy: Duration,
}

/// Counts a call until it is dropped.
pub(crate) struct InFlight<'c>(&'c AtomicUsize);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Calls {
    pub(super) fn new(root: &Path) -> Calls {
        Calls {
            root: root.to_owned(),
            statistics: statistics_path(root),
            generations: Default::default(),
            counts: PerThread::default(),
        }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Counts a call in the current generation of its kind, until the result is dropped.
    #[inline]
    pub(super) fn enter(&self, call: Call) -> InFlight<'_> {
        let kind = if HAS_LOW_PRIORITY.get() { Call::Lengthy } else { call } as usize;
        let count = &self.counts.get_or(Default::default)[kind][self.generations[kind].load(Ordering::Relaxed)];
        count.fetch_add(1, Ordering::Relaxed);
        InFlight(count)
    }

    /// Returns true if a call of this kind is still in flight that began before this method last returned false for
    /// that kind. Only one thread, the observer, may call this method.
    pub fn has_late(&self, call: Call) -> bool {
        let generation = &self.generations[call as usize];
        let previous = 1 - generation.load(Ordering::Relaxed);
        // Each thread has its own counters, and this visits those of all threads.
        let is_late = self.counts.iter().any(|count| count[call as usize][previous].load(Ordering::Relaxed) > 0);
        if !is_late {
            // The previous generation has drained, so new calls can use it. Calls in the current one are late if the
            // next check still finds them.
            generation.store(previous, Ordering::Relaxed);
        }
        is_late
    }

    /// Reads the device's statistics without waiting for the disk. Returns `None` outside Linux, and for a file system
    /// that is not backed by a single block device.
    pub fn device_work(&self) -> Option<DeviceWork> {
        parse_statistics(&std::fs::read_to_string(self.statistics.as_ref()?).ok()?)
    }
}

#[cfg(target_os = "linux")]
fn statistics_path(root: &Path) -> Option<PathBuf> {
    let device = rustix::fs::stat(root).ok()?.st_dev;
    Some(format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device)).into())
}

#[cfg(not(target_os = "linux"))]
fn statistics_path(_: &Path) -> Option<PathBuf> {
    None
}

/// Parses a block device's `stat` file. The fields are the sectors read (2), the sectors written (6) and the busy
/// milliseconds (9).
fn parse_statistics(text: &str) -> Option<DeviceWork> {
    let field = |index: usize| text.split_whitespace().nth(index)?.parse::<u64>().ok();
    let bytes = field(2)?.wrapping_add(field(6)?).wrapping_mul(SECTOR_BYTES);
    Some(DeviceWork { bytes, busy: Duration::from_millis(field(9)?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_that_outlasts_a_sample_is_late() {
        let calls = Calls::new(Path::new("/absent"));
        let mut running = calls.enter(Call::Brief);
        // Overlapping calls keep the disk busy all the time, and each of them ends.
        for _ in 0..4 {
            assert!(!calls.has_late(Call::Brief));
            running = calls.enter(Call::Brief);
        }
        assert!(!calls.has_late(Call::Brief));
        drop(calls.enter(Call::Brief));
        assert!(calls.has_late(Call::Brief) && calls.has_late(Call::Brief) && !calls.has_late(Call::Lengthy));
        drop(running);
        assert!(!calls.has_late(Call::Brief));
    }

    #[test]
    fn block_device_statistics_are_parsed() {
        let work = parse_statistics("   10 0 6 1   20 3 4 7 0 250 8 0 0 0 0 5 2\n");
        assert_eq!(work, Some(DeviceWork { bytes: 5_120, busy: Duration::from_millis(250) }));
        assert_eq!(parse_statistics("1 2 3"), None);
    }
}
