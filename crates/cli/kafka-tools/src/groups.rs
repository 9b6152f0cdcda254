//! `kafka-groups`.

use clap::Parser;
use terminal::exit::Failure;
use vltava_client::{GroupFilter, GroupKind, GroupListing};

use super::arguments::Bootstrap;
use super::java;
use super::printed::Printed;

/// List groups of all types.
#[derive(Debug, Parser)]
pub(crate) struct Groups {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// List groups.
    #[arg(long)]
    list: bool,
    /// Only consumer groups, with either group protocol.
    #[arg(long, conflicts_with_all = ["share", "streams", "group_type"])]
    consumer: bool,
    /// Only share groups.
    #[arg(long, conflicts_with_all = ["streams", "group_type"])]
    share: bool,
    /// Only streams groups.
    #[arg(long, conflicts_with = "group_type")]
    streams: bool,
    /// Only groups of this type.
    #[arg(long, value_name = "TYPE", ignore_case = true)]
    group_type: Option<client_commands::groups::list::Kind>,
    /// Only groups of this protocol.
    #[arg(long, value_name = "PROTOCOL")]
    protocol: Option<String>,
}

/// The minimum width of a column.
const MIN_COLUMN_WIDTH: usize = 20;

impl Groups {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        if !self.list {
            return Err(Failure::new("Missing required argument \"[list]\""));
        }

        let admin = self.bootstrap.connect().admin()?;
        let listed = admin.list_groups(&GroupFilter::default()).await?;
        if let Some((node, error)) = listed.failed.first_key_value() {
            return Err(Failure::new(format!("broker {node}: {error}")));
        }
        let groups = listed.found.into_iter().filter(|group| self.fits(group)).collect();
        // Kafka's tool prints the groups in the order of a Java hash map with the default capacity.
        let groups =
            java::in_hash_order(groups, java::ANY_SIZE, |group: &GroupListing| java::string_hash(&group.group_id));

        // All columns have one width, and a space follows each cell except in the header.
        let lengths = groups.iter().flat_map(|group| [&group.group_id, &group.protocol_type]).map(String::len);
        let width = lengths.max().unwrap_or(0).max(MIN_COLUMN_WIDTH);
        let mut printed = Printed::new();
        printed.line(format!("{:<width$} {:<width$} {:<width$}", "GROUP", "TYPE", "PROTOCOL"));
        for group in &groups {
            let cells = [group.group_id.as_str(), group.kind.name(), group.protocol_type.as_str()];
            // `terminal::name` escapes control characters on a terminal, and leaves the text unchanged for a script.
            printed.line(cells.map(|cell| format!("{:<width$} ", terminal::name(cell))).concat());
        }
        Ok(printed)
    }

    /// Whether the group passes all the filter flags that are given.
    fn fits(&self, group: &GroupListing) -> bool {
        let is_consumers = group.kind == GroupKind::Consumer || group.protocol_type == "consumer";
        // A group that has only offsets was made by a consumer without members, so `--consumer` includes it.
        let is_simple = group.kind == GroupKind::Classic && group.protocol_type.is_empty();
        let kind = self.group_type.map(client_commands::groups::list::Kind::of_client);
        (!self.consumer || is_consumers || is_simple)
            && (!self.share || group.kind == GroupKind::Share)
            && (!self.streams || group.kind == GroupKind::Streams)
            && kind.is_none_or(|kind| group.kind == kind)
            && self.protocol.as_ref().is_none_or(|protocol| group.protocol_type == *protocol)
    }
}
