//! `ThreadMeter`: the CPU time and wake-ups of threads, from the scheduler's counters in `/proc`.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::failure::{Failure, Within};
use crate::leg::Cost;
use crate::machine;

/// A process's user time and system time are each rounded down to a tick of 10 ms.
const TICK_ERROR_SECONDS: f64 = 0.02;

/// The threads to measure.
pub enum Threads {
    /// All threads of these processes.
    OfProcesses(Vec<u32>),
    /// These threads of this process.
    Own(Vec<u32>),
}

/// A running measurement.
pub struct ThreadMeter<'a> {
    threads: &'a Threads,
    counters: HashMap<PathBuf, Counters>,
    process_seconds: f64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counters {
    cpu_ns: u64,
    wake_ups: u64,
}

impl Threads {
    fn pids(&self) -> &[u32] {
        if let Threads::OfProcesses(pids) = self { pids } else { &[] }
    }

    fn process_seconds(&self) -> Result<f64, Failure> {
        self.pids().iter().map(|&pid| machine::process_cpu_seconds(pid)).sum()
    }

    /// The counters by each thread's directory.
    fn counters(&self) -> Result<HashMap<PathBuf, Counters>, Failure> {
        let mut directories = Vec::new();
        if let Threads::Own(ids) = self {
            directories.extend(ids.iter().map(|id| PathBuf::from(format!("/proc/self/task/{id}"))));
        }
        for pid in self.pids() {
            let path = format!("/proc/{pid}/task");
            directories.extend(fs::read_dir(&path).within(&path)?.flatten().map(|thread| thread.path()));
        }

        // A thread may exit after it was listed.
        let counters: HashMap<_, _> = directories.into_iter().filter_map(|it| Some((it.clone(), read(&it)?))).collect();
        if counters.is_empty() { Err(Failure::new("/proc has no schedstat for threads")) } else { Ok(counters) }
    }
}

impl<'a> ThreadMeter<'a> {
    /// Begins to measure.
    pub fn start(threads: &'a Threads) -> Result<ThreadMeter<'a>, Failure> {
        Ok(ThreadMeter { threads, counters: threads.counters()?, process_seconds: threads.process_seconds()? })
    }

    /// The cost since the start.
    pub fn stop(self) -> Result<Cost, Failure> {
        let process_seconds = self.threads.process_seconds()? - self.process_seconds;
        let spent = difference(&self.counters, &self.threads.counters()?);

        // A thread's counters vanish when it exits, but its time stays in the ticks of its process.
        let min_seconds = process_seconds - TICK_ERROR_SECONDS * self.threads.pids().len() as f64;
        let cpu_seconds = (spent.cpu_ns as f64 / 1e9).max(min_seconds);
        Ok(Cost { cpu_seconds, wake_ups: spent.wake_ups as f64, ..Cost::default() })
    }
}

impl Cost {
    /// Divides the CPU time and the wake-ups by a number of batches or seconds.
    pub fn per(self, units: f64) -> Cost {
        Cost { cpu_seconds: self.cpu_seconds / units, wake_ups: self.wake_ups / units, ..self }
    }
}

/// The kernel's id of the calling thread.
pub fn current_id() -> Result<u32, Failure> {
    let path = fs::read_link("/proc/thread-self").within("/proc/thread-self")?;
    let id = path.file_name().and_then(|name| name.to_str()?.parse().ok());
    id.ok_or_else(|| Failure::new(format!("{} does not end with a thread id", path.display())))
}

fn read(directory: &Path) -> Option<Counters> {
    let schedstat = fs::read_to_string(directory.join("schedstat")).ok()?;
    let status = fs::read_to_string(directory.join("status")).ok()?;
    parse(&schedstat, &status)
}

fn parse(schedstat: &str, status: &str) -> Option<Counters> {
    let cpu_ns = schedstat.split(' ').next()?.parse().ok()?;
    let wake_ups =
        status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?.trim().parse().ok()?;
    Some(Counters { cpu_ns, wake_ups })
}

fn difference(before: &HashMap<PathBuf, Counters>, after: &HashMap<PathBuf, Counters>) -> Counters {
    let mut sum = Counters::default();
    for (thread, end) in after {
        let start = before.get(thread).copied().unwrap_or_default();
        sum.cpu_ns += end.cpu_ns.saturating_sub(start.cpu_ns);
        sum.wake_ups += end.wake_ups.saturating_sub(start.wake_ups);
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voluntary_context_switches_are_wake_ups() {
        let status = "nonvoluntary_ctxt_switches:\t9\nvoluntary_ctxt_switches:\t4\n";
        assert_eq!(parse("1500 77 13\n", status), Some(Counters { cpu_ns: 1500, wake_ups: 4 }));
        assert_eq!(parse("", status), None);
    }

    #[test]
    fn new_thread_counts_in_full_and_an_exited_one_subtracts_nothing() {
        let thread = |name: &str, count| (PathBuf::from(name), Counters { cpu_ns: 10 * count, wake_ups: count });
        let before = HashMap::from([thread("stays", 5), thread("exits", 100)]);
        let after = HashMap::from([thread("stays", 7), thread("new", 1)]);
        assert_eq!(difference(&before, &after), Counters { cpu_ns: 30, wake_ups: 3 });
    }
}
