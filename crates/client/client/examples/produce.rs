//! Writes each line of the standard input as a record. What stands before a tab is the key.
//!
//! ```text
//! cargo run -p vltava-client --example produce -- localhost:9092 orders
//! ```

use std::io::BufRead;

use vltava_client::{Producer, ProducerConfig, ProducerRecord};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let servers = arguments.next().unwrap_or_else(|| "localhost:9092".to_owned());
    let topic = arguments.next().unwrap_or_else(|| "orders".to_owned());
    let producer = Producer::new(ProducerConfig::new(servers))?;
    let mut deliveries = Vec::new();
    for line in std::io::stdin().lock().lines() {
        let line = line?;
        let record = ProducerRecord::to(&topic);
        let record = match line.split_once('\t') {
            Some((key, value)) => record.key(key).value(value),
            None => record.value(&line),
        };
        deliveries.push(producer.send(record).await?);
    }
    producer.flush().await;
    for delivery in deliveries {
        let written = delivery.await?;
        println!("{} {:?}", written.partition, written.offset);
    }
    producer.close().await;
    Ok(())
}
