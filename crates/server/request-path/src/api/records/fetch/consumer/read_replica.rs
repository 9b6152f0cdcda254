//! Fetching from followers (KIP-392): which replica a consumer should read, as Kafka's `RackAwareReplicaSelector`
//! chooses it.

use replica_manager::partition::Partition;
use replication::Follower;
use types::{NodeId, Offset};
use wire::FetchRequest;

use crate::request::Context;

/// The first version of Fetch with the consumer's rack and the preferred read replica.
const SINCE: i16 = 11;

/// May a follower serve this consumer? Only if a leader can have sent it here. Other consumers have outdated metadata,
/// and get the leader's address.
pub(super) fn allows_follower(context: &Context, request: &FetchRequest) -> bool {
    context.version() >= SINCE && (!request.rack_id.is_empty() || context.node.broker().selects_by_rack)
}

/// The in-sync follower in the consumer's rack that has this offset and is furthest ahead. `None` if there is none, if
/// the leader is in that rack itself, or if this broker does not lead.
pub(super) fn preferred(context: &Context, rack: &str, partition: &Partition, offset: Offset) -> Option<NodeId> {
    let node = &context.node;
    // `selects_by_rack` means that `replica.selector.class` is the rack-aware selector.
    if rack.is_empty() || !node.broker().selects_by_rack {
        return None;
    }

    let image = node.cluster.image();
    let in_rack = |id: NodeId| image.broker(id).filter(|broker| broker.rack.as_deref() == Some(rack));
    if in_rack(node.id).is_some() {
        return None;
    }

    // The consumer must be able to reach the follower on the listener that it uses here.
    // A `Follower` has the log's range and the time of catching up that the leader knows from that replica's fetches.
    let can_serve = |follower: &&Follower| {
        let broker = in_rack(follower.node);
        (follower.log_start..=follower.log_end).contains(&offset)
            && broker.is_some_and(|broker| broker.is_active() && broker.endpoint(context.session.listener()).is_some())
    };

    // Ties go to the follower that has caught up most recently, and then to the highest id.
    partition.as_leader(|leader| {
        let in_sync = leader.followers().iter().filter(|follower| leader.in_sync().contains(&follower.node));
        in_sync
            .filter(can_serve)
            .max_by_key(|follower| (follower.log_end, follower.caught_up, follower.node))
            .map(|follower| follower.node)
    })?
}
