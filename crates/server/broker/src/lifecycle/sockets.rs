//! `Sockets`: the TCP listeners of a node, which open and close by role.

use std::sync::Arc;
use std::time::Duration;

use broker_state::authentication::{Encryption, ListenerSecurity};
use broker_state::node::Node;
use net::{Listener, Stops};
use replica_manager::peers::Role;
use tasks::BoxFuture;
use tokio_util::task::TaskTracker;

use super::process::Listeners;
use crate::api;

/// How long requests in progress may take once their listener closes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The TCP listeners of a node.
pub(super) struct Sockets {
    /// Bound, and not served yet.
    unopened: Vec<(Listener, Arc<ListenerSecurity>)>,
    /// By role.
    serving: [(Stops, TaskTracker); 2],
}

impl Sockets {
    pub(super) fn new(listeners: Vec<Listener>, listener_security: &[Arc<ListenerSecurity>]) -> Sockets {
        Sockets {
            unopened: listeners.into_iter().zip(listener_security.iter().cloned()).collect(),
            serving: Default::default(),
        }
    }
}

impl std::fmt::Debug for Sockets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sockets").finish_non_exhaustive()
    }
}

impl Listeners for Sockets {
    fn open(&mut self, node: &Arc<Node>, role: Role) {
        let for_controllers = role == Role::Controller;
        let has_role = |(listener, _): &mut (Listener, Arc<ListenerSecurity>)| {
            node.settings.listeners().is_controller(listener.name()) == for_controllers
        };
        let (stops, connections) = &self.serving[role as usize];
        // A node that is only a controller closes its other listeners without serving them.
        for (listener, security) in
            self.unopened.extract_if(.., has_role).filter(|_| for_controllers || node.broker.is_some())
        {
            let router = api::router(node, listener.name(), security, for_controllers);
            let listener = listener.with_tls(router.security.encryption().map(Encryption::shared));
            router.spawn(listener, stops.clone(), connections);
        }
    }

    fn close(&mut self, role: Role) -> BoxFuture<'_, ()> {
        let (stops, connections) = &self.serving[role as usize];
        Box::pin(async move {
            // `stop` ends the reading of new requests, and `abort` also ends the requests in progress.
            stops.stop.cancel();
            connections.close();
            if tasks::timeout(DRAIN_TIMEOUT, connections.wait()).await.is_none() {
                tracing::info!(connections = connections.len(), "aborting requests that are still pending");
                stops.abort.cancel();
                connections.wait().await;
            }
        })
    }
}
