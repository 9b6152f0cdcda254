//! Validates a topology and splits it into sub-topologies, from which tasks are created.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Definition;
use super::graph::{Graph, Hook, HookFn, NodeId, PrepareFn, Source, Topic, TopicId};
use crate::TopologyError;
use crate::codec::Fetch;
use crate::store::{StoreId, StoreInfo};
use crate::task::Clock;

/// The longest name that Kafka accepts for a topic.
const MAX_TOPIC_NAME_LENGTH: usize = 249;

/// A topology that is ready to run.
pub(crate) struct Plan {
    /// All topics, by [`TopicId`].
    pub topics: Vec<Topic>,
    /// All stores, by [`StoreId`].
    pub stores: Vec<Arc<StoreInfo>>,
    /// The sub-topologies. The index is the sub-topology's id.
    pub subtopologies: Vec<Arc<Subtopology>>,
    /// One for each global table, with one source and one store. Every instance runs all of their partitions.
    pub globals: Vec<Arc<Subtopology>>,
    /// The number of slots, which are values of which each task has its own copy.
    pub slots: usize,
    /// The number of clocks in all sub-topologies.
    pub clocks: usize,
    /// Whether a record of a joined topic must be in the partition that the default partitioner gives its key.
    pub checks_partitions: bool,
    /// Whether a timestamp that does not seem to be in milliseconds is an error instead of a warning.
    pub checks_timestamps: bool,
    codecs: Vec<PrepareFn>,
}

/// Operators that are connected without a repartition topic. A task runs them for one partition of each source.
pub(crate) struct Subtopology {
    /// The input topics, external and repartition. A task numbers its inputs in this order.
    pub sources: Vec<(TopicId, Arc<dyn Source>)>,
    /// The output topics, external and repartition, without changelogs and topics that are chosen at run time.
    pub sinks: BTreeSet<TopicId>,
    /// Disjoint sets of sources that must have the same number of partitions.
    pub copartition_groups: Vec<BTreeSet<TopicId>>,
    /// The stores that each task has its own copy of.
    pub stores: BTreeSet<StoreId>,
    /// The definitions of the stores whose content outlives a restart.
    pub definitions: Vec<Definition>,
    pub clocks: Vec<(Clock, String)>,
    /// The functions for each [`Hook`], upstream operators first.
    pub hooks: [Vec<HookFn>; Hook::COUNT],
}

impl Plan {
    /// Makes one sub-topology of each group of connected nodes, and keeps those of global tables apart.
    pub(super) fn new(graph: &Graph) -> Plan {
        let mut subtopologies = Vec::new();
        let mut globals = Vec::new();
        for nodes in graph.components() {
            let list = if graph.nodes[nodes[0].0].is_global() { &mut globals } else { &mut subtopologies };
            list.push(Arc::new(Subtopology::new(graph, &nodes)));
        }
        let topics = graph.topics.clone();
        let stores = graph.stores.clone();
        let codecs = graph.codecs.clone();
        Plan {
            topics,
            stores,
            subtopologies,
            globals,
            slots: graph.slots,
            clocks: graph.clocks.len(),
            checks_partitions: graph.checks_partitions,
            checks_timestamps: graph.checks_timestamps,
            codecs,
        }
    }

    /// Returns the work that the codecs need done before any task processes a record.
    pub fn prepare_codecs(&self) -> Vec<Fetch> {
        self.codecs.iter().filter_map(|prepare| prepare()).collect()
    }
}

impl Subtopology {
    /// Collects the topics, stores, hooks and clocks of the connected nodes `ids`.
    fn new(graph: &Graph, ids: &[NodeId]) -> Subtopology {
        let nodes = || ids.iter().map(|id| &graph.nodes[id.0]);
        let mut hooks: [Vec<HookFn>; Hook::COUNT] = Default::default();
        for (event, run) in nodes().flat_map(|node| &node.hooks) {
            hooks[*event as usize].push(run.clone());
        }

        // A clock is a number that an operator saves with the committed offsets. It keeps its index in the whole graph.
        let clocks = graph.clocks.iter().enumerate().filter(|(_, (node, _))| ids.contains(node));
        let stores: BTreeSet<StoreId> = nodes().flat_map(|node| node.stores.iter().copied()).collect();
        // A definition says what a store is built for. It matters only if the content outlives a restart.
        let lasting =
            stores.iter().map(|id| &graph.stores[id.0]).filter(|store| store.changelog.is_some() || !store.in_memory);
        let definitions = lasting.filter_map(|store| graph.definitions.get(&store.name)).cloned().collect();
        Subtopology {
            sources: nodes().flat_map(|node| node.reads.iter().cloned()).collect(),
            sinks: nodes().filter_map(|node| node.writes).collect(),
            copartition_groups: copartition_groups(graph, ids),
            stores,
            definitions,
            clocks: clocks.map(|(index, (_, name))| (Clock(index), name.clone())).collect(),
            hooks,
        }
    }
}

/// The sets of topics that must have the same partition count, because they reach the same join.
pub(super) fn copartition_groups(graph: &Graph, nodes: &[NodeId]) -> Vec<BTreeSet<TopicId>> {
    let mut groups: Vec<BTreeSet<TopicId>> = Vec::new();
    for join in nodes.iter().filter(|node| graph.nodes[node.0].is_join) {
        let topics = graph.source_topics(*join);
        // Joins that share a topic form one group.
        let overlapping: Vec<_> = groups.extract_if(.., |group| !group.is_disjoint(&topics)).flatten().collect();
        groups.push(topics.into_iter().chain(overlapping).collect());
    }
    // A single topic has nothing to agree with.
    groups.retain(|group| group.len() > 1);
    groups
}

/// Returns all mistakes at once: those that the operators have recorded while the topology was built, invalid names, no
/// input topic or one that is read twice, and stores that have the same name or that no operator uses.
pub(super) fn validate(graph: &Graph) -> Result<(), TopologyError> {
    let mut problems = graph.problems.clone();
    // The application id and the stores' names become parts of the names of internal topics, so they follow the same
    // rule.
    let topics = graph.topics.iter().map(|topic| ("topic", &*topic.name));
    let stores = graph.stores.iter().map(|store| ("store", store.name.as_str()));
    for (kind, name) in [("application id", graph.application_id.as_str())].into_iter().chain(stores).chain(topics) {
        if !is_valid_name(name) {
            problems.push(format!("{kind} {name:?} is invalid; use 1 to 249 letters, digits, '.', '_' and '-'"));
        }
    }

    let mut read = BTreeSet::new();
    for (topic, _) in graph.nodes.iter().flat_map(|node| &node.reads).filter(|(topic, _)| !read.insert(*topic)) {
        problems.push(format!("topic {} is read twice; read it once and reuse the stream", graph.topics[topic.0].name));
    }
    if read.is_empty() {
        problems.push("it reads no topic; add a stream or a table".to_owned());
    }

    let mut names = BTreeSet::new();
    for store in &graph.stores {
        if !names.insert(&store.name) {
            problems.push(format!("two stores are named {}; give each its own name", store.name));
        }
        if !graph.nodes.iter().any(|node| node.stores.contains(&store.id)) {
            problems
                .push(format!("store {} is not connected to a processor; list it in a call of `process`", store.name));
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(TopologyError(problems)) }
}

fn is_valid_name(name: &str) -> bool {
    (1..=MAX_TOPIC_NAME_LENGTH).contains(&name.len())
        && !matches!(name, "." | "..")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}
