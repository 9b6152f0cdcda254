//! The checks of `vltava cluster health` and `vltava cluster safe-to-stop`. They read every topic, so their pages do not
//! refresh themselves.

use std::collections::BTreeSet;

use askama::Template;
use health::finding::Severity;
use health::snapshot::{Parts, Snapshot};
use health::voters;
use serde::Serialize;

use crate::findings::{Findings, STYLE};
use crate::frame::{Context, Outcome, fmt};

#[derive(Serialize, Template)]
#[template(path = "operations/health.html")]
struct Health {
    checked_at_ms: i64,
    is_healthy: bool,
    brokers: usize,
    partitions: usize,
    findings: Findings,
}

#[derive(Serialize, Template)]
#[template(path = "operations/safe_to_stop.html")]
struct SafeToStop {
    checked_at_ms: i64,
    /// What prevents the check.
    findings: Findings,
    nodes: Vec<Node>,
}

#[derive(Serialize)]
struct Node {
    id: i32,
    is_down: bool,
    is_safe: bool,
    findings: Findings,
}

/// Runs the full health check, and shows each problem with its effects.
pub(super) async fn health(context: Context) -> Outcome {
    // `STYLE` formats the errors and sizes in the findings.
    let (mut findings, snapshot) = health::checks::examine(&context.admin(), STYLE).await?;
    // These two extend the findings: by a command that drains a broker that is down, and by what the balancer does
    // about a problem.
    reassignment::placement::offer_drains(&mut findings, &snapshot);
    reassignment::balancer::explain_findings(&context.admin(), &mut findings).await;
    let findings = Findings::by_cause(&context, findings).await;
    let brokers = snapshot.brokers.len();
    let partitions = snapshot.partitions.len();
    let is_healthy = !findings.has_error();
    context.page("Health check", &Health { checked_at_ms: context.now_ms(), is_healthy, brokers, partitions, findings })
}

/// Checks for each broker and controller what its stop would break.
pub(super) async fn safe_to_stop(context: Context) -> Outcome {
    let admin = context.admin();
    let mut page = SafeToStop { checked_at_ms: context.now_ms(), findings: Findings::default(), nodes: Vec::new() };
    // This reads the voters of the controller quorum. The outer error means that the cluster cannot be read at all.
    match voters::read_or_finding(&admin, STYLE).await? {
        // The brokers respond, but the controller quorum does not, so no node can be judged.
        Err(finding) => page.findings = Findings::new(&context, vec![finding]),
        Ok(voters) => {
            // The default leaves out the log directories, the broker configs and the reassignments.
            let snapshot = Snapshot::read(&admin, Parts::default(), STYLE).await?;
            let ids: BTreeSet<i32> =
                snapshot.brokers.keys().copied().chain(voters.members.iter().map(|member| member.id)).collect();
            let nodes = ids.into_iter().map(|id| {
                // The severity is that of outages which waiting cannot avoid, as for a partition with no more replicas
                // than `min.insync.replicas`. As errors, they make the node unsafe to stop.
                let mut findings = health::safe_to_stop::findings(&snapshot, &voters, id, Severity::Error);
                // A node is not safe either if the check could not read the whole cluster. `admin` records its failed
                // reads, and `unchecked::finding` turns those of the other nodes into an error.
                if findings.iter().all(|finding| finding.severity != Severity::Error) {
                    findings.extend(health::unchecked::finding(&admin, id, STYLE));
                }
                let findings = Findings::new(&context, findings);
                // Only a broker is shown as down, and never a node that is only a controller.
                let is_down = snapshot.brokers.contains_key(&id) && !snapshot.is_alive(id);
                Node { id, is_down, is_safe: !findings.has_error(), findings }
            });
            page.nodes = nodes.collect();
        }
    }
    context.page("Safe to stop", &page)
}
