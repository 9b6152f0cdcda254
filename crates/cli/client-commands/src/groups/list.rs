//! `vltava groups list`.

use std::collections::BTreeMap;

use activity::rebalances::{self, Repeats};
use clap::{Args, ValueEnum};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Detail, Report, Table, dash};
use tokio::time::{Instant, timeout_at};
use types::ErrorCode;
use vltava_client::{Admin, AdminError, GroupFilter, GroupKind};

use super::lag::{self, Total};

/// The number of groups whose lag is read at once.
const CONCURRENT_GROUPS: usize = 16;
/// The number of groups in one call that describes them.
const DESCRIBED_AT_ONCE: usize = 1_000;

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
    /// Lists the groups of all brokers. The report gets both a table and the field `groups` for `--json`. It also names
    /// the brokers that did not list their groups, which makes the command fail.
    pub(crate) async fn run(self, admin: &Admin, as_json: bool) -> Result<Report, Failure> {
        let filter = GroupFilter {
            // The names of the variants are Kafka's.
            states: self.state.iter().map(|state| format!("{state:?}")).collect(),
            kinds: self.kind.iter().map(|kind| kind.of_client()).collect(),
            protocol_types: Vec::new(),
        };
        let listed = admin.list_groups(&filter).await?;
        // These two print a note if the list may be incomplete, because a coordinator is down or ACLs hide groups.
        activity::stopped::note_coordinators(admin, types::CONSUMER_OFFSETS, "groups").await;
        crate::hidden::note(admin, security::ResourceType::Group).await;

        let mut report = Report::new();
        // The timeout for reading the members and the lag, or `None` if they are not shown. They are shown with
        // `--long`, and by default for text on a terminal, but not for JSON.
        let timeout = self.detail.timeout(admin, as_json);
        let mut header = vec!["GROUP", "KIND", "PROTOCOL", "STATE"];
        let mut progress = BTreeMap::new();
        if let Some(timeout) = timeout {
            header.extend(["MEMBERS", "LAG", "LAG-SECONDS"]);
            let ids = listed.found.iter().map(|group| group.group_id.clone()).collect();
            progress = read_progress(&admin.within(timeout), ids).await;

            // The table shows an unknown value as a dash. A group without offsets has dashes too, so the groups that
            // could not be read are reported.
            let unread = listed.found.len() - progress.values().filter(|progress| progress.is_read).count();
            if unread > 0 {
                let message = "the lag could not be read; `vltava groups describe GROUP` shows why";
                // `refuse` records a failure that has no error code from a broker. The table is still printed.
                report.refuse("groups", format_args!("({unread} of {})", listed.found.len()), message);
            }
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
                let Progress { members, lag, repeats, .. } = progress.remove(&group.group_id).unwrap_or_default();
                if repeats.is_some() {
                    // Cell 3 is the state.
                    cells[3] += " (keeps rebalancing)";
                }
                document["keeps_rebalancing"] = repeats.map(|repeat| repeat.to_json()).into();
                let lag = lag.as_ref();
                // A partial lag lacks some partitions, so it is a lower bound.
                let text = lag.map(|lag| format!("{}{}", if lag.is_partial() { "≥" } else { "" }, lag.records));
                // This is the longest wait of an unread record in any partition.
                let seconds = lag.and_then(|lag| lag.seconds);
                cells.extend([dash(members), dash(text), dash(seconds)]);

                // In JSON, `lag` is the lag as Kafka's tools compute it, which needs committed offsets. `lag_records`
                // counts the records that are still in the log, as the table does.
                document["members"] = members.into();
                document["lag"] = lag.map(|lag| lag.kafka_lag).into();
                document["lag_is_partial"] = lag.map(|lag| lag.is_kafka_lag_partial).into();
                document["lag_records"] = lag.map(|lag| lag.records).into();
                document["lag_seconds"] = seconds.into();
            }
            table.row(cells);
            groups.push(document);
        }

        report.table(&table, "no groups");
        report.set("groups", Value::Array(groups));
        for (node, error) in listed.failed.iter() {
            report.fail("broker", node, error);
        }
        Ok(report)
    }
}

/// The further columns of a group. They are missing if the group cannot be read in time.
#[derive(Default)]
struct Progress {
    members: Option<usize>,
    lag: Option<Total>,
    /// Set if the group keeps rebalancing.
    repeats: Option<Repeats>,
    /// The brokers have responded, if only with a denial.
    is_read: bool,
}

/// The timeout applies to each step, because thousands of groups take long although every request is fast.
async fn read_progress(admin: &Admin, ids: Vec<String>) -> BTreeMap<String, Progress> {
    let mut all = BTreeMap::new();
    let mut described = Vec::new();
    for chunk in ids.chunks(DESCRIBED_AT_ONCE) {
        let before = all.len();
        for (id, result) in admin.describe_groups(chunk.to_vec()).await {
            match result {
                Ok(group) => {
                    all.insert(id, Progress { members: Some(group.members.len()), ..Progress::default() });
                    described.push(group);
                }
                Err(error) if is_final(&error) => {
                    all.insert(id, Progress { is_read: true, ..Progress::default() });
                }
                Err(_) => {}
            }
        }
        // No group of this chunk got a result, so stop instead of waiting for a timeout in each further chunk.
        if all.len() == before {
            break;
        }
    }

    for (id, repeats) in rebalances::repeating(admin, &Vec::from_iter(&described)).await {
        all.entry(id).or_default().repeats = Some(repeats);
    }

    let reads = described.into_iter().map(|group| async move { (lag::total(admin, &group).await, group.group_id) });
    let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_GROUPS);

    // Only a result within the timeout extends the wait, so a broker that does not respond costs one timeout in all.
    let mut deadline = Instant::now() + admin.timeout();
    while let Ok(Some((result, id))) = timeout_at(deadline, reads.next()).await {
        if result.as_ref().err().is_none_or(is_final)
            && let Some(progress) = all.get_mut(&id)
        {
            // The lag is `None` after a denial, and for a group with neither offsets nor an assignment.
            progress.lag = result.ok().flatten();
            progress.is_read = true;
            deadline = Instant::now() + admin.timeout();
        }
    }
    all
}

/// A group that the caller may not describe, or that was just deleted, gets dashes without being a failure.
fn is_final(error: &AdminError) -> bool {
    use ErrorCode::{GroupAuthorizationFailed, GroupIdNotFound, TopicAuthorizationFailed};
    matches!(error.code(), Some(GroupAuthorizationFailed | TopicAuthorizationFailed | GroupIdNotFound))
}
