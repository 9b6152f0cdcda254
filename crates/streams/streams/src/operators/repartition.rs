//! Sends a stream through an internal topic, so that each record reaches the partition of its key.

use std::sync::atomic::Ordering::Relaxed;

use super::sink::Sink;
use super::stream::{Extractor, Partitioning};
use crate::codec::{Codec, SharedCodec};
use crate::{Data, Stream};

/// The name and the options of a repartition topic. A plain name converts to it.
///
/// The topic is `<application id>-<name>-repartition`.
#[derive(Clone, Debug)]
#[must_use]
pub struct Repartition {
    name: String,
    partitions: Option<i32>,
}

impl Repartition {
    /// A topic with as many partitions as the topics before it, or as the topics that it is joined with.
    pub fn new(name: impl Into<String>) -> Repartition {
        Repartition { name: name.into(), partitions: None }
    }

    /// Sets the number of partitions, which is the number of tasks after the topic.
    pub fn partitions(self, partitions: i32) -> Repartition {
        Repartition { partitions: Some(partitions), ..self }
    }
}

impl From<&str> for Repartition {
    fn from(name: &str) -> Repartition {
        Repartition::new(name)
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Moves each record to the partition of its key. A record with a null key goes to the error handler, unless a
    /// join follows. A left or outer join gets it, and for an inner join it is dropped.
    pub fn repartition(&self, topic: impl Into<Repartition>, key: impl Codec<K>, value: impl Codec<V>) -> Stream<K, V> {
        self.through(topic.into(), SharedCodec::new(key), SharedCodec::new(value))
    }

    /// Repartitions the stream if its keys may have changed.
    pub(super) fn partitioned(&self, name: &str, key: SharedCodec<K>, value: SharedCodec<V>) -> Stream<K, V> {
        if P::IS_REKEYED { self.through(name.into(), key, value) } else { self.assume_partitioned() }
    }

    /// Writes the stream to a repartition topic, and returns the stream that reads it back.
    pub(super) fn through(&self, options: Repartition, key: SharedCodec<K>, value: SharedCodec<V>) -> Stream<K, V> {
        let topology = &self.topology;
        if options.partitions.is_some_and(|partitions| partitions < 1) {
            // This only records the mistake, which the topology's validation reports.
            topology.reject(format!("repartition {} needs at least one partition", options.name));
        }
        // `topic` is the topic's id in the topology, and `name` is its full name.
        let (topic, name) = topology.repartition_topic(&format!("{}-repartition", options.name), options.partitions);
        // `add_sink` records that the new node writes the topic. A left or outer join that is added later sets the
        // returned flag, because it also needs the records with null keys. So the flag is read for each record.
        let keeps_null_keys = topology.add_sink(topology.add_node("sink", &[self.node]), topic);
        let sink = Sink { topic, codecs: topology.written_codecs(&name, key, value.clone()) };
        let mut output = Stream::of(topology, topology.add_node("source", &[]));
        // A stream has no codec for its keys. It keeps that of its values only so that later operators can recognize
        // null values.
        output.value_codec = Some(value);
        // The records keep the timestamps with which they were written, so the extractor is empty.
        topology.read_into(&output, topic, sink.codecs.clone(), Extractor::default());
        // The closure runs for each record of this stream.
        self.connect(move |cx, key, value| {
            if sink.codecs.key.codec.is_null(key) && !keeps_null_keys.load(Relaxed) {
                return cx.reject_repartition(topic);
            }
            // Without a route (`None`), the key chooses the partition.
            sink.write(cx, key, Some(value), None)
        });
        output
    }
}
