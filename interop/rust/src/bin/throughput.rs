//! Writes records as fast as librdkafka can, or reads them, and says how long it took:
//! `throughput write|read HOST:PORT TOPIC RECORDS BYTES [KEY=VALUE …]`.
//!
//! The same program on this project's client is `crates/client/client/examples/throughput.rs`; `interop/speed/compare.py` runs both.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use interop::PATIENCE;
use rdkafka::client::ClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};

/// Delivery reports are taken after so many records: seldom enough to cost nothing, often enough that the queue does not fill up.
const REPORTS_EVERY: usize = 1_000;

/// Counts the records that were acknowledged.
#[derive(Clone, Default)]
struct Delivered(Arc<AtomicUsize>);

impl ClientContext for Delivered {}

impl ProducerContext for Delivered {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, _: ()) {
        if result.is_ok() {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [verb, servers, topic, records, bytes, settings @ ..] = &arguments[..] else {
        return Err("needed: write or read, HOST:PORT, TOPIC, RECORDS, BYTES, and any KEY=VALUE".into());
    };
    let (records, bytes): (usize, usize) = (records.parse()?, bytes.parse()?);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", servers.as_str());
    for setting in settings {
        let (key, value) = setting.split_once('=').ok_or("a setting is KEY=VALUE")?;
        config.set(key, value);
    }
    let took = match verb.as_str() {
        "write" => write(&config, topic, records, bytes)?,
        "read" => read(&mut config, topic, records, bytes)?,
        _ => return Err("the first argument is write or read".into()),
    };
    println!("{records} records of {bytes} bytes in {:.6} s", took.as_secs_f64());
    Ok(())
}

/// Writes the records and sees to it that each was acknowledged.
fn write(config: &ClientConfig, topic: &str, records: usize, bytes: usize) -> Result<Duration, Box<dyn Error>> {
    let delivered = Delivered::default();
    let producer: BaseProducer<Delivered> = config.create_with_context(delivered.clone())?;
    let value = vec![b'v'; bytes];
    send(&producer, topic, &value)?;
    producer.flush(*PATIENCE)?;
    let begun = Instant::now();
    for number in 1..records {
        send(&producer, topic, &value)?;
        if number % REPORTS_EVERY == 0 {
            producer.poll(Duration::ZERO);
        }
    }
    producer.flush(*PATIENCE)?;
    let took = begun.elapsed();
    let acknowledged = delivered.0.load(Ordering::Relaxed);
    if acknowledged == records {
        Ok(took)
    } else {
        Err(format!("{acknowledged} of {records} records were written").into())
    }
}

/// Puts a record into the queue. Where that is full, what was delivered makes room.
fn send(producer: &BaseProducer<Delivered>, topic: &str, value: &[u8]) -> Result<(), Box<dyn Error>> {
    let mut record = BaseRecord::<str, [u8]>::to(topic).payload(value);
    while let Err((error, refused)) = producer.send(record) {
        if error.rdkafka_error_code() != Some(RDKafkaErrorCode::QueueFull) {
            return Err(error.into());
        }
        producer.poll(Duration::from_millis(1));
        record = refused;
    }
    Ok(())
}

/// Reads the records and sees to it that each has its length.
fn read(config: &mut ClientConfig, topic: &str, records: usize, bytes: usize) -> Result<Duration, Box<dyn Error>> {
    // This client reads partitions only where it has a group, even if it does not join it.
    let consumer: BaseConsumer = config.set("group.id", "throughput").set("enable.auto.commit", "false").create()?;
    let mut first = TopicPartitionList::new();
    first.add_partition_offset(topic, 0, Offset::Beginning)?;
    consumer.assign(&first)?;
    let mut begun = None;
    for seen in 0..records {
        let message = consumer.poll(*PATIENCE).ok_or_else(|| format!("{seen} of {records} records came"))??;
        begun.get_or_insert_with(Instant::now);
        if message.payload().map(<[u8]>::len) != Some(bytes) {
            return Err(format!("a record has not {bytes} bytes").into());
        }
    }
    Ok(begun.map_or(Duration::ZERO, |begun: Instant| begun.elapsed()))
}
