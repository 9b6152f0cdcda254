//! `vltava groups …`: one file per subcommand.

pub mod csv;
pub(crate) mod delete;
pub(crate) mod delete_offsets;
pub(crate) mod describe;
mod lag;
pub mod list;
pub mod offsets_file;
mod redrive;
pub mod reset_offsets;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use types::TopicPartition;
use vltava_client::{Admin, AdminError, GroupFilter};

/// Manage consumer and share groups: members, offsets, lag and dead letters.
#[derive(Debug, Args)]
pub struct Groups {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    List(list::List),
    Describe(describe::Describe),
    Delete(delete::Delete),
    ResetOffsets(reset_offsets::ResetOffsets),
    DeleteOffsets(delete_offsets::DeleteOffsets),
    Redrive(redrive::Redrive),
}

impl Groups {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Groups { mut connect, verb } = self;
        // A destructive command prints which cluster the current profile has chosen.
        connect.is_destructive = matches!(verb, Verb::Delete(_) | Verb::ResetOffsets(_) | Verb::DeleteOffsets(_));
        match verb {
            // Only `list` needs to know of `--json`, which affects whether it reads the members and the lag.
            Verb::List(verb) => connect.run(async |admin| verb.run(&admin, connect.json).await),
            Verb::Describe(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::Delete(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::ResetOffsets(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::DeleteOffsets(verb) => connect.run(async |admin| verb.run(&admin).await),
            Verb::Redrive(verb) => verb.run(&connect),
        }
    }
}

/// The given group ids, or all groups if none is given. Brokers that do not respond are reported.
async fn named_or_all(admin: &Admin, names: &[String], report: &mut Report) -> Result<Vec<String>, Failure> {
    if !names.is_empty() {
        return Ok(names.to_vec());
    }
    let listed = admin.list_groups(&GroupFilter::default()).await?;
    // These two print a note if the list may be incomplete, because a coordinator is down or ACLs hide groups.
    activity::stopped::note_coordinators(admin, types::CONSUMER_OFFSETS, "groups").await;
    crate::hidden::note(admin, security::ResourceType::Group).await;
    for (node, error) in listed.failed.iter() {
        report.fail("broker", node, error);
    }
    Ok(listed.found.into_iter().map(|group| group.group_id).collect())
}

/// True if the group exists and is a share group.
async fn is_share_group(admin: &Admin, group: &str) -> Result<bool, AdminError> {
    // A timeout leaves the type unknown. Any other error counts as "not a share group".
    match admin.describe_share_groups(&[group.to_owned()]).await.remove(group) {
        Some(Err(error @ AdminError::TimedOut { .. })) => Err(error),
        described => Ok(matches!(described, Some(Ok(_)))),
    }
}

/// The partitions that `TOPIC` and `TOPIC:PARTITION,…` name; a topic that cannot be described goes to `fail`.
/// In `topics`, `None` stands for all partitions of the topic. Listed partitions are not checked for existence.
pub async fn partitions_of(
    admin: &Admin,
    topics: &[(String, Option<Vec<i32>>)],
    fail: &mut dyn FnMut(String, AdminError),
) -> Vec<TopicPartition> {
    let whole_topics = topics.iter().filter(|(_, partitions)| partitions.is_none()).map(|(topic, _)| topic.as_str());
    let mut found = Vec::new();
    for (topic, outcome) in admin.describe_topics(whole_topics).await {
        match outcome {
            Ok(described) => {
                let numbers = described.partitions.iter().map(|partition| partition.partition);
                found.extend(numbers.map(|partition| TopicPartition::new(topic.as_str(), partition)));
            }
            Err(error) => fail(topic, error),
        }
    }
    for (topic, partitions) in topics {
        let partitions = partitions.iter().flatten();
        found.extend(partitions.map(|partition| TopicPartition::new(topic.as_str(), *partition)));
    }
    found.sort();
    found.dedup();
    found
}
