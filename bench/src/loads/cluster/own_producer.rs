//! `bench producer`: `vltava-client` with default settings. `producers.rs` describes what it reads and prints.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{io, thread};

use clap::Args;
use tokio::sync::mpsc;
use vltava_client::{Producer, ProducerConfig, ProducerRecord};

use crate::failure::Failure;

/// The arguments of every producer program.
#[derive(Args, Debug)]
pub struct Options {
    servers: String,
    topic: String,
    prefix: String,
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    records_per_second: u32,
}

/// Produces until the standard input ends.
pub fn run(options: &Options) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(produce(options)).map_err(|error| Failure::new(error.to_string()))
}

async fn produce(options: &Options) -> Result<(), Box<dyn Error>> {
    let producer = Producer::new(ProducerConfig::new(options.servers.as_str()))?;
    let is_measuring = Arc::new(AtomicBool::new(false));
    let input = thread::spawn({
        let is_measuring = is_measuring.clone();
        move || io::stdin().lines().map_while(Result::ok).for_each(|_| is_measuring.store(true, Ordering::Relaxed))
    });
    let (deliveries, mut pending) = mpsc::unbounded_channel();
    let (mut sent, mut acknowledged, mut longest) = (0_u32, 0, Duration::ZERO);
    let send = async {
        let mut schedule = tokio::time::interval(Duration::from_secs(1) / options.records_per_second);
        while !input.is_finished() {
            schedule.tick().await;
            let (value, began) =
                (format!("{}{sent}", options.prefix), is_measuring.load(Ordering::Relaxed).then(Instant::now));
            deliveries.send((began, producer.send(ProducerRecord::to(&options.topic).value(&value)).await?))?;
            sent += 1;
        }
        drop(deliveries);
        Ok::<(), Box<dyn Error>>(())
    };
    let count = async {
        while let Some((began, delivery)) = pending.recv().await {
            delivery.await?;
            longest = longest.max(began.map_or(Duration::ZERO, |began| began.elapsed()));
            acknowledged += 1;
            if acknowledged == options.records_per_second {
                println!("ready");
            }
        }
        Ok(())
    };
    tokio::try_join!(send, count)?;
    println!("{sent} {acknowledged} {}", longest.as_micros());
    Ok(())
}
