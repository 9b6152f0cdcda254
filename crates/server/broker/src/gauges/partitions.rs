//! The gauges of topics and partitions: the local replicas, their replication state and their traffic.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_state::activity::is_under_replicated;
use broker_state::node::Node;
use metadata::ClusterImage;
use metadata::image::Topic;
use observe::Page;
use replica_manager::metrics::TopicCounts;
use replica_manager::partition::{Partition, Replicas};
use types::{NodeId, TimestampMs};

/// Prints the gauges of Kafka's ReplicaManager and replica fetchers, which count this broker's partitions by state.
/// `partitions` are the open local replicas, and `page` is the Prometheus text of one scrape.
pub(super) fn replica_manager(node: &Node, partitions: &[Arc<Partition>], page: &mut Page) {
    let offline: Vec<bool> = node.directories.iter().map(|directory| directory.is_offline()).collect();
    let is_offline = |partition: &Partition| offline.get(partition.directory()).copied().unwrap_or(false);
    let late_before_ms = late_before(node);
    let image = node.cluster.image();
    let is_reassigning = |partition: &Partition| {
        let state = image.topic_by_id(partition.topic_id()).and_then(|topic| topic.partitions.get(&partition.number()));
        partition.is_leader() && state.is_some_and(|state| state.is_reassigning())
    };

    let mut gauge = |name: &str, test: &dyn Fn(&Partition) -> bool| {
        let count = partitions.iter().filter(|partition| test(partition)).count();
        page.gauge(&format!("kafka_server_replicamanager_{name}"), &[], count as f64);
    };
    // `replicas` is `None` on a follower, so these tests match only partitions that this broker leads. `required` is
    // the minimum ISR.
    let led = |test: fn(Replicas) -> bool| move |partition: &Partition| partition.replicas().is_some_and(test);
    gauge("partitioncount", &|_| true);
    gauge("leadercount", &|partition| partition.is_leader());
    gauge("underreplicatedpartitions", &|partition| lacks_replica(&image, partition));
    gauge("underminisrpartitioncount", &led(|replicas| replicas.in_sync < replicas.required));
    gauge("atminisrpartitioncount", &led(|replicas| replicas.in_sync == replicas.required));
    gauge("partitionswithlatetransactionscount", &|partition| partition.has_transaction_before(late_before_ms));
    gauge("reassigningpartitions", &is_reassigning);
    out_of_sync_replicas(&image, partitions, page);

    let offline = partitions.iter().filter(|partition| is_offline(partition)).count() + missing(node);
    page.gauge("kafka_server_replicamanager_offlinereplicacount", &[], offline as f64);
    let producers: usize = partitions.iter().map(|partition| partition.log().producer_count()).sum();
    page.gauge("kafka_server_replicamanager_produceridcount", &[], producers as f64);

    let counts = &node.metrics.replication;
    let fetchers = &node.broker().fetchers;
    for (name, count) in [
        ("isrshrinks", &counts.isr_shrinks),
        ("isrexpands", &counts.isr_expands),
        ("failedisrupdates", &counts.failed_isr_updates),
    ] {
        page.counter(&format!("kafka_server_replicamanager_{name}_total"), &[], count.value());
    }

    let max_lag = fetchers.max_lag() as f64;
    let failed = fetchers.failed_partitions() as f64;
    // Fetchers are tasks and have no threads of their own, so Kafka's `deadthreadcount` is always 0.
    for (name, value) in [("maxlag", max_lag), ("failedpartitionscount", failed), ("deadthreadcount", 0.0)] {
        page.gauge(&format!("kafka_server_replicafetchermanager_{name}"), &[("clientId", "Replica")], value);
    }

    // The first count has the open logs with a corrupt segment, and the second those that were found corrupt at
    // startup.
    let damaged = partitions.iter().filter(|partition| partition.is_damaged()).count();
    page.gauge("vltava_log_damaged", &[], (damaged + node.directories.damaged_count()) as f64);
}

/// Whether this node leads the partition, and a replica is out of sync that no reassignment is adding.
pub(super) fn lacks_replica(image: &ClusterImage, partition: &Partition) -> bool {
    if partition.replicas().is_none_or(|replicas| replicas.in_sync >= replicas.all) {
        return false;
    }
    let registered = image.partition(partition.topic_name(), partition.number());
    // During a reassignment, the counts alone cannot tell whether only the new replicas are missing.
    registered.is_none_or(|registered| registered.adding_replicas.is_empty() || is_under_replicated(registered))
}

/// Prints which brokers have the replicas that this leader's partitions lack. An alert can then tell a broker that is
/// restarting from one that lags.
fn out_of_sync_replicas(image: &ClusterImage, partitions: &[Arc<Partition>], page: &mut Page) {
    let mut counts: BTreeMap<NodeId, u32> = BTreeMap::new();
    for partition in partitions.iter().filter(|partition| lacks_replica(image, partition)) {
        let Some(registered) = image.partition(partition.topic_name(), partition.number()) else { continue };
        let established = registered.replicas.iter().filter(|id| !registered.adding_replicas.contains(id));
        for id in established.filter(|id| !registered.isr.contains(id)) {
            *counts.entry(*id).or_default() += 1;
        }
    }
    for (id, count) in counts {
        page.gauge("vltava_out_of_sync_replicas", &[("broker", id.to_string().as_str())], f64::from(count));
    }
}

/// Replicas that this node should have and could not open, apart from corrupt ones: their directory has failed or is
/// missing.
fn missing(node: &Node) -> usize {
    let image = node.cluster.image();
    let of_topic = |topic: &Arc<Topic>| {
        let here = node.broker().partitions.topic_by_id(topic.id);
        let placed = topic.partitions.iter().filter(|(_, partition)| partition.replicas.contains(&node.id));
        placed.filter(|(number, _)| here.as_ref().is_none_or(|here| here.partition(**number).is_none())).count()
    };
    image.topics().map(of_topic).sum::<usize>().saturating_sub(node.directories.damaged_count())
}

/// Prints the gauges of one local replica. Those of its replication come only from the leader.
pub(super) fn one(node: &Node, partition: &Partition, page: &mut Page) {
    let number = partition.number().to_string();
    let labels = [("topic", partition.topic_name()), ("partition", number.as_str())];
    let size = partition.size_on_disk() as f64;
    let limit = partition.log().options().retention_bytes as f64;

    page.gauge("kafka_log_log_size", &labels, size);
    page.gauge("kafka_log_log_logendoffset", &labels, partition.log_end() as f64);
    page.gauge("kafka_log_log_logstartoffset", &labels, partition.log_start() as f64);
    page.gauge("kafka_log_log_numlogsegments", &labels, partition.log().segment_count() as f64);
    page.gauge("vltava_log_producers", &labels, partition.log().producer_count() as f64);
    if limit > 0.0 {
        page.gauge("kafka_log_log_retentionsizein_percent", &labels, (100.0 * size / limit).trunc());
    }

    let Some(replicas) = partition.replicas() else { return };
    let lag = partition.high_watermark() - partition.log().last_stable_offset();
    let mut gauge = |name: &str, value: f64| page.gauge(&format!("kafka_cluster_partition_{name}"), &labels, value);
    gauge("replicascount", replicas.all as f64);
    gauge("insyncreplicascount", replicas.in_sync as f64);
    gauge("underreplicated", f64::from(u8::from(lacks_replica(&node.cluster.image(), partition))));
    gauge("underminisr", f64::from(u8::from(replicas.in_sync < replicas.required)));
    gauge("atminisr", f64::from(u8::from(replicas.in_sync == replicas.required)));
    gauge("laststableoffsetlag", lag.max(0) as f64);
}

/// Prints the produced, fetched and rejected traffic, in total and for each topic that was used.
pub(super) fn topics(node: &Node, page: &mut Page) {
    let all: TopicCounts = node.broker().partitions.counts_of_all();
    all.print(&[], page);
    for topic in node.broker().partitions.topics() {
        if !topic.counts().is_zero() {
            topic.counts().print(&[("topic", topic.name())], page);
        }
    }
    let replication = &node.metrics.replication;
    for (name, count) in [
        // Only Fetch 0 to 3 converts records, and those conversions are not counted.
        ("fetchmessageconversions", 0),
        ("replicationbytesin", replication.bytes_in.value()),
        ("replicationbytesout", replication.bytes_out.value()),
        ("reassignmentbytesin", replication.reassignment_bytes_in.value()),
        ("reassignmentbytesout", replication.reassignment_bytes_out.value()),
    ] {
        page.counter(&format!("kafka_server_brokertopicmetrics_{name}_total"), &[], count);
    }
}

/// Returns the time before which a transaction's last write counts as late: it should have been aborted by now. Kafka
/// allows five extra minutes.
fn late_before(node: &Node) -> TimestampMs {
    const ALLOWANCE_MS: TimestampMs = 5 * 60_000;
    let longest = TimestampMs::from(node.settings.get_int("transaction.max.timeout.ms"));
    node.clock.now_ms().saturating_sub(longest + ALLOWANCE_MS)
}
