//! Counts how often a thread has slept, to distinguish a call that waited for the disk from one that was preempted.

use super::Disk;

impl Disk {
    /// The number of voluntary context switches of the calling thread. Costs one system call. `None` outside Linux, and
    /// for an in-memory disk, because tests must be deterministic.
    pub fn thread_sleeps(&self) -> Option<u64> {
        if self.is_memory() { None } else { voluntary_switches() }
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "neither the standard library nor rustix has getrusage")]
fn voluntary_switches() -> Option<u64> {
    // SAFETY: `rusage` consists of integers, for which zero is valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: `usage` outlives the call.
    let result = unsafe { libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) };
    // A sandbox that does not count context switches reports 0, so 0 means unknown.
    (result == 0 && usage.ru_nvcsw > 0).then_some(usage.ru_nvcsw as u64)
}

#[cfg(not(target_os = "linux"))]
fn voluntary_switches() -> Option<u64> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn sleeping_raises_the_count() {
        let before = Disk::os().thread_sleeps();
        // A single sleep can end before the thread is descheduled.
        (0..10).for_each(|_| std::thread::sleep(Duration::from_millis(1)));
        assert!(Disk::os().thread_sleeps() > before);
        assert_eq!(Disk::memory().thread_sleeps(), None);
    }
}
