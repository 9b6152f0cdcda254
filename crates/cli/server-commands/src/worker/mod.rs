//! `vltava connect …`: runs a Connect worker, manages connectors through its REST API, and tries a connector without it.

mod check;
mod clusters;
mod connector_file;
mod copies;
mod manage;
pub mod mirror;
mod ownership;
mod rest;
pub mod serve;
mod show;
mod snapshot;
mod trial;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::exit::Failure;
use vltava_connect::Plugins;

/// Run a Connect worker, and manage its connectors.
#[derive(Debug, Args)]
pub struct Connect {
    /// Print the result as one JSON document.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Serve(serve::Serve),
    Check(check::Check),
    Try(trial::Try),
    Create(manage::Create),
    List(show::List),
    Status(show::Status),
    /// Pause connectors. Their tasks keep their connections and partitions.
    #[command(after_help = "Examples:\n  vltava connect pause orders-to-s3")]
    Pause(manage::Names),
    /// Resume paused or stopped connectors.
    #[command(after_help = "Examples:\n  vltava connect resume orders-to-s3")]
    Resume(manage::Names),
    /// Stop connectors and their tasks, so that their offsets can be changed.
    #[command(after_help = "Examples:\n  vltava connect stop orders-to-s3")]
    Stop(manage::Names),
    Restart(manage::Restart),
    Offsets(manage::Offsets),
    Snapshot(snapshot::Snapshot),
    Dismiss(manage::Dismiss),
    /// Delete connectors. Their offsets remain.
    #[command(after_help = "Examples:\n  vltava connect delete orders-to-s3")]
    Delete(manage::Names),
    Plugins(show::Plugins),
}

impl Connect {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let report = match self.verb {
            // These two print their own output, and choose the exit code.
            Verb::Serve(verb) => return verb.run(self.json),
            Verb::Check(verb) => return verb.run(self.json),
            Verb::Try(verb) => verb.run(),
            Verb::Create(verb) => verb.run(),
            Verb::List(verb) => verb.run(),
            Verb::Status(verb) => verb.run(),
            // The arguments are the last segment of the REST path for a PUT, or `None` for a DELETE, and the word for
            // the success message.
            Verb::Pause(names) => names.change(Some("pause"), "Paused"),
            Verb::Resume(names) => names.change(Some("resume"), "Resumed"),
            Verb::Stop(names) => names.change(Some("stop"), "Stopped"),
            Verb::Restart(verb) => verb.run(),
            Verb::Offsets(verb) => verb.run(),
            Verb::Snapshot(verb) => verb.run(),
            Verb::Dismiss(verb) => verb.run(),
            Verb::Delete(names) => names.change(None, "Deleted"),
            Verb::Plugins(verb) => verb.run(),
        };
        Ok(report?.print(self.json)?)
    }
}

/// The plug-ins of this build.
fn plugins() -> Plugins {
    let mut plugins = Plugins::new(connectors::all());
    // The worker learns the names of the connectors that this build lacks, so that an error can name their Cargo
    // feature.
    for connector in connectors::left_out().iter() {
        plugins.add_left_out(connector.names, connector.feature);
    }
    plugins
}
