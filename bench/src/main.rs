//! Benchmarks of whole brokers: Apache Kafka and Vltava side by side, interleaved, in one run; the result is ratios.
//!
//! ```text
//! run ── servers (started once) ── for each row: warm-up ── A B A B … ── report
//!                                              │
//!                          pages → quiet? → leg: topic → load between two looks at the meter → verify → delete
//! ```
//!
//! `rows.rs` is the table of everything that is measured, `loads/` does it, `raw/` is the client, `docs/explanation/benchmarks.md` the method. Apart from that,
//! `authorizer.rs` measures decisions on access without any server.
#![allow(
    clippy::disallowed_methods,
    reason = "a harness measures real time, starts real processes and reads the kernel's own files"
)]

mod authorizer;
mod balancer;
mod controller;
mod failure;
mod floors;
mod growth;
mod instructions;
mod jars;
mod lag;
mod leg;
mod loads;
mod machine;
mod meter;
mod mirror;
mod network;
mod pages;
mod proxy;
mod python;
mod raw;
mod report;
mod rows;
mod run;
mod schemas;
mod scratch;
mod serial;
mod servers;
mod slow_disk;
mod store;
mod tool;
mod verify;
mod warm_up;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::failure::Failure;
use crate::loads::cluster::own_producer;

/// Apache Kafka and Vltava side by side in one run.
#[derive(Parser)]
#[command(name = "bench", version)]
struct CommandLine {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Measures and prints the ratios.
    Run(Box<run::Options>),
    /// Regenerates the tables of a page from the files of `run --raw`.
    Publish(report::publish::Options),
    /// Lists the benchmarks with their figures and targets.
    List,
    /// Measures the cost of an authorization decision with 1, 100 and 10,000 ACLs.
    Authorizer,
    /// Measures how the balancer grows three brokers to five under load.
    Balancer(balancer::Options),
    /// Measures the controller alone in a large simulated cluster.
    Controller(controller::Options),
    /// Compares one step at the usual size and at ten times that, for each thing that piles up in a cluster.
    Growth(growth::Options),
    /// Counts the instructions of Produce requests on one node and on three, and of a fetch in a session; needs Valgrind.
    Instructions(instructions::Options),
    /// Measures the CPU time of the lag metrics with 20,000 groups.
    Lag(lag::Options),
    /// Measures the work that only one thread can do, and derives the limits for 16 and 64 cores.
    Serial(serial::Options),
    /// Measures tiered and diskless topics, and a restore.
    Store(store::Options),
    /// Measures a mirror against Apache's MirrorMaker 2.
    Mirror(mirror::Options),
    /// Measures the REST proxy against `vltava-client`, and its memory with 1,000 connections.
    Proxy(proxy::Options),
    /// Compares the CPU time of a topic with schema validation to that of a plain one.
    Schemas(schemas::Options),
    /// Measures Streams for Python against Quix Streams and Faust.
    #[command(disable_help_flag = true)]
    Python(python::Options),
    /// The `vltava-client` producer of the failover benchmarks.
    #[command(hide = true)]
    Producer(own_producer::Options),
    /// Fetches Apache Kafka from Maven Central.
    KafkaJars {
        /// Where the jars go.
        #[arg(long, default_value = jars::DEFAULT_DIRECTORY)]
        into: PathBuf,
    },
}

fn main() -> ExitCode {
    match perform(CommandLine::parse().verb) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("bench: {failure}");
            ExitCode::FAILURE
        }
    }
}

fn perform(verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Run(options) => run::run(&options),
        Verb::Publish(options) => report::publish::run(&options),
        Verb::List => {
            print!("{}", report::markdown::row_list());
            Ok(())
        }
        Verb::Authorizer => authorizer::run(),
        Verb::Balancer(options) => balancer::run(&options),
        Verb::Controller(options) => controller::run(&options),
        Verb::Growth(options) => growth::run(&options),
        Verb::Instructions(options) => instructions::run(&options),
        Verb::Lag(options) => lag::run(&options),
        Verb::Serial(options) => serial::run(&options),
        Verb::Store(options) => store::run(&options),
        Verb::Mirror(options) => mirror::run(&options),
        Verb::Proxy(options) => proxy::run(&options),
        Verb::Schemas(options) => schemas::run(&options),
        Verb::Python(options) => python::run(&options),
        Verb::Producer(options) => own_producer::run(&options),
        Verb::KafkaJars { into } => jars::fetch(&into),
    }
}
