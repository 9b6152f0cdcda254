//! The broker's CPU time for a topic with schema validation, against a plain topic that gets the same batches.
//!
//! One producer keeps five requests with `acks=1` in flight to one partition. Nothing consumes or replicates, so the
//! check has its largest share. The rounds of the topics alternate, and each figure is the median of their ratios.
//! With `--baseline`, an earlier binary gets the plain topic too.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, thread};

use batch::{BatchBuilder, BatchView, Codec, Compression};
use bytes::Bytes;
use clap::Args;

use crate::failure::{Failure, Within};
use crate::meter::threads::{ThreadMeter, Threads};
use crate::raw::produce::ProduceFrames;
use crate::raw::topics;
use crate::report::markdown::number;
use crate::scratch::{Scratch, ScratchOptions};
use crate::servers::vltava::{BinaryOptions, Vltava};
use crate::servers::{Program, Server};
use crate::{loads, verify};

const IN_FLIGHT: usize = 5;
const VALUE_BYTES: usize = 100;
/// The magic byte and the id 1, which the registry gives its first schema.
const PREFIX: [u8; 5] = [0, 0, 0, 0, 1];
const TRACE_HEADER: (&[u8], Option<&[u8]>) =
    ("traceparent".as_bytes(), Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".as_bytes()));
const REGISTRY_ATTEMPTS: usize = 100;

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    binary: BinaryOptions,
    /// An earlier Vltava binary, whose plain topic is measured too.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// The timed rounds of each topic.
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// Divides the number of requests by this number; not for publication.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1000))]
    shrink: u64,
    #[command(flatten)]
    scratch: ScratchOptions,
}

struct Load {
    name: &'static str,
    records: usize,
    codec: Codec,
    has_header: bool,
    /// In each round.
    requests: u64,
}

const LOADS: [Load; 4] = [
    Load { name: "One record in a request", records: 1, codec: Codec::None, has_header: false, requests: 100_000 },
    Load { name: "150 records", records: 150, codec: Codec::None, has_header: false, requests: 15_000 },
    Load { name: "150 records, lz4", records: 150, codec: Codec::Lz4, has_header: false, requests: 15_000 },
    Load { name: "90 records with a header", records: 90, codec: Codec::None, has_header: true, requests: 15_000 },
];

/// A node with a registry.
struct Node {
    vltava: Vltava,
    server: Server,
    registry_url: String,
}

/// Runs the benchmarks and prints a table.
pub fn run(options: &Options) -> Result<(), Failure> {
    let scratch = options.scratch.create()?;
    let node = Node::start(options.binary.measured()?, &scratch)?;
    let baseline = options.baseline.as_deref().map(|binary| Node::start(options.binary.find(binary)?, &scratch));
    let baseline = baseline.transpose()?;

    let mut topics = vec![(&node, false), (&node, true)];
    topics.extend(baseline.as_ref().map(|baseline| (baseline, false)));
    println!("| Load | Plain, ns a record | Validated to plain (target 1.05) | Plain to baseline (target 1.00) |");
    println!("|---|--:|--:|--:|");
    for load in &LOADS {
        let batch = load.batch()?;
        let mut times = vec![Vec::new(); topics.len()];
        for round in 0..options.rounds as usize {
            // Each topic is first equally often, because a round pays for the deletion of the previous one's files.
            for index in (0..topics.len()).map(|step| (round + step) % topics.len()) {
                let (node, is_validated) = topics[index];
                times[index].push(node.nanos_per_record(
                    &scratch,
                    &batch,
                    load.requests / options.shrink,
                    is_validated,
                )?);
            }
        }

        let ratio = |a: &[f64], b: &[f64]| format!("{:.3}", median(a.iter().zip(b).map(|(a, b)| a / b).collect()));
        let to_baseline = times.get(2).map_or_else(String::new, |earlier| ratio(&times[0], earlier));
        let plain = number(median(times[0].clone()));
        println!("| {} | {plain} | {} | {to_baseline} |", load.name, ratio(&times[1], &times[0]));
    }
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

impl Load {
    fn batch(&self) -> Result<Bytes, Failure> {
        let mut builder = BatchBuilder::new(0).compression(Compression::new(self.codec));
        let headers = Vec::from_iter(self.has_header.then_some(TRACE_HEADER));
        for index in 0..self.records as u64 {
            let [user, order] = [index, !index].map(|seed| seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let mut value = PREFIX.to_vec();
            value.extend(format!("{user:016x} /products/1234/reviews {order:016x} https://example.com/search").bytes());
            value.resize(VALUE_BYTES, b' ');
            builder.append(loads::now_ms(), None, Some(&value), &headers);
        }
        Ok(builder.build()?)
    }
}

impl Node {
    fn start(vltava: Vltava, scratch: &Scratch) -> Result<Node, Failure> {
        let place = scratch.place("broker")?;
        let registry_url = format!("http://{}", place.tls_address());
        let settings = format!("vltava.registry.listener={registry_url}\n");
        let server = Server::start_with(&Program::Vltava(vltava.clone()), place, &settings)?;
        Ok(Node { vltava, server, registry_url })
    }

    /// The registry starts after the broker, so the first attempts can fail.
    fn register(&self, scratch: &Scratch, topic: &str) -> Result<(), Failure> {
        let file = scratch.directory().join("value.avsc");
        fs::write(&file, r#""bytes""#).within(file.display())?;
        let mut command = self.vltava.client_command();
        command.args(["schemas", "register", &format!("{topic}-value")]).arg(&file);
        command.args(["--registry", &self.registry_url]).stdin(Stdio::null());

        let mut error = Vec::new();
        for _ in 0..REGISTRY_ATTEMPTS {
            let output = command.output().within("vltava schemas register")?;
            if output.status.success() {
                return Ok(());
            }
            error = output.stderr;
            thread::sleep(Duration::from_millis(100));
        }
        Err(Failure::new(format!("cannot register a schema: {}", String::from_utf8_lossy(&error))))
    }

    /// One round on a new topic. Its first requests are not timed, because they include the lookup.
    fn nanos_per_record(
        &self,
        scratch: &Scratch,
        batch: &Bytes,
        requests: u64,
        is_validated: bool,
    ) -> Result<f64, Failure> {
        let topic = scratch.topic();
        let mut connection = self.server.connect()?;
        self.register(scratch, &topic)?;
        let configs = Vec::from_iter(is_validated.then_some(("confluent.value.schema.validation", "true")));
        topics::order(&mut connection, &topic, 1, &configs)?;
        topics::await_leaders(&mut connection, &topic, 1)?;

        let mut frames = ProduceFrames::new(&topic, 1, batch, IN_FLIGHT)?;
        let mut send_windows = |count: u64| {
            for _ in 0..count {
                frames.send(&mut connection, IN_FLIGHT)?;
                (0..IN_FLIGHT).try_for_each(|_| frames.take_answer(&mut connection))?;
            }
            Ok::<(), Failure>(())
        };
        let windows = requests / IN_FLIGHT as u64;
        send_windows(1)?;
        let threads = Threads::OfProcesses(vec![self.server.pid()]);
        let meter = ThreadMeter::start(&threads)?;
        send_windows(windows)?;
        let cost = meter.stop()?;

        let records_per_window = BatchView::parse(batch)?.count() as u64 * IN_FLIGHT as u64;
        verify::partition(&mut connection, &topic, 0, (windows + 1) * records_per_window)?;
        topics::delete(&mut connection, &[topic], &self.server.data())?;
        Ok(cost.cpu_seconds * 1e9 / (windows * records_per_window) as f64)
    }
}
