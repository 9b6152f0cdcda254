//! Keeps some rows of a table.

use std::sync::Arc;

use super::{Change, Need, View};
use crate::error::Flow;
use crate::store::Row;
use crate::task::Context;
use crate::{BoxError, Data, Table};

type Predicate<K, V> = Box<dyn Fn(&K, &V) -> Result<bool, BoxError> + Send + Sync>;

struct Filter<K, V> {
    parent: Arc<dyn View<K, V>>,
    keep: Predicate<K, V>,
}

impl<K, V> View<K, V> for Filter<K, V> {
    fn get(&self, cx: &mut Context, key: &K, time: i64) -> Flow<Option<Row<V>>> {
        let Some(row) = self.parent.get(cx, key, time)? else { return Ok(None) };
        // `or_stop` stops the task after an error of the predicate.
        Ok(cx.or_stop((self.keep)(key, &row.value))?.then_some(row))
    }

    fn require(&self, need: Need) -> bool {
        self.parent.require(need)
    }

    fn history(&self) -> Option<i64> {
        self.parent.history()
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Keeps the rows for which `keep` returns true. A row that stops matching is deleted from the result.
    pub fn filter(&self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Table<K, V> {
        self.try_filter(move |key, value| Ok(keep(key, value)))
    }

    /// Like [`filter`](Table::filter). An error stops the task.
    pub fn try_filter(&self, keep: impl Fn(&K, &V) -> Result<bool, BoxError> + Send + Sync + 'static) -> Table<K, V> {
        self.filter_boxed(Box::new(keep))
    }

    /// Drops the rows for which `reject` returns true.
    pub fn filter_not(&self, reject: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Table<K, V> {
        self.filter(move |key, value| !reject(key, value))
    }

    /// Adds the filter's node, and returns the table of the rows that pass.
    fn filter_boxed(&self, keep: Predicate<K, V>) -> Table<K, V> {
        // With old values, the filter can skip tombstones for rows that never matched. `require` makes the parent add
        // the old value to each change, and returns false if it has no store for that. Only a versioned table, which
        // keeps a key's values by timestamp, has a `history`. There every tombstone is a version, and must be passed
        // on.
        let skips_absent_rows = self.view.require(Need::OldValues) && self.view.history().is_none();
        let filter = Arc::new(Filter { parent: self.view.clone(), keep });
        // The result has no store: look-ups go through `filter` to the parent. A filter changes no value, so the
        // parent's value codec still applies. The result's `port` passes changes downstream.
        let table =
            self.derive(self.topology.add_node("table-filter", &[self.node]), filter.clone(), self.value.clone());
        let next = table.port.clone();
        self.connect(move |cx, key, change| {
            let keeps = |row: Option<&V>| cx.or_stop(row.map_or(Ok(false), |row| (filter.keep)(key, row)));
            let new = if keeps(change.new)? { change.new } else { None };
            let old = if keeps(change.old)? { change.old } else { None };
            // The row was not in the result and still is not, so no tombstone is needed.
            if skips_absent_rows && new.is_none() && old.is_none() {
                return Ok(());
            }
            next.send(cx, key, Change { new, old, ..change })
        });
        table
    }
}
