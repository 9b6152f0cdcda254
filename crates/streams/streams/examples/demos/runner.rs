//! Runs a demo: creates its topics, starts its topology, produces its input and prints its results until Ctrl-C.

use std::io::Write;
use std::time::Duration;

use axum::Router;
use tokio::net::TcpListener;
use vltava_streams::client::{
    Admin, Consumer, ErrorCode, Execution, IsolationLevel, NewTopic, Producer, ProducerRecord, TopicPartition,
};
use vltava_streams::{BoxError, Streams, StreamsConfig, Topology};

use crate::generator::{Generator, TICK};

/// All topics have the same number of partitions, because joins require it.
const PARTITIONS: i32 = 3;

const DEFAULTS: [(&str, &str); 2] = [("bootstrap.servers", "localhost:9092"), ("application.server", "127.0.0.1:7070")];

/// One application with its topics and its input.
pub struct Demo {
    pub name: &'static str,
    pub inputs: &'static [&'static str],
    /// The topics to print. Their keys and values are text.
    pub outputs: &'static [&'static str],
    pub topology: fn() -> Topology,
    /// Generates the records of one tick.
    pub generate: fn(&mut Generator),
    /// The HTTP routes to serve at `application.server`.
    pub routes: Option<fn(Streams) -> Router>,
}

pub async fn run(demo: &Demo, properties: &[(&str, &str)]) -> Result<(), BoxError> {
    let (config, warnings) = StreamsConfig::from_properties([&DEFAULTS[..], properties].concat())?;
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let topology = (demo.topology)();
    eprintln!("{topology}\nConnecting to {}", config.consumer.client.bootstrap_servers.join(","));

    let producer = Producer::new(config.producer.clone())?;
    let mut consumer = Consumer::new(config.consumer.clone().isolation_level(IsolationLevel::ReadCommitted))?;
    create_topics(consumer.admin(), demo).await?;
    skip_earlier_results(&mut consumer, demo).await?;

    let address = config.application_server.clone();
    let streams = Streams::start(topology, config).await?;
    let outcome = tokio::select! {
        result = tokio::signal::ctrl_c() => result.map_err(BoxError::from),
        result = streams.stopped() => result.map_err(BoxError::from),
        result = produce_input(&producer, demo, &streams) => result,
        result = print_results(&mut consumer) => result,
        result = serve(demo.routes.map(|routes| routes(streams.clone())).zip(address)) => result,
    };
    streams.close().await?;
    outcome
}

async fn create_topics(admin: &Admin, demo: &Demo) -> Result<(), BoxError> {
    let names = demo.inputs.iter().chain(demo.outputs);
    let topics = names.map(|name| NewTopic { partitions: Some(PARTITIONS), ..NewTopic::with_defaults(*name) });
    for (name, outcome) in admin.create_topics(topics, Execution::Apply).await {
        if let Err(error) = outcome
            && error.code() != Some(ErrorCode::TopicAlreadyExists)
        {
            return Err(format!("cannot create topic {name}: {error}").into());
        }
    }
    Ok(())
}

/// Assigns the output topics to the consumer, at their current end.
async fn skip_earlier_results(consumer: &mut Consumer, demo: &Demo) -> Result<(), BoxError> {
    let partitions = |topic: &'static str| (0..PARTITIONS).map(move |partition| TopicPartition::new(topic, partition));
    consumer.assign(demo.outputs.iter().copied().flat_map(partitions))?;
    for (partition, end) in consumer.end_offsets(consumer.assignment()).await? {
        consumer.seek(&partition, end)?;
    }
    Ok(())
}

async fn produce_input(producer: &Producer, demo: &Demo, streams: &Streams) -> Result<(), BoxError> {
    streams.running().await?;
    eprintln!("Running. Press Ctrl-C to stop.");
    let mut generator = Generator::new(demo.generate);
    loop {
        for (topic, key, value) in generator.tick(now_ms()) {
            producer.send(ProducerRecord::to(topic).key(&key).value(&value)).await?.await?;
        }
        tokio::time::sleep(TICK).await;
    }
}

async fn print_results(consumer: &mut Consumer) -> Result<(), BoxError> {
    loop {
        for record in consumer.poll(Duration::from_secs(1)).await? {
            let key = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default());
            let value = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default());
            writeln!(std::io::stdout(), "{}  {key}  {value}", record.partition.topic)?;
        }
    }
}

/// Serves a router at an address. Without one, it waits forever.
async fn serve(endpoint: Option<(Router, String)>) -> Result<(), BoxError> {
    let Some((router, address)) = endpoint else { return std::future::pending().await };
    let listener = TcpListener::bind(address.as_str()).await;
    let listener =
        listener.map_err(|error| format!("cannot listen on {address}: {error}; set `application.server`"))?;
    eprintln!("Serving queries on http://{address}");
    Ok(axum::serve(listener, router).await?)
}

#[allow(clippy::disallowed_methods, reason = "the demos use only what an application has")]
fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as i64)
}
