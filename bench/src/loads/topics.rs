//! Topics created one after the other, each when the one before is acknowledged.

use std::time::Instant;

use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::raw::topics;

/// No leg creates more: they are deleted in one request afterwards.
const MAX_TOPICS: usize = 2_000;

/// Creates topics of one partition for as long as the leg lasts.
pub fn run(leg: &Leg<'_>) -> Result<Measurement, Failure> {
    let mut connection = leg.connect()?;
    let mut names = Vec::new();
    let meter = leg.meter()?;
    let deadline = Instant::now() + leg.duration;
    while Instant::now() < deadline && names.len() < MAX_TOPICS {
        let name = format!("topics-{}-{}", leg.number, names.len());
        topics::order(&mut connection, &name, 1, &[])?;
        names.push(name);
    }
    let usage = meter.stop()?;
    if let Some(last) = names.last() {
        topics::await_leaders(&mut connection, last, 1)?;
    }
    topics::delete(&mut connection, &names, &leg.server.data()).within("deleting the topics")?;
    Ok(Measurement { requests: names.len() as u64, ..Measurement::of(usage) })
}
