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

    /// Writes each record to the topic that `choose` names. The codecs are not [prepared](Codec::prepare).
    pub fn to_topics(
        &self,
        key: impl Codec<K>,
        value: impl Codec<V>,
        choose: impl Fn(&K, &V) -> String + Send + Sync + 'static,
    ) {
        self.topology.add_node("dynamic-sink", &[self.node]);
        let key_codec = SharedCodec::new(key);
        let value_codec = SharedCodec::new(value);
        self.connect(move |cx, key, value| {
            // The task gives each topic that it has not seen before an id.
            let topic = cx.intern_topic(&choose(key, value))?;
            // A codec can depend on the topic, so both are bound again for each record.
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
