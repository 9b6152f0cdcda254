//! The crate's integration tests. They are one binary, so that they compile and link once.

mod answers;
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
mod permissions;
mod proxied;
mod remedies;
mod restart;
mod restore;
mod retrying;
mod runtimes;
mod terminal;
mod transcripts;
