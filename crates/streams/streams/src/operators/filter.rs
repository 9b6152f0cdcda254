//! Keeps some records of a stream.

use super::stream::Partitioning;
use crate::{Data, Stream};

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Keeps the records for which `keep` returns true.
    pub fn filter(&self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Stream<K, V, P> {
        self.pipe(
            self.child_with_values("filter"),
            move |cx, key, value, next| {
                if keep(key, value) { next.send(cx, key, value) } else { Ok(()) }
            },
        )
    }

    /// Drops the records for which `reject` returns true.
    pub fn filter_not(&self, reject: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Stream<K, V, P> {
        self.filter(move |key, value| !reject(key, value))
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<Option<K>, V, P> {
    /// Drops the records whose key is `None`, and unwraps the other keys.
    pub fn non_null_keys(&self) -> Stream<K, V, P> {
        self.pipe(self.child_with_values("non-null-keys"), |cx, key, value, next| {
            key.as_ref().map_or(Ok(()), |key| next.send(cx, key, value))
        })
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, Option<V>, P> {
    /// Drops the records whose value is `None`, and unwraps the other values.
    pub fn non_null_values(&self) -> Stream<K, V, P> {
        self.pipe(self.child("non-null-values"), |cx, key, value, next| {
            value.as_ref().map_or(Ok(()), |value| next.send(cx, key, value))
        })
    }
}
