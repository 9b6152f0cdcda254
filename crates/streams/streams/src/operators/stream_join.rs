//! Joins two streams by key within a time window.
//!
//! Each side keeps its records in a store, and looks up the other side's store. There is no test for lateness: a late
//! record joins whatever the other store still retains.
//!
//! A side is outer if its records without a partner also have a result. They wait in the `unmatched` store until no
//! partner can arrive. Arrays of two are indexed by `Side`, which puts the right side first.

use std::sync::Arc;
use std::time::Duration;

use super::stream::{Partitioning, StreamPort};
use super::unmatched::{Side, Unmatched};
use super::windows::NO_GRACE;
use crate::codec::{Codec, SharedCodec, put_window_suffix};
use crate::data::millis;
use crate::error::Flow;
use crate::store::{Codecs, Layout, StoreId};
use crate::task::{Clock, Context};
use crate::{Data, Stream};

/// How far apart in time two joined records may be. The topology is invalid without a [grace](JoinWindows::grace)
/// period.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct JoinWindows {
    before: i64,
    after: i64,
    grace: i64,
    has_grace: bool,
}

impl JoinWindows {
    /// Joins records whose timestamps differ by at most `difference`.
    pub fn within(difference: Duration) -> JoinWindows {
        JoinWindows::between(difference, difference)
    }

    /// Joins a left record at `t` with the right records from `t - before` to `t + after`.
    pub fn between(before: Duration, after: Duration) -> JoinWindows {
        JoinWindows { before: millis(before), after: millis(after), grace: 0, has_grace: false }
    }

    /// Waits this much longer for out-of-order records. Later ones may miss their partners.
    pub fn grace(self, grace: Duration) -> JoinWindows {
        JoinWindows { grace: millis(grace), has_grace: true, ..self }
    }

    /// How far before and after a record of `side` its partners may be.
    fn reach(self, side: Side) -> (i64, i64) {
        if side == Side::Left { (self.before, self.after) } else { (self.after, self.before) }
    }
}

/// The name, the window and the codecs of a join of two streams (Java's `StreamJoined`).
///
/// The stores have the names that Java derives from `name`, such as `<name>-this-join-store`. A rekeyed input is
/// repartitioned as `<name>-left` or `<name>-right`.
#[derive(Clone)]
#[must_use]
pub struct StreamJoin<K, L, R> {
    name: String,
    windows: JoinWindows,
    key: SharedCodec<K>,
    left: SharedCodec<L>,
    right: SharedCodec<R>,
    store_names: Option<[String; 3]>,
}

impl<K: Data, L: Data, R: Data> StreamJoin<K, L, R> {
    /// Takes the codecs of the key, the left values and the right values.
    pub fn new(
        name: &str,
        windows: JoinWindows,
        key: impl Codec<K>,
        left: impl Codec<L>,
        right: impl Codec<R>,
    ) -> Self {
        let key = SharedCodec::new(key);
        let left = SharedCodec::new(left);
        let right = SharedCodec::new(right);
        StreamJoin { name: name.to_owned(), windows, key, left, right, store_names: None }
    }

    /// Sets the exact names of the stores, to take over from a Java application that generated them. Only left and
    /// outer joins have the `unmatched` store.
    pub fn store_names(self, left: &str, right: &str, unmatched: &str) -> Self {
        StreamJoin { store_names: Some([left, right, unmatched].map(str::to_owned)), ..self }
    }
}

/// Java's names for the left store, the right store and the store of unmatched records.
fn default_store_names(name: &str, [is_right_outer, is_left_outer]: [bool; 2]) -> [String; 3] {
    // The name of each side's store says whether the other side is outer.
    let outer = |is_outer| if is_outer { "outer-" } else { "" };
    [
        format!("{name}-{}this-join-store", outer(is_right_outer)),
        format!("{name}-{}other-join-store", outer(is_left_outer)),
        format!("{name}-{}-shared-join-store", if is_right_outer { "outer" } else { "left" }),
    ]
}

/// Joins two values, or returns `None` if the join has no result for them.
type Joiner<L, R, O> = Box<dyn Fn(Option<&L>, Option<&R>) -> Option<O> + Send + Sync>;

/// The arrays are indexed by [`Side`].
struct Join<K, L, R, O> {
    left: Codecs<K, L>,
    right: Codecs<K, R>,
    stores: [StoreId; 2],
    /// Counters that keep the records with the same key and timestamp apart in a store.
    sequences: [Clock; 2],
    is_outer: [bool; 2],
    unmatched: Option<Unmatched>,
    stream_time: Clock,
    windows: JoinWindows,
    join: Joiner<L, R, O>,
    next: StreamPort<K, O>,
}

/// Emits the current record joined with an encoded partner, or with none.
type Emit<'a> = &'a dyn Fn(&mut Context, Option<&[u8]>) -> Flow;

impl<K: Data, L: Data, R: Data, O: Data> Join<K, L, R, O> {
    fn emit(&self, cx: &mut Context, key: &K, left: Option<&L>, right: Option<&R>) -> Flow {
        (self.join)(left, right).map_or(Ok(()), |joined| self.next.send(cx, key, &joined))
    }

    /// Encodes a left record and joins it. `cx.with_buffers` lends two reusable buffers.
    fn on_left(&self, cx: &mut Context, key: &K, value: &L) -> Flow {
        cx.with_buffers(|cx, key_buffer, value_buffer| {
            let (key_bytes, value_bytes) =
                match (self.left.key.encode(key, key_buffer), self.left.value.encode(value, value_buffer)) {
                    (Ok(key), Ok(value)) => (key, value),
                    (Err(error), _) | (_, Err(error)) => return cx.fail_encoding(error),
                };
            self.on_record(cx, Side::Left, key_bytes, value_bytes, &|cx, partner| {
                self.emit(
                    cx,
                    key,
                    Some(value),
                    self.right.value.decode_option(key_bytes.unwrap_or_default(), partner)?.as_ref(),
                )
            })
        })
    }

    /// Like `on_left`, for a right record.
    fn on_right(&self, cx: &mut Context, key: &K, value: &R) -> Flow {
        cx.with_buffers(|cx, key_buffer, value_buffer| {
            let (key_bytes, value_bytes) =
                // Both sides have the same key codec.
                match (self.left.key.encode(key, key_buffer), self.right.value.encode(value, value_buffer)) {
                    (Ok(key), Ok(value)) => (key, value),
                    (Err(error), _) | (_, Err(error)) => return cx.fail_encoding(error),
                };
            self.on_record(cx, Side::Right, key_bytes, value_bytes, &|cx, partner| {
                self.emit(
                    cx,
                    key,
                    self.left.value.decode_option(key_bytes.unwrap_or_default(), partner)?.as_ref(),
                    Some(value),
                )
            })
        })
    }

    /// Joins an encoded record with its partners in the other side's store, and then adds it to its own. A `key` or a
    /// `value` of `None` is null.
    fn on_record(
        &self,
        cx: &mut Context,
        side: Side,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        emit: Emit<'_>,
    ) -> Flow {
        let timestamp = cx.timestamp();
        // `advance` moves the join's own stream time up to this record's timestamp, and returns that stream time.
        let stream_time = cx.advance(self.stream_time);
        self.release_unmatched(cx, stream_time)?;
        let is_outer = self.is_outer[side as usize];
        let (key, value) = match (key, value) {
            (Some(key), Some(value)) => (key, value),
            // A null key can have no partner, so an outer side emits the record at once.
            (None, Some(_)) if is_outer => return emit(cx, None),
            _ => return cx.drop_record(),
        };

        let (before, after) = self.windows.reach(side);
        let partners =
            cx.store(self.stores[side.other() as usize])?.fetch(key, timestamp - before, timestamp + after)?;
        // A partner that has waited as unmatched has a match now. Each result has the later of the two timestamps.
        for partner in &partners {
            if let Some(unmatched) = self.unmatched.as_ref().filter(|_| self.is_outer[side.other() as usize]) {
                unmatched.remove(cx, side.other(), key, partner.time)?;
            }
            cx.at(timestamp.max(partner.time), |cx| emit(cx, Some(&partner.value)))?;
        }

        // A record whose window has already passed is emitted without a partner at once. Any other waits for one.
        if let Some(unmatched) = self.unmatched.as_ref().filter(|_| is_outer && partners.is_empty()) {
            if timestamp + after < stream_time { emit(cx, None)? } else { unmatched.add(cx, side, key, value)? }
        }
        // The record has no result, and retention hides it from later partners, so it is counted as late.
        if !is_outer && partners.is_empty() && timestamp < cx.store(self.stores[side as usize])?.first_visible() {
            cx.drop_late_record()?;
        }

        let mut store_key = key.to_vec();
        put_window_suffix(&mut store_key, timestamp, cx.next_sequence(self.sequences[side as usize]));
        cx.put(self.stores[side as usize], &store_key, Some(value))
    }

    /// Emits the records whose window and grace period have passed without a partner.
    fn release_unmatched(&self, cx: &mut Context, stream_time: i64) -> Flow {
        let Some(unmatched) = &self.unmatched else { return Ok(()) };
        for side in [Side::Left, Side::Right].into_iter().filter(|side| self.is_outer[*side as usize]) {
            // A record's window ends this far after it. `reach` returns the distances before and after.
            let limit = stream_time - self.windows.reach(side).1 - self.windows.grace;
            unmatched.release(cx, side, limit, &|cx, key_bytes, value| {
                let key = self.left.key.decode(key_bytes)?;
                match side {
                    Side::Left => self.emit(cx, &key, Some(&self.left.value.decode_row(key_bytes, value)?), None),
                    Side::Right => self.emit(cx, &key, None, Some(&self.right.value.decode_row(key_bytes, value)?)),
                }
            })?;
        }
        Ok(())
    }
}

impl<K: Data, V: Data, P: Partitioning> Stream<K, V, P> {
    /// Joins each pair of records with the same key whose timestamps are within the window. The result has the later
    /// timestamp. Records with null keys or values are dropped. The topics must be co-partitioned.
    ///
    /// # Example
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use vltava_streams::codec::Str;
    /// use vltava_streams::testing::{TestDriver, TestTopic};
    /// use vltava_streams::{JoinWindows, StreamJoin, Topology};
    ///
    /// let topology = Topology::new("billing");
    /// let orders = topology.stream::<String, String>("orders", Str, Str);
    /// let payments = topology.stream::<String, String>("payments", Str, Str);
    /// let windows = JoinWindows::within(Duration::from_secs(10)).grace(Duration::from_secs(1));
    /// let options = StreamJoin::new("paid", windows, Str, Str, Str);
    /// orders.join(&payments, options, |item, method| format!("{item} by {method}")).to("receipts", Str, Str);
    ///
    /// let mut driver = TestDriver::new(&topology)?;
    /// driver.send(&TestTopic::new("orders", Str, Str), "alice", "tea", 1_000)?;
    /// driver.send(&TestTopic::new("payments", Str, Str), "alice", "card", 5_000)?;
    /// driver.send(&TestTopic::new("payments", Str, Str), "alice", "cash", 30_000)?; // Outside the window.
    ///
    /// let receipts = driver.read(&TestTopic::new("receipts", Str, Str))?;
    /// assert_eq!(receipts, [("alice".to_owned(), "tea by card".to_owned(), 5_000)]);
    /// # Ok::<(), vltava_streams::BoxError>(())
    /// ```
    pub fn join<R: Data, O: Data>(
        &self,
        other: &Stream<K, R, impl Partitioning>,
        options: StreamJoin<K, V, R>,
        join: impl Fn(&V, &R) -> O + Send + Sync + 'static,
    ) -> Stream<K, O> {
        let is_outer = [false, false];
        self.join_streams(other, options, is_outer, Box::new(move |left, right| Some(join(left?, right?))))
    }

    /// Like [`join`](Stream::join). A record of this stream without a partner is joined with `None` once its window
    /// and the grace period have passed, or at once if its key is null.
    pub fn left_join<R: Data, O: Data>(
        &self,
        other: &Stream<K, R, impl Partitioning>,
        options: StreamJoin<K, V, R>,
        join: impl Fn(&V, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Stream<K, O> {
        let is_outer = [false, true];
        // The right side comes first.
        self.join_streams(other, options, is_outer, Box::new(move |left, right| Some(join(left?, right))))
    }

    /// Like [`left_join`](Stream::left_join), for the records of both streams.
    pub fn outer_join<R: Data, O: Data>(
        &self,
        other: &Stream<K, R, impl Partitioning>,
        options: StreamJoin<K, V, R>,
        join: impl Fn(Option<&V>, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Stream<K, O> {
        let is_outer = [true, true];
        self.join_streams(other, options, is_outer, Box::new(move |left, right| Some(join(left, right))))
    }

    /// Builds the join: repartitions the inputs whose keys may have changed, adds the stores, and connects both sides.
    /// `self` is the left side. `is_outer` is `[right, left]`.
    fn join_streams<R: Data, O: Data>(
        &self,
        other: &Stream<K, R, impl Partitioning>,
        options: StreamJoin<K, V, R>,
        is_outer: [bool; 2],
        join: Joiner<V, R, O>,
    ) -> Stream<K, O> {
        let topology = &self.topology;
        let StreamJoin { name, windows, key, left, right, store_names } = options;
        if !windows.has_grace {
            topology.reject(format!("the windows of join {name} are invalid: {NO_GRACE}"));
        }
        let this = self.partitioned(&format!("{name}-left"), key.clone(), left.clone());
        let other = other.partitioned(&format!("{name}-right"), key.clone(), right.clone());
        // An outer side has a result for a null key, so the repartition topics before it must keep such records. If the
        // streams belong to different topologies, `owns` is false, and records the mistake for the topology's
        // validation.
        if topology.owns(&other.topology) {
            let outer_inputs = [other.node, this.node].into_iter().zip(is_outer).filter(|(_, is_outer)| *is_outer);
            for (node, _) in outer_inputs {
                topology.keep_null_keys(node);
            }
        }

        // A join node requires its parents to have the same number of partitions.
        let node = topology.add_join("stream-join", &[this.node, other.node]);
        let [left_name, right_name, unmatched_name] =
            store_names.unwrap_or_else(|| default_store_names(&name, is_outer));
        let names = [&right_name, &left_name];
        // As in Kafka Streams, each side's store keeps its records for the whole window plus the grace period.
        let retention = windows.before + windows.after + windows.grace;
        // Commits save each store's definition. With the windows in it, a later start notices if they have changed.
        for store in names {
            topology.define(store, "windows", &format!("{} ms before, {} ms after", windows.before, windows.after));
        }

        let output = Stream::of(topology, node);
        // A clock is a number that each task saves with its commits, and a slot is a value that it keeps in memory.
        // `released` has, for each side, the time before which no unmatched record is left. The store of those records
        // has no retention (0), because the join removes them itself.
        let join = Arc::new(Join {
            left: topology.store_codecs(&left_name, key.clone(), left),
            right: topology.store_codecs(&right_name, key, right),
            stores: names.map(|name| topology.add_internal_store(node, name, Layout::Join, retention)),
            sequences: names.map(|name| topology.clock(node, format!("{name}.sequence"))),
            is_outer,
            unmatched: is_outer.contains(&true).then(|| Unmatched {
                store: topology.add_internal_store(node, &unmatched_name, Layout::KeyValue, 0),
                released: topology.slot(),
            }),
            stream_time: topology.clock(node, format!("{left_name}.stream-time")),
            windows,
            join,
            next: output.port.clone(),
        });

        let shared = join.clone();
        this.connect(move |cx, key, value| shared.on_left(cx, key, value));
        other.connect(move |cx, key, value| join.on_right(cx, key, value));
        output
    }
}
