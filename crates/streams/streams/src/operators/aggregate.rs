//! What all aggregations share: their inputs, the functions that change an aggregate, and the aggregation by key.
//!
//! A `Fold` applies the current record to one row, and returns false if the user's aggregator has failed.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use super::GroupedStream;
use super::stream::StreamPort;
use super::to_table::stored_table;
use crate::codec::{Codec, Serde, SharedCodec};
use crate::error::Flow;
use crate::store::{Fold, RowWriter};
use crate::task::Context;
use crate::topology::NodeId;
use crate::{BoxError, Data, FailureKind, Materialized, Table, Topology};

/// What an aggregator does with its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowAction {
    /// Store and emit the aggregate.
    Keep,
    /// Delete the row and emit a tombstone. The next record starts from the initial value.
    Delete,
}

/// The return type of an aggregator: `()` to always keep the row, a [`RowAction`], or a `Result` of one.
///
/// An aggregator that returns an error must leave the aggregate unchanged. The error goes to the
/// [`ErrorHandler`](crate::ErrorHandler). It always stops the task in an aggregation of a table, and if the record is
/// already in another window.
#[diagnostic::on_unimplemented(
    message = "an aggregator must return `()` or `RowAction`, not `{Self}`",
    note = "an aggregator changes its first argument in place: `|total, _key, value| *total += value`"
)]
pub trait AggregateOutcome {
    /// Returns what happens to the row.
    fn action(self) -> RowAction;

    /// Returns what happens to the row, or the aggregator's error.
    fn try_action(self) -> Result<RowAction, BoxError>
    where
        Self: Sized,
    {
        Ok(self.action())
    }
}

impl AggregateOutcome for Result<RowAction, BoxError> {
    fn action(self) -> RowAction {
        self.unwrap_or(RowAction::Keep)
    }

    fn try_action(self) -> Self {
        self
    }
}

impl AggregateOutcome for () {
    fn action(self) -> RowAction {
        RowAction::Keep
    }
}

impl AggregateOutcome for RowAction {
    fn action(self) -> RowAction {
        self
    }
}

/// Returns the value that an absent row starts from. A reduction has none.
pub(super) type Initializer<A> = Arc<dyn Fn() -> Option<Arc<A>> + Send + Sync>;

/// Applies a key and a value to a row.
pub(super) type Adder<K, V, A> = Arc<dyn Fn(&mut Option<Arc<A>>, &K, &V) -> Result<(), BoxError> + Send + Sync>;

pub(super) fn initializer<A>(initial: impl Fn() -> A + Send + Sync + 'static) -> Initializer<A> {
    Arc::new(move || Some(Arc::new(initial())))
}

pub(super) fn no_initializer<A>() -> Initializer<A> {
    Arc::new(|| None)
}

/// Wraps a user's aggregator. It changes the cached aggregate in place, unless an old value still refers to it.
pub(super) fn adder<K, V, A: Data, R: AggregateOutcome>(
    add: impl Fn(&mut A, &K, &V) -> R + Send + Sync + 'static,
) -> Adder<K, V, A> {
    Arc::new(move |row, key, value| {
        if let Some(aggregate) = row
            && add(Arc::make_mut(aggregate), key, value).try_action()? == RowAction::Delete
        {
            *row = None;
        }
        Ok(())
    })
}

/// Wraps a user's reducer. The first value of a row is taken as it is.
pub(super) fn reducer<K, V: Data, R: AggregateOutcome>(
    reduce: impl Fn(&mut V, &V) -> R + Send + Sync + 'static,
) -> Adder<K, V, V> {
    Arc::new(move |row, _, value| {
        // `None` means that the row is absent.
        match row.as_mut().map(|aggregate| reduce(Arc::make_mut(aggregate), value).try_action()).transpose()? {
            None => *row = Some(Arc::new(value.clone())),
            Some(RowAction::Delete) => *row = None,
            Some(RowAction::Keep) => {}
        }
        Ok(())
    })
}

/// Finds the rows that a record belongs to. There is one for each kind of window, and one without windows.
pub(super) trait Aggregator<K, A>: Send + Sync {
    /// Whether a record with a null value is dropped instead of aggregated.
    fn drops_null_values(&self) -> bool;

    /// Applies `fold` to the record's rows. `key_bytes` holds the encoded key, and may be changed. Returns false if
    /// the record is too late for all of its windows.
    fn add(&self, cx: &mut Context, key: &K, key_bytes: &mut Vec<u8>, fold: Fold<'_, A>) -> Flow<bool>;
}

/// A grouped stream with its aggregator function, without the type of its values.
pub(super) trait Input<K, A>: Send + Sync {
    /// Repartitions the stream under `name` if it needs that. Returns the node whose records are aggregated.
    fn partition(&self, name: &str) -> NodeId;

    /// Connects the partitioned stream to `aggregator`, which is at `node`.
    fn connect(&self, node: NodeId, key: Serde<K>, initial: Initializer<A>, aggregator: Arc<dyn Aggregator<K, A>>);
}

pub(super) struct StreamInput<K, V, A> {
    pub stream: GroupedStream<K, V>,
    pub add: Adder<K, V, A>,
    /// The node and the port of the stream of late records.
    pub late: Option<(NodeId, StreamPort<K, V>)>,
}

impl<K: Data, V: Data, A: Data> Input<K, A> for StreamInput<K, V, A> {
    fn partition(&self, name: &str) -> NodeId {
        self.stream.partitioned(name).node
    }

    fn connect(
        &self,
        node: NodeId,
        key_serde: Serde<K>,
        initial: Initializer<A>,
        aggregator: Arc<dyn Aggregator<K, A>>,
    ) {
        // `partition` was called before, and this returns the stream that it has cached. So the name is not used.
        let stream = self.stream.partitioned("");
        // The stream of late records becomes a child of the aggregate's node. Its port passes a record on to the
        // operators that read that stream.
        let late = self.late.as_ref().map(|(late_node, port)| {
            stream.topology.add_parent(*late_node, node);
            port.clone()
        });

        let add = self.add.clone();
        // The codec is needed only to recognize null values, and only if those are dropped.
        let codec = aggregator.drops_null_values().then(|| self.stream.value.clone());
        // The closure runs for each record of the stream. `with_buffer` lends a reusable buffer, here for the encoded
        // key. `drop_record` counts and logs a record with a null value. `encode` returns `None` for a null key.
        stream.connect(move |cx, key, value| {
            cx.with_buffer(|cx, buffer| {
                if codec.as_ref().is_some_and(|codec| codec.is_null(value)) {
                    return cx.drop_record();
                }
                match key_serde.encode(key, buffer) {
                    Ok(Some(_)) => {}
                    Ok(None) => return cx.fail_null_key(),
                    Err(error) => return cx.fail_encoding(error),
                }

                // The fold runs once for each of the record's windows. It keeps the first error, and then changes no
                // more rows.
                let failure = OnceCell::new();
                let was_added = Cell::new(false);
                let fold = |row: &mut Option<Arc<A>>| {
                    if failure.get().is_some() {
                        return false;
                    }
                    let is_new = row.is_none();
                    if is_new {
                        *row = initial();
                    }
                    if let Err(error) = add(row, key, value) {
                        // A row that was created only for the failed record is removed again.
                        row.take_if(|_| is_new);
                        failure.get_or_init(|| error);
                        return false;
                    }
                    was_added.set(true);
                    true
                };

                let is_in_time = aggregator.add(cx, key, buffer, &fold)?;
                match failure.into_inner() {
                    // Another window already has the record, so skipping it would leave the windows inconsistent. The
                    // task stops.
                    Some(error) if was_added.get() => return Err(cx.fatal(FailureKind::Process, error)),
                    // Nothing has changed, so `fail` lets the application's error handler decide, which may skip the
                    // record.
                    Some(error) => return cx.fail(FailureKind::Process, error),
                    None if is_in_time => return Ok(()),
                    None => {}
                }

                // All windows of the record have closed. It is counted as late, and goes to the stream of late records,
                // if there is one.
                cx.drop_late_record()?;
                late.as_ref().map_or(Ok(()), |late| late.send(cx, key, value))
            })
        });
    }
}

/// The inputs of one aggregate. There are several in a cogroup.
#[derive(Clone)]
pub(super) struct Aggregation<K, A> {
    pub topology: Topology,
    pub key: SharedCodec<K>,
    pub initial: Initializer<A>,
    pub inputs: Vec<Arc<dyn Input<K, A>>>,
}

impl<K: Data, A: Data> Aggregation<K, A> {
    /// Repartitions the inputs that need it, and adds the aggregate's node after them.
    pub fn add_node(&self, kind: &'static str, store: &str) -> NodeId {
        // The first input's repartition topic has the store's name, and those of a cogroup's further inputs add their
        // index.
        let name = |index| if index == 0 { store.to_owned() } else { format!("{store}-{index}") };
        let parents: Vec<_> =
            self.inputs.iter().enumerate().map(|(index, input)| input.partition(&name(index))).collect();
        // A join node requires its parents to have the same number of partitions.
        if parents.len() > 1 {
            return self.topology.add_join(kind, &parents);
        }
        let node = self.topology.add_node(kind, &parents);
        self.topology.require_grouped_keys(node);
        node
    }

    /// Connects every input to `aggregator`, which is at `node`.
    pub fn connect(&self, node: NodeId, key: &Serde<K>, aggregator: Arc<dyn Aggregator<K, A>>) {
        for input in self.inputs.iter() {
            input.connect(node, key.clone(), self.initial.clone(), aggregator.clone());
        }
    }

    /// Builds the aggregation without windows.
    pub fn by_key(&self, options: Materialized, value: SharedCodec<A>) -> Table<K, A> {
        // The store's saved definition names the operator, unless `count` or `reduce` has already done so.
        let options = options.of_operator("aggregate");
        let node = self.add_node("aggregate", &options.name);
        let codecs = self.topology.store_codecs(&options.name, self.key.clone(), value);
        // `writer` writes the table's rows, and is the aggregator without windows that is implemented below.
        let (table, writer) = stored_table(&self.topology, node, &options, codecs);
        self.connect(node, &table.key, writer);
        table
    }
}

impl<K: Data, A: Data> Aggregator<K, A> for RowWriter<K, A> {
    fn drops_null_values(&self) -> bool {
        true
    }

    fn add(&self, cx: &mut Context, key: &K, key_bytes: &mut Vec<u8>, fold: Fold<'_, A>) -> Flow<bool> {
        // Without windows, no record is late.
        self.update(cx, key_bytes, Some(key), fold).map(|()| true)
    }
}
