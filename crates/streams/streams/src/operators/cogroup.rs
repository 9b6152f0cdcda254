//! Aggregates several grouped streams into one table.

use std::sync::Arc;

use super::aggregate::{Aggregation, StreamInput, adder, initializer};
use crate::codec::{Codec, SharedCodec};
use crate::{AggregateOutcome, Data, FixedSize, GroupedStream, Materialized, Sessions, Table, Windowed, Windows};

/// Grouped streams with the same key type, each with its own function that changes one shared aggregate.
#[derive(Clone)]
#[must_use = "a cogroup has no effect until it is aggregated"]
pub struct Cogroup<K, A>(Aggregation<K, A>);

/// A [`Cogroup`] with one aggregate for each key and window.
#[derive(Clone)]
#[must_use = "a cogroup has no effect until it is aggregated"]
pub struct WindowedCogroup<K, A, W>(Aggregation<K, A>, Windows<W>);

impl<K: Data, V: Data> GroupedStream<K, V> {
    /// Starts a cogroup whose aggregate begins as `initial`, and to which `add` applies this stream's records.
    pub fn cogroup<A: Data, R: AggregateOutcome>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &K, &V) -> R + Send + Sync + 'static,
    ) -> Cogroup<K, A> {
        // A cogroup has no stream of late records (`None`).
        Cogroup(self.aggregation(initializer(initial), adder(add), None))
    }
}

impl<K: Data, A: Data> Cogroup<K, A> {
    /// Adds a stream, whose records `add` applies to the aggregate.
    pub fn with<V: Data, R: AggregateOutcome>(
        mut self,
        stream: &GroupedStream<K, V>,
        add: impl Fn(&mut A, &K, &V) -> R + Send + Sync + 'static,
    ) -> Cogroup<K, A> {
        // `owns` checks that both streams belong to one topology, and records a topology error otherwise.
        if self.0.topology.owns(&stream.stream.topology) {
            // `late` would be the stream that gets records for closed windows, which a cogroup does not have.
            self.0.inputs.push(Arc::new(StreamInput { stream: stream.clone(), add: adder(add), late: None }));
        }
        self
    }

    /// Keeps one aggregate for each key.
    pub fn aggregate(&self, store: impl Into<Materialized>, codec: impl Codec<A>) -> Table<K, A> {
        self.0.by_key(store.into(), SharedCodec::new(codec))
    }

    /// Keeps one aggregate for each key and window. All inputs advance one stream time.
    pub fn windowed_by<W>(self, windows: Windows<W>) -> WindowedCogroup<K, A, W> {
        WindowedCogroup(self.0, windows)
    }
}

impl<K: Data, A: Data> WindowedCogroup<K, A, FixedSize> {
    /// Keeps one aggregate for each key and window.
    pub fn aggregate(&self, store: impl Into<Materialized>, codec: impl Codec<A>) -> Table<Windowed<K>, A> {
        // Only sessions are merged, so there is no merge function (`None`).
        self.0.by_window(self.1.spec, store.into(), SharedCodec::new(codec), None)
    }
}

impl<K: Data, A: Data> WindowedCogroup<K, A, Sessions> {
    /// Keeps one aggregate for each key and session. `merge` adds the aggregate of a session to that of another.
    pub fn aggregate<R: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        codec: impl Codec<A>,
        merge: impl Fn(&mut A, &K, &A) -> R + Send + Sync + 'static,
    ) -> Table<Windowed<K>, A> {
        self.0.by_window(self.1.spec, store.into(), SharedCodec::new(codec), Some(adder(merge)))
    }
}
