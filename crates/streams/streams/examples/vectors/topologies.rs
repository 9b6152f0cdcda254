//! The topologies of the vectors. Keys and values are strings or null, and numbers are written in decimal.

use std::fmt::Display;
use std::time::Duration;

use vltava_streams::codec::{Opt, Str};
use vltava_streams::{
    BoxError, Cogroup, Data, FixedSize, GroupedStream, GroupedTable, JoinGrace, JoinWindows, KeyValueStore,
    Materialized, Nullable, Processor, ProcessorContext, RowAction, Schedule, Stream, StreamJoin, Suppress, Table,
    Timer, Topology, Windowed, Windows,
};

type Text = Option<String>;

/// Returns the topology with this name.
pub fn build(name: &str) -> Option<Topology> {
    let topology = Topology::new("app");
    let families = [stateless, aggregates, windows, stream_joins, table_joins];
    families.iter().find_map(|family| family(&Inputs(&topology), name))?;
    Some(topology)
}

fn stateless(inputs: &Inputs<'_>, name: &str) -> Option<()> {
    match name {
        "filter-map" => inputs
            .stream("left")
            .filter(|_, value| n(value) % 2 == 0)
            .map(|key, value| {
                (
                    key.as_ref().map(|key| key.to_uppercase()),
                    value.as_ref().map(|value| n(value).wrapping_mul(3).to_string()),
                )
            })
            .to("out", Opt(Str), Opt(Str)),
        "flat-map" => inputs.words().to("out", Str, Str),
        "branch-merge" => {
            let (low, others) = inputs.stream("left").merge(&inputs.stream("right")).branch(|_, value| n(value) < 30);
            let (even, rest) = others.branch(|_, value| n(value) % 2 == 0);
            for (stream, topic) in [(low, "low"), (even, "out"), (rest, "rest")] {
                stream.to(topic, Opt(Str), Opt(Str));
            }
        }
        "repartition" => {
            let grouped = inputs.stream("left").select_key(|_, value| group(value));
            grouped.repartition("groups", Opt(Str), Opt(Str)).to("out", Opt(Str), Opt(Str));
        }
        _ => return None,
    }
    Some(())
}

fn aggregates(inputs: &Inputs<'_>, name: &str) -> Option<()> {
    match name {
        "word-count" => write(&inputs.words().group_by_key(Str, Str).count("result")),
        "count" => write(&inputs.grouped("left").count("result")),
        "reduce" => {
            let grouped = inputs.stream("left").non_null_values().group_by(Str, Str, |_, value| group(value));
            write(&grouped.reduce("result", fold));
        }
        "aggregate-delete" => write(&inputs.grouped("left").aggregate(
            "result",
            Str,
            || "7".to_owned(),
            |aggregate, _, value| {
                fold(aggregate, value);
                if n(value) >= 85 { RowAction::Delete } else { RowAction::Keep }
            },
        )),
        "cogroup" => write(&inputs.cogroup().aggregate("result", Str)),
        "table-filter" => {
            write(&inputs.table("left").filter(|_, value| n(value) >= 50).map_values(|value| n(value).wrapping_add(1)))
        }
        "table-count" => write(&regroup(&inputs.stream("left").to_table("left", Str, Str)).count("result")),
        "table-aggregate" => write(&regroup(&inputs.table("left")).aggregate(
            "result",
            Str,
            zero,
            |aggregate, _, value| fold(aggregate, value),
            |aggregate, _, value| fold(aggregate, &n(value).wrapping_add(500).to_string()),
        )),
        "suppress-time-limit" => {
            write(&inputs.table("left").suppress("held", Suppress::until_time_limit(ms(100)).max_records(3)))
        }
        "punctuate" => {
            let sums = inputs.0.key_value_store("sums", Str, Str);
            let store = sums.clone();
            inputs.stream("left").process(&[&sums], move || Sums(store.clone())).to("out", Str, Str);
        }
        _ => return None,
    }
    Some(())
}

fn windows(inputs: &Inputs<'_>, name: &str) -> Option<()> {
    let (tumbling, sliding, session) =
        (Windows::tumbling(ms(100)), Windows::sliding(ms(100)), Windows::session(ms(60)));
    let retained = || Materialized::new("result").retention(Duration::from_secs(3600));
    let fixed = |windows: Windows<FixedSize>| inputs.grouped("left").windowed_by(windows);
    let sessions = |windows| inputs.grouped("left").windowed_by(windows);
    let aggregate = |windows, add: fn(&mut String, &Text)| {
        fixed(windows).aggregate("result", Str, zero, move |aggregate, _, value| add(aggregate, value))
    };
    match name {
        "tumbling-count" => write_windows(&fixed(tumbling.grace(ms(0))).count("result")),
        "tumbling-grace" => write_windows(&aggregate(tumbling.grace(ms(50)), fold)),
        "hopping-grace" => write_windows(&aggregate(Windows::hopping(ms(100), ms(40)).grace(ms(50)), sum)),
        "sliding-count" => write_windows(&fixed(sliding.grace(ms(0))).count("result")),
        "sliding-grace" => write_windows(&aggregate(sliding.grace(ms(150)), sum)),
        "session-count" => write_windows(&sessions(session.grace(ms(0))).count("result")),
        "session-grace" => write_windows(&sessions(session.grace(ms(150))).aggregate(
            "result",
            Str,
            zero,
            |aggregate, _, value| fold(aggregate, value),
            |aggregate, _, other| fold(aggregate, other),
        )),
        "cogroup-tumbling" => {
            write_windows(&inputs.cogroup().windowed_by(tumbling.grace(ms(300))).aggregate("result", Str))
        }
        "tumbling-final" => write_windows(&fixed(tumbling.grace(ms(50)).emit_on_close()).count(retained())),
        "session-final" => write_windows(&sessions(session.grace(ms(150)).emit_on_close()).count(retained())),
        "sliding-final" => write_windows(&fixed(sliding.grace(ms(300)).emit_on_close()).count(retained())),
        "suppress-tumbling" => {
            write_windows(&fixed(tumbling.grace(ms(50))).count("result").suppress_until_window_closes("held"))
        }
        "suppress-session" => {
            write_windows(&sessions(session.grace(ms(150))).count("result").suppress_until_window_closes("held"))
        }
        _ => return None,
    }
    Some(())
}

fn stream_joins(inputs: &Inputs<'_>, name: &str) -> Option<()> {
    let (left, right) = (|| inputs.stream("left"), || inputs.stream("right"));
    let options =
        |windows: JoinWindows, grace| StreamJoin::new("join", windows.grace(ms(grace)), Opt(Str), Opt(Str), Opt(Str));
    let (within, skewed) = (JoinWindows::within(ms(100)), JoinWindows::between(ms(20), ms(150)));
    let global = || inputs.0.global_table("right", "right", Str, Str);
    let joined = match name {
        "stream-join" => left().join(&right(), options(within, 50), inner_pair),
        "stream-join-skewed" => left().join(&right(), options(skewed, 300), inner_pair),
        "stream-left-join" => left().left_join(&right(), options(within, 300), left_pair),
        "stream-outer-join" => left().outer_join(&right(), options(within, 300), pair),
        "stream-table-join" => left().join_table(&inputs.table("right"), inner_pair),
        "stream-table-left-join" => left().left_join_table(&inputs.table("right"), left_pair),
        "global-join" => left().join_global(&global(), |_, value| foreign(value), inner_pair),
        "global-left-join" => left().left_join_global(&global(), |_, value| foreign(value), left_pair),
        "versioned-stream-join" => left().left_join_table(&inputs.versioned("right"), left_pair),
        "versioned-stream-join-grace" => {
            let grace = JoinGrace::new("late", ms(80), Opt(Str), Opt(Str));
            left().join_table_with_grace(&inputs.versioned("right"), grace, inner_pair)
        }
        _ => return None,
    };
    joined.to("out", Opt(Str), Str);
    Some(())
}

fn table_joins(inputs: &Inputs<'_>, name: &str) -> Option<()> {
    let (left, right) = (|| inputs.table("left"), || inputs.table("right"));
    write(&match name {
        "table-join" => left().join(&right(), inner_pair),
        "table-left-join" => left().left_join(&right(), left_pair),
        "table-outer-join" => left().outer_join(&right(), pair),
        "versioned-table-join" => inputs.versioned("left").join(&inputs.versioned("right"), inner_pair),
        "foreign-key-join" => left().join_by_foreign_key(&right(), "join", |_, value| foreign(value), inner_pair),
        "foreign-key-left-join" => {
            left().left_join_by_foreign_key(&right(), "join", |_, value| foreign(value), left_pair)
        }
        _ => return None,
    });
    Some(())
}

/// The ways in which the topologies read the topics `left` and `right`.
struct Inputs<'a>(&'a Topology);

impl Inputs<'_> {
    fn stream(&self, topic: &str) -> Stream<Text, Text> {
        self.0.stream(topic, Opt(Str), Opt(Str))
    }

    fn table(&self, topic: &str) -> Table<String, String> {
        self.0.table(topic, topic, Str, Str)
    }

    fn versioned(&self, topic: &str) -> Table<String, String> {
        self.0.table(topic, Materialized::new(format!("{topic}-versions")).versioned(ms(200)), Str, Str)
    }

    fn grouped(&self, topic: &str) -> GroupedStream<String, Text> {
        self.stream(topic).group_by_key(Str, Opt(Str))
    }

    fn cogroup(&self) -> Cogroup<String, String> {
        let left = self.grouped("left").cogroup(zero, |aggregate, _, value| fold(aggregate, value));
        left.with(&self.grouped("right"), |aggregate, _, value| sum(aggregate, value))
    }

    /// Splits the values at single spaces. Like Java's `split`, it drops empty words at the end.
    fn words(&self) -> Stream<String, String, vltava_streams::Rekeyed> {
        let lines = self.stream("left").non_null_values().filter(|_, line| !line.trim_end_matches(' ').is_empty());
        let words = lines
            .flat_map_values(|line, words| line.trim_end_matches(' ').split(' ').for_each(|word| words.emit_ref(word)));
        words.select_key_ref(|_, word| word)
    }
}

/// Adds up the values of each key, and emits and deletes the sums every 250 ms of stream time.
struct Sums(KeyValueStore<String, String>);

impl Processor<Text, Text> for Sums {
    type Key = String;
    type Value = String;

    fn init(&mut self, cx: &mut ProcessorContext<'_, String, String>) -> Result<(), BoxError> {
        cx.schedule(Schedule::stream_time(ms(250)));
        Ok(())
    }

    fn process(
        &mut self,
        cx: &mut ProcessorContext<'_, String, String>,
        key: &Text,
        value: &Text,
    ) -> Result<(), BoxError> {
        let Some(key) = key else { return Ok(()) };
        let mut total = self.0.get(cx, key)?.unwrap_or_else(zero);
        sum(&mut total, value);
        Ok(self.0.put(cx, key, &total)?)
    }

    fn punctuate(&mut self, cx: &mut ProcessorContext<'_, String, String>, _: Timer) -> Result<(), BoxError> {
        for (key, total) in self.0.all(cx)? {
            cx.forward(&key, &total);
            self.0.delete(cx, &key)?;
        }
        Ok(())
    }
}

fn regroup(table: &Table<String, String>) -> GroupedTable<String, String> {
    table.group_by(Str, Str, |_, value| (group(value), value.clone()))
}

fn write<V: Data + Display>(table: &Table<String, V>) {
    table.map_values(V::to_string).to("out", Str, Str);
}

fn write_windows<V: Data + Display>(table: &Table<Windowed<String>, V>) {
    let results = table.map_values(V::to_string).to_stream();
    results.select_key(|Windowed { key, start, end }, _| format!("{key}@{start}/{end}")).to("out", Str, Opt(Str));
}

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// The value as a number, or 0 for null.
fn n(value: &impl Nullable<String>) -> i64 {
    value.non_null().and_then(|value| value.parse().ok()).unwrap_or(0)
}

fn zero() -> String {
    "0".to_owned()
}

fn sum(aggregate: &mut String, value: &impl Nullable<String>) {
    *aggregate = n(aggregate).wrapping_add(n(value)).to_string();
}

fn fold(aggregate: &mut String, value: &impl Nullable<String>) {
    *aggregate = (n(aggregate).wrapping_mul(31).wrapping_add(n(value)) % 1009).to_string();
}

fn group(value: &impl Nullable<String>) -> Text {
    (n(value) % 10 != 9).then(|| format!("g{}", n(value) % 3))
}

fn foreign(value: &impl Nullable<String>) -> Text {
    (n(value) % 10 != 9).then(|| ["a", "b", "c", "d", "e"][n(value).rem_euclid(5) as usize].to_owned())
}

fn pair(left: Option<&impl Nullable<String>>, right: Option<&impl Nullable<String>>) -> String {
    let [left, right] = [left.and_then(Nullable::non_null), right.and_then(Nullable::non_null)];
    format!("{}+{}", left.map_or("-", String::as_str), right.map_or("-", String::as_str))
}

fn left_pair(left: &impl Nullable<String>, right: Option<&impl Nullable<String>>) -> String {
    pair(Some(left), right)
}

fn inner_pair(left: &impl Nullable<String>, right: &impl Nullable<String>) -> String {
    pair(Some(left), Some(right))
}
