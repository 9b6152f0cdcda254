//! Keeps `vltava-run` current in each log directory, and reads from it what the previous process left.
//!
//! When another broker has been fenced for a session timeout, this one fsyncs its logs and lists that broker as
//! *covered*. After a power failure, an election then need not wait for a broker that was down before. The list
//! passes from one process to the next, also across a clean shutdown.

use std::sync::Arc;

use broker_state::node::Node;
use metadata::ClusterImage;
use metadata::controller::{Completeness, RegisterBroker};
use metadata::image::BrokerRegistration;
use replica_manager::directories::leaderless::Inherited;
use replica_manager::partition::Durability;
use storage::{LogDirectory, Run};
use tasks::TaskGroup;
use types::NodeId;

fn log_directories(node: &Node) -> impl Iterator<Item = &Arc<LogDirectory>> {
    (0..).map_while(|index| node.directories.at(index))
}

/// Determines how complete the logs are if this process replaces `predecessor`, the broker's last registration. The
/// files of any older process are a restored copy, so they leave the logs doubtful.
/// The logs are `Complete` after a clean shutdown, `Intact` if the process was killed and the files pass their checks,
/// and `Doubtful` if they may have lost records.
pub(crate) fn inherited(
    node: &Node,
    registration: &RegisterBroker,
    predecessor: Option<&BrokerRegistration>,
) -> Inherited {
    let mut inherited = Inherited {
        completeness: Completeness::Doubtful,
        covered: Vec::new(),
        has_rebooted: false,
        registered_at: node.clock.monotonic(),
    };
    let Some(predecessor) = predecessor else { return inherited };

    // A directory that failed is no longer in the registration, and may have lost its page cache.
    let before = &predecessor.log_dirs;
    let now = &registration.log_dirs;
    // An old `metadata.version` stores no directories, and then there is nothing to compare.
    let has_same_directories =
        before.is_empty() || before.len() == now.len() && now.iter().all(|id| before.contains(id));
    // Every directory must have the predecessor's record. A *run* is one process's entry in `vltava-run`. It is intact
    // if its logs have all records that it acknowledged.
    let runs = log_directories(node)
        .map(|directory| directory.previous_run().filter(|run| run.broker_epoch == predecessor.epoch));
    if let Some(runs) = runs.collect::<Option<Vec<_>>>().filter(|_| has_same_directories) {
        if runs.iter().all(|run| run.is_intact) {
            inherited.completeness = Completeness::Intact;
            // After a reboot, the logs are intact only if the disk is the one that the machine had before.
            inherited.has_rebooted = runs.iter().any(|run| run.has_rebooted);
        }
        // A broker is covered only if every directory lists it.
        inherited.covered = runs.first().map(|run| run.covered.clone()).unwrap_or_default();
        inherited.covered.retain(|broker| runs.iter().all(|run| run.covered.contains(broker)));
    }

    // The predecessor has shut down cleanly.
    if registration.previous_broker_epoch == predecessor.epoch {
        inherited.completeness = Completeness::Complete;
    }
    inherited
}

/// Writes the covered brokers for the next process. It follows the clean shutdown of a directory, which has removed the
/// file.
pub(super) fn record_stop(node: &Node, directory: &LogDirectory, broker_epoch: i64) {
    // A process that never registered has no list of its own, and passes on what it found.
    let found =
        || directory.previous_run().filter(|run| run.broker_epoch == broker_epoch).map(|run| run.covered.clone());
    let covered = node.directories.log_reports.covered().or_else(found).unwrap_or_default();
    // The record of a stopped process lists no logs, so `Vec::new` supplies them.
    if broker_epoch >= 0
        && !covered.is_empty()
        && let Err(error) = directory.record_run(&Run::stopped(broker_epoch, covered), &Vec::new)
    {
        tracing::debug!(directory = %directory.path().display(), %error, "cannot write vltava-run");
    }
}

/// Keeps the files current, from the broker's registration on. The only broker of a cluster writes only `vltava-boot`,
/// with which the next start distinguishes corruption from a torn write.
pub(crate) async fn keep_recorded(node: Arc<Node>, group: TaskGroup) {
    let cluster = &node.cluster;
    let interval = tasks::millis(node.settings.get_int("broker.session.timeout.ms").max(1));
    let worker = node.clone();
    let _ = group.blocking(move || record_boot(&worker)).await;

    // The file would vouch for the logs. So it waits until the metadata has decided which logs are in use, and until no
    // replica is electable that may have lost records.
    let is_ready = || node.directories.are_claimed() && !node.directories.log_reports.has_doubtful_replica();
    cluster.wait_for(|image| image.brokers().len() > 1 && is_ready()).await;

    let mut recorded = None;
    let mut absent = Vec::new();
    loop {
        let fenced = fenced_brokers(&cluster.image(), node.id);
        let worker = node.clone();
        recorded = group.blocking(move || record(&worker, recorded, absent)).await.ok();
        let has_returned = |image: &ClusterImage| fenced.iter().any(|broker| !is_fenced(image, *broker));
        // The brokers count as absent only if all of them have stayed fenced for the whole interval.
        absent = match tasks::timeout(interval, cluster.wait_for(has_returned)).await {
            None => fenced,
            Some(()) => Vec::new(),
        };
    }
}

/// Writes `vltava-boot` in each directory. That includes `metadata.log.dir`: without the file, a start cannot recognize
/// a copy of it.
pub(super) fn record_boot(node: &Node) {
    for directory in node.directories.with_metadata().filter(|directory| directory.failure().is_none()) {
        if let Err(error) = directory.record_boot() {
            tracing::debug!(directory = %directory.path().display(), %error, "cannot write vltava-boot");
        }
    }
}

fn fenced_brokers(image: &ClusterImage, node: NodeId) -> Vec<(NodeId, i64)> {
    image
        .brokers()
        .values()
        .filter(|broker| broker.fenced && broker.id != node)
        .map(|broker| (broker.id, broker.epoch))
        .collect()
}

fn is_fenced(image: &ClusterImage, (id, epoch): (NodeId, i64)) -> bool {
    image.broker(id).is_some_and(|broker| broker.fenced && broker.epoch == epoch)
}

/// Covers the `absent` brokers where possible, and writes the files that are out of date. `absent` has the id and epoch
/// of each broker that has been fenced for a session timeout. Returns the run, which is this process's entry in
/// `vltava-run`. `before` is the result of the previous call.
fn record(node: &Node, before: Option<Run>, mut absent: Vec<(NodeId, i64)>) -> Run {
    let image = Arc::clone(&node.cluster.image());
    // `reports` is what this broker knows about the completeness of its logs, including the covered brokers that it has
    // inherited.
    let reports = &node.directories.log_reports;
    // A synced run has fsynced every record that it has acknowledged. That is established below.
    let is_synced = false;
    let first = || Run::new(node.cluster.broker_epoch(), is_synced, reports.covered().unwrap_or_default());
    let mut run = before.clone().unwrap_or_else(first);
    // To a starting process, a disk that was restored from a snapshot looks the same as a reboot. While such a replica
    // is unverified and can be elected, the next process must inherit the flag.
    run.has_rebooted = reports.has_unverified_replica();

    // A broker that has returned is no longer covered. An absent one is covered once this broker has fsynced all
    // committed records that they share.
    run.covered.retain(|broker| is_fenced(&image, *broker));
    absent.retain(|broker| !run.covered.contains(broker) && has_committed_records_of(&image, node.id, broker.0));
    if !absent.is_empty() && checkpoint(node) {
        run.covered.extend(absent);
    }
    reports.set_own_covered(run.covered.clone());

    // In the mode `Synced`, a record is fsynced before it is acknowledged.
    if !run.is_synced && Durability::named(node.settings.get_str("vltava.durability")) == Durability::Synced {
        // An earlier process with another mode may have left records in the page cache.
        run.is_synced = log_directories(node)
            .all(|directory| directory.previous_run().is_none_or(|earlier| earlier.is_synced))
            || checkpoint(node);
    }

    // The file also has a line with the end of each log, which a write updates. Compaction may have replaced the
    // segments of a log that gets no writes, so `record_end` updates the lines that are out of date.
    for partition in node.all_partitions().iter() {
        partition.log().record_end();
    }
    let logs = || node.all_partitions().iter().map(|partition| partition.log().clone()).collect();
    // `needs_run_record` is true if the file is absent or has grown too large.
    for directory in
        log_directories(node).filter(|directory| before.as_ref() != Some(&run) || directory.needs_run_record())
    {
        if let Err(error) = directory.record_run(&run, &logs) {
            tracing::debug!(directory = %directory.path().display(), %error, "cannot write vltava-run; retrying");
        }
    }
    run
}

/// Whether `node` is in the ISR of every partition that it shares with `other`, and each of these has a leader.
fn has_committed_records_of(image: &ClusterImage, node: NodeId, other: NodeId) -> bool {
    let partitions = image.topics().flat_map(|topic| topic.partitions.values());
    let mut shared =
        partitions.filter(|partition| partition.replicas.contains(&node) && partition.replicas.contains(&other));
    shared.all(|partition| partition.has_leader() && partition.isr.contains(&node))
}

/// Fsyncs all logs and writes their recovery points. Returns whether that has succeeded in every directory.
fn checkpoint(node: &Node) -> bool {
    let grouped = node.directories.grouped(&node.all_partitions());
    grouped.iter().all(|(directory, logs)| directory.checkpoint(logs).is_ok())
}
