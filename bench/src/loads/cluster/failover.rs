//! The longest wait for an acknowledgement when a node ends or goes silent. Several producers write to the
//! same partition through the same fault. Afterwards every acknowledged record must be in the log.

use std::collections::HashSet;
use std::thread;
use std::time::{Duration, Instant};

use super::Leg;
use super::producers::Client;
use crate::failure::{Failure, Within};
use crate::leg::{LongestWaits, Measurement};
use crate::raw::cluster::{self as requests, wait_until};
use crate::servers::Ending;
use crate::servers::cluster::NODE_IDS;
use crate::verify;

/// The producers are measured for this long before the fault, and after the cluster has recovered from it.
const MARGIN: Duration = Duration::from_secs(1);

/// Which node ends, and how.
#[derive(Clone, Copy, Debug)]
pub struct Fault {
    /// The node.
    pub victim: Victim,
    /// What happens to it.
    pub ending: Ending,
    /// The producers that write meanwhile.
    pub clients: &'static [Client],
}

/// The role of the node that ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Victim {
    /// The partition's leader, which is not the active controller.
    Leader,
    /// A follower that is not the active controller.
    Follower,
    /// The active controller, which also leads the partition.
    Controller,
}

impl Victim {
    /// The replicas of the partition, leader first, and the id of the node that ends.
    pub(super) fn placement(self, controller: i32) -> ([i32; 3], i32) {
        let mut replicas = NODE_IDS;
        replicas.sort_by_key(|&id| (id == controller) != (self == Victim::Controller));
        (replicas, replicas[usize::from(self == Victim::Follower)])
    }
}

/// Runs one fault. The node is started again before this returns.
pub fn run(leg: &mut Leg<'_>, fault: Fault) -> Result<Measurement, Failure> {
    let controller = requests::active_controller(&mut leg.cluster.connect(NODE_IDS[0])?)?;
    let (replicas, victim) = fault.victim.placement(controller);
    let witness = replicas[2];
    leg.with_topic(&replicas, |leg| {
        let (mut is_ended, mut recovery_seconds) = (false, 0.0);
        let measured = under_load(leg, fault.clients, |leg| {
            if requests::active_controller(&mut leg.cluster.connect(witness)?)? != controller {
                return Err(Failure::new("the active controller changed before the fault"));
            }
            leg.cluster.end(victim, fault.ending)?;
            is_ended = true;
            let begin = Instant::now();
            await_recovery(leg, witness, victim).inspect(|_| recovery_seconds = begin.elapsed().as_secs_f64())
        });
        let restarted = if is_ended { leg.cluster.restart(victim).and_then(|()| leg.await_full_isr()) } else { Ok(()) };
        measured.and_then(|measurement| restarted.map(|()| Measurement { recovery_seconds, ..measurement }))
    })
}

/// Restarts one node after the other. The next one stops when every node reports a full ISR again.
pub fn rolling_restart(leg: &mut Leg<'_>) -> Result<Measurement, Failure> {
    leg.with_topic(&NODE_IDS, |leg| {
        let mut took = Duration::ZERO;
        let measurement = under_load(leg, Client::DEFAULTS, |leg| {
            let begin = Instant::now();
            for id in NODE_IDS {
                leg.cluster.end(id, Ending::Clean)?;
                leg.cluster.restart(id)?;
                leg.await_full_isr()?;
            }
            took = begin.elapsed();
            await_recovery(leg, NODE_IDS[0], types::NO_NODE)
        })?;
        Ok(Measurement { restart_seconds: took.as_secs_f64(), ..measurement })
    })
}

/// Runs the producers through a disturbance, which returns the leader after it.
fn under_load(
    leg: &mut Leg<'_>,
    clients: &[Client],
    disturb: impl FnOnce(&mut Leg<'_>) -> Result<i32, Failure>,
) -> Result<Measurement, Failure> {
    let mut running = clients.iter().map(|&client| leg.start_producer(client)).collect::<Result<Vec<_>, _>>()?;
    running.iter_mut().try_for_each(|producer| producer.await_ready())?;
    running.iter_mut().try_for_each(|producer| producer.measure())?;
    thread::sleep(MARGIN);
    let leader = disturb(leg)?;
    thread::sleep(MARGIN);
    let summaries = running.into_iter().map(|producer| producer.finish()).collect::<Result<Vec<_>, _>>()?;
    let values = verify::values(&mut leg.cluster.connect(leader)?, &leg.topic).within("verification")?;
    let (mut records, mut longest_waits) = (0, LongestWaits::default());
    for (&client, summary) in clients.iter().zip(summaries) {
        check_present(&values, client, summary.records)?;
        records += summary.records;
        match client {
            Client::Librdkafka | Client::TunedLibrdkafka => longest_waits.librdkafka = summary.longest_wait,
            Client::Java | Client::TunedJava => longest_waits.java = summary.longest_wait,
            Client::Vltava => longest_waits.vltava = summary.longest_wait,
        }
    }
    Ok(Measurement { records, longest_waits, ..Measurement::default() })
}

/// Waits until the partition has a leader and an ISR without the victim. Returns the leader.
fn await_recovery(leg: &Leg<'_>, witness: i32, victim: i32) -> Result<i32, Failure> {
    let mut connection = leg.cluster.connect(witness)?;
    let mut leader = -1;
    wait_until("the ended node has left the ISR", || {
        let partition = requests::partition(&mut connection, &leg.topic)?;
        leader = partition.filter(|it| !it.isr.contains(&victim)).map_or(-1, |it| it.leader);
        Ok(NODE_IDS.contains(&leader))
    })?;
    Ok(leader)
}

/// Duplicates are allowed, because librdkafka is not idempotent by default.
fn check_present(values: &HashSet<Vec<u8>>, client: Client, records: u64) -> Result<(), Failure> {
    match (0..records).find(|number| !values.contains(format!("{}{number}", client.name()).as_bytes())) {
        Some(number) => Err(Failure::new(format!("acknowledged record {number} of {} is lost", client.name()))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_controller_fault_ends_the_active_controller() {
        assert_eq!(Victim::Leader.placement(1), ([2, 3, 1], 2));
        assert_eq!(Victim::Follower.placement(2), ([1, 3, 2], 3));
        assert_eq!(Victim::Controller.placement(2), ([2, 1, 3], 2));
    }

    #[test]
    fn missing_acknowledged_record_fails_the_leg() {
        let values = ["java0", "java2", "librdkafka1"].map(|value| value.as_bytes().to_vec()).into();
        assert_eq!(check_present(&values, Client::Java, 1), Ok(()));
        assert_eq!(check_present(&values, Client::Java, 3), Err(Failure::new("acknowledged record 1 of java is lost")));
    }
}
