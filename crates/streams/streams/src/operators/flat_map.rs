//! Turns each record into any number of records, without collecting them.

use super::stream::{Partitioning, Rekeyed, StreamPort};
use crate::error::Flow;
use crate::task::Context;
use crate::{Data, Stream};

/// Passes records on, and keeps the first error until the user's function returns.
struct Output<'a, K, V> {
    cx: &'a mut Context,
    next: &'a StreamPort<K, V>,
    result: Flow,
}

impl<K, V> Output<'_, K, V> {
    fn send(&mut self, key: &K, value: &V) {
        if self.result.is_ok() {
            self.result = self.next.send(self.cx, key, value);
        }
    }
}

/// Copies `borrowed` into `scratch`, and reuses the memory of the value that is there.
fn reuse<'a, T: ToOwned + ?Sized>(scratch: &'a mut Option<T::Owned>, borrowed: &T) -> &'a T::Owned {
    match scratch {
        Some(owned) => {
            borrowed.clone_into(owned);
            owned
        }
        None => scratch.insert(borrowed.to_owned()),
    }
}

/// Receives the records of [`Stream::flat_map`].
pub struct Emitter<'a, K, V> {
    output: Output<'a, K, V>,
    scratch: &'a mut (Option<K>, Option<V>),
}

impl<K, V> Emitter<'_, K, V> {
    /// Emits a record.
    pub fn emit(&mut self, key: K, value: V) {
        self.output.send(&key, &value);
    }

    /// Emits a borrowed record, such as `&str` for `String`, without allocating.
    pub fn emit_ref<A: ToOwned<Owned = K> + ?Sized, B: ToOwned<Owned = V> + ?Sized>(&mut self, key: &A, value: &B) {
        self.output.send(reuse(&mut self.scratch.0, key), reuse(&mut self.scratch.1, value));
    }
}

/// Receives the values of [`Stream::flat_map_values`].
pub struct ValueEmitter<'a, K, V> {
    output: Output<'a, K, V>,
    key: &'a K,
    scratch: &'a mut Option<V>,
}

impl<K, V> ValueEmitter<'_, K, V> {
    /// Returns the key of the input record, which the results keep.
    pub fn key(&self) -> &K {
        self.key
    }

    /// Emits a value.
    pub fn emit(&mut self, value: V) {
        self.output.send(self.key, &value);
    }

    /// Emits a borrowed value, such as `&str` for `String`, without allocating.
    pub fn emit_ref<B: ToOwned<Owned = V> + ?Sized>(&mut self, value: &B) {
        self.output.send(self.key, reuse(self.scratch, value));
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Replaces each record with the records that `expand` emits. The result is `Rekeyed`, because its keys may differ
    /// from those by which the input was partitioned.
    pub fn flat_map<K2: Data, V2: Data>(
        &self,
        expand: impl Fn(&K, &V, &mut Emitter<'_, K2, V2>) + Send + Sync + 'static,
    ) -> Stream<K2, V2, Rekeyed> {
        // Each task keeps the last emitted key and value in this slot, so that `emit_ref` can reuse their memory.
        let scratch = self.topology.slot();
        // `child` adds a node to the topology. `pipe` calls the closure for each input record, with the task's context
        // and the port `next`, which passes a record to the operators downstream.
        self.pipe(self.child("flat-map"), move |cx, key, value, next| {
            cx.with_state(scratch, |cx, scratch| {
                let mut emitter = Emitter { output: Output { cx, next, result: Ok(()) }, scratch };
                expand(key, value, &mut emitter);
                emitter.output.result
            })
        })
    }

    /// Replaces each record with one record for each value that `expand` emits.
    pub fn flat_map_values<V2: Data>(
        &self,
        expand: impl Fn(&V, &mut ValueEmitter<'_, K, V2>) + Send + Sync + 'static,
    ) -> Stream<K, V2, P> {
        // Each task keeps the last emitted value in this slot, so that `emit_ref` can reuse its memory.
        let scratch = self.topology.slot();
        self.pipe(self.child("flat-map-values"), move |cx, key, value, next| {
            cx.with_state(scratch, |cx, scratch| {
                let mut emitter = ValueEmitter { output: Output { cx, next, result: Ok(()) }, key, scratch };
                expand(value, &mut emitter);
                emitter.output.result
            })
        })
    }
}
