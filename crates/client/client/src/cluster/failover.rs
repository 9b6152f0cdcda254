//! Disconnects from an unresponsive node as soon as the cluster has replaced it, long before `request.timeout.ms`.
//!
//! While a response is late, the node gets an ApiVersions probe on another connection, and other brokers get Metadata
//! and FindCoordinator requests. The connection is closed in two cases:
//!
//! - The metadata no longer lists the node.
//! - The node does not respond to the probe, and it has lost a leadership or a coordinator role that this client uses.
//!
//! The connection's requests then fail as after any disconnect, so the usual rules for retries and sequence numbers
//! apply. A node that is only slow keeps its connections.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Weak;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use types::NodeId;

use super::{Broker, Cluster, Handle, Metadata, Purpose, hedge};
use crate::connection::{FailoverCheck, LATE_AFTER, ServerKind};
use crate::join_all::Boxed;

/// The probe timeout is twice the measured connection setup time, within these bounds.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks of an unresponsive node is 1/20 of the time that it has been unresponsive, within these
/// bounds.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// After a check, requests that any broker can serve avoid the node for this long.
const AVOID_FOR: Duration = Duration::from_secs(2);
/// Limit on the coordinators that one check looks up.
const MAX_LOOKUPS: usize = 4;

/// Recent signs of failure for each node in the metadata.
#[derive(Debug, Default)]
pub(super) struct NodeHealth {
    /// The last time that a response from each node was late.
    late: BTreeMap<NodeId, Instant>,
    /// The last time that each node was seen to lose a leadership or a coordinator role.
    lost_role: BTreeMap<NodeId, Instant>,
}

impl NodeHealth {
    /// Whether requests that any broker can serve should go elsewhere, because a response of this one was late
    /// recently.
    pub(super) fn avoids(&self, broker: &Broker) -> bool {
        broker.node().and_then(|node| self.late.get(&node)).is_some_and(|at| at.elapsed() < AVOID_FOR)
    }

    /// Records the leaderships that have moved, and removes the nodes that are no longer in the metadata.
    pub(super) fn observe(&mut self, old: &Metadata, new: &Metadata, kind: ServerKind) {
        // Pair the old and the new state of each partition that both snapshots have.
        let topics = old.topics.iter().filter_map(|(name, topic)| Some((topic, new.topic(name)?)));
        let partitions = topics.flat_map(|(old, new)| old.partitions.iter().zip(&new.partitions));
        // A broker reports an arbitrary broker as the controller.
        // A change of that id therefore counts only if the client is connected to the controllers.
        let controllers = (kind == ServerKind::Controller).then_some((old.controller, new.controller));
        let leaders = partitions.map(|(old, new)| (old.leader, new.leader)).chain(controllers);

        let lost_role: BTreeSet<NodeId> = leaders.filter(|(old, new)| old != new).map(|(old, _)| old).collect();
        self.lost_role.extend(lost_role.into_iter().map(|node| (node, Instant::now())));
        for events in [&mut self.late, &mut self.lost_role] {
            events.retain(|node, _| new.nodes.contains_key(node));
        }
    }
}

/// The failover check of one node's connections for one purpose. It does not keep the client alive.
#[derive(Clone, Debug)]
pub(super) struct NodeCheck {
    /// The client's cluster state. The upgrade fails once the client has been dropped.
    pub(super) cluster: Weak<Handle>,
    pub(super) node: NodeId,
    /// Which of the node's connections is checked, such as the one for fetches.
    pub(super) purpose: Purpose,
}

impl FailoverCheck for NodeCheck {
    /// Completes when the node has been replaced. `since` is when it stopped responding, and `is_connected` is false if
    /// a connection attempt is late, not a response.
    fn replaced(&self, since: Instant, is_connected: bool) -> Boxed<'static, ()> {
        let check = self.clone();
        Box::pin(async move {
            while let Some(cluster) = check.cluster.upgrade().map(Cluster) {
                if check.run_once(&cluster, since, is_connected).await {
                    tracing::info!(node = check.node, "closing the connection to a silent node that was replaced");
                    return;
                }
            }
            // The client is gone. Completing would report a replacement, so the future stays pending.
            pending().await
        })
    }
}

impl NodeCheck {
    /// Returns true as soon as the node is known to be replaced, or false when the next check is due.
    async fn run_once(&self, cluster: &Cluster, since: Instant, is_connected: bool) -> bool {
        let mut metadata = cluster.metadata_changes();
        // The node list is empty while the client rebootstraps.
        let is_unlisted = |metadata: &std::sync::Arc<Metadata>| {
            !metadata.nodes.is_empty() && !metadata.nodes.contains_key(&self.node)
        };
        tokio::select! {
            biased;
            // `wait_for` fails only if the channel is closed. The pattern then disables this branch.
            true = async { metadata.wait_for(is_unlisted).await.is_ok() } => true,
            is_replaced = self.is_silent_and_replaced(cluster, since, is_connected) => is_replaced,
        }
    }

    /// Returns true if the node fails the probe and has lost a role since `since`. Every path waits before it returns,
    /// which limits the rate of the caller's loop. `LATE_AFTER` is the time after which a response counts as late.
    async fn is_silent_and_replaced(&self, cluster: &Cluster, since: Instant, is_connected: bool) -> bool {
        // No other node could take over.
        if cluster.metadata().nodes.len() < 2 {
            sleep(LATE_AFTER).await;
            return false;
        }

        let node_health = &cluster.shared().node_health;
        // A node that does not even complete a connection setup needs no probe.
        let is_silent = !is_connected || !self.responds(cluster).await;
        // Brokers delay fetches and group requests on purpose, and those have their own connections. The `Data`
        // connection carries all other requests. If its response is late although the node responds to the probe, the
        // node may be a leader that is cut off from the other brokers.
        if is_silent || self.purpose == Purpose::Data {
            // The entry steers requests that any broker can serve, such as this metadata refresh, to other nodes. The
            // new metadata shows whether leaderships have moved, and `NodeHealth::observe` records that.
            node_health.lock().late.insert(self.node, Instant::now());
            cluster.refresh();
        }

        if !is_silent {
            sleep(LATE_AFTER).await;
            return false;
        }

        // The checks become rarer the longer the node is silent. Metadata does not show coordinator changes, so they
        // are looked up during the wait.
        let interval = (since.elapsed() / 20).clamp(MIN_INTERVAL, MAX_INTERVAL);
        tokio::join!(self.look_up_coordinators(cluster), sleep(interval));
        node_health.lock().lost_role.get(&self.node).is_some_and(|&at| at >= since)
    }

    /// Probes the node, on its data connection if that is open and idle.
    /// Returns true if it responds within the probe timeout.
    async fn responds(&self, cluster: &Cluster) -> bool {
        // On a busy connection, the probe would wait behind the earlier requests. It then uses the dedicated one.
        let is_idle = |broker: &Broker| broker.ready().is_some_and(|connection| connection.in_flight() == 0);
        let idle = cluster.broker(self.node, Purpose::Data).ok().filter(is_idle);
        let Some(broker) = idle.or_else(|| cluster.broker(self.node, Purpose::Probe).ok()) else { return false };
        let setup_time = cluster.broker(self.node, self.purpose).map_or(Duration::ZERO, |broker| broker.setup_time());
        let limit = (setup_time * 2).clamp(MIN_PROBE_TIMEOUT, MAX_PROBE_TIMEOUT);
        // The probe is an ApiVersions request, or a connection setup, which includes one.
        matches!(timeout(limit, hedge::probe(broker)).await, Ok(Ok(_)))
    }

    /// Looks up some of the groups and transactional ids that this node coordinates. If one has moved, removes it from
    /// the cache and records that the node has lost a role.
    async fn look_up_coordinators(&self, cluster: &Cluster) {
        let keys: Vec<_> = {
            let known = cluster.shared().coordinators.lock();
            known.iter().filter(|(_, node)| **node == self.node).take(MAX_LOOKUPS).map(|(key, _)| key.clone()).collect()
        };
        // The lookups must not delay the next check beyond the longest interval.
        let deadline = Instant::now() + MAX_INTERVAL;
        for (kind, key) in keys {
            let found = timeout_at(deadline, cluster.find_coordinator(kind, &key, deadline)).await;
            if matches!(found, Ok(Ok(node)) if node != self.node) {
                cluster.invalidate_coordinator(kind, &key);
                cluster.shared().node_health.lock().lost_role.insert(self.node, Instant::now());
            }
        }
    }
}
