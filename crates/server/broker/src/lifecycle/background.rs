//! Background work: the services of the cluster, and periodic work such as retention and checkpoints.

use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use broker_state::authentication::Bearer;
use broker_state::node::Node;
use conditions::Condition;
use conditions::table::nodes::SLOW_METADATA_FSYNC;
use controller_client::live_config::LiveConfig;
use log_upkeep::compaction;
use log_upkeep::moves;
use replica_manager::partition::Partition;
use runtime::Descriptors;
use storage::{Log, LogDirectory, StorageError};
use tasks::TaskGroup;
use tokio::sync::mpsc::UnboundedReceiver;
use types::CLUSTER_METADATA;

use super::{history, log_memory, room};
use crate::survey::Survey;

/// The interval between checks of the producer state's memory, and between expiries of the clients' pushed metrics.
const MEMORY_CHECK: Duration = Duration::from_secs(30);

/// The interval of the frequent work, such as the checks of logs with `flush.ms` or padding.
const FLUSH_CHECK: Duration = Duration::from_secs(1);

/// The maximum number of idle logs that one round closes. Each takes a few fsyncs, and a shutdown waits for the round.
const MAX_CLOSED_PER_ROUND: u64 = 500;

/// The interval between checks of the key store and trust store files.
const STORES_CHECK: Duration = Duration::from_secs(10);

/// Starts what must run before the node joins the cluster. A task of `spawn_to_end` watches the group's token itself,
/// and a stop waits for it.
pub(super) fn start_services(node: &Arc<Node>, group: &TaskGroup, isr_changes: UnboundedReceiver<Arc<Partition>>) {
    // The failure detector probes the other nodes, and the self-check watches this node's disks and metadata.
    group.spawn(node.detector.clone().run());
    group.spawn_to_end(super::self_check::run(node.clone(), group.token().clone()));
    // When this controller becomes active, it fences the brokers that this node has already found dead.
    group.spawn(node.liveness.clone().fence_lost_brokers_on_activation(node.lost_brokers.clone()));
    // Refresh the signing keys of the OAUTHBEARER listeners.
    for keys in node.listener_security.iter().filter_map(|security| security.bearer().and_then(Bearer::keys)) {
        group.spawn(async move { keys.keep_current().await });
    }

    // A node may be waiting for its quorum because of a certificate that is about to be replaced.
    if node.listener_security.iter().any(|security| security.encryption().is_some()) {
        repeat_blocking(node, group, STORES_CHECK, reload_certificates);
    }

    let Some(broker) = &node.broker else { return };
    // `keep_time` runs the timers of the coordinators, such as session and transaction timeouts.
    let groups = broker.groups.clone();
    let transactions = broker.transactions.clone();
    group.spawn(async move { groups.keep_time().await });
    group.spawn(async move { transactions.keep_time().await });
    let share_state = broker.persister.coordinators.clone();
    group.spawn(async move { share_state.keep_time().await });

    // The writer of transaction markers, the submission of ISR changes, tiered storage, and the check for lagging
    // followers.
    group.spawn_to_end(broker.markers.clone().run(group.token().clone()));
    group.spawn(broker.isr.clone().send_changes(isr_changes));
    broker.remote.iter().for_each(remote_storage::tier::start);
    group.spawn(broker.isr.clone().check_lag(tasks::millis(node.settings.get_long("replica.lag.time.max.ms"))));
}

/// Starts the periodic work of a node that has joined the cluster. Its tasks belong to `group`, and stop with it.
pub(super) fn start_periodic_work(node: &Arc<Node>, group: &TaskGroup) {
    // An interval from the settings, limited to between 1 ms and one day.
    let every = |key: &str| Duration::from_millis(node.settings.get_long(key).clamp(1, 86_400_000) as u64);
    // Watch the free space and the health of the disks.
    group.spawn(room::watch(node.clone(), group.clone()));
    repeat_blocking(node, group, every("log.retention.check.interval.ms"), retain);

    // One task for each directory, so that a slow disk does not delay the others. `with_metadata` includes a separate
    // directory of the metadata log.
    for directory in node.directories.with_metadata().cloned() {
        let interval = every("log.flush.offset.checkpoint.interval.ms");
        group.spawn(super::checkpoints::run(node.clone(), group.clone(), directory, interval));
    }

    // The digest of the checkpointed high watermarks; 0 forces the next checkpoint.
    let written = Arc::new(AtomicU64::new(0));
    repeat_blocking(node, group, every("replica.high.watermark.checkpoint.interval.ms"), move |node| {
        high_watermarks(node, &written);
    });

    repeat_blocking(node, group, every("producer.id.expiration.check.interval.ms"), |node| {
        for partition in node.all_partitions() {
            partition.log().expire_producers();
        }
    });
    repeat_blocking(node, group, FLUSH_CHECK, |node| {
        check_journals(node);
        flush(node);
        trim(node);
        // This keeps the indexes and the caches of the logs' latest records within their memory limit.
        log_memory::shrink_indexes(node);
    });
    repeat_blocking(node, group, FLUSH_CHECK, |node| {
        spare_descriptors(node);
        // Each replica's traffic is sampled whenever the rates that the web console shows begin a new interval.
        if let Some(broker) = &node.broker
            && node.activity.sample_if_due(&broker.partitions, &node.metrics.requests, &node.cluster)
        {
            node.sample_traffic();
        }
    });
    repeat_blocking(node, group, MEMORY_CHECK, |node| {
        // Where memory is short, this expires idle producers early.
        log_memory::forget_producers(node);
        if let Some(broker) = &node.broker {
            broker.telemetry.expire(&node.cluster.image(), node.clock.monotonic());
        }
    });

    // Conditions are the problems that the node reports, and `tick` announces those that have lasted long enough. This
    // has its own task, apart from the survey, which can wait for a disk.
    let raiser = node.conditions.raiser();
    repeat_blocking(node, group, FLUSH_CHECK, move |node| {
        // `set` raises this condition, or clears it for `None`.
        raiser.set(slow_metadata_fsync(node));
        node.conditions.tick();
    });

    // The survey inspects the node's state and raises conditions.
    let survey = parking_lot::Mutex::new(Survey::new(node));
    repeat_blocking(node, group, FLUSH_CHECK, move |node| {
        survey.lock().run_if_due(node);
        if let Some(broker) = &node.broker {
            // Store which clients have newly written or read each topic, so that a crash forgets almost none.
            node.activity.save_users(&broker.partitions, &node.cluster, node.clock.now_ms());
        }
    });

    // Write this node's administrative changes to the internal topic that keeps the history of such changes.
    group.spawn(history::write(node.clone(), group.clone()));
    // The balancer moves replicas by itself. A controller plans the moves, and a broker reports its disks for that.
    super::balancer::start(node, group);

    let Some(broker) = &node.broker else { return };
    group.spawn(compaction::run(broker.compaction.clone(), group.clone()));
    group.spawn(survey_coordinators(node.clone()));
    // The scrubber scans the logs for corruption and repairs them.
    broker.scrubber.start();
    // The write-ahead log in the object store serves the diskless topics and the backup.
    if let Some(wal) = &broker.wal {
        wal.start();
    }
    // Report the directory of each replica to the controller.
    group.spawn(moves::keep_reported(broker.moves.clone()));
    // Mirrors copy topics from other clusters. The sampler measures the lag of the groups that this broker coordinates.
    group.spawn(broker.mirrors.clone().run());
    group.spawn(super::lag_sampler::run(node.clone(), group.clone()));

    // Remove the files that an earlier process has left behind, and resume its moves between directories. The work
    // continues after its handle is dropped.
    let directories = node.directories.clone();
    let all_moves = broker.moves.clone();
    drop(group.blocking(move || {
        let moving = directories.remove_leftovers();
        moving.into_iter().for_each(|(target, partitions)| moves::resume(&all_moves, partitions, target));
    }));
}

/// The condition for a voter whose fsyncs of the metadata log are slow. An observer repeats its leader's report.
fn slow_metadata_fsync(node: &Node) -> Option<Condition> {
    let (voter, took) = node.kraft.slow_fsync(node.id)?;
    Some(SLOW_METADATA_FSYNC.because(format!("an fsync has taken {:.1} s", took.as_secs_f64())).node(voter))
}

/// Raises the conditions of the coordinators and share partitions for as long as the broker runs.
async fn survey_coordinators(node: Arc<Node>) {
    let broker = node.broker();
    let survey = coordinators::survey::Survey {
        groups: &broker.groups,
        transactions: &broker.transactions,
        markers: &broker.markers,
        shares: &broker.share_partitions,
        brokers: &broker.coordinators,
    };
    // The survey never returns, so its result has no value to match.
    match survey.run().await {}
}

/// Reloads key stores and trust stores that have changed, for the listeners and for new connections to other nodes.
fn reload_certificates(node: &Node) {
    let mut has_reloaded = false;
    for encryption in node.listener_security.iter().filter_map(|security| security.encryption()) {
        // This reloads the changed files, and returns whether there were any.
        has_reloaded |= encryption.look_at_files();
    }
    if has_reloaded {
        node.peers.reconfigure(&LiveConfig::of(&node.cluster.image(), node.id).settings(&node.settings));
    }
}

/// Repeats work that waits for the disk.
fn repeat_blocking(node: &Arc<Node>, group: &TaskGroup, every: Duration, work: impl Fn(&Node) + Send + Sync + 'static) {
    let work: Arc<dyn Fn(&Node) + Send + Sync> = Arc::new(work);
    let node = node.clone();
    let runner = group.clone();
    group.spawn(async move {
        loop {
            // Frequent work shares one wake-up. Rare work can be heavy, so the nodes must not start it together.
            let aligned = tasks::until_multiple(node.clock.now_ms(), every);
            tasks::sleep(if every == FLUSH_CHECK { aligned } else { every }).await;
            let node = node.clone();
            let work = work.clone();
            // An error means that the work panicked; the next round tries again.
            let _ = runner.blocking(move || work(&node)).await;
        }
    });
}

/// Returns the logs of each online directory. An offline directory accepts no writes, and has already reported its
/// failure.
fn usable(node: &Node) -> impl Iterator<Item = (Arc<LogDirectory>, Vec<Arc<Log>>)> {
    let grouped = node.directories.grouped(&node.all_partitions());
    grouped.into_iter().filter(|(directory, _)| directory.failure().is_none())
}

/// Deletes the segments that retention no longer keeps.
pub fn retain(node: &Node) {
    let now_ms = node.clock.now_ms();
    // Remember each log start offset, to find those that retention moves.
    let starts: Vec<_> =
        node.all_partitions().into_iter().map(|partition| (partition.log_start(), partition)).collect();
    for log in usable(node).flat_map(|(_, logs)| logs) {
        node.directories.retain(&log, now_ms);
        // Reading an old segment opens its file, and nothing else closes it.
        log.release_files();
    }

    let moved: Vec<_> = starts
        .into_iter()
        .filter(|(start, partition)| partition.log_start() != *start)
        .map(|(_, partition)| partition)
        .collect();
    if moved.is_empty() {
        return;
    }

    // Store the new log start offsets before the followers see them. Otherwise a power failure can bring the segments
    // back, and the followers would then seem to have lost records. An offset that cannot be stored is announced too,
    // because its segments are already deleted.
    for (directory, logs) in node.directories.grouped(&moved) {
        if let Err(error) = directory.store_log_starts(&logs) {
            tracing::debug!(directory = %directory.path().display(), %error, "cannot checkpoint the log start offsets");
        }
    }
    for partition in moved.iter() {
        partition.announce_log_start();
    }
}

/// If logs cannot be opened for lack of file descriptors, closes unused files and some idle logs.
fn spare_descriptors(node: &Node) {
    // The level `Few` begins when three quarters of the descriptors are in use.
    if Descriptors::now() < Descriptors::Few {
        return;
    }
    let logs: Vec<Arc<Log>> = usable(node).flat_map(|(_, logs)| logs).collect();
    for log in logs.iter() {
        log.release_files();
    }

    let limit = runtime::open_file_limit();
    // A log that fails here has reported that. The metadata log is never idle for long.
    let closed =
        logs.iter().filter(|log| &*log.partition().topic != CLUSTER_METADATA && log.close_if_idle().unwrap_or(false));
    // The iterator is lazy, so `take` limits how many logs this round closes.
    closed.take((limit / 16).min(MAX_CLOSED_PER_ROUND) as usize).for_each(drop);
}

/// Checkpoints the high watermarks. `written` is a digest of those in the files, so that an idle node does not format
/// the same lines repeatedly.
fn high_watermarks(node: &Node, written: &AtomicU64) {
    // `take` reads and clears the flag that a high watermark may have moved.
    let has_moved = node.broker.as_ref().is_some_and(|broker| broker.partitions.activity().high_watermarks.take());
    if !has_moved && written.load(Ordering::Relaxed) != 0 {
        return;
    }

    let mut digest = DefaultHasher::new();
    for partition in node.all_partitions().iter() {
        digest.write_i64(partition.log().high_watermark());
    }
    if written.swap(digest.finish(), Ordering::Relaxed) == digest.finish() {
        return;
    }

    for (directory, logs) in usable(node) {
        if let Err(error) = directory.write_high_watermarks(&logs) {
            tracing::error!(directory = %directory.path().display(), %error, "cannot checkpoint the high watermarks");
            // Forget the digest, so that the next round tries again.
            written.store(0, Ordering::Relaxed);
        }
    }
}

/// Detects a removed journal file in each online directory, and then fsyncs the segments whose records it protected.
fn check_journals(node: &Node) {
    for directory in node.directories.with_metadata().filter(|directory| directory.failure().is_none()) {
        // A failure takes the directory offline, which reports it.
        let _ = directory.check_journal();
    }
}

/// Fsyncs the logs that are due under `flush.ms` or `flush.messages`.
fn flush(node: &Node) {
    let now_ms = node.clock.now_ms();
    // The flag says that a topic may have such a rule, which saves an idle broker from visiting all topics. `take`
    // clears it.
    let Some(broker) = node.broker.as_ref().filter(|broker| broker.partitions.activity().flush_rules.take()) else {
        return;
    };
    let mut topics = broker.partitions.topics();
    topics.retain(|topic| topic.has_flush_rule());
    // Keep the flag set while a topic has a rule.
    if !topics.is_empty() {
        broker.partitions.activity().flush_rules.raise();
    }
    for partition in topics.iter().flat_map(|topic| topic.partitions()) {
        // An offline directory has already reported its failure.
        if partition.log().needs_sync(now_ms)
            && let Err(error) = partition.log().sync()
            && !matches!(error, StorageError::Offline { .. })
        {
            tracing::error!(%partition, %error, "cannot fsync a log");
        }
    }
}

/// Truncates the zero padding that busy logs write ahead of their end, once they have become quiet.
fn trim(node: &Node) {
    // A directory's flag says that one of its logs may have padding, which saves an idle node from visiting all logs.
    // Use `count` instead of `any`, so that the flag of every directory is reset.
    if node.directories.with_metadata().filter(|directory| directory.take_padding_flag()).count() == 0 {
        return;
    }
    for log in usable(node).flat_map(|(_, logs)| logs) {
        if let Err(error) = log.trim_padding_if_quiet() {
            tracing::error!(partition = %log.partition(), %error, "cannot truncate the zero padding of a log");
        }
    }
}
