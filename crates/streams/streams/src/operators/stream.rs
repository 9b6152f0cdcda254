//! The handle of a record stream, and the marker types that track whether it is partitioned by its key.

use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use crate::codec::{Codec, SharedCodec};
use crate::error::Flow;
use crate::task::Context;
use crate::topology::{NodeId, Port};
use crate::{BoxError, Data, Topology};

type Handler<K, V> = dyn Fn(&mut Context, &K, &V) -> Flow + Send + Sync;
pub(super) type StreamPort<K, V> = Port<Handler<K, V>>;
pub(super) type ExtractFn<K, V> = Box<dyn Fn(&K, &V) -> Result<i64, BoxError> + Send + Sync>;
pub(super) type Extractor<K, V> = Arc<OnceLock<ExtractFn<K, V>>>;

impl<K, V> StreamPort<K, V> {
    /// Passes a record to each connected operator.
    #[inline]
    pub(super) fn send(&self, cx: &mut Context, key: &K, value: &V) -> Flow {
        let mut port = self;
        while let Some((handler, rest)) = port.split_first() {
            handler(cx, key, value)?;
            port = rest;
        }
        Ok(())
    }
}

/// Marks a stream whose records are in the partitions of their keys.
#[derive(Clone, Copy, Debug)]
pub struct Partitioned;

/// Marks a stream whose keys may have changed since it was read.
#[derive(Clone, Copy, Debug)]
pub struct Rekeyed;

/// [`Partitioned`] or [`Rekeyed`].
pub trait Partitioning: Data + sealed::Sealed {
    /// The partitioning of a merge with a stream of partitioning `P`.
    type Merged<P: Partitioning>: Partitioning;
    /// Whether the keys may have changed.
    const IS_REKEYED: bool;
}

impl Partitioning for Partitioned {
    type Merged<P: Partitioning> = P;
    const IS_REKEYED: bool = false;
}

impl Partitioning for Rekeyed {
    type Merged<P: Partitioning> = Rekeyed;
    const IS_REKEYED: bool = true;
}

/// Required by joins, which find their partners in the same partition.
#[diagnostic::on_unimplemented(
    message = "this stream's keys may have changed, so it must be repartitioned before a join",
    note = "call `.repartition(name, key_codec, value_codec)` first, or `.assume_partitioned()` if the keys stay in their partitions"
)]
pub trait PartitionedByKey: Partitioning {}

impl PartitionedByKey for Partitioned {}

mod sealed {
    pub trait Sealed {}
    impl Sealed for super::Partitioned {}
    impl Sealed for super::Rekeyed {}
}

/// An unbounded sequence of records with keys of type `K` and values of type `V` (Java's `KStream`).
///
/// Each method adds an operator and returns its output. A stream can feed any number of operators, which receive each
/// record in the order in which they were added. Operators borrow keys and values, so passing a record on copies
/// nothing.
///
/// `P` tracks whether the keys may have changed. Grouping repartitions such a stream, and joining it does not compile.
#[derive(Clone)]
#[must_use = "a stream has no effect until an operator such as `to` uses it"]
pub struct Stream<K, V, P = Partitioned> {
    pub(super) topology: Topology,
    pub(super) node: NodeId,
    pub(super) port: StreamPort<K, V>,
    /// The codec that read the values, if no operator has replaced them. It recognizes null values.
    pub(super) value_codec: Option<SharedCodec<V>>,
    /// Set for a stream that comes directly from a topic.
    pub(super) extractor: Option<Extractor<K, V>>,
    partitioning: PhantomData<P>,
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Creates the output of `node`.
    pub(super) fn of(topology: &Topology, node: NodeId) -> Self {
        let topology = topology.clone();
        Stream { topology, node, port: Port::new(), value_codec: None, extractor: None, partitioning: PhantomData }
    }

    /// Adds a node after this stream, and returns its output.
    pub(super) fn child<K2: Data, V2: Data, P2: Partitioning>(&self, kind: &'static str) -> Stream<K2, V2, P2> {
        Stream::of(&self.topology, self.topology.add_node(kind, &[self.node]))
    }

    /// Like [`Stream::child`], for an operator that does not change values.
    pub(super) fn child_with_values<K2: Data, P2: Partitioning>(&self, kind: &'static str) -> Stream<K2, V, P2> {
        Stream { value_codec: self.value_codec.clone(), ..self.child(kind) }
    }

    /// Adds a handler that receives each record of this stream.
    pub(super) fn connect(&self, handler: impl Fn(&mut Context, &K, &V) -> Flow + Send + Sync + 'static) {
        self.port.append(Box::new(handler));
    }

    /// Connects an operator whose output is `output`, and returns that output.
    pub(super) fn pipe<K2: Data, V2: Data, P2>(
        &self,
        output: Stream<K2, V2, P2>,
        handler: impl Fn(&mut Context, &K, &V, &StreamPort<K2, V2>) -> Flow + Send + Sync + 'static,
    ) -> Stream<K2, V2, P2> {
        let next = output.port.clone();
        self.connect(move |cx, key, value| handler(cx, key, value, &next));
        output
    }

    /// Returns a test for values that were read as null.
    pub(super) fn null_test(&self) -> impl Fn(&V) -> bool + Send + Sync + use<K, V, P> {
        let codec = self.value_codec.clone();
        move |value| codec.as_ref().is_some_and(|codec| codec.is_null(value))
    }

    /// Declares that the records are still in the partitions of their keys, so that no repartitioning is needed.
    pub fn assume_partitioned(&self) -> Stream<K, V> {
        let Stream { topology, node, port, value_codec, extractor, .. } = self.clone();
        Stream { topology, node, port, value_codec, extractor, partitioning: PhantomData }
    }
}
