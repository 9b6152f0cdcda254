//! `vltava dev`: tools for development on one machine.

mod cluster;
mod layout;
mod nodes;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::exit::Failure;

/// Tools for development on this machine.
#[derive(Debug, Args)]
pub struct Dev {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Cluster(cluster::Cluster),
}

impl Dev {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        match self.verb {
            Verb::Cluster(verb) => verb.run(),
        }
    }
}
