//! `vltava quorum describe` without a leader: what each node that responds says about itself.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use terminal::output::{Report, Table, explain};
use types::NodeId;
use vltava_client::{Admin, NoReplicaReport, ReplicaAddress};
use wire::QuorumReplicaReport;
use wire::quorum_replica_report::Voter;

/// The responses of the nodes that the client knows, and of the voters that those name.
#[derive(Default)]
pub(super) struct Replicas {
    reports: BTreeMap<NodeId, QuorumReplicaReport>,
    /// What happened at each address where no node has described itself.
    failures: BTreeMap<String, String>,
}

impl Replicas {
    pub(super) async fn read(admin: &Admin) -> Replicas {
        let mut replicas = Replicas::default();
        let known: BTreeSet<_> = admin.replica_addresses().into_iter().collect();
        replicas.ask(admin, known.iter().cloned().collect()).await;

        let voters = replicas.silent_voters().into_iter().map(|(_, address)| ReplicaAddress::Controller(address));
        let further: BTreeSet<_> = voters.filter(|address| !known.contains(address)).collect();
        replicas.ask(admin, further.into_iter().collect()).await;
        replicas
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reports.is_empty()
    }

    async fn ask(&mut self, admin: &Admin, addresses: Vec<ReplicaAddress>) {
        for (address, response) in addresses.iter().zip(admin.describe_replicas(&addresses).await) {
            let reason = match response {
                Ok(report) => {
                    self.reports.insert(report.node_id, report);
                    continue;
                }
                Err(NoReplicaReport::Failed(error)) => explain(&error),
                Err(error) => error.to_string(),
            };
            self.failures.insert(address.as_str().to_owned(), reason);
        }
    }

    /// The voters that any node names and that have not responded, each with its address in that node's log.
    fn silent_voters(&self) -> BTreeSet<(NodeId, String)> {
        let voters = self.reports.values().flat_map(|report| &report.voters);
        let silent = voters.filter(|voter| !self.reports.contains_key(&voter.node_id));
        silent.map(|voter| (voter.node_id, voter.address.to_string())).collect()
    }

    /// A row for each node, followed by each node's voters and its reason for having no leader.
    pub(super) fn add_to(mut self, report: &mut Report) {
        let mut table = Table::new(&["NODE", "ROLE", "EPOCH", "LAST EPOCH", "LOG END", "COMMITTED", "DIRECTORY"]);
        for node in self.reports.values() {
            let Some(log) = node.logs.first() else { continue };
            table.row([
                node.node_id.to_string(),
                node.role.to_string(),
                node.epoch.to_string(),
                log.end_epoch.to_string(),
                log.end_offset.to_string(),
                log.committed_offset.to_string(),
                node.directory_id.to_string(),
            ]);
        }
        report.table(&table, "nobody");

        for node in self.reports.values().filter(|node| node.is_controller) {
            let voters: Vec<String> = node.voters.iter().map(voter_text).collect();
            let voters = if voters.is_empty() { "none".to_owned() } else { voters.join(", ") };
            report.line(format!("voters of node {}: {voters}", node.node_id));
            if !node.stall.is_empty() {
                report.line(format!("  {}", node.stall));
            }
        }
        report.set("replicas", self.reports.values().map(document).collect::<Vec<_>>());

        let mut unasked = Vec::new();
        for (id, address) in self.silent_voters() {
            let reason = self.failures.remove(&address).unwrap_or_else(|| "another node responds there".to_owned());
            report.line(format!("could not ask voter {id} at {address}: {reason}"));
            unasked.push(json!({ "id": id, "address": address, "reason": reason }));
        }
        for (address, reason) in self.failures {
            report.line(format!("could not ask {address}: {reason}"));
            unasked.push(json!({ "id": null, "address": address, "reason": reason }));
        }
        report.set("unasked", unasked);
    }
}

/// The form of `--initial-controllers`, or of `controller.quorum.voters` in a static quorum.
fn voter_text(voter: &Voter) -> String {
    let Voter { node_id, directory_id, address, .. } = voter;
    if directory_id.is_zero() { format!("{node_id}@{address}") } else { format!("{node_id}@{address}:{directory_id}") }
}

fn document(node: &QuorumReplicaReport) -> Value {
    let log = node.logs.first();
    let voter = |voter: &Voter| json!({ "id": voter.node_id, "directory_id": voter.directory_id.to_string(), "address": voter.address.as_str() });
    json!({
        "id": node.node_id, "directory_id": node.directory_id.to_string(), "is_controller": node.is_controller,
        "role": node.role.as_str(), "epoch": node.epoch, "last_epoch": log.map(|log| log.end_epoch),
        "log_end_offset": log.map(|log| log.end_offset), "committed_offset": log.map(|log| log.committed_offset),
        "voters": node.voters.iter().map(voter).collect::<Vec<_>>(), "stall": node.stall.as_str(),
    })
}
