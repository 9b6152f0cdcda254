//! The topology: the graph of operators that an application defines.
//!
//! The graph is immutable once it runs, and all tasks share it. An operator is a closure that is connected to its
//! parent's [`Port`]. Everything that an operator changes is in the task's [`Context`]: stores, [`Slot`]s and
//! [`Clock`]s. [`Plan`] splits the graph into sub-topologies.

mod definition;
mod describe;
mod graph;
mod plan;
mod port;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(crate) use definition::Definition;
use graph::{Graph, Node};
pub(crate) use graph::{Hook, HookFn, NodeId, Source, TopicId, TopicKind};
use parking_lot::{Mutex, MutexGuard};
pub(crate) use plan::{Plan, Subtopology};
pub(crate) use port::Port;

use crate::codec::{Codec, Field, Serde, SharedCodec};
use crate::error::Flow;
use crate::store::{Codecs, ErasedCodecs, Layout, Materialized, StoreId, StoreInfo};
use crate::task::{Clock, Context, Slot};
use crate::{Data, TopologyError};

/// The operators of an application, from its input topics to its output topics.
///
/// Start with [`stream`](Topology::stream), [`table`](Topology::table) or [`global_table`](Topology::global_table).
/// `Display` prints the sub-topologies. Clones refer to the same topology.
///
/// # Panics
///
/// Adding an operator or a store panics once an application or a test driver runs the topology.
#[derive(Clone)]
pub struct Topology(Arc<Mutex<Graph>>);

impl Topology {
    /// Creates an empty topology. `application_id` is the group id and the prefix of the internal topics.
    pub fn new(application_id: impl Into<String>) -> Topology {
        Topology(Arc::new(Mutex::new(Graph { application_id: application_id.into(), ..Graph::default() })))
    }

    /// Turns off the checks that each record is in the partition of its key. Call it only if all producers of the
    /// joined and the grouped topics share one partitioner.
    ///
    /// By default, a joined topic must be partitioned by murmur2, as by Java's producer. A topic that is aggregated by
    /// its own key may use CRC-32 or FNV-1a instead. A join with a repartition topic is always checked.
    pub fn trust_partitions(&self) {
        self.edit().trusts_partitions = true;
    }

    /// Accepts timestamps that look like seconds, microseconds or nanoseconds: those between 12 January and 16 February
    /// 1970, and after the year 5000. By default, such a record goes to the error handler.
    pub fn trust_timestamps(&self) {
        self.edit().trusts_timestamps = true;
    }

    /// Undoes [`trust_partitions`](Topology::trust_partitions).
    pub fn check_partitions(&self) {
        self.edit().trusts_partitions = false;
    }

    /// Undoes [`trust_timestamps`](Topology::trust_timestamps).
    pub fn check_timestamps(&self) {
        self.edit().trusts_timestamps = false;
    }

    /// Returns whether the topology has a store other than those of global tables.
    pub fn has_state(&self) -> bool {
        self.0.lock().stores.iter().any(|store| !store.is_global)
    }

    /// Returns the application id.
    pub fn application_id(&self) -> String {
        self.0.lock().application_id.clone()
    }

    /// Checks for the mistakes that the compiler cannot find, such as two stores with one name. Starting an
    /// application or a test driver does this too.
    pub fn validate(&self) -> Result<(), TopologyError> {
        plan::validate(&self.0.lock())
    }

    /// Returns the topology as a Mermaid flowchart.
    pub fn to_mermaid(&self) -> String {
        describe::Mermaid(&self.0.lock()).to_string()
    }

    /// Validates and freezes the topology, and splits it into sub-topologies.
    pub(crate) fn plan(&self) -> Result<Arc<Plan>, TopologyError> {
        let mut graph = self.0.lock();
        plan::validate(&graph)?;
        graph.is_frozen = true;
        Ok(Arc::new(Plan::new(&graph)))
    }

    /// Locks the graph for a change. Panics if the topology is already running.
    fn edit(&self) -> MutexGuard<'_, Graph> {
        let graph = self.0.lock();
        assert!(!graph.is_frozen, "the topology is already running; add all operators before starting it");
        graph
    }

    /// Records a mistake, which [`Topology::validate`] reports.
    pub(crate) fn reject(&self, problem: String) {
        self.edit().problems.push(problem);
    }

    /// Returns whether `other` is this topology, and records a mistake if it is not.
    pub(crate) fn owns(&self, other: &Topology) -> bool {
        let is_same = Arc::ptr_eq(&self.0, &other.0);
        if !is_same {
            self.reject("an operator combines streams or tables of two topologies; create them from one".to_owned());
        }
        is_same
    }

    /// Adds an operator's node. `kind` is its name in the printed topology.
    pub(crate) fn add_node(&self, kind: &'static str, parents: &[NodeId]) -> NodeId {
        let nodes = &mut self.edit().nodes;
        // A parent from another topology may be out of range. `owns` reports that mistake, so it must not cause a
        // panic.
        let parents = parents.iter().copied().filter(|parent| parent.0 < nodes.len()).collect();
        nodes.push(Node { kind, parents, ..Node::default() });
        NodeId(nodes.len() - 1)
    }

    /// Adds a node whose parents must have the same number of partitions.
    pub(crate) fn add_join(&self, kind: &'static str, parents: &[NodeId]) -> NodeId {
        let node = self.add_node(kind, parents);
        self.edit().nodes[node.0].is_join = true;
        node
    }

    /// Records that `node` needs all records of a key in one task.
    pub(crate) fn require_grouped_keys(&self, node: NodeId) {
        self.edit().nodes[node.0].groups_keys = true;
    }

    pub(crate) fn add_parent(&self, node: NodeId, parent: NodeId) {
        self.edit().nodes[node.0].parents.push(parent);
    }

    /// Returns the id of a topic that the user manages.
    pub(crate) fn external_topic(&self, name: &str) -> TopicId {
        self.edit().add_topic(name.to_owned(), TopicKind::External, [].into())
    }

    /// Adds the repartition topic `<application id>-<suffix>`. Returns its id and its name.
    pub(crate) fn repartition_topic(&self, suffix: &str, partitions: Option<i32>) -> (TopicId, String) {
        let mut graph = self.edit();
        let name = format!("{}-{suffix}", graph.application_id);
        // Kafka Streams' defaults. Retention is off because the application deletes the records that it has processed,
        // and segments of 50 MiB let that free the disk early.
        let configs = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("segment.bytes", "52428800")];
        let configs = configs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        let topic = graph.add_topic(name.clone(), TopicKind::Repartition { partitions }, configs);
        // Compaction would remove records before they are processed, so `topic.cleanup.policy` must not apply.
        graph.topics[topic.0].fixed_keys.insert("cleanup.policy".to_owned());
        (topic, name)
    }

    pub(crate) fn add_source(&self, node: NodeId, topic: TopicId, source: Arc<dyn Source>) {
        self.edit().nodes[node.0].reads.push((topic, source));
    }

    /// Records that `node` writes `topic`. Returns a flag that is set if a left or outer join follows the topic.
    pub(crate) fn add_sink(&self, node: NodeId, topic: TopicId) -> Arc<AtomicBool> {
        let node = &mut self.edit().nodes[node.0];
        node.writes = Some(topic);
        node.keeps_null_keys.clone()
    }

    /// Makes the repartition topics before `node` keep records with null keys, which a left or outer join needs.
    pub(crate) fn keep_null_keys(&self, node: NodeId) {
        self.edit().keep_null_keys(node);
    }

    /// Adds a store with its changelog, and connects it to `node`. That is `None` for a processor's store, which is
    /// connected later. `layout` is the kind of store, such as key-value or windowed. `retention` is how many
    /// milliseconds its entries stay visible, if their keys have a time. `codecs` is `None` for a store that cannot be
    /// queried.
    pub(crate) fn add_store(
        &self,
        node: Option<NodeId>,
        options: &Materialized,
        layout: Layout,
        retention: i64,
        codecs: Option<ErasedCodecs>,
    ) -> Arc<StoreInfo> {
        let changelog = self.changelog_name(&options.name);
        // Commits save the layout and the options' other aspects, so that a later start notices if the store has
        // changed.
        self.define(&options.name, Definition::LAYOUT, &layout.to_string());
        for (aspect, value) in options.aspects.iter() {
            self.define(&options.name, aspect, value);
        }

        let mut graph = self.edit();
        let id = StoreId(graph.stores.len());
        let is_global = node.is_some_and(|node| graph.nodes[node.0].is_global());
        // A global store is restored from its source topic, so it needs no changelog.
        let changelog = (options.has_changelog && !is_global)
            .then(|| graph.add_topic(changelog, TopicKind::Changelog, options.topic_configs(layout, retention)));
        if let Some(topic) = changelog {
            // The application's `topic.*` keys do not override these.
            graph.topics[topic.0].fixed_keys = options.fixed_topic_keys(layout);
        }

        let name = options.name.clone();
        let in_memory = options.in_memory;
        let info = Arc::new(StoreInfo { id, name, layout, retention, changelog, in_memory, is_global, codecs });
        graph.stores.push(info.clone());
        if let Some(node) = node {
            graph.nodes[node.0].stores.push(id);
        }
        info
    }

    /// Records an aspect of what a store is built for.
    /// Commits save the aspects, such as the operator or a codec, so that a later start notices a change.
    pub(crate) fn define(&self, store: &str, aspect: &str, value: &str) {
        let empty = || Definition { store: store.to_owned(), ..Definition::default() };
        self.edit().definitions.entry(store.to_owned()).or_insert_with(empty).set(aspect, value);
    }

    /// Adds a store that an operator uses for itself, and that cannot be queried.
    pub(crate) fn add_internal_store(&self, node: NodeId, name: &str, layout: Layout, retention: i64) -> StoreId {
        let no_codecs = None;
        self.add_store(Some(node), &Materialized::new(name), layout, retention, no_codecs).id
    }

    pub(crate) fn connect_store(&self, node: NodeId, store: StoreId) {
        let mut graph = self.edit();
        match graph.stores.get(store.0) {
            Some(_) => graph.nodes[node.0].stores.push(store),
            None => graph.problems.push("a processor uses a store of another topology".to_owned()),
        }
    }

    /// Returns the retention of a windowed store whose windows are needed for `minimum` milliseconds.
    /// It records a mistake if the options do not suit such a store.
    pub(crate) fn window_retention(&self, options: &Materialized, minimum: i64) -> i64 {
        let name = &options.name;
        if options.retention.is_some_and(|retention| retention < minimum) {
            self.reject(format!(
                "the retention of store {name} is shorter than its windows; use at least {minimum} ms"
            ));
        }
        if options.history.is_some() || options.time_to_live.is_some() {
            self.reject(format!(
                "store {name} has windows, so it cannot be versioned or expire rows; set its retention"
            ));
        }
        options.retention.unwrap_or(minimum)
    }

    fn changelog_name(&self, store: &str) -> String {
        format!("{}-{store}-changelog", self.application_id())
    }

    /// Binds a codec to a field, and registers it for [`Codec::prepare`].
    /// A field is the key or the value of one topic.
    pub(crate) fn bind<T: Data>(&self, codec: SharedCodec<T>, field: Field) -> Serde<T> {
        let serde = codec.bound(field);
        let prepared = serde.clone();
        self.edit().codecs.push(Arc::new(move || prepared.codec.prepare(&prepared.field)));
        serde
    }

    /// Binds codecs to a topic that the application writes.
    pub(crate) fn written_codecs<K: Data, V: Data>(
        &self,
        topic: &str,
        key: SharedCodec<K>,
        value: SharedCodec<V>,
    ) -> Codecs<K, V> {
        Codecs {
            key: self.bind(key, Field::key(topic).written()),
            value: self.bind(value, Field::value(topic).written()),
        }
    }

    /// Binds codecs to the changelog of a store.
    /// The codecs' formats become part of what the store is built for.
    pub(crate) fn store_codecs<K: Data, V: Data>(
        &self,
        store: &str,
        key: SharedCodec<K>,
        value: SharedCodec<V>,
    ) -> Codecs<K, V> {
        self.define(store, "key codec", &key.format_name());
        self.define(store, "value codec", &value.format_name());
        // A field with a store makes the codec check that its bytes can be read back.
        let field = Field { store: Some(store.into()), ..Field::value(&self.changelog_name(store)).written() };
        Codecs { key: self.bind(key, Field { is_key: true, ..field.clone() }), value: self.bind(value, field) }
    }

    /// Reserves a value that each task keeps for an operator. The value is lost when the task closes.
    pub(crate) fn slot<T>(&self) -> Slot<T> {
        let mut graph = self.edit();
        graph.slots += 1;
        Slot::new(graph.slots - 1)
    }

    /// Reserves a number that each task keeps for `node`, and saves under `name` with its committed offsets.
    pub(crate) fn clock(&self, node: NodeId, name: String) -> Clock {
        let clocks = &mut self.edit().clocks;
        clocks.push((node, name));
        Clock(clocks.len() - 1)
    }

    /// Registers a function that the tasks of `node` call on an event.
    pub(crate) fn hook(&self, node: NodeId, event: Hook, run: impl Fn(&mut Context) -> Flow + Send + Sync + 'static) {
        self.add_hook(node, event, Arc::new(run));
    }

    fn add_hook(&self, node: NodeId, event: Hook, run: HookFn) {
        self.edit().nodes[node.0].hooks.push((event, run));
    }
}

impl fmt::Display for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        describe::text(&self.0.lock(), f)
    }
}

impl fmt::Debug for Topology {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
