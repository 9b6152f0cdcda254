//! The instructions of three nodes for a Produce request: the leader's append, both followers' fetches and appends, and
//! the acknowledgement.
//!
//! The wide requests are those of `cluster-partitions-100`. The narrow ones resemble those of `cluster-producers-50`, so
//! their count includes the fetches of two consumers.

use std::path::PathBuf;
use std::thread;

use super::{Count, IN_FLIGHT, Profiled, SAMPLES, Session, TIME_TO_PARK, TOPIC, callgrind, lower_quartile, produce};
use crate::failure::Failure;
use crate::loads::cluster::{TOPIC_SETTINGS, many_partitions};
use crate::loads::now_ms;
use crate::raw::connection::Connection;
use crate::raw::produce::{Acks, ProduceFrames, batch};
use crate::raw::{cluster as state, topics};
use crate::scratch::Scratch;
use crate::servers::certificate::Certificate;
use crate::servers::cluster::{Cluster, NODE_IDS, Setup};
use crate::servers::vltava::Vltava;

const LEADER: i32 = NODE_IDS[0];
const PARTITIONS: i32 = 100;
/// The rounds of one sample, which so has 2,000 records.
const ROUNDS: i32 = 4;
/// The narrow requests of one sample.
const NARROW_REQUESTS: u32 = 5;
const NARROW_VALUE_BYTES: usize = 1024;
const ROLES: [&str; 3] = ["Leader", "First follower", "Second follower"];
/// The keys of each node's dump, in the order of [`NODE_IDS`].
const WIDE_KEYS: [&str; 3] = ["leader", "follower-1", "follower-2"];
const NARROW_KEYS: [&str; 3] = ["narrow-leader", "narrow-follower-1", "narrow-follower-2"];

/// A node under Callgrind is slow, and stands still during a dump. The checks stay on, so that their cost is counted.
const TIMEOUTS: &str = "\
    vltava.failure.detection.timeout.ms=10000\n\
    vltava.fitness.timeout.ms=60000\n\
    broker.session.timeout.ms=60000\n\
    replica.lag.time.max.ms=120000\n\
    controller.quorum.election.timeout.ms=3000\n\
    controller.quorum.fetch.timeout.ms=15000\n\
    controller.quorum.request.timeout.ms=10000\n";

/// The counts for each partition of a request with one small record for each of 100 partitions.
pub(super) fn count_wide(vltava: &Vltava, scratch: &Scratch) -> Result<Vec<Count>, Failure> {
    let nodes = ProfiledCluster::start(vltava, scratch)?;
    let mut producer = nodes.create_topic(PARTITIONS)?;
    let mut requests = ProduceFrames::to(TOPIC, 0..PARTITIONS, &batch(100, 0, now_ms())?, Acks::All, IN_FLIGHT)?;

    let records = f64::from(ROUNDS * PARTITIONS) * IN_FLIGHT as f64;
    nodes.count(WIDE_KEYS, records, || produce(&mut requests, &mut producer, ROUNDS))
}

/// The counts for a request with one record, which completes the parked fetches of two followers and two consumers.
pub(super) fn count_narrow(vltava: &Vltava, scratch: &Scratch) -> Result<Vec<Count>, Failure> {
    let nodes = ProfiledCluster::start(vltava, scratch)?;
    let mut producer = nodes.create_topic(1)?;
    let mut request = ProduceFrames::to(TOPIC, 0..1, &batch(NARROW_VALUE_BYTES, 0, now_ms())?, Acks::All, 1)?;
    let open_consumer = || Session::open(nodes.cluster.connect(LEADER)?, 1);
    let mut consumers = [open_consumer()?, open_consumer()?];

    let mut log_end = 0;
    nodes.count(NARROW_KEYS, f64::from(NARROW_REQUESTS), || {
        for _ in 0..NARROW_REQUESTS {
            for consumer in &mut consumers {
                consumer.send(log_end)?;
            }
            thread::sleep(TIME_TO_PARK);

            request.send(&mut producer, 1)?;
            request.take_answer(&mut producer)?;
            log_end += 1;

            for consumer in &mut consumers {
                consumer.receive(log_end)?;
            }
        }
        Ok(())
    })
}

/// Three nodes under Callgrind.
struct ProfiledCluster {
    cluster: Cluster,
    profiled: Profiled,
}

impl ProfiledCluster {
    fn start(vltava: &Vltava, scratch: &Scratch) -> Result<ProfiledCluster, Failure> {
        let profiled = Profiled::new(vltava, scratch)?;
        let certificate = Certificate::create(scratch.directory())?;
        let settings = |_| TIMEOUTS.to_owned();
        let cluster = Cluster::start_with(&profiled.program, scratch, Setup::Plain, &certificate, &settings)?;
        Ok(ProfiledCluster { cluster, profiled })
    }

    /// Returns a connection to the leader of all partitions.
    fn create_topic(&self, partitions: i32) -> Result<Connection, Failure> {
        let mut connection = self.cluster.connect(LEADER)?;
        let placement: Vec<_> = (0..partitions).map(|partition| many_partitions::replicas(LEADER, partition)).collect();
        topics::create_placed(&mut connection, TOPIC, &placement, &TOPIC_SETTINGS)?;
        Ok(connection)
    }

    /// The instructions per record of each node and their sum, all from the same run of `load`.
    fn count(
        &self,
        keys: [&'static str; 3],
        records: f64,
        mut load: impl FnMut() -> Result<(), Failure>,
    ) -> Result<Vec<Count>, Failure> {
        // The replicas create their files, and the followers open their fetch sessions.
        load()?;
        let nodes = self.cluster.nodes();
        nodes.iter().try_for_each(|node| callgrind(node, "instrumentation on"))?;

        let mut samples = Vec::new();
        for number in 1..=SAMPLES {
            load()?;
            let dumps = nodes.iter().map(|node| self.profiled.dump(node, number));
            samples.push(dumps.collect::<Result<Vec<_>, _>>()?);
        }
        let partitions = state::partitions(&mut self.cluster.connect(LEADER)?, TOPIC)?;
        if partitions.iter().any(|partition| partition.isr.len() < NODE_IDS.len()) {
            return Err(Failure::new("a follower left the ISR during the count; repeat on a quieter machine"));
        }

        let sample = lower_quartile(samples, |sample| sum(sample.as_slice()));
        let all = Count { key: "all", name: "All three nodes", instructions: sum(&sample) / records, dump: None };
        let mut counts = Vec::new();
        for (node, (total, dump)) in sample.into_iter().enumerate() {
            counts.push(Count { key: keys[node], name: ROLES[node], instructions: total / records, dump: Some(dump) });
        }
        counts.push(all);
        Ok(counts)
    }
}

fn sum(dumps: &[(f64, PathBuf)]) -> f64 {
    dumps.iter().map(|(total, _)| total).sum()
}
