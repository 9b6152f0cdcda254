//! `vltava bench …`: measures a cluster's performance from this machine.
//!
//! Each subcommand creates its own topic and deletes it afterwards. A topic named with `--topic` is used as it is and
//! kept. All traffic goes through the client library, as in an application. The harness in `bench/` compares Vltava
//! with Apache Kafka.
//!
//! | subcommand | measures |
//! |---|---|
//! | `produce` | records written a second, and how long each waits for its acknowledgement |
//! | `consume` | records read a second |
//! | `latency` | from the moment a record should be sent until a consumer has it |
//! | `connections` | clients that connect at once, and their first requests |
//! | `partitions` | how soon a topic of many partitions can be used |
//! | `groups` | how soon a group is stable after members join and leave |

mod connections;
mod consume;
mod groups;
mod latency;
mod partitions;
mod produce;
mod times;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use runtime::Random;
use terminal::connect::{Connect, block_on_workers};
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::parse;
use terminal::stop::Stop;
use types::Uuid;
use vltava_client::{Admin, Execution, NewTopic};

use self::times::Times;

/// Benchmark a cluster from this machine.
#[derive(Debug, Args)]
pub struct Bench {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Produce(produce::Produce),
    Consume(consume::Consume),
    Latency(latency::Latency),
    Connections(connections::Connections),
    Partitions(partitions::Partitions),
    Groups(groups::Groups),
}

impl Bench {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Bench { connect, verb } = self;
        // In a build that is only partly optimized, this says that the client may limit the results.
        terminal::quick_build::note_unoptimized(&["the benchmark's client"]);
        // This runtime has a worker thread, so the clients' tasks run beside the benchmark's own future.
        let report = block_on_workers(async {
            match verb {
                Verb::Produce(verb) => verb.run(&connect).await,
                Verb::Consume(verb) => verb.run(&connect).await,
                Verb::Latency(verb) => verb.run(&connect).await,
                Verb::Connections(verb) => verb.run(&connect).await,
                Verb::Partitions(verb) => verb.run(&connect).await,
                Verb::Groups(verb) => verb.run(&connect).await,
            }
        });
        terminal::end_progress();
        Ok(report?.print(connect.json)?)
    }
}

/// The benchmark's topic and client properties.
#[derive(Clone, Debug, Args)]
struct Subject {
    /// Use this existing topic. By default a temporary topic is created and then deleted.
    #[arg(long)]
    topic: Option<String>,
    /// Number of partitions of the temporary topic.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// A client property, such as acks=all or compression.type=lz4; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::setting)]
    client: Vec<(String, String)>,
}

impl Subject {
    /// The settings of a client: those of the connection, and on top what was given for this measurement.
    fn pairs(&self, connect: &Connect) -> Result<Vec<(String, String)>, Failure> {
        Ok(connect.settings(&self.client)?.pairs)
    }

    /// Runs the work on the topic. A topic that was created for it is deleted afterwards, also after an interruption.
    async fn with_topic<T>(
        &self,
        connect: &Connect,
        work: impl AsyncFnOnce(&str) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        match &self.topic {
            Some(topic) => work(topic).await,
            None => with_own_topic(connect, self.partitions, work).await,
        }
    }
}

/// Creates a temporary topic, runs the work on it and deletes the topic, also after a failure or a stop signal.
async fn with_own_topic<T>(
    connect: &Connect,
    partitions: i32,
    work: impl AsyncFnOnce(&str) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let admin = connect.admin()?;
    let name = format!("vltava-bench-{}", Uuid::from_random(Random::system().next_16()));
    let topic = NewTopic { partitions: Some(partitions), ..NewTopic::with_defaults(&name) };
    // `Stop` catches SIGINT and SIGTERM from here on, and `asked` completes once one has arrived. So a signal
    // during the creation does not end the process, and the topic is deleted too.
    let mut stop = Stop::new()?;
    create(&admin, topic).await?;
    let outcome = tokio::select! {
        () = stop.asked() => Err(Failure::new("interrupted; the temporary topic is deleted")),
        outcome = work(&name) => outcome,
    };
    for removed in admin.delete_topics([name]).await.into_values() {
        if let Err(error) = removed {
            terminal::warn(&format!("cannot delete the temporary topic: {error}"));
        }
    }
    outcome
}

async fn create(admin: &Admin, topic: NewTopic) -> Result<(), Failure> {
    // `Execution::Apply` creates the topic, instead of only validating the request.
    for created in admin.create_topics([topic], Execution::Apply).await.into_values() {
        created?;
    }
    Ok(())
}

/// Adds the rates per second to the text and to the JSON document.
fn rates(report: &mut Report, count: u64, bytes: u64, seconds: f64) {
    // Avoid a division by zero.
    let seconds = seconds.max(f64::MIN_POSITIVE);
    let records = count as f64 / seconds;
    let megabytes = bytes as f64 / seconds / 1e6;
    report.line(format!(
        "{} in {seconds:.2} s: {records:.0} records/s, {megabytes:.1} MB/s",
        terminal::output::counted(count, "record")
    ));
    report.set("records", count);
    report.set("seconds", seconds);
    report.set("records_per_second", records);
    report.set("megabytes_per_second", megabytes);
}
