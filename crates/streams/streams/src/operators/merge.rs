//! Combines two streams into one.

use super::stream::Partitioning;
use crate::{Data, Stream};

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Returns the records of both streams. The records of each stream keep their order.
    pub fn merge<P2: Partitioning>(&self, other: &Stream<K, V, P2>) -> Stream<K, V, P::Merged<P2>> {
        let mut merged: Stream<K, V, P::Merged<P2>> = self.child("merge");
        merged.value_codec = self.value_codec.clone().or(other.value_codec.clone());
        // `owns` checks that both streams belong to one topology, and records a topology error otherwise.
        if self.topology.owns(&other.topology) {
            self.topology.add_parent(merged.node, other.node);
        }
        let merged = self.pipe(merged, |cx, key, value, next| next.send(cx, key, value));
        other.pipe(merged, |cx, key, value, next| next.send(cx, key, value))
    }
}
