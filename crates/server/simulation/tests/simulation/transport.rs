//! A node's connections in a seeded run, where a mirror's source is in another world.

use std::cell::Cell;
use std::sync::Arc;

use config::Settings;
use replica_manager::peers::{Address, Dialed, PeerError, Role, Transport};
use simulation::Dialer;
use tasks::BoxFuture;

use super::mirrors;

thread_local! {
    /// New connections to controllers then look like those to Apache Kafka.
    pub(super) static CONTROLLERS_ARE_KAFKA: Cell<bool> = const { Cell::new(false) };
}

#[derive(Debug)]
pub(super) struct NodeTransport(pub(super) Dialer);

impl Transport for NodeTransport {
    fn dial<'a>(&'a self, role: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        Box::pin(async move {
            let mut dialed = self.0.dial(role, address).await?;
            if role == Role::Controller && CONTROLLERS_ARE_KAFKA.get() {
                dialed.api_versions.unknown_tags = Default::default();
            }
            Ok(dialed)
        })
    }

    fn reconfigure(&self, _: &Arc<Settings>) {}

    fn foreign(&self, config: &vltava_client::ClientConfig) -> Arc<dyn Transport> {
        mirrors::transport(config)
    }
}
