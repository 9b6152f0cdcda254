//! The brokers and controllers in one table.

use std::collections::BTreeMap;

use health::voters::Voters;
use serde::Serialize;
use vltava_client::{DescribeActivityResponse, QuorumDescription};

use crate::survey::{Survey, is_rejection};

/// A disk that is fuller than this is highlighted. The health check warns at the same level.
const FULL_DISK: f64 = 0.9;

#[derive(Serialize)]
pub(super) struct Quorum {
    pub(super) leader: i32,
    pub(super) epoch: i32,
    pub(super) voters: usize,
    pub(super) voters_caught_up: usize,
}

impl Quorum {
    pub(super) fn of(quorum: &QuorumDescription) -> Quorum {
        let voters = quorum.voters.len();
        let voters_caught_up = voters - Voters::of(quorum).behind().len();
        Quorum { leader: quorum.leader, epoch: quorum.leader_epoch, voters, voters_caught_up }
    }
}

#[derive(Default, Serialize)]
pub(super) struct Node {
    pub(super) id: i32,
    pub(super) is_broker: bool,
    pub(super) is_voter: bool,
    pub(super) is_active_controller: bool,
    /// `Running`, `Behind`, `Unreachable` or `Down`.
    pub(super) state: &'static str,
    pub(super) address: String,
    pub(super) rack: Option<String>,
    /// Records of the metadata log that the node lacks.
    pub(super) metadata_lag: Option<i64>,
    pub(super) version: Option<String>,
    pub(super) uptime_ms: Option<i64>,
    pub(super) leaders: Option<i32>,
    pub(super) replicas: Option<i32>,
    /// The used fraction of its fullest file system, and the free bytes there.
    pub(super) disk_used: Option<f64>,
    pub(super) disk_free_bytes: Option<i64>,
}

impl Node {
    pub(super) fn is_running(&self) -> bool {
        matches!(self.state, "Running" | "Behind")
    }

    pub(super) fn tone(&self) -> &'static str {
        match self.state {
            "Running" => "ok",
            "Behind" => "warn",
            _ => "bad",
        }
    }

    pub(super) fn roles(&self) -> &'static str {
        match (self.is_broker, self.is_voter) {
            (true, true) => "Broker, controller",
            (true, false) => "Broker",
            (false, _) => "Controller",
        }
    }

    pub(super) fn disk_tone(&self) -> &'static str {
        if self.disk_used.is_some_and(|used| used > FULL_DISK) { "warn" } else { "info" }
    }

    fn add_status(&mut self, response: &DescribeActivityResponse) {
        let status = &response.status;
        let disks = status.log_dirs.iter().filter(|it| it.total_bytes > 0);
        let disks = disks.map(|it| (1.0 - it.usable_bytes as f64 / it.total_bytes as f64, it.usable_bytes));
        (self.disk_used, self.disk_free_bytes) = disks.max_by(|a, b| a.0.total_cmp(&b.0)).unzip();
        (self.leaders, self.replicas) = (Some(status.leader_count), Some(status.replica_count));
        self.version = Some(status.version.to_string());
        self.uptime_ms = Some((response.now_at_ms - response.started_at_ms).max(0));
    }
}

pub(super) fn list(survey: &Survey, quorum: Option<&QuorumDescription>) -> Vec<Node> {
    let mut nodes: BTreeMap<i32, Node> = BTreeMap::new();
    for broker in survey.cluster.nodes.iter().map(|it| &it.node) {
        let (id, address, rack) = (broker.id, broker.address(), broker.rack.clone());
        let mut node = Node { id, is_broker: true, state: "Running", address, rack, ..Node::default() };
        match survey.results.get(&id) {
            Some(Ok(response)) => node.add_status(response),
            Some(Err(error)) if is_rejection(error) => {}
            Some(Err(_)) => node.state = "Unreachable",
            None => node.state = "Down",
        }
        nodes.insert(id, node);
    }
    if let Some(quorum) = quorum {
        add_quorum(&mut nodes, quorum);
    }
    nodes.into_values().collect()
}

fn add_quorum(nodes: &mut BTreeMap<i32, Node>, quorum: &QuorumDescription) {
    for voter in Voters::of(quorum).members {
        let listener = quorum.nodes.iter().find(|it| it.id == voter.id).and_then(|it| it.listeners.first());
        let address = listener.map(|(_, host, port)| format!("{host}:{port}")).unwrap_or_default();
        let node = nodes.entry(voter.id).or_insert(Node { id: voter.id, state: "Running", address, ..Node::default() });
        (node.is_voter, node.is_active_controller) = (true, voter.id == quorum.leader);
        if !voter.is_caught_up && node.is_running() {
            node.state = "Behind";
        }
    }
    for replica in quorum.voters.iter().chain(&quorum.observers) {
        if let Some(node) = nodes.get_mut(&replica.id) {
            node.metadata_lag = replica.log_end_offset.map(|end| (quorum.high_watermark - end).max(0));
        }
    }
}
