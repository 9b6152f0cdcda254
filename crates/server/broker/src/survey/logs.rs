//! The problems of this broker's logs. Both functions raise what they find, and return it.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use broker_state::node::Node;
use conditions::table::logs::*;
use conditions::table::store::STORE_FAILING;
use conditions::{Condition, Kind};
use replicas::partition::LaterStart;
use storage::{Log, LogDirectory, StorageError, Stray, Truncation};
use types::TopicPartition;

const FAILBACK: &str = "a failback removed them, because the other cluster had not copied them before its failover; \
                        they can be sent again once the failback's mirror is promoted";

const LATE_START: &str = "its first segments were removed; it is fetched again when another replica leads, or used \
                          without them when all brokers have started and none has a whole log";

/// `vltava log verify` cannot see that the first segments are missing, so the cause names the way on.
fn corruption_cause(log: &Log) -> String {
    let Some(end) = log.missing_start_end() else { return CORRUPT_LOG.usual_cause.to_owned() };
    let TopicPartition { topic, partition } = log.partition();
    let remedy = match log.options().delete {
        true => format!("run `vltava topics delete-records {topic}:{partition}={end}`"),
        false => "stop the brokers of all replicas, and then start them".to_owned(),
    };
    format!(
        "the segment files of {topic}-{partition} before offset {end} were removed, and no other replica has supplied \
         the records yet; to give them up, {remedy}"
    )
}

fn about(kind: &'static Kind, name: &TopicPartition, cause: &str) -> Condition {
    kind.because(cause).partition(&name.topic, name.partition)
}

/// The logs, truncated records and journals that were set aside. Lists the directories, and returns `None` if that fails.
pub(crate) fn strays(node: &Node) -> Option<Vec<Condition>> {
    let online = node.directories.with_metadata().filter(|directory| directory.failure().is_none());
    let (listings, journals): (Vec<_>, Vec<_>) =
        online.map(|it| (needed_strays(node, it), it.corrupt_journals())).unzip();
    let is_complete = listings.iter().all(Result::is_ok);
    let found = listings.into_iter().flatten().flatten().map(|stray| {
        let kind = match stray.truncation {
            Some(Truncation::Committed) => &TRUNCATED_COMMITTED,
            Some(Truncation::Unconfirmed) => &TRUNCATED_UNCONFIRMED,
            Some(Truncation::AfterOutage) => &TRUNCATED_AFTER_OUTAGE,
            Some(Truncation::Unplaced) => &JOURNAL_UNPLACED,
            Some(Truncation::Refetched) | None => &STRAY_LOG,
        };
        let cause = if stray.is_from_failback { FAILBACK } else { kind.usual_cause };
        about(kind, &stray.partition, cause).path(stray.path.display())
    });
    let corrupt = |path: PathBuf| CORRUPT_JOURNAL.because(CORRUPT_JOURNAL.usual_cause).path(path.display());
    let found: Vec<Condition> = found.chain(journals.into_iter().flatten().map(corrupt)).collect();
    if !is_complete {
        // A lack of file descriptors, for example, must not clear a condition.
        found.into_iter().for_each(|it| node.surveyed.strays.raise(it));
        return None;
    }
    node.surveyed.strays.set(found.iter().cloned());
    Some(found)
}

/// The strays of a directory, after the removal of the copies whose batches their replicas have again.
fn needed_strays(node: &Node, directory: &LogDirectory) -> Result<Vec<Stray>, StorageError> {
    let mut strays = directory.strays()?;
    strays.retain(|stray| {
        let topic = node.broker.as_ref().and_then(|broker| broker.partitions.topic(&stray.partition.topic));
        let Some(replica) = topic.and_then(|topic| topic.partition(stray.partition.partition)) else { return true };
        // After an error the copy stays, and the next survey tries again.
        !directory.remove_redundant_copy(stray, replica.log()).unwrap_or(false)
    });
    Ok(strays)
}

/// The logs in use. Only a broker has them.
pub(crate) fn logs(node: &Node) -> Vec<Condition> {
    let (mut found, mut has_tiered, image) = (Vec::new(), false, node.cluster.image());
    let usual = |kind: &'static Kind, name: &TopicPartition| about(kind, name, kind.usual_cause);
    for (name, path) in node.directories.damaged_paths() {
        let cause = if node.directories.has_late_start(&name) { LATE_START } else { CORRUPT_LOG.usual_cause };
        found.push(about(&CORRUPT_LOG, &name, cause).path(path.display()));
    }
    let partitions = &node.broker().partitions;
    for topic in node.memory.logs.flooded_topics(node.clock.monotonic()) {
        let kind = if topic.is_rejecting { &PRODUCERS_REJECTED } else { &PRODUCERS_EVICTED };
        // The partition with the most producers stands for the topic.
        let count = image.topic(&topic.name).map_or(0, |it| it.partitions.len() as i32);
        let local = partitions.topic(&topic.name);
        let replicas = (0..count).filter_map(|number| local.as_ref()?.partition(number));
        let largest = replicas.max_by_key(|it| it.log().producer_count());
        found.extend(largest.map(|it| usual(kind, it.log().partition())));
    }
    if partitions.activity().has_had_alerts.load(Ordering::Relaxed) {
        partitions.for_each(|partition| {
            let log = partition.log();
            has_tiered |= log.is_tiered();
            if partition.is_damaged() {
                found.push(about(&CORRUPT_LOG, log.partition(), &corruption_cause(log)).path(log.path().display()));
            }
            if matches!(partition.later_start(), Some(LaterStart::Confirmed | LaterStart::Replaceable)) {
                found.push(usual(&MISSING_RECORDS, log.partition()).path(log.path().display()));
            }
            let awaited = log_upkeep::compaction::awaited(&image, partition);
            found.extend(awaited.into_iter().map(|broker| usual(&COMPACTION_WAITS, log.partition()).node(broker)));
        });
    }
    found.extend(super::losses::conditions(node, &image));
    found.extend(store(node, has_tiered));
    node.surveyed.logs.set(found.iter().cloned());
    found
}

/// Is this broker elected for a partition of `__consumer_offsets` that a restore has left in the bucket?
fn awaits_restored_offsets(node: &Node) -> bool {
    let image = node.cluster.image();
    let Some(topic) = image.topic(types::CONSUMER_OFFSETS) else { return false };
    let Some(replicas) = node.broker().partitions.topic(types::CONSUMER_OFFSETS) else { return false };
    topic.partitions.iter().filter(|it| it.1.leader == node.id).any(|(number, registration)| {
        replicas.partition(*number).is_some_and(|it| object_storage::wal::needs_rebuild(&it, registration, &image))
    })
}

fn store(node: &Node, has_tiered: bool) -> Vec<Condition> {
    const NO_STORE: &str = "it has replicas of tiered topics, but no vltava.store.url";
    const NO_OFFSETS: &str = "it has no vltava.store.url, so it cannot read the restored group offsets, and \
                              __consumer_offsets has no leader";
    match &node.broker().remote {
        Some(remote) => {
            let problem = remote.problem().or_else(|| remote.store.failure().map(Into::into));
            Vec::from_iter(problem.map(|it| STORE_FAILING.because(it)))
        }
        None if has_tiered || awaits_restored_offsets(node) => {
            let cause = if has_tiered { NO_STORE } else { NO_OFFSETS };
            let claim = node.cluster.image().store_claim();
            let wrong_url = claim.map(|it| object_storage::remote::wrong_url(&it, cause));
            wrong_url.into_iter().chain([STORE_FAILING.because(cause)]).collect()
        }
        None => Vec::new(),
    }
}
