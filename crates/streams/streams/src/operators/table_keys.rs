//! Gives the keys of a table another type, without changing their bytes.

use std::sync::Arc;

use super::{Need, View};
use crate::codec::{Codec, SharedCodec};
use crate::error::Flow;
use crate::store::Row;
use crate::task::Context;
use crate::topology::Port;
use crate::{Data, Table};

struct Wrapped<K, K2, V> {
    parent: Arc<dyn View<K, V>>,
    unwrap: fn(&K2) -> Option<&K>,
}

impl<K, K2, V> View<K2, V> for Wrapped<K, K2, V> {
    fn get(&self, cx: &mut Context, key: &K2, time: i64) -> Flow<Option<Row<V>>> {
        // A key that wraps no key of the parent has no row.
        (self.unwrap)(key).map_or(Ok(None), |key| self.parent.get(cx, key, time))
    }

    fn require(&self, need: Need) -> bool {
        self.parent.require(need)
    }

    fn history(&self) -> Option<i64> {
        self.parent.history()
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Wraps each key in another type, such as a variant of an enum. `codec` must write the bytes of the inner key.
    /// `unwrap` is the inverse of `wrap`. A lookup finds no row for a key for which it returns `None`.
    pub fn wrap_keys<K2: Data>(
        &self,
        codec: impl Codec<K2>,
        wrap: fn(&K) -> K2,
        unwrap: fn(&K2) -> Option<&K>,
    ) -> Table<K2, V> {
        let Table { topology, node, view, key, value, close_delay, .. } = self.clone();
        // A view looks up a table's rows. The new one unwraps the key and reads this table, so it needs no store.
        let view = Arc::new(Wrapped { parent: view, unwrap });
        // `key` is the old codec of the keys, and its `field` is where it is used, such as the key of a store. The new
        // codec takes over that use.
        let key = SharedCodec::new(codec).bound(key.field);
        let table = Table::<K2, V> { topology, node, port: Port::new(), view, key, value, close_delay };
        // A port passes changes to the operators that follow a table. Each change of this table goes there with its key
        // wrapped.
        let next = table.port.clone();
        self.connect(move |cx, key, change| next.send(cx, &wrap(key), change));
        table
    }
}
