//! The nodes, topics and stores of a topology, without their key and value types.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Definition;
use crate::codec::{CodecError, Fetch};
use crate::error::Flow;
use crate::store::{StoreId, StoreInfo};
use crate::task::{Context, RecordRef};

/// The index of a node in its topology.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeId(pub usize);

/// The index of a topic in its topology. A task numbers the topics that are chosen at run time after these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct TopicId(pub usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicKind {
    /// An input or output topic, which the user creates.
    External,
    /// Without a fixed partition count, the topic gets that of its writers or of its co-partition group.
    Repartition { partitions: Option<i32> },
    /// It has one partition for each task of its sub-topology.
    Changelog,
}

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub name: Arc<str>,
    pub kind: TopicKind,
    /// The configuration with which an internal topic is created.
    pub configs: BTreeMap<String, String>,
    /// The keys of `configs` that the `topic.*` keys of the application do not override.
    pub fixed_keys: BTreeSet<String>,
}

/// Reads the records of one topic. The two steps let a task order its inputs by timestamps that are in the values.
pub(crate) trait Source: Send + Sync {
    /// Decodes a record into the task's state, without other effects. Returns the record's timestamp.
    fn decode(&self, cx: &mut Context, record: &RecordRef<'_>) -> Result<i64, CodecError>;

    /// Passes the record that was last decoded to the operators.
    fn forward(&self, cx: &mut Context, record: &RecordRef<'_>) -> Flow;

    /// Whether timestamps come from rows, so that a tombstone has none.
    fn has_row_times(&self) -> bool {
        false
    }

    /// The timestamp in a row that is not yet decoded.
    fn row_time(&self, _: &RecordRef<'_>) -> Option<i64> {
        None
    }
}

/// The events on which a task calls operators, apart from records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hook {
    /// The stores are restored, and the task is about to process.
    Start,
    /// The stream time includes the next record, which no operator has seen yet.
    BeforeRecord,
    /// A record was processed.
    StreamTime,
    /// The wall clock may have advanced.
    WallClock,
    /// Asynchronous calls may have finished.
    Poll,
    /// Caches must write and emit their dirty rows.
    Flush,
    /// The task is about to commit. This can repeat before one commit.
    Commit,
    /// The task is being dropped.
    Close,
    /// Caches, which are clean, must release their memory.
    Evict,
}

impl Hook {
    pub const COUNT: usize = Hook::Evict as usize + 1;
}

pub(crate) type HookFn = Arc<dyn Fn(&mut Context) -> Flow + Send + Sync>;
/// Returns the work that a codec needs before its first record, if there is any.
pub(super) type PrepareFn = Arc<dyn Fn() -> Option<Fetch> + Send + Sync>;

#[derive(Default)]
pub(super) struct Node {
    pub kind: &'static str,
    pub parents: Vec<NodeId>,
    /// Whether the topics that reach this node must have the same number of partitions.
    pub is_join: bool,
    /// Whether all records of a key must reach this node in the same task.
    pub groups_keys: bool,
    pub stores: Vec<StoreId>,
    pub reads: Vec<(TopicId, Arc<dyn Source>)>,
    pub writes: Option<TopicId>,
    /// For a node that writes a repartition topic, whether it keeps the records with null keys.
    pub keeps_null_keys: Arc<AtomicBool>,
    pub hooks: Vec<(Hook, HookFn)>,
}

impl NodeId {
    /// The kind of the node that maintains a global table.
    pub const GLOBAL_TABLE: &str = "global-table";
}

impl Node {
    pub fn is_global(&self) -> bool {
        self.kind == NodeId::GLOBAL_TABLE
    }
}

#[derive(Default)]
pub(super) struct Graph {
    pub application_id: String,
    pub nodes: Vec<Node>,
    pub topics: Vec<Topic>,
    pub stores: Vec<Arc<StoreInfo>>,
    /// The number of values that each task keeps in memory for the operators.
    pub slots: usize,
    /// The numbers that each task saves with its committed offsets, each with its node and its name there.
    pub clocks: Vec<(NodeId, String)>,
    pub codecs: Vec<PrepareFn>,
    /// The mistakes in the definition of the topology, which its validation reports.
    pub problems: Vec<String>,
    /// Set when the topology starts. Any later change panics.
    pub is_frozen: bool,
    /// Whether a record is accepted in a partition that its key does not belong in.
    pub trusts_partitions: bool,
    /// Whether a timestamp is accepted that does not look like milliseconds.
    pub trusts_timestamps: bool,
    /// What each store is built for, such as its operator and codecs, by the name of the store.
    pub definitions: BTreeMap<String, Definition>,
}

impl Graph {
    /// Adds a topic, or returns the id of the one with that name. Only an external topic may be named twice. Any other
    /// repetition is recorded for the validation.
    pub fn add_topic(&mut self, name: String, kind: TopicKind, mut configs: BTreeMap<String, String>) -> TopicId {
        if let Some(index) = self.topics.iter().position(|topic| *topic.name == name) {
            if (kind, self.topics[index].kind) != (TopicKind::External, TopicKind::External) {
                self.problems
                    .push(format!("topic {name} is defined twice; give each store and repartition its own name"));
            }
            return TopicId(index);
        }
        // Internal records must keep their own timestamps, whatever the broker's default is.
        if kind != TopicKind::External {
            configs.entry("message.timestamp.type".to_owned()).or_insert_with(|| "CreateTime".to_owned());
        }
        self.topics.push(Topic { name: name.into(), kind, configs, fixed_keys: BTreeSet::new() });
        TopicId(self.topics.len() - 1)
    }

    /// Returns `node` and the nodes before it in its sub-topology.
    pub fn ancestors(&self, node: NodeId) -> BTreeSet<NodeId> {
        let mut found = BTreeSet::new();
        let mut pending = vec![node];
        while let Some(node) = pending.pop() {
            if found.insert(node) {
                pending.extend(&self.nodes[node.0].parents);
            }
        }
        found
    }

    /// Returns the topics from which records reach `node` in its sub-topology.
    pub fn source_topics(&self, node: NodeId) -> BTreeSet<TopicId> {
        self.ancestors(node).iter().flat_map(|node| &self.nodes[node.0].reads).map(|(topic, _)| *topic).collect()
    }

    /// Makes all repartition topics upstream of `node` keep records with null keys, which a left or outer join needs.
    pub fn keep_null_keys(&self, node: NodeId) {
        for topic in
            self.source_topics(node).into_iter().filter(|topic| self.topics[topic.0].kind != TopicKind::External)
        {
            for (index, sink) in self.nodes.iter().enumerate().filter(|(_, sink)| sink.writes == Some(topic)) {
                // Continue upstream from each writer. A flag that was already set ends the recursion.
                if !sink.keeps_null_keys.swap(true, Ordering::Relaxed) {
                    self.keep_null_keys(NodeId(index));
                }
            }
        }
    }

    /// Groups the nodes that are connected by an edge or a shared store. Each group becomes a sub-topology, whose nodes
    /// run in the same tasks, or maintains a global table. Groups are in the order of their first nodes.
    pub fn components(&self) -> Vec<Vec<NodeId>> {
        // Each node's group, named by the lowest index among its nodes.
        let mut groups: Vec<usize> = (0..self.nodes.len()).collect();
        // The first node that uses each store. Every later user is merged with it.
        let mut store_users = BTreeMap::new();
        for (index, node) in self.nodes.iter().enumerate() {
            let users = node.stores.iter().map(|store| *store_users.entry(*store).or_insert(index));
            for other in node.parents.iter().map(|parent| parent.0).chain(users) {
                let kept = groups[index].min(groups[other]);
                let merged = groups[index].max(groups[other]);
                for group in groups.iter_mut().filter(|group| **group == merged) {
                    *group = kept;
                }
            }
        }

        let mut components = BTreeMap::<usize, Vec<NodeId>>::new();
        for (index, group) in groups.into_iter().enumerate() {
            components.entry(group).or_default().push(NodeId(index));
        }
        // A group that reads no topic never gets a record, so it needs no task.
        let has_source = |nodes: &Vec<NodeId>| nodes.iter().any(|node| !self.nodes[node.0].reads.is_empty());
        components.into_values().filter(has_source).collect()
    }
}
