//! Replaces the values of a table.

use std::sync::Arc;

use super::{Change, Need, View};
use crate::error::Flow;
use crate::store::Row;
use crate::task::Context;
use crate::{BoxError, Data, Table};

type Mapper<K, V, V2> = Box<dyn Fn(&K, &V) -> Result<Option<V2>, BoxError> + Send + Sync>;

struct Mapped<K, V, V2> {
    parent: Arc<dyn View<K, V>>,
    map: Mapper<K, V, V2>,
}

impl<K, V, V2> View<K, V2> for Mapped<K, V, V2> {
    fn get(&self, cx: &mut Context, key: &K, time: i64) -> Flow<Option<Row<V2>>> {
        let Some(row) = self.parent.get(cx, key, time)? else { return Ok(None) };
        // `or_stop` stops the task after an error of the mapper.
        let value = cx.or_stop((self.map)(key, &row.value))?;
        Ok(value.map(|value| Row { value: Arc::new(value), timestamp: row.timestamp }))
    }

    fn require(&self, need: Need) -> bool {
        self.parent.require(need)
    }

    fn history(&self) -> Option<i64> {
        self.parent.history()
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Replaces each value. `map` must be deterministic, because it also runs for look-ups and for old values.
    pub fn map_values<V2: Data>(&self, map: impl Fn(&V) -> V2 + Send + Sync + 'static) -> Table<K, V2> {
        self.map_boxed(Box::new(move |_, value| Ok(Some(map(value)))))
    }

    /// Replaces each value with one that also depends on the key.
    pub fn map_values_with_key<V2: Data>(&self, map: impl Fn(&K, &V) -> V2 + Send + Sync + 'static) -> Table<K, V2> {
        self.try_filter_map(move |key, value| Ok(Some(map(key, value))))
    }

    /// Like [`map_values_with_key`](Table::map_values_with_key). `None` deletes the row, and an error stops the task.
    pub fn try_filter_map<V2: Data>(
        &self,
        map: impl Fn(&K, &V) -> Result<Option<V2>, BoxError> + Send + Sync + 'static,
    ) -> Table<K, V2> {
        self.map_boxed(Box::new(map))
    }

    /// Adds the operator that maps this table's changes, and returns its table. That stores nothing: a look-up goes
    /// through `Mapped`, which maps the value from this table's view.
    fn map_boxed<V2: Data>(&self, map: Mapper<K, V, V2>) -> Table<K, V2> {
        let mapped = Arc::new(Mapped { parent: self.view.clone(), map });
        // The new table keeps the key codec. Its values have another type, and so no codec (`None`) until they are
        // materialized.
        let table = self.derive(self.topology.add_node("table-map-values", &[self.node]), mapped.clone(), None);
        // The port passes changes to the operators that follow the new table.
        let next = table.port.clone();
        // The closure runs for each change of this table. A change has the old and the new value, and `None` is an
        // absent row.
        self.connect(move |cx, key, change| {
            let map = |row: Option<&V>| cx.or_stop(row.map_or(Ok(None), |row| (mapped.map)(key, row)));
            let new = map(change.new)?;
            let old = map(change.old)?;
            // `is_latest` is false for a write to a versioned table that is older than the key's latest version.
            next.send(cx, key, Change { new: new.as_ref(), old: old.as_ref(), is_latest: change.is_latest })
        });
        table
    }
}
