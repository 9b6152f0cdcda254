//! Replaces the values of a table with a function that uses stores and the record's context.

use std::convert::Infallible;
use std::sync::Arc;

use super::Change;
use super::process::with_silent_context;
use super::table::NoStore;
use crate::topology::Port;
use crate::{BoxError, Data, FailureKind, ProcessorContext, StateStore, Table, TaskError};

impl<K: Data, V: Data> Table<K, V> {
    /// Replaces each value with the result of `transform`, which may use `stores` and read the record's timestamp and
    /// headers. `None` is a deleted row, as argument and as result. The context cannot forward or run timers.
    ///
    /// `transform` runs once for each change. Java also runs it for look-ups and for old values; here, an operator that
    /// needs those must follow [`materialize`](Table::materialize). An error goes to the
    /// [`ErrorHandler`](crate::ErrorHandler).
    pub fn transform_values<V2: Data>(
        &self,
        stores: &[&dyn StateStore],
        transform: impl Fn(
            &mut ProcessorContext<'_, Infallible, Infallible>,
            &K,
            Option<&V>,
        ) -> Result<Option<V2>, BoxError>
        + Send
        + Sync
        + 'static,
    ) -> Table<K, V2> {
        let node = self.topology.add_node("table-transform-values", &[self.node]);
        // These are the ids of the stores, which `transform` can open through its context.
        let stores: Vec<_> = stores.iter().map(|store| store.handle().0).collect();
        for store in stores.iter() {
            self.topology.connect_store(node, *store);
        }
        // Until it is materialized, the result cannot be looked up (`NoStore`) and has no codec for its values
        // (`None`). The keys are unchanged, so they keep theirs.
        let table = self.derive(node, Arc::new(NoStore), None);
        // A port passes an operator's results to the operators after it.
        let next = table.port.clone();
        // A processor's context needs a port, although this one cannot forward.
        let unused = Port::new();
        // This handler receives each change of `self`.
        self.connect(move |cx, key, change| {
            cx.with_buffer(|cx, headers| {
                // `transform` may change the encoded headers for its own result. A reused buffer saves them, and they
                // are restored afterwards for the other operators of `self`.
                headers.clone_from(&cx.record.headers);
                match with_silent_context(cx, &unused, &stores, |cx| transform(cx, key, change.new)) {
                    // There is no old value, because `transform` runs only for the new one. `is_latest` is false for a
                    // write to a versioned table that is older than the key's latest version.
                    Ok(new) => next.send(cx, key, Change { new: new.as_ref(), old: None, is_latest: change.is_latest }),
                    // A `TaskError`, such as that of a store, stops the task. Any other error goes to the error
                    // handler.
                    Err(error) => match error.downcast::<TaskError>() {
                        Ok(fatal) => Err(*fatal),
                        Err(error) => cx.fail(FailureKind::Process, error),
                    },
                }?;
                std::mem::swap(headers, &mut cx.record.headers);
                Ok(())
            })
        });
        table
    }
}
