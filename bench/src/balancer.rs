//! The balancer grows three brokers to five while a producer writes: how much it copies, how fast, and what that does
//! to the producer's latency. Only the records from before the growth count as copied, as for the throttle.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use types::NodeId;
use vltava_client::{
    Admin, AdminConfig, ConfigChange, ConfigResource, Execution, NewTopic, Producer, ProducerConfig, ProducerRecord,
};

use crate::failure::Failure;
use crate::scratch::ScratchOptions;
use crate::servers::Program;
use crate::servers::certificate::Certificate;
use crate::servers::cluster::{Cluster, NODE_IDS, Setup};
use crate::servers::vltava::BinaryOptions;

const TOPIC: &str = "t";
const PARTITIONS: i32 = 30;
const REPLICAS: usize = 3;
const NEW_BROKERS: [NodeId; 2] = [4, 5];
const FILL_RECORD_BYTES: usize = 1 << 18;
const SEND_INTERVAL: Duration = Duration::from_millis(2);
const BASELINE: Duration = Duration::from_secs(20);
/// The growth has ended when nothing has moved for this long.
const QUIET: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(150);
const TIMEOUT: Duration = Duration::from_secs(1_800);

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    binary: BinaryOptions,
    /// The size of each of the 30 partitions, in MiB.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..))]
    partition_mib: u16,
    /// `vltava.balancer.bytes.per.second`, in MiB.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..))]
    throttle_mib: u16,
    #[command(flatten)]
    scratch: ScratchOptions,
}

/// Runs the benchmark and prints a table. Fails if a figure misses its target.
pub fn run(options: &Options) -> Result<(), Failure> {
    let program = Program::Vltava(options.binary.measured()?);
    let scratch = options.scratch.create()?;
    let certificate = Certificate::create(&scratch.place("certificate")?.directory)?;
    // The short timeout shortens the wait before the first move. Without the history, only one topic has replicas.
    let settings = format!(
        "vltava.balancer.bytes.per.second={}\nvltava.balancer.broker.timeout.ms=60000\nvltava.history.enable=false\n",
        u64::from(options.throttle_mib) << 20
    );
    let cluster = Cluster::start_with(&program, &scratch, Setup::Plain, &certificate, &|_| settings.clone())?;
    let mut brokers = Vec::new();
    for id in NEW_BROKERS {
        brokers.push(cluster.start_broker(id, &scratch, &settings)?);
    }

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let measured = runtime.block_on(measure(&cluster.bootstrap_servers(), options));
    drop(brokers);
    let [copied, speed, slowdown] = measured?;

    println!("| Figure | Measured | Target |\n|---|--:|--:|");
    println!("| Copies, over the new brokers' share | {copied:.2} | at most 1.2 |");
    println!("| Copy rate of a new broker, over the throttle | {speed:.2} | 0.8 to 1.1 |");
    println!("| Producer's p99, over that before | {slowdown:.2} | at most 2 |");
    let meets_targets = copied <= 1.2 && (0.8..=1.1).contains(&speed) && slowdown <= 2.0;
    if meets_targets { Ok(()) } else { Err(Failure::new("the balancer misses a target")) }
}

/// The three ratios of the table.
async fn measure(servers: &str, options: &Options) -> Result<[f64; 3], Failure> {
    let admin = Admin::new(AdminConfig::new(servers))?;
    let mut config = ProducerConfig::new(servers);
    config.linger = Duration::ZERO;
    let producer = Producer::new(config)?;
    fill(&admin, &producer, usize::from(options.partition_mib) << 20).await?;

    let mut before = Vec::new();
    let began = Instant::now();
    while began.elapsed() < BASELINE {
        before.extend(send_to_each_partition(&producer).await?);
    }

    let mut seen = replicas(&admin).await?;
    let established = seen.len();
    let enable = (ConfigResource::brokers(), vec![ConfigChange::set("vltava.balancer.enable", "true")]);
    admin.alter_configs([enable], Execution::Apply).await.into_values().try_for_each(|result| result)?;

    let mut during = Vec::new();
    let mut moving: Option<(Instant, Instant)> = None;
    while moving.is_none_or(|(_, last)| last.elapsed() < QUIET) {
        if began.elapsed() > TIMEOUT {
            return Err(Failure::new("the growth has not ended in time"));
        }
        if moving.is_none() && began.elapsed() > START_TIMEOUT {
            return Err(Failure::new("nothing moves; the balancer fills a disk only to 75 %, so check that of --data"));
        }
        let latencies = send_to_each_partition(&producer).await?;
        let current = replicas(&admin).await?;
        if current.len() > established || !current.is_subset(&seen) {
            let now = Instant::now();
            moving = Some((moving.map_or(now, |(first, _)| first), now));
            during.extend(latencies);
        }
        seen.extend(current);
    }

    let new_brokers = NEW_BROKERS.len() as f64;
    let share = established as f64 * new_brokers / (NODE_IDS.len() as f64 + new_brokers);
    let received = replicas(&admin).await?.iter().filter(|(_, id)| NEW_BROKERS.contains(id)).count() as f64;
    if received + new_brokers < share {
        return Err(Failure::new(format!("the new brokers have {received} replicas, and their share is {share}")));
    }
    let seconds = moving.map_or(0.0, |(first, last)| (last - first).as_secs_f64());
    let mib_per_second = received / new_brokers * f64::from(options.partition_mib) / seconds;
    let copies = (seen.len() - established) as f64;
    Ok([copies / share, mib_per_second / f64::from(options.throttle_mib), p99(during) / p99(before)])
}

/// Creates the topic on the first three brokers, with these bytes in each partition.
async fn fill(admin: &Admin, producer: &Producer, bytes: usize) -> Result<(), Failure> {
    let rotated = |number: i32| NODE_IDS.into_iter().cycle().skip(number as usize).take(REPLICAS).collect::<Vec<_>>();
    let topic = NewTopic::assigned(TOPIC, (0..PARTITIONS).map(|number| (number, rotated(number))).collect());
    admin.create_topics([topic], Execution::Apply).await.into_values().try_for_each(|result| result.map(drop))?;

    let value = vec![b'x'; FILL_RECORD_BYTES];
    for _ in 0..bytes / FILL_RECORD_BYTES {
        for number in 0..PARTITIONS {
            producer.send(ProducerRecord::to(TOPIC).partition(number).value(&value)).await?.await?;
        }
    }
    // The write-back of these records must not delay the measured ones.
    rustix::fs::sync();
    Ok(())
}

/// The latency of one record with `acks=all` in each partition.
async fn send_to_each_partition(producer: &Producer) -> Result<Vec<Duration>, Failure> {
    let mut latencies = Vec::new();
    for number in 0..PARTITIONS {
        let sent = Instant::now();
        producer.send(ProducerRecord::to(TOPIC).partition(number).value(&[b'x'; 100])).await?.await?;
        latencies.push(sent.elapsed());
        tokio::time::sleep(SEND_INTERVAL).await;
    }
    Ok(latencies)
}

/// Each replica as its partition and its broker, also those that a move adds or removes.
async fn replicas(admin: &Admin) -> Result<BTreeSet<(i32, NodeId)>, Failure> {
    let mut replicas = BTreeSet::new();
    for topic in admin.describe_topics([TOPIC]).await.into_values() {
        for it in topic?.partitions {
            replicas.extend(it.replicas.iter().map(|id| (it.partition, *id)));
        }
    }
    Ok(replicas)
}

fn p99(mut latencies: Vec<Duration>) -> f64 {
    latencies.sort_unstable();
    latencies.get(latencies.len() * 99 / 100).map_or(f64::NAN, Duration::as_secs_f64)
}
