//! Joins a stream with a table, at once or after a grace period. Only stream records produce results.

use std::sync::Arc;
use std::time::Duration;

use super::Need;
use super::stream::{PartitionedByKey, Partitioning};
use super::waiting_record::WaitingRecord;
use crate::binary::{Reader, split_last_i32};
use crate::codec::{Codec, SharedCodec};
use crate::data::millis;
use crate::error::Flow;
use crate::store::{ByteStore, Codecs, Layout, StoreId};
use crate::task::{Clock, Context, Slot};
use crate::{Data, Nullable, Stream, Table};

/// Delays the records of a stream before a join with a versioned table, so that late table updates are seen.
///
/// Records wait in the store `<name>-Buffer` until the stream has advanced by the grace period, and leave it in
/// timestamp order.
#[derive(Clone)]
pub struct JoinGrace<K, V> {
    name: String,
    grace: i64,
    key: SharedCodec<K>,
    value: SharedCodec<V>,
}

impl<K: Data, V: Data> JoinGrace<K, V> {
    /// The grace period must be shorter than the table's history. The codecs are those of the stream.
    pub fn new(name: &str, grace: Duration, key: impl Codec<K>, value: impl Codec<V>) -> Self {
        let key = SharedCodec::new(key);
        let value = SharedCodec::new(value);
        JoinGrace { name: format!("{name}-Buffer"), grace: millis(grace), key, value }
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Joins each record with the table's row of the same key. The topics must be co-partitioned.
    ///
    /// A record without a row is dropped, and so is one whose value was read as null. A versioned table gives the row
    /// that was valid at the record's timestamp.
    ///
    /// # Example
    ///
    /// ```
    /// use vltava_streams::Topology;
    /// use vltava_streams::codec::Str;
    /// use vltava_streams::testing::{TestDriver, TestTopic};
    ///
    /// let topology = Topology::new("shipping");
    /// let cities = topology.table::<String, String>("cities", "city-store", Str, Str);
    /// let orders = topology.stream::<String, String>("orders", Str, Str);
    /// orders.join_table(&cities, |item, city| format!("{item} to {city}")).to("parcels", Str, Str);
    ///
    /// let mut driver = TestDriver::new(&topology)?;
    /// driver.send(&TestTopic::new("cities", Str, Str), "alice", "Prague", 0)?;
    /// driver.send(&TestTopic::new("orders", Str, Str), "alice", "tea", 10)?;
    /// driver.send(&TestTopic::new("orders", Str, Str), "bob", "milk", 20)?; // The table has no row for this key.
    ///
    /// let parcels = driver.read(&TestTopic::new("parcels", Str, Str))?;
    /// assert_eq!(parcels, [("alice".to_owned(), "tea to Prague".to_owned(), 10)]);
    /// # Ok::<(), vltava_streams::BoxError>(())
    /// ```
    pub fn join_table<K2: Data, R: Data, O: Data>(
        &self,
        table: &Table<K2, R>,
        join: impl Fn(&V, &R) -> O + Send + Sync + 'static,
    ) -> Stream<K, O>
    where
        K: Nullable<K2>,
        P: PartitionedByKey,
    {
        let is_left = false;
        self.look_up(table, is_left, move |value, row| Some(join(value, row?)))
    }

    /// Like [`join_table`](Stream::join_table), and joins a record without a row or with a null key with `None`.
    pub fn left_join_table<K2: Data, R: Data, O: Data>(
        &self,
        table: &Table<K2, R>,
        join: impl Fn(&V, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Stream<K, O>
    where
        K: Nullable<K2>,
        P: PartitionedByKey,
    {
        let is_left = true;
        self.look_up(table, is_left, move |value, row| Some(join(value, row)))
    }

    /// Like [`join_table`](Stream::join_table) with a versioned table, after a grace period.
    pub fn join_table_with_grace<K2: Data, R: Data, O: Data>(
        &self,
        table: &Table<K2, R>,
        grace: JoinGrace<K, V>,
        join: impl Fn(&V, &R) -> O + Send + Sync + 'static,
    ) -> Stream<K, O>
    where
        K: Nullable<K2>,
        P: PartitionedByKey,
    {
        let keeps_null_keys = false;
        self.delay(grace, table.view.history(), keeps_null_keys).join_table(table, join)
    }

    /// Like [`left_join_table`](Stream::left_join_table) with a versioned table, after a grace period.
    pub fn left_join_table_with_grace<K2: Data, R: Data, O: Data>(
        &self,
        table: &Table<K2, R>,
        grace: JoinGrace<K, V>,
        join: impl Fn(&V, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Stream<K, O>
    where
        K: Nullable<K2>,
        P: PartitionedByKey,
    {
        let keeps_null_keys = true;
        self.delay(grace, table.view.history(), keeps_null_keys).left_join_table(table, join)
    }

    /// Builds an inner or a left join. `join` returns `None` if the record has no result.
    fn look_up<K2: Data, R: Data, O: Data>(
        &self,
        table: &Table<K2, R>,
        is_left: bool,
        join: impl Fn(&V, Option<&R>) -> Option<O> + Send + Sync + 'static,
    ) -> Stream<K, O>
    where
        K: Nullable<K2>,
    {
        let topology = &self.topology;
        // This records a topology error if the table belongs to another topology.
        topology.owns(&table.topology);
        // This rejects the topology if the table's rows cannot be read by key.
        table.require(Need::Lookups, "a join with a stream");
        if is_left {
            // A left join has a result for a null key, so the repartition topics before it must keep such records.
            topology.keep_null_keys(self.node);
        }
        let output = Stream::of(topology, topology.add_join("stream-table-join", &[self.node, table.node]));
        let view = table.view.clone();
        let is_null = self.null_test();
        self.pipe(output, move |cx, key, value, next| {
            if is_null(value) || (key.non_null().is_none() && !is_left) {
                // `drop_record` reports the record as dropped for its null key or value.
                return cx.drop_record();
            }
            let timestamp = cx.timestamp();
            // Only a versioned table uses the timestamp, to find the row that was valid then.
            let row = key.non_null().map(|key| view.get(cx, key, timestamp)).transpose()?.flatten();
            join(value, row.as_ref().map(|row| &*row.value)).map_or(Ok(()), |joined| next.send(cx, key, &joined))
        })
    }

    /// Adds the buffer that holds records back for the grace period. `history` is that of the table, and is `None` if
    /// it is not versioned.
    fn delay(&self, options: JoinGrace<K, V>, history: Option<i64>, keeps_null_keys: bool) -> Stream<K, V, P> {
        let topology = &self.topology;
        let JoinGrace { name, grace, key, value } = options;
        // A delayed record looks up the table as it was a grace period ago, so the table must still have that version.
        if history.is_none_or(|history| history <= grace) {
            topology.reject(format!(
                "the join with buffer {name} needs a versioned table with a history longer than its grace"
            ));
        }
        let output: Self = self.child("join-grace");
        // A key-value store has no retention, hence 0. A clock is a number that each task saves with its commits, and a
        // slot is a value that it keeps in memory.
        let buffer = Arc::new(GraceBuffer {
            store: topology.add_internal_store(output.node, &name, Layout::KeyValue, 0),
            codecs: topology.store_codecs(&name, key, value),
            stream_time: topology.clock(output.node, format!("{name}.stream-time")),
            sequence: topology.clock(output.node, format!("{name}.sequence")),
            scanned: topology.slot(),
            grace,
            keeps_null_keys,
        });
        self.pipe(output, move |cx, key, value, next| {
            buffer.add(cx, key, value, &|cx, key, value| next.send(cx, key, value))
        })
    }
}

/// Holds records under Java's keys: a zero byte, the timestamp, the key and a sequence number.
struct GraceBuffer<K, V> {
    store: StoreId,
    codecs: Codecs<K, V>,
    stream_time: Clock,
    sequence: Clock,
    /// The buffer has no records before this time.
    scanned: Slot<i64>,
    grace: i64,
    keeps_null_keys: bool,
}

type Next<'a, K, V> = &'a dyn Fn(&mut Context, &K, &V) -> Flow;

/// The start of the keys with this timestamp. A negative time would sort last, so it counts as 0.
fn time_prefix(time: i64) -> Vec<u8> {
    [&[0][..], &time.max(0).to_be_bytes()].concat()
}

impl<K: Data, V: Data> GraceBuffer<K, V> {
    /// Buffers the current record, and passes on those whose grace period has ended. A record that cannot be encoded
    /// goes to the error handler. One that the join would drop for its null value or key is dropped here.
    fn add(&self, cx: &mut Context, key: &K, value: &V, next: Next<'_, K, V>) -> Flow {
        let (key_bytes, value_bytes) = match (self.codecs.key.to_vec(Some(key)), self.codecs.value.to_vec(Some(value)))
        {
            (Ok(key), Ok(value)) => (key, value),
            (Err(error), _) | (_, Err(error)) => return cx.fail_encoding(error),
        };
        if value_bytes.is_none() || (key_bytes.is_none() && !self.keeps_null_keys) {
            return cx.drop_record();
        }
        // The stream time is the largest timestamp that has reached this buffer. `advance` includes this record in it,
        // and returns it.
        let due = cx.advance(self.stream_time) - self.grace;
        // A record whose grace period has already passed is not buffered. Nor is one with a null key, which matches no
        // row however long it waits.
        match key_bytes.filter(|_| cx.timestamp() >= due) {
            Some(key_bytes) => {
                let timestamp = cx.timestamp();
                // The sequence number keeps records with the same timestamp and key from replacing each other.
                let sequence = cx.next_sequence(self.sequence);
                let new = value_bytes.as_deref();
                // The format is that of the buffer of `suppress`, whose other fields are not used here. `cx.record`
                // has the record's timestamp, position and headers.
                let waiting =
                    WaitingRecord { record: cx.record.clone(), prior: None, old: None, new, buffer_time: 0 }.encode(cx);
                cx.put(
                    self.store,
                    &[&time_prefix(timestamp)[..], &key_bytes, &sequence.to_be_bytes()].concat(),
                    Some(&waiting),
                )?;
                // The next scan, in `release`, must start early enough to find this record.
                let scanned = cx.state(self.scanned);
                *scanned = timestamp.min(*scanned);
            }
            None => next(cx, key, value)?,
        }
        self.release(cx, due, next)
    }

    /// Passes on the records whose timestamp is at most `due`.
    fn release(&self, cx: &mut Context, due: i64, next: Next<'_, K, V>) -> Flow {
        let from = std::mem::replace(cx.state(self.scanned), due + 1);
        let mut cursor = ByteStore::keys(&time_prefix(from), Some(&time_prefix(due + 1)));
        while let Some(page) = cx.store(self.store)?.next_entries(&mut cursor)? {
            for entry in page {
                let mut reader = Reader(&entry.key);
                // The record's key is between the 9 bytes of `time_prefix` and the sequence number.
                let key = reader.take(9).and_then(|_| split_last_i32(reader.0));
                let Some(((key, _), mut waiting)) = key.zip(WaitingRecord::decode(cx, &entry.value)) else {
                    return Err(cx.store(self.store)?.info.corrupt().into());
                };
                let value = self.codecs.value.decode_nullable(waiting.new).map_err(|error| error.of_key(&entry.key))?;
                let key = self.codecs.key.decode(key)?;
                // The record continues with its own timestamp, position and headers, and is then deleted from the
                // buffer.
                cx.with_record(&mut waiting.record, |cx| next(cx, &key, &value))?;
                cx.put(self.store, &entry.key, None)?;
            }
        }
        Ok(())
    }
}
