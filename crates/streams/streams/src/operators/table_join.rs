//! Joins two tables by their keys.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use super::{Change, Need, TablePort, View};
use crate::error::Flow;
use crate::store::Row;
use crate::task::Context;
use crate::{BoxError, Data, Table};

/// The type of a join, which decides whether it keeps unmatched rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinKind {
    /// None.
    Inner,
    /// Those of the left side.
    Left,
    /// Those of both sides.
    Outer,
}

/// Joins two rows, or returns `None` if the join has no row for them.
type JoinFn<'a, L, R, O> = dyn Fn(Option<&L>, Option<&R>) -> Result<Option<O>, BoxError> + Send + Sync + 'a;
type Joiner<L, R, O> = Box<JoinFn<'static, L, R, O>>;

struct Join<K, L, R, O> {
    left: Arc<dyn View<K, L>>,
    right: Arc<dyn View<K, R>>,
    join: Joiner<L, R, O>,
    sends_old_values: AtomicBool,
}

impl<K, L, R, O> View<K, O> for Join<K, L, R, O> {
    /// Computes the joined row from the latest rows of both tables (`i64::MAX`). It has the later of their timestamps.
    fn get(&self, cx: &mut Context, key: &K, _: i64) -> Flow<Option<Row<O>>> {
        let left = self.left.get(cx, key, i64::MAX)?;
        let right = self.right.get(cx, key, i64::MAX)?;
        let timestamp = left.as_ref().map(|row| row.timestamp).max(right.as_ref().map(|row| row.timestamp));
        let value = (self.join)(left.as_ref().map(|row| &*row.value), right.as_ref().map(|row| &*row.value));
        Ok(cx.or_stop(value)?.zip(timestamp).map(|(value, timestamp)| Row { value: Arc::new(value), timestamp }))
    }

    /// Passes a need on to both tables. Returns false if one cannot meet it, because it has no store.
    fn require(&self, need: Need) -> bool {
        if need == Need::OldValues {
            self.sends_old_values.store(true, Relaxed);
        }
        // `&` does not short-circuit, so both tables learn of the need.
        self.left.require(need) & self.right.require(need)
    }
}

/// One side of a join, which looks up rows of type `Other`.
struct Side<K, Other, O> {
    other: Arc<dyn View<K, Other>>,
    /// Whether this side's rows have a result without a partner.
    is_outer: bool,
    next: TablePort<K, O>,
}

impl<K, Other, O> Side<K, Other, O> {
    /// Joins a change of this side with the other side's latest row, and emits the result. `join` takes this side's row
    /// first.
    fn on_change<This>(
        &self,
        cx: &mut Context,
        key: &K,
        change: Change<'_, This>,
        sends_old_values: bool,
        join: &JoinFn<'_, This, Other, O>,
    ) -> Flow {
        // In a versioned table, a write that is older than the latest version does not change the join.
        if !change.is_latest {
            return cx.drop_late_record();
        }
        let row = self.other.get(cx, key, i64::MAX)?;
        // Without a partner, only an outer side has a result, and only if its row exists or existed.
        if row.is_none() && !(self.is_outer && change.new.or(change.old).is_some()) {
            return Ok(());
        }
        let other = row.as_ref().map(|row| &*row.value);
        let new = cx.or_stop(join(change.new, other))?;
        let old = if sends_old_values { cx.or_stop(join(change.old, other))? } else { None };
        let timestamp = cx.timestamp().max(row.as_ref().map_or(-1, |row| row.timestamp));
        cx.at(timestamp, |cx| self.next.send(cx, key, Change::latest(new.as_ref(), old.as_ref())))
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// An inner join: the result has a row for each key that both tables have. The tables must be co-partitioned.
    pub fn join<R: Data, O: Data>(
        &self,
        other: &Table<K, R>,
        join: impl Fn(&V, &R) -> O + Send + Sync + 'static,
    ) -> Table<K, O> {
        self.try_join(other, JoinKind::Inner, move |left, right| Ok(left.zip(right).map(|(a, b)| join(a, b))))
    }

    /// A left join: the result has a row for each key of this table.
    pub fn left_join<R: Data, O: Data>(
        &self,
        other: &Table<K, R>,
        join: impl Fn(&V, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Table<K, O> {
        self.try_join(other, JoinKind::Left, move |left, right| Ok(left.map(|left| join(left, right))))
    }

    /// An outer join: the result has a row for each key of either table.
    pub fn outer_join<R: Data, O: Data>(
        &self,
        other: &Table<K, R>,
        join: impl Fn(Option<&V>, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Table<K, O> {
        self.try_join(other, JoinKind::Outer, move |left, right| Ok(Some(join(left, right))))
    }

    /// Any of the three joins. A result of `None` deletes the row, and an error stops the task.
    pub fn try_join<R: Data, O: Data>(
        &self,
        other: &Table<K, R>,
        kind: JoinKind,
        join: impl Fn(Option<&V>, Option<&R>) -> Result<Option<O>, BoxError> + Send + Sync + 'static,
    ) -> Table<K, O> {
        // Whether the left rows, and the right rows, have a result without a partner.
        let is_outer = [kind != JoinKind::Inner, kind == JoinKind::Outer];
        let join = move |left: Option<&V>, right: Option<&R>| match (left, right, is_outer) {
            (Some(_), Some(_), _) | (Some(_), _, [true, _]) | (_, Some(_), [_, true]) => join(left, right),
            _ => Ok(None),
        };
        self.join_tables(other, is_outer, Box::new(join))
    }

    /// Adds the join to the topology, and returns the table of its results. `is_outer` says whether a row without a
    /// partner has a result, for the left side and then for the right one.
    fn join_tables<R: Data, O: Data>(
        &self,
        other: &Table<K, R>,
        is_outer: [bool; 2],
        join: Joiner<V, R, O>,
    ) -> Table<K, O> {
        // This records a topology error if the tables belong to different topologies.
        self.topology.owns(&other.topology);
        // Each side must allow lookups by key. An outer side must also send the old value with each change, which shows
        // whether a deleted row had a result. `require` rejects the topology if the table has no store to provide that.
        self.require(if is_outer[0] { Need::OldValues } else { Need::Lookups }, "a join of tables");
        other.require(if is_outer[1] { Need::OldValues } else { Need::Lookups }, "a join of tables");
        let left = self.view.clone();
        let right = other.view.clone();
        let joined = Arc::new(Join { left: left.clone(), right: right.clone(), join, sends_old_values: false.into() });
        // `EveryUpdate` keeps the caches of both tables from holding changes back. A lookup could otherwise see a row
        // whose change is yet to come, and the join would miss a tombstone.
        joined.require(Need::EveryUpdate);
        // The new table looks its rows up through `joined`. Its values have no codec (`None`) until they are
        // materialized.
        let table = self.derive(self.topology.add_join("table-join", &[self.node, other.node]), joined.clone(), None);

        // `connect` calls the handler for each change of a table, and `port` passes the results to the operators
        // downstream.
        let side = Side { other: right, is_outer: is_outer[0], next: table.port.clone() };
        let shared = joined.clone();
        self.connect(move |cx, key, change| {
            side.on_change(cx, key, change, shared.sends_old_values.load(Relaxed), &shared.join)
        });
        // The right side passes its own row first, so the arguments are swapped back.
        let side = Side { other: left, is_outer: is_outer[1], next: table.port.clone() };
        other.connect(move |cx, key, change| {
            side.on_change(cx, key, change, joined.sends_old_values.load(Relaxed), &|right, left| {
                (joined.join)(left, right)
            })
        });
        table
    }
}
