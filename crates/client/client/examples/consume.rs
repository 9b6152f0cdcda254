//! Prints the records of a topic as a member of a group, from the beginning, until interrupted.
//!
//! ```text
//! cargo run -p vltava-client --example consume -- localhost:9092 orders readers
//! ```

use std::time::Duration;

use vltava_client::{Consumer, ConsumerConfig, OffsetReset};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let servers = arguments.next().unwrap_or_else(|| "localhost:9092".to_owned());
    let topic = arguments.next().unwrap_or_else(|| "orders".to_owned());
    let group = arguments.next().unwrap_or_else(|| "readers".to_owned());
    let config = ConsumerConfig::new(servers).in_group(group).offset_reset(OffsetReset::Earliest);
    let mut consumer = Consumer::new(config)?;
    consumer.subscribe([topic])?;
    loop {
        let polled = tokio::select! {
            polled = consumer.poll(Duration::from_secs(1)) => polled?,
            _ = tokio::signal::ctrl_c() => break,
        };
        for record in polled {
            let value = record.value.as_deref().unwrap_or_default();
            println!("{} {}: {}", record.partition, record.offset, value.escape_ascii());
        }
    }
    // Commits what was read, so that the next run goes on here.
    consumer.close().await?;
    Ok(())
}
