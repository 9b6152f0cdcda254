//! `/ready?in-sync`: whether a node counts as available now. A Kubernetes disruption budget counts the pods that pass,
//! and a Service routes to them, so a broker must not fail because another one has.

use std::collections::BTreeSet;
use std::time::Duration;

use broker_state::node::Node;
use metadata::ClusterImage;
use replica_manager::peers::{Address, PeerError, Role};
use types::NodeId;
use wire::{MetadataRequest, MetadataResponse};

/// The brokers that one check queries, one after the other. Together they must fit into the probe's timeout.
const MAX_QUERIED: usize = 3;
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a node that has been ready does not count as available.
pub(super) async fn check(node: &Node) -> Result<(), &'static str> {
    // A serving broker is active and has a directory online. A node that is only a controller must reach the active
    // controller.
    if !super::is_serving(node) {
        return Err("not serving");
    }
    if node.broker.is_none() {
        return Ok(());
    }
    // `judge` fails if this broker is fenced or outside an ISR, here according to its own metadata.
    View::of_image(&node.cluster.image()).judge(node.id)?;
    // Without the controller, or without space for the metadata log, a broker does not learn that it left an ISR.
    // From the level `Scarce` on, a directory rejects produce requests.
    let is_full =
        node.directories.with_metadata().any(|directory| directory.space_level() >= storage::SpaceLevel::Scarce);
    if is_full || !node.kraft.reaches_controller() { check_with_peers(node).await } else { Ok(()) }
}

/// Checks this broker against the metadata of other brokers, because its own may be stale. Fails if one of them sees it
/// fenced or outside an ISR, or if there are others and none can be reached.
async fn check_with_peers(node: &Node) -> Result<(), &'static str> {
    let addresses: Vec<Address> = {
        let image = node.cluster.image();
        let listener = &node.settings.listeners().inter_broker_name;
        let others = active_brokers(&image).into_iter().filter(|&id| id != node.id);
        // A broker without an address on the inter-broker listener is skipped.
        others.filter_map(|id| Address::of_broker(&image, id, listener).ok()).take(MAX_QUERIED).collect()
    };
    // Null topics request all topics.
    let request = MetadataRequest { topics: None, ..MetadataRequest::default() };
    let mut is_isolated = !addresses.is_empty();
    for address in &addresses {
        let query = async { node.peers.connect(Role::Broker, address).await?.ask(&request).await };
        match tasks::timeout(QUERY_TIMEOUT, query).await {
            Some(Ok(response)) => View::of_response(&response, &node.cluster.image()).judge(node.id)?,
            // That broker's host has refused the connection. So that broker is down, but the network works.
            Some(Err(PeerError::Refused)) => {}
            // A timeout or another error leaves open whether this broker is cut off.
            Some(Err(_)) | None => continue,
        }
        is_isolated = false;
    }
    if is_isolated { Err("cannot confirm the ISRs with the controller or another broker") } else { Ok(()) }
}

fn active_brokers(image: &ClusterImage) -> BTreeSet<NodeId> {
    image.brokers().iter().filter(|(_, broker)| broker.is_active()).map(|(id, _)| *id).collect()
}

/// The brokers as one node sees them.
struct View {
    active: BTreeSet<NodeId>,
    /// Outside the ISR of a partition that has a leader. No replica can catch up in a partition without one.
    lagging: BTreeSet<NodeId>,
}

impl View {
    fn of_image(image: &ClusterImage) -> View {
        let led = image.topics().flat_map(|topic| topic.partitions.values()).filter(|partition| partition.leader >= 0);
        let lagging = led.flat_map(|partition| {
            partition
                .replicas
                .iter()
                .filter(|id| !partition.isr.contains(id) && !partition.adding_replicas.contains(id))
        });
        View { active: active_brokers(image), lagging: lagging.copied().collect() }
    }

    /// A response does not say which replicas a reassignment is adding, so those come from the image.
    fn of_response(response: &MetadataResponse, image: &ClusterImage) -> View {
        let mut lagging = BTreeSet::new();
        for topic in &response.topics {
            for described in topic.partitions.iter().filter(|partition| partition.leader_id >= 0) {
                let known = topic.name.as_ref().and_then(|name| image.partition(name, described.partition_index));
                let adding = known.map(|known| known.adding_replicas.as_slice()).unwrap_or_default();
                let replicas = described.replica_nodes.iter().copied();
                lagging.extend(replicas.filter(|id| !described.isr_nodes.contains(id) && !adding.contains(id)));
            }
        }
        View { active: response.brokers.iter().map(|broker| broker.node_id).collect(), lagging }
    }

    /// Fails if this view shows the broker as fenced or lagging. If all brokers lag, the one with the lowest id passes,
    /// so that clients can still bootstrap. The others fail, which keeps Kubernetes from draining a node.
    fn judge(&self, id: NodeId) -> Result<(), &'static str> {
        if !self.active.contains(&id) {
            return Err("the broker is fenced");
        }
        let is_exempt = self.active.is_subset(&self.lagging) && self.active.first() == Some(&id);
        if self.lagging.contains(&id) && !is_exempt { Err("replicas outside the ISR") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_lag_blocks_a_drain_and_leaves_the_healthy_brokers_in_service() {
        let set = |bits: i32| (0..4).filter(|id| (bits >> id) & 1 == 1).collect::<BTreeSet<NodeId>>();
        for (active, lagging) in (1..16).flat_map(|active| (0..16).map(move |lagging| (active, lagging))) {
            let view = View { active: set(active), lagging: set(lagging) };
            let passing: BTreeSet<NodeId> = (0..4).filter(|&id| view.judge(id).is_ok()).collect();
            match active & !lagging {
                0 => assert!(passing.len() == 1 && passing.is_subset(&view.active), "{active:b} {lagging:b}"),
                healthy => assert_eq!(passing, set(healthy)),
            }
        }
    }
}
