//! A share group on one partition. Both brokers get `vltava-client`'s producer and share consumers, which accept every
//! record. A round fails unless every record is delivered and the group ends without lag.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use vltava_client::{Producer, ProducerConfig, ProducerRecord, ShareConsumer, ShareConsumerConfig, TopicPartition};

use super::failover::Victim;
use super::latency::sleep_until;
use super::{Leg, REPLICAS};
use crate::failure::Failure;
use crate::floors::quantile;
use crate::leg::{Latency, LongestWaits, Measurement};
use crate::machine;
use crate::raw::cluster::{self as requests, wait_until};
use crate::servers::Ending;
use crate::servers::cluster::NODE_IDS;

const CONSUMERS: usize = 8;
const VALUE_BYTES: usize = 100;
const RECORDS_PER_SECOND: u32 = 1000;
/// The size of the backlog for each second of `--seconds`.
const BACKLOG_PER_SECOND: f64 = 400_000.0;
const MAX_BACKLOG: usize = 2_000_000;
/// Records are sent for this long before the kill, and again after it.
const MARGIN: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(200);

/// Accepts a backlog. The CPU time does not include producing it.
pub fn throughput(leg: &Leg<'_>, duration: Duration) -> Result<Measurement, Failure> {
    let records = ((duration.as_secs_f64() * BACKLOG_PER_SECOND) as usize).min(MAX_BACKLOG);
    let mut queue = Queue::join(leg, ProducerConfig::default().linger)?;
    queue.send(records)?;
    queue.runtime.block_on(queue.producer.flush());
    // The followers and the disk finish their work.
    thread::sleep(MARGIN);
    let meter = leg.meter()?;
    queue.start();
    queue.await_deliveries()?;
    let usage = meter.stop()?;
    queue.finish()?;
    let written_bytes = (records * VALUE_BYTES) as u64 * REPLICAS;
    Ok(Measurement { records: records as u64, written_bytes, ..Measurement::of(usage) })
}

/// Measures from the time at which a record was due until a consumer has it.
pub fn latency(leg: &Leg<'_>, duration: Duration) -> Result<Measurement, Failure> {
    let mut queue = Queue::primed(leg)?;
    let (first, meter) = (queue.sent, leg.meter()?);
    let due = queue.send_steadily(duration)?;
    let usage = meter.stop()?;
    let mut waits: Vec<Duration> = queue.finish()?[first..].iter().zip(due).map(|(at, due)| *at - due).collect();
    waits.sort_unstable();
    let at = |fraction| quantile(&waits, fraction);
    let latency = Latency { p50_us: at(0.5), p99_us: at(0.99), p999_us: at(0.999) };
    Ok(Measurement { records: waits.len() as u64, latency, ..Measurement::of(usage) })
}

/// Measures the longest time without a new record when the leader, which is not the active controller, is killed.
pub fn failover(leg: &mut Leg<'_>) -> Result<Measurement, Failure> {
    let controller = requests::active_controller(&mut leg.cluster.connect(NODE_IDS[0])?)?;
    let (replicas, victim) = Victim::Leader.placement(controller);
    leg.with_topic(&replicas, |leg| {
        let mut queue = Queue::primed(leg)?;
        let first = queue.sent;
        queue.send_steadily(MARGIN)?;
        leg.cluster.end(victim, Ending::Killed)?;
        let delivered = queue.send_steadily(MARGIN).and_then(|_| queue.finish());
        leg.cluster.restart(victim)?;
        leg.await_full_isr()?;
        let mut times = delivered?.split_off(first);
        times.sort_unstable();
        let vltava = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        let longest_waits = LongestWaits { vltava, ..LongestWaits::default() };
        Ok(Measurement { records: times.len() as u64, longest_waits, ..Measurement::default() })
    })
}

#[derive(Default)]
struct Deliveries {
    /// The time of the first delivery, by offset.
    times: Vec<Option<Instant>>,
    count: usize,
    failure: Option<Failure>,
    is_over: bool,
}

struct Queue {
    /// Also the id of the group.
    topic: String,
    producer: Producer,
    sent: usize,
    joined: Vec<ShareConsumer>,
    running: Vec<JoinHandle<()>>,
    deliveries: Arc<Mutex<Deliveries>>,
    runtime: Runtime,
}

impl Queue {
    /// Creates the group at offset 0, and waits until each consumer has the partition.
    fn join(leg: &Leg<'_>, linger: Duration) -> Result<Queue, Failure> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (servers, topic) = (leg.cluster.bootstrap_servers(), leg.topic.clone());
        let (producer, joined) = runtime.block_on(async {
            let producer = Producer::new(ProducerConfig::new(servers.as_str()).linger(linger))?;
            let start = [(TopicPartition::new(topic.as_str(), 0), 0)].into();
            producer.admin().alter_share_group_offsets(&topic, &start).await?.into_values().try_for_each(|it| it)?;
            let mut joined = Vec::new();
            for _ in 0..CONSUMERS {
                let mut consumer = ShareConsumer::new(ShareConsumerConfig::new(servers.as_str(), &topic))?;
                consumer.subscribe([&topic]);
                joined.push(consumer);
            }
            Ok::<_, Failure>((producer, joined))
        })?;
        wait_until("every consumer has the partition", || Ok(joined.iter().all(|it| !it.assignment().is_empty())))?;
        Ok(Queue { topic, producer, sent: 0, joined, running: Vec::new(), deliveries: Arc::default(), runtime })
    }

    /// A queue whose consumers have received their first records.
    fn primed(leg: &Leg<'_>) -> Result<Queue, Failure> {
        let mut queue = Queue::join(leg, Duration::ZERO)?;
        queue.start();
        queue.send_steadily(POLL)?;
        queue.await_deliveries().map(|()| queue)
    }

    fn start(&mut self) {
        let consumers = self.joined.drain(..);
        self.running = consumers.map(|it| self.runtime.spawn(consume(it, self.deliveries.clone()))).collect();
    }

    fn send(&mut self, records: usize) -> Result<(), Failure> {
        self.sent += records;
        self.deliveries.lock().times.resize(self.sent, None);
        self.runtime.block_on(async {
            for _ in 0..records {
                drop(self.producer.send(ProducerRecord::to(&self.topic).value(&[b'x'; VALUE_BYTES])).await?);
            }
            Ok(())
        })
    }

    /// Returns the times at which the records were due.
    fn send_steadily(&mut self, duration: Duration) -> Result<Vec<Instant>, Failure> {
        machine::sharpen_timer();
        let (begin, period) = (Instant::now(), Duration::from_secs(1) / RECORDS_PER_SECOND);
        let due: Vec<Instant> = (1..=duration.div_duration_f64(period) as u32).map(|it| begin + period * it).collect();
        for &moment in &due {
            sleep_until(moment);
            self.send(1)?;
        }
        Ok(due)
    }

    fn await_deliveries(&self) -> Result<(), Failure> {
        wait_until("every record is delivered", || {
            let deliveries = self.deliveries.lock();
            deliveries.failure.clone().map_or(Ok(deliveries.count == self.sent), Err)
        })
    }

    /// Verifies the round, deletes the group, and returns the times of delivery by offset.
    fn finish(self) -> Result<Vec<Instant>, Failure> {
        self.await_deliveries()?;
        let admin = self.producer.admin();
        wait_until("the group has no lag", || {
            let offsets = self.runtime.block_on(admin.list_share_group_offsets(&self.topic))?;
            Ok(offsets.values().flatten().any(|offset| offset.lag == Some(0)))
        })?;
        self.deliveries.lock().is_over = true;
        self.running.into_iter().try_for_each(|consumer| self.runtime.block_on(consumer))?;
        // After a kill a member may have failed to leave. The group's state then ends with the topic.
        self.runtime.block_on(admin.delete_groups([&self.topic]));
        Ok(self.deliveries.lock().times.iter().flatten().copied().collect())
    }
}

async fn consume(mut consumer: ShareConsumer, deliveries: Arc<Mutex<Deliveries>>) {
    while !deliveries.lock().is_over {
        let polled = consumer.poll(POLL).await;
        let (now, mut deliveries) = (Instant::now(), deliveries.lock());
        for record in polled.map_err(|error| deliveries.failure = Some(error.into())).unwrap_or_default() {
            match deliveries.times.get_mut(record.offset as usize) {
                Some(time) if time.is_none() => {
                    *time = Some(now);
                    deliveries.count += 1;
                }
                Some(_) => {}
                None => deliveries.failure = Some(Failure::new("a record was delivered that was not sent")),
            }
            record.accept();
        }
    }
    // A kill fails acknowledgements. `finish` has checked that their records were accepted later.
    let _ = consumer.close().await;
}
