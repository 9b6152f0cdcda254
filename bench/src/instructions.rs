//! Counts user-space instructions under Callgrind: for small Produce requests, for wide and narrow ones that three nodes
//! replicate, and for a fetch in a session with one active partition.
//!
//! A fetch's cycle sends an incremental fetch, lets it park, and completes it with one record. Cycles without the fetch are
//! subtracted. The lower quartile of the samples leaves out periodic work, such as checkpoints of all partitions.

mod replicated;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

use clap::{Args, ValueEnum};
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
    /// Only these tables, separated by commas; all without it.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Table>,
    /// Keeps the Callgrind dump behind each Produce figure in this directory, for `callgrind_annotate`.
    #[arg(long)]
    dumps: Option<PathBuf>,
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Table {
    /// Produce requests to one node.
    Produce,
    /// Wide Produce requests that three nodes replicate.
    Replicated,
    /// Produce requests with one record, which three nodes replicate and two consumers read.
    Narrow,
    /// A fetch in a small and in a large session.
    Fetch,
}

/// The instructions for each record in one sample, and the dump that they come from.
struct Count {
    /// The part of the dump's file name that identifies the figure.
    key: &'static str,
    name: &'static str,
    instructions: f64,
    /// A sum has none.
    dump: Option<PathBuf>,
}

/// Measures, and prints the tables.
pub fn run(options: &Options) -> Result<(), Failure> {
    let vltava = options.binary.measured()?;
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, options.port, None)?;
    let baseline = options.baseline.as_deref().map(|binary| options.binary.find(binary)).transpose()?;
    let is_selected = |table: Table| options.rows.is_empty() || options.rows.contains(&table);

    let compare = |title: &str, count: fn(&Vltava, &Scratch) -> Result<Vec<Count>, Failure>| {
        let own = count(&vltava, &scratch)?;
        let earlier = baseline.as_ref().map(|it| count(it, &scratch)).transpose()?.unwrap_or_default();
        print_table(title, &own, &earlier);
        let Some(directory) = &options.dumps else { return Ok(()) };
        keep_dumps(directory, "vltava", &own)?;
        keep_dumps(directory, "baseline", &earlier)
    };
    if is_selected(Table::Produce) {
        compare("Instructions per produced record", on_one_node)?;
    }
    if is_selected(Table::Replicated) {
        compare("Instructions per partition of a replicated request", replicated::count_wide)?;
    }
    if is_selected(Table::Narrow) {
        compare("Instructions per replicated request of one record", replicated::count_narrow)?;
    }

    if is_selected(Table::Fetch) {
        let (few, many) = (per_fetch(&vltava, &scratch, 10)?, per_fetch(&vltava, &scratch, 10_000)?);
        println!("| Figure | 10 partitions | 10,000 partitions | Ratio |\n|---|--:|--:|--:|");
        println!("| Instructions per fetch | {} | {} | {}x |", number(few), number(many), number(many / few));
    }
    Ok(())
}

fn print_table(title: &str, own: &[Count], baseline: &[Count]) {
    println!("| {title} | Vltava | Baseline | Ratio |\n|---|--:|--:|--:|");
    for (index, count) in own.iter().enumerate() {
        let (name, own) = (count.name, count.instructions);
        match baseline.get(index).map(|it| it.instructions) {
            Some(earlier) => {
                println!("| {name} | {} | {} | {}x |", number(own), number(earlier), number(own / earlier))
            }
            None => println!("| {name} | {} | | |", number(own)),
        }
    }
    println!();
}

fn keep_dumps(directory: &Path, program: &str, counts: &[Count]) -> Result<(), Failure> {
    fs::create_dir_all(directory).within(directory.display())?;
    for count in counts {
        let Some(dump) = &count.dump else { continue };
        let kept = directory.join(format!("{program}-{}.callgrind", count.key));
        fs::copy(dump, &kept).within(kept.display())?;
    }
    Ok(())
}

/// A program under Callgrind. The dumps of its processes outlive the servers' directories.
struct Profiled {
    program: Program,
    directory: PathBuf,
}

impl Profiled {
    fn new(vltava: &Vltava, scratch: &Scratch) -> Result<Profiled, Failure> {
        let directory = scratch.place("profiles")?.directory;
        // Callgrind replaces `%p` with the process id.
        let program = Program::Vltava(vltava.under_callgrind(&directory.join("%p")));
        Ok(Profiled { program, directory })
    }

    /// Dumps what a server has done since its previous dump. Callgrind numbers a process's dumps from 1.
    fn dump(&self, server: &Server, number: usize) -> Result<(f64, PathBuf), Failure> {
        callgrind(server, "dump")?;
        let path = self.directory.join(format!("{}.{number}", server.pid()));
        Ok((total_of(&path)?, path))
    }
}

fn callgrind(server: &Server, command: &str) -> Result<(), Failure> {
    tool::run("vgdb", &[&format!("--pid={}", server.pid()), command])
}

fn on_one_node(vltava: &Vltava, scratch: &Scratch) -> Result<Vec<Count>, Failure> {
    let mut counts = Vec::new();
    for (partitions, key, name) in
        [(1, "record", "One record in a request"), (100, "wide", "One record for each of 100 partitions")]
    {
        let (instructions, dump) = per_record(vltava, scratch, partitions)?;
        counts.push(Count { key, name, instructions, dump: Some(dump) });
    }
    Ok(counts)
}

fn per_record(vltava: &Vltava, scratch: &Scratch, partitions: i32) -> Result<(f64, PathBuf), Failure> {
    let profiled = Profiled::new(vltava, scratch)?;
    let server = Server::start(&profiled.program, scratch.place("server")?)?;

    let mut producer = server.connect()?;
    topics::create(&mut producer, TOPIC, partitions)?;
    let mut requests = ProduceFrames::new(TOPIC, partitions, &batch(100, 0, loads::now_ms())?, IN_FLIGHT)?;
    callgrind(&server, "instrumentation on")?;

    let rounds = (200 / partitions).max(10);
    let mut samples = Vec::new();
    for dump in 1..=SAMPLES {
        produce(&mut requests, &mut producer, rounds)?;
        samples.push(profiled.dump(&server, dump)?);
    }
    let (total, dump) = lower_quartile(samples, |sample| sample.0);
    Ok((total / f64::from(rounds * partitions) / IN_FLIGHT as f64, dump))
}

/// Each round sends [`IN_FLIGHT`] requests together, and waits for their responses.
fn produce(requests: &mut ProduceFrames, connection: &mut Connection, rounds: i32) -> Result<(), Failure> {
    for _ in 0..rounds {
        requests.send(connection, IN_FLIGHT)?;
        for _ in 0..IN_FLIGHT {
            requests.take_answer(connection)?;
        }
    }
    Ok(())
}

fn lower_quartile<T>(mut samples: Vec<T>, total: impl Fn(&T) -> f64) -> T {
    samples.sort_by(|a, b| total(a).total_cmp(&total(b)));
    samples.swap_remove(samples.len() / 4)
}

fn per_fetch(vltava: &Vltava, scratch: &Scratch, partitions: i32) -> Result<f64, Failure> {
    let profiled = Profiled::new(vltava, scratch)?;
    let server = Server::start(&profiled.program, scratch.place("server")?)?;
    let mut producer = server.connect()?;
    topics::create(&mut producer, TOPIC, partitions)?;
    let mut session = Session::open(server.connect()?, partitions)?;
    let mut record = ProduceFrames::new(TOPIC, 1, &batch(100, 0, loads::now_ms())?, 1)?;
    callgrind(&server, "instrumentation on")?;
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
        dumps += 1;
        profiled.dump(&server, dumps).map(|(total, _)| total)
    };
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..SAMPLES {
        without.push(sample(false)?);
        with.push(sample(true)?);
    }
    let count = (lower_quartile(with, |it| *it) - lower_quartile(without, |it| *it)) / f64::from(CYCLES);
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
