//! `vltava quorum`: the subcommands that act as clients, and the one that works on a node's files.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::connect::Connect;
use terminal::exit::Failure;

/// Inspect the KRaft controller quorum, change its voters, or repair it.
#[derive(Debug, Args)]
pub(crate) struct Quorum {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Describe(client_commands::quorum::Describe),
    Add(client_commands::quorum::voters::Add),
    Remove(client_commands::quorum::voters::Remove),
    Repair(server_commands::repair::Repair),
}

impl Quorum {
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
        let Quorum { connect, verb } = self;
        match verb {
            Verb::Describe(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::Add(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::Remove(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::Repair(verb) => verb.run(&connect),
        }
    }
}
