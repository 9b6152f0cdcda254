//! The instructions of three nodes for the requests of `cluster-partitions-100`: the leader's append, both followers'
//! fetches and appends, and the acknowledgement.

use std::path::PathBuf;

use super::{Count, IN_FLIGHT, Profiled, SAMPLES, TOPIC, callgrind, lower_quartile, produce};
use crate::failure::Failure;
use crate::loads::cluster::{TOPIC_SETTINGS, many_partitions};
use crate::loads::now_ms;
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
/// The key and the name of each node's figure, in the order of [`NODE_IDS`].
const ROLES: [(&str, &str); 3] =
    [("leader", "Leader"), ("follower-1", "First follower"), ("follower-2", "Second follower")];

/// A node under Callgrind is slow, and stands still during a dump. The checks stay on, so that their cost is counted.
const TIMEOUTS: &str = "\
    vltava.failure.detection.timeout.ms=10000\n\
    vltava.fitness.timeout.ms=60000\n\
    broker.session.timeout.ms=60000\n\
    replica.lag.time.max.ms=120000\n\
    controller.quorum.election.timeout.ms=3000\n\
    controller.quorum.fetch.timeout.ms=15000\n\
    controller.quorum.request.timeout.ms=10000\n";

/// The count of each node and their sum, all from the same sample.
pub(super) fn count(vltava: &Vltava, scratch: &Scratch) -> Result<Vec<Count>, Failure> {
    let profiled = Profiled::new(vltava, scratch)?;
    let certificate = Certificate::create(scratch.directory())?;
    let cluster =
        Cluster::start_with(&profiled.program, scratch, Setup::Plain, &certificate, &|_| TIMEOUTS.to_owned())?;

    let mut producer = cluster.connect(LEADER)?;
    let placement: Vec<_> = (0..PARTITIONS).map(|partition| many_partitions::replicas(LEADER, partition)).collect();
    topics::create_placed(&mut producer, TOPIC, &placement, &TOPIC_SETTINGS)?;
    let mut requests = ProduceFrames::to(TOPIC, 0..PARTITIONS, &batch(100, 0, now_ms())?, Acks::All, IN_FLIGHT)?;
    // The replicas create their files, and the followers open their fetch sessions.
    produce(&mut requests, &mut producer, ROUNDS)?;
    cluster.nodes().iter().try_for_each(|node| callgrind(node, "instrumentation on"))?;

    let mut samples = Vec::new();
    for number in 1..=SAMPLES {
        produce(&mut requests, &mut producer, ROUNDS)?;
        let dumps = cluster.nodes().iter().map(|node| profiled.dump(node, number));
        samples.push(dumps.collect::<Result<Vec<_>, _>>()?);
    }
    if state::partitions(&mut producer, TOPIC)?.iter().any(|it| it.isr.len() < NODE_IDS.len()) {
        return Err(Failure::new("a follower left the ISR during the count; repeat on a quieter machine"));
    }

    let records = f64::from(ROUNDS * PARTITIONS) * IN_FLIGHT as f64;
    let sample = lower_quartile(samples, |sample| sum(sample.as_slice()));
    let all = Count { key: "all", name: "All three nodes", instructions: sum(&sample) / records, dump: None };
    let mut counts = Vec::new();
    for ((key, name), (total, dump)) in ROLES.into_iter().zip(sample) {
        counts.push(Count { key, name, instructions: total / records, dump: Some(dump) });
    }
    counts.push(all);
    Ok(counts)
}

fn sum(dumps: &[(f64, PathBuf)]) -> f64 {
    dumps.iter().map(|(total, _)| total).sum()
}
