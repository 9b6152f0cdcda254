//! Writes records as fast as this client can, or reads them, and says how long it took.
//!
//! ```text
//! cargo run --release -p vltava-client --example throughput -- write localhost:9092 orders 1000000 100 [key=value …]
//! cargo run --release -p vltava-client --example throughput -- read localhost:9092 orders 1000000 100 [key=value …]
//! ```
//!
//! The topic must be there; its partition 0 is read, from the beginning. What follows the number of records and the bytes of each are
//! keys of the client's configuration. The clock begins when the first record has found its way. `interop/run client-speed` runs this
//! beside the same program on librdkafka (`interop/rust/src/bin/throughput.rs`).

use std::collections::VecDeque;
use std::error::Error;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord, TopicPartition};

/// Records whose fate is not yet looked at: as many as librdkafka's queue takes.
const AHEAD: usize = 100_000;
/// A record that has not come by then does not come.
const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [verb, servers, topic, records, bytes, settings @ ..] = &arguments[..] else {
        return Err("needed: write or read, HOST:PORT, TOPIC, RECORDS, BYTES, and any KEY=VALUE".into());
    };
    let (records, bytes): (usize, usize) = (records.parse()?, bytes.parse()?);
    let mut properties = vec![("bootstrap.servers", servers.as_str())];
    for setting in settings {
        properties.push(setting.split_once('=').ok_or("a setting is KEY=VALUE")?);
    }
    let took = match verb.as_str() {
        "write" => write(&properties, topic, records, bytes).await?,
        "read" => read(&properties, topic, records, bytes).await?,
        _ => return Err("the first argument is write or read".into()),
    };
    println!("{records} records of {bytes} bytes in {:.6} s", took.as_secs_f64());
    Ok(())
}

/// Writes the records and sees to it that each was acknowledged.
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
    let begun = Instant::now();
    let mut deliveries = VecDeque::with_capacity(AHEAD);
    for _ in 1..records {
        if deliveries.len() == AHEAD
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
    Ok(begun.elapsed())
}

/// Reads the records and sees to it that each has its length.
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
    let mut begun = None;
    let mut seen = 0;
    while seen < records {
        let came = consumer.poll(PATIENCE).await?;
        begun.get_or_insert_with(Instant::now);
        if came.is_empty() {
            return Err(format!("{seen} of {records} records came").into());
        }
        if came.iter().any(|record| record.value.as_ref().map(|value| value.len()) != Some(bytes)) {
            return Err(format!("a record has not {bytes} bytes").into());
        }
        seen += came.len();
    }
    Ok(begun.map_or(Duration::ZERO, |begun: Instant| begun.elapsed()))
}
