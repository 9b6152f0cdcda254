//! `LostBrokers`: brokers whose process seems to have ended, as far as this node's own connections show.
//!
//! A client that loses a leader requests metadata at once, and an unchanged response costs it a retry backoff. So a
//! broker that has lost the same peer delays that response until the controller has fenced the peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::ClusterImage;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use types::NodeId;

use crate::cluster::MetadataCache;

/// The longest delay of one response.
const MAX_DELAY: Duration = Duration::from_millis(200);
/// Responses are delayed for this long after a loss. A failover that takes longer is waiting for a timeout.
const DELAY_PERIOD: Duration = Duration::from_secs(1);

/// Brokers that this node has lost its connection to. Clones are the same set.
#[derive(Clone, Debug)]
pub struct LostBrokers {
    cluster: MetadataCache,
    losses: Arc<Mutex<BTreeMap<NodeId, Loss>>>,
    found: Arc<Notify>,
}

#[derive(Clone, Copy, Debug)]
struct Loss {
    broker_epoch: i64,
    since: Instant,
    /// When a new connection was last refused.
    refused: Option<Instant>,
}

impl LostBrokers {
    pub fn new(cluster: MetadataCache) -> LostBrokers {
        LostBrokers { cluster, losses: Arc::default(), found: Arc::default() }
    }

    /// A node closed a connection, or refused a new one.
    pub fn lost(&self, node: NodeId, was_refused: bool) {
        let image = self.cluster.image();
        let mut losses = self.losses.lock();
        // A loss ends when the controller fences the broker, or when the broker registers again.
        losses.retain(|&id, loss| is_unfenced(&image, id, loss));
        let Some(broker) = image.broker(node).filter(|broker| !broker.fenced) else { return };
        let now = tasks::now();
        // A repeated loss keeps its first time, so that it does not extend the delays.
        let loss = losses.entry(node).or_insert(Loss { broker_epoch: broker.epoch, since: now, refused: None });
        loss.refused = was_refused.then_some(now).or(loss.refused);
    }

    /// The node has accepted a connection.
    pub fn found(&self, node: NodeId) {
        if self.losses.lock().remove(&node).is_some() {
            self.found.notify_waiters();
        }
    }

    /// The brokers that refused a connection within the given time, each with its broker epoch.
    pub fn refused_within(&self, time: Duration) -> Vec<(NodeId, i64)> {
        let losses = self.losses.lock();
        let now = tasks::now();
        let refused = losses.iter().filter(|(_, loss)| loss.refused.is_some_and(|at| now - at <= time));
        refused.map(|(&id, loss)| (id, loss.broker_epoch)).collect()
    }

    /// Returns when no recently lost broker is still unfenced, or after `MAX_DELAY`. The result is the time waited,
    /// which the request metrics leave out.
    pub async fn await_failover(&self) -> Duration {
        let is_settled = |image: &ClusterImage| {
            let awaits_fencing = |(&id, loss): (&NodeId, &Loss)| {
                tasks::now() - loss.since < DELAY_PERIOD && is_unfenced(image, id, loss)
            };
            !self.losses.lock().iter().any(awaits_fencing)
        };
        if is_settled(&self.cluster.image()) {
            return Duration::ZERO;
        }
        let began = tasks::now();
        loop {
            let found = self.found.notified();
            tokio::select! {
                biased;
                () = self.cluster.wait_for(is_settled) => break,
                () = tasks::sleep_until(began + MAX_DELAY) => break,
                // A broker has accepted a connection again, which the metadata does not show. The loop repeats the
                // test.
                () = found => {}
            }
        }
        tasks::now() - began
    }
}

fn is_unfenced(image: &ClusterImage, node: NodeId, loss: &Loss) -> bool {
    image.broker(node).is_some_and(|broker| broker.epoch == loss.broker_epoch && !broker.fenced)
}
