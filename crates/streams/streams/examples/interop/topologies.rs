//! The topologies. `interop/streams/Application.java` has the first three for Kafka Streams.

use std::time::Duration;

use vltava_streams::codec::{I64, Ignore, Str, TimeWindowed};
use vltava_streams::{BoxError, Materialized, Topology, Windows};

pub const WINDOW: Duration = Duration::from_secs(10);

/// Builds a topology whose topics are named after the application.
pub fn build(name: &str, id: &str) -> Result<Topology, BoxError> {
    let topology = Topology::new(id);
    let [input, rows, output, sums] = ["input", "rows", "output", "sums"].map(|topic| format!("{id}.{topic}"));
    match name {
        "word-count" => topology
            .stream(input, Ignore, Str)
            .flat_map(|_, line, words| line.split(' ').for_each(|word| words.emit_ref(word, word)))
            .group_by_key(Str, Str)
            .count("counts")
            .to(&output, Str, I64),
        "windowed-count" => topology
            .stream(input, Str, Str)
            .group_by_key(Str, Str)
            .windowed_by(Windows::tumbling(WINDOW).grace(Duration::from_secs(1)))
            .count("counts")
            .to(&output, TimeWindowed::new(Str, WINDOW), I64),
        "join" => topology
            .stream(input, Str, Str)
            .join_table(&topology.table(&rows, "rows", Str, Str), |event, row| [event.as_str(), row].concat())
            .to(&output, Str, Str),
        // All rows have one timestamp, so one window of every key closes at the end.
        "final-count" => topology
            .stream(rows, Str, Str)
            .group_by_key(Str, Str)
            .windowed_by(Windows::tumbling(WINDOW).grace(Duration::ZERO).emit_on_close().close_when_idle(WINDOW))
            .count("counts")
            .to(&output, TimeWindowed::new(Str, WINDOW), I64),
        "counts-and-sums" => counts_and_sums(&topology, &input, &output, &sums),
        _ => return Err(format!("unknown topology {name}").into()),
    }
    Ok(topology)
}

/// Emits every count of every word. After a second repartition, it sums these counts by word length and window.
///
/// The lines of a test all have one timestamp, so the final sums do not depend on the order of the records.
fn counts_and_sums(topology: &Topology, input: &str, output: &str, sums: &str) {
    let counts = topology
        .stream(input, Ignore, Str)
        .flat_map(|_, line, words| line.split(' ').for_each(|word| words.emit_ref(word, word)))
        .group_by_key(Str, Str)
        .count(Materialized::new("counts").emit_every_update())
        .updates();
    counts.to(output, Str, I64);
    counts
        .group_by(Str, I64, |word, _| word.len().to_string())
        .windowed_by(Windows::tumbling(WINDOW).grace(Duration::ZERO))
        .reduce("sums", |sum, count| *sum += count)
        .to(sums, TimeWindowed::new(Str, WINDOW), I64);
}
