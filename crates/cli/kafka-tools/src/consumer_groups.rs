//! `kafka-consumer-groups`: its flags. The output is built in `consumer_groups/`.
//!
//! As in Kafka's tool, the exit code is 0 even if the cluster returns an error. Only a usage error gives 1.

pub(super) mod describe;
pub(super) mod offsets;

use std::path::PathBuf;

use clap::{ArgAction, Parser};
use client_commands::groups::reset_offsets::Target;
use regex::Regex;
use terminal::exit::Failure;
use terminal::parse;
use vltava_client::{Admin, AdminError, ErrorCode, GroupDescription, GroupFilter, GroupKind, GroupListing};

use super::arguments::Bootstrap;
use super::exceptions::exception;
use super::java;
use super::printed::Printed;

/// List, describe and delete consumer groups; reset and delete their offsets.
#[derive(Debug, Parser)]
pub(crate) struct ConsumerGroups {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// List groups.
    #[arg(long)]
    list: bool,
    /// Describe groups.
    #[arg(long)]
    describe: bool,
    /// Delete groups.
    #[arg(long)]
    delete: bool,
    /// Reset offsets.
    #[arg(long)]
    reset_offsets: bool,
    /// Delete offsets.
    #[arg(long)]
    delete_offsets: bool,
    /// A group; may be repeated.
    #[arg(long, value_name = "ID", action = ArgAction::Append)]
    group: Vec<String>,
    /// All groups.
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// A topic, with optional partitions as in topic:0,1; may be repeated.
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append)]
    topic: Vec<String>,
    /// All topics for which the group has committed offsets.
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// Describe offsets. This is the default.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// Describe members.
    #[arg(long, conflicts_with = "state")]
    members: bool,
    /// With --describe: show the state. With --list: show states, or list only groups in these comma-separated states.
    #[arg(long, value_name = "STATE,…", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// With --list: show types, or list only groups of these comma-separated types.
    #[arg(long, value_name = "TYPE,…", num_args = 0..=1, default_missing_value = "")]
    r#type: Option<String>,
    /// Show more details.
    #[arg(long)]
    verbose: bool,
    /// Only check whether this regular expression is valid.
    #[arg(long, value_name = "REGEX")]
    validate_regex: Option<String>,
    /// Timeout for requests to the cluster, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = parse::millis::<u64>)]
    timeout: u64,
    #[command(flatten)]
    target: ResetTarget,
    /// Show the new offsets without applying them. This is the default.
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Apply the new offsets.
    #[arg(long)]
    execute: bool,
    /// Print the new offsets as CSV.
    #[arg(long)]
    export: bool,
}

/// The reset target. The flags are those of `vltava groups reset-offsets`, but other actions do not require them.
#[derive(Clone, Debug, clap::Args)]
#[group(required = false, multiple = false)]
pub(super) struct ResetTarget {
    #[arg(long)]
    to_earliest: bool,
    #[arg(long)]
    to_latest: bool,
    #[arg(long)]
    to_current: bool,
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    #[arg(long, value_name = "TIME", value_parser = parse::timestamp)]
    to_datetime: Option<i64>,
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    by_duration: Option<i64>,
    #[arg(long, value_name = "RECORDS", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

impl ResetTarget {
    pub(super) fn target(&self) -> Target {
        Target {
            to_earliest: self.to_earliest,
            to_latest: self.to_latest,
            to_current: self.to_current,
            to_offset: self.to_offset,
            to_datetime: self.to_datetime,
            by_duration: self.by_duration,
            shift_by: self.shift_by,
            from_file: self.from_file.clone(),
        }
    }
}

const ONE_ACTION: &str =
    "Command must include exactly one action: --list, --describe, --delete, --reset-offsets, --delete-offsets";

impl ConsumerGroups {
    /// Runs the one action that the flags select, and returns its buffered output. `--validate-regex` needs no action
    /// and no cluster.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let mut printed = Printed::new();
        if let Some(regex) = &self.validate_regex {
            printed.line(match Regex::new(regex) {
                Ok(_) => format!("The regular expression `{regex}` is valid."),
                Err(error) => format!("The regular expression `{regex}` is invalid: {error}."),
            });
            return Ok(printed);
        }

        let actions = [self.list, self.describe, self.delete, self.reset_offsets, self.delete_offsets];
        if actions.into_iter().filter(|action| *action).count() != 1 {
            return Err(Failure::new(ONE_ACTION));
        }
        if !self.list && self.group.is_empty() && !self.all_groups {
            return Err(Failure::new("Option takes one of these options: --all-groups, --group"));
        }

        let mut connect = self.bootstrap.connect();
        connect.timeout_ms = Some(self.timeout);
        let admin = connect.admin()?;
        let done = if self.list {
            self.list(&admin, &mut printed).await
        } else if self.describe {
            describe::run(&self, &admin, &mut printed).await
        } else if self.delete {
            self.delete(&admin, &mut printed).await
        } else if self.reset_offsets {
            offsets::reset(&self, &admin, &mut printed).await
        } else {
            offsets::delete(&self, &admin, &mut printed).await
        };
        match done {
            Ok(()) => {}
            Err(Trouble::Call(reason)) => return Err(Failure::new(reason)),
            Err(Trouble::Cluster(reason)) => {
                complain(&mut printed, &format!("Executing consumer group command failed due to {reason}"));
            }
        }
        Ok(printed)
    }

    /// The groups that were named, or all.
    async fn groups(&self, admin: &Admin) -> Result<Vec<String>, Trouble> {
        match self.all_groups {
            true => Ok(listed(admin, &GroupFilter::default()).await?.into_iter().map(|group| group.group_id).collect()),
            false => Ok(self.group.clone()),
        }
    }

    /// Prints the groups' ids. With `--state` or `--type`, it prints a table with those columns.
    async fn list(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Trouble> {
        let filter = GroupFilter {
            states: states(self.state.as_deref().unwrap_or_default())?,
            kinds: kinds(self.r#type.as_deref().unwrap_or_default())?,
            protocol_types: Vec::new(),
        };
        let mut groups = listed(admin, &filter).await?;
        for group in groups.iter_mut() {
            // `name` escapes control characters on a terminal, and leaves the id unchanged for a script.
            group.group_id = terminal::name(&group.group_id);
        }
        if self.state.is_none() && self.r#type.is_none() {
            for group in groups.iter() {
                printed.line(&group.group_id);
            }
            return Ok(());
        }

        // The widths are those of Kafka's tool.
        let width = groups.iter().map(|group| group.group_id.len()).max().unwrap_or(0).max(15) + 10;
        let line = |group: &str, kind: &str, state: &str| {
            let kind = if self.r#type.is_some() { format!(" {kind:<20}") } else { String::new() };
            let state = if self.state.is_some() { format!(" {state:<20}") } else { String::new() };
            format!("{group:<width$}{kind}{state}")
        };
        printed.line(line("GROUP", "TYPE", "STATE"));
        for group in groups.iter() {
            printed.line(line(&group.group_id, group.kind.name(), &group.state));
        }
        Ok(())
    }

    /// Deletes the groups. One that cannot be deleted is reported in the output, and is no error.
    async fn delete(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Trouble> {
        let names = self.groups(admin).await?;
        let outcomes = admin.delete_groups(names).await;
        let quoted = |groups: Vec<&String>| {
            // `texts` gives the order of a Java hash map, in which Kafka's tool prints them.
            let groups = java::texts(groups);
            groups.iter().map(|group| format!("'{}'", terminal::name(group))).collect::<Vec<_>>().join(", ")
        };
        let deleted: Vec<&String> =
            outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(group, _)| group).collect();
        if deleted.len() == outcomes.len() {
            printed.line(format!("Deletion of requested consumer groups ({}) was successful.", quoted(deleted)));
            return Ok(());
        }

        complain(printed, "Deletion of some consumer groups failed:");
        for (group, outcome) in &outcomes {
            if let Err(error) = outcome {
                let group = terminal::name(group);
                printed.line(format!("* Group '{group}' could not be deleted due to: {}", exception(error)));
            }
        }
        if !deleted.is_empty() {
            printed.line(format!("\nThese consumer groups were deleted successfully: {}", quoted(deleted)));
        }
        Ok(())
    }
}

/// Why the tool stops.
enum Trouble {
    /// A usage error, which gives the exit code 1.
    Call(String),
    /// An error from the cluster, which is only printed.
    Cluster(String),
}

impl From<AdminError> for Trouble {
    fn from(error: AdminError) -> Trouble {
        Trouble::Cluster(exception(&error))
    }
}

/// Turns a share group into the error of a missing group, because Kafka's tool does not find share groups.
fn unless_share(group: GroupDescription) -> Result<GroupDescription, AdminError> {
    if group.kind != GroupKind::Share {
        return Ok(group);
    }
    let message = Some(format!("Group {} is not a consumer group.", group.group_id));
    Err(AdminError::Refused { code: ErrorCode::GroupIdNotFound, message })
}

/// Prints an error as Kafka's tool does: on standard output, and without changing the exit code.
pub(super) fn complain(printed: &mut Printed, reason: &str) {
    printed.line(format!("\nError: {}", terminal::name(reason)));
}

/// Groups of consumers, in the order in which Kafka's tool has them.
async fn listed(admin: &Admin, filter: &GroupFilter) -> Result<Vec<GroupListing>, Trouble> {
    let listed = admin.list_groups(filter).await?;
    // A broker that has failed would leave the list incomplete, so its error fails the whole call.
    if let Some(error) = listed.failed.into_values().next() {
        return Err(error.into());
    }
    // A classic group without a protocol type has only committed offsets. It counts as a group of consumers.
    let groups = listed
        .found
        .into_iter()
        .filter(|group| group.kind == GroupKind::Consumer || matches!(group.protocol_type.as_str(), "consumer" | ""));
    let groups = groups.filter(|group| !matches!(group.kind, GroupKind::Share | GroupKind::Streams));
    // The order is that of a Java hash map with the default capacity (`ANY_SIZE`) and the group ids as keys.
    Ok(java::in_hash_order(groups.collect(), java::ANY_SIZE, |group: &GroupListing| java::string_hash(&group.group_id)))
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|word| !word.is_empty())
}

const STATES: [&str; 7] =
    ["PreparingRebalance", "CompletingRebalance", "Stable", "Dead", "Empty", "Assigning", "Reconciling"];

/// Parses the value of `--state`. The empty list selects all states.
fn states(list: &str) -> Result<Vec<String>, Trouble> {
    let state =
        |word: &str| STATES.iter().find(|state| state.eq_ignore_ascii_case(word)).map(|state| (*state).to_owned());
    let wrong = || Trouble::Call(format!("Invalid state list '{list}'. Valid states are: {}", STATES.join(", ")));
    words(list).map(state).collect::<Option<_>>().ok_or_else(wrong)
}

/// The values of `--type`. Kafka's tool accepts every group type, although it lists only groups of consumers.
const KINDS: [GroupKind; 4] = [GroupKind::Consumer, GroupKind::Classic, GroupKind::Share, GroupKind::Streams];

fn kinds(list: &str) -> Result<Vec<GroupKind>, Trouble> {
    let kind = |word: &str| KINDS.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(word));
    let names = KINDS.map(GroupKind::name).join(", ");
    let wrong = || Trouble::Call(format!("Invalid types list '{list}'. Valid types are: {names}"));
    words(list).map(kind).collect::<Option<_>>().ok_or_else(wrong)
}
