//! A run: both servers started once, warmed up, then leg after leg in turn, row by row. The rows on three nodes follow.

mod cluster;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::failure::{Failure, Within};
use crate::leg::{Door, Leg, Measurement};
use crate::report::{Report, Round, RowResult, markdown, plot};
use crate::rows::Row;
use crate::scratch::Scratch;
use crate::servers::certificate::Certificate;
use crate::servers::kafka::Kafka;
use crate::servers::vltava::Vltava;
use crate::servers::{Program, Server, find_program, more_listeners};
use crate::{jars, machine, meter, network, pages};

/// A machine of which others take more than this is not quiet.
const NOISE_LIMIT: f64 = 0.05;
/// With `--pin`.
const BROKER_CPU: usize = 0;
const CLIENT_CPU: usize = 1;

const WARM_UP: Duration = Duration::from_secs(30);
const QUICK_WARM_UP: Duration = Duration::from_secs(10);
const SECONDS: f64 = 5.0;
const QUICK_SECONDS: f64 = 2.0;
const ROUNDS: u32 = 5;
const QUICK_ROUNDS: u32 = 2;

/// What is measured, and against what.
#[derive(Args, Debug)]
pub struct Options {
    /// Only these rows, separated by commas; all without it. `cluster` selects the rows on three nodes.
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
    /// Short timed runs after a short warm-up: for a first look, not for publication.
    #[arg(long)]
    quick: bool,
    /// The Vltava binary to measure; without this, the `dist` profile is built.
    #[arg(long)]
    vltava: Option<PathBuf>,
    /// A Python that has confluent-kafka, for the failover rows; without this, one is installed into bench/.cache.
    #[arg(long)]
    python: Option<PathBuf>,
    /// The jars of Apache Kafka; without this they are fetched from Maven Central (about 127 MB), once.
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
    /// Writes the report here, and a plot beside it.
    #[arg(long)]
    report: Option<PathBuf>,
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
        if self.quick { QUICK_WARM_UP } else { WARM_UP }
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
    let drops_packets = |row: &&Row| row.cluster_load().is_some_and(|load| load.drops_packets());
    let mut warnings = Vec::new();
    if rows.iter().any(drops_packets)
        && let Err(failure) = network::check_support()
    {
        let warning = format!("skipped the benchmarks that drop packets, which need root, ip and nft: {failure}");
        eprintln!("warning: {warning}");
        warnings.push(warning);
        rows.retain(|row| !drops_packets(row));
    }
    let duration = options.leg_duration()?;
    let programs = programs(options)?;
    let plan = cluster::Plan::new(options, &rows)?;
    // After the downloads, because the namespace has only a loopback interface.
    if rows.iter().any(drops_packets) {
        network::enter_namespace()?;
    }
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, options.port, options.pin.then_some(BROKER_CPU))?;
    if options.pin {
        pin()?;
    }
    let certificate = Certificate::create(scratch.directory())?;
    let contestants = label(programs);
    let rows: Vec<_> = rows.into_iter().filter(|row| row.cluster_load().is_none()).collect();
    let servers = if rows.is_empty() { Vec::new() } else { start(&contestants, &scratch, &certificate)? };
    let mut run = Run { contestants, servers, certificate, scratch, warnings, legs: 0 };
    run.warm_up(&rows, options.warm_up());
    let mut results: Vec<_> = rows.iter().map(|row| run.row(row, options.rounds_of(row), duration)).collect();
    run.servers.clear();
    results.extend(run.cluster_rows(&plan));
    let report = run.report(options, results, duration);
    publish(&report, options)
}

/// The reference comes first, the program that is judged last.
fn programs(options: &Options) -> Result<Vec<Program>, Failure> {
    let kafka = || options.kafka().map(Program::Kafka);
    let vltava = || options.vltava.as_deref().map_or_else(Vltava::build, Vltava::find).map(Program::Vltava);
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

struct Run {
    contestants: Vec<Contestant>,
    // One for each contestant during the rows on one node. Before the scratch directory, so that they are dropped first.
    servers: Vec<Server>,
    certificate: Certificate,
    scratch: Scratch,
    warnings: Vec<String>,
    legs: u32,
}

impl Run {
    /// Every server does what it will be measured at; a JVM is ten times slower in its first seconds.
    fn warm_up(&mut self, rows: &[&Row], total: Duration) {
        let rows: Vec<_> = rows.iter().filter(|row| row.warms_up()).collect();
        if rows.is_empty() {
            return;
        }
        let share = total / rows.len() as u32;
        for index in 0..self.contestants.len() {
            eprintln!("warming up {} for {} s", self.contestants[index].label, total.as_secs());
            for row in &rows {
                if let Err(failure) = self.leg(row, index, row.warm_up_duration(share)) {
                    self.warn(format!("{}: warm-up of {}: {failure}", self.contestants[index].label, row.name));
                }
            }
        }
    }

    fn row(&mut self, row: &'static Row, rounds: u32, duration: Duration) -> RowResult {
        let mut written = pages::LEAST;
        let mut result = RowResult { row, rounds: Vec::new() };
        for number in 1..=rounds {
            let mut outcomes = Vec::new();
            for index in 0..self.contestants.len() {
                let outcome = self.prepared_leg(row, index, duration, written);
                self.progress(row, number, rounds, index, &outcome);
                outcomes.push(outcome);
            }
            let most = outcomes.iter().flatten().map(|measurement| measurement.written_bytes).max();
            written = most.unwrap_or(written);
            if let Some(subject) = outcomes.pop() {
                result.rounds.push(Round { reference: outcomes.pop(), subject });
            }
        }
        result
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
        let measurement = self.leg(row, index, duration)?;
        self.warn_of_host(row, index, &measurement);
        Ok(measurement)
    }

    fn warn_of_noise(&mut self, row: &Row, index: usize, noise: f64) {
        if noise > NOISE_LIMIT {
            let label = &self.contestants[index].label;
            self.warn(format!(
                "{}, {label}: before a timed run, other processes took {:.0} % of the machine",
                row.name,
                noise * 100.0
            ));
        }
    }

    fn warn_of_host(&mut self, row: &Row, index: usize, measurement: &Measurement) {
        if measurement.is_disturbed() {
            let (label, stolen) = (&self.contestants[index].label, measurement.stolen_share * 100.0);
            self.warn(format!("{}, {label}: during a timed run, the host took {stolen:.0} % of the machine", row.name));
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
            scratch: &self.scratch,
            duration,
            number: self.legs,
        })
    }

    fn bystander(&self, index: usize) -> Option<&Server> {
        self.servers.iter().enumerate().find(|(other, _)| *other != index).map(|(_, server)| server)
    }

    fn progress(&self, row: &Row, number: u32, rounds: u32, index: usize, outcome: &Result<Measurement, Failure>) {
        let label = &self.contestants[index].label;
        let said = match outcome {
            Ok(measurement) => markdown::figures(row, measurement),
            Err(failure) => format!("FAILED: {failure}"),
        };
        eprintln!("{:<17} {number}/{rounds} {label:<10} {said}", row.name);
    }

    fn warn(&mut self, warning: String) {
        eprintln!("warning: {warning}");
        self.warnings.push(warning);
    }

    fn report(&self, options: &Options, rows: Vec<RowResult>, duration: Duration) -> Report {
        let (subject, references) = match self.contestants.split_last() {
            Some((subject, rest)) => (subject.label.clone(), rest.first().map(|contestant| contestant.label.clone())),
            None => (String::new(), None),
        };
        let arguments = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        let mut facts = vec![
            format!("Command: `bench {arguments}`."),
            format!("Machine: {}. The brokers and the clients share it.", machine::describe(self.scratch.directory())),
        ];
        facts.extend(self.contestants.iter().map(|it| format!("{}: {}.", it.label, it.program.description())));
        facts.push(format!(
            "Up to {} rounds of {} s for each broker in turn, after {} s of warm-up{}{}.",
            options.rounds(),
            duration.as_secs_f64(),
            options.warm_up().as_secs(),
            if options.pin { "; broker pinned to one CPU, client to another" } else { "" },
            if options.quick { "; a quick look, not for publication" } else { "" },
        ));
        Report { reference: references, subject, facts, warnings: self.warnings.clone(), rows }
    }
}

fn publish(report: &Report, options: &Options) -> Result<(), Failure> {
    eprint!("\n{}\n", markdown::targets(report));
    let Some(path) = &options.report else {
        print!("{}", markdown::page(report, None));
        return Ok(());
    };
    let image = path.with_extension("svg");
    let plot = plot::bars(report);
    let name = plot.as_ref().and_then(|_| image.file_name()).map(|name| name.to_string_lossy());
    fs::write(path, markdown::page(report, name.as_deref())).within(path.display())?;
    println!("{}", path.display());
    if let Some(plot) = plot {
        fs::write(&image, plot).within(image.display())?;
        println!("{}", image.display());
    }
    Ok(())
}
