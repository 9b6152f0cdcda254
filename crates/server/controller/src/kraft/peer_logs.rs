//! What this node has recently learned about the metadata logs of other nodes.
//!
//! A broker that starts without a quorum opens no listener, so `vltava quorum repair` learns the end of its log only
//! from the controllers, from which it tries to fetch.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use quorum::message::{LogSummary, Request};
use quorum::{LogOutline, MAX_OBSERVERS};
use tokio::sync::oneshot;
use types::{ErrorCode, NodeId, Str};
use wire::QuorumReplicaReport;

use super::{Kraft, QuorumMessage};

/// A node without a leader fetches from one controller after the other, and waits 2 s for one that is silent.
const FETCH_TTL: Duration = Duration::from_secs(5);
/// A node with an unrelated log that has not been heard for this long has stopped, or has got the right log.
const MISMATCH_TTL: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct PeerLogs {
    /// The cluster id and the log of each node's last fetch.
    fetches: Recent<(Option<Str>, LogOutline)>,
    /// How the log of a node was found to be unrelated.
    mismatches: Recent<String>,
}

/// A value for each node, with the time at which it expires.
#[derive(Debug, Default)]
struct Recent<T>(Mutex<BTreeMap<NodeId, (T, Duration)>>);

impl<T: Clone> Recent<T> {
    /// Returns true if the node had no current value.
    fn insert(&self, node: NodeId, value: T, now: Duration, ttl: Duration) -> bool {
        let mut values = self.0.lock();
        if values.len() >= MAX_OBSERVERS && !values.contains_key(&node) {
            values.retain(|_, (_, expiry)| *expiry > now);
            if values.len() >= MAX_OBSERVERS {
                return false;
            }
        }
        values.insert(node, (value, now + ttl)).is_none_or(|(_, expiry)| expiry <= now)
    }

    fn current(&self, now: Duration) -> Vec<(NodeId, T)> {
        let values = self.0.lock();
        let current = values.iter().filter(|(_, (_, expiry))| *expiry > now);
        current.map(|(node, (value, _))| (*node, value.clone())).collect()
    }
}

impl Kraft {
    /// This node's report about its replica. BROKER_NOT_AVAILABLE means that the driver has ended, or is blocked by a
    /// full disk.
    pub async fn describe_replica(&self, cluster_id: &str) -> Result<QuorumReplicaReport, ErrorCode> {
        let fetches = self.0.peer_logs.fetches.current(self.0.clock.monotonic()).into_iter().map(|(_, fetch)| fetch);
        let peers = fetches.filter(|(id, _)| id.as_deref() == Some(cluster_id)).map(|(_, log)| log).collect();
        let (reply, report) = oneshot::channel();
        self.post(QuorumMessage::Report(peers, reply));
        report.await.map_err(|_| ErrorCode::BrokerNotAvailable)
    }

    /// The nodes whose metadata log is unrelated to this node's, each with the evidence.
    pub fn unrelated_logs(&self) -> Vec<(NodeId, String)> {
        self.0.peer_logs.mismatches.current(self.0.clock.monotonic())
    }

    pub(super) fn note_request(&self, request: &Request, sender: Option<&LogSummary>) {
        if let (Request::Fetch(fetch), Some(sender)) = (request, sender) {
            let value = (fetch.cluster_id.clone(), LogOutline::from(sender));
            self.0.peer_logs.fetches.insert(sender.node_id(), value, self.0.clock.monotonic(), FETCH_TTL);
        }
    }

    /// Returns true if the mismatch is new.
    pub(super) fn note_mismatch(&self, node: NodeId, evidence: String) -> bool {
        self.0.peer_logs.mismatches.insert(node, evidence, self.0.clock.monotonic(), MISMATCH_TTL)
    }
}
