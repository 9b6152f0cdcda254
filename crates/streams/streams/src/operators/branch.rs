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
        let (matching, rest): (Self, Self) = (self.child_with_values("branch"), self.child_with_values("branch-rest"));
        // The result of `matches` is the index: false selects the rest.
        let ports = [rest.port.clone(), matching.port.clone()];
        self.connect(move |cx, key, value| ports[usize::from(matches(key, value))].send(cx, key, value));
        (matching, rest)
    }
}
