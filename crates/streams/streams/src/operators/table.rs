//! The handle of a table, the changes that pass between table operators, and look-ups of rows.

use std::sync::Arc;

use crate::codec::Serde;
use crate::error::Flow;
use crate::store::Row;
use crate::task::Context;
use crate::topology::{NodeId, Port};
use crate::{Data, Topology};

/// A change of one row. `None` is an absent row.
pub(crate) struct Change<'a, V> {
    pub new: Option<&'a V>,
    /// It is only set if an operator has required [`Need::OldValues`].
    pub old: Option<&'a V>,
    /// False for a write to a versioned table that is older than the key's latest version.
    pub is_latest: bool,
}

impl<'a, V> Change<'a, V> {
    pub fn latest(new: Option<&'a V>, old: Option<&'a V>) -> Self {
        Change { new, old, is_latest: true }
    }
}

impl<V> Clone for Change<'_, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for Change<'_, V> {}

/// An operator's callback for each change. An error in its `Flow` stops the task.
type Handler<K, V> = dyn Fn(&mut Context, &K, Change<'_, V>) -> Flow + Send + Sync;
/// The handlers that receive a table's changes, in the order in which they were connected.
pub(crate) type TablePort<K, V> = Port<Handler<K, V>>;

impl<K, V> TablePort<K, V> {
    /// Passes a change to each connected operator.
    pub(crate) fn send(&self, cx: &mut Context, key: &K, change: Change<'_, V>) -> Flow {
        let mut port = self;
        while let Some((handler, rest)) = port.split_first() {
            handler(cx, key, change)?;
            port = rest;
        }
        Ok(())
    }
}

/// What an operator can require of the table before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// The rows can be read by key.
    Lookups,
    /// Each change also has the row's previous value.
    OldValues,
    /// No cache holds changes back, so a look-up never returns a row whose change is yet to come.
    EveryUpdate,
}

/// Reads a table: from its store, or by computing the row from the tables before it.
pub(crate) trait View<K, V>: Send + Sync {
    /// Returns the row of `key`. A versioned table returns the version that was valid at `time`.
    fn get(&self, cx: &mut Context, key: &K, time: i64) -> Flow<Option<Row<V>>>;

    /// Returns false if the table cannot meet the need because it has no store.
    fn require(&self, need: Need) -> bool;

    /// Returns the history of a versioned table, in milliseconds.
    fn history(&self) -> Option<i64> {
        None
    }
}

/// The view of a table whose rows cannot be looked up.
pub(super) struct NoStore;

impl<K, V> View<K, V> for NoStore {
    fn get(&self, _: &mut Context, _: &K, _: i64) -> Flow<Option<Row<V>>> {
        Ok(None)
    }

    fn require(&self, need: Need) -> bool {
        // Without a store there is no cache either, so every update is passed on.
        need == Need::EveryUpdate
    }
}

/// The latest value of each key, and the stream of its changes (Java's `KTable`).
///
/// Tables that are read from a topic or aggregated have a store. Filters, mappings and joins compute their rows from
/// the tables before them, unless they are followed by [`materialize`](Table::materialize).
#[derive(Clone)]
pub struct Table<K, V> {
    pub(super) topology: Topology,
    pub(super) node: NodeId,
    pub(super) port: TablePort<K, V>,
    pub(super) view: Arc<dyn View<K, V>>,
    pub(super) key: Serde<K>,
    /// `None` if an operator has computed the values since they were last stored.
    pub(super) value: Option<Serde<V>>,
    /// For the result of a windowed aggregation: how long after its end a window closes.
    pub(super) close_delay: Option<i64>,
}

impl<K: Data, V: Data> Table<K, V> {
    /// Creates the table that the operator `node` produces from this one. The keys stay the same, so it inherits their
    /// codec and, if they are windows, `close_delay`. `view` looks up its rows, and `value` is the codec of its values
    /// if that is still known. Its port starts without handlers, and the caller must send the changes to it.
    pub(super) fn derive<V2>(
        &self,
        node: NodeId,
        view: Arc<dyn View<K, V2>>,
        value: Option<Serde<V2>>,
    ) -> Table<K, V2> {
        let topology = self.topology.clone();
        let key = self.key.clone();
        Table { topology, node, port: Port::new(), view, key, value, close_delay: self.close_delay }
    }

    /// Adds a handler that receives each change of this table.
    pub(super) fn connect(&self, handler: impl Fn(&mut Context, &K, Change<'_, V>) -> Flow + Send + Sync + 'static) {
        self.port.append(Box::new(handler));
    }

    /// Requires something for `operator`, and rejects the topology if this table cannot provide it.
    pub(super) fn require(&self, need: Need, operator: &str) {
        if !self.view.require(need) {
            self.reject_without_store(operator);
        }
    }

    /// Returns the codec of the values, and rejects the topology if there is none.
    pub(super) fn require_codec(&self, operator: &str) -> Option<Serde<V>> {
        if self.value.is_none() {
            self.reject_without_store(operator);
        }
        self.value.clone()
    }

    fn reject_without_store(&self, operator: &str) {
        self.topology
            .reject(format!("{operator} needs a table with a store; call `materialize(store, codec)` before it"));
    }
}
