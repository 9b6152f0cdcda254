//! Descriptions of topologies, and the mistakes that validation finds.

use vltava_streams::codec::{I64, Ignore, Str};
use vltava_streams::{JoinGrace, JoinWindows, Materialized, StreamJoin, Suppress, Topology, Windows};

use crate::ms;

#[test]
fn tutorial_has_the_program_of_the_example() {
    let page = include_str!("../../../../../docs/tutorials/streams-in-rust.md");
    let (_, program) = page.split_once("```rust\n").unwrap();
    let (until_start, _) = program.split_once("    let streams = ").unwrap();
    assert!(include_str!("../../examples/word_count.rs").contains(until_start), "{until_start}");
}

#[test]
fn word_count_is_described_as_text_and_as_a_flowchart() {
    let topology = Topology::new("app");
    topology
        .stream("lines", Ignore, Str)
        .group_by(Str, Str, |(), line| line.clone())
        .count("counts")
        .to("out", Str, I64);
    let text = "\
Topology app
  Sub-topology 0
    source-0 reads lines
    select-key-1 <- source-0
    sink-2 <- select-key-1 writes app-counts-repartition
  Sub-topology 1
    source-3 reads app-counts-repartition
    aggregate-4 <- source-3 stores counts
    sink-5 <- aggregate-4 writes out
  Internal topics
    app-counts-repartition cleanup.policy=delete message.timestamp.type=CreateTime retention.ms=-1 segment.bytes=52428800
    app-counts-changelog cleanup.policy=compact message.timestamp.type=CreateTime
";
    assert_eq!(topology.to_string(), text);
    let chart = topology.to_mermaid();
    for line in ["flowchart TD", "subgraph g1[\"Sub-topology 1\"]", "n2 --> t1", "t1 --> n3", "n4 -.- s0"] {
        assert!(chart.contains(line), "{chart}");
    }
}

#[test]
fn mistakes_are_reported_with_their_remedy() {
    let check = |expected: &str, build: &dyn Fn(&Topology)| {
        let topology = Topology::new("app");
        build(&topology);
        let error = topology.validate().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    let table = |topology: &Topology, topic: &str| topology.table(topic, "rows", Str, Str);
    let grouped = |topology: &Topology| topology.stream("in", Str, Str).group_by_key(Str, Str);
    check("it reads no topic", &|_| ());
    check("topic \"a b\" is invalid", &|t| drop(table(t, "a b")));
    check("two stores are named rows", &|t| drop((table(t, "a"), table(t, "b"))));
    check("topic in is read twice", &|t| drop((table(t, "in"), grouped(t))));
    check("store loose is not connected", &|t| drop(t.key_value_store("loose", Str, Str)));
    check("two topologies", &|t| drop(table(t, "a").join(&table(&Topology::new("other"), "b"), |_, _| 0)));
    check("the size must be at least 1 ms", &|t| {
        drop(grouped(t).windowed_by(Windows::tumbling(ms(0)).grace(ms(0))).count("c"))
    });
    check("call `grace`", &|t| drop(grouped(t).windowed_by(Windows::tumbling(ms(10))).count("c")));
    check("call `grace`", &|t| {
        let stream = t.stream::<String, String>("in", Str, Str);
        drop(stream.join(&stream, StreamJoin::new("pairs", JoinWindows::within(ms(1)), Str, Str, Str), |_, _| 0));
    });
    check("use at least 10 ms", &|t| {
        grouped(t).windowed_by(Windows::tumbling(ms(10)).grace(ms(0))).count(Materialized::new("c").retention(ms(9)));
    });
    check("call `materialize(store, codec)` before it", &|t| {
        table(t, "a").map_values(String::len).suppress("held", Suppress::until_time_limit(ms(1)));
    });
    check("needs a versioned table", &|t| {
        let grace = JoinGrace::new("late", ms(1), Str, Str);
        drop(t.stream("in", Str, Str).join_table_with_grace(&table(t, "a"), grace, |_, _| 0));
    });
}
