//! The cluster and the fault mix of a run, and the configuration of its nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use quorum::{Endpoints, QuorumOptions, ReplicaKey, VersionRange, Voter, VoterSet};
use state_machine::Now;
use types::NodeId;

use crate::script::{CLUSTER, LISTENER, endpoints, key};
use crate::simulation::disk::Disk;

/// The cluster size and fault mix of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub voters: NodeId,
    /// The number of additional nodes: observers, which may become voters if `dynamic` is set.
    pub others: NodeId,
    /// The number of further nodes that are never controllers.
    pub brokers: NodeId,
    /// The nodes are formatted and configured for kraft.version 1.
    pub dynamic: bool,
    /// An administrator adds and removes voters.
    pub changes_voters: bool,
    pub unanimous_bootstrap: bool,
    pub retry_backoff_ms: i64,
    pub max_fetched_batches: u64,
    pub loss_percent: u64,
    pub repeat_percent: u64,
    pub delay_ms: u64,
    pub crashes: bool,
    pub partitions: bool,
    /// Drivers report refused connections as `LeaderLost`.
    pub true_hints: bool,
    /// The nemesis sends `LeaderLost` for healthy leaders and for earlier epochs.
    pub false_hints: bool,
}

/// A node's machine, and what its own file says about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    pub port: u16,
    pub advertised_port: u16,
    pub is_controller: bool,
    /// The milliseconds that its clock advances in a second.
    pub clock_rate: u64,
}

impl Host {
    pub fn clock(&self, time_ms: u64) -> Now {
        Now::at_ms(time_ms * self.clock_rate / 1_000)
    }

    /// The time at which its clock reaches `deadline`.
    pub fn time_of(&self, deadline: Duration) -> u64 {
        (deadline.as_millis() as u64 * 1_000).div_ceil(self.clock_rate)
    }
}

impl Plan {
    pub fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        1..=self.voters + self.others + self.brokers
    }

    /// The nodes that are meant to be controllers.
    pub fn controllers(&self) -> Vec<NodeId> {
        (1..=self.voters + if self.dynamic { self.others } else { 0 }).collect()
    }

    pub fn hosts(&self) -> BTreeMap<NodeId, Host> {
        let host = |id: NodeId| {
            let port = endpoints(id).of(LISTENER).expect("a listener").port;
            Host { port, advertised_port: port, is_controller: self.controllers().contains(&id), clock_rate: 1_000 }
        };
        self.ids().map(|id| (id, host(id))).collect()
    }

    /// A node's disk before its first start.
    pub fn formatted_disk(&self, id: NodeId) -> Disk {
        let voter = |id| Voter { key: key(id), endpoints: endpoints(id), kraft_version: VersionRange::SUPPORTED };
        let voters = VoterSet::new((1..=self.voters).map(voter)).expect("valid");
        Disk::formatted((self.dynamic && id <= self.voters).then_some(voters))
    }

    /// The options with which a node starts. Its file lists the other controllers where they listen now.
    pub fn options(&self, id: NodeId, hosts: &BTreeMap<NodeId, Host>, disk: &Disk) -> QuorumOptions {
        let local = disk.directory.map_or(key(id), |directory| ReplicaKey::new(id, directory));
        let own = Endpoints::single(LISTENER, "host", hosts[&id].advertised_port);
        let mut options = QuorumOptions::new(CLUSTER, local, LISTENER, own);
        options.can_become_voter = hosts[&id].is_controller;
        options.unanimous_bootstrap = self.unanimous_bootstrap;
        options.retry_backoff_ms = self.retry_backoff_ms;
        let list =
            |entry: &dyn Fn(NodeId) -> String| Vec::from_iter(self.controllers().into_iter().map(entry)).join(",");
        if self.dynamic {
            let servers = list(&|id| format!("host:{}", hosts[&id].port));
            options.bootstrap_servers = quorum::parse_bootstrap_servers(&servers).expect("valid");
        } else {
            let voters = list(&|id| format!("{id}@host:{}", hosts[&id].port));
            options.static_voters = VoterSet::parse(&voters, LISTENER).expect("valid");
        }
        options
    }
}
