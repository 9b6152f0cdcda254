//! Replicated writes to the partitions of one leader, and then the same requests to a bare replicated server.

use std::time::Duration;

use super::many_partitions::{replicas, write_to_each};
use super::{Leg, REPLICAS, Rounds, TOPIC_SETTINGS};
use crate::failure::{Failure, Within};
use crate::leg::Measurement;
use crate::loads::produce::{self, Limit, Load, Shape};
use crate::raw::topics;
use crate::servers::cluster::NODE_IDS;
use crate::{pages, verify};

const LEADER: i32 = NODE_IDS[0];

/// All rounds use one topic, which is read back at the end.
pub fn run(leg: &Leg<'_>, shape: &Shape, rounds: &mut Rounds) -> Result<(), Failure> {
    let mut connection = leg.cluster.connect(LEADER)?;
    let placement: Vec<_> = (0..shape.partitions).map(|partition| replicas(LEADER, partition)).collect();
    topics::create_placed(&mut connection, &leg.topic, &placement, &TOPIC_SETTINGS)?;
    leg.await_full_isr()?;
    write_to_each(leg, LEADER, &leg.topic, 0..shape.partitions)?;
    let mut load = Load::replicated(&leg.topic, shape, REPLICAS)?;
    let mut records = 1 + load.prime(&mut connection)?.records_per_partition;
    let mut measure = |duration: Duration| {
        let meter = leg.meter()?;
        let sent = load.run(&mut connection, Limit { duration, bytes: pages::MOST / REPLICAS })?;
        records += sent.records_per_partition;
        let usage = meter.stop()?;
        let records = sent.records_per_partition * shape.partitions as u64;
        Ok::<_, Failure>(Measurement { requests: sent.requests, records, bytes: sent.bytes, ..Measurement::of(usage) })
    };
    rounds.warm_up(&leg.cluster.pids(), &mut measure)?;
    rounds.repeat(|| {
        let measurement = measure(leg.duration)?;
        let bare_rate = produce::bare_rate(leg.scratch.directory(), shape, NODE_IDS.len(), leg.duration)?;
        Ok(Measurement { bare_rate, ..measurement })
    })?;
    for partition in 0..shape.partitions {
        verify::partition(&mut connection, &leg.topic, partition, records).within("verification")?;
    }
    leg.delete_topic(true)
}
