//! The broker's load and the status of the balancer, which moves replicas and leaders automatically. Both need Describe
//! on the cluster, and each replica, move or named partition needs Describe on its topic.

use std::time::Duration;

use activity_reports::balancer::{Call, DirectoryMove, Status};
use activity_reports::load::{Load, LoadQuery, ReplicaLoad};
use balancing::balancer::foreign_node_text;
use broker_state::node::Node;
use config::key;
use controller::balancer::has_own_moves;
use controller_client::live_config::cluster_long;
use request_path::request::Context;
use security::{Operation, Resource};
use types::SharedSort;

/// Shorter than the time for which a command waits for a broker.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_REPLICAS: usize = 50_000;
/// About the memory of one replica, in the report and as JSON.
pub(super) const REPLICA_BYTES: usize = 512;

/// Returns this broker's load with its busiest replicas; `None` if the caller may not describe the cluster.
pub(super) fn report(context: &Context, query: &LoadQuery) -> Option<Load> {
    if !context.would_allow(Operation::Describe, Resource::CLUSTER) {
        return None;
    }
    // A plan for the balancer needs every replica that has had traffic. Other callers want those that serve clients
    // now, by the bytes per second that are appended and fetched.
    let weight = |replica: &ReplicaLoad| match query.for_plan {
        true => replica.written.bytes + replica.served.bytes,
        false => replica.rates[0] + replica.rates[1],
    };

    // The closure selects the replicas to list.
    let mut load = context.node.load(&mut |topic, replica| {
        query.limit > 0 && weight(replica) > 0.0 && context.would_allow(Operation::Describe, Resource::topic(topic))
    });
    load.replicas.shared_sort_by(|a, b| weight(b).total_cmp(&weight(a)));
    load.replicas.truncate(query.limit.min(MAX_REPLICAS));
    Some(load)
}

/// Returns the status of the balancer, which runs on the active controller, with this broker's moves between its
/// directories. `None` if the caller may not describe the cluster.
pub(super) async fn balancer(context: &Context) -> Option<Status> {
    if !context.would_allow(Operation::Describe, Resource::CLUSTER) {
        return None;
    }
    let node = &context.node;
    // `foreign` is a voting controller that has no balancer, because it runs Apache Kafka or an earlier Vltava.
    // `settings.draining` has the brokers that the balancer is to empty (`vltava.balancer.drain`).
    let (settings, foreign) = {
        let image = node.cluster.image();
        (node.balancer.settings(&image), node.balancer.foreign_controller(&image))
    };
    // The balancer may be enabled in a controller's configuration file, even if this broker's own file disables it.
    let is_enabled = node.balancer.may_be_enabled(&node.cluster.image());
    // A disabled balancer has more to report only while moves that it has started are in progress (`has_own_moves`).
    // With a foreign controller, the status is not requested even then.
    if !is_enabled && (foreign.is_some() || !has_own_moves(&node.cluster.image())) {
        return Some(Status { draining: settings.draining, ..Status::default() });
    }
    if let Some(id) = foreign {
        // The balancer *rests*, which means that it starts no moves, while such a node is a voter. `Status::unknown` is
        // the status of an enabled balancer with nothing but this reason.
        return Some(Status { is_resting: true, ..Status::unknown(settings.draining, foreign_node_text(id)) });
    }

    // Brokers report their load to the active controller with this call. Without a load, it only reads the status.
    let call = node.call_balancer(Call { broker: node.id, load: None });
    let mut status = match tasks::timeout(CONTROLLER_TIMEOUT, call).await {
        Some(Ok(status)) => status,
        _ => Status::unknown(settings.draining, "the active controller does not respond".to_owned()),
    };
    // `Status::unknown` says that the balancer is on, which must not hide that it is disabled.
    status.is_enabled &= is_enabled;
    // `cluster_long` reads the value that is set for the cluster, or else the one in this node's file.
    let rate = cluster_long(&node.cluster.image(), &node.settings, key!("vltava.balancer.bytes.per.second"));
    status.bytes_per_second = rate.max(0) as u64;

    status.directory_moves = directory_moves(node);
    // Moves of topics that the caller may not describe are only counted, in `hidden_moves`.
    let all_moves = status.moves.len() + status.directory_moves.len();
    status.moves.retain(|moving| context.would_allow(Operation::Describe, Resource::topic(&moving.topic)));
    for wait in &mut status.waits {
        // A wait is something that keeps the balancer from acting. It names its partitions as `TOPIC-NUMBER`.
        wait.partitions.retain(|name| {
            name.rsplit_once('-')
                .is_some_and(|(topic, _)| context.would_allow(Operation::Describe, Resource::topic(topic)))
        });
    }
    status.directory_moves.retain(|moving| context.would_allow(Operation::Describe, Resource::topic(&moving.topic)));
    status.hidden_moves = all_moves - status.moves.len() - status.directory_moves.len();
    Some(status)
}

/// The balancer's moves between this broker's log directories. Those that have started also have their progress.
fn directory_moves(node: &Node) -> Vec<DirectoryMove> {
    let Some(broker) = &node.broker else { return Vec::new() };
    let path = |index: usize| {
        node.directories.at(index).map(|directory| directory.path().display().to_string()).unwrap_or_default()
    };

    let mut described = Vec::new();
    for (partition, target) in broker.moves.of_balancer() {
        let mut directory_move = DirectoryMove {
            broker: node.id,
            topic: partition.topic_name().to_owned(),
            partition: partition.number(),
            from: path(partition.directory()),
            to: path(target),
            bytes: partition.size_on_disk(),
            ..DirectoryMove::default()
        };
        if let Some(moving) = broker.moves.under_way(&partition) {
            directory_move.set_progress(moving.progress.bytes(), moving.age);
        }
        described.push(directory_move);
    }
    described
}
