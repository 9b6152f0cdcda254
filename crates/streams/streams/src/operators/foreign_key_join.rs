//! Joins a table with another by a foreign key in its values (KIP-213).
//!
//! ```text
//! left change ──subscription topic──▶ subscription store + right table ──response topic──▶ join with the left row
//! ```
//!
//! A change of a right row responds to all of its subscribers. A response repeats the hash of the left row that
//! subscribed. Another hash than the current row's does not prove that the response is outdated, because a codec may
//! give equal rows different bytes. So the left side drops it only if it knows that a newer response will come.
//! Otherwise it subscribes again. If the row's bytes vary, it uses the hash of the foreign key. If not, it keeps the
//! row's hash, because the task may move to an earlier version or to Java, which accept no other.
//!
//! A `View` looks up the rows of a table, where the time `i64::MAX` selects the latest version. `cx.or_stop` stops the
//! task after an error of a user's function.

use std::sync::Arc;

use super::foreign_key_messages::Instruction::{
    self, AlwaysRespond, RespondIfPresent, Unsubscribe, UnsubscribeAndRespondNull,
};
use super::foreign_key_messages::{Hash, Response, Subscription, foreign_key_hash, hash, subscription_key};
use super::table::NoStore;
use super::{Change, Need, TablePort, View};
use crate::codec::{Codec, CodecError};
use crate::error::Flow;
use crate::store::{ByteStore, Codecs, Layout, StoreId};
use crate::task::{Context, RecordRef, Route, Slot};
use crate::topology::{Source, TopicId};
use crate::{BoxError, Data, FailureKind, JoinKind, Nullable, Table};

/// The number of pending subscriptions that a task remembers. Forgetting one can only repeat a result.
const MAX_PENDING: usize = 14_000;

/// The names of a foreign-key join's two internal topics and its store. A plain name converts to the names that Java
/// derives from it, such as `<name>-subscription-store`.
#[derive(Clone, Debug)]
pub struct ForeignKeyNames {
    subscriptions: String,
    store: String,
    responses: String,
}

impl ForeignKeyNames {
    /// Sets the exact names, to take over from a Java application that generated them. The topics are
    /// `<application id>-<name>-topic`.
    pub fn exact(subscriptions: &str, store: &str, responses: &str) -> ForeignKeyNames {
        ForeignKeyNames {
            subscriptions: subscriptions.to_owned(),
            store: store.to_owned(),
            responses: responses.to_owned(),
        }
    }
}

impl From<&str> for ForeignKeyNames {
    fn from(name: &str) -> ForeignKeyNames {
        let [subscriptions, store, responses] =
            ["registration", "store", "response"].map(|part| format!("{name}-subscription-{part}"));
        ForeignKeyNames { subscriptions, store, responses }
    }
}

type ForeignKey<K, V, K2> = Box<dyn Fn(&K, &V) -> Result<Option<K2>, BoxError> + Send + Sync>;
type Joiner<V, R, O> = Box<dyn Fn(&V, Option<&R>) -> Result<Option<O>, BoxError> + Send + Sync>;

/// An internal topic whose records an operator reads as bytes.
struct RawSource<F>(F);

impl<F: Fn(&mut Context, &RecordRef<'_>) -> Flow + Send + Sync> Source for RawSource<F> {
    fn decode(&self, _: &mut Context, record: &RecordRef<'_>) -> Result<i64, CodecError> {
        Ok(record.timestamp)
    }

    fn forward(&self, cx: &mut Context, record: &RecordRef<'_>) -> Flow {
        self.0(cx, record)
    }
}

/// The subscriptions that have no response yet.
#[derive(Default)]
struct Pending {
    /// By the hash of the primary key: the hash in the last subscription, and whether that is a repetition.
    rows: foldhash::HashMap<Hash, (Hash, bool)>,
    /// Whether a repetition was forgotten. Only the hash of the foreign key is then certain to end the repetitions.
    has_overflowed: bool,
}

/// The part that runs in the tasks of the left table.
struct LeftSide<K, V, K2, R, O> {
    view: Arc<dyn View<K, V>>,
    left: Codecs<K, V>,
    right: Codecs<K2, R>,
    subscriptions: TopicId,
    /// Each task has its own value, which `cx.state` returns.
    pending: Slot<Pending>,
    is_left_join: bool,
    foreign_key: ForeignKey<K, V, K2>,
    join: Joiner<V, R, O>,
    next: TablePort<K, O>,
}

impl<K: Data, V: Data, K2: Data, R: Data, O: Data> LeftSide<K, V, K2, R, O> {
    /// Sends the subscriptions for a change of a left row: it leaves the old foreign key, and subscribes to the new
    /// one.
    fn subscribe(&self, cx: &mut Context, key: &K, change: Change<'_, V>) -> Flow {
        // In a versioned table, a write that is older than the latest version does not change the join.
        if !change.is_latest {
            return cx.drop_late_record();
        }
        let new_key = self.foreign_key_of(cx, key, change.new)?;
        let old_key = self.foreign_key_of(cx, key, change.old)?;
        let primary_key = self.left.key.to_vec(Some(key))?.unwrap_or_default();
        let hash = self.row_hash(change.new)?;
        // `false` marks the subscription as no repetition. A deleted row has no hash, and nothing stays pending for it.
        self.set_pending(cx, &primary_key, hash.map(|hash| (hash, false)));
        let mut send = |foreign_key: &Option<Vec<u8>>, instruction| {
            self.send(cx, &primary_key, foreign_key.as_deref(), instruction, hash)
        };

        // In an inner join without a new foreign key, the response to the unsubscription is what deletes the result.
        if old_key.is_some() && old_key != new_key {
            send(
                &old_key,
                if self.is_left_join || new_key.is_some() { Unsubscribe } else { UnsubscribeAndRespondNull },
            )?;
        }
        // A left join needs a response even without a right row or a foreign key. An inner join needs one for an absent
        // right row only if the foreign key has changed, because the old result must then be deleted. It drops a row
        // that has no foreign key and had none.
        if self.is_left_join && change.new.or(change.old).is_some() {
            send(&new_key, AlwaysRespond)
        } else if new_key.is_some() {
            send(&new_key, if change.old.is_none() || old_key == new_key { RespondIfPresent } else { AlwaysRespond })
        } else if change.new.is_some() && old_key.is_none() {
            cx.drop_record()
        } else {
            Ok(())
        }
    }

    /// The encoded foreign key of a row, or `None` if the row is absent or its foreign key is null.
    fn foreign_key_of(&self, cx: &Context, key: &K, row: Option<&V>) -> Flow<Option<Vec<u8>>> {
        let foreign_key = cx.or_stop(row.map_or(Ok(None), |row| (self.foreign_key)(key, row)))?;
        Ok(self.right.key.to_vec(foreign_key.as_ref())?)
    }

    /// The hash of a row's bytes, or `None` for an absent row.
    fn row_hash(&self, row: Option<&V>) -> Result<Option<Hash>, CodecError> {
        Ok(self.left.value.to_vec(row)?.as_deref().map(hash))
    }

    /// Returns the hash of a row if its decoded copies have the same bytes.
    fn stable_hash(&self, row: Option<&V>) -> Option<Hash> {
        let codec = &self.left.value;
        let bytes = codec.to_vec(row).ok()??;
        let copy = || codec.to_vec(Some(&codec.decode(&bytes).ok()?)).ok().flatten();
        // Two copies are compared, because one could have the same bytes by chance.
        (copy()? == bytes && copy()? == bytes).then(|| hash(&bytes))
    }

    /// Remembers a row's last subscription, as its hash and whether it is a repetition. `None` forgets it.
    fn set_pending(&self, cx: &mut Context, primary_key: &[u8], sent: Option<(Hash, bool)>) {
        let pending = cx.state(self.pending);
        if pending.rows.len() >= MAX_PENDING {
            pending.has_overflowed |= pending.rows.values().any(|(_, is_repeated)| *is_repeated);
            pending.rows.clear();
        }
        match sent {
            Some(sent) => pending.rows.insert(hash(primary_key), sent),
            None => pending.rows.remove(&hash(primary_key)),
        };
    }

    /// Writes a subscription to the partition of its foreign key. It names this task's partition for the response.
    fn send(
        &self,
        cx: &mut Context,
        primary_key: &[u8],
        foreign_key: Option<&[u8]>,
        instruction: Instruction,
        hash: Option<Hash>,
    ) -> Flow {
        let subscription = Subscription { instruction, hash, primary_key, primary_partition: cx.partition };
        let route = Route::of_key(foreign_key.map(|key| self.right.key.codec.partition_key(key)));
        Ok(cx.send(self.subscriptions, route, foreign_key, Some(&subscription.encode()))?)
    }

    /// Handles a response of the right side: joins it with the current left row, drops it as outdated, or subscribes
    /// again.
    fn resolve(&self, cx: &mut Context, record: &RecordRef<'_>) -> Flow {
        let Some((primary_key, mut response)) = record.key.zip(record.value.and_then(Response::decode)) else {
            return cx.fail(FailureKind::Decode, "not a response of a foreign-key join".into());
        };

        let key = self.left.key.decode(primary_key)?;
        let row = self.view.get(cx, &key, i64::MAX)?;
        let left = row.as_ref().map(|row| &*row.value);
        let (pending_hash, is_repeated) = cx.state(self.pending).rows.get(&hash(primary_key)).copied().unzip();

        // The response to the row's last subscription is current, and so is one with the row's hash. Any other may be
        // outdated.
        if left.is_some() && pending_hash.is_some() && pending_hash == response.hash {
            self.set_pending(cx, primary_key, None);
        } else if self.row_hash(left)? != response.hash {
            let foreign_key = self.foreign_key_of(cx, &key, left)?;
            let key_hash = foreign_key.as_deref().map(foreign_key_hash);
            // In an inner join, a subscription to an absent row may have no response. A deletion must not rely on it.
            let is_deletion = !self.is_left_join && response.value.is_none();
            if !is_deletion && (pending_hash.is_some() || left.is_none()) {
                // A newer response will come, or the left row is gone.
                return Ok(());
            } else if foreign_key.is_none() {
                // The row has no foreign key any more, so it has no partner.
                response.value = None;
            } else if is_repeated == Some(true) {
                // A repeated subscription always gets a response, which is still to come.
                return Ok(());
            } else if response.hash != key_hash {
                // A response with the foreign key's hash would have been valid for this row. This one is in doubt, so
                // the subscription is repeated (`true`) with a hash that will be recognized.
                let sent =
                    if cx.state(self.pending).has_overflowed { key_hash } else { self.stable_hash(left).or(key_hash) };
                self.set_pending(cx, primary_key, sent.map(|sent| (sent, true)));
                return self.send(cx, primary_key, foreign_key.as_deref(), AlwaysRespond, sent);
            }
        }

        let right = self.right.value.decode_option(primary_key, response.value)?;
        // In an inner join, a row without a partner has no result.
        let left = left.filter(|_| self.is_left_join || right.is_some());
        let joined = cx.or_stop(left.map_or(Ok(None), |left| (self.join)(left, right.as_ref())))?;
        // The result has no store, so its old value is unknown.
        self.next.send(cx, &key, Change::latest(joined.as_ref(), None))
    }
}

/// The part that runs in the tasks of the right table.
struct RightSide<K2, R> {
    view: Arc<dyn View<K2, R>>,
    codecs: Codecs<K2, R>,
    store: StoreId,
    responses: TopicId,
}

impl<K2: Data, R: Data> RightSide<K2, R> {
    /// Sends a right row, or its absence, to the partition of the left row that has subscribed.
    fn respond(&self, cx: &mut Context, subscription: &Subscription<'_>, value: Option<&[u8]>) -> Flow {
        let response = Response { hash: subscription.hash, value }.encode();
        cx.send(
            self.responses,
            Route::Partition(subscription.primary_partition),
            Some(subscription.primary_key),
            Some(&response),
        )?;
        Ok(())
    }

    /// Stores or deletes a subscription, and responds with the current right row if its instruction requires that.
    fn on_subscription(&self, cx: &mut Context, record: &RecordRef<'_>) -> Flow {
        let Some(subscription) = record.value.and_then(Subscription::decode) else {
            return cx.fail(FailureKind::Decode, "not a subscription of a foreign-key join".into());
        };
        let subscribes = matches!(subscription.instruction, AlwaysRespond | RespondIfPresent);
        let mut row = None;
        // The record's key is the foreign key. It is null for a row of a left join that has none, and nothing is stored
        // then. An unsubscription puts `None`, which deletes the entry.
        if let Some(key) = record.key {
            cx.put(self.store, &subscription_key(key, subscription.primary_key), record.value.filter(|_| subscribes))?;
            row = self.view.get(cx, &self.codecs.key.decode(key)?, i64::MAX)?;
        }

        if subscription.instruction == Unsubscribe || (subscription.instruction == RespondIfPresent && row.is_none()) {
            return Ok(());
        }
        // An unsubscription gets null, whatever the right row is.
        let value = self.codecs.value.to_vec(row.as_ref().filter(|_| subscribes).map(|row| &*row.value))?;
        // A join result has the later of the two rows' timestamps.
        let timestamp = cx.timestamp().max(row.map_or(-1, |row| row.timestamp));
        cx.at(timestamp, |cx| self.respond(cx, &subscription, value.as_deref()))
    }

    /// Sends a change of a right row to all its subscribers.
    fn on_change(&self, cx: &mut Context, key: &K2, change: Change<'_, R>) -> Flow {
        // In a versioned table, a write that is older than the latest version does not change the join.
        if !change.is_latest {
            return cx.drop_late_record();
        }
        let Some(key) = self.codecs.key.to_vec(Some(key))? else { return cx.drop_record() };
        // Without a primary key, this is the prefix of all subscriptions to the row.
        let prefix = subscription_key(&key, &[]);
        let value = self.codecs.value.to_vec(change.new)?;
        let mut cursor = ByteStore::with_prefix(&prefix);
        while let Some(page) = cx.store(self.store)?.next_entries(&mut cursor)? {
            for entry in page {
                match Subscription::decode(&entry.value) {
                    Some(subscription) => self.respond(cx, &subscription, value.as_deref())?,
                    None => return Err(cx.store(self.store)?.info.corrupt().into()),
                }
            }
        }
        Ok(())
    }
}

impl<K: Data, V: Data> Table<K, V> {
    /// Joins each row with the row of `other` whose key `foreign_key` returns, which may be an `Option`.
    ///
    /// The result has this table's keys, and changes when either row changes. The tables need not be co-partitioned.
    /// Call [`materialize`](Table::materialize) on the result before joining or grouping it.
    pub fn join_by_foreign_key<K2: Data, R: Data, G: Nullable<K2>, O: Data>(
        &self,
        other: &Table<K2, R>,
        names: impl Into<ForeignKeyNames>,
        foreign_key: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, &R) -> O + Send + Sync + 'static,
    ) -> Table<K, O> {
        let foreign_key = Box::new(move |key: &K, value: &V| Ok(foreign_key(key, value).non_null().cloned()));
        let is_left_join = false;
        self.foreign_key_join(
            other,
            names.into(),
            is_left_join,
            foreign_key,
            Box::new(move |left, right| Ok(right.map(|right| join(left, right)))),
        )
    }

    /// Like [`join_by_foreign_key`](Table::join_by_foreign_key), and joins a row without a partner with `None`.
    pub fn left_join_by_foreign_key<K2: Data, R: Data, G: Nullable<K2>, O: Data>(
        &self,
        other: &Table<K2, R>,
        names: impl Into<ForeignKeyNames>,
        foreign_key: impl Fn(&K, &V) -> G + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> O + Send + Sync + 'static,
    ) -> Table<K, O> {
        let foreign_key = Box::new(move |key: &K, value: &V| Ok(foreign_key(key, value).non_null().cloned()));
        let is_left_join = true;
        self.foreign_key_join(
            other,
            names.into(),
            is_left_join,
            foreign_key,
            Box::new(move |left, right| Ok(Some(join(left, right)))),
        )
    }

    /// An inner or a left join by a foreign key. A result of `None` deletes the row, and an error stops the task.
    pub fn try_join_by_foreign_key<K2: Data, R: Data, O: Data>(
        &self,
        other: &Table<K2, R>,
        names: impl Into<ForeignKeyNames>,
        kind: JoinKind,
        foreign_key: impl Fn(&K, &V) -> Result<Option<K2>, BoxError> + Send + Sync + 'static,
        join: impl Fn(&V, Option<&R>) -> Result<Option<O>, BoxError> + Send + Sync + 'static,
    ) -> Table<K, O> {
        if kind == JoinKind::Outer {
            self.topology.reject("a foreign-key join cannot be an outer join; use a left join".to_owned());
        }
        self.foreign_key_join(other, names.into(), kind == JoinKind::Left, Box::new(foreign_key), Box::new(join))
    }

    /// Builds the join: its two internal topics, the right side (`other`) with the subscription store, and the left
    /// side (`self`). It needs the value codecs of both tables, to hash the left rows and to send the right ones.
    fn foreign_key_join<K2: Data, R: Data, O: Data>(
        &self,
        other: &Table<K2, R>,
        names: ForeignKeyNames,
        is_left_join: bool,
        foreign_key: ForeignKey<K, V, K2>,
        join: Joiner<V, R, O>,
    ) -> Table<K, O> {
        const OPERATOR: &str = "a foreign-key join";
        let topology = &self.topology;
        let (Some(left_value), Some(right_value)) = (self.require_codec(OPERATOR), other.require_codec(OPERATOR))
        else {
            // `require_codec` has recorded a topology error, so this table is only a placeholder.
            return self.derive(self.node, Arc::new(NoStore), None);
        };

        // This records a topology error if the tables belong to different topologies.
        topology.owns(&other.topology);
        // The left side needs a row's old value to leave its old foreign key. The right side reads rows by their key.
        self.require(Need::OldValues, OPERATOR);
        other.require(Need::Lookups, OPERATOR);
        // A subscription must not see a cached row whose change is yet to come: the join would miss a tombstone. So
        // `EveryUpdate` makes the caches of both tables hold no change back.
        other.view.require(Need::EveryUpdate);
        self.view.require(Need::EveryUpdate);

        // The topics get no explicit partition count (`None`). `add_join` below requires equal counts of a node's
        // parents, so the subscriptions get that of the right table, and the responses that of the left.
        let (subscriptions, _) = topology.repartition_topic(&format!("{}-topic", names.subscriptions), None);
        let (responses, _) = topology.repartition_topic(&format!("{}-topic", names.responses), None);
        let right = Codecs { key: other.key.clone(), value: right_value };

        // The right side reads the subscriptions in the tasks of the right table.
        topology.add_sink(topology.add_node("subscribe", &[self.node]), subscriptions);
        let subscription_source = topology.add_node("source", &[]);
        let respond = topology.add_join("respond", &[subscription_source, other.node]);
        topology.add_sink(respond, responses);
        // A key-value store has no retention, hence 0.
        let store = topology.add_internal_store(respond, &names.store, Layout::KeyValue, 0);
        let side = Arc::new(RightSide { view: other.view.clone(), codecs: right.clone(), store, responses });
        let shared = side.clone();
        let source = RawSource(move |cx: &mut Context, record: &RecordRef<'_>| shared.on_subscription(cx, record));
        topology.add_source(subscription_source, subscriptions, Arc::new(source));
        // `connect` adds a handler for each change of the table.
        other.connect(move |cx, key, change| side.on_change(cx, key, change));

        // The left side reads the responses in the tasks of the left table. The result has neither a store nor a codec.
        let response_source = topology.add_node("source", &[]);
        let table =
            self.derive(topology.add_join("foreign-key-join", &[response_source, self.node]), Arc::new(NoStore), None);
        let view = self.view.clone();
        // These values are only hashed or decoded. `unstored` leaves out the checks for bytes that enter a store.
        let left = Codecs { key: self.key.clone(), value: left_value.unstored() };
        // The port passes the result's changes on to the operators that follow.
        let next = table.port.clone();
        let right = Codecs { value: right.value.unstored(), ..right };
        let pending = topology.slot();
        let side =
            Arc::new(LeftSide { view, left, right, subscriptions, pending, is_left_join, foreign_key, join, next });
        let shared = side.clone();
        let source = RawSource(move |cx: &mut Context, record: &RecordRef<'_>| shared.resolve(cx, record));
        topology.add_source(response_source, responses, Arc::new(source));
        self.connect(move |cx, key, change| side.subscribe(cx, key, change));
        table
    }
}
