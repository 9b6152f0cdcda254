//! A diskless topic on three brokers in three racks, with the default settings.
//!
//! Requests go out at a fixed rate, whatever is in flight. Traffic is what the kernel has counted on all connections
//! between the nodes, so it includes the protocol, the quorum and failure detection.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use super::bucket::{Bucket, URL};
use super::{GIB, Run, print, read};
use crate::failure::{Failure, Within};
use crate::floors::quantile;
use crate::loads::now_ms;
use crate::loads::produce::{Limit, Load, Shape};
use crate::raw::cluster::wait_until;
use crate::raw::produce::{Acks, ProduceFrames, batch_of};
use crate::raw::topics;
use crate::servers::certificate::Certificate;
use crate::servers::cluster::{Cluster, NODE_IDS, Setup};
use crate::verify;

const BATCH_RECORDS: usize = 64;
/// It does not divide the upload interval, so requests arrive in every phase of that.
const PERIOD: Duration = Duration::from_millis(19);
const DURATION: Duration = Duration::from_secs(6);
const BULK: Shape = Shape { value_bytes: 1024, batch_bytes: 500_000, partitions: 1, depth: 60 };

fn start(run: &Run<'_>, bucket: &Bucket) -> Result<Cluster, Failure> {
    start_with(run, bucket, &|_| String::new())
}

/// Starts the brokers with further settings for each node id.
pub fn start_with(run: &Run<'_>, bucket: &Bucket, more: &dyn Fn(i32) -> String) -> Result<Cluster, Failure> {
    let certificate = Certificate::create(run.scratch.directory())?;
    let settings = |id| format!("broker.rack=zone-{id}\n{}{}", bucket.settings(), more(id));
    Cluster::start_with(&run.program(), &run.scratch, Setup::Plain, &certificate, &settings)
}

/// Creates a topic that the first node leads, and writes one record to each partition.
pub fn create(cluster: &Cluster, topic: &str, partitions: i32, is_diskless: bool) -> Result<(), Failure> {
    let (mut connection, diskless) = (cluster.connect(NODE_IDS[0])?, is_diskless.to_string());
    let settings = [("min.insync.replicas", "2"), ("diskless.enable", &*diskless)];
    topics::create_placed(&mut connection, topic, &vec![NODE_IDS; partitions as usize], &settings)?;
    topics::await_leaders(&mut connection, topic, partitions)?;
    let mut frames = ProduceFrames::to(topic, 0..partitions, &batch_of(1, 1024, now_ms())?, Acks::All, 1)?;
    frames.send(&mut connection, 1)?;
    frames.take_answer(&mut connection)
}

pub fn compare(run: &Run<'_>) -> Result<(), Failure> {
    let bucket = Bucket::start()?;
    let cluster = start(run, &bucket)?;
    let mut traffic = Vec::new();
    for (topic, targets) in [("Classic", ["", ""]), ("Diskless", ["285", "classic + 10 %"])] {
        create(&cluster, topic, 1, topic == "Diskless")?;
        let before = bytes_between(&cluster)?;
        let waits = produce(&cluster, topic, Acks::All)?;
        traffic.push(bytes_between(&cluster)? - before);
        print(&format!("{topic}: acks=all p50, ms"), quantile(&waits, 0.5) / 1e3, targets[0]);
        print(&format!("{topic}: acks=all p99, ms"), quantile(&waits, 0.99) / 1e3, "");
        let waits = produce(&cluster, topic, Acks::Leader)?;
        print(&format!("{topic}: acks=1 p50, µs"), quantile(&waits, 0.5), targets[1]);
    }
    print("Diskless: bytes between brokers, % of classic", traffic[1] / traffic[0] * 100.0, "2");

    // One segment holds all of this, so the requests are those of replication alone.
    let mut connection = cluster.connect(NODE_IDS[0])?;
    topics::set(&mut connection, "Diskless", "segment.bytes", "1073741824")?;
    thread::sleep(Duration::from_secs(1));
    bucket.take_counts();
    let limit = Limit { duration: DURATION, bytes: run.scaled(512 << 20) };
    let gib = Load::replicated("Diskless", &BULK, 3)?.run(&mut connection, limit)?.bytes as f64 / GIB;
    let (puts, gets) = bucket.take_counts();
    print("Diskless: PUTs per GiB under load", puts / gib, "141");
    print("Diskless: GETs per GiB under load", gets / gib, "282");
    Ok(())
}

pub fn restore(run: &Run<'_>) -> Result<(), Failure> {
    let (bucket, partitions) = (Bucket::start()?, run.scaled(1000) as i32);
    let mut cluster = start(run, &bucket)?;
    create(&cluster, "logs", partitions, true)?;
    let acknowledged = 1 + (produce(&cluster, "logs", Acks::All)?.len() * BATCH_RECORDS) as i64;
    cluster.erase()?;
    let begin = Instant::now();
    cluster.restore(&run.vltava, URL)?;
    // Any replica may lead now.
    let mut nodes = NODE_IDS.into_iter().map(|id| cluster.connect(id)).collect::<Result<Vec<_>, _>>()?;
    for partition in 1..partitions {
        let what = format!("partition {partition} has its record");
        wait_until(&what, || Ok(nodes.iter_mut().any(|node| verify::partition(node, "logs", partition, 1).is_ok())))?;
    }
    let mut end = 0;
    // After the timeout, the missing records count as lost.
    let _ = wait_until("", || {
        for node in &mut nodes {
            let found = read::offset(node, "logs", -1)?;
            if found > end && verify::partition(node, "logs", 0, found as u64).is_ok() {
                end = found;
            }
        }
        Ok(end >= acknowledged)
    });
    let seconds = begin.elapsed().as_secs_f64();
    print(&format!("Restore: lost of {acknowledged} acknowledged records"), (acknowledged - end).max(0) as f64, "0");
    print(&format!("Restore: {partitions} partitions are readable after, s"), seconds, "60");
    Ok(())
}

/// Returns the sorted latencies of the acknowledged requests, and leaves the last ones in flight.
fn produce(cluster: &Cluster, topic: &str, acks: Acks) -> Result<Vec<Duration>, Failure> {
    let mut connection = cluster.connect(NODE_IDS[0])?;
    let mut frames = ProduceFrames::to(topic, 0..1, &batch_of(BATCH_RECORDS, 1024, now_ms())?, acks, 1)?;
    let (begin, mut sent, mut waits) = (Instant::now(), Vec::new(), Vec::new());
    while begin.elapsed() < DURATION {
        if begin.elapsed() >= PERIOD * sent.len() as u32 {
            connection.set_nonblocking(false)?;
            sent.push(Instant::now());
            frames.send(&mut connection, 1)?;
            connection.set_nonblocking(true)?;
        }
        connection.try_receive()?;
        for _ in 0..frames.take_ready_answers(&mut connection)? {
            waits.push(sent[waits.len()].elapsed());
        }
        // A response that takes microseconds is not timed with a sleep.
        match sent.get(waits.len()) {
            Some(oldest) if oldest.elapsed() < Duration::from_millis(2) => thread::yield_now(),
            _ => thread::sleep(Duration::from_micros(200)),
        }
    }
    waits.sort_unstable();
    if waits.is_empty() { Err(Failure::new("no request was acknowledged")) } else { Ok(waits) }
}

/// The bytes received on connections that have a node at both ends.
fn bytes_between(cluster: &Cluster) -> Result<f64, Failure> {
    let output = Command::new("ss").args(["-tinpHO", "state", "established"]).output().within("cannot run ss")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let is_of_node = |line: &&str| cluster.pids().iter().any(|pid| line.contains(&format!("pid={pid},")));
    let sockets: Vec<Vec<&str>> = text.lines().filter(is_of_node).map(|it| it.split_whitespace().collect()).collect();
    let internal =
        sockets.iter().filter(|socket| sockets.iter().any(|peer| peer[2] == socket[3] && peer[3] == socket[2]));
    Ok(internal.flatten().filter_map(|word| word.strip_prefix("bytes_received:")?.parse::<f64>().ok()).sum())
}
