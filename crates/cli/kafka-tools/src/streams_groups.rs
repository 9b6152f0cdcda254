//! `kafka-streams-groups`: lists, describes and deletes streams groups, and resets or deletes their offsets.

mod describe;
mod offsets;

use std::collections::BTreeSet;

use clap::{ArgAction, ArgGroup, Parser};
use terminal::exit::Failure;
use vltava_client::{Admin, GroupFilter, GroupKind, GroupListing, StreamsGroupDescription};

use super::arguments::Bootstrap;
use super::consumer_groups::ResetTarget;
use super::printed::{Printed, failure};
use super::streams_application_reset::{delete_topics, is_internal_topic};

const STATES: [&str; 6] = ["Empty", "NotReady", "Stable", "Assigning", "Reconciling", "Dead"];

/// List, describe and delete streams groups; reset and delete their offsets.
#[derive(Debug, Parser)]
#[command(group(ArgGroup::new("action").required(true)))]
pub(crate) struct StreamsGroups {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// List groups.
    #[arg(long, group = "action")]
    list: bool,
    /// Describe groups.
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete groups with their offsets.
    #[arg(long, group = "action")]
    delete: bool,
    /// Reset offsets.
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Delete offsets.
    #[arg(long, group = "action")]
    delete_offsets: bool,
    /// A group, which is an application id; may be repeated.
    #[arg(long, value_name = "ID", action = ArgAction::Append, required_unless_present_any = ["list", "all_groups"])]
    group: Vec<String>,
    /// All streams groups.
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// An input topic, with optional partitions as in topic:0,1; may be repeated.
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append)]
    input_topic: Vec<String>,
    /// All source topics of the group's topology.
    #[arg(long, conflicts_with = "input_topic")]
    all_input_topics: bool,
    /// With --reset-offsets --execute: also delete this internal topic; may be repeated.
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append, conflicts_with_all = ["list", "describe", "delete", "delete_offsets"])]
    delete_internal_topic: Vec<String>,
    /// With --delete or --reset-offsets --execute: also delete all repartition and changelog topics.
    #[arg(long, conflicts_with_all = ["list", "describe", "delete_offsets", "delete_internal_topic"])]
    delete_all_internal_topics: bool,
    /// Describe offsets. This is the default.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// Describe members and their tasks.
    #[arg(long, conflicts_with = "state")]
    members: bool,
    /// With --describe: show the state. With --list: show states, or list only groups in these comma-separated states.
    #[arg(long, value_name = "STATE,…", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Describe the topology. Only Apache Kafka with a plug-in stores it.
    #[arg(long, requires = "describe", conflicts_with_all = ["members", "state", "offsets"])]
    topology: bool,
    /// Show more details.
    #[arg(long)]
    verbose: bool,
    /// Timeout for requests to the cluster, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = terminal::parse::millis::<u64>)]
    timeout: u64,
    #[command(flatten)]
    target: ResetTarget,
    /// Show the new offsets without applying them. This is the default.
    #[arg(long, conflicts_with_all = ["execute", "delete", "delete_offsets"])]
    dry_run: bool,
    /// Apply the new offsets.
    #[arg(long)]
    execute: bool,
    /// Print the new offsets as CSV.
    #[arg(long)]
    export: bool,
}

impl StreamsGroups {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let mut connect = self.bootstrap.connect();
        connect.timeout_ms = Some(self.timeout);
        let admin = connect.admin()?;
        let mut printed = Printed::new();
        if self.list {
            self.list(&admin, &mut printed).await?;
            return Ok(printed);
        }

        let any_state = Vec::new();
        let names = match self.all_groups {
            true => listed(&admin, any_state).await?.into_iter().map(|group| group.group_id).collect(),
            false => self.group.clone(),
        };
        for (name, described) in admin.describe_streams_groups(names).await {
            let done = match described {
                Ok(group) => self.act_on(&admin, &group, &mut printed).await,
                Err(error) => Err(failure(error)),
            };
            if let Err(reason) = done {
                printed.error(format!("Error: streams group '{}': {reason}", terminal::name(&name)));
                // `fail` only sets the exit code to 1, so the remaining groups are still processed.
                printed.fail();
            }
        }
        Ok(printed)
    }

    /// Runs the chosen action on one group. Every action but `--describe` needs a group without members.
    async fn act_on(
        &self,
        admin: &Admin,
        group: &StreamsGroupDescription,
        printed: &mut Printed,
    ) -> Result<(), Failure> {
        if self.describe {
            return describe::run(self, admin, group, printed).await;
        }
        if !group.members.is_empty() {
            return Err(Failure::new(format!("the group is {}, not Empty; stop the application first", group.state)));
        }
        // The topics are checked before anything is changed, and are deleted only after the action has succeeded.
        let internal_topics = self.topics_to_delete(group)?;
        if self.delete {
            admin
                .delete_groups([&group.group_id])
                .await
                .into_values()
                .try_for_each(|outcome| outcome.map_err(failure))?;
            let name = terminal::name(&group.group_id);
            printed.line(format!("Deletion of requested streams groups ('{name}') was successful."));
        } else if self.delete_offsets {
            offsets::delete(self, admin, group, printed).await?;
        } else {
            // Only `--reset-offsets` remains, because clap requires an action and `run` has handled `--list`.
            offsets::reset(self, admin, group, printed).await?;
        }
        // A reset without `--execute` is a dry run, which must delete no topic.
        if self.delete || self.execute { delete_topics(admin, internal_topics).await } else { Ok(()) }
    }

    /// The internal topics that the flags select for deletion. A source topic that doubles as a changelog belongs to
    /// the user and is never deleted.
    fn topics_to_delete(&self, group: &StreamsGroupDescription) -> Result<Vec<String>, Failure> {
        let sources = source_topics(group);
        let parts = group.subtopologies.iter();
        let internal = parts.flat_map(|part| part.repartition_source_topics.iter().chain(&part.changelog_topics));
        // `is_internal_topic` checks that the name has the form that Kafka Streams gives this application's topics.
        let internal: BTreeSet<&String> =
            internal.filter(|topic| !sources.contains(topic) && is_internal_topic(&group.group_id, topic)).collect();
        if let Some(topic) = self.delete_internal_topic.iter().find(|topic| !internal.contains(topic)) {
            return Err(Failure::new(format!("{topic} is not one of its internal topics")));
        }
        let is_named = |topic: &&String| self.delete_all_internal_topics || self.delete_internal_topic.contains(topic);
        Ok(internal.into_iter().filter(is_named).cloned().collect())
    }

    /// Prints the streams groups' ids. With `--state`, it prints a table with their states.
    async fn list(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let list = self.state.as_deref().unwrap_or_default();
        let known =
            |word: &str| STATES.iter().find(|state| state.eq_ignore_ascii_case(word)).map(|state| (*state).to_owned());
        let states: Option<_> = list.split(',').map(str::trim).filter(|word| !word.is_empty()).map(known).collect();
        let invalid = || Failure::new(format!("Invalid state list '{list}'. Valid states are: {}", STATES.join(", ")));
        let groups = listed(admin, states.ok_or_else(invalid)?).await?;
        if self.state.is_some() {
            let rows: Vec<_> = groups.into_iter().map(|group| vec![group.group_id, group.state]).collect();
            printed.table(&["GROUP", "STATE"], &rows);
        } else {
            for group in groups.iter() {
                printed.line(terminal::name(&group.group_id));
            }
        }
        Ok(())
    }
}

fn source_topics(group: &StreamsGroupDescription) -> BTreeSet<&String> {
    group.subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics).collect()
}

/// The streams groups in these states, or in any if there are none. Fails if any broker has failed, because the list
/// may then be incomplete.
async fn listed(admin: &Admin, states: Vec<String>) -> Result<Vec<GroupListing>, Failure> {
    let filter = GroupFilter { states, kinds: vec![GroupKind::Streams], ..GroupFilter::default() };
    let listed = admin.list_groups(&filter).await.map_err(failure)?;
    listed.failed.into_values().next().map_or(Ok(listed.found), |error| Err(failure(error)))
}
