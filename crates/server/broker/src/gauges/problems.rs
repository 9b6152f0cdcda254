//! The cluster problems that this node knows of, apart from its own conditions. Both are evaluated together, so that
//! alert rules can see which of this node's series are only effects. These findings need no messages.
//!
//! A node is unfit if it reports a problem that keeps it from working, such as a full or hung disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use broker_state::node::Node;
use conditions::finding::Finding;
use conditions::table::cluster::{
    BROKER_DOWN, DISK_FAILED, DISK_LOW, NO_QUORUM, OFFLINE, UNDER_MIN_ISR, UNDER_REPLICATED,
};
use conditions::{ClientImpact, Kind, table};
use metadata::ClusterImage;
use replica_manager::partition::Partition;
use types::{NodeId, TopicPartition, Uuid};
use wire::fitness::{Cause, Problem, Stage};

/// The stopped nodes, a missing quorum, this node's disk problems, and the partitions that lack replicas.
pub(super) fn findings(node: &Node, partitions: &[Arc<Partition>]) -> Vec<Finding> {
    let image = node.cluster.image();
    let mut found = stopped_nodes(node, &image);
    if node.kraft.status().report().leader_id.is_none() {
        // Without a quorum, no fenced broker can return, whatever has stopped it.
        let down: Vec<NodeId> =
            found.iter().filter(|finding| finding.check == BROKER_DOWN.name).map(|finding| finding.nodes[0]).collect();
        found.push(finding(&NO_QUORUM).nodes(down));
    }
    found.extend(disks(node));
    found.extend(missing_replicas(&image, partitions, &full_brokers(node)));
    found
}

fn finding(kind: &Kind) -> Finding {
    Finding::new(kind.severity, kind.name, "")
}

/// The nodes that are unfit, fenced or in controlled shutdown. Failed writes to the object store (`DeniedStore`) do not
/// count, because they stop no replica.
fn stopped_nodes(node: &Node, image: &ClusterImage) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut unfit = BTreeSet::new();
    for (id, report) in node.fitness.describe().reports() {
        // An established problem is more than a suspicion. Only a confirmed one makes the node give up its work.
        for problem in report.established().filter(|problem| problem.cause != Cause::DeniedStore) {
            unfit.insert(id);
            let leads =
                || image.topics().flat_map(|topic| topic.partitions.values()).any(|partition| partition.leader == id);
            let clients = if problem.stage == Stage::Confirmed && leads() {
                ClientImpact::Affected
            } else if problem.stage == Stage::Confirmed && problem.cause.stops_node() && image.broker(id).is_some() {
                // Its disk hangs or its metadata is stale, so it does not learn that its leaderships have moved.
                ClientImpact::AffectedIf("consumers still fetch from it")
            } else {
                ClientImpact::Unaffected
            };
            // The cause of a problem has the same name as its kind of finding.
            let kind = table::kind(problem.cause.name());
            found.extend(kind.map(|kind| Finding { clients, ..finding(kind).nodes([id]) }));
        }
    }

    // An unfit broker is reported once, with its cause.
    let down = image.brokers().values().filter(|broker| !broker.is_active() && !unfit.contains(&broker.id));
    found.extend(down.map(|broker| finding(&BROKER_DOWN).nodes([broker.id])));
    found
}

/// The other brokers whose only disk is full. They rejoin an ISR whenever they have the last record.
fn full_brokers(node: &Node) -> BTreeSet<NodeId> {
    // The zero id means that the directory has all of the broker's replicas.
    let is_full = |problem: &Problem| {
        problem.cause == Cause::FullDisk && problem.stage == Stage::Confirmed && problem.directory == Uuid::ZERO
    };
    let reports = node.fitness.describe().reports().into_iter();
    reports.filter(|(id, report)| *id != node.id && report.problems.iter().any(is_full)).map(|(id, _)| id).collect()
}

/// This node's directories that have failed, or have less than a tenth of their space free.
fn disks(node: &Node) -> Vec<Finding> {
    let mut found = Vec::new();
    for directory in node.directories.iter() {
        // Segments that the broker can evict, because the object store has them, count as free.
        let surveyed = node.surveyed.disk(&directory.path().display().to_string());
        let evictable = surveyed.map_or(0, |disk| disk.evictable_bytes());
        if directory.is_offline() {
            found.push(finding(&DISK_FAILED).nodes([node.id]));
        } else if directory.space().is_ok_and(|space| space.available + evictable < space.total / 10) {
            found.push(finding(&DISK_LOW).nodes([node.id]));
        }
    }
    found
}

/// The partitions that have one kind of problem, and the brokers whose replicas they lack.
#[derive(Default)]
struct Damaged {
    partitions: Vec<TopicPartition>,
    absent: BTreeSet<NodeId>,
}

/// The partitions that are offline, under their minimum ISR or under-replicated, and the failed disks among the causes.
/// `partitions` are those with a replica on this broker, and `full` has the brokers whose only disk is full.
///
/// Like the metrics, it covers all offline partitions of the cluster, and otherwise only those that this broker leads.
/// A partition under its minimum ISR can also count as under-replicated.
fn missing_replicas(image: &ClusterImage, partitions: &[Arc<Partition>], full: &BTreeSet<NodeId>) -> Vec<Finding> {
    let [mut offline, mut below_min_isr, mut under_replicated]: [Damaged; 3] = Default::default();
    let mut failed_disks = BTreeSet::new();
    // Adds a partition to one of the three problems, with the brokers whose replicas it lacks. If such a replica is
    // assigned to a directory that is not online, its broker has a failed disk.
    let mut add = |damaged: &mut Damaged, topic: &str, number: i32| {
        let Some(partition) = image.partition(topic, number) else { return };
        damaged.partitions.push(TopicPartition::new(topic, number));
        // A replica that a reassignment is still copying is not missing.
        let origin = partition.replicas.iter().filter(|id| !partition.adding_replicas.contains(id));
        // Without a leader, every replica counts as absent. So does one on a full broker, even while it is in the ISR.
        for id in origin.filter(|id| !partition.has_leader() || !partition.isr.contains(id) || full.contains(id)) {
            damaged.absent.insert(*id);
            let directory = image.broker(*id).zip(partition.directory_of(*id));
            failed_disks
                .extend(directory.filter(|(broker, directory)| !broker.has_online_directory(*directory)).map(|_| *id));
        }
    };

    for topic in image.topics() {
        for (number, _) in topic.partitions.iter().filter(|(_, partition)| !partition.has_leader()) {
            add(&mut offline, &topic.name, *number);
        }
    }
    for partition in partitions {
        // Only the leader has these counts.
        let Some(replicas) = partition.replicas() else { continue };
        let count_full =
            || partition.as_leader(|leader| leader.in_sync().iter().filter(|id| full.contains(id)).count());
        // A full broker in the ISR cannot take the next write, so it does not count towards the minimum.
        let unwritable = if full.is_empty() { 0 } else { count_full().unwrap_or(0) };
        // `required` is the minimum ISR.
        if replicas.in_sync < replicas.required + unwritable {
            add(&mut below_min_isr, partition.topic_name(), partition.number());
        }
        // `lacks_replica` ignores the replicas that a reassignment is adding.
        if super::partitions::lacks_replica(image, partition) {
            add(&mut under_replicated, partition.topic_name(), partition.number());
        }
    }

    let mut found: Vec<Finding> = failed_disks.into_iter().map(|id| finding(&DISK_FAILED).nodes([id])).collect();
    for (kind, damaged) in [(&OFFLINE, offline), (&UNDER_MIN_ISR, below_min_isr), (&UNDER_REPLICATED, under_replicated)]
    {
        // `affecting` returns `None` if the list of partitions is empty.
        found.extend(finding(kind).nodes(damaged.absent).affecting(damaged.partitions));
    }
    found
}
