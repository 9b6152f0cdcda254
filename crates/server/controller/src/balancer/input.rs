//! The view of the cluster from which the balancer plans moves of replicas and leaders. It is built from the metadata
//! image and the brokers' reports.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use activity_reports::load::{Directory, Mean, ReplicaLoad};
use balancing::balancer::{BrokerState, Cluster, DiskReport, PartitionState};
use balancing::plan::{Reason, Traffic};
use balancing::space::{Disk, Disks};
use config::key;
use controller_client::live_config::{cluster_long, is_enabled};
use metadata::controller::has_balancer;
use metadata::image::PartitionRegistration;
use metadata::{ClusterImage, ConfigResource};
use types::{NodeId, TopicPartition};
use wire::fitness::{Cause, Reports};

use super::Report;

/// The default of `log.segment.delete.delay.ms`, for a broker of an earlier version, which does not report its own.
const DEFAULT_DELETE_DELAY: Duration = Duration::from_secs(60);

/// The reported replicas by broker, topic and partition. Nothing iterates over it.
type Replicas<'a> = HashMap<(NodeId, &'a str, i32), &'a ReplicaLoad>;

/// Builds the input of a round. `file` is this node's configuration, `unfit` has the problems that the nodes report,
/// such as a hung disk, and `foreign_controller` is a voter without the balancer.
pub(super) fn cluster(
    image: &ClusterImage,
    file: &config::Settings,
    reports: &BTreeMap<NodeId, Report>,
    unfit: &Reports,
    foreign_controller: Option<NodeId>,
    now: Duration,
) -> Cluster {
    let reported = reports.iter().flat_map(|(id, (_, load))| load.replicas.iter().map(move |replica| (*id, replica)));
    let replicas: Replicas<'_> =
        reported.map(|(id, replica)| ((id, replica.topic.as_str(), replica.partition), replica)).collect();
    let mut incoming: BTreeMap<NodeId, u64> = BTreeMap::new();
    let partitions = partitions(image, file, &replicas, &mut incoming);

    // Problems that are only suspected do not count.
    let causes =
        |id: NodeId| unfit.get(&id).into_iter().flat_map(|report| report.established()).map(|problem| problem.cause);
    let brokers = image.brokers().values().map(|broker| BrokerState {
        id: broker.id,
        rack: broker.rack.as_ref().map(|rack| rack.to_string()),
        is_active: broker.is_active(),
        is_cordoned: !broker.takes_new_replicas(),
        // A broker without the object store still copies from a leader, so that problem does not make it unfit.
        is_unfit: causes(broker.id).any(|cause| cause != Cause::DeniedStore),
        // Apache Kafka and older versions have no balancer.
        is_foreign: !has_balancer(&broker.features),
        rack_reads: reports.get(&broker.id).map_or(0, |(_, load)| load.rack_reads),
        report: reports.get(&broker.id).map(|(at, load)| DiskReport {
            age: now.saturating_sub(*at),
            disks: Disks::new(load.directories.iter().map(disk_of).collect()),
            incoming_bytes: incoming.get(&broker.id).copied().unwrap_or(0),
            delete_delay: load.delete_delay_ms.map_or(DEFAULT_DELETE_DELAY, Duration::from_millis),
        }),
    });

    Cluster {
        brokers: brokers.collect(),
        partitions,
        foreign_controller,
        is_store_failing: unfit.keys().any(|id| causes(*id).any(|cause| cause == Cause::DeniedStore)),
    }
}

/// The file system of a reported log directory.
pub fn disk_of(directory: &Directory) -> Disk {
    Disk {
        total_bytes: directory.total_bytes,
        file_system_id: directory.file_system_id,
        free_bytes: directory.free_bytes,
        evictable_bytes: directory.evictable_bytes,
        is_cordoned: directory.is_cordoned,
    }
}

/// The state of all partitions. Also adds to `incoming` the bytes that each broker had yet to copy when it reported.
/// `file` is this node's configuration, and `replicas` has what the brokers have reported about their replicas.
fn partitions(
    image: &ClusterImage,
    file: &config::Settings,
    replicas: &Replicas<'_>,
    incoming: &mut BTreeMap<NodeId, u64>,
) -> Vec<PartitionState> {
    // The cluster-wide dynamic default takes precedence over this node's file.
    let default_min_isr = cluster_long(image, file, key!("min.insync.replicas"));
    let mut all = Vec::with_capacity(image.partition_count());
    for topic in image.topics() {
        let name: Arc<str> = topic.name.as_str().into();
        let is_set = |key| is_enabled(image, &topic.name, key);
        // With this topic configuration, the operator keeps the balancer from moving the topic's partitions.
        let is_pinned = is_set("vltava.balancer.pinned");
        let uses_store = is_set("remote.storage.enable") || is_set("diskless.enable");
        let own_min_isr = image.config(&ConfigResource::topic(topic.name.clone()), "min.insync.replicas");
        let min_isr = own_min_isr.and_then(|value| value.trim().parse().ok()).unwrap_or(default_min_isr);

        for (&number, partition) in topic.partitions.iter() {
            let reported = |id: &NodeId| replicas.get(&(*id, topic.name.as_str(), number)).copied();
            let loads = || partition.replicas.iter().filter_map(reported);
            // The largest replica gives the partition's size.
            let bytes = loads().map(|load| load.bytes).max().unwrap_or(0);
            // A `Mean` is a number of bytes with the time in which they were observed, and `add` sums both. So the rate
            // is a time-weighted average over the replicas, and stays valid after a change of leader. `written` counts
            // the appends while a replica was in the ISR, and `served` the consumers' fetches while it was the leader.
            let mut written = Mean::default();
            let mut served = Mean::default();
            for load in loads() {
                written.add(load.written);
                served.add(load.served);
            }

            // A replica outside the ISR, or without a report, still has to copy what it lacks of the largest one.
            for id in partition.replicas.iter().filter(|id| reported(id).is_none_or(|replica| !replica.is_in_isr)) {
                let sum = incoming.entry(*id).or_default();
                *sum = sum.saturating_add(bytes - reported(id).map_or(0, |replica| replica.bytes));
            }
            // The size of each replica that a reassignment is adding shows how far its copy has come.
            let copies = partition.adding_replicas.iter().filter_map(|id| Some((*id, reported(id)?.bytes)));
            // The partition has a `balancer_reason` only while its running reassignment is the balancer's.
            all.push(PartitionState {
                copied_bytes: copies.collect(),
                key: TopicPartition::new(name.clone(), number),
                replicas: partition.replicas.clone(),
                adding: partition.adding_replicas.clone(),
                removing: partition.removing_replicas.clone(),
                offline: offline(image, partition),
                isr: partition.isr.clone(),
                elr: partition.eligible_leader_replicas.clone(),
                min_isr: usize::try_from(min_isr).unwrap_or(1),
                leader: partition.has_leader().then_some(partition.leader),
                reason: partition.balancer_reason.map(Reason::from_code),
                bytes,
                traffic: Traffic { written: written.rate(), served: served.rate() },
                is_pinned,
                uses_store,
            });
        }
    }
    all
}

/// The replicas in a failed directory of an active broker.
fn offline(image: &ClusterImage, partition: &PartitionRegistration) -> Vec<NodeId> {
    let replicas = partition.replicas.iter().zip(&partition.directories).filter(|(id, _)| !partition.isr.contains(id));
    let has_failed = |id: NodeId, directory| {
        image.broker(id).is_some_and(|broker| broker.is_active() && !broker.has_online_directory(directory))
    };
    replicas.filter(|(id, directory)| has_failed(**id, **directory)).map(|(id, _)| *id).collect()
}
