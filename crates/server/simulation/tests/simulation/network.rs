//! The network as the scripted clients see it: with the bootstrap servers, and with faults of their own connections.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(super) use simulation::{BROKER_PORT, CLIENT_HOST, CONTROLLER_PORT, End};
use types::NodeId;

use super::history::SharedHistory;

/// Clones are the same network.
#[derive(Clone)]
pub(super) struct Network {
    pub(super) links: simulation::Network,
    history: SharedHistory,
    brokers: Vec<NodeId>,
    breaks: Arc<AtomicU64>,
}

impl Deref for Network {
    type Target = simulation::Network;

    fn deref(&self) -> &simulation::Network {
        &self.links
    }
}

impl Network {
    pub(super) fn new(links: simulation::Network, history: SharedHistory, brokers: Vec<NodeId>) -> Network {
        Network { links, history, brokers, breaks: Arc::default() }
    }

    /// The bootstrap servers.
    pub(super) fn brokers(&self) -> Vec<NodeId> {
        self.brokers.clone()
    }

    pub(super) fn history(&self) -> &SharedHistory {
        &self.history
    }

    /// How many of a thousand frames of scripted clients lose their connection.
    pub(super) fn breaks(&self) -> u64 {
        self.breaks.load(Ordering::Relaxed)
    }

    pub(super) fn set_breaks(&self, breaks: u64) {
        self.breaks.store(breaks, Ordering::Relaxed);
    }

    /// Ends all faults.
    pub(super) fn heal(&self) {
        self.set_breaks(0);
        self.links.heal();
    }
}
