//! `vltava setup`: generates the files of a secured cluster on a workstation, and installs them on its hosts.
//!
//! | Topic | File |
//! |---|---|
//! | The directory on the workstation | `site.rs`, `host.rs`, `files.rs` |
//! | Generating it | `init.rs`, `add.rs`, `properties.rs`, `certificates.rs` |
//! | What happens to each node, without I/O | `plan.rs` |
//! | Running that plan | `deploy/`, with `ssh.rs`, `cluster.rs`, `listeners.rs` and `profile.rs` |
//! | Noticing an older copy of the directory | `history.rs` |
//! | The part that runs on a host | `install/` |
//! | `vltava certs renew` and `revoke` | `renewal.rs` |
//!
//! Every command can be killed and repeated: it compares what is with what should be, and replaces files in one step.

mod add;
mod certificates;
mod cluster;
mod deploy;
mod files;
mod history;
mod host;
mod init;
mod install;
mod listeners;
mod plan;
mod profile;
mod properties;
pub(crate) mod renewal;
mod site;
mod ssh;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::exit::Failure;

/// Set up a secured cluster on your hosts.
#[derive(Debug, Args)]
pub struct Setup {
    #[command(subcommand)]
    verb: Verb,
    /// Print the result as one JSON document.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Init(init::Init),
    Deploy(deploy::Deploy),
    Add(add::Add),
    Install(install::Install),
}

impl Setup {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let report = match self.verb {
            Verb::Init(verb) => verb.run(),
            Verb::Deploy(verb) => verb.run(),
            Verb::Add(verb) => verb.run(),
            Verb::Install(verb) => verb.run(),
        };
        // The subcommand's progress line is erased before the report or the error is printed.
        terminal::end_progress();
        Ok(report?.print(self.json)?)
    }
}
