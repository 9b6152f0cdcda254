//! Six small applications with generated input. Each needs a broker, by default on `localhost:9092`.
//!
//! `cargo run -p vltava-streams --example demos -- NAME [KEY=VALUE]...`, with Kafka Streams' configuration keys.

mod alerts;
mod analytics;
mod fraud;
mod generator;
mod logs;
mod runner;
mod sessions;
mod transform;

use std::process::ExitCode;

use runner::Demo;

const DEMOS: [Demo; 6] = [logs::DEMO, transform::DEMO, analytics::DEMO, alerts::DEMO, sessions::DEMO, fraud::DEMO];

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let demo = arguments.first().and_then(|name| DEMOS.into_iter().find(|demo| demo.name == name.as_str()));
    let properties: Option<Vec<_>> = arguments.iter().skip(1).map(|argument| argument.split_once('=')).collect();
    let (Some(demo), Some(properties)) = (demo, properties) else {
        eprintln!("usage: demos {} [KEY=VALUE]...", DEMOS.map(|demo| demo.name).join("|"));
        return ExitCode::from(2);
    };
    tracing_subscriber::fmt()
        .with_max_level(tracing_subscriber::filter::LevelFilter::WARN)
        .with_writer(std::io::stderr)
        .init();
    match runner::run(&demo, &properties).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use vltava_streams::testing::{RawRecord, TestDriver};

    use super::*;
    use crate::generator::{Generator, TICK};

    #[test]
    fn ten_seconds_of_generated_input_reach_every_output_topic() {
        for demo in DEMOS {
            let mut driver = TestDriver::new(&(demo.topology)()).unwrap();
            let mut generator = Generator::new(demo.generate);
            for now in (0..10_000).step_by(TICK.as_millis() as usize) {
                for (topic, key, value) in generator.tick(now) {
                    assert!(demo.inputs.contains(&topic), "{} does not create {topic}", demo.name);
                    driver.send_raw(RawRecord::new(topic, Some(key.as_bytes()), Some(value.as_bytes()), now)).unwrap();
                }
            }
            let results = driver.read_raw();
            let written: BTreeSet<&str> = results.iter().map(|record| record.topic.as_str()).collect();
            assert_eq!(written, demo.outputs.iter().copied().collect::<BTreeSet<_>>(), "{}", demo.name);
        }
    }
}
