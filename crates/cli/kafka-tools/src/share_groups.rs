//! `kafka-share-groups`: lists, describes and deletes share groups, and resets or deletes their offsets.

mod describe;
mod offsets;

use clap::{ArgAction, ArgGroup, Parser};
use terminal::exit::Failure;
use types::ErrorCode;
use vltava_client::{Admin, GroupFilter, GroupKind, GroupListing, GroupState};

use super::arguments::Bootstrap;
use super::consumer_groups::{ResetTarget, complain};
use super::exceptions::{class, exception};
use super::java;
use super::printed::{Printed, failure};

const STATES: [&str; 3] = ["Stable", "Dead", "Empty"];

/// List, describe and delete share groups; reset and delete their offsets.
#[derive(Debug, Parser)]
#[command(group(ArgGroup::new("action").required(true)))]
pub(crate) struct ShareGroups {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// List groups.
    #[arg(long, group = "action")]
    list: bool,
    /// Describe groups.
    #[arg(long, group = "action")]
    describe: bool,
    /// Delete groups that have no members.
    #[arg(long, group = "action", conflicts_with_all = ["topic", "all_topics"])]
    delete: bool,
    /// Reset the start offsets of one group.
    #[arg(long, group = "action")]
    reset_offsets: bool,
    /// Delete the offsets of one group for whole topics.
    #[arg(long, group = "action", requires = "topic", conflicts_with = "all_topics")]
    delete_offsets: bool,
    /// A group; may be repeated.
    #[arg(long, value_name = "ID", action = ArgAction::Append, required_unless_present_any = ["list", "all_groups"])]
    group: Vec<String>,
    /// All share groups.
    #[arg(long, conflicts_with = "group")]
    all_groups: bool,
    /// A topic; may be repeated. With --reset-offsets it can have partitions, as in topic:0,1.
    #[arg(long, value_name = "TOPIC", action = ArgAction::Append)]
    topic: Vec<String>,
    /// All topics for which the group has offsets.
    #[arg(long, conflicts_with = "topic")]
    all_topics: bool,
    /// Describe start offsets and lag. This is the default.
    #[arg(long, conflicts_with_all = ["members", "state"])]
    offsets: bool,
    /// Describe members.
    #[arg(long, conflicts_with = "state")]
    members: bool,
    /// With --describe: show the state. With --list: show states, or list only groups in these comma-separated states.
    #[arg(long, value_name = "STATE,…", num_args = 0..=1, default_missing_value = "")]
    state: Option<String>,
    /// Also show epochs.
    #[arg(long)]
    verbose: bool,
    /// Timeout for requests to the cluster, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 30_000, value_parser = terminal::parse::millis::<u64>)]
    timeout: u64,
    #[command(flatten)]
    target: ResetTarget,
    /// Show the new offsets without applying them.
    #[arg(long, conflicts_with_all = ["execute", "delete", "delete_offsets"])]
    dry_run: bool,
    /// Apply the new offsets.
    #[arg(long)]
    execute: bool,
    /// Print the new offsets as CSV.
    #[arg(long)]
    export: bool,
}

impl ShareGroups {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let mut connect = self.bootstrap.connect();
        connect.timeout_ms = Some(self.timeout);
        let admin = connect.admin()?;
        let mut printed = Printed::new();
        match self.group.as_slice() {
            _ if self.list => self.list(&admin, &mut printed).await?,
            _ if self.delete => self.delete(&admin, &mut printed).await?,
            _ if self.describe => {
                if let Err(error) = describe::run(&self, &admin, &self.groups(&admin).await?, &mut printed).await {
                    // `complain` prints the error on standard output, and leaves the exit code at 0.
                    complain(
                        &mut printed,
                        &format!("Executing share group command failed due to {}", exception(&error)),
                    );
                }
            }
            [group] if self.reset_offsets => offsets::reset(&self, &admin, group, &mut printed).await?,
            // clap requires one action, and only `--delete-offsets` is left.
            [group] => offsets::delete(&admin, group, &self.topic, &mut printed).await,
            _ => return Err(Failure::new("--reset-offsets and --delete-offsets take exactly one --group")),
        }
        Ok(printed)
    }

    /// The groups that were named, or with `--all-groups` every share group.
    async fn groups(&self, admin: &Admin) -> Result<Vec<String>, Failure> {
        if !self.all_groups {
            return Ok(self.group.clone());
        }
        let any_state = Vec::new();
        Ok(listed(admin, any_state).await?.into_iter().map(|group| group.group_id).collect())
    }

    /// Prints the share groups' ids. With `--state`, it prints a table with their states.
    async fn list(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let list = self.state.as_deref().unwrap_or_default();
        let known = |word: &str| STATES.into_iter().find(|state| state.eq_ignore_ascii_case(word)).map(str::to_owned);
        let states: Option<_> = list.split(',').map(str::trim).filter(|word| !word.is_empty()).map(known).collect();
        let invalid = || Failure::new(format!("Invalid state list '{list}'. Valid states are: {}", STATES.join(", ")));
        let groups = listed(admin, states.ok_or_else(invalid)?).await?;
        if self.state.is_some() {
            let rows = groups.into_iter().map(|group| vec![group.group_id, group.state]).collect();
            let verbose = false;
            printed.text(table(&[("GROUP", 15), ("STATE", 0)], rows, verbose));
        } else {
            for group in groups.iter() {
                // `terminal::name` escapes control characters on a terminal, and leaves a script's input unchanged.
                printed.line(terminal::name(&group.group_id));
            }
        }
        Ok(())
    }

    /// Deletes the selected groups if they are empty share groups. DeleteGroups applies to groups of every type, so the
    /// type is checked first. Failures are printed in the words of Kafka's tool, and leave the exit code at 0.
    async fn delete(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let known = admin.describe_groups(self.groups(admin).await?).await;
        let mut deleted = Vec::new();
        let mut failed = Vec::new();
        // Kafka's tool goes through a copy of a Java hash map. `java::copied` reproduces its order, so that the outputs
        // are equal.
        for id in java::copied(known.keys().cloned().collect(), |id: &String| java::string_hash(id)) {
            let name = format!("'{}'", terminal::name(&id));
            // `exception` formats an error as Java prints it, and `class` names the Java exception for an error code.
            let error = match &known[&id] {
                Err(error) => Some(exception(error)),
                Ok(group) if group.kind != GroupKind::Share => {
                    Some(format!("java.lang.IllegalArgumentException: Group {name} is not a share group."))
                }
                Ok(group) if group.state != GroupState::Empty.as_str() => {
                    Some(format!("{}: Share group {name} is not EMPTY.", class(ErrorCode::NonEmptyGroup)))
                }
                Ok(_) => {
                    admin.delete_groups([&id]).await.into_values().find_map(Result::err).map(|error| exception(&error))
                }
            };
            match error {
                Some(error) => failed.push(format!("* Group {name} could not be deleted due to: {error}")),
                None => deleted.push(name),
            }
        }

        if failed.is_empty() {
            printed.line(format!("Deletion of requested share groups ({}) was successful.", deleted.join(", ")));
            return Ok(());
        }
        complain(printed, "Deletion of some share groups failed:");
        printed.line(failed.join("\n"));
        if !deleted.is_empty() {
            printed.line(format!("\nThese share groups were deleted successfully: {}", deleted.join(", ")));
        }
        Ok(())
    }
}

/// The share groups in these states, or in any if there are none, in the order of a Java hash map. Fails if any broker
/// has failed, because the list may then be incomplete.
async fn listed(admin: &Admin, states: Vec<String>) -> Result<Vec<GroupListing>, Failure> {
    let filter = GroupFilter { states, kinds: vec![GroupKind::Share], ..GroupFilter::default() };
    let listed = admin.list_groups(&filter).await.map_err(failure)?;
    let groups = java::in_hash_order(listed.found, java::ANY_SIZE, |group| java::string_hash(&group.group_id));
    listed.failed.into_values().next().map_or(Ok(groups), |error| Err(failure(error)))
}

/// A title and a minimum width. The last column is not padded.
type Column = (&'static str, usize);

/// Lines in the layout of Kafka's tool. Only `--verbose` shows the columns of epochs.
fn table(columns: &[Column], rows: Vec<Vec<String>>, verbose: bool) -> String {
    // The first line is the header. The lines grow column by column.
    let mut lines = vec![String::new(); rows.len() + 1];
    for (index, (title, min_width)) in
        columns.iter().enumerate().filter(|(_, (title, _))| verbose || !title.ends_with("EPOCH"))
    {
        let cells = std::iter::once(*title).chain(rows.iter().map(|row| row[index].as_str()));
        let cells: Vec<String> = cells.map(terminal::name).collect();
        let width = cells.iter().map(|cell| cell.chars().count()).fold(*min_width, usize::max);
        for (line, cell) in lines.iter_mut().zip(cells) {
            *line += &if index + 1 == columns.len() { cell + "\n" } else { format!("{cell:<width$} ") };
        }
    }
    lines.concat()
}
