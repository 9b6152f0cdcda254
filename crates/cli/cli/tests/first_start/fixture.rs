//! The Rust fixture of docs/how-to/test-with-a-node.md, word for word.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use vltava_client::{Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord};

use super::VLTAVA;

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

struct Kafka {
    process: Child,
    servers: String,
}

impl Kafka {
    fn start() -> Outcome<Kafka> {
        let mut process = Command::new(VLTAVA).args(["serve", "--temporary"]).stdout(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().ok_or("no output")?).read_line(&mut line)?;
        let node: serde_json::Value = serde_json::from_str(&line)?;
        let servers = node["bootstrap_servers"].as_str().ok_or("no address")?.to_owned();
        Ok(Kafka { process, servers })
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        // `Child::kill` sends SIGKILL, after which the node cannot delete its directory.
        let _ = Command::new("kill").arg(self.process.id().to_string()).status();
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn record_arrives() -> Outcome<()> {
    let kafka = Kafka::start()?;
    let producer = Producer::new(ProducerConfig::new(kafka.servers.as_str()))?;
    producer.send(ProducerRecord::to("orders").value("tea")).await?.await?;

    let config = ConsumerConfig::new(kafka.servers.as_str()).in_group("test").offset_reset(OffsetReset::Earliest);
    let mut consumer = Consumer::new(config)?;
    consumer.subscribe(["orders"])?;
    let records = consumer.poll(Duration::from_secs(60)).await?;
    assert_eq!(records.iter().next().and_then(|it| it.value.as_deref()), Some(&b"tea"[..]));
    Ok(())
}
