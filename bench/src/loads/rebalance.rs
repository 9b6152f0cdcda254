//! A group of consumers over one topic: how long until every partition has a member again, when all come, one more comes, one goes.

use std::sync::{Arc, Barrier};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::failure::Failure;
use crate::leg::{Leg, Measurement, Rebalances};
use crate::raw::member::{self, Farewell, Group, Protocol};
use crate::raw::topics;
use crate::servers::Program;

const PARTITIONS: i32 = 200;
/// A group that has not settled by then has failed.
const LIMIT: Duration = Duration::from_secs(60);
/// Between two changes the group is left alone for longer than a heartbeat's interval: a group changes when it has been stable.
const QUIET: Duration = Duration::from_secs(6);

struct Running {
    seat: usize,
    farewell: Arc<Farewell>,
    thread: JoinHandle<Result<(), Failure>>,
}

/// So many members by this protocol. `holds` turns on held heartbeats in Vltava; Kafka has none.
pub fn run(leg: &Leg<'_>, members: usize, protocol: Protocol, holds: bool) -> Result<Measurement, Failure> {
    leg.with_topic(PARTITIONS, |topic| {
        let name = format!("group-{topic}");
        if holds && matches!(leg.program, Program::Vltava(_)) {
            topics::set_for_group(&mut leg.connect()?, &name, "vltava.heartbeat.hold.ms", "5000")?;
        }

        let group = Arc::new(Group::new(name, topic.to_owned(), PARTITIONS as usize));
        let meter = leg.meter()?;
        let (begin, mut running) = start(leg, &group, protocol, members)?;
        group.settle(members, LIMIT)?;
        let joined = begin.elapsed();

        thread::sleep(QUIET);
        let (begin, more) = start(leg, &group, protocol, 1)?;
        running.extend(more);
        group.settle(members + 1, LIMIT)?;
        let grown = begin.elapsed();

        thread::sleep(QUIET);
        let begin = Instant::now();
        let mut other = leg.connect()?;
        let first = running.swap_remove(0);
        group.dismiss(&mut other, first.seat, protocol, &first.farewell)?;
        group.settle(members, LIMIT)?;
        let shrunk = begin.elapsed();
        let usage = meter.stop()?;

        for it in &running {
            group.dismiss(&mut other, it.seat, protocol, &it.farewell)?;
        }
        running.push(first);
        for it in running {
            it.thread.join().map_err(|_| Failure::new("a member panicked"))??;
        }
        let group = Rebalances {
            joined_seconds: joined.as_secs_f64(),
            grown_seconds: grown.as_secs_f64(),
            shrunk_seconds: shrunk.as_secs_f64(),
        };
        Ok(Measurement { group, ..Measurement::of(usage) })
    })
}

/// So many members that know their coordinator, and the moment at which they all ask to join.
fn start(
    leg: &Leg<'_>,
    group: &Arc<Group>,
    protocol: Protocol,
    count: usize,
) -> Result<(Instant, Vec<Running>), Failure> {
    let mut connections = (0..count).map(|_| leg.connect()).collect::<Result<Vec<_>, _>>()?;
    connections.iter_mut().try_for_each(|connection| member::arrive(connection, group))?;
    let line = Arc::new(Barrier::new(count + 1));
    let spawn = |connection| {
        let (group, farewell, seat) = (group.clone(), Arc::new(Farewell::default()), group.seat());
        let (heard, line) = (farewell.clone(), line.clone());
        let thread = thread::spawn(move || {
            line.wait();
            member::serve(connection, &group, seat, protocol, &heard)
        });
        Running { seat, farewell, thread }
    };
    let running = connections.into_iter().map(spawn).collect();
    let begin = Instant::now();
    line.wait();
    Ok((begin, running))
}
