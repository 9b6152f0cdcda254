//! `vltava transactions list|describe|abort|find-hanging`.

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use runtime::Clock;
use serde_json::{Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash, time};
use terminal::parse;
use types::{ErrorCode, TopicPartition};
use vltava_client::{AbortTransaction, Admin, AdminError, OpenTransaction, TransactionFilter};

use crate::groups::partitions_of;
use crate::topics;

/// Inspect and abort transactions.
#[derive(Debug, Args)]
pub struct Transactions {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    List(List),
    Describe(Describe),
    Abort(Abort),
    FindHanging(FindHanging),
}

/// List transactional ids and their states.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava transactions list
  vltava transactions list --state Ongoing --longer-than-ms 60000")]
struct List {
    /// Only transactions in this state; may be repeated.
    #[arg(long, value_name = "STATE", ignore_case = true)]
    state: Vec<State>,
    /// Only transactions of this producer id; may be repeated.
    #[arg(long, value_name = "ID")]
    producer_id: Vec<i64>,
    /// Only transactions that have been open for longer than this.
    #[arg(long, value_name = "MS", value_parser = terminal::parse::millis::<i64>)]
    longer_than_ms: Option<i64>,
    /// Only ids that match this regular expression.
    #[arg(long, value_name = "REGEX")]
    id_pattern: Option<String>,
}

/// Transaction states, with Kafka's names.
#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum State {
    Empty,
    Ongoing,
    PrepareCommit,
    PrepareAbort,
    CompleteCommit,
    CompleteAbort,
    Dead,
    PrepareEpochFence,
}

/// Describe transactional ids.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava transactions describe payments-1")]
struct Describe {
    /// Transactional ids.
    #[arg(required = true, value_name = "TRANSACTIONAL_ID")]
    ids: Vec<String>,
}

/// Abort a transaction in one partition, bypassing its coordinator.
#[derive(Debug, Args)]
#[command(after_help = "Use this only for transactions that `vltava transactions find-hanging` reports.
Aborting a live transaction loses records.

Examples:
  vltava transactions abort orders:0 --start-offset 4711
  vltava transactions abort orders:0 --producer-id 12 --producer-epoch 3 --coordinator-epoch 5")]
struct Abort {
    /// The partition.
    #[arg(value_name = "TOPIC:PARTITION", value_parser = parse::partition)]
    partition: TopicPartition,
    /// The transaction's first offset in the partition; it is used to look up the producer.
    #[arg(long, value_name = "OFFSET", required_unless_present = "producer_id")]
    start_offset: Option<i64>,
    /// The producer id.
    #[arg(long, value_name = "ID", conflicts_with = "start_offset", requires = "producer_epoch")]
    producer_id: Option<i64>,
    /// The producer's epoch.
    #[arg(long, value_name = "EPOCH", requires = "producer_id")]
    producer_epoch: Option<i16>,
    /// The transaction coordinator's epoch.
    #[arg(long, value_name = "EPOCH", requires = "producer_id")]
    coordinator_epoch: Option<i32>,
}

/// Find hanging transactions.
#[derive(Debug, Args)]
#[command(after_help = "A transaction is hanging if it has been open for longer than the maximum timeout
and no coordinator tracks it.

Examples:
  vltava transactions find-hanging
  vltava transactions find-hanging orders --longer-than-ms 900000")]
struct FindHanging {
    /// Topics, each with an optional list of partitions [default: all topics].
    #[arg(value_name = "TOPIC[:PARTITION,…]", value_parser = parse::topic_and_partitions)]
    topics: Vec<(String, Option<Vec<i32>>)>,
    /// Only transactions that have been open for longer than this.
    #[arg(long, value_name = "MS", default_value_t = 1_200_000, value_parser = terminal::parse::millis::<i64>)]
    longer_than_ms: i64,
}

impl Transactions {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let Transactions { connect, verb } = self;
        connect.run(async |admin| match verb {
            Verb::List(verb) => verb.run(&admin).await,
            Verb::Describe(verb) => verb.run(&admin).await,
            Verb::Abort(verb) => verb.run(&admin).await,
            Verb::FindHanging(verb) => verb.run(&admin).await,
        })
    }
}

impl List {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let filter = TransactionFilter {
            // The names of the variants are Kafka's.
            states: self.state.iter().map(|state| format!("{state:?}")).collect(),
            producer_ids: self.producer_id,
            open_longer_than_ms: self.longer_than_ms,
            transactional_id_pattern: self.id_pattern,
        };
        let listed = admin.list_transactions(&filter).await?;
        // These two note that the list may be incomplete: a coordinator's partition may have no leader, and brokers
        // omit the ids that the caller's ACLs hide.
        activity::stopped::note_coordinators(admin, types::TRANSACTION_STATE, "transactions").await;
        crate::hidden::note(admin, security::ResourceType::TransactionalId).await;

        let mut report = Report::new();
        let mut table = Table::new(&["TRANSACTIONAL ID", "PRODUCER", "STATE"]);
        let mut rows = Vec::new();
        for transaction in listed.found {
            table.row([
                transaction.transactional_id.clone(),
                transaction.producer_id.to_string(),
                transaction.state.clone(),
            ]);
            rows.push(json!({
                "transactional_id": transaction.transactional_id, "producer_id": transaction.producer_id, "state": transaction.state,
            }));
        }
        report.table(&table, "no transactions");
        report.set("transactions", Value::Array(rows));
        // `fail` adds the error to the report, which still shows what the other brokers have listed.
        for (node, error) in listed.failed.iter() {
            report.fail("broker", node, error);
        }
        Ok(report)
    }
}

impl Describe {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        let mut rows = Vec::new();
        for (id, outcome) in admin.describe_transactions(self.ids).await {
            match outcome {
                Err(error) => report.fail("transactional id", id, &error),
                Ok(transaction) => {
                    let partitions: Vec<String> = transaction.partitions.iter().map(ToString::to_string).collect();
                    report.line(format!(
                        "{id}  ({}, coordinator {})",
                        transaction.state,
                        dash(transaction.coordinator)
                    ));
                    report.line(format!(
                        "  producer    {} in epoch {}",
                        transaction.producer_id, transaction.producer_epoch
                    ));
                    report.line(format!("  timeout     {} ms", transaction.timeout_ms));
                    report.line(format!("  begun       {}", dash(transaction.start_time_ms.map(time::format))));
                    report.line(format!(
                        "  partitions  {}",
                        dash(Some(partitions.join(" ")).filter(|text| !text.is_empty()))
                    ));
                    let keys = transaction.partitions.iter();
                    let keys = keys.map(|key| json!({ "topic": *key.topic, "partition": key.partition }));
                    rows.push(json!({
                        "transactional_id": id, "state": transaction.state, "coordinator": transaction.coordinator,
                        "producer_id": transaction.producer_id, "producer_epoch": transaction.producer_epoch, "timeout_ms": transaction.timeout_ms,
                        "start_time_ms": transaction.start_time_ms, "partitions": keys.collect::<Vec<_>>(),
                    }));
                }
            }
        }
        report.set("transactions", Value::Array(rows));
        Ok(report)
    }
}

/// The transaction that begins at this offset, from the partition's producer state.
/// `None` if no open transaction begins there.
pub async fn beginning_at(
    admin: &Admin,
    partition: &TopicPartition,
    start_offset: i64,
) -> Result<Option<AbortTransaction>, AdminError> {
    let producers = admin.describe_producers([partition.clone()]).await.remove(partition);
    let producers = producers.unwrap_or(Ok(Vec::new()))?;
    let found = producers.into_iter().find(|producer| producer.transaction_start_offset == Some(start_offset));
    Ok(found.map(|producer| AbortTransaction {
        partition: partition.clone(),
        producer_id: producer.producer_id,
        // DescribeProducers reports the epoch in 32 bits, but a transaction marker has 16.
        producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
        // A producer without any marker gets the first coordinator epoch.
        coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
    }))
}

impl Abort {
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let partition_key = &self.partition;
        // The flags name either the producer or the start offset. The coordinator epoch -1 bypasses the broker's check
        // of that epoch.
        let named = self.producer_id.zip(self.producer_epoch).map(|(producer_id, producer_epoch)| AbortTransaction {
            partition: partition_key.clone(),
            producer_id,
            producer_epoch,
            coordinator_epoch: self.coordinator_epoch.unwrap_or(-1),
        });
        let abort = match (named, self.start_offset) {
            (Some(named), _) => Some(named),
            (None, Some(offset)) => beginning_at(admin, partition_key, offset).await?,
            (None, None) => None,
        };
        let Some(abort) = abort else {
            let offset = dash(self.start_offset);
            let hint = "`vltava transactions find-hanging` shows the start offsets";
            return Err(Failure::new(format!(
                "no open transaction starts at offset {offset} of {partition_key}: {hint}"
            )));
        };

        let mut report = Report::new();
        match admin.abort_transaction(&abort).await {
            Ok(()) => {
                report.line(format!("{partition_key}: aborted the transaction of producer {}", abort.producer_id))
            }
            Err(error) => report.fail("partition", partition_key, &error),
        }
        report.set("partition", json!({ "topic": *partition_key.topic, "partition": partition_key.partition }));
        report.set("producer_id", abort.producer_id);
        Ok(report)
    }
}

impl FindHanging {
    /// Searches the selected partitions, and reports the hanging transactions as a table and as JSON.
    async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        let include_internal = true;
        let topics = match self.topics.is_empty() {
            false => self.topics,
            true => {
                topics::named_or_all(admin, &[], include_internal).await?.into_iter().map(|name| (name, None)).collect()
            }
        };
        // `None` selects all partitions of a topic. The closure gets the topics that cannot be described.
        let partitions = partitions_of(admin, &topics, &mut |topic, error| report.fail("topic", topic, &error)).await;
        let now_ms = Clock::system().now_ms();
        // These are the open transactions that no coordinator tracks, and whose producer last wrote more than
        // `longer_than_ms` ago. `failed` has the partitions that could not be queried.
        let (hanging, failed) = admin.find_hanging_transactions(partitions, now_ms, self.longer_than_ms).await?;
        for (key, error) in failed {
            // A partition that was deleted during the search has no transactions.
            if error.code() != Some(ErrorCode::UnknownTopicOrPartition) {
                report.fail("partition", key, &error);
            }
        }

        let mut table = Table::new(&["TOPIC", "PARTITION", "START OFFSET", "PRODUCER", "EPOCH", "LAST WRITTEN"]);
        for OpenTransaction { partition, producer } in &hanging {
            table.row([
                partition.topic.to_string(),
                partition.partition.to_string(),
                dash(producer.transaction_start_offset),
                producer.producer_id.to_string(),
                producer.producer_epoch.to_string(),
                time::format(producer.last_timestamp_ms),
            ]);
        }
        report.table(&table, "no hanging transactions");
        let rows = hanging.iter().map(|OpenTransaction { partition, producer }| {
            json!({
                "topic": *partition.topic, "partition": partition.partition,
                "start_offset": producer.transaction_start_offset, "producer_id": producer.producer_id,
                "producer_epoch": producer.producer_epoch, "coordinator_epoch": producer.coordinator_epoch,
                "last_timestamp_ms": producer.last_timestamp_ms,
            })
        });
        report.set("transactions", rows.collect::<Vec<_>>());
        Ok(report)
    }
}
