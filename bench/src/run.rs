//! A run: the servers start once. Each row warms them up and measures them in turn. The rows on three nodes follow.

mod cluster;
mod results;

use std::cell::OnceCell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};

use crate::failure::{Failure, Within};
use crate::leg::{Door, Leg, Measurement};
use crate::loads::cluster::producers::Producers;
use crate::rows::Row;
use crate::scratch::Scratch;
use crate::servers::certificate::Certificate;
use crate::servers::kafka::Kafka;
use crate::servers::vltava::BinaryOptions;
use crate::servers::{Program, Server, find_program, more_listeners};
use crate::{jars, machine, meter, network, pages, warm_up};

/// A machine of which others take more than this is not quiet.
const NOISE_LIMIT: f64 = 0.05;
/// With `--pin`.
const BROKER_CPU: usize = 0;
const CLIENT_CPU: usize = 1;

/// The first warm-up after a start may take this many times the limit.
const FIRST_WARM_UP_FACTOR: u32 = 4;
const WARM_UP: Duration = Duration::from_secs(240);
const QUICK_WARM_UP: Duration = Duration::from_secs(10);
const SECONDS: f64 = 5.0;
const QUICK_SECONDS: f64 = 2.0;
const ROUNDS: u32 = 5;
const QUICK_ROUNDS: u32 = 2;

/// What is measured, and against what.
#[derive(Args, Debug)]
pub struct Options {
    /// Only these rows, separated by commas; all without it. `cluster` selects the rows on three nodes.
    /// `cluster-soak` runs only if it is named.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<String>,
    /// Timed runs of each broker in each row [default: 5, with --quick 2; fewer in rows that take minutes].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: Option<u32>,
    /// Timed runs of each broker in the rows that take minutes, which include all rows on three nodes.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    slow_rounds: Option<u32>,
    /// How long one timed run lasts [default: 5, with --quick 2].
    #[arg(long)]
    seconds: Option<f64>,
    /// The longest warm-up of a row in seconds; four times that after a start [default: 240, with --quick 10].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3600))]
    warm_up: Option<u64>,
    /// Short timed runs after a short warm-up: for a first look, not for publication.
    #[arg(long)]
    quick: bool,
    #[command(flatten)]
    binary: BinaryOptions,
    /// An earlier Vltava binary, which is measured too.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// A Python that has confluent-kafka, for the rows with librdkafka; without this, one is installed into bench/.cache.
    #[arg(long)]
    python: Option<PathBuf>,
    /// The jars of Apache Kafka; without this they are fetched from Maven Central, once.
    #[arg(long, default_value = jars::DEFAULT_DIRECTORY)]
    kafka_libs: PathBuf,
    /// Measures Vltava without Kafka: figures, no ratios.
    #[arg(long)]
    alone: bool,
    /// Measures one program against itself: the ratios then show the noise of the machine.
    #[arg(long, conflicts_with = "alone")]
    twice: Option<Which>,
    /// Keeps the broker on CPU 0 and the client on CPU 1.
    #[arg(long)]
    pin: bool,
    /// Writes the report here after each row, and a plot beside it.
    #[arg(long)]
    report: Option<PathBuf>,
    /// Adds every round's values to this file, for `bench publish`.
    #[arg(long)]
    raw: Option<PathBuf>,
    /// Where the servers keep their data during the run.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
    /// The first port; each server that is started takes up to four.
    #[arg(long, default_value_t = 19092)]
    port: u16,
}

/// A program that can be measured.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Which {
    Kafka,
    Vltava,
}

impl Options {
    fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { QUICK_ROUNDS } else { ROUNDS })
    }

    fn rounds_of(&self, row: &Row) -> u32 {
        let slow_rounds = self.slow_rounds.filter(|_| row.most_rounds < ROUNDS);
        slow_rounds.or(self.rounds).unwrap_or(self.rounds().min(row.most_rounds))
    }

    fn leg_duration(&self) -> Result<Duration, Failure> {
        let seconds = self.seconds.unwrap_or(if self.quick { QUICK_SECONDS } else { SECONDS });
        if !(0.1..=600.0).contains(&seconds) {
            return Err(Failure::new("--seconds must be between 0.1 and 600"));
        }
        Ok(Duration::from_secs_f64(seconds))
    }

    fn warm_up(&self) -> Duration {
        self.warm_up.map_or(if self.quick { QUICK_WARM_UP } else { WARM_UP }, Duration::from_secs)
    }

    fn kafka(&self) -> Result<Kafka, Failure> {
        if self.kafka_libs == Path::new(jars::DEFAULT_DIRECTORY) && !Kafka::is_in(&self.kafka_libs) {
            jars::fetch(&self.kafka_libs)?;
        }
        Kafka::find(&self.kafka_libs)
    }
}

/// A program with its name in the report.
struct Contestant {
    label: String,
    program: Program,
}

/// Measures and reports.
pub fn run(options: &Options) -> Result<(), Failure> {
    let mut rows = Row::select(&options.rows)?;
    let earlier_runs = options.raw.as_deref().map(results::earlier_runs).transpose()?.unwrap_or_default();
    let mut warnings = Vec::new();
    if rows.iter().any(|row| row.needs_namespace())
        && let Err(failure) = network::check_support()
    {
        let warning = format!(
            "skipped the benchmarks that change the network or the disk, which need root, ip and nft: {failure}"
        );
        eprintln!("warning: {warning}");
        warnings.push(warning);
        rows.retain(|row| !row.needs_namespace());
    }
    let duration = options.leg_duration()?;
    let mut contestants = label(programs(options)?);
    if let Some(binary) = &options.baseline {
        let baseline =
            Contestant { label: "Baseline".to_owned(), program: Program::Vltava(options.binary.find(binary)?) };
        contestants.insert(contestants.len() - 1, baseline);
    }
    let plan = cluster::Plan::new(options, &rows)?;
    let prepare = || Producers::prepare(options.kafka()?, options.python.as_deref());
    let producers = rows.iter().any(|row| row.needs_producers()).then(prepare).transpose()?;
    // After the downloads, because the namespace has only a loopback interface.
    if rows.iter().any(|row| row.needs_namespace()) {
        network::enter_namespace()?;
    }
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, options.port, options.pin.then_some(BROKER_CPU))?;
    if options.pin {
        pin()?;
    }
    let certificate = Certificate::create(scratch.directory())?;
    let rows: Vec<_> = rows.into_iter().filter(|row| row.cluster_load().is_none()).collect();
    let servers = if rows.is_empty() { Vec::new() } else { start(&contestants, &scratch, &certificate)? };
    let (outcomes, facts, begin) = (HashMap::new(), OnceCell::new(), Instant::now());
    let mut run = Run {
        options,
        producers,
        contestants,
        servers,
        certificate,
        scratch,
        outcomes,
        warnings,
        earlier_runs,
        facts,
        begin,
        legs: 0,
    };
    rows.iter().for_each(|row| run.row(row, duration));
    run.servers.clear();
    run.cluster_rows(&plan);
    run.publish()
}

/// The reference comes first, the program that is judged last.
fn programs(options: &Options) -> Result<Vec<Program>, Failure> {
    let kafka = || options.kafka().map(Program::Kafka);
    let vltava = || options.binary.measured().map(Program::Vltava);
    match options.twice {
        Some(Which::Kafka) => kafka().map(|program| vec![program.clone(), program]),
        Some(Which::Vltava) => vltava().map(|program| vec![program.clone(), program]),
        None if options.alone => Ok(vec![vltava()?]),
        None => {
            let kafka = kafka().within("nothing to compare with (--alone measures Vltava without it)")?;
            Ok(vec![kafka, vltava()?])
        }
    }
}

fn pin() -> Result<(), Failure> {
    if machine::cpus() <= CLIENT_CPU || find_program("taskset").is_none() {
        return Err(Failure::new("--pin needs two CPUs and the program taskset"));
    }
    machine::pin_this_thread(CLIENT_CPU)
}

fn label(programs: Vec<Program>) -> Vec<Contestant> {
    let same = programs.len() == 2 && programs[0].name() == programs[1].name();
    let contestant = |(number, program): (u32, Program)| {
        let label = if same { format!("{} ({number})", program.name()) } else { program.name().to_owned() };
        Contestant { label, program }
    };
    (1..).zip(programs).map(contestant).collect()
}

fn start(contestants: &[Contestant], scratch: &Scratch, certificate: &Certificate) -> Result<Vec<Server>, Failure> {
    let start = |Contestant { label, program }: &Contestant| {
        eprintln!("starting {label}: {}", program.description());
        let place = scratch.place("server")?;
        let settings = more_listeners(&place, &[("SSL", place.tls_port)]) + &certificate.settings();
        Server::start_with(program, place, &settings)
    };
    contestants.iter().map(start).collect()
}

struct Run<'a> {
    options: &'a Options,
    producers: Option<Producers>,
    contestants: Vec<Contestant>,
    // One for each contestant during the rows on one node. Before the scratch directory, so that they are dropped first.
    servers: Vec<Server>,
    certificate: Certificate,
    scratch: Scratch,
    /// The rounds by row name and contestant.
    outcomes: HashMap<(&'static str, usize), Vec<Result<Measurement, Failure>>>,
    warnings: Vec<String>,
    /// What the file of `--raw` had before this run.
    earlier_runs: String,
    facts: OnceCell<Vec<String>>,
    begin: Instant,
    legs: u32,
}

impl Run<'_> {
    /// Each server runs the load that it will be measured with, because a JVM is ten times slower in its first seconds.
    fn warm_up(&mut self, row: &Row) {
        let limit = self.options.warm_up() * if self.legs == 0 { FIRST_WARM_UP_FACTOR } else { 1 };
        for index in 0..self.contestants.len() {
            let pids = [self.servers[index].pid()];
            let outcome = warm_up::run(&pids, limit, |step| self.leg(row, index, row.warm_up_duration(step)));
            if let Some(warning) = outcome.unwrap_or_else(|failure| Some(format!("warm-up: {failure}"))) {
                self.warn(row, index, &warning);
            }
        }
    }

    fn row(&mut self, row: &Row, duration: Duration) {
        if row.warms_up() {
            self.warm_up(row);
        }
        let mut written = pages::LEAST;
        for _ in 0..self.options.rounds_of(row) {
            let mut most = None;
            for index in 0..self.contestants.len() {
                let outcome = self.prepared_leg(row, index, duration, written);
                most = most.max(outcome.as_ref().ok().map(|measurement| measurement.written_bytes));
                self.record(row, index, outcome);
            }
            written = most.unwrap_or(written);
        }
    }

    fn prepared_leg(
        &mut self,
        row: &Row,
        index: usize,
        duration: Duration,
        written: u64,
    ) -> Result<Measurement, Failure> {
        pages::back(self.scratch.directory(), written)?;
        let noise = meter::share_of_others(vec![self.servers[index].pid()], self.bystander(index).map(Server::pid))?;
        self.warn_of_noise(row, index, noise);
        self.leg(row, index, duration)
    }

    fn warn_of_noise(&mut self, row: &Row, index: usize, noise: f64) {
        if noise > NOISE_LIMIT {
            let percent = noise * 100.0;
            self.warn(row, index, &format!("before a timed run, other processes took {percent:.0} % of the machine"));
        }
    }

    fn leg(&mut self, row: &Row, index: usize, duration: Duration) -> Result<Measurement, Failure> {
        self.legs += 1;
        row.measure(&Leg {
            program: &self.contestants[index].program,
            server: &self.servers[index],
            bystander: self.bystander(index),
            door: Door::Plain,
            certificate: &self.certificate,
            producers: self.producers.as_ref(),
            scratch: &self.scratch,
            duration,
            number: self.legs,
        })
    }

    fn bystander(&self, index: usize) -> Option<&Server> {
        self.servers.iter().enumerate().find(|(other, _)| *other != index).map(|(_, server)| server)
    }
}
