//! `vltava log …`: files of a log directory, read offline, and the records that brokers have saved.

pub mod control_records;
pub mod described;
mod dump;
mod files;
mod member;
mod resend;
mod verify;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::exit::Failure;

/// Inspect the files of a log directory. Only `resend` needs a running cluster.
#[derive(Debug, Args)]
pub struct Log {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Dump(dump::Dump),
    Resend(Box<resend::Resend>),
    Verify(verify::Verify),
}

impl Log {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        match self.verb {
            Verb::Dump(verb) => verb.run(),
            Verb::Resend(verb) => verb.run(),
            Verb::Verify(verb) => verb.run(),
        }
    }
}
