//! Gives the other brokers the last use of each topic when this one stops. They can then determine that a topic is
//! unused, also if this broker never starts again.

use std::time::Duration;

use activity_reports::ActivityQuery;
use broker_state::node::Node;
use replica_manager::peers::{Address, PeerError, Pool, Role};
use types::NodeId;
use wire::DescribeActivityRequest;

/// Without the handover, the use of topics is only unknown for a while, so it must not delay a restart.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The number of brokers that get the handover. One would be enough, but it may be down when the data is needed.
const MAX_RECEIVERS: usize = 3;

/// Sends the times of each topic's last write and read on this broker to a few other brokers, and waits for at most
/// `TIMEOUT`. A failure does not stop the shutdown. Call it after the last client has been disconnected, because the
/// handover claims to have every use.
pub(super) async fn send(node: &Node) {
    let epoch = node.cluster.broker_epoch();
    let image = node.cluster.image();
    let others = image.brokers().values().filter(|broker| broker.id != node.id && broker.is_active());
    let receivers: Vec<NodeId> = others.map(|other| other.id).take(MAX_RECEIVERS).collect();
    // A negative epoch means that this broker has never registered.
    if epoch < 0 || receivers.is_empty() {
        return;
    }

    // `current_users` returns the up-to-date tracker of topic use. `hand_over` splits its topics into parts that each
    // fit into a request, and marks the last part as complete for this broker epoch.
    let parts = node.activity.current_users(&node.cluster, node.clock.now_ms()).hand_over(node.id, epoch);
    let mut requests = Vec::new();
    // Each part travels as JSON in a tagged field of DescribeActivity.
    for part in parts {
        let query = ActivityQuery { handover: Some(part), ..ActivityQuery::default() };
        let mut request = DescribeActivityRequest::default();
        request.set_traffic_query(serde_json::to_vec(&query).unwrap_or_default());
        requests.push(request);
    }

    let sent: Vec<_> = receivers.into_iter().map(|id| send_to(node, id, &requests)).collect();
    // After the timeout, the remaining requests are abandoned, and no error is logged.
    let results = tasks::timeout(TIMEOUT, tasks::join_all(sent)).await.unwrap_or_default();
    for error in results.into_iter().filter_map(Result::err) {
        tracing::debug!(%error, "cannot hand over the use of topics");
    }
}

async fn send_to(node: &Node, id: NodeId, requests: &[DescribeActivityRequest]) -> Result<(), PeerError> {
    let address = Address::of_broker(&node.cluster.image(), id, &node.settings.listeners().inter_broker_name)?;
    let max_connections = 1;
    let pool = Pool::new(node.peers.clone(), Role::Broker, max_connections);
    let mut lease = pool.lease(&address).await?;
    // Apache Kafka does not track the use of topics.
    if !lease.connection.is_vltava() {
        return Ok(());
    }

    // The last request tells the receiver that it has everything, so it must not follow a rejected one.
    for request in requests {
        if lease.connection.ask_version(0, request).await?.error_code != 0 {
            break;
        }
    }
    Ok(())
}
