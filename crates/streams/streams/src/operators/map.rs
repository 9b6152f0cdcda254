//! Replaces the key or the value of each record.

use super::stream::{Partitioning, Rekeyed};
use crate::{BoxError, Data, FailureKind, Stream};

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Replaces the key and the value.
    pub fn map<K2: Data, V2: Data>(
        &self,
        map: impl Fn(&K, &V) -> (K2, V2) + Send + Sync + 'static,
    ) -> Stream<K2, V2, Rekeyed> {
        self.pipe(self.child("map"), move |cx, key, value, next| {
            let (key, value) = map(key, value);
            next.send(cx, &key, &value)
        })
    }

    /// Replaces the value.
    pub fn map_values<V2: Data>(&self, map: impl Fn(&V) -> V2 + Send + Sync + 'static) -> Stream<K, V2, P> {
        self.map_values_with_key(move |_, value| map(value))
    }

    /// Replaces the value with one that also depends on the key.
    pub fn map_values_with_key<V2: Data>(
        &self,
        map: impl Fn(&K, &V) -> V2 + Send + Sync + 'static,
    ) -> Stream<K, V2, P> {
        self.pipe(self.child("map-values"), move |cx, key, value, next| next.send(cx, key, &map(key, value)))
    }

    /// Replaces the value. An error goes to the [`ErrorHandler`](crate::ErrorHandler).
    pub fn try_map_values<V2: Data, E: Into<BoxError>>(
        &self,
        map: impl Fn(&V) -> Result<V2, E> + Send + Sync + 'static,
    ) -> Stream<K, V2, P> {
        self.pipe(self.child("map-values"), move |cx, key, value, next| match map(value) {
            Ok(value) => next.send(cx, key, &value),
            Err(error) => cx.fail(FailureKind::Process, error.into()),
        })
    }

    /// Replaces the key.
    pub fn select_key<K2: Data>(
        &self,
        select: impl Fn(&K, &V) -> K2 + Send + Sync + 'static,
    ) -> Stream<K2, V, Rekeyed> {
        self.pipe(self.child_with_values("select-key"), move |cx, key, value, next| {
            next.send(cx, &select(key, value), value)
        })
    }

    /// Replaces the key with a part of the record, without cloning it: `select_key_ref(|_, sale| &sale.region)`.
    pub fn select_key_ref<K2: Data>(
        &self,
        select: impl for<'a> Fn(&'a K, &'a V) -> &'a K2 + Send + Sync + 'static,
    ) -> Stream<K2, V, Rekeyed> {
        self.pipe(self.child_with_values("select-key"), move |cx, key, value, next| {
            next.send(cx, select(key, value), value)
        })
    }
}
