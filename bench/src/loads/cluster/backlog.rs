//! A live load alone, and then beside a consumer that reads a backlog from the first node's disk as fast as it can.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::{Leg, Rounds};
use crate::failure::Failure;
use crate::leg::Measurement;
use crate::loads::produce::{Limit, Load, Shape};
use crate::raw::topics;
use crate::servers::cluster::NODE_IDS;
use crate::{machine, pages, verify};

const SHAPE: Shape = Shape { value_bytes: 1024, batch_bytes: 16_384, partitions: 1, depth: 5 };
const SIZE: Limit = Limit { duration: Duration::from_secs(60), bytes: 256 << 20 };
/// Most of a real backlog is in closed segments.
const SETTINGS: [(&str, &str); 1] = [("segment.bytes", "33554432")];

/// Writes the backlog and measures all rounds. `live` runs the live load for a duration.
pub fn run(
    leg: &Leg<'_>,
    rounds: &mut Rounds,
    mut live: impl FnMut(Duration) -> Result<Measurement, Failure>,
) -> Result<(), Failure> {
    let (node, topic) = (leg.cluster.node(NODE_IDS[0]), format!("cold-{}", leg.topic));
    let (mut connection, pid, directory) = (node.connect()?, node.pid(), node.data().join(format!("{topic}-0")));
    topics::create_placed(&mut connection, &topic, &[[NODE_IDS[0]]], &SETTINGS)?;
    let sent = Load::prepare(&topic, &SHAPE)?.run(&mut connection, SIZE)?;
    let mut drain = || {
        pages::evict(&directory)?;
        let before = machine::disk_read_bytes(pid)?;
        verify::partition(&mut connection, &topic, 0, sent.records_per_partition)?;
        let was_cold = machine::disk_read_bytes(pid)? - before > sent.bytes / 2;
        if was_cold { Ok(sent.bytes) } else { Err(Failure::new("the backlog was read from the page cache")) }
    };
    drain()?;
    rounds.repeat(|| {
        let (latency_alone, is_done) = (live(leg.duration)?.latency, AtomicBool::new(false));
        thread::scope(|scope| {
            let reader = scope.spawn(|| {
                let (begin, mut bytes) = (Instant::now(), 0);
                while !is_done.load(Ordering::Relaxed) {
                    bytes += drain()?;
                }
                Ok::<_, Failure>(bytes as f64 / begin.elapsed().as_secs_f64())
            });
            let measurement = live(leg.duration);
            is_done.store(true, Ordering::Relaxed);
            let read_rate = reader.join().map_err(|_| Failure::new("the backlog's reader panicked"))??;
            Ok(Measurement { latency_alone, read_rate, ..measurement? })
        })
    })?;
    topics::delete(&mut connection, &[topic], &node.data())
}
