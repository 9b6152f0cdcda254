//! `vltava groups list`.

use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use vltava_client::{Admin, GroupFilter, GroupKind};

/// List groups.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava groups list
  vltava groups list --state stable --state empty
  vltava groups list --kind consumer --json")]
pub(crate) struct List {
    /// Only groups in this state; may be repeated.
    #[arg(long, value_name = "STATE", ignore_case = true)]
    state: Vec<State>,
    /// Only groups of this type; may be repeated.
    #[arg(long, value_name = "KIND", ignore_case = true)]
    kind: Vec<Kind>,
}

/// Group states.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum State {
    Stable,
    Empty,
    #[value(name = "preparing-rebalance", alias = "PreparingRebalance")]
    PreparingRebalance,
    #[value(name = "completing-rebalance", alias = "CompletingRebalance")]
    CompletingRebalance,
    Assigning,
    Reconciling,
    Dead,
}

/// Group types.
#[derive(Clone, Copy, Debug, ValueEnum)]
#[expect(missing_docs, reason = "clap would print them in the help")]
pub enum Kind {
    Classic,
    Consumer,
    Share,
    Streams,
}

impl Kind {
    /// The same type in the client library.
    pub fn of_client(self) -> GroupKind {
        match self {
            Kind::Classic => GroupKind::Classic,
            Kind::Consumer => GroupKind::Consumer,
            Kind::Share => GroupKind::Share,
            Kind::Streams => GroupKind::Streams,
        }
    }
}

impl List {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let filter = GroupFilter {
            // The names of the variants are Kafka's.
            states: self.state.iter().map(|state| format!("{state:?}")).collect(),
            kinds: self.kind.iter().map(|kind| kind.of_client()).collect(),
            protocol_types: Vec::new(),
        };
        let listed = admin.list_groups(&filter).await?;
        let mut report = Report::new();
        let mut table = Table::new(&["GROUP", "KIND", "PROTOCOL", "STATE"]);
        let mut groups = Vec::new();
        for group in listed.found {
            let kind = group.kind.name();
            table.row([group.group_id.as_str(), kind, group.protocol_type.as_str(), group.state.as_str()]);
            groups.push(json!({
                "id": group.group_id, "kind": kind, "protocol_type": group.protocol_type, "state": group.state,
            }));
        }
        report.table(&table, "no groups");
        report.set("groups", Value::Array(groups));
        listed.failed.iter().for_each(|(node, error)| report.fail("broker", node, error));
        Ok(report)
    }
}
