//! Derives task counts and the partition counts of repartition and changelog topics from those of the source topics.
//!
//! The steps have Kafka's order, so internal topics that a Java application created have the expected size.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A part of a topology between repartition topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    /// Its id, usually its number.
    pub id: String,
    /// The user's topics that it reads.
    pub source_topics: Vec<String>,
    /// The repartition topics that it writes.
    pub repartition_sink_topics: Vec<String>,
    /// The repartition topics that it reads.
    pub repartition_source_topics: Vec<InternalTopic>,
    /// The changelogs of its stores.
    pub changelog_topics: Vec<InternalTopic>,
    /// Sets of its source and repartition source topics that must have equal partition counts.
    pub copartition_groups: Vec<Vec<String>>,
}

impl Subtopology {
    fn inputs(&self) -> impl Iterator<Item = &str> {
        let repartitioned = self.repartition_source_topics.iter().map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitioned).map(String::as_str)
    }
}

/// A repartition or changelog topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalTopic {
    /// Its name.
    pub name: String,
    /// Its partition count. In a [`Subtopology`], 0 means that [`plan`] derives it.
    pub partitions: i32,
    /// Its replication factor; 0 means the cluster's default.
    pub replication_factor: i16,
    /// Its topic configuration.
    pub configs: Vec<(String, String)>,
}

/// The tasks of one subtopology.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tasks {
    /// Their number: the partition count of the widest input.
    pub count: i32,
    /// Whether they have changelogs. Only such tasks get standbys.
    pub is_stateful: bool,
}

/// The result of [`plan`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The tasks of each subtopology, in the order of the input.
    pub tasks: Vec<Tasks>,
    /// The partition count of every internal topic.
    pub partitions: BTreeMap<String, i32>,
    /// The internal topics that must be created before tasks can run, with their partition counts.
    pub missing_topics: Vec<InternalTopic>,
}

/// Why a topology cannot run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanError {
    /// These source topics do not exist.
    MissingSourceTopics(Vec<String>),
    /// Copartitioned topics differ in size, or an internal topic exists with another size. The text names them.
    IncorrectlyPartitioned(String),
    /// The topology cannot run on any topics. The text gives the reason.
    InvalidTopology(String),
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlanError::MissingSourceTopics(names) => write!(f, "Source topics {} are missing.", names.join(", ")),
            PlanError::IncorrectlyPartitioned(text) | PlanError::InvalidTopology(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for PlanError {}

/// Partition counts by topic name.
type Counts<'a> = BTreeMap<&'a str, i32>;

/// Computes the tasks of a topology, the partition counts of its internal topics, and which of those must be created.
/// `partitions_of` returns the partition count of a topic, or `None` if the topic does not exist.
pub fn plan(subtopologies: &[Subtopology], partitions_of: &dyn Fn(&str) -> Option<i32>) -> Result<Plan, PlanError> {
    let mut counts = source_counts(subtopologies, partitions_of)?;
    for topic in subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_source_topics) {
        if topic.partitions > 0 {
            counts.insert(&topic.name, topic.partitions);
        }
    }

    // The counts so far are those of the source topics, or are set by the topology, and so are rigid.
    // `copartition` may change only the counts that are derived next.
    let mut rigid: BTreeSet<&str> = counts.keys().copied().collect();
    derive_repartition_counts(subtopologies, &mut counts)?;
    // Topics that are joined form a copartition group, and need equal partition counts.
    for group in subtopologies.iter().flat_map(|subtopology| &subtopology.copartition_groups) {
        copartition(group, &mut rigid, &mut counts)?;
    }

    let mut plan = Plan::default();
    // Each internal topic with the partition count that it needs.
    let mut internal: BTreeMap<&str, (&InternalTopic, i32)> = BTreeMap::new();
    for subtopology in subtopologies {
        // A subtopology has one task for each partition of its input with the most partitions.
        let count = widest_input(subtopology, &counts);
        if count == 0 {
            return Err(PlanError::InvalidTopology(format!("Subtopology {} reads no topic.", subtopology.id)));
        }
        plan.tasks.push(Tasks { count, is_stateful: !subtopology.changelog_topics.is_empty() });

        for topic in &subtopology.repartition_source_topics {
            // `derive_repartition_counts` has given each of these topics a count, so the fallback is not used.
            let partitions = counts.get(topic.name.as_str()).copied().unwrap_or(count);
            internal.insert(&topic.name, (topic, partitions));
        }
        // A changelog has one partition per task. If several subtopologies share it, the widest one decides.
        for topic in &subtopology.changelog_topics {
            let (_, partitions) = internal.entry(&topic.name).or_insert((topic, count));
            *partitions = count.max(*partitions);
        }
    }

    // An internal topic is either created, or must already have exactly that count.
    for (name, (topic, partitions)) in internal {
        match partitions_of(name) {
            None => plan.missing_topics.push(InternalTopic { partitions, ..topic.clone() }),
            Some(found) if found == partitions => {}
            Some(found) => {
                return Err(PlanError::IncorrectlyPartitioned(format!(
                    "Internal topic {name} has {found} partitions, but the topology needs {partitions}. \
                     Reset the application with kafka-streams-application-reset."
                )));
            }
        }
        plan.partitions.insert(name.to_owned(), partitions);
    }
    Ok(plan)
}

/// The partition counts of the user's topics, which must all exist.
fn source_counts<'a>(
    subtopologies: &'a [Subtopology],
    partitions_of: &dyn Fn(&str) -> Option<i32>,
) -> Result<Counts<'a>, PlanError> {
    let mut counts = Counts::new();
    let mut missing = BTreeSet::new();
    for name in subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics) {
        if let Some(count) = partitions_of(name) {
            counts.insert(name, count);
        } else {
            missing.insert(name.clone());
        }
    }
    if missing.is_empty() { Ok(counts) } else { Err(PlanError::MissingSourceTopics(missing.into_iter().collect())) }
}

/// The largest known partition count among the inputs, or 0.
fn widest_input(subtopology: &Subtopology, counts: &Counts<'_>) -> i32 {
    subtopology.inputs().filter_map(|name| counts.get(name).copied()).max().unwrap_or(0)
}

/// Gives each repartition topic the largest known count among the inputs of its writers. Foreign-key joins form
/// cycles, so a writer does not wait until all of its inputs are known.
fn derive_repartition_counts<'a>(subtopologies: &'a [Subtopology], counts: &mut Counts<'a>) -> Result<(), PlanError> {
    let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    let mut writers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, subtopology) in subtopologies.iter().enumerate() {
        for topic in &subtopology.repartition_source_topics {
            readers.entry(&topic.name).or_default().push(index);
        }
        for name in &subtopology.repartition_sink_topics {
            writers.entry(name).or_default().push(index);
        }
    }

    // A subtopology's width is its widest known input. It is ready to pass that on as soon as it has one.
    let mut widths: Vec<i32> = subtopologies.iter().map(|subtopology| widest_input(subtopology, counts)).collect();
    let mut ready: BTreeSet<usize> = (0..widths.len()).filter(|&index| widths[index] > 0).collect();
    while let Some(index) = ready.pop_first() {
        for name in &subtopologies[index].repartition_sink_topics {
            // A count that the topology sets, or that was derived earlier, stays as it is.
            if counts.contains_key(name.as_str()) {
                continue;
            }
            let count = writers[name.as_str()].iter().map(|&writer| widths[writer]).max().unwrap_or(0);
            counts.insert(name, count);
            for &reader in readers.get(name.as_str()).into_iter().flatten() {
                if widths[reader] == 0 {
                    ready.insert(reader);
                }
                widths[reader] = widths[reader].max(count);
            }
        }
    }

    match readers.keys().find(|name| !counts.contains_key(*name)) {
        None => Ok(()),
        Some(name) => Err(PlanError::InvalidTopology(format!(
            "The partition count of repartition topic {name} is unknown: no source topic leads to it."
        ))),
    }
}

/// Gives the topics of a group one count. `rigid` has the topics whose count cannot change.
fn copartition<'a>(
    group: &'a [String],
    rigid: &mut BTreeSet<&'a str>,
    counts: &mut Counts<'a>,
) -> Result<(), PlanError> {
    let known = || group.iter().filter_map(|name| Some((name.as_str(), *counts.get(name.as_str())?)));
    let rigid_topics: Vec<(&str, i32)> = known().filter(|(name, _)| rigid.contains(name)).collect();
    let rigid_count = rigid_topics.first().map(|&(_, count)| count);
    if rigid_topics.iter().any(|&(_, count)| Some(count) != rigid_count) {
        let sizes: Vec<String> = rigid_topics.iter().map(|(name, count)| format!("{name} has {count}")).collect();
        return Err(PlanError::IncorrectlyPartitioned(format!(
            "Joined topics must have the same number of partitions, but {}. Repartition one of them before the join.",
            sizes.join(", ")
        )));
    }

    // Without a rigid topic, the widest one decides.
    let Some(count) = rigid_count.or_else(|| known().map(|(_, count)| count).max()) else { return Ok(()) };
    for name in group {
        if let Some(entry) = counts.get_mut(name.as_str()) {
            *entry = count;
            // A count that follows from a rigid topic must not be changed by a later group.
            if rigid_count.is_some() {
                rigid.insert(name);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn internal(list: &[&str]) -> Vec<InternalTopic> {
        names(list).into_iter().map(|name| InternalTopic { name, ..InternalTopic::default() }).collect()
    }

    fn subtopology(sources: &[&str], repartitioned: &[&str], sinks: &[&str]) -> Subtopology {
        Subtopology {
            source_topics: names(sources),
            repartition_source_topics: internal(repartitioned),
            repartition_sink_topics: names(sinks),
            ..Subtopology::default()
        }
    }

    fn plan_on(subtopologies: &[Subtopology], topics: &[(&str, i32)]) -> Result<Plan, PlanError> {
        plan(subtopologies, &|name| topics.iter().find(|(known, _)| *known == name).map(|(_, count)| *count))
    }

    #[test]
    fn counts_flow_through_repartition_topics_to_changelogs() {
        let last = Subtopology { changelog_topics: internal(&["log"]), ..subtopology(&[], &["r2"], &[]) };
        let topology = [last, subtopology(&[], &["r1"], &["r2"]), subtopology(&["a", "b"], &[], &["r1"])];
        let plan = plan_on(&topology, &[("a", 2), ("b", 5), ("r1", 5)]).unwrap();
        assert_eq!(plan.tasks, [true, false, false].map(|is_stateful| Tasks { count: 5, is_stateful }));
        let missing: Vec<_> = plan.missing_topics.iter().map(|it| (it.name.as_str(), it.partitions)).collect();
        assert_eq!(missing, [("log", 5), ("r2", 5)]);
    }

    #[test]
    fn foreign_key_cycle_takes_the_counts_of_its_sources() {
        let mut topology =
            [subtopology(&["left"], &["response"], &["request"]), subtopology(&["right"], &["request"], &["response"])];
        topology[0].copartition_groups = vec![names(&["left", "response"])];
        topology[1].copartition_groups = vec![names(&["right", "request"])];
        let plan = plan_on(&topology, &[("left", 2), ("right", 7)]).unwrap();
        assert_eq!((plan.partitions["response"], plan.partitions["request"]), (2, 7));
    }

    #[test]
    fn fixed_count_wins_among_repartition_topics() {
        let mut topology = [subtopology(&["a"], &[], &["r1", "r2"]), subtopology(&[], &["r1", "r2"], &[])];
        topology[1].repartition_source_topics[1].partitions = 3;
        topology[1].copartition_groups = vec![names(&["r1", "r2"])];
        assert_eq!(plan_on(&topology, &[("a", 8)]).unwrap().partitions["r1"], 3);
    }

    #[test]
    fn errors_name_the_topics() {
        let error = |topology: &[Subtopology], topics| plan_on(topology, topics).unwrap_err().to_string();
        let join = [Subtopology { copartition_groups: vec![names(&["a", "b"])], ..subtopology(&["a", "b"], &[], &[]) }];
        assert_eq!(error(&join, &[]), "Source topics a, b are missing.");
        assert!(error(&join, &[("a", 1), ("b", 2)]).contains("a has 1, b has 2"));
        assert!(error(&[subtopology(&[], &["r"], &["r"])], &[]).contains("repartition topic r is unknown"));
        let chain = [subtopology(&["a"], &[], &["r"]), subtopology(&[], &["r"], &[])];
        assert!(error(&chain, &[("a", 1), ("r", 2)]).contains("r has 2 partitions, but the topology needs 1"));
    }
}
