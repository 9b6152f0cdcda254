//! `bench serial`: the time for each request that only one thread can spend, and the limit that follows from it.
//!
//! No server runs. The times are measured on this machine, and the limits are derived: a part that takes 1 µs for each
//! request passes at most a million requests a second, on any number of cores.

mod io_driver;
mod journal;
mod timers;

use std::path::PathBuf;

use clap::Args;

use crate::failure::{Failure, Within};
use crate::machine;
use crate::report::markdown::number;
use crate::scratch::Scratch;

/// The default of `vltava.runtime.min.workers`.
const WORKERS_PER_RUNTIME: usize = 16;
const CORES: [usize; 2] = [16, 64];
/// The size of a request for the limits in bytes: the Java producer's default `batch.size`.
const REQUEST_BYTES: f64 = 16_384.0;
/// The ready sockets in one poll of an I/O driver that cannot keep up.
const BUSY_SOCKETS: usize = 64;

/// The options of `bench serial`.
#[derive(Args)]
pub struct Options {
    /// Where the journal is written. Choose a directory on the disk that will hold the logs.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
}

/// Work that one thread does at a time.
struct Part {
    name: String,
    ns_per_request: f64,
    ns_per_byte: f64,
    /// Each runtime has this part once.
    is_per_runtime: bool,
}

/// What a part passes in a second.
#[derive(Debug, PartialEq)]
struct Limit {
    /// Requests whose size is negligible.
    requests: f64,
    /// In requests of [`REQUEST_BYTES`].
    bytes: f64,
}

impl Part {
    fn of_runtime(name: impl Into<String>, ns_per_request: f64) -> Part {
        Part { name: name.into(), ns_per_request, ns_per_byte: 0.0, is_per_runtime: true }
    }

    fn limit(&self, runtimes: usize) -> Limit {
        let copies = if self.is_per_runtime { runtimes } else { 1 };
        let available_ns = copies as f64 * 1e9;
        let large_request_ns = self.ns_per_request + REQUEST_BYTES * self.ns_per_byte;
        Limit { requests: available_ns / self.ns_per_request, bytes: available_ns / large_request_ns * REQUEST_BYTES }
    }
}

/// Measures, and prints a table of times and one of limits.
pub fn run(options: &Options) -> Result<(), Failure> {
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, 0, None)?;

    let single_poll = io_driver::poll_ns(1, 50_000).within("the I/O driver")?;
    let busy_poll = io_driver::poll_ns(BUSY_SOCKETS, 2_000).within("the I/O driver")?;
    let timer = timers::timer_ns(1, 500_000).within("the timers")?;
    let contended_timer = timers::timer_ns(2, 500_000).within("the timers")?;
    let journal = journal::measure(scratch.directory()).within("the journal")?;

    let parts = [
        Part::of_runtime("I/O driver, one ready socket in a poll", single_poll),
        Part::of_runtime(format!("I/O driver, {BUSY_SOCKETS} in a poll"), busy_poll / BUSY_SOCKETS as f64),
        Part::of_runtime("Timers, one thread", timer),
        Part::of_runtime("Timers, two threads", contended_timer),
        Part {
            name: "Journal of one log directory".to_owned(),
            ns_per_request: journal.ns_per_batch,
            ns_per_byte: journal.ns_per_byte,
            is_per_runtime: false,
        },
    ];
    print_times(&parts);
    print_limits(&parts);
    Ok(())
}

fn print_times(parts: &[Part]) {
    println!("Measured on {} cores: the time that only one thread can spend.\n", machine::cpus());
    println!("| Part | ns for each request | ns for each KiB |\n|---|--:|--:|");
    for part in parts {
        println!("| {} | {} | {} |", part.name, number(part.ns_per_request), number(part.ns_per_byte * 1024.0));
    }
}

fn print_limits(parts: &[Part]) {
    println!("\nDerived, not measured: the most that each part passes in a second.\n");
    println!("| Part | Cores | Runtimes | Million small requests | GB in requests of 16 KiB |\n|---|--:|--:|--:|--:|");
    for part in parts {
        let print = |cores: &str, runtimes: usize| {
            let limit = part.limit(runtimes);
            let runtimes = if part.is_per_runtime { runtimes.to_string() } else { "any".to_owned() };
            let requests = number(limit.requests / 1e6);
            let bytes = number(limit.bytes / 1e9);
            println!("| {} | {cores} | {runtimes} | {requests} | {bytes} |", part.name);
        };

        if part.is_per_runtime {
            CORES.iter().for_each(|cores| print(&cores.to_string(), cores / WORKERS_PER_RUNTIME));
        } else {
            print("16 or 64", 1);
        }
    }

    println!(
        "\nThe limits assume that a request makes one socket ready, starts one timer and has one batch, and that the\n\
         connections are spread evenly. Most requests start no timer. The limits leave out the work that threads do in\n\
         parallel and the wait for the disk, and a lock costs more when more cores compete for it."
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtimes_raise_only_the_limits_of_their_own_parts() {
        let driver = Part::of_runtime("driver", 1_000.0);
        assert_eq!(driver.limit(1), Limit { requests: 1e6, bytes: 1e6 * REQUEST_BYTES });
        assert_eq!(driver.limit(4).requests, 4e6);

        let journal = Part { ns_per_byte: 1_000.0 / REQUEST_BYTES, is_per_runtime: false, ..driver };
        assert_eq!(journal.limit(4), Limit { requests: 1e6, bytes: 5e5 * REQUEST_BYTES });
    }
}
