//! `vltava cluster health`: what is wrong, why, and what to do.

use clap::Args;
use health::snapshot::Snapshot;
use reassignment::placement::{Placement, offer_drains, planner_input};
use reassignment::plan::{Goal, plan};
use terminal::exit::Failure;
use vltava_client::Admin;

use super::findings::{CheckFlags, Finding, Outcome, Verdict};
use super::snapshot::{STYLE, failure, require_brokers};

/// The cluster is uneven if a rebalance would copy more than this percentage of its replicas.
const UNEVEN_PERCENT: usize = 10;

/// Report what is wrong with the cluster, why, and what to do.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 healthy, 3 not healthy, 1 the check could not run, 2 usage error.

Examples:
  vltava cluster health
  vltava cluster health --wait 300 --ignore-services
                                         after a restart: waits until all replicas are in sync
  vltava cluster health --wait 300 --expect-brokers 3
                                         for a new cluster: also waits until three brokers run
  vltava cluster health --strict --json")]
pub(super) struct Health {
    #[command(flatten)]
    flags: CheckFlags,
    /// Report the findings of these checks, but do not fail on them. For example: disk-low,uneven.
    #[arg(long, value_name = "CHECK", value_delimiter = ',')]
    ignore: Vec<String>,
    /// Report the findings about connectors, tables and other services, but do not fail on them. Use it in a rolling
    /// restart.
    #[arg(long)]
    ignore_services: bool,
    /// Fail unless at least this many brokers run. The cluster knows no broker that has never registered.
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    expect_brokers: usize,
}

impl Health {
    pub(super) async fn run(mut self, admin: &Admin) -> Result<Outcome, Failure> {
        // This rejects `--bootstrap-controller`, because controllers do not describe topics or log directories.
        require_brokers(admin)?;
        let mut passed = "the cluster is healthy".to_owned();
        let failed = "the cluster is not healthy".to_owned();
        if !self.ignore.is_empty() {
            passed += &format!(" (ignored: {})", self.ignore.join(", "));
        }
        self.flags.ignore = self.ignore;
        // Services are what runs beside the brokers, such as connectors and tables.
        if self.ignore_services {
            passed += ", apart from its services";
            self.flags.ignore.extend(service_checks().map(str::to_owned));
        }
        // The report lists a finding that is the effect of another under that cause.
        self.flags.groups_by_cause = true;
        let check = async || examine(admin, self.expect_brokers).await;
        // `run` repeats the check with `--wait`, and reports its last findings. The output ends with `passed` or
        // `failed`, and `field` names the boolean that says the same in JSON.
        self.flags.run(admin, Verdict { field: "healthy", passed, failed }, check).await
    }
}

/// The conditions that services raise, and those with which a node reports a service that does not run.
fn service_checks() -> impl Iterator<Item = &'static str> {
    let raised = conditions::table::all().filter(|kind| kind.source == conditions::Source::Service);
    let of_nodes = [
        &conditions::table::services::SERVICE_STOPPED,
        &conditions::table::services::SERVICE_DENIED,
        &conditions::table::services::CONNECTOR_UNSERVED,
        &conditions::table::tables::TABLE_UNSERVED,
    ];
    raised.chain(of_nodes).map(|kind| kind.name)
}

/// Runs the checks of the crate `health`, and adds what the replica planner and the balancer know.
async fn examine(admin: &Admin, expected_brokers: usize) -> Result<Vec<Finding>, Failure> {
    let (mut findings, mut snapshot) = health::checks::examine(admin, STYLE).await.map_err(failure)?;
    findings.extend(health::checks::too_few_brokers(&snapshot, expected_brokers));
    if uneven(&snapshot).is_some() {
        // A drained broker is meant to be empty. Only an uneven cluster needs this further request.
        snapshot.draining = reassignment::balancer::drained_brokers(admin).await;
        findings.extend(uneven(&snapshot));
    }
    // For a broker that is down, the remedy also offers a drain if that would be accepted.
    offer_drains(&mut findings, &snapshot);
    // A finding that the balancer would end also says what the balancer does about it, or why it cannot act.
    reassignment::balancer::explain_findings(admin, &mut findings).await;
    Ok(findings)
}

/// A warning if a rebalance would copy more than `UNEVEN_PERCENT` of the replicas. `None` also if no rebalance is
/// possible.
fn uneven(snapshot: &Snapshot) -> Option<Finding> {
    // The default placement excludes no broker and respects racks.
    let (brokers, partitions) = planner_input(snapshot, &Placement::default());
    let moves = plan(&brokers, &partitions, Goal::Rebalance).ok()?;
    let copies: usize = moves.iter().map(|planned| planned.added().count()).sum();
    let replicas: usize = partitions.iter().map(|partition| partition.replicas.len()).sum();
    let finding = Finding::warning("uneven", "replicas are spread unevenly over the brokers")
        .cause(format!("an even cluster would have {copies} of the {replicas} replicas on other brokers"))
        .remedy("review `vltava cluster rebalance --dry-run`");
    (copies * 100 > replicas * UNEVEN_PERCENT).then_some(finding)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::findings::Severity;

    #[test]
    fn a_broker_without_replicas_in_its_own_rack_makes_the_cluster_uneven() {
        let mut snapshot = Snapshot::example(3, &[(&[1, 2], &[2, 1], 2)]);
        for (id, rack) in [(1, "a"), (2, "a"), (3, "b")] {
            snapshot.brokers.get_mut(&id).unwrap().rack = Some(rack.to_owned());
        }
        assert_eq!(uneven(&snapshot).map(|it| (it.check, it.severity)), Some(("uneven", Severity::Warning)));
    }
}
