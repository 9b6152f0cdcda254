//! Fenced brokers that still run, and have not learned that they are fenced.
//!
//! Such a broker rejects producers, which then find the new leaders. But it gives consumers empty responses without an
//! error, so they stay with it until they refresh their metadata.
//!
//! A broker that cannot hear the controller can be in that state without being fenced. A heartbeat that still gets
//! through unfences it, after its leaderships have moved.

use std::time::Duration;

use conditions::ClientImpact;
use conditions::table::cluster::BROKER_DOWN;
use conditions::table::nodes::CONTROLLER_FAILING;
use types::NodeId;
use vltava_client::Admin;

use crate::finding::Finding;
use crate::remedies::before_stop;
use crate::snapshot::{Liveness, Snapshot};

/// The impact of a broker that does not know that its leaderships have moved.
pub(crate) const STALE_LEADER: ClientImpact = ClientImpact::AffectedIf("consumers still fetch from it");
/// The timeout of a probe. A fenced broker whose machine is off delays the health check for this long.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The fenced brokers that respond, and list themselves among the active ones.
/// A Metadata response omits fenced brokers, so a broker that lists itself has stale metadata.
pub(crate) async fn read(admin: &Admin, snapshot: &Snapshot) -> Vec<NodeId> {
    let is_fenced = |id: &NodeId| snapshot.brokers.get(id).is_some_and(|broker| broker.liveness == Liveness::Fenced);
    if !snapshot.brokers.keys().any(is_fenced) {
        return Vec::new();
    }
    // This fails on Apache Kafka before 4.0, which does not list fenced brokers. `admin` adds any other failure to its
    // list of failed reads, which the health report shows.
    let include_fenced = true;
    let Ok(cluster) = admin.describe_cluster(include_fenced).await else { return Vec::new() };

    let mut probes = tokio::task::JoinSet::new();
    for node in cluster.nodes.into_iter().map(|described| described.node).filter(|node| is_fenced(&node.id)) {
        let admin = admin.within(TIMEOUT);
        probes.spawn(async move {
            // A broker that this client cannot reach is ignored: it cannot keep consumers on the same network either.
            // This sends a Metadata request to that very broker, on a new connection.
            let listed = admin.nodes_listed_by(&node).await.ok()?;
            listed.iter().any(|other| other.id == node.id).then_some(node.id)
        });
    }
    let mut listing_themselves: Vec<NodeId> = probes.join_all().await.into_iter().flatten().collect();
    if listing_themselves.is_empty() {
        return listing_themselves;
    }

    // A broker that has returned since the snapshot lists itself too, so it must still be fenced after its response.
    let Ok(cluster) = admin.describe_cluster(include_fenced).await else { return Vec::new() };
    listing_themselves.retain(|id| cluster.nodes.iter().any(|node| node.node.id == *id && node.is_fenced));
    listing_themselves
}

/// Corrects the finding that one of these brokers is down, and the impact of every finding about a broker that may not
/// know who leads.
pub(crate) fn explain(cut_off: &[NodeId], finding: &mut Finding) {
    let cut_off_node = cut_off.iter().copied().find(|id| finding.nodes == [*id]);
    let is_stale = cut_off_node.is_some() || finding.check == CONTROLLER_FAILING.name;
    if is_stale && finding.clients == ClientImpact::Unaffected {
        finding.clients = STALE_LEADER;
    }
    let Some(id) = cut_off_node.filter(|_| finding.check == BROKER_DOWN.name) else { return };
    finding.clients = STALE_LEADER;
    finding.cause =
        "it runs, but is cut off from the controllers and has not learned that it is fenced; consumers that \
                     still fetch from it get no new records until they refresh their metadata"
            .to_owned();
    finding.remedy = format!(
        "restore its network to the other nodes, or stop it, so that its consumers find the new leaders; {}",
        before_stop(id)
    );
}
