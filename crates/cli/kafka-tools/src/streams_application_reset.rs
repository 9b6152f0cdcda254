//! `kafka-streams-application-reset`: rewinds the input topics of a stopped application and deletes its internal topics.
//!
//! It works with streams groups and with classic groups. All arguments are checked before anything is changed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser};
use client_commands::groups::offsets_file::OffsetsFile;
use client_commands::groups::reset_offsets::committed;
use runtime::Clock;
use terminal::exit::Failure;
use terminal::parse;
use types::{ErrorCode, TopicPartition};
use vltava_client::{Admin, GroupFilter, OffsetTarget};

use super::arguments::connect;
use super::consumer_groups::ResetTarget;
use super::printed::{Printed, failure, message};

/// How long `--force` waits for the sessions of stopped instances to expire, in seconds.
const FORCE_TIMEOUT_SECONDS: u32 = 65;

type Targets = BTreeMap<TopicPartition, OffsetTarget>;

/// Reset a stopped Streams application, so that it processes its input again. Delete its state directories yourself.
#[derive(Debug, Parser)]
pub(crate) struct ApplicationReset {
    /// The application id.
    #[arg(long, value_name = "ID")]
    application_id: String,
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT", default_value = "localhost:9092")]
    bootstrap_server: String,
    /// A file with Kafka client properties.
    #[arg(long, value_name = "FILE", visible_alias = "config-file")]
    command_config: Option<PathBuf>,
    /// Topics whose offsets are reset, by default to the earliest.
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',', action = ArgAction::Append)]
    input_topics: Vec<String>,
    /// Topics that the application writes and reads. Their offsets are set to the end.
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',', action = ArgAction::Append)]
    intermediate_topics: Vec<String>,
    /// Delete only these internal topics.
    #[arg(long, value_name = "TOPIC,…", value_delimiter = ',', action = ArgAction::Append)]
    internal_topics: Vec<String>,
    #[command(flatten)]
    target: ResetTarget,
    /// Show what would be done.
    #[arg(long)]
    dry_run: bool,
    /// If the group still has members, wait until their sessions expire.
    #[arg(long)]
    force: bool,
}

impl ApplicationReset {
    /// Resets the group's offsets, then deletes the internal topics, and returns the buffered output.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        // This tool has no `--bootstrap-controller`.
        let no_controller = None;
        let admin = connect(Some(self.bootstrap_server.clone()), no_controller, self.command_config.clone()).admin()?;
        let exists = self.require_stopped(&admin).await?;
        let targets = self.targets(&admin).await?;
        let internal_topics = self.topics_to_delete(&admin).await?;
        if !exists {
            terminal::warn(&format!("the group '{}' does not exist; check --application-id", self.application_id));
        }

        let mut printed = Printed::new();
        if self.dry_run {
            printed
                .line("----Dry run displays the actions which will be performed when running Streams Reset Tool----");
        }
        for (key, offset) in reset_offsets(&admin, &self.application_id, targets, !self.dry_run).await? {
            printed.line(format!("Topic: {} Partition: {} Offset: {offset}", key.topic, key.partition));
        }
        printed.line(format!("Deleting inferred internal topics [{}]", internal_topics.join(", ")));
        // The offsets are already reset. So a failed deletion keeps the output above, and `fail` sets the exit code to
        // 1.
        match if self.dry_run { Ok(()) } else { delete_topics(&admin, internal_topics).await } {
            Ok(()) => printed.line("Done."),
            Err(reason) => {
                printed.error(format!("Error: {reason}"));
                printed.fail();
            }
        }
        Ok(printed)
    }

    /// Fails if the application's group has members, after a wait with `--force`. Returns whether the group exists.
    async fn require_stopped(&self, admin: &Admin) -> Result<bool, Failure> {
        let mut seconds_left = if self.force { FORCE_TIMEOUT_SECONDS } else { 0 };
        loop {
            let members = match admin.describe_groups([&self.application_id]).await.into_values().next() {
                Some(Ok(group)) => group.members.len(),
                Some(Err(error)) if error.code() != Some(ErrorCode::GroupIdNotFound) => return Err(failure(error)),
                _ => return Ok(false),
            };
            if members == 0 {
                return Ok(true);
            }
            if seconds_left == 0 {
                return Err(Failure::new(format!(
                    "group '{}' is still active with {members} members. Stop all instances of the application. \
                     --force waits for the sessions of instances that did not leave the group.",
                    self.application_id
                )));
            }
            seconds_left -= 1;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// The position to which each partition is reset: that of the flags or the file for input topics, and the end for
    /// intermediate topics.
    async fn targets(&self, admin: &Admin) -> Result<Targets, Failure> {
        let target = self.target.target();
        let inputs = partitions(admin, &self.input_topics).await?;
        let mut targets: Targets = if let Some(path) = &target.from_file {
            let listed = OffsetsFile::read(path)?.targets(&self.application_id);
            listed.into_iter().filter(|(key, _)| inputs.contains(key)).collect()
        } else {
            // `shared` is the one target that the flags give to all partitions.
            let target = target.shared(Clock::system().now_ms()).unwrap_or(OffsetTarget::Earliest);
            inputs.into_iter().map(|key| (key, target)).collect()
        };
        let intermediate = partitions(admin, &self.intermediate_topics).await?;
        targets.extend(intermediate.into_iter().map(|key| (key, OffsetTarget::Latest)));
        Ok(targets)
    }

    /// Whether the flags name this topic, as `topic` or as `topic:0`.
    fn is_input_or_intermediate(&self, topic: &str) -> bool {
        let mut named = self.input_topics.iter().chain(&self.intermediate_topics);
        named.any(|text| text.split(':').next() == Some(topic))
    }

    /// The application's internal topics. The topics of "shop-eu" also start with "shop-", so those that fit a group
    /// with a longer id are deleted only if `--internal-topics` names them.
    async fn topics_to_delete(&self, admin: &Admin) -> Result<Vec<String>, Failure> {
        let id = &self.application_id;
        let mut topics: Vec<String> =
            admin.list_topics().await.map_err(failure)?.into_iter().map(|topic| topic.name).collect();
        topics.retain(|topic| is_internal_topic(id, topic) && !self.is_input_or_intermediate(topic));

        if let Some(topic) = self.internal_topics.iter().find(|topic| !topics.contains(topic)) {
            return Err(Failure::new(format!(
                "{topic} is not an internal topic of {id}; those are [{}]",
                topics.join(", ")
            )));
        }
        if !self.internal_topics.is_empty() {
            return Ok(self.internal_topics.clone());
        }

        let groups = admin.list_groups(&GroupFilter::default()).await.map_err(failure)?;
        // An incomplete list of groups could hide the application that a topic belongs to.
        if let Some(error) = groups.failed.into_values().next() {
            return Err(failure(error));
        }
        let longer: Vec<_> =
            groups.found.iter().map(|group| &group.group_id).filter(|other| other.len() > id.len()).collect();
        topics.retain(|topic| !longer.iter().any(|other| is_internal_topic(other, topic)));
        Ok(topics)
    }
}

/// Whether a topic has the name that Kafka Streams gives the internal topics of this application.
pub(super) fn is_internal_topic(application_id: &str, topic: &str) -> bool {
    const SUFFIXES: [&str; 4] =
        ["-changelog", "-repartition", "-subscription-registration-topic", "-subscription-response-topic"];
    topic.strip_prefix(application_id).and_then(|rest| rest.strip_prefix('-')).is_some_and(|name| {
        SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
            // A foreign-key join without a name gives its topics generated names of this form.
            || (name.contains("KTABLE-FK-JOIN-SUBSCRIPTION-") && name.ends_with("-topic"))
    })
}

/// The partitions of topics that are written as `topic` or `topic:0,1`.
pub(super) async fn partitions(admin: &Admin, topics: &[String]) -> Result<Vec<TopicPartition>, Failure> {
    let mut keys = Vec::new();
    for text in topics {
        let (topic, named) = parse::topic_and_partitions(text).map_err(Failure::new)?;
        for described in admin.describe_topics([&topic]).await.into_values() {
            let described = described.map_err(|error| Failure::new(format!("topic {topic}: {}", message(&error))))?;
            let numbers = named
                .clone()
                .unwrap_or_else(|| described.partitions.iter().map(|partition| partition.partition).collect());
            keys.extend(numbers.into_iter().map(|number| TopicPartition::new(topic.as_str(), number)));
        }
    }
    Ok(keys)
}

/// Computes the new offsets, and commits them if `execute` is set.
pub(super) async fn reset_offsets(
    admin: &Admin,
    group: &str,
    targets: Targets,
    execute: bool,
) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    let mut offsets = BTreeMap::new();
    // `plan_group_offsets` resolves each target, such as a time or the earliest offset, and changes nothing.
    for (key, planned) in admin.plan_group_offsets(group, targets).await.map_err(failure)? {
        let planned = planned.map_err(|error| Failure::new(format!("partition {key}: {}", message(&error))))?;
        offsets.insert(key, planned.offset);
    }
    if execute && !offsets.is_empty() {
        let outcomes = admin.alter_group_offsets(group, committed(offsets.clone())).await.map_err(failure)?;
        outcomes.into_values().try_for_each(|outcome| outcome.map_err(failure))?;
    }
    Ok(offsets)
}

/// Deletes topics. One that does not exist is no error.
pub(super) async fn delete_topics(admin: &Admin, topics: Vec<String>) -> Result<(), Failure> {
    for (topic, outcome) in admin.delete_topics(topics).await {
        if let Some(error) = outcome.err().filter(|error| error.code() != Some(ErrorCode::UnknownTopicOrPartition)) {
            return Err(Failure::new(format!("cannot delete topic {topic}: {}", message(&error))));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_is_named_with_a_partition_is_exempt_from_deletion() {
        let line = "reset --application-id a --input-topics a-x-changelog:0 --intermediate-topics a-y-repartition";
        let tool = ApplicationReset::try_parse_from(line.split(' ')).unwrap();
        assert!(tool.is_input_or_intermediate("a-x-changelog"));
        assert!(tool.is_input_or_intermediate("a-y-repartition"));
        assert!(!tool.is_input_or_intermediate("a-z-changelog"));
    }
}
