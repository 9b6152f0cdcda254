//! Writes streams and tables to topics.

use super::stream::Partitioning;
use crate::codec::{Codec, Field, SharedCodec};
use crate::error::Flow;
use crate::store::Codecs;
use crate::task::{Context, Route};
use crate::topology::{NodeId, TopicId};
use crate::{Data, FailureKind, Stream, Table, Topology};

/// Encodes records for one topic.
#[derive(Clone)]
pub(super) struct Sink<K, V> {
    pub topic: TopicId,
    pub codecs: Codecs<K, V>,
}

impl<K: Data, V: Data> Sink<K, V> {
    /// Adds a sink node after `parent` for a topic that the user manages.
    fn external(topology: &Topology, parent: NodeId, name: &str, key: SharedCodec<K>, value: SharedCodec<V>) -> Self {
        let topic = topology.external_topic(name);
        topology.add_sink(topology.add_node("sink", &[parent]), topic);
        Sink { topic, codecs: topology.written_codecs(name, key, value) }
    }

    /// Writes a record. Without a `route`, the key chooses the partition.
    pub fn write(&self, cx: &mut Context, key: &K, value: Option<&V>, route: Option<Route>) -> Flow {
        let Codecs { key: key_serde, value: value_serde } = &self.codecs;
        let written = cx.with_buffers(|cx, key_buffer, value_buffer| {
            let key = key_serde.encode(key, key_buffer)?;
            let value = value_serde.encode_option(value, value_buffer)?;
            // `partition_key` is the part of the key that chooses the partition. It leaves out a windowed key's window.
            let route = route.unwrap_or_else(|| Route::of_key(key.map(|key| key_serde.codec.partition_key(key))));
            cx.send(self.topic, route, key, value)
        });
        // The error handler gets a record that cannot be encoded, or that the topic would reject.
        written.or_else(|error| cx.fail(FailureKind::Encode, error.into()))
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Writes the records to `topic`, in the partitions that Kafka's default partitioner gives their keys.
    pub fn to(&self, topic: &str, key: impl Codec<K>, value: impl Codec<V>) {
        let sink = Sink::external(&self.topology, self.node, topic, SharedCodec::new(key), SharedCodec::new(value));
        self.connect(move |cx, key, value| sink.write(cx, key, Some(value), None));
    }

    /// Writes the records to `topic`. The partition is what `partition` returns, modulo the number of partitions.
    pub fn to_partitions(
        &self,
        topic: &str,
        key: impl Codec<K>,
        value: impl Codec<V>,
        partition: impl Fn(&K, &V) -> u32 + Send + Sync + 'static,
    ) {
        let sink = Sink::external(&self.topology, self.node, topic, SharedCodec::new(key), SharedCodec::new(value));
        self.connect(move |cx, key, value| sink.write(cx, key, Some(value), Some(Route::Hash(partition(key, value)))));
    }

    /// Writes each record to the topic that `choose` names. The topics are unknown at the start, so the codecs are not
    /// [prepared](Codec::prepare): none can register its schema before records are processed.
    pub fn to_topics(
        &self,
        key: impl Codec<K>,
        value: impl Codec<V>,
        choose: impl Fn(&K, &V) -> String + Send + Sync + 'static,
    ) {
        // The node shows the sink in the topology. Unlike in `Sink::external`, it is linked to no topic.
        self.topology.add_node("dynamic-sink", &[self.node]);
        let key_codec = SharedCodec::new(key);
        let value_codec = SharedCodec::new(value);
        self.connect(move |cx, key, value| {
            // `cx` is the context of the task that runs this handler. It gives each new topic an id, and fails if there
            // are too many.
            let topic = cx.intern_topic(&choose(key, value))?;
            // A codec can depend on the topic, for example to find its schema. So both are bound for each record to a
            // `Field`, which names the topic and says that the bytes are written there and kept in no state store.
            let field_for =
                |is_key| Field { topic: cx.topic_name(topic).clone(), is_key, is_written: true, store: None };
            let codecs = Codecs { key: key_codec.bound(field_for(true)), value: value_codec.bound(field_for(false)) };
            Sink { topic, codecs }.write(cx, key, Some(value), None)
        });
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Writes the changes to `topic`. A deleted row is written as a tombstone.
    pub fn to(&self, topic: &str, key: impl Codec<K>, value: impl Codec<V>) {
        let sink = Sink::external(&self.topology, self.node, topic, SharedCodec::new(key), SharedCodec::new(value));
        self.connect(move |cx, key, change| sink.write(cx, key, change.new, None));
    }
}
