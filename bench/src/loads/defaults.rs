//! What a default client gets from a single node with default settings: `acks=all` on one replica.
//!
//! Kafka acknowledges from the page cache, and Vltava after an fsync. The disk's own rate is measured in the same run.

use super::produce::{Limit, Load, Shape};
use crate::failure::{Failure, Within};
use crate::leg::{Leg, Measurement};
use crate::meter::Meter;
use crate::raw::connection::Connection;
use crate::raw::topics;
use crate::servers::{Program, Server};
use crate::{floors, pages, verify};

const TOPIC: &str = "defaults";

/// Kafka's warm server already has its default durability. Vltava needs a server of its own.
pub fn run(leg: &Leg<'_>, shape: &Shape) -> Result<Measurement, Failure> {
    let measurement = match leg.program {
        Program::Kafka(_) => leg.with_topic(1, |topic| produce(leg, leg.server, topic, shape))?,
        Program::Vltava(_) => {
            let settings = "vltava.durability=replicated-or-synced\n";
            let server = Server::start_with(leg.program, leg.scratch.place("defaults")?, settings)?;
            topics::create(&mut Connection::open(server.address())?, TOPIC, 1)?;
            produce(leg, &server, TOPIC, shape)?
        }
    };
    let (path, ballast) = (leg.scratch.directory().join("fsyncs"), leg.ballast(pages::MOST)?);
    let rate = floors::synced_bytes_per_second(&path, shape.batch_bytes * shape.depth, leg.duration, &ballast);
    Ok(Measurement { bare_rate: rate.within("measuring the disk")?, ..measurement })
}

fn produce(leg: &Leg<'_>, server: &Server, topic: &str, shape: &Shape) -> Result<Measurement, Failure> {
    let mut connection = Connection::open(server.address())?;
    let limit = Limit { duration: leg.duration, bytes: pages::MOST };
    let mut load = Load::replicated(topic, shape, 1)?;
    let primed = load.prime(&mut connection)?;
    load.hold_pages(leg, limit)?;
    let meter = Meter::start(server.pid(), leg.bystander.map(Server::pid))?;
    let sent = load.run(&mut connection, limit)?;
    let usage = meter.stop()?;
    let records = primed.records_per_partition + sent.records_per_partition;
    verify::partition(&mut connection, topic, 0, records).within("verification")?;
    Ok(Measurement {
        requests: sent.requests,
        records: sent.records_per_partition,
        bytes: sent.bytes,
        written_bytes: primed.bytes + sent.bytes,
        ..Measurement::of(usage)
    })
}
