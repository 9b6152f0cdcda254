//! The problems of this broker's logs. `logs` and `strays` raise what they find, and return it.
//!
//! A *stray* is a directory of records that the broker does not serve. An *incomplete* log lacks segments. A *failback*
//! returns from a standby cluster to the original one.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use broker_state::node::Node;
use conditions::table::logs::*;
use conditions::table::store::STORE_FAILING;
use conditions::{Condition, Kind};
use metadata::ClusterImage;
use replica_manager::directories::Remains;
use replica_manager::partition::LaterStart;
use storage::{Log, LogDirectory, StorageError, Stray, Truncation};
use types::TopicPartition;

const FAILBACK: &str = "a failback removed them, because the other cluster had not copied them before its failover; \
                        they can be sent again once the failback's mirror is promoted";

const REPLACED: &str = "it lacked segments or its topic id, and is deleted once the replica has the same batches \
                        again; if it stays, it may have the only copy of some records";

const RESTART_ALL: &str = "stop the brokers of all replicas, and then start them";

/// Which offsets an incomplete log has, and the remedy if no replica has a whole one.
fn incomplete_cause(node: &Node, name: &TopicPartition, remains: &Remains) -> String {
    const MAX_HOLES: usize = 4;
    let Remains { end, holes } = remains;
    let TopicPartition { topic, partition } = name;
    let mut offsets = match end.start_offset < end.offset {
        true => format!("offsets {} to {}", end.start_offset, end.offset - 1),
        false => "no records".to_owned(),
    };
    if !holes.is_empty() {
        let listed: Vec<_> =
            holes.iter().take(MAX_HOLES).map(|hole| format!("{} to {}", hole.start, hole.end - 1)).collect();
        let more = if holes.len() > MAX_HOLES { " and more" } else { "" };
        offsets = format!("{offsets} except {}{more}", listed.join(", "));
    }

    format!(
        "segments of {name} were removed, and broker {} has {offsets}; if it has no leader although all its brokers \
         run, `vltava partitions elect --unclean {topic}:{partition}` elects the log that ends last, or a whole \
         one before one with a hole, and the other replicas save what that lacks if they have the space",
        node.id
    )
}

/// The cause of the condition for a corrupt log. Missing segments have remedies of their own, which the cause names.
fn corruption_cause(log: &Log) -> String {
    let TopicPartition { topic, partition } = log.partition();
    // `end` is the offset after the first segments, if their files were removed.
    let Some(end) = log.missing_start_end() else {
        if !log.has_removed_segment() {
            return CORRUPT_LOG.usual_cause.to_owned();
        }
        return format!(
            "segment files in the middle of {topic}-{partition} were removed, and no other replica has supplied the \
             records yet; to compare what the replicas have, {RESTART_ALL}"
        );
    };
    // DeleteRecords works only for a topic whose cleanup policy deletes.
    let deletion = match log.options().delete {
        true => {
            format!("; to give them up on all replicas, run `vltava topics delete-records {topic}:{partition}={end}`")
        }
        false => String::new(),
    };
    format!(
        "the segment files of {topic}-{partition} before offset {end} were removed, and no other replica has supplied \
         the records yet; to keep those that any replica has, {RESTART_ALL}{deletion}"
    )
}

/// The replicas that were opened without their first segments, and wait for an election.
fn waiting_replicas(node: &Node, image: &ClusterImage) -> Vec<Condition> {
    let leaderless = node.directories.log_reports.leaderless().map(|(_, keys)| keys).unwrap_or_default();
    let waiting = leaderless.into_iter().filter_map(|((topic_id, number), _)| {
        let registration = image.topic_by_id(topic_id)?.partitions.get(&number)?;
        let replica = node.broker().partitions.topic_by_id(topic_id)?.partition(number)?;
        let remains = node.directories.remains_of_open(&replica, registration, node.id)?;
        let name = replica.log().partition();
        let path = replica.log().path();
        Some(about(&CORRUPT_LOG, name, &incomplete_cause(node, name, &remains)).path(path.display()))
    });
    waiting.collect()
}

fn about(kind: &'static Kind, name: &TopicPartition, cause: &str) -> Condition {
    kind.because(cause).partition(&name.topic, name.partition)
}

/// The logs, truncated records and journals that were set aside. Lists the directories, and returns `None` if that
/// fails.
pub(crate) fn strays(node: &Node) -> Option<Vec<Condition>> {
    let online = node.directories.with_metadata().filter(|directory| directory.failure().is_none());
    let (listings, journals): (Vec<_>, Vec<_>) =
        online.map(|directory| (needed_strays(node, directory), directory.corrupt_journals())).unzip();
    let is_complete = listings.iter().all(Result::is_ok);
    // The kind of condition follows from why the records were truncated. `None` is a log that was set aside as a whole.
    let found = listings.into_iter().flatten().flatten().map(|stray| {
        let kind = match stray.truncation {
            Some(Truncation::Committed) => &TRUNCATED_COMMITTED,
            Some(Truncation::Unconfirmed) => &TRUNCATED_UNCONFIRMED,
            Some(Truncation::AfterOutage) => &TRUNCATED_AFTER_OUTAGE,
            Some(Truncation::Unapplied) => &JOURNAL_UNPLACED,
            Some(Truncation::Refetched) | None => &STRAY_LOG,
        };
        let cause = if stray.is_replaced { REPLACED } else { kind.usual_cause };
        let cause = if stray.is_from_failback { FAILBACK } else { cause };
        about(kind, &stray.partition, cause).path(stray.path.display())
    });
    let corrupt = |path: PathBuf| CORRUPT_JOURNAL.because(CORRUPT_JOURNAL.usual_cause).path(path.display());
    let found: Vec<Condition> = found.chain(journals.into_iter().flatten().map(corrupt)).collect();

    if !is_complete {
        // A lack of file descriptors, for example, must not clear a condition. So this only adds, whereas `set`
        // replaces all.
        for condition in found {
            node.surveyed.strays.raise(condition);
        }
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

/// The problems of this broker's logs, apart from the strays. Only a broker may call it.
/// Each problem is a `Condition`, which `vltava cluster health` shows. The result replaces that of the previous call.
pub(crate) fn logs(node: &Node) -> Vec<Condition> {
    let mut found = Vec::new();
    let mut has_tiered = false;
    let image = node.cluster.image();
    let usual = |kind: &'static Kind, name: &TopicPartition| about(kind, name, kind.usual_cause);

    // These logs are corrupt and out of use. The corrupt ones that are still in use follow below.
    for (name, path) in node.directories.damaged_paths() {
        // `remains` is present if the log only lacks segments, and says which offsets it still has.
        let cause = match node.directories.remains(&name.topic, name.partition) {
            Some(remains) => incomplete_cause(node, &name, &remains),
            None => CORRUPT_LOG.usual_cause.to_owned(),
        };
        found.push(about(&CORRUPT_LOG, &name, &cause).path(path.display()));
    }

    found.extend(waiting_replicas(node, &image));

    let partitions = &node.broker().partitions;
    // A topic is flooded if it has too many producer ids. It then rejects new producers, or evicts idle ones.
    for topic in node.memory.logs.flooded_topics(node.clock.monotonic()) {
        let kind = if topic.is_rejecting { &PRODUCERS_REJECTED } else { &PRODUCERS_EVICTED };
        // The partition with the most producers stands for the topic.
        let count = image.topic(&topic.name).map_or(0, |known| known.partitions.len() as i32);
        let local = partitions.topic(&topic.name);
        let replicas = (0..count).filter_map(|number| local.as_ref()?.partition(number));
        let largest = replicas.max_by_key(|replica| replica.log().producer_count());
        found.extend(largest.map(|replica| usual(kind, replica.log().partition())));
    }

    // `has_had_alerts` is set once a replica has had a problem that the visit finds. That includes a tiered replica on
    // a broker without an object store, which is the only case in which `has_tiered` matters.
    if partitions.activity().has_had_alerts.load(Ordering::Relaxed) {
        partitions.for_each(|partition| {
            let log = partition.log();
            has_tiered |= log.is_tiered();
            if partition.is_damaged() {
                found.push(about(&CORRUPT_LOG, log.partition(), &corruption_cause(log)).path(log.path().display()));
            }
            // This follower's log starts later than its leader's. In both states, the leader has confirmed that it
            // keeps the earlier records.
            if matches!(partition.later_start(), Some(LaterStart::Confirmed | LaterStart::Replaceable)) {
                found.push(usual(&MISSING_RECORDS, log.partition()).path(log.path().display()));
            }
            // Compaction keeps expired tombstones and transaction markers until the replicas on these brokers have
            // caught up.
            let awaited = log_upkeep::compaction::awaited(&image, partition);
            found.extend(awaited.into_iter().map(|broker| usual(&COMPACTION_WAITS, log.partition()).node(broker)));
        });
    }

    found.extend(super::losses::conditions(node, &image));
    found.extend(store(node, has_tiered));
    node.surveyed.logs.set(found.iter().cloned());
    found
}

/// Whether this broker is elected for a partition of `__consumer_offsets` that a restore has left in the bucket.
fn awaits_restored_offsets(node: &Node) -> bool {
    let image = node.cluster.image();
    let Some(topic) = image.topic(types::CONSUMER_OFFSETS) else { return false };
    let Some(replicas) = node.broker().partitions.topic(types::CONSUMER_OFFSETS) else { return false };
    topic.partitions.iter().filter(|(_, registration)| registration.leader == node.id).any(|(number, registration)| {
        replicas
            .partition(*number)
            .is_some_and(|replica| remote_storage::wal::needs_rebuild(&replica, registration, &image))
    })
}

/// The conditions of the object store: it fails, or this broker needs one and has none.
fn store(node: &Node, has_tiered: bool) -> Vec<Condition> {
    const NO_STORE: &str = "it has replicas of tiered topics, but no vltava.store.url";
    const NO_OFFSETS: &str = "it has no vltava.store.url, so it cannot read the restored group offsets, and \
                              __consumer_offsets has no leader";
    match &node.broker().remote {
        Some(remote) => Vec::from_iter(remote.failure().map(|failure| STORE_FAILING.because(failure))),
        None if has_tiered || awaits_restored_offsets(node) => {
            let cause = if has_tiered { NO_STORE } else { NO_OFFSETS };
            // The claim is the metadata's record of which store the cluster uses, so the remedy can name its URL.
            let claim = node.cluster.image().store_claim();
            let wrong_url = claim.map(|claim| remote_storage::remote::wrong_url(&claim, cause));
            wrong_url.into_iter().chain([STORE_FAILING.because(cause)]).collect()
        }
        None => Vec::new(),
    }
}
