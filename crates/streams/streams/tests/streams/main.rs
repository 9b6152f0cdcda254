//! Tests of the public API: `cluster` uses brokers, and the other modules use the test driver. The comparison with
//! Kafka Streams is in the example `vectors`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod codecs;
mod failures;
mod generated;
mod processors;
mod tables;
mod topologies;
mod windows;

use std::time::Duration;

use vltava_streams::codec::{Opt, Str};
use vltava_streams::testing::{TestDriver, TestTopic};

fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Sends records that are written as `key=value@timestamp` and separated by spaces. `-` is null.
fn send(driver: &mut TestDriver, topic: &str, records: &str) {
    let topic = TestTopic::new(topic, Opt(Str), Opt(Str));
    let text = |text: &str| (text != "-").then(|| text.to_owned());
    for record in records.split(' ') {
        let (key, rest) = record.split_once('=').unwrap();
        let (value, timestamp) = rest.split_once('@').unwrap();
        driver.send(&topic, text(key), text(value), timestamp.parse().unwrap()).unwrap();
    }
}

/// Returns the unread records of a topic in the notation of [`send`].
fn read(driver: &mut TestDriver, topic: &str) -> String {
    let records = driver.read(&TestTopic::new(topic, Opt(Str), Opt(Str))).unwrap();
    let text = |text: &Option<String>| text.clone().unwrap_or("-".to_owned());
    records
        .iter()
        .map(|(key, value, time)| format!("{}={}@{time}", text(key), text(value)))
        .collect::<Vec<_>>()
        .join(" ")
}
