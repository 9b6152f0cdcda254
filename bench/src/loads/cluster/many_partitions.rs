//! A cluster with thousands of partitions on three replicas: its memory and CPU when idle, and its failover.
//!
//! Each node leads one topic, and every partition has a record. The killed node is not restarted, and the topics are not
//! deleted, so this load must be the last one on a cluster.

use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use super::{Leg, TOPIC_SETTINGS, idle};
use crate::failure::Failure;
use crate::leg::Measurement;
use crate::loads::now_ms;
use crate::raw::cluster::{self as requests, wait_until};
use crate::raw::produce::{Acks, ProduceFrames, batch};
use crate::raw::topics;
use crate::servers::Ending;
use crate::servers::cluster::NODE_IDS;

const PARTITIONS_PER_REQUEST: i32 = 100;
/// The nodes get this long to finish the work that the creation has left.
const SETTLING: Duration = Duration::from_secs(15);

/// Runs the load with at least this many partitions.
pub fn run(leg: &mut Leg<'_>, partitions: u32) -> Result<Measurement, Failure> {
    let per_topic = partitions.div_ceil(NODE_IDS.len() as u32) as i32;
    let topic_of = |leader: i32| format!("{}-{leader}", leg.topic);
    for leader in NODE_IDS {
        let placement: Vec<_> = (0..per_topic).map(|number| replicas(leader, number)).collect();
        topics::create_placed(&mut leg.cluster.connect(leader)?, &topic_of(leader), &placement, &TOPIC_SETTINGS)?;
    }
    for leader in NODE_IDS {
        write_to_each(leg, leader, &topic_of(leader), 0..per_topic)?;
    }
    thread::sleep(SETTLING);
    let measurement = idle(leg.cluster)?;

    let controller = requests::active_controller(&mut leg.cluster.connect(NODE_IDS[0])?)?;
    let [_, victim, witness] = replicas(controller, 0);
    let topic = topic_of(victim);
    let mut survivors = [leg.cluster.connect(controller)?, leg.cluster.connect(witness)?];
    let killed = Instant::now();
    leg.cluster.end(victim, Ending::Killed)?;
    for survivor in &mut survivors {
        wait_until("all partitions have new leaders", || {
            let partitions = requests::partitions(survivor, &topic)?;
            Ok(!partitions.is_empty() && partitions.iter().all(|it| it.leader == controller || it.leader == witness))
        })?;
    }
    Ok(Measurement { recovery_seconds: killed.elapsed().as_secs_f64(), ..measurement })
}

/// The followers alternate, so that both inherit half of a leader's partitions.
pub fn replicas(leader: i32, partition: i32) -> [i32; 3] {
    let mut replicas = NODE_IDS;
    replicas.sort_by_key(|&id| (id != leader, if partition % 2 == 0 { id } else { -id }));
    replicas
}

/// Writes one record without a key to each of these partitions of a leader.
pub(super) fn write_to_each(leg: &Leg<'_>, leader: i32, topic: &str, partitions: Range<i32>) -> Result<(), Failure> {
    let mut connection = leg.cluster.connect(leader)?;
    wait_until("every ISR has all replicas", || {
        Ok(requests::partitions(&mut connection, topic)?.iter().all(|it| it.isr.len() == NODE_IDS.len()))
    })?;
    let batch = batch(100, 0, now_ms())?;
    for first in partitions.clone().step_by(PARTITIONS_PER_REQUEST as usize) {
        let range = first..partitions.end.min(first + PARTITIONS_PER_REQUEST);
        let mut request = ProduceFrames::to(topic, range, &batch, Acks::All, 1)?;
        request.send(&mut connection, 1)?;
        request.take_answer(&mut connection)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_comes_first_and_followers_alternate() {
        assert_eq!([replicas(2, 0), replicas(2, 1), replicas(3, 2)], [[2, 1, 3], [2, 3, 1], [3, 1, 2]]);
    }
}
