//! `vltava partitions …`: one file per verb.

pub(crate) mod elect;
pub(crate) mod reassign;

use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::connect::Connect;
use crate::exit::Failure;

/// Reassign partitions and elect leaders.
#[derive(Debug, Args)]
pub(crate) struct Partitions {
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
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        let Partitions { connect, verb } = self;
        connect.run(async |admin| match verb {
            Verb::Reassign(verb) => verb.run(&admin).await,
            Verb::Elect(verb) => verb.run(&admin).await,
        })
    }
}
