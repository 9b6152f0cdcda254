//! The crate's integration tests. They are one binary, so that they compile and link once.

mod audit;
mod bad_input;
mod calls;
#[cfg(feature = "canaries")]
mod canaries;
mod certificates;
mod check;
mod deploy;
mod disk_full;
mod failover;
mod first_lines;
mod first_start;
mod hanging;
mod histories;
mod hostile;
mod interrupted;
mod kill;
mod kill_transactions;
mod log_files;
mod measuring;
mod memory;
mod open_files;
mod proxied;
mod remedies;
mod restart;
mod restore;
mod terminal;
mod transcripts;

/// The milliseconds to add to a short timeout that a test cannot avoid. It is 0 unless `MAX_DELAY_MS` is set for
/// `.ci/delays/run`. A request passes through several threads, and each can stall.
#[allow(clippy::disallowed_methods, reason = "the variable belongs to a tool for tests")]
fn stall_allowance_ms() -> u64 {
    std::env::var("MAX_DELAY_MS").map_or(0, |ms| 4 * ms.parse::<u64>().expect("MAX_DELAY_MS is an integer"))
}
