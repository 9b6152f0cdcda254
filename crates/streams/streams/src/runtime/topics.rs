//! Describes the topology's topics to the group, and looks them up in the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use streams_plan::{InternalTopic, Subtopology, TaskId};
use vltava_client::{ErrorCode, IsolationLevel, NewTopic, OffsetSpec, TopicPartition};

use super::StreamsConfig;
use super::clients::Admin;
use super::error::Fault;
use super::instance::Instance;
use crate::topology::{Plan, TopicId, TopicKind};

/// A broker may learn of a new topic a little later than the coordinator does.
const LOOKUP_ATTEMPTS: u32 = 20;
const LOOKUP_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct TopicInfo {
    pub id: [u8; 16],
    pub partitions: i32,
}

pub(super) type Topics = BTreeMap<String, TopicInfo>;

/// The log start offset and the high watermark of each partition.
pub(super) type Ranges = BTreeMap<TopicPartition, Range<i64>>;

/// Converts the sub-topologies of `plan`, the application's built topology, into the form that its group gets. The
/// lists are sorted, because the coordinator compares the topologies of the members.
pub(super) fn describe(plan: &Plan, config: &StreamsConfig) -> Vec<Subtopology> {
    let name = |topic: &TopicId| plan.topics[topic.0].name.to_string();
    // An external topic is an input or output topic that the user creates. Any other source or sink is a repartition
    // topic.
    let is_external = |topic: &&TopicId| plan.topics[topic.0].kind == TopicKind::External;
    // The application's `topic.*` keys override an internal topic's configuration, except for the keys that the
    // topology fixes.
    let internal = |id: &TopicId| {
        let topic = &plan.topics[id.0];
        let mut configs = topic.configs.clone();
        configs.extend(config.topic_configs.clone().into_iter().filter(|(key, _)| !topic.fixed_keys.contains(key)));
        // A partition count of 0 lets the group derive it, and a replication factor of 0 is the cluster's default.
        let partitions = if let TopicKind::Repartition { partitions: Some(count) } = topic.kind { count } else { 0 };
        let replication_factor = config.replication_factor.unwrap_or(0);
        InternalTopic { name: name(id), partitions, replication_factor, configs: configs.into_iter().collect() }
    };
    let sorted = |mut topics: Vec<TopicId>| {
        topics.sort_by_key(name);
        topics
    };

    let mut described = Vec::new();
    for (index, subtopology) in plan.subtopologies.iter().enumerate() {
        let sources = sorted(subtopology.sources.iter().map(|(topic, _)| *topic).collect());
        let sinks = sorted(subtopology.sinks.iter().copied().collect());
        // A store has no changelog if that is disabled.
        let changelogs = sorted(subtopology.stores.iter().filter_map(|store| plan.stores[store.0].changelog).collect());
        // The topics of a co-partition group must have the same partition count, as the inputs of a join do.
        let groups = subtopology.copartition_groups.iter().map(|group| sorted(group.iter().copied().collect()));
        described.push(Subtopology {
            id: index.to_string(),
            source_topics: sources.iter().filter(is_external).map(name).collect(),
            repartition_sink_topics: sinks.iter().filter(|topic| !is_external(topic)).map(name).collect(),
            repartition_source_topics: sources.iter().filter(|topic| !is_external(topic)).map(internal).collect(),
            changelog_topics: changelogs.iter().map(internal).collect(),
            copartition_groups: groups.map(|group| group.iter().map(name).collect()).collect(),
        });
    }
    described
}

/// The request that creates an internal topic. A replication factor of 0 stands for the cluster's default.
pub(super) fn new_topic(topic: &InternalTopic) -> NewTopic {
    let mut new = NewTopic::with_defaults(topic.name.clone());
    new.partitions = Some(topic.partitions);
    new.replication_factor = Some(topic.replication_factor).filter(|factor| *factor > 0);
    new.configs.extend(topic.configs.iter().cloned());
    new
}

/// The source and repartition topics that a sub-topology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &String> {
    subtopology.source_topics.iter().chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

/// Its inputs and its changelogs.
pub(super) fn names(subtopology: &Subtopology) -> impl Iterator<Item = String> {
    inputs(subtopology).chain(subtopology.changelog_topics.iter().map(|topic| &topic.name)).cloned()
}

/// The inputs and the changelogs of all sub-topologies.
pub(super) fn all_names(instance: &Instance) -> BTreeSet<String> {
    instance.subtopologies.iter().flat_map(names).collect()
}

/// The input partitions of a task that exist.
pub(super) fn task_inputs(instance: &Instance, topics: &Topics, task: TaskId) -> Vec<TopicPartition> {
    let names = inputs(&instance.subtopologies[task.subtopology]);
    let names = names.filter(|name| topics.get(*name).is_some_and(|topic| task.partition < topic.partitions));
    names.map(|name| TopicPartition::new(name.as_str(), task.partition)).collect()
}

pub(super) fn changelogs(subtopology: &Subtopology, partition: i32) -> impl Iterator<Item = TopicPartition> {
    subtopology.changelog_topics.iter().map(move |topic| TopicPartition::new(topic.name.as_str(), partition))
}

/// Whether the application lets retention delete the first records of a changelog.
pub(super) fn has_retention(subtopologies: &[Subtopology], changelog: &str) -> bool {
    let topics = subtopologies
        .iter()
        .flat_map(|subtopology| &subtopology.changelog_topics)
        .filter(|topic| topic.name == changelog);
    topics.flat_map(|topic| &topic.configs).any(|(key, value)| key == "cleanup.policy" && value.contains("delete"))
}

/// Lists the log start offset and the high watermark of each partition. It fails if any is missing.
pub(super) async fn ranges(admin: &Admin, partitions: Vec<TopicPartition>) -> Result<Ranges, Fault> {
    // With `read_uncommitted`, the latest offset is the high watermark and not the last stable offset.
    let list = |spec| {
        admin.list_offsets(
            partitions.iter().map(move |partition| (partition.clone(), spec)),
            IsolationLevel::ReadUncommitted,
        )
    };
    let mut listed = [list(OffsetSpec::Earliest).await, list(OffsetSpec::Latest).await];
    let mut ranges = Ranges::new();
    for partition in partitions {
        let [start, end] = listed.each_mut().map(|listed| {
            let offset = listed.remove(&partition).transpose()?.and_then(|found| found.offset);
            offset.ok_or_else(|| Fault::Retry(format!("cannot list the offsets of {partition}")))
        });
        ranges.insert(partition, start?..end?);
    }
    Ok(ranges)
}

/// Returns those of the topics that exist. It waits a moment for the ones that `is_required` selects.
pub(super) async fn look_up(
    admin: &Admin,
    names: BTreeSet<String>,
    is_required: impl Fn(&str) -> bool,
) -> Result<Topics, Fault> {
    let mut topics = Topics::new();
    for _ in 0..LOOKUP_ATTEMPTS {
        let missing: Vec<String> = names.iter().filter(|name| !topics.contains_key(*name)).cloned().collect();
        for (name, outcome) in admin.describe_topics(missing).await {
            let topic = match outcome {
                Ok(topic) => TopicInfo { id: topic.id.to_bytes(), partitions: topic.partitions.len() as i32 },
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => continue,
                // `of_cluster` makes the error fatal if only an operator can fix it. Any other error is retried.
                Err(error) => return Err(Fault::of_cluster(error.code(), &format!("cannot describe {name}: {error}"))),
            };
            topics.insert(name, topic);
        }
        if names.iter().all(|name| topics.contains_key(name) || !is_required(name)) {
            break;
        }
        tokio::time::sleep(LOOKUP_BACKOFF).await;
    }
    Ok(topics)
}

/// A missing output topic is no error, because the broker may create it.
/// This only logs a warning for each, and nothing if the look-up fails.
pub(super) async fn warn_of_missing_outputs(admin: &Admin, plan: &Plan) {
    let outputs =
        plan.subtopologies.iter().flat_map(|subtopology| &subtopology.sinks).map(|topic| &plan.topics[topic.0]);
    let names: BTreeSet<String> =
        outputs.filter(|output| output.kind == TopicKind::External).map(|output| output.name.to_string()).collect();
    let Ok(found) = look_up(admin, names.clone(), |_| false).await else { return };
    for topic in names.iter().filter(|name| !found.contains_key(*name)) {
        tracing::warn!(
            topic,
            "an output topic does not exist; create it, unless the broker should do so with its defaults"
        );
    }
}

/// Derives the tasks and the missing internal topics from the topics that exist.
pub(super) async fn plan(admin: &Admin, subtopologies: &[Subtopology]) -> Result<streams_plan::Plan, Fault> {
    // The look-up waits only for source topics, because internal topics may not have been created yet.
    let is_source = |name: &str| {
        subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics).any(|source| source == name)
    };
    let topics = look_up(admin, subtopologies.iter().flat_map(names).collect(), is_source).await?;
    let planned = streams_plan::plan(subtopologies, &|name| topics.get(name).map(|topic| topic.partitions));
    planned.map_err(|error| Fault::Fatal(error.into()))
}
