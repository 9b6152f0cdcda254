//! Requests that need no disk, while Linux throttles the brokers' writes.
//!
//! Producers first saturate the slow disk. A second cluster on the machine's own disk then gets the same bytes per second.
//! In both, clients time heartbeats, Metadata requests and fetches of cached records, from the time each was due.

use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use super::latency::sleep_until;
use super::{Leg, TOPIC_SETTINGS};
use crate::failure::{Failure, Within};
use crate::floors::quantile;
use crate::leg::Measurement;
use crate::loads::now_ms;
use crate::machine;
use crate::meter::Meter;
use crate::raw::cluster::{self as requests, wait_until};
use crate::raw::connection::Connection;
use crate::raw::fetch::FetchFrame;
use crate::raw::member::{self, Group, SoleMember};
use crate::raw::produce::{Acks, ProduceFrames, batch};
use crate::raw::topics;
use crate::scratch::Scratch;
use crate::servers::cluster::{Cluster, NODE_IDS};

/// Each node leads a topic with this many partitions, and a request has a batch for each.
const PARTITIONS: i32 = 64;
const VALUE_BYTES: usize = 1024;
const BATCH_BYTES: usize = 16 * 1024;
/// The slow disk's limit of dirty pages, which the producers reach within [`LEAD_TIME`].
const MAX_DIRTY_BYTES: u64 = 128 << 20;
const LEAD_TIME: Duration = Duration::from_secs(3);
/// The slow disk keeps all bytes in memory.
const MAX_DURATION: Duration = Duration::from_secs(20);
const PROBE_INTERVAL: Duration = Duration::from_millis(4);
/// The fast disk must take this much of the slow disk's rate.
const MIN_RATE_SHARE: f64 = 0.9;

/// Sends one request, and checks its response.
type Probe = Box<dyn FnMut() -> Result<(), Failure> + Send>;

/// The results of one cluster.
struct Phase {
    /// The Produce requests of all producers that were acknowledged in the timed part.
    requests: u32,
    /// Of heartbeats, Metadata requests and fetches.
    p99_us: [f64; 3],
    measurement: Measurement,
}

/// The time in which requests count.
#[derive(Clone, Copy)]
struct Timed {
    begin: Instant,
    end: Instant,
}

/// Runs the load on the leg's cluster, which has the slow disk, and then on a new one.
pub fn run(leg: &Leg<'_>) -> Result<Measurement, Failure> {
    let duration = (leg.duration * 2).min(MAX_DURATION);
    let limit = leg.cluster.slow_disk()?.limit_dirty_bytes(MAX_DIRTY_BYTES)?;
    let slow = run_phase(leg.cluster, leg.scratch, duration, Duration::ZERO).within("on the slow disk")?;
    drop(limit);

    let interval = duration * NODE_IDS.len() as u32 / slow.requests.max(1);
    let cluster = leg.cluster.start_plain_copy(leg.scratch)?;
    let fast = run_phase(&cluster, leg.scratch, duration, interval).within("on the fast disk")?;
    if f64::from(fast.requests) < f64::from(slow.requests) * MIN_RATE_SHARE {
        let counts = format!("{} Produce requests against {}", fast.requests, slow.requests);
        return Err(Failure::new(format!("the machine's disk is slower than the emulated one: {counts}")));
    }

    Ok(Measurement { slow_disk_p99_us: slow.p99_us, fast_disk_p99_us: fast.p99_us, ..slow.measurement })
}

/// Each producer sends a request in each `interval`, or as soon as the previous one is acknowledged.
fn run_phase(cluster: &Cluster, scratch: &Scratch, duration: Duration, interval: Duration) -> Result<Phase, Failure> {
    let batch = batch(VALUE_BYTES, BATCH_BYTES, now_ms())?;
    let names = NODE_IDS.map(|_| scratch.topic());
    let mut producers = Vec::new();
    for (leader, topic) in NODE_IDS.into_iter().zip(&names) {
        let mut connection = create_topic(cluster, leader, topic).within(format!("creating {topic}"))?;
        let mut frames = ProduceFrames::to(topic, 0..PARTITIONS, &batch, Acks::All, 1)?;
        // Every replica gets its files, and the fetches get a batch.
        frames.send(&mut connection, 1)?;
        frames.take_answer(&mut connection)?;
        producers.push((connection, frames));
    }
    let probes = probes(cluster, &names[0])?;

    let begin = Instant::now() + LEAD_TIME;
    let timed = Timed { begin, end: begin + duration };
    thread::scope(|scope| {
        let producing: Vec<_> = producers
            .into_iter()
            .map(|(connection, frames)| scope.spawn(move || produce(connection, frames, interval, timed)))
            .collect();
        let probing = probes.map(|probe| scope.spawn(move || p99_us(probe, timed)));

        sleep_until(timed.begin);
        let meter = Meter::start_all(cluster.pids(), None)?;
        sleep_until(timed.end);
        let usage = meter.stop()?;

        let requests = producing.into_iter().map(join).sum::<Result<u32, _>>().within("producing")?;
        let [heartbeat, metadata, fetch] = probing.map(join);
        let bytes = u64::from(requests) * PARTITIONS as u64 * batch.len() as u64;
        let measurement = Measurement { bytes, ..Measurement::of(usage) };
        Ok(Phase { requests, p99_us: [heartbeat?, metadata?, fetch?], measurement })
    })
}

/// Returns a connection to the leader of all its partitions.
fn create_topic(cluster: &Cluster, leader: i32, topic: &str) -> Result<Connection, Failure> {
    let mut replicas = NODE_IDS;
    replicas.sort_by_key(|id| *id != leader);
    let mut connection = cluster.connect(leader)?;
    topics::create_placed(&mut connection, topic, &[replicas; PARTITIONS as usize], &TOPIC_SETTINGS)?;

    wait_until("the ISR has all replicas", || {
        let partitions = requests::partitions(&mut connection, topic)?;
        Ok(!partitions.is_empty() && partitions.iter().all(|it| it.isr.len() == it.replicas))
    })?;
    Ok(connection)
}

/// A heartbeat, a Metadata request and a fetch, each on a connection of its own. The first node leads the topic.
fn probes(cluster: &Cluster, topic: &str) -> Result<[Probe; 3], Failure> {
    let group = Group::new(topic.to_owned(), topic.to_owned(), 1);
    let coordinator = member::find_coordinator(&mut cluster.connect(NODE_IDS[0])?, &group.id)?;
    let mut sole_member = SoleMember::join(cluster.connect(coordinator)?, &group)?;
    let heartbeat = move || sole_member.heartbeat();

    let mut connection = cluster.connect(NODE_IDS[0])?;
    let name = topic.to_owned();
    let metadata = move || match requests::partitions(&mut connection, &name)?.len() {
        0 => Err(Failure::new("the Metadata response has no partitions")),
        _ => Ok(()),
    };

    // The first batch of a segment to which a producer is appending.
    let mut connection = cluster.connect(NODE_IDS[0])?;
    let mut frame = FetchFrame::new(topic, 0, BATCH_BYTES as i32)?;
    let fetch = move || match frame.ask(&mut connection, 0)?.batches().next() {
        Some(Ok(_)) => Ok(()),
        _ => Err(Failure::new("the Fetch response has no batch")),
    };
    Ok([Box::new(heartbeat), Box::new(metadata), Box::new(fetch)])
}

/// Returns the number of requests that were acknowledged in the timed part.
fn produce(
    mut connection: Connection,
    mut frames: ProduceFrames,
    interval: Duration,
    timed: Timed,
) -> Result<u32, Failure> {
    let mut due = Instant::now();
    let mut acknowledged = 0;
    while sleep_until(due.min(timed.end)) < timed.end {
        frames.send(&mut connection, 1)?;
        frames.take_answer(&mut connection)?;
        acknowledged += u32::from((timed.begin..timed.end).contains(&Instant::now()));
        due += interval;
    }
    Ok(acknowledged)
}

fn p99_us(mut probe: Probe, timed: Timed) -> Result<f64, Failure> {
    machine::sharpen_timer();
    let mut due = Instant::now();
    let mut waits = Vec::new();
    while due < timed.end {
        sleep_until(due);
        probe()?;
        if due >= timed.begin {
            waits.push(due.elapsed());
        }
        due += PROBE_INTERVAL;
    }

    waits.sort_unstable();
    Ok(quantile(&waits, 0.99))
}

fn join<T>(thread: ScopedJoinHandle<'_, Result<T, Failure>>) -> Result<T, Failure> {
    thread.join().unwrap_or_else(|_| Err(Failure::new("a client's thread has panicked")))
}
