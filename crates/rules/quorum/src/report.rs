//! Builds a replica's report about itself. Any node gives it, also without a leader, for `vltava quorum describe` and
//! `vltava quorum repair`.

use wire::{QuorumReplicaReport, quorum_replica_report as report};

use crate::endpoints::Endpoint;
use crate::outline::LogOutline;
use crate::quorum::Quorum;
use crate::voters::Voter;

/// The number of epochs in a report. Logs differ only in their latest ones.
const MAX_REPORTED_EPOCHS: usize = 1_000;

impl Quorum {
    /// Describes this replica. `peers` are the logs of the nodes that have just fetched from it.
    pub fn report(&self, peers: &[LogOutline]) -> QuorumReplicaReport {
        let epochs = self.log.epochs();
        let epochs = epochs[epochs.len().saturating_sub(MAX_REPORTED_EPOCHS)..].to_vec();
        let own = LogOutline { epochs, ..LogOutline::from(&self.log_summary()) };

        let endpoint = |endpoint: &Endpoint| report::Endpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            ..report::Endpoint::default()
        };
        let voter = |voter: &Voter| report::Voter {
            node_id: voter.key.id,
            directory_id: voter.key.directory_or_zero(),
            address: voter.endpoints.of(&self.options.listener).map(Endpoint::address).unwrap_or_default().into(),
            ..report::Voter::default()
        };
        let role = if self.starts_elections() { self.role().to_string().to_lowercase() } else { "observer".to_owned() };
        QuorumReplicaReport {
            cluster_id: self.options.cluster_id.clone(),
            node_id: self.options.local.id,
            directory_id: self.options.local.directory_or_zero(),
            is_controller: self.options.can_become_voter,
            role: role.into(),
            epoch: self.epoch(),
            leader_id: self.leader_id().filter(|_| self.has_working_leader()).unwrap_or(types::NO_NODE),
            stall: self.stall().map(|stall| stall.to_string()).unwrap_or_default().into(),
            endpoints: self.options.endpoints.iter().map(endpoint).collect(),
            voters: self.voters().iter().map(voter).collect(),
            logs: std::iter::once(&own).chain(peers).map(LogOutline::to_wire).collect(),
            ..QuorumReplicaReport::default()
        }
    }
}

impl Endpoint {
    /// `host:port`, with an IPv6 address in brackets.
    pub fn address(&self) -> String {
        let Endpoint { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }
}
