//! Notes what an answer lacks because a broker is down.
//!
//! A fenced broker is absent from the cluster's metadata. A request to "all brokers" therefore skips it, and no call
//! fails.

use types::NodeId;
use vltava_client::Admin;

/// The fenced brokers. The list is empty for a client of `--bootstrap-controller`, for Apache Kafka before 4.0, which
/// does not list them, and if the request fails. The client may record that failure in its `unknowns`, which collect
/// what a command could not read, to show it with the result.
async fn fenced(admin: &Admin) -> Vec<NodeId> {
    if admin.is_for_controllers() {
        return Vec::new();
    }
    let include_fenced = true;
    let Ok(cluster) = admin.describe_cluster(include_fenced).await else { return Vec::new() };
    cluster.nodes.iter().filter(|node| node.is_fenced).map(|node| node.node.id).collect()
}

/// Notes "broker 2 is down, so " and the consequence, for each such broker.
pub async fn note(admin: &Admin, consequence: &str) {
    for id in fenced(admin).await {
        admin.unknowns().note(format!("broker {id} is down, so {consequence}"));
    }
}

/// Notes that a list may lack the `items` of a coordinator whose partition of the internal `topic` has no leader.
/// `items` is a plural noun for the note, such as "groups" or "transactions".
pub async fn note_coordinators(admin: &Admin, topic: &str, items: &str) {
    let stopped = fenced(admin).await;
    let Some(id) = stopped.first() else { return };

    // Most callers may not describe an internal topic, so `unrecorded` keeps a failure out of `unknowns`. The note then
    // says only that the items may be missing.
    let described = admin.unrecorded().describe_topics([topic]).await.remove(topic);
    // No coordinator is missing if all partitions have leaders, or if the topic does not exist yet.
    let sentence = match described {
        Some(Ok(description)) if description.partitions.iter().all(|partition| partition.leader.is_some()) => return,
        Some(Err(error)) if error.code() == Some(types::ErrorCode::UnknownTopicOrPartition) => return,
        Some(Ok(_)) => format!("partitions of {topic} have no leader, so their {items} are missing"),
        _ => format!("broker {id} is down, so {items} are missing if it has the only replica of their coordinator"),
    };
    admin.unknowns().note(sentence);
}
