//! Produces or consumes records as fast as possible, and prints the elapsed time.
//!
//! ```text
//! cargo run --profile dist -p vltava-client --example throughput -- write localhost:9092 orders 1000000 100 [key=value …]
//! cargo run --profile dist -p vltava-client --example throughput -- read localhost:9092 orders 1000000 100 [key=value …]
//! ```
//!
//! The topic must exist. `read` consumes partition 0 from the beginning. The arguments after the record count and the
//! record size are client configuration keys. Timing starts when the first record is acknowledged or received.
//! `interop/run client-speed` compares this program with the same one on librdkafka
//! (`interop/rust/src/bin/throughput.rs`).

use std::collections::VecDeque;
use std::error::Error;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, TopicPartition};

/// The maximum number of deliveries that are not awaited yet. It equals the size of librdkafka's queue.
const MAX_PENDING: usize = 100_000;
/// The run fails if no record arrives within this time.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [mode, servers, topic, records, bytes, settings @ ..] = &arguments[..] else {
        return Err("usage: throughput write|read HOST:PORT TOPIC RECORDS BYTES [KEY=VALUE ...]".into());
    };
    let records: usize = records.parse()?;
    let bytes: usize = bytes.parse()?;
    let mut properties = vec![("bootstrap.servers", servers.as_str())];
    for setting in settings {
        properties.push(setting.split_once('=').ok_or("a setting must be KEY=VALUE")?);
    }
    let elapsed = match mode.as_str() {
        "write" => write(&properties, topic, records, bytes).await?,
        "read" => read(&properties, topic, records, bytes).await?,
        _ => return Err("the first argument must be write or read".into()),
    };
    println!("{records} records of {bytes} bytes in {:.6} s", elapsed.as_secs_f64());
    Ok(())
}

/// Produces the records and checks that each one is acknowledged.
async fn write(
    properties: &[(&str, &str)],
    topic: &str,
    records: usize,
    bytes: usize,
) -> Result<Duration, Box<dyn Error>> {
    let (config, warnings) = ProducerConfig::from_properties(properties.iter().copied())?;
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    let producer = Producer::new(config)?;
    let value = vec![b'v'; bytes];
    producer.send(ProducerRecord::to(topic).value(&value)).await?.await?;
    let start = Instant::now();
    let mut deliveries = VecDeque::with_capacity(MAX_PENDING);
    for _ in 1..records {
        if deliveries.len() == MAX_PENDING
            && let Some(oldest) = deliveries.pop_front()
        {
            oldest.await?;
        }
        deliveries.push_back(producer.send(ProducerRecord::to(topic).value(&value)).await?);
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.await?;
    }
    Ok(start.elapsed())
}

/// Consumes the records and checks the size of each one.
async fn read(
    properties: &[(&str, &str)],
    topic: &str,
    records: usize,
    bytes: usize,
) -> Result<Duration, Box<dyn Error>> {
    let from_the_beginning = [("auto.offset.reset", "earliest")];
    let (config, warnings) = ConsumerConfig::from_properties(properties.iter().copied().chain(from_the_beginning))?;
    warnings.iter().for_each(|warning| eprintln!("{warning}"));
    let mut consumer = Consumer::new(config)?;
    consumer.assign([TopicPartition::new(topic, 0)])?;
    let mut start = None;
    let mut seen = 0;
    while seen < records {
        let polled = consumer.poll(POLL_TIMEOUT).await?;
        start.get_or_insert_with(Instant::now);
        if polled.is_empty() {
            return Err(format!("{seen} of {records} records arrived").into());
        }
        if polled.iter().any(|record| record.value.as_ref().map(|value| value.len()) != Some(bytes)) {
            return Err(format!("a record does not have {bytes} bytes").into());
        }
        seen += polled.len();
    }
    Ok(start.map_or(Duration::ZERO, |start: Instant| start.elapsed()))
}
