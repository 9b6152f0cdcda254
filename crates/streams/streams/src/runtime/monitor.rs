//! The supervisor's periodic work: it watches the topics for the stream threads, and deletes unused stores.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vltava_client::{
    CompressionType, ConfigEntry, ConfigResource, DescribeConfigs, Execution, KeyWarning, TopicPartition,
};

use super::clients::{Admin, SupervisorAdmin};
use super::error::Fault;
use super::instance::Instance;
use super::storage::{NO_ORIGIN, Storage};
use super::topics::{self, Ranges, Topics};
use super::{State, StreamsError};
use crate::store::{Disk, StoreName};
use crate::topology::{TopicId, TopicKind};

/// How often the ids and the offsets of the topics are read.
pub(super) const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const CONFIG_CHECK_INTERVAL: Duration = Duration::from_secs(30);
const MIN_CLEANUP_INTERVAL: Duration = Duration::from_secs(1);

/// The inputs and internal topics, with the log start offsets and high watermarks of this instance's changelogs.
pub(super) struct Snapshot {
    /// The time before the first request.
    pub started: Instant,
    pub topics: Topics,
    pub ranges: Ranges,
}

/// Publishes a `Snapshot` in each `TOPIC_CHECK_INTERVAL`, and never returns. Neither the producer nor the consumers
/// report that a topic was recreated or a changelog truncated, so the stream threads detect that from the snapshot's
/// topic ids and offsets. This also creates internal topics again that were deleted.
pub(super) async fn watch_topics(instance: &Instance, admin: &Admin, storage: &Storage) -> Result<(), Fault> {
    let mut has_had_tasks = false;
    loop {
        sleep(TOPIC_CHECK_INTERVAL).await;
        // In-memory stores are kept for a while after their task has left, and this frees the expired ones. It is
        // skipped during a rebalance, in which the task may still return.
        if instance.status.borrow().state == State::Running {
            storage.free_released();
        }

        let started = Instant::now();
        // `look_up` returns the topics that exist. The closure marks all as required, so it waits a moment for a
        // missing one. A failure skips this round.
        let Ok(topics) = topics::look_up(admin, topics::all_names(instance), |_| true).await else { continue };
        let tasks = instance.metrics().tasks.into_iter();
        has_had_tasks |= tasks.len() > 0;
        // A topic is missing if the look-up has returned fewer than all. A producer waits for a deleted topic, and the
        // leader of a classic group takes minutes to notice it. So the instance creates the missing internal topics
        // itself, and the next round repeats a failed attempt. Before the first assignment, that is left to the group.
        if has_had_tasks
            && topics.len() < topics::all_names(instance).len()
            && let Ok(planned) = topics::plan(admin, &instance.subtopologies).await
        {
            admin
                .create_topics(
                    planned.missing_topics.iter().map(topics::new_topic).collect::<Vec<_>>(),
                    Execution::Apply,
                )
                .await;
        }

        let changelogs =
            tasks.flat_map(|task| topics::changelogs(&instance.subtopologies[task.subtopology], task.partition));
        let ranges =
            topics::ranges(admin, changelogs.filter(|changelog| topics.contains_key(&*changelog.topic)).collect());
        // A snapshot without offsets still shows the ids, so a slow or failed listing does not hold it up.
        let ranges = tokio::time::timeout(TOPIC_CHECK_INTERVAL, ranges).await.ok().and_then(Result::ok);
        instance.snapshot.send_replace(Some(Snapshot { started, topics, ranges: ranges.unwrap_or_default() }));
    }
}

/// Reads the topics' configurations again in each `CONFIG_CHECK_INTERVAL`. It never returns.
pub(super) async fn watch_configs(instance: &Instance, admin: &SupervisorAdmin) -> Result<(), Fault> {
    loop {
        sleep(CONFIG_CHECK_INTERVAL).await;
        read_configs(instance, admin).await;
    }
}

/// Updates the limits of the output topics, and reports the `topic.*` keys that an existing topic does not have.
/// Without the permission DescribeConfigs, only the producer's limits apply.
pub(super) async fn read_configs(instance: &Instance, admin: &SupervisorAdmin) {
    let Instance { plan, config, .. } = instance;
    let resources = plan.topics.iter().map(|topic| ConfigResource::topic(&*topic.name));
    let described = admin.describe_configs(resources.clone(), DescribeConfigs::default()).await;
    for (index, (topic, resource)) in plan.topics.iter().zip(resources).enumerate() {
        let Some(Ok(entries)) = described.get(&resource) else { continue };
        let values: BTreeMap<_, _> = entries
            .iter()
            .filter_map(|ConfigEntry { name, value, .. }| Some((name.as_str(), value.as_deref()?)))
            .collect();

        // The topic's limit applies after compression, so a task can check it only for uncompressed batches.
        let max_bytes =
            values.get("max.message.bytes").filter(|_| config.producer.compression == CompressionType::None);
        let is_compacted = values.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
        let lag = values.get("min.compaction.lag.ms").and_then(|value| value.parse().ok()).unwrap_or(0);
        // Exactly-once commits save the compaction lag, because a rollback relies on it.
        instance.compaction_lags.lock().insert(topic.name.to_string(), is_compacted.then_some(lag));
        // A topic's id is its index in the plan. The flag says whether the topic is compacted.
        instance.limits.set(
            TopicId(index),
            max_bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or(usize::MAX),
            is_compacted,
        );

        // Internal topics get the `topic.*` keys only when they are created. The topology's fixed keys never take them.
        for (key, wanted) in config.topic_configs.iter().filter(|_| topic.kind != TopicKind::External) {
            let Some(found) = values.get(key.as_str()).filter(|_| !topic.fixed_keys.contains(key)) else { continue };
            // Spaces in a list, such as `compact, delete`, make no difference.
            if found.replace(' ', "") != wanted.replace(' ', "") {
                let detail = format!(": {} already exists with {key}={found}; alter that topic", topic.name);
                instance.warn(KeyWarning::WithoutEffect(format!("topic.{key}")), &detail);
            }
        }
    }
}

/// Deletes the state of tasks that have moved to other instances.
/// A store is deleted if it has stayed closed for a whole `state.cleanup.delay.ms`, and its changelog can restore it.
pub(super) async fn delete_unused_state(
    instance: &Instance,
    admin: &Admin,
    disk: Option<&Arc<Disk>>,
) -> Result<(), Fault> {
    let Some(disk) = disk else { return Ok(()) };
    // The stores that were not open in the previous round.
    let mut unused = BTreeSet::new();
    loop {
        sleep(instance.config.state_cleanup_delay.max(MIN_CLEANUP_INTERVAL)).await;
        // While the instance rebalances or restores, a closed store may be about to open.
        if instance.status.borrow().state != State::Running {
            continue;
        }
        let mut deletable = BTreeSet::new();
        for store in unused {
            // If the check fails, the store is kept, because it may be the only copy.
            if is_in_changelog(instance, admin, disk, &store).await.unwrap_or(false) {
                deletable.insert(store);
            }
        }
        let disk = disk.clone();
        // This deletes those of `deletable` that have not been open since the previous round, and returns the other
        // closed stores.
        let deleted = tokio::task::spawn_blocking(move || disk.delete_unused(&deletable)).await;
        unused = deleted.map_err(|error| StreamsError::System(error.to_string()))??;
    }
}

/// Whether the changelog still has what the store was built from. A store without a changelog is not meant to last.
/// So the result is true for such a store, and for one that has saved no offset.
async fn is_in_changelog(
    instance: &Instance,
    admin: &Admin,
    disk: &Disk,
    (store, partition): &StoreName,
) -> Result<bool, Fault> {
    // The origin is the id of the topic that the store was built from.
    let origin = disk.origin(store, *partition)?.filter(|origin| *origin != NO_ORIGIN);
    let Some((origin, position)) = origin.zip(disk.offset(store, *partition)?) else { return Ok(true) };

    let name = format!("{}-{store}-changelog", instance.id);
    // The topic does not count as required, so the look-up does not wait for it. Another id means that it was
    // recreated.
    if topics::look_up(admin, [name.clone()].into(), |_| false).await?.get(&name).is_none_or(|topic| topic.id != origin)
    {
        return Ok(false);
    }

    let expires = topics::has_retention(&instance.subtopologies, &name);
    let ranges = topics::ranges(admin, vec![TopicPartition::new(name.as_str(), *partition)]).await?;
    // The changelog must reach the store's offset. It must also have its first records, unless retention may delete
    // them.
    Ok(ranges.values().all(|range| position <= range.end && (expires || range.start == 0)))
}
