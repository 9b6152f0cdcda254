//! The brokers and controllers in one table.

use std::collections::BTreeMap;

use health::voters::Voters;
use serde::Serialize;
use vltava_client::{DescribeActivityResponse, QuorumDescription};

use crate::survey::{Survey, is_rejection};

/// A disk that is fuller than this is highlighted. The health check warns at the same level.
const FULL_DISK: f64 = 0.9;

#[derive(Serialize)]
pub(crate) struct Quorum {
    pub(crate) leader: i32,
    pub(crate) epoch: i32,
    pub(crate) voters: usize,
    pub(crate) voters_caught_up: usize,
}

impl Quorum {
    pub(crate) fn of(quorum: &QuorumDescription) -> Quorum {
        let voters = quorum.voters.len();
        let voters_caught_up = voters - Voters::of(quorum).behind().len();
        Quorum { leader: quorum.leader, epoch: quorum.leader_epoch, voters, voters_caught_up }
    }
}

#[derive(Default, Serialize)]
pub(crate) struct Node {
    pub(crate) id: i32,
    pub(crate) is_broker: bool,
    pub(crate) is_voter: bool,
    pub(crate) is_active_controller: bool,
    /// `Running`, `Behind`, `Unreachable` or `Down`.
    pub(crate) state: &'static str,
    pub(crate) address: String,
    pub(crate) rack: Option<String>,
    /// Records of the metadata log that the node lacks.
    pub(crate) metadata_lag: Option<i64>,
    pub(crate) version: Option<String>,
    pub(crate) uptime_ms: Option<i64>,
    pub(crate) leaders: Option<i32>,
    pub(crate) replicas: Option<i32>,
    /// The used fraction of its fullest file system, and the free bytes there.
    pub(crate) disk_used: Option<f64>,
    pub(crate) disk_free_bytes: Option<i64>,
}

impl Node {
    pub(crate) fn is_running(&self) -> bool {
        matches!(self.state, "Running" | "Behind")
    }

    pub(crate) fn tone(&self) -> &'static str {
        match self.state {
            "Running" => "ok",
            "Behind" => "warn",
            _ => "bad",
        }
    }

    pub(crate) fn roles(&self) -> &'static str {
        match (self.is_broker, self.is_voter) {
            (true, true) => "Broker, controller",
            (true, false) => "Broker",
            (false, _) => "Controller",
        }
    }

    pub(crate) fn disk_tone(&self) -> &'static str {
        if self.disk_used.is_some_and(|used| used > FULL_DISK) { "warn" } else { "info" }
    }

    /// Fills in what a broker has reported about itself.
    fn add_status(&mut self, response: &DescribeActivityResponse) {
        let status = &response.status;
        let disks = status.log_dirs.iter().filter(|dir| dir.total_bytes > 0);
        let disks = disks.map(|disk| (1.0 - disk.usable_bytes as f64 / disk.total_bytes as f64, disk.usable_bytes));
        (self.disk_used, self.disk_free_bytes) = disks.max_by(|a, b| a.0.total_cmp(&b.0)).unzip();
        self.leaders = Some(status.leader_count);
        self.replicas = Some(status.replica_count);
        self.version = Some(status.version.to_string());
        self.uptime_ms = Some((response.now_at_ms - response.started_at_ms).max(0));
    }
}

/// The brokers and the voters of the KRaft quorum, by id. `survey` has all brokers, and each unfenced one's response to
/// DescribeActivity. `quorum` is `None` if the caller has not read it or has failed to, and only brokers are listed
/// then.
pub(crate) fn list(survey: &Survey, quorum: Option<&QuorumDescription>) -> Vec<Node> {
    let mut nodes: BTreeMap<i32, Node> = BTreeMap::new();
    for broker in survey.cluster.nodes.iter().map(|node| &node.node) {
        let id = broker.id;
        let address = broker.address();
        let rack = broker.rack.clone();
        let mut node = Node { id, is_broker: true, state: "Running", address, rack, ..Node::default() };
        match survey.results.get(&id) {
            Some(Ok(response)) => node.add_status(response),
            // A broker that rejects the request, or does not support it, is running.
            Some(Err(error)) if is_rejection(error) => {}
            Some(Err(_)) => node.state = "Unreachable",
            // A fenced broker got no request.
            None => node.state = "Down",
        }
        nodes.insert(id, node);
    }
    if let Some(quorum) = quorum {
        add_quorum(&mut nodes, quorum);
    }
    nodes.into_values().collect()
}

/// Adds the controllers that are not brokers, marks the voters, and sets each node's lag in the metadata log.
fn add_quorum(nodes: &mut BTreeMap<i32, Node>, quorum: &QuorumDescription) {
    for voter in Voters::of(quorum).members {
        let listener = quorum.nodes.iter().find(|node| node.id == voter.id).and_then(|node| node.listeners.first());
        let address = listener.map(|(_, host, port)| format!("{host}:{port}")).unwrap_or_default();
        let node = nodes.entry(voter.id).or_insert(Node { id: voter.id, state: "Running", address, ..Node::default() });
        node.is_voter = true;
        node.is_active_controller = voter.id == quorum.leader;
        if !voter.is_caught_up && node.is_running() {
            node.state = "Behind";
        }
    }
    for replica in quorum.voters.iter().chain(&quorum.observers) {
        if let Some(node) = nodes.get_mut(&replica.id) {
            node.metadata_lag = health::metadata_lag::of(quorum, replica);
        }
    }
}
