//! How long a new replica takes to copy a partition and join its ISR, without a throttle.

use std::time::Duration;

use super::Leg;
use crate::failure::{Failure, Within};
use crate::leg::Measurement;
use crate::loads::produce::{Limit, Load, Shape};
use crate::raw::cluster::{self as requests, wait_until};
use crate::raw::topics;
use crate::servers::cluster::NODE_IDS;
use crate::{pages, verify};

const SHAPE: Shape = Shape { value_bytes: 1024, batch_bytes: 1_000_000, partitions: 1, depth: 5 };
const FILL_TIMEOUT: Duration = Duration::from_secs(300);

/// Fills a partition on the first node, then adds the second node as a replica.
pub fn run(leg: &mut Leg<'_>, bytes: u64) -> Result<Measurement, Failure> {
    leg.with_topic(&NODE_IDS[..1], |leg| {
        let mut leader = leg.cluster.connect(NODE_IDS[0])?;
        let sent = Load::prepare(&leg.topic, &SHAPE)?.run(&mut leader, Limit { duration: FILL_TIMEOUT, bytes })?;
        // Otherwise the copy would compete with the write-back of the original.
        rustix::fs::sync();
        pages::back(leg.scratch.directory(), bytes)?;

        let meter = leg.meter()?;
        requests::reassign(&mut leader, &leg.topic, &NODE_IDS[..2])?;
        wait_until("the new replica is in the ISR", || {
            Ok(requests::partition(&mut leader, &leg.topic)?.is_some_and(|it| it.isr.contains(&NODE_IDS[1])))
        })?;
        let usage = meter.stop()?;

        // Only a leader serves its copy to a consumer.
        requests::reassign(&mut leader, &leg.topic, &NODE_IDS[1..2])?;
        let mut copy = leg.cluster.connect(NODE_IDS[1])?;
        wait_until("the new replica leads", || {
            Ok(requests::partition(&mut copy, &leg.topic)?.is_some_and(|it| it.leader == NODE_IDS[1]))
        })?;
        topics::await_leaders(&mut copy, &leg.topic, 1)?;
        verify::partition(&mut copy, &leg.topic, 0, sent.records_per_partition).within("verification")?;
        Ok(Measurement { bytes: sent.bytes, written_bytes: sent.bytes * 2, ..Measurement::of(usage) })
    })
}
