//! Splits a stream in two.

use super::stream::Partitioning;
use crate::{Data, Stream};

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Returns the records for which `matches` returns true, and the other records. Split the second stream again for
    /// more branches.
    pub fn branch(
        &self,
        matches: impl Fn(&K, &V) -> bool + Send + Sync + 'static,
    ) -> (Stream<K, V, P>, Stream<K, V, P>) {
        // Both results are new nodes of the topology. The values do not change, so both keep the codec that has read
        // them, by which later operators recognize null values. A stream has no key codec.
        let (matching, rest): (Self, Self) = (self.child_with_values("branch"), self.child_with_values("branch-rest"));
        // A port passes a stream's records to its operators, and `connect` adds the closure to this stream's port. The
        // result of `matches` is the index: false selects the rest.
        let ports = [rest.port.clone(), matching.port.clone()];
        self.connect(move |cx, key, value| ports[usize::from(matches(key, value))].send(cx, key, value));
        (matching, rest)
    }
}
