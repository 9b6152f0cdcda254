//! Groups the rows of a table by a new key, and aggregates each group with an adder and a subtractor.

use std::cell::Cell;
use std::sync::Arc;

use super::Need;
use super::aggregate::{Adder, Initializer, adder, initializer, no_initializer, reducer};
use super::to_table::stored_table;
use crate::codec::{Codec, CodecError, Fetch, Field, I64, SharedCodec};
use crate::{AggregateOutcome, BoxError, Data, Materialized, Nullable, Rekeyed, Stream, Table};

/// A value that enters a group, one that leaves it, or both.
#[derive(Clone)]
struct Delta<V> {
    new: Option<V>,
    old: Option<V>,
}

/// Java's format: the old value and 0; the new value and 1; or the new value's length, both values and 2.
struct DeltaCodec<V>(SharedCodec<V>);

impl<V: Data> Codec<Delta<V>> for DeltaCodec<V> {
    fn encode(&self, field: &Field, delta: &Delta<V>, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let start = out.len();
        delta.new.iter().try_for_each(|new| self.0.encode(field, new, out))?;
        let both = delta.new.is_some() && delta.old.is_some();
        if both {
            // The length is a zigzag varint: twice the number, in groups of 7 bits with the lowest first, and with the
            // high bit set in all bytes but the last.
            let end = out.len();
            let mut zigzag = (out.len() - start) << 1;
            while zigzag >= 0x80 {
                out.push(zigzag as u8 | 0x80);
                zigzag >>= 7;
            }
            out.push(zigzag as u8);
            // The length is known only after the value is written, so it is moved in front of it.
            out[start..].rotate_left(end - start);
        }
        delta.old.iter().try_for_each(|old| self.0.encode(field, old, out))?;
        out.push(if both { 2 } else { u8::from(delta.new.is_some()) });
        Ok(())
    }

    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<Delta<V>, CodecError> {
        let (new, old) = split_delta(bytes).ok_or_else(|| CodecError::invalid("not a change of a grouped table"))?;
        let decode = |bytes: Option<&[u8]>| bytes.map(|bytes| self.0.decode(field, bytes)).transpose();
        Ok(Delta { new: decode(new)?, old: decode(old)? })
    }

    fn prepare(&self, field: &Field) -> Option<Fetch> {
        self.0.prepare(field)
    }
}

type NullableBytes<'a> = Option<&'a [u8]>;

/// Splits the bytes of a `Delta` into the new and the old value. Returns `None` if they are malformed.
fn split_delta(bytes: &[u8]) -> Option<(NullableBytes<'_>, NullableBytes<'_>)> {
    match bytes.split_last()? {
        (0, old) => Some((None, Some(old))),
        (1, new) => Some((Some(new), None)),
        (2, rest) => {
            // A 32-bit varint has at most 5 bytes, and ends with the first one whose high bit is clear.
            let (varint, values) = rest.split_at(rest.iter().take(5).position(|byte| byte & 0x80 == 0)? + 1);
            let zigzag = varint.iter().rfold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
            values.split_at_checked(zigzag >> 1).map(|(new, old)| (Some(new), Some(old)))
        }
        _ => None,
    }
}

/// A table whose rows are ready to be aggregated by a new key (Java's `KGroupedTable`).
///
/// When a row changes, its old value is subtracted from its old group, and its new value is then added to its new
/// group. The changes pass through `<application id>-<store>-repartition`.
#[derive(Clone)]
#[must_use = "a grouped table has no effect until it is aggregated"]
pub struct GroupedTable<K, V> {
    deltas: Stream<K, Delta<V>, Rekeyed>,
    key: SharedCodec<K>,
    value: SharedCodec<V>,
}

impl<K: Data, V: Data> Table<K, V> {
    /// Groups the rows by the key and the value that `select` returns. A row whose new key is `None` is in no group.
    pub fn group_by<K2: Data, V2: Data, G: Nullable<K2>>(
        &self,
        key: impl Codec<K2>,
        value: impl Codec<V2>,
        select: impl Fn(&K, &V) -> (G, V2) + Send + Sync + 'static,
    ) -> GroupedTable<K2, V2> {
        self.try_group_by(key, value, move |key, value| Ok(select(key, value)))
    }

    /// Like [`group_by`](Table::group_by). An error stops the task.
    pub fn try_group_by<K2: Data, V2: Data, G: Nullable<K2>>(
        &self,
        key: impl Codec<K2>,
        value: impl Codec<V2>,
        select: impl Fn(&K, &V) -> Result<(G, V2), BoxError> + Send + Sync + 'static,
    ) -> GroupedTable<K2, V2> {
        // Subtracting needs the previous value in each change. A table that cannot provide it makes the topology
        // invalid.
        self.require(Need::OldValues, "`group_by`");
        // The deltas are the output of a new node of the topology, whose parent is this table's node.
        let deltas = Stream::of(&self.topology, self.topology.add_node("table-group-by", &[self.node]));
        let grouped = GroupedTable { deltas, key: SharedCodec::new(key), value: SharedCodec::new(value) };
        // The port passes the deltas to the operators that are connected later.
        let next = grouped.deltas.port.clone();
        // This codec only encodes group keys for a comparison. `bound` tells it which topic or store it serves, and
        // `unstored` leaves out the checks for bytes that enter a store.
        let key_serde = grouped.key.bound(self.key.field.clone()).unstored();
        let value_codec = grouped.value.clone();
        // The closure runs for each change of this table, which has a row's new and old value.
        self.connect(move |cx, key, change| {
            // In a versioned table, a write that is older than the latest version does not change the groups.
            if !change.is_latest {
                return cx.drop_late_record();
            }
            // Returns a row's group and value. It has neither if the row is absent or the selected value is null.
            // `or_stop` makes an error stop the task, because skipping a change would leave the aggregates wrong.
            let select = |row: Option<&V>| {
                let selected = cx.or_stop(row.map(|row| select(key, row)).transpose());
                selected.map(|selected| selected.filter(|(_, value)| !value_codec.is_null(value)).unzip())
            };

            let (new_group, new) = select(change.new)?;
            let (old_group, mut old) = select(change.old)?;
            let [new_key, old_key] = [&new_group, &old_group].map(|group| group.as_ref().and_then(G::non_null));
            // A row that changes its group leaves the old one in a delta of its own. Otherwise one delta has both
            // values. Keys need not implement `Eq`, so their bytes are compared.
            if let Some(old_key) = old_key
                && key_serde.to_vec(Some(old_key))? != key_serde.to_vec(new_key)?
            {
                next.send(cx, old_key, &Delta { new: None, old: old.take() })?;
            }
            // An old value that was in no group must not be subtracted.
            new_key.map_or(Ok(()), |new_key| next.send(cx, new_key, &Delta { new, old: old_key.and(old) }))
        });
        grouped
    }
}

impl<K: Data, V: Data> GroupedTable<K, V> {
    /// Counts the rows of each group. A group without rows keeps the count 0.
    pub fn count(&self, store: impl Into<Materialized>) -> Table<K, i64> {
        self.aggregate(
            store.into().of_operator("count"),
            I64,
            || 0,
            |count, _, _| *count += 1,
            |count, _, _| *count -= 1,
        )
    }

    /// Combines the values of each group. The first value is taken as it is.
    pub fn reduce<R: AggregateOutcome, S: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        add: impl Fn(&mut V, &V) -> R + Send + Sync + 'static,
        subtract: impl Fn(&mut V, &V) -> S + Send + Sync + 'static,
    ) -> Table<K, V> {
        self.build(
            store.into().of_operator("reduce"),
            self.value.clone(),
            no_initializer(),
            reducer(add),
            reducer(subtract),
        )
    }

    /// Aggregates the values of each group. `add` and `subtract` change the aggregate in place.
    pub fn aggregate<A: Data, R: AggregateOutcome, S: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        codec: impl Codec<A>,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &K, &V) -> R + Send + Sync + 'static,
        subtract: impl Fn(&mut A, &K, &V) -> S + Send + Sync + 'static,
    ) -> Table<K, A> {
        self.build(
            store.into().of_operator("aggregate"),
            SharedCodec::new(codec),
            initializer(initial),
            adder(add),
            adder(subtract),
        )
    }

    /// Repartitions the deltas by their group, and applies each one to that group's row in the store.
    fn build<A: Data>(
        &self,
        options: Materialized,
        codec: SharedCodec<A>,
        initial: Initializer<A>,
        add: Adder<K, V, A>,
        subtract: Adder<K, V, A>,
    ) -> Table<K, A> {
        let deltas =
            self.deltas.partitioned(&options.name, self.key.clone(), SharedCodec::new(DeltaCodec(self.value.clone())));
        let topology = &deltas.topology;
        let codecs = topology.store_codecs(&options.name, self.key.clone(), codec);
        let (table, writer) =
            stored_table(topology, topology.add_node("table-aggregate", &[deltas.node]), &options, codecs);
        deltas.connect(move |cx, key, delta| {
            let apply = |row: &mut Option<Arc<A>>| -> Result<(), BoxError> {
                // A group without a row has nothing to subtract from.
                if let (Some(old), true) = (&delta.old, row.is_some()) {
                    subtract(row, key, old)?;
                }
                if let Some(new) = &delta.new {
                    // The row is absent for a new group, or if the subtractor has just deleted it. For `reduce`,
                    // `initial` returns `None`, and `add` then takes the value as it is.
                    *row = row.take().or_else(|| initial());
                    add(row, key, new)?;
                }
                Ok(())
            };
            // A fold reports only whether it has succeeded, so its error is kept here.
            let failure = Cell::new(Ok(()));
            let fold = |row: &mut Option<Arc<A>>| apply(row).map_err(|error| failure.set(Err(error))).is_ok();
            // A group key that encodes to null has no row, so its delta is dropped and counted.
            cx.with_buffer(|cx, buffer| match writer.rows.key.encode(key, buffer)? {
                Some(key_bytes) => writer.update(cx, key_bytes, Some(key), &fold),
                None => cx.drop_record(),
            })?;
            // Skipping a delta would leave the aggregate wrong, so the error bypasses the error handler and stops the
            // task.
            cx.or_stop(failure.into_inner())
        });
        table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Str;

    #[test]
    fn change_with_both_values_starts_with_a_zigzag_length() {
        let (codec, field) = (DeltaCodec(SharedCodec::new(Str)), Field::value("topic"));
        for (length, prefix) in [(2, &[4u8][..]), (100, &[0xc8, 1])] {
            let (new, mut bytes) = ("n".repeat(length), Vec::new());
            codec.encode(&field, &Delta { new: Some(new.clone()), old: Some("old".to_owned()) }, &mut bytes).unwrap();
            assert_eq!(bytes, [prefix, new.as_bytes(), b"old", &[2]].concat());
            let decoded = codec.decode(&field, &bytes).unwrap();
            assert_eq!((decoded.new, decoded.old.as_deref()), (Some(new), Some("old")));
        }
        assert!(codec.decode(&field, &[0x7e, 2]).is_err());
    }
}
