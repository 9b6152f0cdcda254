//! The peak memory of a node with the smallest budget and 100,000 remote segments.
//!
//! Uploading this many would take hours, so their records are produced to `__remote_log_metadata`, one segment for each
//! offset of a real partition. Before that, the node tiers another topic. Afterwards, ten consumers read that one at
//! different offsets, which fills the cache. They do so again after a restart.

use batch::BatchBuilder;
use bytes::Bytes;
use tiering::{Author, Event, PartitionId, RemoteSegment};
use types::Uuid;
use wire::MetadataRequest;

use super::bucket::Bucket;
use super::read::{self, LATEST_TIERED};
use super::{MIB, Run, print};
use crate::failure::Failure;
use crate::loads::now_ms;
use crate::machine;
use crate::raw::cluster::wait_until;
use crate::raw::connection::Connection;
use crate::raw::produce::{Acks, ProduceFrames, batch_of};
use crate::raw::topics;
use crate::servers::{Ending, Server};

const TOPIC: &str = "archive";
const BUDGET_MIB: u64 = 256;
const BATCH_SEGMENTS: i64 = 1000;

pub fn measure(run: &Run<'_>) -> Result<(), Failure> {
    let (bucket, count) = (Bucket::start()?, run.scaled(100) as i64 * BATCH_SEGMENTS);
    let settings = format!("{}{}vltava.memory.bytes={}\n", read::SETTINGS, bucket.settings(), BUDGET_MIB << 20);
    let mut server = Server::start_with(&run.program(), run.scratch.place("server")?, &settings)?;
    let end = read::fill(&server, run.scaled(256 << 20))?;
    add_segments(&mut server.connect()?, count)?;
    let report = |server: &Server, when: &str| {
        let mut connection = server.connect()?;
        wait_until("the catalog is loaded", || Ok(read::offset(&mut connection, TOPIC, LATEST_TIERED)? == count - 1))?;
        read::read_together(server, std::array::from_fn(|reader| end * reader as i64 / 10), end)?;
        let peak = machine::peak_resident_bytes(server.pid())? as f64 / MIB;
        print(&format!("Peak memory with {count} remote segments{when}, MiB"), peak, &BUDGET_MIB.to_string());
        Ok::<_, Failure>(())
    };
    report(&server, "")?;
    server.restart(Ending::Clean)?;
    report(&server, ", after a restart")
}

fn add_segments(connection: &mut Connection, count: i64) -> Result<(), Failure> {
    topics::create_placed(connection, TOPIC, &[[1]], &[("remote.storage.enable", "true")])?;
    let topics = connection.call(12, &MetadataRequest { topics: None, ..MetadataRequest::default() })?.topics;
    let topic = topics.iter().find(|topic| topic.name.as_deref() == Some(TOPIC));
    let partition = PartitionId::new(TOPIC, topic.ok_or_else(|| Failure::new("the topic is missing"))?.topic_id, 0);
    let now_ms = now_ms();
    let author = Author { broker: 1, now_ms, ..Author::default() };
    for first in (0..count).step_by(BATCH_SEGMENTS as usize) {
        produce(connection, TOPIC, &batch_of(BATCH_SEGMENTS as usize, 1, now_ms)?)?;
        let mut batch = BatchBuilder::new(0);
        for start in first..first + BATCH_SEGMENTS {
            let id = Uuid::from_bytes((i128::from(start) + 2).to_be_bytes());
            let (end, epochs) = (start + 1, [(0, start)].into());
            let segment = RemoteSegment {
                id,
                start,
                end,
                epochs,
                size: 1 << 30,
                max_timestamp: now_ms,
                ..RemoteSegment::default()
            };
            for event in [Event::CopyStarted, Event::CopyFinished] {
                let value = internal_records::remote_log::encode(&author.record(&partition, &segment, event))?;
                batch.append(now_ms, None, Some(&value), &[]);
            }
        }
        produce(connection, "__remote_log_metadata", &batch.build()?)?;
    }
    Ok(())
}

fn produce(connection: &mut Connection, topic: &str, batch: &Bytes) -> Result<(), Failure> {
    let mut frames = ProduceFrames::to(topic, 0..1, batch, Acks::All, 1)?;
    frames.send(connection, 1)?;
    frames.take_answer(connection)
}
