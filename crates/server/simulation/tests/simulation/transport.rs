//! A node's connections in a seeded run, where a mirror's source is in another world.

use std::cell::Cell;
use std::sync::Arc;

use config::Settings;
use replica_manager::peers::{Address, Dialed, PeerError, Role, Transport};
use simulation::Dialer;
use tasks::BoxFuture;
use types::NodeId;

use super::mirrors;

thread_local! {
    /// New connections to controllers then look like those to Apache Kafka.
    pub(super) static CONTROLLERS_ARE_KAFKA: Cell<bool> = const { Cell::new(false) };
    /// A firewall drops new connections to the controller listener of this node.
    pub(super) static CLOSED_CONTROLLER: Cell<Option<NodeId>> = const { Cell::new(None) };
}

#[derive(Debug)]
pub(super) struct NodeTransport(pub(super) Dialer);

impl Transport for NodeTransport {
    fn dial<'a>(&'a self, role: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        Box::pin(async move {
            if role == Role::Controller
                && CLOSED_CONTROLLER.get().is_some_and(|id| address.host == *format!("node-{id}"))
            {
                return Err(PeerError::TimedOut);
            }
            let mut dialed = self.0.dial(role, address).await?;
            if role == Role::Controller && CONTROLLERS_ARE_KAFKA.get() {
                dialed.api_versions.unknown_tags = Default::default();
            }
            Ok(dialed)
        })
    }

    fn reconfigure(&self, _: &Arc<Settings>) {}

    fn foreign(&self, config: &vltava_client::ClientConfig) -> Arc<dyn Transport> {
        mirrors::transport(config, self.0.node)
    }
}
