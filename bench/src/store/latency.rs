//! The throughput of a diskless topic with stores of different latencies, on three brokers in three racks.
//!
//! One broker leads all partitions. The producers keep 576 MB in flight with `acks=all`, so the brokers' windows are
//! the limit. The clock runs only while that much is in flight. Segments do not roll, so tiering adds no work.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::bucket::Bucket;
use super::{GIB, Run, diskless, print};
use crate::failure::Failure;
use crate::loads::now_ms;
use crate::pages;
use crate::raw::connection::Connection;
use crate::raw::produce::{Acks, ProduceFrames, batch};
use crate::raw::topics;
use crate::servers::cluster::{Cluster, NODE_IDS};

const TOPIC: &str = "bulk";
/// Each has its own partition.
const PRODUCERS: i32 = 12;
/// The requests that each has in flight, and those of all in a run.
const DEPTH: u64 = 48;
const REQUESTS: u64 = 4_000;
const BATCH_BYTES: usize = 1_000_000;

pub fn compare(run: &Run<'_>) -> Result<(), Failure> {
    // The first run pays for fresh pages, which must not flatter the ratios.
    let slow = measure(run, 400)?;
    let typical = measure(run, 100)?;
    let instant = measure(run, 0)?;
    print("Diskless: throughput at 100 ms, as a fraction of that at 0 ms", typical / instant, "0.8");
    print("Diskless: throughput at 400 ms, as a fraction of that at 0 ms", slow / instant, "0.8");
    Ok(())
}

/// Returns the bytes per second with a store that takes this long for each request.
fn measure(run: &Run<'_>, latency_ms: u64) -> Result<f64, Failure> {
    let latency = Duration::from_millis(latency_ms);
    let bucket = Bucket::with_delays(latency, latency)?;
    let ports = free_ports()?;
    let metrics = |id| format!("vltava.metrics.listener=127.0.0.1:{}\n", ports[(id - NODE_IDS[0]) as usize]);
    let cluster = diskless::start_with(run, &bucket, &metrics)?;
    diskless::create(&cluster, TOPIC, PRODUCERS, true)?;
    topics::set(&mut cluster.connect(NODE_IDS[0])?, TOPIC, "segment.bytes", "1073741824")?;
    pages::back(run.scratch.directory(), pages::MOST)?;

    bucket.take_counts();
    let rate = saturate(run, &cluster)?;
    let (puts, _) = bucket.take_counts();

    let uploaded = metric(ports[0], "vltava_diskless_uploaded_bytes_total")?;
    let downloaded = metric(ports[1], "vltava_diskless_downloaded_bytes_total")?;
    let figure = |name: &str| format!("Diskless at {latency_ms} ms: {name}");
    print(&figure("MB/s"), rate / 1e6, "");
    print(&figure("PUTs per GiB"), puts / (uploaded / GIB), "141");
    print(&figure("a follower's bytes that came from the store, %"), downloaded / uploaded * 100.0, "100");
    // An earlier release lacks this metric. It is elapsed time, so busy cores make it too high.
    if let Ok(seconds) = metric(ports[0], "vltava_diskless_upload_serial_seconds_total") {
        print(&figure("the uploader's serial time, µs per MB"), seconds * 1e6 / (uploaded / 1e6), "333");
    }
    Ok(rate)
}

/// Returns the acknowledged bytes per second, between the first window of requests and the last.
fn saturate(run: &Run<'_>, cluster: &Cluster) -> Result<f64, Failure> {
    let batch = batch(1024, BATCH_BYTES, now_ms())?;
    let load = Load { batch, depth: run.scaled(DEPTH), requests: run.scaled(REQUESTS), sent: AtomicU64::new(0) };
    let connections = (0..PRODUCERS).map(|_| cluster.connect(NODE_IDS[0])).collect::<Result<Vec<_>, _>>()?;

    let mut times = Vec::new();
    thread::scope(|scope| {
        let load = &load;
        let spawn = |(partition, connection)| scope.spawn(move || load.produce(partition, connection));
        for producer in Vec::from_iter((0..PRODUCERS).zip(connections).map(spawn)) {
            times.extend(producer.join().map_err(|_| Failure::new("a producer has panicked"))??);
        }
        Ok::<_, Failure>(())
    })?;

    times.sort_unstable();
    let window = (load.depth * PRODUCERS as u64) as usize;
    let (first, last) = (window, times.len() - window);
    Ok(((last - first) * load.batch.len()) as f64 / (times[last] - times[first]).as_secs_f64())
}

/// What the producers share.
struct Load {
    batch: Bytes,
    depth: u64,
    requests: u64,
    sent: AtomicU64,
}

impl Load {
    /// Returns when each of this producer's requests was acknowledged.
    fn produce(&self, partition: i32, mut connection: Connection) -> Result<Vec<Instant>, Failure> {
        let mut frames = ProduceFrames::to(TOPIC, partition..partition + 1, &self.batch, Acks::All, 1)?;
        let (mut in_flight, mut times) = (0, Vec::new());
        loop {
            while in_flight < self.depth && self.sent.fetch_add(1, Ordering::Relaxed) < self.requests {
                frames.send(&mut connection, 1)?;
                in_flight += 1;
            }
            if in_flight == 0 {
                return Ok(times);
            }
            let count = frames.take_answers(&mut connection)?;
            times.extend(std::iter::repeat_n(Instant::now(), count as usize));
            in_flight -= count;
        }
    }
}

/// One for each node.
fn free_ports() -> Result<Vec<u16>, Failure> {
    let listeners = NODE_IDS.iter().map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
    let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
    listeners.iter().map(|it| Ok(it.local_addr()?.port())).collect()
}

fn metric(port: u16, name: &str) -> Result<f64, Failure> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;

    let value = page.lines().find_map(|line| line.strip_prefix(name)?.rsplit(' ').next()?.parse().ok());
    value.ok_or_else(|| Failure::new(format!("the metrics lack {name}")))
}
