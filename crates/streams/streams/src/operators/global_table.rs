//! Tables that every instance holds completely, and the joins of streams with them.

use std::sync::Arc;

use super::View;
use super::stream::Partitioning;
use crate::codec::{Codec, Field, SharedCodec};
use crate::store::Codecs;
use crate::topology::NodeId;
use crate::{Data, Materialized, Nullable, ProcessorContext, Stream, TaskError, Topology};

/// A table with all partitions of a topic on every instance (Java's `GlobalKTable`).
///
/// A stream can look up any key in it without repartitioning. The table is loaded before processing starts, and its
/// later updates are not ordered in time with the stream.
#[derive(Clone)]
pub struct GlobalTable<K, V> {
    view: Arc<dyn View<K, V>>,
}

impl Topology {
    /// Reads a topic as a global table. The store is restored from the topic itself, so it has no changelog.
    pub fn global_table<K: Data, V: Data>(
        &self,
        topic: &str,
        store: impl Into<Materialized>,
        key: impl Codec<K>,
        value: impl Codec<V>,
    ) -> GlobalTable<K, V> {
        let options = store.into();
        if options.history.is_some() || options.time_to_live.is_some() {
            self.reject(format!("global table {} cannot be versioned or expire rows; remove the option", options.name));
        }
        let read = self.read_codecs(topic, SharedCodec::new(key), SharedCodec::new(value));
        // The store has no changelog, so its codecs keep the source topic, and only add the store's name.
        let field = |field: &Field| Field { store: Some(options.name.as_str().into()), ..field.clone() };
        let stored = Codecs {
            key: read.key.codec.bound(field(&read.key.field)),
            value: read.value.codec.bound(field(&read.value.field)),
        };
        // The rows keep their records' timestamps, so there is no extractor (`None`).
        GlobalTable { view: self.read_table(NodeId::GLOBAL_TABLE, topic, &options, read, stored, None).view }
    }
}

impl<K: Data, V: Data> GlobalTable<K, V> {
    /// Returns the value of `key` to a processor.
    pub fn get<A, B>(&self, cx: &mut ProcessorContext<'_, A, B>, key: &K) -> Result<Option<V>, TaskError> {
        // The time `i64::MAX` selects the latest row.
        Ok(self.view.get(cx.task(), key, i64::MAX)?.map(|row| Arc::unwrap_or_clone(row.value)))
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Joins each record with the row whose key `select` returns. A record without a row or with a null value is
    /// dropped.
    pub fn join_global<K2: Data, R: Data, G: Nullable<K2>, O: Data>(
        &self,
        table: &GlobalTable<K2, R>,
        select: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, &R) -> O + Send + Sync + 'static,
    ) -> Stream<K, O, P> {
        self.look_up_global(table, select, move |value, row| Some(join(value, row?)))
    }

    /// Like [`join_global`](Stream::join_global), and joins a record without a row with `None`.
    pub fn left_join_global<K2: Data, R: Data, G: Nullable<K2>, O: Data>(
        &self,
        table: &GlobalTable<K2, R>,
        select: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Stream<K, O, P> {
        self.look_up_global(table, select, move |value, row| Some(join(value, row)))
    }

    /// Builds the inner and the left join. `select` returns the foreign key, which may be null, and then no row is
    /// looked up. `join` returns `None` if the record has no result.
    fn look_up_global<K2: Data, R: Data, G: Nullable<K2>, O: Data>(
        &self,
        table: &GlobalTable<K2, R>,
        select: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> Option<O> + Send + Sync + 'static,
    ) -> Stream<K, O, P> {
        let view = table.view.clone();
        // `is_null` tests whether a value was read as null.
        let is_null = self.null_test();
        // `child` adds the join's node to the topology. `pipe` runs the closure for each record, and `next` is its
        // output.
        self.pipe(self.child("global-join"), move |cx, key, value, next| {
            if is_null(value) {
                return cx.drop_record();
            }
            let selected = select(key, value);
            // The time `i64::MAX` selects the latest row.
            let row = selected.non_null().map(|key| view.get(cx, key, i64::MAX)).transpose()?.flatten();
            match join(value, row.as_ref().map(|row| &*row.value)) {
                Some(joined) => next.send(cx, key, &joined),
                // A null foreign key is counted and logged as a drop. A missing row is not.
                None if selected.non_null().is_none() => cx.drop_record(),
                None => Ok(()),
            }
        })
    }
}
