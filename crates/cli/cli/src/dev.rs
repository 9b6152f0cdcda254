//! `vltava dev`: tools for development on one machine.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::exit::Failure;

/// Tools for development on this machine.
#[derive(Debug, Args)]
pub(crate) struct Dev {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Cluster(server_commands::dev::Cluster),
    #[cfg(feature = "registry")]
    Demo(client_commands::demo::Demo),
}

impl Dev {
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        match self.verb {
            Verb::Cluster(verb) => verb.run(),
            #[cfg(feature = "registry")]
            Verb::Demo(verb) => verb.run(),
        }
    }
}
