//! Checks that no controller runs Apache Kafka, for mirrors, which copy topics from another cluster. Such a
//! controller's snapshots omit the state of mirrors, and other nodes can load them. The mirror would vanish, and its
//! topics would become writable without the switch, the orderly end of mirroring that removes the source's producer
//! ids.

use std::time::Duration;

use replica_manager::peers::{Address, Role};

use super::view::View;
use super::{Mirrors, Result, invalid};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

impl Mirrors {
    /// Fails if another controller that is registered in the metadata of `view` runs Apache Kafka.
    /// A controller that does not respond passes, because the registration of a removed one stays.
    pub(super) async fn check_controllers(&self, view: &View) -> Result<()> {
        let logs = &self.parts.logs;
        // Nodes reach the controllers over the first of `controller.listener.names`. A controller without that listener
        // cannot be checked, and passes too.
        let listener = logs.settings.listeners().controller_names.first().map(ToString::to_string).unwrap_or_default();
        let others = view.image.controllers().iter().filter(|(id, _)| **id != logs.node);
        let addresses = others.filter_map(|(id, node)| {
            let endpoint = node.endpoints.iter().find(|endpoint| endpoint.listener == listener.as_str())?;
            Some((*id, Address { host: endpoint.host.clone(), port: endpoint.port }))
        });
        let addresses: Vec<_> = addresses.collect();

        let checks: Vec<_> = addresses.iter().map(|(_, address)| self.is_apache_kafka(address)).collect();
        let Some(index) = tasks::join_all(checks).await.iter().position(|is_kafka| *is_kafka) else { return Ok(()) };
        Err(invalid(format!(
            "controller {} runs Apache Kafka, whose snapshots lose the state of mirrors: run Vltava on all nodes",
            addresses[index].0
        )))
    }

    async fn is_apache_kafka(&self, address: &Address) -> bool {
        let connected = tasks::timeout(CONNECT_TIMEOUT, self.parts.peers.connect(Role::Controller, address)).await;
        matches!(connected, Some(Ok(connection)) if !connection.is_vltava())
    }
}
