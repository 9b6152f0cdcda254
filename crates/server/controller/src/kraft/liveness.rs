//! Fences a broker whose process has ended, without waiting for its session to expire.
//!
//! A broker keeps connections to the active controller for its metadata fetch, heartbeats and probes. If it closes all
//! of them and opens none within a grace period, the controller gets a hint to fence it. A wrong hint costs elections
//! but no records, because a hint never causes an unclean election.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use metadata::Command;
use metadata::controller::FenceBroker;
use parking_lot::Mutex;
use quorum::Input;
use replica_manager::cluster::MetadataCache;
use replica_manager::peers::LostBrokers;
use types::{LeaderEpoch, NodeId};

use super::{ActiveController, Kraft, QuorumMessage};

/// A new active controller fences the brokers that refused a connection from this node within this time.
const RECENTLY: Duration = Duration::from_secs(5);

/// The connections that brokers hold to this controller.
#[derive(Debug)]
pub struct Liveness {
    node: NodeId,
    kraft: Kraft,
    cluster: MetadataCache,
    /// The number of open connections of each broker that has any.
    open: Mutex<BTreeMap<NodeId, usize>>,
}

/// One open connection of a broker. Dropping it is a close by this node, which says nothing about the broker.
#[derive(Debug)]
pub struct Presence {
    liveness: Arc<Liveness>,
    broker: NodeId,
}

impl Liveness {
    pub fn new(node: NodeId, kraft: Kraft, cluster: MetadataCache) -> Liveness {
        Liveness { node, kraft, cluster, open: Mutex::default() }
    }

    /// Counts a connection with ClusterAction that carries this broker's heartbeats or metadata fetches.
    pub fn attach(self: &Arc<Liveness>, broker: NodeId) -> Presence {
        *self.open.lock().entry(broker).or_default() += 1;
        Presence { liveness: self.clone(), broker }
    }

    /// The previous active controller may have been a broker too. Its successor never saw that broker's connections
    /// close, so it fences the brokers that this node has found dead itself.
    pub async fn fence_lost_brokers_on_activation(self: Arc<Liveness>, lost: LostBrokers) {
        let mut handled = ActiveController::Unknown;
        loop {
            let is_new = |active: &ActiveController| matches!(active, ActiveController::Here(_)) && *active != handled;
            handled = self.kraft.active().wait_for(is_new).await;
            for (broker, broker_epoch) in lost.refused_within(RECENTLY) {
                self.fence_if_absent(broker, broker_epoch).await;
            }
        }
    }

    /// Asks the controller to fence this registration of a broker, unless the broker is this node or has a connection.
    async fn fence_if_absent(&self, broker_id: NodeId, broker_epoch: i64) {
        if broker_id != self.node && !self.open.lock().contains_key(&broker_id) {
            // If this fails, the broker's session timeout applies. `None` means that the command holds no part of the
            // memory budget for requests.
            let _ =
                self.kraft.ask_controller(Command::FenceBroker(FenceBroker { broker_id, broker_epoch }), None).await;
        }
    }
}

impl Kraft {
    /// A hint that the leader of this epoch is down. A voter starts the pre-vote, and an observer looks for a
    /// successor.
    pub(crate) fn leader_lost(&self, leader_id: NodeId, epoch: LeaderEpoch) {
        self.post(QuorumMessage::Input(Input::LeaderLost { epoch, leader_id }));
    }

    /// Gives up the leadership of the quorum, if this node has it in this epoch.
    pub fn resign(&self, epoch: LeaderEpoch) {
        self.post(QuorumMessage::Input(Input::Resign { epoch }));
    }
}

impl Presence {
    /// The broker closed the connection.
    /// If it has no connection after `grace`, the active controller fences it.
    pub fn closed(self, grace: Duration) {
        let liveness = self.liveness.clone();
        let broker = self.broker;
        // Dropping the presence removes this connection from the count.
        drop(self);
        // The broker epoch is read now, so that the hint cannot fence a process that registers during the grace period.
        let epoch = liveness
            .cluster
            .image()
            .broker(broker)
            .filter(|registration| !registration.fenced)
            .map(|registration| registration.epoch);
        // A broker that is unknown or already fenced has no epoch here, and only the active controller can fence one.
        if let Some(epoch) = epoch.filter(|_| liveness.kraft.is_active_here()) {
            tasks::spawn(async move {
                tasks::sleep(grace).await;
                liveness.fence_if_absent(broker, epoch).await;
            });
        }
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        let mut open = self.liveness.open.lock();
        if let Some(count) = open.remove(&self.broker).filter(|&count| count > 1) {
            open.insert(self.broker, count - 1);
        }
    }
}
