//! Validates a topology and splits it into sub-topologies, from which tasks are created.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_client::murmur2;

use super::Definition;
use super::graph::{Graph, Hook, HookFn, NodeId, PrepareFn, Source, Topic, TopicId, TopicKind};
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
    /// Whether a record is accepted in a partition that its key does not belong in.
    pub trusts_partitions: bool,
    /// Whether a timestamp is accepted that does not look like milliseconds.
    pub trusts_timestamps: bool,
    /// For each topic that a task writes, including changelogs: the task's inputs whose records reach it.
    inputs: BTreeMap<TopicId, BTreeSet<TopicId>>,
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
    /// The sets of sources that are aggregated by their own keys, each with the clock of its `GroupedInputs`.
    pub grouped_sources: Vec<(BTreeSet<TopicId>, Clock)>,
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
        let mut clocks = graph.clocks.len();
        for nodes in graph.components() {
            let mut subtopology = Subtopology::new(graph, &nodes);
            for sources in grouped_sources(graph, &nodes) {
                // Commits save the clock under this name, so it depends only on the names of the topics.
                let names: BTreeSet<&str> = sources.iter().map(|topic| &*graph.topics[topic.0].name).collect();
                let name = format!("%{:08x}", murmur2(Vec::from_iter(names).join(",").as_bytes()));
                subtopology.clocks.push((Clock(clocks), name));
                subtopology.grouped_sources.push((sources, Clock(clocks)));
                clocks += 1;
            }
            let list = if graph.nodes[nodes[0].0].is_global() { &mut globals } else { &mut subtopologies };
            list.push(Arc::new(subtopology));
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
            clocks,
            trusts_partitions: graph.trusts_partitions,
            trusts_timestamps: graph.trusts_timestamps,
            inputs: inputs_by_written_topic(graph),
            codecs,
        }
    }

    /// The topics whose records reach a written topic within one task.
    pub fn inputs_of(&self, written: TopicId) -> impl Iterator<Item = TopicId> {
        self.inputs.get(&written).into_iter().flatten().copied()
    }

    /// The names of the source topics whose records reach a written topic, also through repartition topics.
    pub fn sources_of(&self, written: TopicId) -> BTreeSet<&str> {
        let sources = |input: TopicId| match self.topics[input.0].kind {
            TopicKind::External => BTreeSet::from([&*self.topics[input.0].name]),
            _ => self.sources_of(input),
        };
        self.inputs_of(written).flat_map(sources).collect()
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
            grouped_sources: Vec::new(),
            stores,
            definitions,
            clocks: clocks.map(|(index, (_, name))| (Clock(index), name.clone())).collect(),
            hooks,
        }
    }
}

fn inputs_by_written_topic(graph: &Graph) -> BTreeMap<TopicId, BTreeSet<TopicId>> {
    let mut inputs = BTreeMap::<_, BTreeSet<_>>::new();
    for (index, node) in graph.nodes.iter().enumerate() {
        let changelogs = node.stores.iter().filter_map(|store| graph.stores[store.0].changelog);
        for written in changelogs.chain(node.writes) {
            inputs.entry(written).or_default().extend(graph.source_topics(NodeId(index)));
        }
    }
    inputs
}

/// The sets of topics that reach an aggregation, if another program has partitioned one of them.
fn grouped_sources(graph: &Graph, nodes: &[NodeId]) -> BTreeSet<BTreeSet<TopicId>> {
    let aggregations = nodes.iter().filter(|node| graph.nodes[node.0].groups_keys && !graph.trusts_partitions);
    let is_external = |topic: &TopicId| graph.topics[topic.0].kind == TopicKind::External;
    aggregations.map(|node| graph.source_topics(*node)).filter(|sources| sources.iter().any(is_external)).collect()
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
