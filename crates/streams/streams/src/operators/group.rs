//! Groups a stream by key, and counts, reduces or aggregates each group.

use std::sync::{Arc, OnceLock};

use super::aggregate::{Adder, Aggregation, Initializer, StreamInput, adder, initializer, no_initializer, reducer};
use super::stream::{Partitioning, StreamPort};
use crate::codec::{Codec, I64, SharedCodec};
use crate::topology::NodeId;
use crate::{AggregateOutcome, Data, Materialized, Nullable, Stream, Table};

/// A stream that is ready to be aggregated by key (Java's `KGroupedStream`).
///
/// If the keys may have changed, the first aggregation repartitions the stream through
/// `<application id>-<store>-repartition`. Aggregations drop records with null values. Tumbling, hopping and session
/// windows pass them to the aggregator, as Java does.
#[derive(Clone)]
#[must_use = "a grouped stream has no effect until it is aggregated"]
pub struct GroupedStream<K, V> {
    /// It may still need repartitioning, in spite of its type.
    pub(super) stream: Stream<K, V>,
    pub(super) key: SharedCodec<K>,
    pub(super) value: SharedCodec<V>,
    /// Set at once if the stream needs no repartitioning.
    partitioned: Arc<OnceLock<Stream<K, V>>>,
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Groups the records by their key. If the key is an `Option`, pass the codec of the type inside it; `None` then
    /// leaves the record out. A key that the codec writes as null goes to the error handler.
    pub fn group_by_key<K2: Data>(&self, key: impl Codec<K2>, value: impl Codec<V>) -> GroupedStream<K2, V>
    where
        K: Nullable<K2>,
    {
        let key = SharedCodec::new(key);
        let stream = self.unwrap_keys(key.clone()).assume_partitioned();
        // A rekeyed stream is repartitioned later, because the topic takes its name from the aggregation's store.
        let partitioned = Arc::new(if P::IS_REKEYED { OnceLock::new() } else { stream.clone().into() });
        GroupedStream { stream, key, value: SharedCodec::new(value), partitioned }
    }

    /// Groups the records by the key that `select` returns, which may be an `Option`.
    pub fn group_by<K2: Data, G: Data + Nullable<K2>>(
        &self,
        key: impl Codec<K2>,
        value: impl Codec<V>,
        select: impl Fn(&K, &V) -> G + Send + Sync + 'static,
    ) -> GroupedStream<K2, V> {
        self.select_key(select).group_by_key(key, value)
    }
}

impl<K: Data, V: Data> GroupedStream<K, V> {
    /// Counts the records of each key.
    pub fn count(&self, store: impl Into<Materialized>) -> Table<K, i64> {
        self.aggregate(store.into().of_operator("count"), I64, || 0, |count, _, _| *count += 1)
    }

    /// Combines the values of each key. The first value is taken as it is, and `reduce` adds each later one to it.
    pub fn reduce<R: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        reduce: impl Fn(&mut V, &V) -> R + Send + Sync + 'static,
    ) -> Table<K, V> {
        // Without windows, there is no stream of late records (`None`).
        self.aggregation(no_initializer(), reducer(reduce), None)
            .by_key(store.into().of_operator("reduce"), self.value.clone())
    }

    /// Aggregates the records of each key. `add` changes the aggregate in place, starting from `initial`.
    pub fn aggregate<A: Data, R: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        codec: impl Codec<A>,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &K, &V) -> R + Send + Sync + 'static,
    ) -> Table<K, A> {
        self.aggregation(initializer(initial), adder(add), None).by_key(store.into(), SharedCodec::new(codec))
    }

    /// Makes this stream the only input of an aggregation. `late` is the node and the port of the stream that receives
    /// late records, if there is one.
    pub(super) fn aggregation<A: Data>(
        &self,
        initial: Initializer<A>,
        add: Adder<K, V, A>,
        late: Option<(NodeId, StreamPort<K, V>)>,
    ) -> Aggregation<K, A> {
        let input = Arc::new(StreamInput { stream: self.clone(), add, late });
        Aggregation { topology: self.stream.topology.clone(), key: self.key.clone(), initial, inputs: vec![input] }
    }

    /// Returns the stream in the partitions of its keys. The first call names the repartition topic.
    pub(super) fn partitioned(&self, name: &str) -> &Stream<K, V> {
        self.partitioned.get_or_init(|| self.stream.through(name.into(), self.key.clone(), self.value.clone()))
    }
}
