//! The CPU time that the lag metrics cost a broker with many groups, while Prometheus scrapes it.
//!
//! In each round, every group commits new offsets. That is the worst case, because the broker can reuse nothing that it
//! has found. The commits are not measured. The figure is all the CPU time of the broker in the minute after them.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use clap::Args;
use types::TopicPartition;
use vltava_client::{Admin, AdminConfig, CommittedOffset};

use crate::failure::Failure;
use crate::loads::now_ms;
use crate::machine;
use crate::raw::produce::{self, Acks, ProduceFrames};
use crate::raw::topics;
use crate::scratch::ScratchOptions;
use crate::servers::vltava::BinaryOptions;
use crate::servers::{Program, Server};

const TOPIC: &str = "t";
const RECORDS_PER_BATCH: usize = 10;
const SCRAPE_INTERVAL: Duration = Duration::from_secs(15);
const SCRAPES_PER_ROUND: usize = 4;
/// In percent of one core.
const TARGET: f64 = 2.0;

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    binary: BinaryOptions,
    /// The number of groups.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..))]
    groups: u32,
    /// The partitions that each group reads.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u16).range(1..))]
    partitions: u16,
    /// The measured minutes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    #[command(flatten)]
    scratch: ScratchOptions,
}

/// Runs the benchmark and prints a table. Fails if the mean misses the target.
pub fn run(options: &Options) -> Result<(), Failure> {
    let program = Program::Vltava(options.binary.measured()?);
    let scratch = options.scratch.create()?;
    let place = scratch.place("lag")?;
    // This broker has no TLS listener, so that port is free.
    let metrics_port = place.tls_port;
    let server = Server::start_with(&program, place, &format!("vltava.metrics.listener=127.0.0.1:{metrics_port}\n"))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let groups = options.groups as usize;
    fill(&server, options.partitions.into(), groups * usize::from(options.rounds))?;

    println!("| Round | Groups | Series | Omitted | CPU, % of a core |");
    println!("|--:|--:|--:|--:|--:|");
    let mut mean = 0.0;
    for round in 0..options.rounds {
        runtime.block_on(commit(&server, options, round))?;
        let started = Instant::now();
        let before = machine::process_cpu_seconds(server.pid())?;
        let mut page = String::new();
        for _ in 0..SCRAPES_PER_ROUND {
            std::thread::sleep(SCRAPE_INTERVAL);
            page = scrape(metrics_port)?;
        }
        let percent = (machine::process_cpu_seconds(server.pid())? - before) * 100.0 / started.elapsed().as_secs_f64();
        mean += percent / f64::from(options.rounds);

        let series = page.lines().filter(|line| line.starts_with("vltava_group_lag_records{")).count();
        let omitted = page.lines().find_map(|line| line.strip_prefix("vltava_group_lag_omitted_series ")?.parse().ok());
        let omitted: usize = omitted.unwrap_or(0);
        println!("| {} | {groups} | {series} | {omitted} | {percent:.2} |", round + 1);
        if round + 1 == options.rounds && series + omitted != groups {
            return Err(Failure::new("the metrics do not cover all groups"));
        }
    }
    println!("\nThe mean is {mean:.2} % of a core, and the target is below {TARGET} %.");
    if mean < TARGET { Ok(()) } else { Err(Failure::new("the lag metrics miss their target")) }
}

/// Writes more than `records` records to each partition.
fn fill(server: &Server, partitions: i32, records: usize) -> Result<(), Failure> {
    topics::order(&mut server.connect()?, TOPIC, partitions, &[])?;
    topics::await_leaders(&mut server.connect()?, TOPIC, partitions)?;
    let batch = produce::batch_of(RECORDS_PER_BATCH, 100, now_ms())?;
    let mut connection = server.connect()?;
    let mut frames = ProduceFrames::to(TOPIC, 0..partitions, &batch, Acks::Leader, 1)?;
    for _ in 0..=records / RECORDS_PER_BATCH {
        frames.send(&mut connection, 1)?;
        frames.take_answer(&mut connection)?;
    }
    Ok(())
}

/// Gives each group an offset of its own, which no group had in an earlier round.
async fn commit(server: &Server, options: &Options, round: u16) -> Result<(), Failure> {
    let address = server.address().to_string();
    let admin = Admin::new(AdminConfig::from_properties([("bootstrap.servers", address.as_str())])?.0)?;
    for group in 0..options.groups {
        let offset = i64::from(group) * i64::from(options.rounds) + i64::from(round);
        let partitions = 0..i32::from(options.partitions);
        let offsets = partitions.map(|number| (TopicPartition::new(TOPIC, number), CommittedOffset::new(offset)));
        let results = admin.alter_group_offsets(&format!("group-{group:07}"), offsets).await?;
        results.into_values().try_for_each(|result| result)?;
    }
    Ok(())
}

fn scrape(port: u16) -> Result<String, Failure> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(page)
}
