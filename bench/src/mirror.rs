//! A mirror against Apache's MirrorMaker 2. Both copy from one Apache Kafka broker to a new Vltava broker, so only the
//! copier differs. The CPU time is that of the target and of MirrorMaker together.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use batch::{BatchBuilder, Codec, Compression};
use bytes::Bytes;
use clap::Args;

use crate::failure::{Failure, Within};
use crate::leg::Latency;
use crate::loads::{latency, now_ms};
use crate::meter::Meter;
use crate::raw::fetch::FetchFrame;
use crate::raw::produce::{ProduceFrames, batch_of};
use crate::raw::topics;
use crate::report::markdown::number;
use crate::scratch::Scratch;
use crate::servers::kafka::Kafka;
use crate::servers::vltava::{BinaryOptions, Vltava};
use crate::servers::{Program, Server, run_to_end};
use crate::tool::Tool;
use crate::{jars, machine, pages, verify};

const MIRROR_MAKER_LIBS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../interop/.cache/connect-4.3.1/libs");
const PARTITIONS: i32 = 4;
/// Records of about 250 bytes, so that a compressed batch is close to the Java producer's 16 KiB.
const RECORDS_PER_BATCH: u64 = 150;
/// Compressed bytes and seconds, each for the warm-up and for the measurement.
const BYTES: [u64; 2] = [256 << 20, 512 << 20];
const SECONDS: [u64; 2] = [10, 10];
const RECORDS_PER_SECOND: u64 = 5_000;
const IDLE_PARTITIONS: i32 = 1_000;
const TIMEOUT: Duration = Duration::from_secs(120);

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    binary: BinaryOptions,
    /// Apache Kafka's jars, which `bench kafka-jars` fetches.
    #[arg(long, default_value = jars::DEFAULT_DIRECTORY)]
    kafka_libs: PathBuf,
    /// MirrorMaker's jars, which `interop/run --fetch-connect` fetches.
    #[arg(long, default_value = MIRROR_MAKER_LIBS)]
    mirror_maker_libs: PathBuf,
    /// Divides all sizes and times by this number; not for publication.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100))]
    shrink: u64,
    /// The records in one Produce request of the lag benchmark. With 1, the source alone can saturate a small machine.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=100))]
    lag_batch: u64,
    /// Where the brokers keep their data.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
    /// The first port.
    #[arg(long, default_value_t = 19092)]
    port: u16,
}

struct Run<'a> {
    options: &'a Options,
    vltava: Vltava,
    source: Server,
    scratch: Scratch,
}

/// Runs the benchmarks and prints a table.
pub fn run(options: &Options) -> Result<(), Failure> {
    let vltava = options.binary.measured()?;
    fs::read_dir(&options.mirror_maker_libs)
        .within("MirrorMaker's jars, which `interop/run --fetch-connect` fetches")?;
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, options.port, None)?;
    let source = Server::start(&Program::Kafka(Kafka::find(&options.kafka_libs)?), scratch.place("source")?)?;
    let run = Run { options, vltava, source, scratch };
    topics::create(&mut run.source.connect()?, "direct", 1)?;
    // The first run warms up the source's JVM.
    let direct = run.lag("direct", &run.source).and_then(|_| run.lag("direct", &run.source))?;
    let (theirs, ours) = (run.copy("mm2").within("MirrorMaker")?, run.copy("mirror").within("the mirror")?);
    println!("| Figure | Mirror | MirrorMaker 2 | Ratio | Target |\n|---|--:|--:|--:|--:|");
    let row = |name: &str, ours: f64, theirs: f64, target: &str| {
        println!("| {name} | {} | {} | {}x | {target} |", number(ours), number(theirs), number(theirs / ours));
    };
    row("CPU per GB of lz4 batches, s", ours.0, theirs.0, "5x");
    row("Lag p50 at 5,000 records/s, ms", ours.1.p50_us / 1e3, theirs.1.p50_us / 1e3, "");
    row("Lag p99 at 5,000 records/s, ms", ours.1.p99_us / 1e3, theirs.1.p99_us / 1e3, "5x");
    println!("| `promote` of 1,000 idle partitions, s | {} | | | 5 |", number(run.promote().within("promote")?));
    let batch = options.lag_batch;
    let [median, tail] = [direct.p50_us, direct.p99_us].map(|us| number(us / 1e3));
    println!(
        "\nThe lag runs from a producer with {batch} records in each request to a consumer of the target. \
         A consumer of the source has {median} ms and {tail} ms."
    );
    Ok(())
}

impl Run<'_> {
    fn target(&self, settings: &str) -> Result<Server, Failure> {
        Server::start_in_other_cluster(&Program::Vltava(self.vltava.clone()), self.scratch.place("target")?, settings)
    }

    /// The CPU seconds per GB, and the lag.
    fn copy(&self, copier: &str) -> Result<(f64, Latency), Failure> {
        eprintln!("copying with {copier}");
        let (names, target) = ([format!("{copier}-bulk"), format!("{copier}-lag")], self.target("")?);
        topics::create(&mut self.source.connect()?, &names[0], PARTITIONS)?;
        topics::create(&mut self.source.connect()?, &names[1], 1)?;
        let mirror_maker = (copier == "mm2").then(|| self.start_mirror_maker(&target, &names.join(","))).transpose()?;
        if mirror_maker.is_none() {
            self.create_mirror(&target, &names.join(","))?;
        }
        let pids: Vec<u32> = mirror_maker.iter().map(Tool::pid).chain([target.pid()]).collect();
        let (batch, mut records, mut cpu_per_gb) = (lz4_batch()?, 0, 0.0);
        for bytes in BYTES.map(|bytes| bytes / self.options.shrink) {
            let requests = bytes / (batch.len() as u64 * PARTITIONS as u64);
            records += requests * RECORDS_PER_BATCH;
            pages::back(self.scratch.directory(), 2 * bytes)?;
            let meter = Meter::start_all(pids.clone(), Some(self.source.pid()))?;
            self.produce(&names[0], PARTITIONS, &batch, requests)?;
            await_records(&target, &names[0], PARTITIONS, records)?;
            cpu_per_gb = meter.stop()?.broker_cpu_seconds * 1e9 / bytes as f64;
        }
        (0..PARTITIONS).try_for_each(|number| verify::partition(&mut target.connect()?, &names[0], number, records))?;
        // The write-back of those records must not delay the next ones.
        rustix::fs::sync();
        let lag = self.lag(&names[1], &target)?;
        drop(mirror_maker);
        topics::request_deletion(&mut self.source.connect()?, &names)?;
        Ok((cpu_per_gb, lag))
    }

    fn produce(&self, topic: &str, partitions: i32, batch: &Bytes, requests: u64) -> Result<(), Failure> {
        let (mut connection, mut frames) = (self.source.connect()?, ProduceFrames::new(topic, partitions, batch, 1)?);
        (0..requests)
            .try_for_each(|_| frames.send(&mut connection, 1).and_then(|()| frames.take_answer(&mut connection)))
    }

    fn lag(&self, topic: &str, target: &Server) -> Result<Latency, Failure> {
        topics::await_leaders(&mut target.connect()?, topic, 1)?;
        SECONDS.into_iter().try_fold(Latency::default(), |_, seconds| {
            let total = seconds * RECORDS_PER_SECOND / self.options.shrink;
            latency::between(
                &mut self.source.connect()?,
                &mut target.connect()?,
                topic,
                RECORDS_PER_SECOND,
                self.options.lag_batch,
                total,
            )
        })
    }

    /// The whole command, with a record in each partition, and with Vltava's default durability.
    fn promote(&self) -> Result<f64, Failure> {
        let partitions = IDLE_PARTITIONS / self.options.shrink as i32;
        topics::create(&mut self.source.connect()?, "idle", partitions)?;
        self.produce("idle", partitions, &batch_of(1, 100, now_ms())?, 1)?;
        let target = self.target("vltava.durability=replicated-or-synced\n")?;
        self.create_mirror(&target, "idle")?;
        await_records(&target, "idle", partitions, 1)?;
        rustix::fs::sync();
        // Longer than the default of `--idle`.
        thread::sleep(Duration::from_secs(4));
        let begin = Instant::now();
        self.mirrors(&target, &["promote", "old", "--wait", "60"])?;
        let seconds = begin.elapsed().as_secs_f64();
        let (mut connection, mut frames) =
            (target.connect()?, ProduceFrames::new("idle", partitions, &batch_of(1, 100, now_ms())?, 1)?);
        frames.send(&mut connection, 1).and_then(|()| frames.take_answer(&mut connection)).map(|()| seconds)
    }

    fn mirrors(&self, target: &Server, words: &[&str]) -> Result<(), Failure> {
        let mut command = self.vltava.client_command();
        command.arg("mirrors").args(words).args(["-b", &target.address().to_string()]);
        run_to_end(command, "vltava mirrors")
    }

    fn create_mirror(&self, target: &Server, topics: &str) -> Result<(), Failure> {
        let file = self.scratch.directory().join("source.properties");
        fs::write(&file, format!("bootstrap.servers={}\n", self.source.address()))?;
        self.mirrors(target, &["create", "old", "--source", &file.to_string_lossy(), "--topics", topics])
    }

    /// With large batches and no linger, which suit both benchmarks better than its defaults.
    fn start_mirror_maker(&self, target: &Server, topics: &str) -> Result<Tool, Failure> {
        let mut settings = format!(
            "clusters=a,b\na.bootstrap.servers={}\nb.bootstrap.servers={}\na->b.enabled=true\na->b.topics={topics}\n\
             replication.policy.class=org.apache.kafka.connect.mirror.IdentityReplicationPolicy\n\
             emit.heartbeats.enabled=false\nsync.topic.acls.enabled=false\n\
             b.producer.compression.type=lz4\nb.producer.batch.size=262144\nb.producer.linger.ms=0\n",
            self.source.address(),
            target.address()
        );
        for topic in [
            "",
            "checkpoints.topic.",
            "heartbeats.topic.",
            "offset-syncs.topic.",
            "offset.storage.",
            "status.storage.",
            "config.storage.",
        ] {
            settings += &format!("{topic}replication.factor=1\n");
        }
        let file = self.scratch.directory().join("mm2.properties");
        fs::write(&file, settings)?;
        let mut command = Command::new("java");
        command
            .args(["-Xms256m", "-Xmx2g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-cp"])
            .arg(self.options.mirror_maker_libs.join("*"));
        command.arg("org.apache.kafka.connect.mirror.MirrorMaker").arg(file).args(["--clusters", "b"]);
        Tool::spawn("MirrorMaker", &mut command, self.scratch.directory())
    }
}

/// JSON records that lz4 compresses to less than half.
fn lz4_batch() -> Result<Bytes, Failure> {
    let mut builder = BatchBuilder::new(0).compression(Compression::new(Codec::Lz4));
    for index in 1..=RECORDS_PER_BATCH {
        let [a, b, c, d] =
            [1, 2, 3, 4].map(|field| (index << 8 | field).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_pow(3));
        let value = format!(
            r#"{{"order":"{a:016x}{b:016x}","customer":"{c:016x}","session":"{d:016x}","amount":{},"currency":"EUR","status":"confirmed","channel":"web","shipping":{{"method":"standard","country":"CZ","postcode":{}}}}}"#,
            a % 100_000,
            b % 100_000
        );
        builder.append(now_ms(), None, Some(value.as_bytes()), &[]);
    }
    Ok(builder.build()?)
}

/// Waits until each partition has this many records.
fn await_records(server: &Server, topic: &str, partitions: i32, records: u64) -> Result<(), Failure> {
    let (mut connection, deadline) = (server.connect()?, Instant::now() + TIMEOUT);
    for number in 0..partitions {
        let mut fetch = FetchFrame::new(topic, number, 1)?;
        while !fetch.ask(&mut connection, 0).is_ok_and(|it| it.high_watermark as u64 >= records) {
            if Instant::now() > deadline {
                return Err(Failure::new(format!("{topic}-{number} was not copied within {} s", TIMEOUT.as_secs())));
            }
            thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(())
}
