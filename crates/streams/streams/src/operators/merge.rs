//! Combines two streams into one.

use super::stream::Partitioning;
use crate::{Data, Stream};

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Returns the records of both streams. The records of each stream keep their order.
    /// The result counts as partitioned by key only if both streams do.
    pub fn merge<P2: Partitioning>(&self, other: &Stream<K, V, P2>) -> Stream<K, V, P::Merged<P2>> {
        // `child` adds a node named `merge` after this stream's node in the topology, and returns its output.
        let mut merged: Stream<K, V, P::Merged<P2>> = self.child("merge");
        // A stream keeps the codec that has read its values, only to recognize those that were null. It is `None` after
        // an operator has replaced the values. Streams keep no key codec.
        merged.value_codec = self.value_codec.clone().or(other.value_codec.clone());
        // `owns` checks that both streams belong to one topology, and records a topology error otherwise.
        if self.topology.owns(&other.topology) {
            self.topology.add_parent(merged.node, other.node);
        }
        // `pipe` passes each record of a stream to the closure, in which `next` is the output of `merged`. It returns
        // `merged`.
        let merged = self.pipe(merged, |cx, key, value, next| next.send(cx, key, value));
        other.pipe(merged, |cx, key, value, next| next.send(cx, key, value))
    }
}
