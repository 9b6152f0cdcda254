//! Runs one of the topologies in `tests/vectors` in the test driver, and prints its results.
//!
//! ```sh
//! cargo run --release -p vltava-streams --example vectors -- crates/streams/tests/vectors/count.json
//! ```
//!
//! The file names a topology and lists input records as `[topic, key, value, timestamp]`. Each result is printed as
//! `[topic, key, value, timestamp, cause]`, where `cause` is the index of the input record that produced it.

#[cfg(test)]
mod tests;
mod topologies;

use std::io::Write;
use std::process::ExitCode;

use serde::Deserialize;
use vltava_streams::testing::{RawRecord, TestDriver, TestOptions};
use vltava_streams::{BoxError, ErrorAction, ErrorHandler};

type Input = (String, Option<String>, Option<String>, i64);
type Output = (String, Option<String>, Option<String>, i64, usize);

#[derive(Deserialize)]
struct Vector {
    topology: String,
    input: Vec<Input>,
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("vectors: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<(), BoxError> {
    let path = std::env::args().nth(1).ok_or("usage: vectors FILE.json")?;
    #[allow(clippy::disallowed_methods, reason = "the example is never simulated")]
    let text = std::fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
    let vector: Vector = serde_json::from_str(&text)?;
    let topology =
        topologies::build(&vector.topology).ok_or_else(|| format!("unknown topology {}", vector.topology))?;
    let (mut driver, mut stdout) = (TestDriver::with_options(&topology, options())?, std::io::stdout().lock());
    for (index, input) in vector.input.iter().enumerate() {
        for output in process(&mut driver, index, input)? {
            writeln!(stdout, "{}", serde_json::to_string(&output)?)?;
        }
    }
    Ok(())
}

/// Kafka Streams skips a record whose key is null where an operator needs one.
fn options() -> TestOptions {
    TestOptions::default().error_handler(ErrorHandler::new(|failure| {
        if failure.error.to_string().contains("has a null key") { ErrorAction::Skip } else { ErrorAction::Stop }
    }))
}

/// Processes one input record, and returns its results.
fn process(
    driver: &mut TestDriver,
    index: usize,
    (topic, key, value, timestamp): &Input,
) -> Result<Vec<Output>, BoxError> {
    driver.send_raw(RawRecord::new(
        topic,
        key.as_deref().map(str::as_bytes),
        value.as_deref().map(str::as_bytes),
        *timestamp,
    ))?;
    Ok(results(driver, index))
}

fn results(driver: &mut TestDriver, cause: usize) -> Vec<Output> {
    let text = |bytes: Option<Vec<u8>>| bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let output = |record: RawRecord| (record.topic, text(record.key), text(record.value), record.timestamp, cause);
    driver.read_raw().into_iter().map(output).collect()
}
