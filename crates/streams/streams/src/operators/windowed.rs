//! Counts, reduces and aggregates a grouped stream in windows.

use std::sync::{Arc, OnceLock};

use super::aggregate::{Adder, Aggregation, Aggregator, Initializer, adder, initializer, no_initializer, reducer};
use super::session_window::SessionAggregator;
use super::sliding_window::SlidingAggregator;
use super::table::{Need, View};
use super::time_window::{TimeAggregator, UnlimitedAggregator};
use super::window_close::WindowState;
use super::windows::{Shape, WindowSpec};
use crate::codec::{Codec, I64, SessionWindowed, SharedCodec, TimeWindowed, WindowStoreKey};
use crate::error::Flow;
use crate::store::{Layout, Row, RowWriter, Rows};
use crate::task::Context;
use crate::topology::Port;
use crate::{
    AggregateOutcome, Data, FixedSize, GroupedStream, Materialized, Sessions, Stream, Table, Windowed, Windows,
};

/// A grouped stream whose records are aggregated for each key and window.
#[derive(Clone)]
#[must_use = "a windowed stream has no effect until it is aggregated"]
pub struct WindowedStream<K, V, W> {
    grouped: GroupedStream<K, V>,
    windows: Windows<W>,
    /// Set by `late_records`, or to `None` by an aggregation that comes first.
    late: Arc<OnceLock<Option<Stream<K, V>>>>,
}

impl<K: Data, V: Data> GroupedStream<K, V> {
    /// Groups the records of each key by time.
    ///
    /// # Example
    ///
    /// This topology counts the views of each page per minute, and emits each count when its window closes.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// use vltava_streams::codec::{I64, Str};
    /// use vltava_streams::testing::{TestDriver, TestTopic};
    /// use vltava_streams::{Topology, Windows};
    ///
    /// let topology = Topology::new("traffic");
    /// topology
    ///     .stream("views", Str, Str)
    ///     .group_by_key(Str, Str)
    ///     .windowed_by(Windows::tumbling(Duration::from_secs(60)).grace(Duration::ZERO).emit_on_close())
    ///     .count("counts")
    ///     .updates()
    ///     .map(|window, count| (format!("{} {}..{}", window.key, window.start, window.end), *count))
    ///     .to("views-per-minute", Str, I64);
    ///
    /// let mut driver = TestDriver::new(&topology)?;
    /// let views = TestTopic::new("views", Str, Str);
    /// driver.send(&views, "/home", "alice", 1_000)?;
    /// driver.send(&views, "/home", "bob", 2_000)?;
    /// driver.send(&views, "/home", "carol", 61_000)?; // Closes the first window.
    ///
    /// let counts = driver.read(&TestTopic::new("views-per-minute", Str, I64))?;
    /// assert_eq!(counts, [("/home 0..60000".to_owned(), 2, 2_000)]);
    /// # Ok::<(), vltava_streams::BoxError>(())
    /// ```
    pub fn windowed_by<W>(&self, windows: Windows<W>) -> WindowedStream<K, V, W> {
        WindowedStream { grouped: self.clone(), windows, late: Arc::default() }
    }
}

impl<K: Data, V: Data, W> WindowedStream<K, V, W> {
    /// Returns the records that the aggregation drops because all their windows have closed. Call it before the
    /// aggregation.
    pub fn late_records(&self) -> Stream<K, V> {
        let topology = &self.grouped.stream.topology;
        let create = || Stream::of(topology, topology.add_node("late-records", &[]));
        self.late.get_or_init(|| Some(create())).clone().unwrap_or_else(|| {
            topology.reject("`late_records` is called after the aggregation; call it before".to_owned());
            create()
        })
    }

    /// Builds the aggregation. `merge` combines two sessions, and is `None` for other windows.
    fn build<A: Data>(
        &self,
        options: Materialized,
        codec: SharedCodec<A>,
        initial: Initializer<A>,
        add: Adder<K, V, A>,
        merge: Option<Adder<K, A, A>>,
    ) -> Table<Windowed<K>, A> {
        // If `late_records` has not been called, this marks it as too late to call.
        let late = self.late.get_or_init(|| None).as_ref().map(|late| (late.node, late.port.clone()));
        let mut spec = self.windows.spec;
        spec.expects_late_records |= late.is_some();
        self.grouped.aggregation(initial, add, late).by_window(spec, options, codec, merge)
    }
}

impl<K: Data, V: Data> WindowedStream<K, V, FixedSize> {
    /// Counts the records of each key and window.
    pub fn count(&self, store: impl Into<Materialized>) -> Table<Windowed<K>, i64> {
        self.aggregate(store.into().of_operator("count"), I64, || 0, |count, _, _| *count += 1)
    }

    /// Combines the values of each key and window. The first value is taken as it is.
    pub fn reduce<R: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        reduce: impl Fn(&mut V, &V) -> R + Send + Sync + 'static,
    ) -> Table<Windowed<K>, V> {
        self.build(
            store.into().of_operator("reduce"),
            self.grouped.value.clone(),
            no_initializer(),
            reducer(reduce),
            None,
        )
    }

    /// Aggregates the records of each key and window. `add` changes the aggregate in place, starting from `initial`.
    pub fn aggregate<A: Data, R: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        codec: impl Codec<A>,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &K, &V) -> R + Send + Sync + 'static,
    ) -> Table<Windowed<K>, A> {
        self.build(store.into(), SharedCodec::new(codec), initializer(initial), adder(add), None)
    }
}

impl<K: Data, V: Data> WindowedStream<K, V, Sessions> {
    /// Counts the records of each key and session.
    pub fn count(&self, store: impl Into<Materialized>) -> Table<Windowed<K>, i64> {
        self.aggregate(
            store.into().of_operator("count"),
            I64,
            || 0,
            |count, _, _| *count += 1,
            |count, _, other| *count += other,
        )
    }

    /// Combines the values of each key and session. `reduce` also merges sessions.
    pub fn reduce<R: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        reduce: impl Fn(&mut V, &V) -> R + Send + Sync + 'static,
    ) -> Table<Windowed<K>, V> {
        let reduce = reducer(reduce);
        self.build(
            store.into().of_operator("reduce"),
            self.grouped.value.clone(),
            no_initializer(),
            reduce.clone(),
            Some(reduce),
        )
    }

    /// Aggregates the records of each key and session.
    ///
    /// For each record, the aggregate starts from `initial`. `merge` adds each session that the record extends or
    /// connects, and `add` then adds the record. The replaced sessions are emitted as deletions.
    pub fn aggregate<A: Data, R: AggregateOutcome, M: AggregateOutcome>(
        &self,
        store: impl Into<Materialized>,
        codec: impl Codec<A>,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&mut A, &K, &V) -> R + Send + Sync + 'static,
        merge: impl Fn(&mut A, &K, &A) -> M + Send + Sync + 'static,
    ) -> Table<Windowed<K>, A> {
        self.build(store.into(), SharedCodec::new(codec), initializer(initial), adder(add), Some(adder(merge)))
    }
}

/// Returns the layout of a windowed store, the codec of its keys in topics, and the codec of its changelog keys.
fn formats<K: Data>(shape: Shape, inner: &SharedCodec<K>) -> (Layout, [SharedCodec<Windowed<K>>; 2]) {
    let size = match shape {
        Shape::Hopping { size, .. } | Shape::Sliding { difference: size } => size,
        Shape::Unlimited { .. } => i64::MAX,
        Shape::Session { .. } => {
            let codec = SharedCodec::new(SessionWindowed(inner.clone()));
            return (Layout::Session, [codec.clone(), codec]);
        }
    };
    let codec = TimeWindowed { inner: inner.clone(), size };
    (Layout::Window { size }, [SharedCodec::new(codec.clone()), SharedCodec::new(WindowStoreKey(codec))])
}

impl<K: Data, A: Data> Aggregation<K, A> {
    /// Adds the windowed aggregation and its store to the topology, and returns the table of its results. `options`
    /// names and configures the store, and `value` is the codec of the aggregates. Only sessions have a `merge`
    /// function.
    pub(super) fn by_window(
        &self,
        spec: WindowSpec,
        options: Materialized,
        value: SharedCodec<A>,
        merge: Option<Adder<K, A, A>>,
    ) -> Table<Windowed<K>, A> {
        let topology = &self.topology;
        // This records the operator in the store's definition, unless `count` or `reduce` has already set its own name.
        let options = options.of_operator("aggregate");
        // The windows become part of the store's saved definition, so that a later change is detected.
        topology.define(&options.name, "windows", &spec.shape.to_string());
        if let Some(problem) = spec.problem() {
            // `reject` only records the mistake, which `Topology::validate` reports later.
            topology.reject(format!("the windows of store {} are invalid: {problem}", options.name));
        }

        let node = self.add_node("windowed-aggregate", &options.name);
        let codecs = topology.store_codecs(&options.name, self.key.clone(), value);
        let (layout, keys) = formats(spec.shape, &self.key);
        // `bound` tells a codec where it is used, which is the same `field` as for the store's plain key. `key` is for
        // topics, and `store_key` for the store and its changelog.
        let [key, store_key] = keys.map(|codec| codec.bound(codecs.key.field.clone()));
        let retention = topology.window_retention(&options, spec.minimum_retention());
        let store = topology.add_store(Some(node), &options, layout, retention, Some(codecs.erased()));

        let is_unlimited = matches!(spec.shape, Shape::Unlimited { .. });
        // Sliding windows and sessions scan the store for each record, and would miss the rows in a cache.
        let is_cacheable = is_unlimited || matches!(spec.shape, Shape::Hopping { .. });
        // `rows` reads the store's entries as typed rows, and `writer` updates them.
        let rows = Rows::new(topology, &store, store_key, codecs.value.clone(), is_cacheable);
        // Downstream operators attach to the port to receive the table's changes.
        let port = Port::new();
        // With final results only, the writer gets no port. `WindowState` then emits each window when it closes.
        let writer =
            RowWriter::new(topology, node, &options, rows.clone(), (!spec.emits_on_close).then(|| port.clone()));
        let state = WindowState::new(topology, node, &store, spec, codecs.key.clone(), writer, port.clone());

        let aggregator: Arc<dyn Aggregator<K, A>> = match spec.shape {
            Shape::Hopping { size, advance } => Arc::new(TimeAggregator { state, size, advance }),
            Shape::Unlimited { start } => Arc::new(UnlimitedAggregator { state, start }),
            Shape::Sliding { difference } => Arc::new(SlidingAggregator { state, difference }),
            Shape::Session { gap } => Arc::new(SessionAggregator { state, gap, initial: self.initial.clone(), merge }),
        };
        // This passes the records of each grouped input to the aggregator.
        self.connect(node, &codecs.key, aggregator);

        // Through the view, downstream operators look up rows of the table.
        let view: Arc<dyn View<Windowed<K>, A>> = if spec.emits_on_close { Arc::new(FinalResults(rows)) } else { rows };
        let topology = topology.clone();
        // The delay is how far the stream time must pass a window before it closes. An unlimited window never closes,
        // and `None` makes `suppress_until_window_closes` reject it.
        let close_delay = (!is_unlimited).then(|| spec.close_delay());
        Table { topology, node, port, view, key, value: Some(codecs.value), close_delay }
    }
}

/// The view of a table that emits each row once. Its changes never have an old value, so the store need not keep one.
struct FinalResults<K, A>(Arc<Rows<K, A>>);

impl<K: Data, A: Data> View<K, A> for FinalResults<K, A> {
    fn get(&self, cx: &mut Context, key: &K, time: i64) -> Flow<Option<Row<A>>> {
        self.0.get(cx, key, time)
    }

    /// Accepts every need of a downstream operator without passing it on to the store.
    fn require(&self, _: Need) -> bool {
        true
    }
}
