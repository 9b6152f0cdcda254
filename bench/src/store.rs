//! Tiered and diskless topics, on a store that adds 100 ms to a PUT and 50 ms to a GET.

mod bucket;
mod diskless;
mod latency;
mod memory;
mod read;

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use crate::failure::{Failure, Within};
use crate::machine;
use crate::report::markdown::number;
use crate::scratch::Scratch;
use crate::servers::Program;
use crate::servers::vltava::{BinaryOptions, Vltava};

const MIB: f64 = (1 << 20) as f64;
const GIB: f64 = (1 << 30) as f64;

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    /// Only these benchmarks.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Row>,
    #[command(flatten)]
    binary: BinaryOptions,
    /// Apache Kafka's jars. Aiven's plug-in 1.0.0 does not work with 4.4.
    #[arg(long, default_value = concat!(env!("CARGO_MANIFEST_DIR"), "/.cache/kafka-4.3.1"))]
    kafka_libs: PathBuf,
    /// Divides all sizes by this number; not for publication.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=16))]
    shrink: u32,
    /// Where the brokers keep their data.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
    /// The first port.
    #[arg(long, default_value_t = 19092)]
    port: u16,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Row {
    /// One consumer, then ten, read 1 GiB from the store.
    Read,
    /// One consumer on Apache Kafka with Aiven's plug-in and its read-ahead.
    ReadKafka,
    /// The same with the plug-in's defaults, which have no cache.
    ReadKafkaDefaults,
    /// Latency, traffic between brokers and requests of a diskless topic, beside a classic one.
    Diskless,
    /// Diskless throughput with a store that takes 400, 100 and 0 ms, and the uploader's serial time.
    DisklessLatency,
    /// Erases all disks under load, and restores 1,000 partitions.
    Restore,
    /// Peak memory with 100,000 remote segments and the smallest budget.
    Memory,
}

/// What each benchmark gets.
struct Run<'a> {
    options: &'a Options,
    vltava: Vltava,
    scratch: Scratch,
}

impl Run<'_> {
    fn program(&self) -> Program {
        Program::Vltava(self.vltava.clone())
    }

    fn scaled(&self, size: u64) -> u64 {
        size / u64::from(self.options.shrink)
    }
}

/// Runs the benchmarks and prints a table.
pub fn run(options: &Options) -> Result<(), Failure> {
    let vltava = options.binary.measured()?;
    machine::raise_open_files_limit();
    let run = Run { options, vltava, scratch: Scratch::create(&options.data, options.port, None)? };
    println!("| Figure | Result | Target |\n|---|--:|--:|");
    let rows = if options.rows.is_empty() { Row::value_variants() } else { &options.rows };
    rows.iter().try_for_each(|row| {
        let result = match row {
            Row::Read => read::vltava(&run),
            Row::ReadKafka => read::kafka(&run, true),
            Row::ReadKafkaDefaults => read::kafka(&run, false),
            Row::Diskless => diskless::compare(&run),
            Row::DisklessLatency => latency::compare(&run),
            Row::Restore => diskless::restore(&run),
            Row::Memory => memory::measure(&run),
        };
        result.within(format!("{row:?}"))
    })
}

fn print(figure: &str, result: f64, target: &str) {
    println!("| {figure} | {} | {target} |", number(result));
}
