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
    /// For each role, the signals that stop its connections, and the tracker of their tasks.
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
    /// Starts to accept connections on the listeners of a role: those in `controller.listener.names` for the
    /// controller, and all others for the broker.
    fn open(&mut self, node: &Arc<Node>, role: Role) {
        let for_controllers = role == Role::Controller;
        let has_role = |(listener, _): &mut (Listener, Arc<ListenerSecurity>)| {
            node.settings.listeners().is_controller(listener.name()) == for_controllers
        };
        let (stops, connections) = &self.serving[role as usize];
        // `extract_if` takes the role's listeners out of `unopened`. On a node that is only a controller, the filter
        // drops the broker's listeners, which closes them without serving them.
        for (listener, security) in
            self.unopened.extract_if(.., has_role).filter(|_| for_controllers || node.broker.is_some())
        {
            // The router passes each request of this listener to its handler.
            let router = api::router(node, listener.name(), security, for_controllers);
            // A listener without TLS has no encryption. `shared` is the TLS configuration for new connections.
            let listener = listener.with_tls(router.security.encryption().map(Encryption::shared));
            router.spawn(listener, stops.clone(), connections);
        }
    }

    fn close(&mut self, role: Role) -> BoxFuture<'_, ()> {
        let (stops, connections) = &self.serving[role as usize];
        Box::pin(async move {
            // `stop` ends the reading of new requests, and `abort` also ends the requests in progress.
            stops.stop.cancel();
            // This closes no connection: it lets the tracker's `wait` complete once all tasks have ended.
            connections.close();
            if tasks::timeout(DRAIN_TIMEOUT, connections.wait()).await.is_none() {
                tracing::info!(connections = connections.len(), "aborting requests that are still pending");
                stops.abort.cancel();
                connections.wait().await;
            }
        })
    }
}
