//! `vltava cluster`: the nodes of a cluster, its health, and moving replicas between brokers.
//!
//! All subcommands use only the admin client, so most also work against Apache Kafka.
//!
//! | Topic | File |
//! |---|---|
//! | Reading the state of the cluster | `snapshot.rs`, and the crate `health` |
//! | Findings, their output and the exit codes | `findings.rs` |
//! | The checks | `health.rs`, `conditions.rs`, `safe_to_stop.rs`, `migration/` |
//! | Who changed what | `history.rs`, and the crate `activity` |
//! | Choosing the moves, without I/O | the crate `balancing` |
//! | Running, resuming and cancelling moves | `moving.rs`, and the crate `reassignment` |

mod balancer;
mod conditions;
mod drain;
mod findings;
mod health;
mod history;
mod migration;
mod moving;
mod progress;
mod rebalance;
mod safe_to_stop;
mod snapshot;

use std::process::ExitCode;

use ::health::nodes::{self, Nodes};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, dash};
use vltava_client::{Admin, AdminError, Unknowns};

use self::findings::Outcome;
pub(crate) use self::snapshot::{STYLE, failure as read_failure, require_brokers};

/// Describe, check and rebalance the cluster, and remove nodes.
#[derive(Debug, Args)]
pub struct Cluster {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Describe(Describe),
    Health(health::Health),
    Conditions(conditions::Conditions),
    History(history::History),
    SafeToStop(safe_to_stop::SafeToStop),
    Balancer(balancer::Balancer),
    Rebalance(rebalance::Rebalance),
    Drain(drain::Drain),
    Unregister(Unregister),
    CheckMigration(migration::CheckMigration),
}

/// Show the cluster's id, its nodes, and the load of several brokers.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava cluster describe
  vltava cluster describe --bootstrap-controller localhost:9093       lists the controllers")]
struct Describe {
    /// Include fenced brokers (registered, but not active).
    #[arg(long)]
    fenced: bool,
}

/// Unregister a broker that has been removed permanently.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava cluster unregister 3")]
struct Unregister {
    /// The broker's id.
    id: i32,
}

impl Cluster {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Cluster { connect, verb } = self;
        let outcome = block_on(async {
            // The client records each read that fails, and `read_by` makes the report name these.
            let admin = connect.admin()?.recording(&Unknowns::default());
            Ok(verb.run(&admin, connect.json).await?.read_by(&admin))
        });
        terminal::end_progress();
        Ok(outcome?.print(connect.json)?)
    }
}

impl Verb {
    async fn run(self, admin: &Admin, as_json: bool) -> Result<Outcome, Failure> {
        match self {
            Verb::Describe(verb) => verb.run(admin).await.map(Outcome::success),
            Verb::Health(verb) => verb.run(admin).await,
            Verb::Conditions(verb) => verb.run(admin).await.map(Outcome::success),
            Verb::History(verb) => verb.run(admin, as_json).await.map(Outcome::success),
            Verb::SafeToStop(verb) => verb.run(admin).await,
            Verb::Balancer(verb) => verb.run(admin).await.map(Outcome::success),
            Verb::Rebalance(verb) => verb.run(admin).await,
            Verb::Drain(verb) => verb.run(admin).await,
            Verb::Unregister(verb) => verb.run(admin).await.map(Outcome::success),
            Verb::CheckMigration(verb) => verb.run(admin).await,
        }
    }
}

impl Describe {
    /// Lists the nodes with their states. Through brokers, it also shows their load and conditions. With
    /// `--bootstrap-controller` (`is_for_controllers`), it lists only the controllers.
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let cluster = admin.describe_cluster(self.fenced).await?;
        let mut report = Report::new();
        report.line(format!("cluster {}", cluster.cluster_id));
        let mut table = Table::new(&["NODE", "ADDRESS", "RACK", "STATE"]);
        let mut documents = Vec::new();

        // `admin` records each failed read in `unknowns`, which the report prints as warnings. The clone `unrecorded`
        // does not, because the requests for the load and the conditions below already record each broker that does not
        // respond.
        let unrecorded = admin.unrecorded();
        // The probe connects to each unfenced broker to see whether it responds. `STYLE` says how the crate `health`
        // words errors and shows progress.
        let probe = if admin.is_for_controllers() { None } else { Some(Nodes::read(&unrecorded, STYLE).await) };
        let has_failed_probe = matches!(probe, Some(Err(_)));
        if let Some(Err(error)) = &probe {
            admin.unknowns().note(format!("cannot tell which brokers respond: {}", (STYLE.error)(error)));
        }
        let probed = probe.and_then(Result::ok);
        let unreachable = probed.as_ref().map(Nodes::unreachable).unwrap_or_default();

        // Brokers name an arbitrary broker as the controller, because each of them forwards requests. So the table
        // marks that node only if a controller has responded, or if there is just one node. The JSON keeps the id as
        // reported.
        let controller = cluster.controller.filter(|_| admin.is_for_controllers() || cluster.nodes.len() == 1);
        let active: Vec<i32> = cluster.nodes.iter().filter(|node| !node.is_fenced).map(|node| node.node.id).collect();
        for listed in cluster.nodes {
            let responds = (!has_failed_probe).then(|| !unreachable.contains(&listed.node.id));
            let role = state_of(listed.is_fenced, responds, controller == Some(listed.node.id));
            table.row([
                listed.node.id.to_string(),
                listed.node.address(),
                dash(listed.node.rack.as_ref()),
                role.to_owned(),
            ]);
            documents.push(json!({
                "id": listed.node.id, "host": listed.node.host, "port": listed.node.port, "rack": listed.node.rack,
                "fenced": listed.is_fenced,
            }));
        }

        report.table(&table, "no nodes");
        report.set("cluster_id", cluster.cluster_id);
        report.set("controller", cluster.controller);
        report.set("nodes", Value::Array(documents));
        if !unreachable.is_empty() {
            report.set("unreachable", unreachable.clone());
        }

        if !self.fenced {
            // This adds a note for each broker that is down.
            activity::stopped::note(admin, "it is not listed; --fenced includes it").await;
        }
        if !admin.is_for_controllers() && active.len() > 1 {
            print_load(&mut report, admin, &active).await;
        }

        if !admin.is_for_controllers() {
            // Conditions are the problems that nodes and services raise. This report has those that a node has raised,
            // unless they are about a topic or a group.
            let mut conditions = ::health::conditions::read(admin, &Default::default()).await;
            conditions.retain(|active| {
                active.reporting_node.is_some() && active.subject.topic.is_none() && active.subject.group.is_none()
            });
            // `lost_quorum` returns a finding if DescribeQuorum gets no response. It is called only if a voter may be
            // down. Such a voter is either an unreachable broker, or a separate controller whose absence makes the
            // brokers raise conditions.
            let is_in_doubt = !unreachable.is_empty()
                || conditions.iter().any(|active| active.severity == ::conditions::Severity::Error);
            if let Some(probed) = probed.filter(|_| is_in_doubt)
                && let Some(no_quorum) = probed.lost_quorum(&unrecorded, STYLE).await
            {
                let problem = &no_quorum.problem;
                let cause = &no_quorum.cause;
                let remedy = &no_quorum.remedy;
                admin
                    .unknowns()
                    .note(format!("{problem} ({cause}), so the brokers' metadata may be outdated; {remedy}"));
                // The conditions that follow from the lost quorum get new remedies, because their own could contradict
                // this one.
                nodes::defer_to_quorum(&no_quorum, &mut conditions);
            }
            crate::conditions::add(&mut report, &conditions);
        }
        Ok(report)
    }
}

/// `responds` is `None` if the nodes could not be probed.
fn state_of(is_fenced: bool, responds: Option<bool>, is_controller: bool) -> &'static str {
    match responds {
        _ if is_fenced => "fenced",
        None => "unknown",
        Some(false) => "unreachable",
        Some(true) if is_controller => "controller",
        Some(true) => "alive",
    }
}

/// Adds a table of the brokers' load. Apache Kafka reports no load. For any other broker without a row, the client
/// records the reason.
async fn print_load(report: &mut Report, admin: &Admin, brokers: &[i32]) {
    // The table has only brokers, so none of the busiest partitions is requested.
    let busiest_partitions = 0;
    let loads = Vec::from_iter(activity::load::read(admin, brokers, busiest_partitions).await.brokers);
    if !loads.is_empty() {
        report.line("");
        report.table(&crate::load::broker_table(&loads), "");
        report.set("load", loads.iter().map(crate::load::broker_document).collect::<Vec<_>>());
    }
}

impl Unregister {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        let outcome: Result<(), AdminError> = admin.unregister_broker(self.id).await;
        match outcome {
            Ok(()) => {
                report.line(format!("broker {}: unregistered", self.id));
                self.warn_if_in_use(admin).await;
            }
            Err(error) => report.fail("broker", self.id, &error),
        }
        report.set("broker", self.id);
        Ok(report)
    }

    /// The broker is unregistered already, so a request that fails only leaves a note instead of its warning.
    async fn warn_if_in_use(&self, admin: &Admin) {
        let id = self.id;
        // Controllers do not describe topics, so the replicas cannot be counted through them.
        let topics =
            if admin.is_for_controllers() { Vec::new() } else { admin.list_topics().await.unwrap_or_default() };
        let described = admin.describe_topics(topics.into_iter().map(|topic| topic.name)).await;
        let partitions = described.values().flatten().flat_map(|topic| &topic.partitions);
        let count = partitions.filter(|partition| partition.replicas.contains(&id)).count();
        if count > 0 {
            let replicas = counted(count, "replica");
            terminal::warn(&format!("broker {id} still has {replicas}: run `vltava cluster drain {id}`"));
        }
        if admin.describe_quorum().await.is_ok_and(|quorum| quorum.voters.iter().any(|voter| voter.id == id)) {
            terminal::warn(&format!("node {id} is still a voter: if it is gone, run `vltava quorum remove {id}`"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_is_alive_only_if_it_has_responded() {
        let states = [Some(true), Some(false), None].map(|responds| state_of(false, responds, false));
        assert_eq!(states, ["alive", "unreachable", "unknown"]);
    }
}
