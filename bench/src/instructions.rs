//! Counts a broker's user-space instructions under Callgrind: for small Produce requests, and for a fetch in a session with one
//! active partition.
//!
//! A fetch's cycle sends an incremental fetch, lets it park, and completes it with one record. Cycles without the fetch are
//! subtracted. The lower quartile of the samples leaves out periodic work, such as checkpoints of all partitions.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

use clap::Args;
use wire::fetch_request::{FetchRequest, Partition, Topic};

use crate::failure::{Failure, Within};
use crate::raw::connection::Connection;
use crate::raw::produce::{ProduceFrames, batch};
use crate::raw::{fetch, topics};
use crate::report::markdown::number;
use crate::scratch::Scratch;
use crate::servers::vltava::{BinaryOptions, Vltava};
use crate::servers::{Program, Server};
use crate::{loads, machine, tool};

const TOPIC: &str = "wide";
const SAMPLES: usize = 24;
const CYCLES: u32 = 10;
const TIME_TO_PARK: Duration = Duration::from_millis(20);
const MAX_BYTES: i32 = 1 << 20;
/// Produce requests that are sent together, as an idempotent producer's window allows.
const IN_FLIGHT: usize = 5;

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    binary: BinaryOptions,
    /// An earlier Vltava binary, whose Produce requests are counted too.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Where the broker keeps its data.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
    /// The first port.
    #[arg(long, default_value_t = 19092)]
    port: u16,
}

/// Measures both requests, and prints a table for each.
pub fn run(options: &Options) -> Result<(), Failure> {
    let vltava = options.binary.measured()?;
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, options.port, None)?;
    let baseline = options.baseline.as_deref().map(|binary| options.binary.find(binary)).transpose()?;

    println!("| Instructions per produced record | Vltava | Baseline | Ratio |\n|---|--:|--:|--:|");
    for (partitions, name) in [(1, "One record in a request"), (100, "One record for each of 100 partitions")] {
        let own = per_record(&vltava, &scratch, partitions)?;
        match &baseline {
            Some(baseline) => {
                let earlier = per_record(baseline, &scratch, partitions)?;
                println!("| {name} | {} | {} | {}x |", number(own), number(earlier), number(own / earlier));
            }
            None => println!("| {name} | {} | | |", number(own)),
        }
    }
    println!();

    let (few, many) = (per_fetch(&vltava, &scratch, 10)?, per_fetch(&vltava, &scratch, 10_000)?);
    println!("| Figure | 10 partitions | 10,000 partitions | Ratio |\n|---|--:|--:|--:|");
    println!("| Instructions per fetch | {} | {} | {}x |", number(few), number(many), number(many / few));
    Ok(())
}

fn per_record(vltava: &Vltava, scratch: &Scratch, partitions: i32) -> Result<f64, Failure> {
    let place = scratch.place("server")?;
    let profile = place.directory.join("profile");
    let server = Server::start(&Program::Vltava(vltava.under_callgrind(&profile)), place)?;
    let callgrind = |command| tool::run("vgdb", &[&format!("--pid={}", server.pid()), command]);

    let mut producer = server.connect()?;
    topics::create(&mut producer, TOPIC, partitions)?;
    let mut requests = ProduceFrames::new(TOPIC, partitions, &batch(100, 0, loads::now_ms())?, IN_FLIGHT)?;
    callgrind("instrumentation on")?;

    let rounds = (200 / partitions).max(10);
    let mut samples = Vec::new();
    for dump in 1..=SAMPLES {
        for _ in 0..rounds {
            requests.send(&mut producer, IN_FLIGHT)?;
            for _ in 0..IN_FLIGHT {
                requests.take_answer(&mut producer)?;
            }
        }
        callgrind("dump")?;
        samples.push(total_of(&profile.with_extension(dump.to_string()))?);
    }
    Ok(lower_quartile(samples) / f64::from(rounds * partitions) / IN_FLIGHT as f64)
}

fn lower_quartile(mut samples: Vec<f64>) -> f64 {
    *samples.select_nth_unstable_by(SAMPLES / 4, f64::total_cmp).1
}

fn per_fetch(vltava: &Vltava, scratch: &Scratch, partitions: i32) -> Result<f64, Failure> {
    let place = scratch.place("server")?;
    let profile = place.directory.join("profile");
    let server = Server::start(&Program::Vltava(vltava.under_callgrind(&profile)), place)?;
    let mut producer = server.connect()?;
    topics::create(&mut producer, TOPIC, partitions)?;
    let mut session = Session::open(server.connect()?, partitions)?;
    let mut record = ProduceFrames::new(TOPIC, 1, &batch(100, 0, loads::now_ms())?, 1)?;
    let callgrind = |command| tool::run("vgdb", &[&format!("--pid={}", server.pid()), command]);
    callgrind("instrumentation on")?;
    let (mut offset, mut dumps) = (0, 0);
    let mut sample = |fetches: bool| {
        for _ in 0..CYCLES {
            fetches.then(|| session.send(offset)).transpose()?;
            thread::sleep(TIME_TO_PARK);
            record.send(&mut producer, 1)?;
            record.take_answer(&mut producer)?;
            offset += 1;
            fetches.then(|| session.receive(offset)).transpose()?;
        }
        callgrind("dump")?;
        dumps += 1;
        total_of(&profile.with_extension(dumps.to_string()))
    };
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..SAMPLES {
        without.push(sample(false)?);
        with.push(sample(true)?);
    }
    let count = (lower_quartile(with) - lower_quartile(without)) / f64::from(CYCLES);
    if count > 0.0 {
        Ok(count)
    } else {
        Err(Failure::new("periodic work hides the fetches; repeat on a quieter machine"))
    }
}

fn total_of(dump: &Path) -> Result<f64, Failure> {
    let text = fs::read_to_string(dump).within(dump.display())?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals:")?.trim().parse().ok());
    total.ok_or_else(|| Failure::new(format!("{} has no total", dump.display())))
}

struct Session {
    connection: Connection,
    request: FetchRequest,
}

impl Session {
    fn open(mut connection: Connection, partitions: i32) -> Result<Session, Failure> {
        let partition = |partition| Partition { partition, partition_max_bytes: MAX_BYTES, ..Default::default() };
        let partitions = (0..partitions).map(partition).collect();
        let topics = vec![Topic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let mut request = FetchRequest { max_bytes: MAX_BYTES, session_epoch: 0, topics, ..Default::default() };
        request.session_id = connection.call(fetch::VERSION, &request)?.session_id;
        if request.session_id == 0 {
            return Err(Failure::new("the broker created no fetch session"));
        }
        request.topics[0].partitions.truncate(1);
        Ok(Session { connection, request: FetchRequest { min_bytes: 1, max_wait_ms: 30_000, ..request } })
    }

    fn send(&mut self, offset: i64) -> Result<(), Failure> {
        self.request.session_epoch += 1;
        self.request.topics[0].partitions[0].fetch_offset = offset;
        self.connection.ask(fetch::VERSION, &self.request)
    }

    fn receive(&mut self, end: i64) -> Result<(), Failure> {
        let response = self.connection.answer::<FetchRequest>(fetch::VERSION)?;
        let has_records = |it: &wire::fetch_response::Partition| {
            it.records.as_ref().and_then(|records| records.as_bytes()).is_some_and(|bytes| !bytes.is_empty())
        };
        match response.responses.first().map(|topic| &topic.partitions[..]) {
            Some([only]) if only.high_watermark == end && has_records(only) => Ok(()),
            _ => Err(Failure::new(format!("the fetch did not return exactly the record before offset {end}"))),
        }
    }
}
