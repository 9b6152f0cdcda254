//! Checks that a step costs what it changes: for each thing that can pile up in a cluster, the broker's CPU time for
//! one step beside the usual number of them, and beside ten times as many. Each row has a broker of its own.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use batch::BatchBuilder;
use clap::{Args, ValueEnum};
use security::{Acl, Granted, Operation, PatternType, Permission, ResourceType};
use types::TopicPartition;
use vltava_client::{
    AclFilter, Admin, AdminConfig, CommittedOffset, ConfigChange, ConfigResource, ConfigResourceKind, Each, Execution,
    NewTopic, Producer, ProducerConfig, ProducerRecord, QuotaEntity, QuotaEntityKind, ScramChange, ScramMechanism,
};

use crate::failure::{Failure, Within};
use crate::loads::now_ms;
use crate::machine;
use crate::raw::produce::{self, Acks, ProduceFrames};
use crate::raw::topics;
use crate::report::markdown::number;
use crate::scratch::Scratch;
use crate::servers::vltava::BinaryOptions;
use crate::servers::{Program, Server};

const SETTINGS: &str = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
                        super.users=User:ANONYMOUS\n\
                        log.cleaner.backoff.ms=500\n";
const ITEMS_PER_REQUEST: usize = 1_000;
/// The topic of the rows that need one.
const TOPIC: &str = "t";
/// With this, each batch of `RECORD_BYTES` gets a segment.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "1024");
const RECORD_BYTES: usize = 600;
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);

/// What is measured.
#[derive(Args, Debug)]
pub struct Options {
    #[command(flatten)]
    binary: BinaryOptions,
    /// The rows to measure; all without this.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Row>,
    /// How many times the usual size the second one is.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(2..=1000))]
    factor: u16,
    /// Divides the sizes by this number.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    shrink: u16,
    /// The steps of one measurement. CPU time has ticks of 10 ms, so fewer steps give noise.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..))]
    steps: u16,
    /// Where the brokers keep their data.
    #[arg(long, default_value = "target/bench")]
    data: PathBuf,
    /// The first port.
    #[arg(long, default_value_t = 19092)]
    port: u16,
}

/// What piles up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Row {
    Acls,
    Quotas,
    Users,
    Topics,
    TopicConfigs,
    GroupConfigs,
    Groups,
    GroupsAndTopic,
    TransactionalIds,
    Producers,
    Aborts,
    Segments,
    CompactedLogs,
}

impl Row {
    /// What piles up, its usual number, and the step.
    fn describe(self) -> (&'static str, usize, &'static str) {
        match self {
            Row::Acls => ("ACLs", 10_000, "create and delete one"),
            Row::Quotas => ("Client quotas", 2_000, "change one"),
            Row::Users => ("SCRAM users", 1_000, "change and describe one"),
            Row::Topics => ("Topics", 2_000, "create and delete one"),
            Row::TopicConfigs => ("Topics with configs", 2_000, "change `min.insync.replicas` of one"),
            Row::GroupConfigs => ("Groups with configs", 1_000, "change one"),
            Row::Groups => ("Groups with offsets", 5_000, "commit an offset"),
            Row::GroupsAndTopic => ("Groups with offsets", 5_000, "create and delete a topic"),
            Row::TransactionalIds => ("Transactional ids", 5_000, "initialize one"),
            Row::Producers => ("Producers of a partition", 5_000, "commit a transaction"),
            Row::Aborts => ("Aborted transactions", 5_000, "abort another"),
            Row::Segments => ("Segments of a log", 1_000, "roll one"),
            Row::CompactedLogs => ("Compacted logs", 200, "compact one"),
        }
    }
}

/// Runs the benchmarks and prints a table.
pub fn run(options: &Options) -> Result<(), Failure> {
    let program = Program::Vltava(options.binary.measured()?);
    machine::raise_open_files_limit();
    let scratch = Scratch::create(&options.data, options.port, None)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let shrink = usize::from(options.shrink);
    let steps = usize::from(options.steps);

    println!("| What piles up | Step | Usual size | CPU, µs | Larger size | CPU, µs | Ratio |");
    println!("|---|---|--:|--:|--:|--:|--:|");
    for &row in Row::value_variants().iter().filter(|row| options.rows.is_empty() || options.rows.contains(row)) {
        let (what, usual, step) = row.describe();
        let sizes = [usual / shrink, usual / shrink * usize::from(options.factor)];
        let server = Server::start_with(&program, scratch.place(&format!("{row:?}"))?, SETTINGS)?;
        let [small, large] = runtime.block_on(measure(row, &server, sizes, steps)).within(what)?;

        let ratio = if small > 0.0 { format!("{}x", number(large / small)) } else { "too short".to_owned() };
        let figures = [sizes[0] as f64, small, sizes[1] as f64, large].map(number).join(" | ");
        println!("| {what} | {step} | {figures} | {ratio} |");
    }
    Ok(())
}

/// The microseconds of one step at each size.
async fn measure(row: Row, server: &Server, sizes: [usize; 2], steps: usize) -> Result<[f64; 2], Failure> {
    let load = Load::new(row, server).await?;
    let mut costs = [0.0; 2];
    let mut present = 0;
    for (cost, size) in costs.iter_mut().zip(sizes) {
        while present < size {
            let end = size.min(present + ITEMS_PER_REQUEST);
            load.add(present..end).await?;
            present = end;
        }

        let before = machine::process_cpu_seconds(server.pid())?;
        let done = load.steps(size, steps).await?;
        *cost = (machine::process_cpu_seconds(server.pid())? - before) * 1e6 / done as f64;
    }
    Ok(costs)
}

struct Load<'a> {
    row: Row,
    server: &'a Server,
    admin: Admin,
    producer: Producer,
}

impl Load<'_> {
    async fn new(row: Row, server: &Server) -> Result<Load<'_>, Failure> {
        let address = server.address().to_string();
        let bootstrap = ("bootstrap.servers", address.as_str());
        let admin = Admin::new(AdminConfig::from_properties([bootstrap])?.0)?;
        let settings = [bootstrap, ("transactional.id", "measured"), ("linger.ms", "0")];
        let producer = Producer::new(ProducerConfig::from_properties(settings)?.0)?;

        let configs: &[_] = if row == Row::Segments { &[SMALL_SEGMENTS] } else { &[] };
        topics::order(&mut server.connect()?, TOPIC, 1, configs)?;
        topics::await_leaders(&mut server.connect()?, TOPIC, 1)?;
        if matches!(row, Row::Producers | Row::Aborts) {
            producer.init_transactions().await?;
        }
        Ok(Load { row, server, admin, producer })
    }

    /// Adds the items with these numbers.
    async fn add(&self, numbers: Range<usize>) -> Result<(), Failure> {
        match self.row {
            Row::Acls => check(self.admin.create_acls(numbers.map(acl)).await),
            Row::Topics | Row::TopicConfigs | Row::CompactedLogs => self.create_topics(numbers).await,
            Row::Groups | Row::GroupsAndTopic => self.commit_offsets(numbers).await,
            Row::Producers => numbers.into_iter().try_for_each(|id| self.write_as_producer(id)),
            Row::Quotas | Row::Users | Row::GroupConfigs | Row::TransactionalIds | Row::Aborts | Row::Segments => {
                self.set(numbers, 0).await
            }
        }
    }

    /// Takes about `count` steps beside `size` items, and returns their number.
    async fn steps(&self, size: usize, count: usize) -> Result<usize, Failure> {
        if self.row == Row::CompactedLogs {
            return self.compact_all(size).await.map(|()| size);
        }
        // Each of these steps adds an item, and the size must not double.
        let count = if matches!(self.row, Row::Segments | Row::Aborts) { count.min(size / 2) } else { count };
        for step in 0..count {
            let existing = step % size..step % size + 1;
            match self.row {
                Row::Acls => {
                    let acl = acl(size + step);
                    let name = Some(acl.name.to_string());
                    let principal = Some(acl.principal.to_string());
                    check(self.admin.create_acls([acl]).await)?;
                    check(self.admin.delete_acls([AclFilter { name, principal, ..AclFilter::default() }]).await)?;
                }
                Row::Topics | Row::GroupsAndTopic => {
                    self.create_topics(size + step..size + step + 1).await?;
                    check(self.admin.delete_topics([name(size + step)]).await)?;
                }
                Row::Groups => self.commit_offsets(existing).await?,
                Row::Users => {
                    self.set(existing, step).await?;
                    check(self.admin.describe_scram_credentials([name(step % size)]).await?)?;
                }
                _ => self.set(existing, size + step).await?,
            }
        }
        Ok(count)
    }

    /// Creates or changes items. Another `version` gives other values.
    async fn set(&self, numbers: Range<usize>, version: usize) -> Result<(), Failure> {
        let admin = &self.admin;
        let names = numbers.clone().map(name);
        match self.row {
            Row::Quotas => {
                let rate = vec![("producer_byte_rate".to_owned(), Some(1e6 + version as f64))];
                let quota = |user| (QuotaEntity([(QuotaEntityKind::User, Some(user))].into()), rate.clone());
                check(admin.alter_client_quotas(names.map(quota), Execution::Apply).await)
            }
            Row::Users => {
                let mechanism = ScramMechanism::Sha256;
                let user = |user| (user, ScramChange::Set { mechanism, password: "secret".into(), iterations: None });
                check(admin.alter_scram_credentials(names.map(user)).await)
            }
            Row::TopicConfigs | Row::GroupConfigs => {
                let (kind, change) = match self.row {
                    Row::TopicConfigs => (ConfigResourceKind::Topic, ("min.insync.replicas", 1 + version)),
                    _ => (ConfigResourceKind::Group, ("consumer.session.timeout.ms", 45_000 + version % 15_000)),
                };
                let change = vec![ConfigChange::set(change.0, change.1.to_string())];
                let changes = names.map(|name| (ConfigResource::new(kind, name), change.clone()));
                check(admin.alter_configs(changes, Execution::Apply).await)
            }
            Row::TransactionalIds => check(admin.fence_producers(names).await),
            Row::Segments => {
                let batch = produce::batch_of(1, RECORD_BYTES, now_ms())?;
                numbers.into_iter().try_for_each(|_| self.write(TOPIC, &batch))
            }
            _ => {
                for _ in numbers {
                    self.transact().await?;
                }
                Ok(())
            }
        }
    }

    async fn create_topics(&self, numbers: Range<usize>) -> Result<(), Failure> {
        let configs: &[(&str, &str)] = match self.row {
            Row::CompactedLogs => &[SMALL_SEGMENTS, ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0")],
            _ => &[("retention.ms", "3600000")],
        };
        let topic = |number| NewTopic {
            configs: configs.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect(),
            ..NewTopic::new(name(number), 1, 1)
        };
        check(self.admin.create_topics(numbers.map(topic), Execution::Apply).await)
    }

    async fn commit_offsets(&self, groups: Range<usize>) -> Result<(), Failure> {
        for group in groups.map(name) {
            let offset = (TopicPartition::new(TOPIC, 0), CommittedOffset::new(0));
            check(self.admin.alter_group_offsets(&group, [offset]).await?)?;
        }
        Ok(())
    }

    async fn transact(&self) -> Result<(), Failure> {
        self.producer.begin_transaction()?;
        self.producer.send(ProducerRecord::to(TOPIC).value("v")).await?.await?;
        if self.row == Row::Aborts {
            return Ok(self.producer.abort_transaction().await?);
        }
        Ok(self.producer.commit_transaction().await?)
    }

    fn write_as_producer(&self, number: usize) -> Result<(), Failure> {
        // The broker gives out ids from 0 on.
        let mut builder = BatchBuilder::new(0).producer(1_000_000 + number as i64, 0, 0);
        builder.append(now_ms(), None, Some(b"v"), &[]);
        self.write(TOPIC, &builder.build()?)
    }

    fn write(&self, topic: &str, batch: &bytes::Bytes) -> Result<(), Failure> {
        let mut connection = self.server.connect()?;
        let mut frames = ProduceFrames::to(topic, 0..1, batch, Acks::Leader, 1)?;
        frames.send(&mut connection, 1)?;
        frames.take_answer(&mut connection)
    }

    /// Closes a segment in each log, and waits until all are compacted.
    async fn compact_all(&self, logs: usize) -> Result<(), Failure> {
        let checkpoint = self.server.data().join("cleaner-offset-checkpoint");
        let read = || fs::read_to_string(&checkpoint).unwrap_or_default();
        let before = read();
        let before: std::collections::HashSet<&str> = before.lines().collect();

        let mut builder = BatchBuilder::new(0);
        builder.append(now_ms(), Some(b"key"), Some(&[0; RECORD_BYTES]), &[]);
        let batch = builder.build()?;
        topics::await_leaders(&mut self.server.connect()?, &name(logs - 1), 1)?;
        for topic in (0..logs).map(name) {
            self.write(&topic, &batch)?;
            self.write(&topic, &batch)?;
        }

        let deadline = Instant::now() + COMPACTION_TIMEOUT;
        while read().lines().filter(|line| line.starts_with("item-") && !before.contains(line)).count() < logs {
            if Instant::now() > deadline {
                return Err(Failure::new("the logs were not compacted in time"));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }
}

fn name(number: usize) -> String {
    format!("item-{number:07}")
}

fn acl(number: usize) -> Acl {
    Acl {
        kind: ResourceType::Topic,
        pattern: PatternType::Literal,
        name: name(number).into(),
        principal: format!("User:service-{}", number % 1_000).into(),
        host: "*".into(),
        operation: Granted::One(Operation::Read),
        permission: Permission::Allow,
    }
}

fn check<K, T>(results: Each<K, T>) -> Result<(), Failure> {
    Ok(results.into_values().try_for_each(|result| result.map(drop))?)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::{CommandLine, perform};

    #[test]
    #[ignore = "starts 13 brokers from the workspace's debug build"]
    fn every_row_runs() {
        let binary = std::env::current_exe().unwrap().ancestors().nth(2).unwrap().join("vltava");
        let data = std::env::temp_dir().join("vltava-growth");
        let size = ["--shrink", "100", "--steps", "10"];
        let paths = ["--vltava", binary.to_str().unwrap(), "--data", data.to_str().unwrap()];
        let words = ["bench", "growth", "--port", "29092"].into_iter().chain(size).chain(paths);
        perform(CommandLine::parse_from(words).verb).unwrap();
    }
}
