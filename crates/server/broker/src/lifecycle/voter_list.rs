//! Compares this node's `controller.quorum.voters` with the voters of the active controller.
//!
//! Controllers with different static lists count different majorities, so two of them could lead at once.

use std::collections::BTreeSet;
use std::time::Duration;

use broker_state::node::Node;
use controller_client::controller_link::Routed;
use types::{CLUSTER_METADATA, ErrorCode, NodeId};
use wire::describe_quorum_request::{Partition, Topic};
use wire::{DescribeQuorumRequest, DescribeQuorumResponse};

/// Without a response in this time the start continues unchecked.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Fails if this node is a controller and the lists differ. A broker does not vote, so it only logs a warning.
pub(super) async fn check(node: &Node) -> Result<(), String> {
    let own: BTreeSet<NodeId> = node.settings.quorum_voters().iter().map(|voter| voter.id).collect();
    // A dynamic quorum (`kraft.version` above 0, KIP-853) has its voters in the metadata log.
    if own.is_empty() || node.cluster.kraft_version() > 0 {
        return Ok(());
    }
    let Some((leader, voters)) = voters_of_leader(node).await.filter(|(_, voters)| *voters != own) else {
        return Ok(());
    };
    let message = format!(
        "controller.quorum.voters lists the voters {own:?}, but the active controller, node {leader}, has \
         {voters:?}: use the same controller.quorum.voters on all nodes"
    );
    if node.settings.is_controller() {
        return Err(message);
    }
    tracing::warn!("{message}");
    Ok(())
}

/// The active controller and its voters. `None` if that is this node, or if the request times out or fails, as it does
/// without Describe on the cluster.
async fn voters_of_leader(node: &Node) -> Option<(NodeId, BTreeSet<NodeId>)> {
    let topic =
        Topic { topic_name: CLUSTER_METADATA.into(), partitions: vec![Partition::default()], ..Topic::default() };
    let request = DescribeQuorumRequest { topics: vec![topic], ..DescribeQuorumRequest::default() };
    // `send` retries after a response for which this is true.
    let is_not_leader = |response: &DescribeQuorumResponse| {
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.any(|partition| partition.error_code == ErrorCode::NotLeaderOrFollower.code())
    };
    let sent = tasks::timeout(TIMEOUT, node.controller.send(&request, is_not_leader)).await?;
    // `Routed::Here` would mean that this node is the active controller.
    let Ok(Routed::Response(response)) = sent else { return None };
    let quorum = response.topics.first()?.partitions.first().filter(|quorum| quorum.error_code == 0)?;
    Some((quorum.leader_id, quorum.current_voters.iter().map(|voter| voter.replica_id).collect()))
}
