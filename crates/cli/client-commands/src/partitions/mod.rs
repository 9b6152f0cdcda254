//! `vltava partitions …`: one file per subcommand.

pub mod elect;
pub mod reassign;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::connect::Connect;
use terminal::exit::Failure;

/// Reassign partitions and elect leaders.
#[derive(Debug, Args)]
pub struct Partitions {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Reassign(reassign::Reassign),
    Elect(elect::Elect),
}

impl Partitions {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Partitions { connect, verb } = self;
        connect.run(async |admin| match verb {
            Verb::Reassign(verb) => verb.run(&admin).await,
            Verb::Elect(verb) => verb.run(&admin).await,
        })
    }
}
