//! `vltava quorum describe`, and the other subcommands of `vltava quorum` that act as clients.

mod replicas;
pub mod voters;

use std::time::Duration;

use clap::Args;
use conditions::finding::Finding;
use health::Style;
use health::metadata_lag;
pub use health::metadata_lag::leader_end;
use health::nodes::Nodes;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash, explain, size, time};
use types::{ErrorCode, NodeId};
use vltava_client::{Admin, AdminError, QuorumDescription, QuorumReplica};

use self::replicas::Replicas;

/// How long the search for stopped voters may delay an error.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_secs(5);
/// How the health checks word errors and sizes. They report no progress here.
const STYLE: Style = Style { error: explain, size: size::format, progress: |_, _, _| () };

/// Show the leader, voters and observers, and their replication progress. Without a leader, show what each node has.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava quorum describe
  vltava quorum describe --bootstrap-controller localhost:9093 --json")]
pub struct Describe {}

impl Describe {
    /// Describes the quorum as its leader sees it, or else as each node does.
    pub async fn run(&self, admin: &Admin) -> Result<Report, Failure> {
        let quorum = match admin.describe_quorum().await {
            Ok(quorum) => quorum,
            Err(error) if error.code() == Some(ErrorCode::RequestTimedOut) => {
                return without_leader(admin, error).await;
            }
            Err(error) => return Err(error.into()),
        };
        for voter in quorum.voters.iter().filter(|voter| voter.log_end_offset.is_none()) {
            let id = voter.id;
            admin
                .unknowns()
                .note(format!("the progress of voter {id} is unknown: it has not fetched from this leader"));
        }
        let mut report = Report::new();
        add_to_report(&mut report, &quorum);
        // `set` adds a member to the JSON form only.
        report.set("leader", quorum.leader);
        report.set("leader_epoch", quorum.leader_epoch);
        report.set("high_watermark", quorum.high_watermark);
        report.set("voters", quorum.voters.iter().map(|voter| document(&quorum, voter)).collect::<Vec<_>>());
        report
            .set("observers", quorum.observers.iter().map(|observer| document(&quorum, observer)).collect::<Vec<_>>());
        // `nodes` has the endpoints of the voters.
        let nodes = quorum.nodes.iter().map(|node| {
            let listeners = node.listeners.iter();
            let listeners: Vec<Value> =
                listeners.map(|(name, host, port)| json!({ "name": name, "host": host, "port": port })).collect();
            json!({ "id": node.id, "listeners": listeners })
        });
        report.set("nodes", nodes.collect::<Vec<_>>());
        Ok(report)
    }
}

/// The report of a command that has reached no leader. It has a failure, so the exit code is 1.
async fn without_leader(admin: &Admin, error: AdminError) -> Result<Report, Failure> {
    let admin = admin.within(DIAGNOSIS_TIMEOUT.min(admin.timeout()));
    let (replicas, finding) = tokio::join!(Replicas::read(&admin), explained(&admin, &error));
    if replicas.is_empty() {
        let text = |finding: Finding| format!("{}: {}; {}", finding.problem, finding.cause, finding.remedy);
        return Err(match finding {
            Some(finding) => Failure::new(text(finding)),
            None if admin.is_for_controllers() => error.into(),
            None => Failure::new(format!(
                "{}; a broker that has started without a quorum does not respond, so try --bootstrap-controller",
                explain(&error)
            )),
        });
    }

    let cause = finding.map_or_else(|| explain(&error), |finding| format!("{}; {}", finding.cause, finding.remedy));
    let failure = format!("no leader responds: {cause}; see docs/how-to/repair-the-quorum.md");
    let mut report = Report::new();
    replicas.add_to(&mut report);
    report.set("leader", Value::Null);
    // A command that fails as a whole has this member.
    report.set("error", failure.as_str());
    report.refuse("controller", "quorum", failure);
    Ok(report)
}

/// The cause of a timeout, such as stopped voters, if the brokers' metadata shows one. The error itself names the node
/// that has received the request, which may be the only one that runs.
async fn explained(admin: &Admin, error: &AdminError) -> Option<Finding> {
    // `is_for_controllers` is true with `--bootstrap-controller`.
    if admin.is_for_controllers() {
        return None;
    }
    // This connects to each unfenced broker.
    Nodes::read(admin, STYLE).await.ok()?.explain(admin, error, STYLE).await
}

/// Adds the text form: the leader, and a row for each voter and observer.
fn add_to_report(report: &mut Report, quorum: &QuorumDescription) {
    report.line(format!(
        "leader {} in epoch {}, committed to offset {}",
        quorum.leader, quorum.leader_epoch, quorum.high_watermark
    ));
    let mut table =
        Table::new(&["NODE", "ROLE", "LOG END", "LAG", "LAST FETCH", "LAST CAUGHT UP", "DIRECTORY", "ADDRESS"]);
    let voters = quorum.voters.iter().map(|voter| (if voter.id == quorum.leader { "leader" } else { "voter" }, voter));
    for (role, member) in voters.chain(quorum.observers.iter().map(|observer| ("observer", observer))) {
        table.row([
            member.id.to_string(),
            role.to_owned(),
            dash(member.log_end_offset),
            dash(metadata_lag::of(quorum, member)),
            dash(member.last_fetch_ms.map(time::format)),
            dash(member.last_caught_up_ms.map(time::format)),
            member.directory_id.to_string(),
            // Only a voter has an address in the log. An observer with its node id may be another machine.
            dash(address(quorum, member.id).filter(|_| role != "observer")),
        ]);
    }
    // The second argument is printed instead of a table without rows.
    report.table(&table, "nobody");
}

/// The addresses of a voter's listeners. `None` if the server does not report them.
fn address(quorum: &QuorumDescription, id: NodeId) -> Option<String> {
    let listeners = &quorum.nodes.iter().find(|node| node.id == id)?.listeners;
    let addresses = listeners.iter().map(|(_, host, port)| match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    });
    Some(addresses.collect::<Vec<_>>().join(","))
}

/// A voter or an observer in the JSON output.
fn document(quorum: &QuorumDescription, replica: &QuorumReplica) -> Value {
    json!({
        "id": replica.id, "directory_id": replica.directory_id.to_string(), "log_end_offset": replica.log_end_offset,
        "lag": metadata_lag::of(quorum, replica), "last_fetch_ms": replica.last_fetch_ms,
        "last_caught_up_ms": replica.last_caught_up_ms,
    })
}
