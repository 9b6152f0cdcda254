//! Counts the words of the topic `lines`, and writes the counts to the topic `word-counts`.
//!
//! `cargo run -p vltava-streams --example word_count -- [KEY=VALUE]...`, with Kafka Streams' configuration keys.

use vltava_streams::codec::{Ignore, Str};
use vltava_streams::{BoxError, Streams, StreamsConfig, Topology};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let topology = Topology::new("word-count");
    topology
        .stream("lines", Ignore, Str)
        .flat_map(|_, line, words| line.split_whitespace().for_each(|word| words.emit_ref(word, word)))
        .group_by_key(Str, Str)
        .count("counts")
        .updates()
        .map_values(|count| count.to_string())
        .to("word-counts", Str, Str);

    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let pairs = arguments.iter().map(|argument| argument.split_once('=').unwrap_or((argument.as_str(), "")));
    let (config, warnings) =
        StreamsConfig::from_properties([("bootstrap.servers", "localhost:9092")].into_iter().chain(pairs))?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));

    let streams = Streams::start(topology, config).await?;
    streams.run_until(tokio::signal::ctrl_c()).await?;
    print!("{}", streams.metrics());
    Ok(())
}
