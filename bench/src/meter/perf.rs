//! `PerfCounter`: counts one event of some threads with `perf stat`.
//!
//! A count is missing if `perf` is not installed or not permitted, or if the CPU has no such counter, as in most
//! virtual machines. Counting slows the threads, so CPU time is measured in another run.

use std::path::Path;
use std::process::Command;

use super::threads::Threads;
use crate::tool::Tool;

/// The event of a system call.
pub const SYSTEM_CALLS: &str = "raw_syscalls:sys_enter";
/// The event of a miss in the last cache level.
pub const CACHE_MISSES: &str = "cache-misses";

/// A running count. Each event has its own process, because `perf` exits if one of its events is not permitted.
pub struct PerfCounter(Option<Tool>);

impl PerfCounter {
    /// Returns once the event is being counted, or `perf` has failed.
    pub fn start(event: &str, threads: &Threads, directory: &Path) -> PerfCounter {
        let (flag, ids) = match threads {
            Threads::OfProcesses(ids) => ("--pid", ids),
            Threads::Own(ids) => ("--tid", ids),
        };
        let ids = ids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");

        // `perf` counts for as long as `cat` runs, so an echo shows that it has begun.
        let mut command = Command::new("perf");
        command.env("LC_ALL", "C").args(["stat", "-x", ",", "--log-fd", "1", "-e", event, flag, &ids, "--", "cat"]);
        let started = Tool::spawn("perf", &mut command, directory).and_then(|mut perf| {
            perf.write_line("ready")?;
            perf.next_line().map(|_| perf)
        });
        PerfCounter(started.ok())
    }

    /// The count since the start.
    pub fn stop(self) -> Option<f64> {
        let mut perf = self.0?;
        perf.close_input();
        total(std::iter::from_fn(|| perf.next_line().ok()))
    }
}

/// A CPU with two kinds of cores has a line for each kind.
fn total(lines: impl Iterator<Item = String>) -> Option<f64> {
    lines.filter_map(|line| line.split(',').next()?.parse::<f64>().ok()).reduce(|sum, count| sum + count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_event_has_no_count_instead_of_zero() {
        let count = |output: &str| total(output.lines().map(str::to_owned));
        assert_eq!(count("114,,raw_syscalls:sys_enter,1710988,100.00,,"), Some(114.0));
        assert_eq!(count("5,,cpu_core/cache-misses/,9,100.00,,\n2,,cpu_atom/cache-misses/,9,100.00,,"), Some(7.0));
        assert_eq!(count("<not supported>,,cache-misses,0,100.00,,"), None);
    }
}
