//! `vltava bench consume`.

use std::time::Duration;

use clap::Args;
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::pairs::set;
use tokio::task::JoinSet;
use tokio::time::Instant;
use types::TopicPartition;
use vltava_client::{Consumer, ConsumerConfig};

use super::produce::{Load, write};
use super::{Subject, rates};

/// How long a reader at the end of the topic waits for further records.
const SILENCE: Duration = Duration::from_secs(5);
/// How long a reader that has not reached the end waits for a slow broker.
const MAX_SILENCE: Duration = Duration::from_secs(60);

/// Measure consumer throughput from the beginning of a topic.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava bench consume                                  writes a million records first
  vltava bench consume --topic orders --records 100000
  vltava bench consume --readers 10")]
pub(crate) struct Consume {
    #[command(flatten)]
    subject: Subject,
    #[command(flatten)]
    load: Load,
    /// Number of concurrent consumers; each reads all records.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    readers: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Read {
    records: u64,
    bytes: u64,
}

impl Consume {
    /// Runs `--readers` consumers at once, each until it has read `--records` records or the whole topic, and reports
    /// their combined throughput. The measured time includes the creation of the consumers, but not the filling of a
    /// temporary topic.
    pub(super) async fn run(self, connect: &Connect) -> Result<Report, Failure> {
        // `with_topic` passes the topic of `--topic`, or else creates a temporary one and deletes it afterwards.
        self.subject
            .with_topic(connect, async |topic| {
                // A temporary topic is empty, so `write` first fills it with `--records` records of `--size` bytes. Its
                // last two arguments select one producer and no rate limit.
                if self.subject.topic.is_none() {
                    write(&self.subject, connect, topic, self.load, 1, None).await?;
                    terminal::progress("reading");
                }

                let began = Instant::now();
                let mut reading = JoinSet::new();
                for _ in 0..self.readers {
                    let consumer = self.consumer(connect, topic).await?;
                    reading.spawn(read(consumer, self.load.records));
                }

                let mut sum = Read::default();
                while let Some(done) = reading.join_next().await {
                    let done = done??;
                    sum = Read { records: sum.records + done.records, bytes: sum.bytes + done.bytes };
                }

                let mut report = Report::new();
                // This adds the records and megabytes per second to the report.
                rates(&mut report, sum.records, sum.bytes, began.elapsed().as_secs_f64());
                let wanted = self.load.records * self.readers;
                if sum.records < wanted {
                    terminal::warn(&format!("the topic has fewer than the {wanted} records requested"));
                }
                Ok(report)
            })
            .await
    }

    async fn consumer(&self, connect: &Connect, topic: &str) -> Result<Consumer, Failure> {
        let mut pairs = self.subject.pairs(connect)?;
        set(&mut pairs, "auto.offset.reset", "earliest");
        let (config, warnings) = ConsumerConfig::from_properties(pairs).map_err(|error| connect.explain(&error))?;
        for warning in warnings.iter() {
            terminal::warn(&warning.to_string());
        }
        let mut consumer = Consumer::new(config)?;
        let partitions = all_partitions(connect, topic).await?;
        consumer.assign(partitions)?;
        Ok(consumer)
    }
}

/// Every partition of a topic.
pub(super) async fn all_partitions(connect: &Connect, topic: &str) -> Result<Vec<TopicPartition>, Failure> {
    let mut partitions = Vec::new();
    for described in connect.admin()?.describe_topics([topic]).await.into_values() {
        partitions
            .extend(described?.partitions.iter().map(|partition| TopicPartition::new(topic, partition.partition)));
    }
    Ok(partitions)
}

/// Reads at least `wanted` records, or up to the end of the topic if it has fewer.
async fn read(mut consumer: Consumer, wanted: u64) -> Result<Read, Failure> {
    let mut read = Read::default();
    let mut last_read = Instant::now();
    while read.records < wanted {
        let records = consumer.poll(SILENCE).await?;
        // An empty poll means the end of the topic only if every partition's lag is known to be 0.
        if records.is_empty() {
            let unfinished =
                consumer.assignment().into_iter().find(|partition| consumer.current_lag(partition) != Some(0));
            let Some(partition) = unfinished else { break };
            if last_read.elapsed() >= MAX_SILENCE {
                return Err(Failure::new(format!(
                    "no record has arrived for {MAX_SILENCE:?}, and {partition} is not read to its end; run `vltava \
                     cluster health`"
                )));
            }
            continue;
        }

        last_read = Instant::now();
        read.records += records.len() as u64;
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, |bytes| bytes.len() as u64);
        read.bytes += records.iter().map(|record| length(&record.key) + length(&record.value)).sum::<u64>();
    }
    consumer.close().await?;
    Ok(read)
}
