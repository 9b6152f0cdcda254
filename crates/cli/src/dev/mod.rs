//! `vltava dev`: tools for development on one machine.

mod cluster;
mod layout;
mod nodes;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::exit::Failure;

/// Tools for development on this machine.
#[derive(Debug, Args)]
pub(crate) struct Dev {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Cluster(cluster::Cluster),
}

impl Dev {
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        match self.verb {
            Verb::Cluster(verb) => verb.run(),
        }
    }
}
