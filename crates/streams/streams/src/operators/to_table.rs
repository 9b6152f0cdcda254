//! Stores rows as a table: from a topic, from a stream, or from a computed table.

use std::sync::Arc;

use super::expire;
use super::source::Decoded;
use super::stream::{ExtractFn, Partitioning};
use crate::codec::{Codec, CodecError, Opt, SharedCodec};
use crate::error::Flow;
use crate::store::{Codecs, Layout, RowWriter, Rows};
use crate::task::{Context, RecordRef};
use crate::topology::{NodeId, Port, Source};
use crate::{BoxError, Data, Materialized, Nullable, Stream, Table, Topology};

/// Adds a key-value store to `node`. Returns the table and the writer of its rows.
pub(super) fn stored_table<K: Data, V: Data>(
    topology: &Topology,
    node: NodeId,
    options: &Materialized,
    codecs: Codecs<K, V>,
) -> (Table<K, V>, Arc<RowWriter<K, V>>) {
    // Only a versioned store has a retention, which is its history.
    let (layout, retention) = options.key_value_layout();
    // The store's saved definition names the operator, unless the caller has already done so.
    let options = &options.clone().of_operator("table");
    let store = topology.add_store(Some(node), options, layout, retention, Some(codecs.erased()));
    // The last argument allows a cache. All tasks share a global store, so it has none.
    let rows = Rows::new(topology, &store, codecs.key.clone(), codecs.value.clone(), !store.is_global);
    let port = Port::new();
    let writer = RowWriter::new(topology, node, options, rows.clone(), Some(port.clone()));
    // This adds the deletion of expired rows, if the store has a time to live.
    expire::register(topology, node, options, &writer);
    let topology = topology.clone();
    let value = Some(codecs.value);
    (Table { topology, node, port, view: rows, key: codecs.key, value, close_delay: None }, writer)
}

/// Writes the records of a topic to a table's store. The store receives the record's own bytes.
struct TableSource<K, V> {
    codecs: Codecs<K, V>,
    /// The slot for the decoded key and value. Each task has its own instance of a slot, in its context.
    decoded: Decoded<K, V>,
    /// Returns a row's timestamp from its key and value. Without it, the record's own timestamp counts.
    extract: Option<ExtractFn<K, V>>,
    /// Whether the store keeps earlier versions of each row by their timestamps, so that a deletion needs one too.
    is_versioned: bool,
    writer: Arc<RowWriter<K, V>>,
}

impl<K: Data, V: Data> Source for TableSource<K, V> {
    /// Decodes the record into the task's slot, and returns its timestamp. `in_part` notes for the error handler
    /// whether the key or the value has failed.
    fn decode(&self, cx: &mut Context, record: &RecordRef<'_>) -> Result<i64, CodecError> {
        let (key, value) = cx.state(self.decoded);
        // A record with a null key is not decoded, because `forward` rejects it.
        if record.key.is_some() {
            if let Err(error) = self.codecs.key.decode_into(record.key, key) {
                return Err(cx.in_part(crate::RecordPart::Key, error));
            }
            if record.value.is_some() {
                if let Err(error) = self.codecs.value.decode_into(record.value, value) {
                    return Err(cx.in_part(crate::RecordPart::Value, error));
                }
                if let (Some(extract), Some(key), Some(value)) = (&self.extract, key, value) {
                    return extract(key, value).map_err(CodecError::Invalid);
                }
            } else if self.extract.is_some() && self.is_versioned {
                return Err(CodecError::invalid(
                    "a tombstone has no value from which a versioned table can take its time; use the records' \
                     timestamps, or read the topic as a stream and call `with_timestamps` and `to_table`",
                ));
            }
        }
        // Only a tombstone or a null key gets here if there is an extractor. The record's own timestamp is on another
        // clock than the extracted ones, and could expire rows or close windows. So it gets the stream time, the
        // largest timestamp so far, which is negative before the first record.
        Ok(if self.extract.is_some() { cx.stream_time.max(0) } else { record.timestamp })
    }

    /// Writes the record that `decode` has left in the slot to the store.
    fn forward(&self, cx: &mut Context, record: &RecordRef<'_>) -> Flow {
        cx.with_state(self.decoded, |cx, (key, value)| {
            // After a null key or value, the slot still has that of an earlier record. So the record decides what is
            // null.
            let (Some(_), Some(key)) = (record.key, key) else { return cx.fail_null_key() };
            // Look-ups encode their keys, so the stored key must be encoded in the same way.
            cx.with_buffer(|cx, buffer| match self.writer.rows.key.encode(key, buffer)? {
                Some(key_bytes) => {
                    // `hashed_inputs` are the inputs whose keys must have been partitioned with murmur2, or a join
                    // would miss them.
                    if !cx.config.hashed_inputs.is_empty() {
                        cx.check_partition(self.codecs.key.codec.partition_key(key_bytes))?;
                    }
                    // The last two arguments are the decoded value and its bytes. Both are `None` for a tombstone.
                    self.writer.replace(cx, key_bytes, key, record.value.and(value.as_ref()), record.value)
                }
                None => cx.fail_null_key(),
            })
        })
    }

    /// Whether the timestamps come from the rows, so that a tombstone has none.
    fn has_row_times(&self) -> bool {
        self.extract.is_some()
    }

    /// Extracts the timestamp of a later record, by which the task orders a tombstone before it. Returns `None` if the
    /// record is no valid row.
    fn row_time(&self, record: &RecordRef<'_>) -> Option<i64> {
        let mut key = None;
        let mut value = None;
        record.key.and(record.value)?;
        self.codecs.key.decode_into(record.key, &mut key).ok()?;
        self.codecs.value.decode_into(record.value, &mut value).ok()?;
        self.extract.as_ref()?(&key?, &value?).ok()
    }
}

impl Topology {
    /// Reads a topic as a table. A record replaces the row of its key, and a null value deletes it. Records with null
    /// keys go to the error handler.
    pub fn table<K: Data, V: Data>(
        &self,
        topic: &str,
        store: impl Into<Materialized>,
        key: impl Codec<K>,
        value: impl Codec<V>,
    ) -> Table<K, V> {
        let options = store.into();
        let key = SharedCodec::new(key);
        let value = SharedCodec::new(value);
        let stored = self.store_codecs(&options.name, key.clone(), value.clone());
        // The rows keep their records' timestamps, so there is no extractor (`None`).
        self.read_table("table", topic, &options, self.read_codecs(topic, key, value), stored, None)
    }

    /// Like [`table`](Topology::table), with the timestamps that `extract` returns. An error goes to the error
    /// handler.
    ///
    /// A tombstone waits until the task's other inputs reach its record timestamp or the next row's time, and gets the
    /// stream time. In a versioned table it is an error.
    pub fn table_with_timestamps<K: Data, V: Data>(
        &self,
        topic: &str,
        store: impl Into<Materialized>,
        key: impl Codec<K>,
        value: impl Codec<V>,
        extract: impl Fn(&K, &V) -> Result<i64, BoxError> + Send + Sync + 'static,
    ) -> Table<K, V> {
        let options = store.into();
        let key = SharedCodec::new(key);
        let value = SharedCodec::new(value);
        let stored = self.store_codecs(&options.name, key.clone(), value.clone());
        self.read_table("table", topic, &options, self.read_codecs(topic, key, value), stored, Some(Box::new(extract)))
    }

    /// Adds a node of this `kind` that reads `topic` into a store. `read` are the topic's codecs, and `stored` those of
    /// the store. `extract` returns a row's timestamp.
    pub(super) fn read_table<K: Data, V: Data>(
        &self,
        kind: &'static str,
        topic: &str,
        options: &Materialized,
        read: Codecs<K, V>,
        stored: Codecs<K, V>,
        extract: Option<ExtractFn<K, V>>,
    ) -> Table<K, V> {
        let node = self.add_node(kind, &[]);
        // The store keeps the records' own bytes, whichever codec reads them. So its saved definition names no value
        // codec, and another codec does not count as a change of the store.
        self.define(&options.name, "value codec", "the topic's");
        let (table, writer) = stored_table(self, node, options, stored);
        let is_versioned = options.key_value_layout().0 == Layout::Versioned;
        let source = TableSource { codecs: read, decoded: self.slot(), extract, is_versioned, writer };
        self.add_source(node, self.external_topic(topic), Arc::new(source));
        table
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Treats the records as updates of a table. A `None` value deletes the row, and a `None` key drops the record.
    /// A rekeyed stream is repartitioned under the store's name.
    pub fn to_table<K2: Data, V2: Data>(
        &self,
        store: impl Into<Materialized>,
        key: impl Codec<K2>,
        value: impl Codec<V2>,
    ) -> Table<K2, V2>
    where
        K: Nullable<K2>,
        V: Nullable<V2>,
    {
        let options = store.into();
        let key = SharedCodec::new(key);
        let value = SharedCodec::new(value);
        let keyed = self.unwrap_keys(key.clone());
        if P::IS_REKEYED {
            // The repartition topic must carry deletions too, so the values become options, and `None` is a tombstone.
            let codec = value.clone();
            let updates = keyed.map_values(move |value| value.non_null().filter(|row| !codec.is_null(row)).cloned());
            let updates = updates.partitioned(&options.name, key.clone(), SharedCodec::new(Opt(value.clone())));
            return updates.store_updates(&options, key, value, Option::as_ref);
        }
        keyed.assume_partitioned().store_updates(&options, key, value, V::non_null)
    }

    /// Drops the records whose key is `None`, which the application has chosen by its type. Any other null key fails.
    pub(super) fn unwrap_keys<K2: Data>(&self, codec: SharedCodec<K2>) -> Stream<K2, V, P>
    where
        K: Nullable<K2>,
    {
        let mut output = Stream::of(&self.topology, self.node);
        output.value_codec = self.value_codec.clone();
        self.pipe(output, move |cx, key, value, next| match key.non_null() {
            Some(key) if codec.is_null(key) => cx.fail_null_key(),
            Some(key) => next.send(cx, key, value),
            None => cx.drop_record(),
        })
    }
}

impl<K: Data, V: Data> Stream<K, V> {
    /// Writes each record to a new table's store. `row` returns a value's row, or `None` for a deletion.
    fn store_updates<V2: Data>(
        &self,
        options: &Materialized,
        key: SharedCodec<K>,
        value: SharedCodec<V2>,
        row: fn(&V) -> Option<&V2>,
    ) -> Table<K, V2> {
        let topology = &self.topology;
        let codecs = topology.store_codecs(&options.name, key, value);
        let (table, writer) = stored_table(topology, topology.add_node("to-table", &[self.node]), options, codecs);
        self.connect(move |cx, key, value| writer.put(cx, key, row(value)));
        table
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Keeps the rows of a computed table in a store, so that they can be queried and are not computed again.
    pub fn materialize(&self, store: impl Into<Materialized>, value: impl Codec<V>) -> Table<K, V> {
        let topology = &self.topology;
        let options = store.into();
        let codecs = topology.store_codecs(&options.name, self.key.codec.clone(), SharedCodec::new(value));
        let (table, writer) = stored_table(topology, topology.add_node("materialize", &[self.node]), &options, codecs);
        self.connect(move |cx, key, change| writer.put(cx, key, change.new));
        // A windowed table keeps the delay after which its windows close, which `suppress_until_window_closes` needs.
        Table { close_delay: self.close_delay, ..table }
    }
}
