//! Consumers read a partition from the store, with one fetch of 1 MiB in flight.
//!
//! The caches hold a quarter of the partition, so each pass is cold. Apache Kafka reads a directory with the same
//! delay, which spares it the cost of HTTP. Its read-ahead is as long as Vltava's.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, thread};

use wire::list_offsets_request::{ListOffsetsRequest, Partition, Topic};

use super::bucket::Bucket;
use super::{GIB, MIB, Run, print};
use crate::failure::Failure;
use crate::loads::produce::{Limit, Load, Shape};
use crate::raw::cluster::wait_until;
use crate::raw::connection::Connection;
use crate::raw::fetch::FetchFrame;
use crate::raw::topics;
use crate::servers::kafka::Kafka;
use crate::servers::{Program, Server};
use crate::{jars, tool};

const TOPIC: &str = "cold";
const PARTITION_BYTES: u64 = 1 << 30;
const SHAPE: Shape = Shape { value_bytes: 1024, batch_bytes: 100_000, partitions: 1, depth: 5 };
/// A slow reader stops after this time.
const MAX_PASS: Duration = Duration::from_secs(6);
const EARLIEST_LOCAL: i64 = -4;
pub const LATEST_TIERED: i64 = -5;

/// Segments move to the store without the usual pauses.
pub const SETTINGS: &str = "log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=500\n\
                            remote.log.manager.task.interval.ms=500\n\
                            rlmm.config.remote.log.metadata.topic.num.partitions=1\n\
                            rlmm.config.remote.log.metadata.topic.replication.factor=1\n\
                            rlmm.config.remote.log.metadata.topic.min.isr=1\n";

pub fn vltava(run: &Run<'_>) -> Result<(), Failure> {
    let (bucket, bytes) = (Bucket::start()?, run.scaled(PARTITION_BYTES));
    let settings = format!("{SETTINGS}{}vltava.store.cache.bytes={}\n", bucket.settings(), bytes / 4);
    let server = Server::start_with(&run.program(), run.scratch.place("server")?, &settings)?;
    let end = fill(&server, bytes)?;
    let (first_ms, rate) = three_passes(&server, end)?;
    print("Cold read: first records, ms", first_ms, "three GETs");
    print("Cold read: one consumer, MiB/s", rate, "400");
    bucket.take_counts();
    let read = read_together(&server, [0; 10], end)?;
    print("Cold read: GETs per GiB, ten consumers", bucket.take_counts().1 / (read / GIB), "280");
    Ok(())
}

pub fn kafka(run: &Run<'_>, reads_ahead: bool) -> Result<(), Failure> {
    let (place, bytes) = (run.scratch.place("server")?, run.scaled(PARTITION_BYTES));
    if !Kafka::is_in(&run.options.kafka_libs) {
        fetch_jars("../interop/kafka/pom.xml", &run.options.kafka_libs)?;
    }
    let mut settings = SETTINGS.to_owned() + &install_plug_in(&place.directory, &run.options.kafka_libs)?;
    if reads_ahead {
        let cache = "rsm.config.fetch.chunk.cache";
        settings += &format!(
            "{cache}.class=io.aiven.kafka.tieredstorage.fetch.cache.MemoryChunkCache\n{cache}.size={}\n\
             {cache}.prefetch.max.size={}\n{cache}.thread.pool.size=16\n{cache}.retention.ms=1000\n",
            bytes / 4,
            bytes / 16
        );
    }
    let server = Server::start_with(&Program::Kafka(Kafka::find(&run.options.kafka_libs)?), place, &settings)?;
    let (_, rate) = three_passes(&server, fill(&server, bytes)?)?;
    let setup = if reads_ahead { "read-ahead" } else { "defaults" };
    print(&format!("Cold read: Apache Kafka, Aiven's {setup}, MiB/s"), rate, "a third of Vltava's");
    Ok(())
}

fn fetch_jars(pom: &str, directory: &Path) -> Result<(), Failure> {
    let (pom, output) = (tool::source(pom), format!("-DoutputDirectory={}", std::path::absolute(directory)?.display()));
    tool::run("mvn", &["-q", "-B", "-f", &pom.to_string_lossy(), jars::GOAL, "-Dkafka.version=4.3.1", &output])
}

/// Returns the plug-in's settings.
fn install_plug_in(directory: &Path, kafka_libs: &Path) -> Result<String, Failure> {
    fs::create_dir(directory.join("bucket"))?;
    let directory = fs::canonicalize(directory)?.display().to_string();
    fetch_jars("../interop/stores/pom.xml", &Path::new(&directory).join("libs"))?;
    let source = tool::source("devices/SlowStorage.java");
    let (libs, classes) = (format!("{directory}/libs/*:{}/*", kafka_libs.display()), format!("{directory}/classes"));
    tool::run("javac", &["-proc:none", "-cp", &libs, "-d", &classes, &source.to_string_lossy()])?;
    Ok(format!(
        "remote.log.storage.system.enable=true\nremote.log.metadata.manager.listener.name=PLAINTEXT\n\
         remote.log.storage.manager.class.name=io.aiven.kafka.tieredstorage.RemoteStorageManager\n\
         remote.log.storage.manager.class.path={directory}/libs/*:{classes}\nrsm.config.chunk.size=4194304\n\
         rsm.config.storage.backend.class=SlowStorage\nrsm.config.storage.root={directory}/bucket\n"
    ))
}

/// Writes four and a bit segments, and returns the offset below which the records are only in the store.
pub fn fill(server: &Server, bytes: u64) -> Result<i64, Failure> {
    let (mut connection, segment) = (server.connect()?, (bytes / 4).to_string());
    let settings = [("remote.storage.enable", "true"), ("local.retention.bytes", "1"), ("segment.bytes", &*segment)];
    topics::create_placed(&mut connection, TOPIC, &[[1]], &settings)?;
    let limit = Limit { duration: Duration::from_secs(60), bytes: bytes + bytes / 64 };
    let sent = Load::prepare(TOPIC, &SHAPE)?.run(&mut connection, limit)?;
    let most = sent.records_per_partition as i64 * 9 / 10;
    wait_until("the segments have left the disk", || Ok(offset(&mut connection, TOPIC, EARLIEST_LOCAL)? > most))?;
    offset(&mut connection, TOPIC, EARLIEST_LOCAL)
}

/// ListOffsets for partition 0. An error gives -1.
pub fn offset(connection: &mut Connection, topic: &str, timestamp: i64) -> Result<i64, Failure> {
    let partitions = vec![Partition { timestamp, ..Partition::default() }];
    let topics = vec![Topic { name: topic.into(), partitions, ..Topic::default() }];
    let response = connection.call(9, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() })?;
    Ok(response.topics.iter().flat_map(|topic| &topic.partitions).next().map_or(-1, |partition| partition.offset))
}

/// The wait for the very first records in milliseconds, and the median rate.
fn three_passes(server: &Server, end: i64) -> Result<(f64, f64), Failure> {
    let passes = [read(server, 0, end)?, read(server, 0, end)?, read(server, 0, end)?];
    let mut rates = passes.each_ref().map(|pass| pass.bytes / MIB / pass.seconds);
    rates.sort_by(f64::total_cmp);
    Ok((passes[0].first_ms, rates[1]))
}

/// Runs a consumer from each offset, and returns the most bytes that one has read.
pub fn read_together(server: &Server, starts: [i64; 10], end: i64) -> Result<f64, Failure> {
    let passes = thread::scope(|scope| {
        starts.map(|start| scope.spawn(move || read(server, start, end))).map(|reader| reader.join())
    });
    passes
        .into_iter()
        .try_fold(0.0, |most, pass| Ok(pass.map_err(|_| Failure::new("a reader panicked"))??.bytes.max(most)))
}

struct Pass {
    first_ms: f64,
    seconds: f64,
    bytes: f64,
}

fn read(server: &Server, mut next: i64, end: i64) -> Result<Pass, Failure> {
    let (mut connection, mut fetch) = (server.connect()?, FetchFrame::new(TOPIC, 0, 1 << 20)?);
    let (begin, mut first, mut bytes) = (Instant::now(), None, 0);
    while next < end && begin.elapsed() < MAX_PASS {
        for batch in fetch.ask(&mut connection, next)?.batches() {
            let batch = batch?;
            if !(batch.base_offset()..batch.next_offset()).contains(&next) {
                return Err(Failure::new(format!("expected offset {next}, found {}", batch.base_offset())));
            }
            (next, bytes) = (batch.next_offset(), bytes + batch.bytes().len());
            first.get_or_insert_with(|| begin.elapsed());
        }
    }
    let first = first.ok_or_else(|| Failure::new(format!("no record arrived from offset {next}")))?;
    Ok(Pass { first_ms: first.as_secs_f64() * 1e3, seconds: begin.elapsed().as_secs_f64(), bytes: bytes as f64 })
}
