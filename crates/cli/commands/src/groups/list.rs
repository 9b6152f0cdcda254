//! `vltava groups list`.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Detail, Report, Table, dash};
use tokio::time::{Instant, timeout_at};
use vltava_client::{Admin, GroupFilter, GroupKind};

use super::describe::total_lag;

/// The number of groups whose lag is read at once.
const CONCURRENT_GROUPS: usize = 16;

/// List groups.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava groups list
  vltava groups list --state stable --state empty
  vltava groups list --kind consumer --long --json")]
pub(crate) struct List {
    /// Only groups in this state; may be repeated.
    #[arg(long, value_name = "STATE", ignore_case = true)]
    state: Vec<State>,
    /// Only groups of this type; may be repeated.
    #[arg(long, value_name = "KIND", ignore_case = true)]
    kind: Vec<Kind>,
    #[command(flatten)]
    detail: Detail,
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
    pub(crate) async fn run(self, admin: &Admin, as_json: bool) -> Result<Report, Failure> {
        let filter = GroupFilter {
            // The names of the variants are Kafka's.
            states: self.state.iter().map(|state| format!("{state:?}")).collect(),
            kinds: self.kind.iter().map(|kind| kind.of_client()).collect(),
            protocol_types: Vec::new(),
        };
        let listed = admin.list_groups(&filter).await?;
        let mut report = Report::new();
        let timeout = self.detail.timeout(admin, as_json);
        let mut header = vec!["GROUP", "KIND", "PROTOCOL", "STATE"];
        let mut progress = BTreeMap::new();
        if let Some(timeout) = timeout {
            header.extend(["MEMBERS", "LAG"]);
            let ids = listed.found.iter().map(|group| group.group_id.clone()).collect();
            progress = read_progress(&admin.within(timeout), ids).await;
        }
        let mut table = Table::new(&header);
        let mut groups = Vec::new();
        for group in listed.found {
            let kind = group.kind.name();
            let mut cells =
                Vec::from([&*group.group_id, kind, &*group.protocol_type, &*group.state].map(str::to_owned));
            let mut document = json!({
                "id": group.group_id, "kind": kind, "protocol_type": group.protocol_type, "state": group.state,
            });
            if timeout.is_some() {
                let Progress { members, lag } = progress.remove(&group.group_id).unwrap_or_default();
                let text = lag.map(|(lag, is_partial)| format!("{}{lag}", if is_partial { "≥" } else { "" }));
                cells.extend([dash(members), dash(text)]);
                document["members"] = members.into();
                document["lag"] = lag.map(|(lag, _)| lag).into();
                document["lag_is_partial"] = lag.map(|(_, is_partial)| is_partial).into();
            }
            table.row(cells);
            groups.push(document);
        }
        report.table(&table, "no groups");
        report.set("groups", Value::Array(groups));
        listed.failed.iter().for_each(|(node, error)| report.fail("broker", node, error));
        Ok(report)
    }
}

/// The further columns of a group. They are missing if the group cannot be read in time.
#[derive(Default)]
struct Progress {
    members: Option<usize>,
    /// The lag, and whether a partition is missing from it.
    lag: Option<(i64, bool)>,
}

async fn read_progress(admin: &Admin, ids: Vec<String>) -> BTreeMap<String, Progress> {
    let described = admin.describe_groups(ids).await;
    let deadline = Instant::now() + admin.timeout();
    let reads = described.into_values().flatten().map(|group| async move {
        let is_late = Instant::now() >= deadline;
        let lag = if is_late { None } else { timeout_at(deadline, total_lag(admin, &group)).await.ok().flatten() };
        let members = Some(group.members.len());
        (group.group_id, Progress { members, lag })
    });
    stream::iter(reads).buffer_unordered(CONCURRENT_GROUPS).collect().await
}
