//! The loads on three nodes. Most use a new topic with one partition, three replicas and `min.insync.replicas=2`, and
//! produces with `acks=all`.

pub mod application;
mod backlog;
mod catch_up;
pub mod failover;
mod floor;
mod latency;
pub mod many_partitions;
pub mod own_producer;
mod perf_test;
pub mod producers;
mod queue;
mod rate_search;
mod saturation;
mod throttled;

use std::time::Duration;

use self::failover::Fault;
use self::producers::{Client, Producer, Producers};
use super::produce::{self, Limit, Shape};
use super::window::Window;
use crate::failure::{Failure, Within};
use crate::leg::Measurement;
use crate::meter::{self, Meter};
use crate::pages::{self, Ballast};
use crate::raw::cluster::{self as requests, wait_until};
use crate::raw::topics;
use crate::scratch::Scratch;
use crate::servers::Ending;
use crate::servers::cluster::{Cluster, NODE_IDS};
use crate::{machine, verify, warm_up};

const REPLICAS: u64 = NODE_IDS.len() as u64;
/// The settings of a replicated topic.
pub const TOPIC_SETTINGS: [(&str, &str); 1] = [("min.insync.replicas", "2")];

/// What a benchmark does with a cluster.
#[derive(Clone, Copy, Debug)]
pub enum Load {
    /// Sends no request.
    Idle,
    /// Produces as fast as the cluster acknowledges.
    Produce(Shape),
    /// The same, followed by the same requests to a bare replicated server.
    BesideFloor(Shape),
    /// A librdkafka producer sends as fast as its window allows.
    Window {
        /// The topic's partitions.
        partitions: i32,
    },
    /// `Produce`, followed by Apache Kafka's own load generators.
    PerfTest(Shape),
    /// Produces at a fixed rate and times the acknowledgements.
    Latency {
        /// The rate.
        records_per_second: u32,
    },
    /// Runs a producer and two consumer groups of a third-party client.
    Application(application::Application),
    /// Ends a node while producers write.
    Failover(Fault),
    /// A share group accepts a backlog.
    QueueThroughput,
    /// A share group receives records at a fixed rate.
    QueueLatency,
    /// The leader is killed while a share group receives records.
    QueueFailover,
    /// Restarts every node while two producers write.
    RollingRestart,
    /// Keeps all cores and the disk busy while a producer writes.
    Saturation,
    /// Times requests that need no disk while producers saturate the slow disk, and then on a fast disk.
    Throttled,
    /// Adds a replica to a partition.
    CatchUp {
        /// The size of the partition.
        bytes: u64,
    },
    /// Idles with many partitions, then kills a node.
    ManyPartitions {
        /// Their number.
        partitions: u32,
    },
}

/// One timed run of a load against a cluster.
pub struct Leg<'a> {
    /// The cluster under test.
    pub cluster: &'a mut Cluster,
    /// The producer programs, if the run has a failover benchmark.
    pub producers: Option<&'a Producers>,
    /// The directory of the run.
    pub scratch: &'a Scratch,
    /// How long the load runs.
    pub duration: Duration,
    /// A topic name that no other leg uses.
    pub topic: String,
}

/// The rounds of one benchmark on one cluster.
#[derive(Default)]
pub struct Rounds {
    /// How many are wanted.
    pub count: u32,
    /// The longest warm-up before them.
    pub warm_up_limit: Duration,
    /// Set if the warm-up reached that limit.
    pub warning: Option<String>,
    /// The rounds that are complete.
    pub measurements: Vec<Measurement>,
}

impl Rounds {
    fn warm_up(
        &mut self,
        pids: &[u32],
        step: impl FnMut(Duration) -> Result<Measurement, Failure>,
    ) -> Result<(), Failure> {
        warm_up::run(pids, self.warm_up_limit, step).map(|warning| self.warning = warning).within("warm-up")
    }

    fn repeat(&mut self, mut round: impl FnMut() -> Result<Measurement, Failure>) -> Result<(), Failure> {
        (0..self.count).try_for_each(|_| round().map(|it| self.measurements.push(it)))
    }
}

impl Load {
    /// True if it needs a network namespace.
    pub fn drops_packets(self) -> bool {
        matches!(self, Load::Failover(Fault { ending: Ending::Unplugged, .. }))
    }

    /// True if it runs third-party clients.
    pub fn needs_producers(self) -> bool {
        matches!(
            self,
            Load::Failover(_) | Load::RollingRestart | Load::Saturation | Load::Application(_) | Load::PerfTest(_)
        ) || matches!(self, Load::Window { .. })
    }

    /// True if each round needs nodes that have just started.
    pub fn needs_new_cluster(self) -> bool {
        matches!(self, Load::Idle | Load::ManyPartitions { .. } | Load::Throttled)
    }

    /// True if a warm-up comes first. A failover takes too long to depend on compiled code.
    pub fn warms_up(self) -> bool {
        matches!(self, Load::Produce(_) | Load::PerfTest(_) | Load::Latency { .. } | Load::Application(_))
            || matches!(self, Load::QueueThroughput | Load::QueueLatency | Load::BesideFloor(_) | Load::Window { .. })
    }

    /// Runs the warm-up and the rounds, up to the first failure.
    pub fn measure(self, leg: &mut Leg<'_>, rounds: &mut Rounds) -> Result<(), Failure> {
        match self {
            Load::Idle => rounds.repeat(|| idle(leg.cluster)),
            Load::Produce(shape) => {
                leg.warm_up(rounds, |leg, duration| throughput(leg, &shape, duration, 0))?;
                rounds.repeat(|| throughput_in_parts(leg, &shape))
            }
            Load::BesideFloor(shape) => floor::run(leg, &shape, rounds),
            Load::Window { partitions } => window(leg, partitions, rounds),
            Load::PerfTest(shape) => {
                leg.warm_up(rounds, |leg, duration| throughput(leg, &shape, duration, 0))?;
                rounds.repeat(|| {
                    let own = leg.with_topic(&NODE_IDS, |leg| throughput(leg, &shape, leg.duration, pages::MOST))?;
                    leg.with_topic(&NODE_IDS, |leg| perf_test::run(leg, &shape, own))
                })
            }
            Load::Latency { records_per_second: rate } => {
                leg.warm_up(rounds, |leg, duration| latency::run(leg, rate, duration))?;
                rounds.repeat(|| leg.with_topic(&NODE_IDS, |leg| latency::run(leg, rate, leg.duration)))
            }
            Load::Application(load) => application::run(leg, load, rounds),
            Load::Failover(fault) => rounds.repeat(|| failover::run(leg, fault)),
            Load::QueueThroughput | Load::QueueLatency => {
                let load = if matches!(self, Load::QueueLatency) { queue::latency } else { queue::throughput };
                leg.warm_up(rounds, load)?;
                rounds.repeat(|| leg.with_topic(&NODE_IDS, |leg| load(leg, leg.duration)))
            }
            Load::QueueFailover => rounds.repeat(|| queue::failover(leg)),
            Load::RollingRestart => rounds.repeat(|| failover::rolling_restart(leg)),
            Load::Saturation => rounds.repeat(|| saturation::run(leg)),
            Load::Throttled => rounds.repeat(|| throttled::run(leg)),
            Load::CatchUp { bytes } => rounds.repeat(|| catch_up::run(leg, bytes)),
            Load::ManyPartitions { partitions } => rounds.repeat(|| many_partitions::run(leg, partitions)),
        }
    }
}

impl Leg<'_> {
    fn warm_up(
        &mut self,
        rounds: &mut Rounds,
        load: impl Fn(&Self, Duration) -> Result<Measurement, Failure>,
    ) -> Result<(), Failure> {
        rounds.warm_up(&self.cluster.pids(), |duration| self.with_topic(&NODE_IDS, |leg| load(leg, duration)))
    }

    /// Creates the topic with `replicas[0]` as its leader, runs the load, and deletes the topic.
    fn with_topic(
        &mut self,
        replicas: &[i32],
        load: impl FnOnce(&mut Self) -> Result<Measurement, Failure>,
    ) -> Result<Measurement, Failure> {
        let mut leader = self.cluster.connect(replicas[0])?;
        topics::create_placed(&mut leader, &self.topic, &[replicas], &TOPIC_SETTINGS)
            .within(format!("creating {}", self.topic))?;
        self.await_full_isr()?;
        let result = load(self);
        // Apache Kafka removes no file for 30 s after a start. A small topic is not worth that wait.
        let is_large = result.as_ref().is_ok_and(|measurement| measurement.written_bytes > 0);
        let deleted = self.delete_topic(is_large).within(format!("deleting {}", self.topic));
        self.topic = self.scratch.topic();
        result.and_then(|measurement| deleted.map(|()| measurement))
    }

    fn delete_topic(&self, await_files: bool) -> Result<(), Failure> {
        let names = std::slice::from_ref(&self.topic);
        topics::request_deletion(&mut self.cluster.connect(NODE_IDS[0])?, names)?;
        if await_files {
            self.cluster.nodes().iter().try_for_each(|node| topics::await_removal(names, &node.data()))?;
        }
        Ok(())
    }

    fn await_full_isr(&self) -> Result<(), Failure> {
        NODE_IDS.into_iter().try_for_each(|id| {
            let mut connection = self.cluster.connect(id)?;
            wait_until("the ISR has all replicas", || {
                Ok(requests::partition(&mut connection, &self.topic)?.is_some_and(|it| it.isr.len() == it.replicas))
            })
        })
    }

    fn programs(&self) -> Result<&Producers, Failure> {
        self.producers.ok_or_else(|| Failure::new("the producer programs are not prepared"))
    }

    fn start_producer(&self, client: Client) -> Result<Producer, Failure> {
        self.programs()?.start(client, &self.cluster.bootstrap_servers(), &self.topic, self.scratch.directory())
    }

    fn meter(&self) -> Result<Meter, Failure> {
        Meter::start_all(self.cluster.pids(), None)
    }
}

/// Reports the node with the most memory, and the mean CPU time of a node.
fn idle(cluster: &Cluster) -> Result<Measurement, Failure> {
    let pids = cluster.pids();
    let idle_cpu_seconds = meter::idle_cpu_seconds_of_all(&pids)? / pids.len() as f64;
    let resident_bytes = pids.iter().try_fold(0, |most, &pid| machine::resident_bytes(pid).map(|it| it.max(most)))?;
    Ok(Measurement { idle_cpu_seconds, resident_bytes, ..Measurement::default() })
}

fn window(leg: &Leg<'_>, partitions: i32, rounds: &mut Rounds) -> Result<(), Failure> {
    application::create_topic(leg, partitions, &TOPIC_SETTINGS)?;
    let servers = leg.cluster.bootstrap_servers();
    let mut window = Window::start(leg.programs()?, &servers, &leg.topic, leg.scratch.directory())?;
    rounds.warm_up(&leg.cluster.pids(), |duration| window.run(leg.meter()?, duration, REPLICAS))?;
    rounds.repeat(|| window.run(leg.meter()?, leg.duration, REPLICAS))?;
    drop(window);
    leg.delete_topic(true)
}

/// A topic takes at most 1 GB, so that the disk does not set the rate. Further topics fill the rest of the round.
fn throughput_in_parts(leg: &mut Leg<'_>, shape: &Shape) -> Result<Measurement, Failure> {
    let (mut sum, mut stolen_seconds) = (Measurement::default(), 0.0);
    while let Ok(left) = Duration::try_from_secs_f64(leg.duration.as_secs_f64() - sum.seconds) {
        let part = leg.with_topic(&NODE_IDS, |leg| throughput(leg, shape, left, pages::MOST))?;
        sum.seconds += part.seconds;
        sum.bytes += part.bytes;
        sum.broker_cpu_seconds += part.broker_cpu_seconds;
        stolen_seconds += part.stolen_share * part.seconds;
    }
    Ok(Measurement { stolen_share: stolen_seconds / sum.seconds, ..sum })
}

fn throughput(leg: &Leg<'_>, shape: &Shape, duration: Duration, ballast: u64) -> Result<Measurement, Failure> {
    let mut connection = leg.cluster.connect(NODE_IDS[0])?;
    let mut load = produce::Load::replicated(&leg.topic, shape, REPLICAS)?;
    let primed = load.prime(&mut connection)?;
    load.use_ballast(Ballast::take_on(leg.scratch.directory(), ballast).within("holding pages")?);
    let meter = leg.meter()?;
    let sent = load.run(&mut connection, Limit { duration, bytes: pages::MOST / REPLICAS })?;
    let usage = meter.stop()?;
    let records = primed.records_per_partition + sent.records_per_partition;
    verify::partition(&mut connection, &leg.topic, 0, records).within("verification")?;
    if requests::partition(&mut connection, &leg.topic)?.is_none_or(|it| it.isr.len() < NODE_IDS.len()) {
        return Err(Failure::new("a follower left the ISR during the load"));
    }
    Ok(Measurement {
        requests: sent.requests,
        records: sent.records_per_partition,
        bytes: sent.bytes,
        written_bytes: (primed.bytes + sent.bytes) * REPLICAS,
        ..Measurement::of(usage)
    })
}
