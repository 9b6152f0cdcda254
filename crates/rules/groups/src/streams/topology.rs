//! The topology of a group: its validation, and its plan for the cluster's current topics.

use std::collections::{BTreeMap, BTreeSet};

use internal_records::StreamsGroupTopologyValue;
use internal_records::streams_group_topology_value as stored;
use streams_plan::{InternalTopic, Plan, PlanError, Subtopology};
use types::Str;

use crate::Topics;

/// The maximum number of tasks of a group. Its target assignment must fit into one record batch.
const MAX_TASKS: i64 = 50_000;
/// The maximum number of entries in all copartition groups of a topology. An entry takes two bytes in the record but a
/// topic's name in memory, so the limit on the record's size does not suffice.
const MAX_COPARTITIONED_TOPICS: usize = 10_000;
/// The maximum length of a subtopology id, which every assignment record repeats.
const MAX_SUBTOPOLOGY_ID_BYTES: usize = 255;
/// The estimated memory of a text or a list without its content.
const ITEM_BYTES: usize = 96;
/// The size of a text or a list in a record, without its content.
const ENCODED_ITEM_BYTES: usize = 12;

/// A group's topology.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Topology {
    pub(super) epoch: i32,
    pub(super) subtopologies: Vec<Subtopology>,
    /// The ids of the subtopologies that read each source or repartition topic.
    pub(super) readers: BTreeMap<Str, Vec<Str>>,
    /// The topics that it reads, and its changelogs.
    pub(super) topics: BTreeSet<Str>,
    /// Its estimated memory, including that of its plan.
    pub(super) bytes: usize,
}

/// A topology applied to the cluster's topics.
#[derive(Debug)]
pub(super) struct Planned {
    /// A hash of the current metadata of the topology's topics. A change starts a new group epoch.
    pub(super) metadata_hash: i64,
    /// The task counts and the internal topics, or why the topology cannot run on these topics.
    pub(super) result: Result<Plan, PlanError>,
}

impl Planned {
    /// The plan, if all topics exist with the right partition counts.
    pub(super) fn ready(&self) -> Option<&Plan> {
        self.result.as_ref().ok().filter(|plan| plan.missing_topics.is_empty())
    }
}

/// Converts a list of repartition or changelog topics. The generated element types differ only in name.
macro_rules! internal_topics {
    ($list:expr) => {
        $list
            .iter()
            .map(|topic| InternalTopic {
                name: topic.name.to_string(),
                partitions: topic.partitions,
                replication_factor: topic.replication_factor,
                configs: topic
                    .topic_configs
                    .iter()
                    .map(|config| (config.key.to_string(), config.value.to_string()))
                    .collect(),
            })
            .collect()
    };
}

impl Topology {
    /// Reads a topology's record, builds the two indexes `readers` and `topics`, and estimates the memory.
    pub(super) fn from_value(value: &StreamsGroupTopologyValue) -> Topology {
        let mut topology = Topology { epoch: value.epoch, ..Topology::default() };
        for stored in &value.subtopologies {
            // `detached` copies the id, so that it does not keep the buffer of the request or of the log allocated.
            let id = stored.subtopology_id.detached();
            let subtopology = subtopology(stored);
            for name in inputs(&subtopology) {
                topology.readers.entry(name.into()).or_default().push(id.clone());
            }
            let changelogs = subtopology.changelog_topics.iter().map(|topic| &topic.name);
            topology.topics.extend(inputs(&subtopology).chain(changelogs).map(Str::from));
            // The record has only indexes for copartition groups, but memory has a name for each entry.
            topology.bytes +=
                subtopology.copartition_groups.iter().flatten().map(|topic| ITEM_BYTES + topic.len()).sum::<usize>();
            topology.subtopologies.push(subtopology);
        }
        // A name is held four times: in the subtopology, in the two indexes and in the plan.
        topology.bytes += 4 * size(value, ITEM_BYTES);
        topology
    }

    /// Whether both are equal except for the settings with which missing internal topics are created.
    pub(super) fn has_same_tasks(&self, other: &Topology) -> bool {
        let without_settings = |subtopology: &Subtopology| {
            let mut copy = subtopology.clone();
            for topic in copy.repartition_source_topics.iter_mut().chain(&mut copy.changelog_topics) {
                topic.configs = Vec::new();
                topic.replication_factor = 0;
            }
            copy
        };
        self.epoch == other.epoch
            && self.subtopologies.iter().map(without_settings).eq(other.subtopologies.iter().map(without_settings))
    }

    /// Derives the task counts and the internal topics from the partition counts of the cluster's topics.
    pub(super) fn plan(&self, topics: &Topics) -> Planned {
        let result = streams_plan::plan(&self.subtopologies, &|name| topics.topic(name).map(|topic| topic.partitions));
        let result = result.and_then(|plan| match plan.tasks.iter().map(|tasks| i64::from(tasks.count)).sum() {
            ..=MAX_TASKS => Ok(plan),
            count => {
                Err(PlanError::InvalidTopology(format!("The topology has {count} tasks; the limit is {MAX_TASKS}.")))
            }
        });
        Planned { metadata_hash: topics.hash_of(&self.topics), result }
    }
}

/// The source and repartition topics that a subtopology reads.
pub(super) fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &String> {
    subtopology.source_topics.iter().chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
}

fn subtopology(value: &stored::Subtopology) -> Subtopology {
    let names = |names: &[Str]| names.iter().map(Str::to_string).collect();
    let group = |group| copartitioned(value, group).flatten().map(Str::to_string).collect();
    Subtopology {
        id: value.subtopology_id.to_string(),
        source_topics: names(&value.source_topics),
        repartition_sink_topics: names(&value.repartition_sink_topics),
        repartition_source_topics: internal_topics!(value.repartition_source_topics),
        changelog_topics: internal_topics!(value.state_changelog_topics),
        copartition_groups: value.copartition_groups.iter().map(group).collect(),
    }
}

/// The topics of a copartition group; `None` for an index that is out of range.
/// A copartition group is a set of input topics that must have the same partition count. The record lists them as
/// indexes into the subtopology's source and repartition topics.
fn copartitioned<'a>(
    value: &'a stored::Subtopology,
    group: &'a stored::CopartitionGroup,
) -> impl Iterator<Item = Option<&'a Str>> {
    let sources = group.source_topics.iter().map(|&index| value.source_topics.get(usize::try_from(index).ok()?));
    let repartitioned = group.repartition_source_topics.iter();
    sources.chain(
        repartitioned.map(|&index| Some(&value.repartition_source_topics.get(usize::try_from(index).ok()?)?.name)),
    )
}

/// All topics that a subtopology reads or writes, including its changelogs.
fn topic_names(value: &stored::Subtopology) -> impl Iterator<Item = &Str> {
    let repartitioned = value.repartition_source_topics.iter().map(|topic| &topic.name);
    let changelogs = value.state_changelog_topics.iter().map(|topic| &topic.name);
    value.source_topics.iter().chain(&value.repartition_sink_topics).chain(repartitioned).chain(changelogs)
}

/// An upper estimate of the size of a topology's record.
pub(super) fn value_bytes(value: &StreamsGroupTopologyValue) -> usize {
    size(value, ENCODED_ITEM_BYTES)
}

/// The bytes of all texts and copartition groups, with an overhead of `item_bytes` for each.
fn size(value: &StreamsGroupTopologyValue, item_bytes: usize) -> usize {
    let of_subtopology = |subtopology: &stored::Subtopology| {
        let repartition = subtopology.repartition_source_topics.iter().flat_map(|topic| &topic.topic_configs);
        let changelog = subtopology.state_changelog_topics.iter().flat_map(|topic| &topic.topic_configs);
        let configs = repartition
            .flat_map(|config| [&config.key, &config.value])
            .chain(changelog.flat_map(|config| [&config.key, &config.value]));
        let texts = topic_names(subtopology)
            .chain(configs)
            .chain([&subtopology.subtopology_id])
            .map(|text| item_bytes + text.len());
        // Each entry of a copartition group is an int16 index, so it takes 2 bytes.
        let groups = subtopology
            .copartition_groups
            .iter()
            .map(|group| item_bytes + 2 * copartitioned(subtopology, group).count());
        texts.chain(groups).sum::<usize>()
    };
    value.subtopologies.iter().map(of_subtopology).sum()
}

/// Checks a topology that a member sent. It is stored as one record, whose size `max_bytes` limits. The error is the
/// message for STREAMS_INVALID_TOPOLOGY.
pub(super) fn validate(value: &StreamsGroupTopologyValue, max_bytes: usize) -> Result<(), String> {
    if value_bytes(value) > max_bytes {
        return Err(format!(
            "The topology is larger than {max_bytes} bytes (max.message.bytes of __consumer_offsets)."
        ));
    }

    let mut ids = BTreeSet::new();
    let mut copartitioned_count = 0;
    for subtopology in &value.subtopologies {
        let id = &subtopology.subtopology_id;
        if id.len() > MAX_SUBTOPOLOGY_ID_BYTES {
            return Err(format!("A subtopology id is longer than {MAX_SUBTOPOLOGY_ID_BYTES} bytes."));
        }
        if !ids.insert(id) {
            return Err(format!("Subtopology id {id} is used twice."));
        }

        validate_topics(subtopology)?;
        for topic in subtopology.copartition_groups.iter().flat_map(|group| copartitioned(subtopology, group)) {
            topic
                .ok_or_else(|| format!("A copartition group of subtopology {id} has an index that is out of range."))?;
            copartitioned_count += 1;
        }
    }

    if copartitioned_count > MAX_COPARTITIONED_TOPICS {
        return Err(format!("The copartition groups have more than {MAX_COPARTITIONED_TOPICS} entries."));
    }
    Ok(())
}

fn validate_topics(subtopology: &stored::Subtopology) -> Result<(), String> {
    for name in topic_names(subtopology) {
        if types::validate_topic_name(name).is_err() {
            let shown: String = name.chars().take(types::MAX_TOPIC_NAME_LENGTH).collect();
            return Err(format!("Topic name {shown:?} is not valid."));
        }
        if types::is_internal(name) || name == types::CLUSTER_METADATA {
            return Err(format!("A topology cannot use Kafka's internal topic {name}."));
        }
    }
    // A count of 0 means unspecified. A changelog always gets one partition for each task of its subtopology.
    if let Some(topic) = subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
        return Err(format!("Changelog topic {} must not have a partition count.", topic.name));
    }
    match subtopology.repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
        Some(topic) => Err(format!("Repartition topic {} has a negative partition count.", topic.name)),
        None => Ok(()),
    }
}
