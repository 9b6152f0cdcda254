//! `vltava topics …`: one file per subcommand.

pub(crate) mod alter;
mod copy;
pub(crate) mod create;
pub(crate) mod delete;
pub mod delete_records;
pub mod describe;
mod extent;
mod layout;
pub(crate) mod list;
pub(crate) mod offsets;
pub(crate) mod patterns;
pub(crate) mod table_service;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::connect::Connect;
use terminal::exit::Failure;
use vltava_client::Admin;

pub(crate) use self::copy::TopicReader;
pub use self::copy::{copy_through_file, copy_to_other_cluster};

/// Marks the topics of `dev demo`, because Kafka's topics have no labels. The value is harmless, and no user would
/// choose it.
pub(crate) const DEMO_MARK: (&str, &str) = ("segment.jitter.ms", "3141");

/// Create, list, describe, alter, copy and delete topics; show offsets and delete records.
#[derive(Debug, Args)]
pub struct Topics {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Create(create::Create),
    List(list::List),
    Describe(describe::Describe),
    Alter(alter::Alter),
    Copy(copy::CopyTopic),
    Delete(delete::Delete),
    Offsets(offsets::Offsets),
    DeleteRecords(delete_records::DeleteRecords),
}

impl Topics {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Topics { mut connect, verb } = self;
        // If the cluster comes from the current profile and not from an explicit choice, a destructive command first
        // prints that profile's name and address.
        connect.is_destructive = matches!(verb, Verb::Alter(_) | Verb::Delete(_) | Verb::DeleteRecords(_));
        // `connect.run` creates the admin client and prints the subcommand's report. `Copy` creates its own clients,
        // because it also consumes and produces.
        match verb {
            Verb::Create(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::List(verb) => connect.run(async |admin| verb.run(&admin, connect.json).await),
            Verb::Describe(verb) => connect.run(async |admin| verb.run(&admin, connect.json).await),
            Verb::Alter(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::Copy(verb) => verb.run(&connect),
            Verb::Delete(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::Offsets(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::DeleteRecords(verb) => connect.run(async |admin| verb.run(&admin).await),
        }
    }
}

/// The given topics, or all topics if none is given. Internal ones are included only by name or with `internal`.
pub async fn named_or_all(admin: &Admin, names: &[String], internal: bool) -> Result<Vec<String>, Failure> {
    if !names.is_empty() {
        return Ok(names.to_vec());
    }
    let listed = admin.list_topics().await?.into_iter();
    Ok(listed.filter(|topic| internal || !topic.is_internal).map(|topic| topic.name).collect())
}
