//! `kafka-transactions`.

use clap::{Args, Parser, Subcommand};
use client_commands::transactions::beginning_at;
use runtime::Clock;
use terminal::exit::Failure;
use types::TopicPartition;
use vltava_client::{AbortTransaction, Admin, AdminError, OpenTransaction, TransactionFilter};

use super::arguments::Bootstrap;
use super::java;
use super::printed::{Printed, message};

/// Inspect and abort transactions.
#[derive(Debug, Parser)]
pub(crate) struct Transactions {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List transactions.
    List {
        /// Only transactions that have been open for longer than this many milliseconds.
        #[arg(long, value_name = "MS", allow_hyphen_values = true, value_parser = terminal::parse::millis::<i64>)]
        duration_filter: Option<i64>,
        /// Only ids that match this regular expression.
        #[arg(long, value_name = "REGEX")]
        transactional_id_pattern: Option<String>,
    },
    /// Describe a transactional id.
    Describe {
        /// The transactional id.
        #[arg(long, value_name = "ID")]
        transactional_id: String,
    },
    /// Describe the producers of a partition.
    DescribeProducers {
        /// A replica to query instead of the leader. Not supported: only the leader can be queried.
        #[arg(long, value_name = "ID")]
        broker_id: Option<i32>,
        /// The topic.
        #[arg(long)]
        topic: String,
        /// The partition.
        #[arg(long)]
        partition: i32,
    },
    Abort(Abort),
    FindHanging(FindHanging),
    /// Abort the open transaction of a transactional id, and fence its producer.
    #[command(name = "forceTerminateTransaction")]
    ForceTerminate {
        /// The transactional id.
        #[arg(long = "transactionalId", value_name = "ID")]
        transactional_id: String,
    },
}

/// Abort a hanging transaction.
#[derive(Debug, Args)]
struct Abort {
    /// The topic.
    #[arg(long)]
    topic: String,
    /// The partition.
    #[arg(long)]
    partition: i32,
    /// The transaction's first offset.
    #[arg(long, value_name = "OFFSET")]
    start_offset: Option<i64>,
    /// The producer's id.
    #[arg(long, value_name = "ID")]
    producer_id: Option<i64>,
    /// The producer's epoch.
    #[arg(long, value_name = "EPOCH")]
    producer_epoch: Option<i16>,
    /// The coordinator's epoch.
    #[arg(long, value_name = "EPOCH", allow_hyphen_values = true)]
    coordinator_epoch: Option<i32>,
}

/// Find hanging transactions.
#[derive(Debug, Args)]
struct FindHanging {
    /// Only partitions with a replica on this broker.
    #[arg(long, value_name = "ID")]
    broker_id: Option<i32>,
    /// The maximum transaction timeout, in minutes.
    #[arg(long, value_name = "MINUTES", default_value_t = 15, value_parser = terminal::parse::minutes::<i64>)]
    max_transaction_timeout: i64,
    /// Only this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Only this partition of the topic.
    #[arg(long)]
    partition: Option<i32>,
}

const MS_PER_MINUTE: i64 = 60_000;

impl Transactions {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let admin = self.bootstrap.connect().admin()?;
        let mut printed = Printed::new();
        match self.verb {
            Verb::List { duration_filter, transactional_id_pattern } => {
                // A negative duration means no filter.
                let open_longer_than_ms = duration_filter.filter(|ms| *ms >= 0);
                let filter =
                    TransactionFilter { open_longer_than_ms, transactional_id_pattern, ..TransactionFilter::default() };
                list(&admin, &filter, &mut printed).await?;
            }
            Verb::Describe { transactional_id } => describe(&admin, &transactional_id, &mut printed).await?,
            Verb::DescribeProducers { broker_id, topic, partition } => {
                let key = TopicPartition::new(topic.as_str(), partition);
                producers(&admin, &key, broker_id, &mut printed).await?;
            }
            Verb::ForceTerminate { transactional_id } => {
                for (id, fenced) in admin.fence_producers([transactional_id]).await {
                    fenced.map_err(|error| {
                        failed(&format!("Failed to force terminate transactionalId `{id}`"), &error)
                    })?;
                }
            }
            Verb::Abort(verb) => verb.run(&admin).await?,
            Verb::FindHanging(verb) => verb.run(&admin, &mut printed).await?,
        }
        Ok(printed)
    }
}

/// What failed, and why, in the form of Kafka's tool.
fn failed(what: &str, error: &AdminError) -> Failure {
    Failure::new(format!("{what}: {}", message(error)))
}

/// Prints the matching transactions. Fails if any broker has failed. An unknown coordinator is shown as -1.
async fn list(admin: &Admin, filter: &TransactionFilter, printed: &mut Printed) -> Result<(), Failure> {
    let failed = |error: &AdminError| failed("Failed to list transactions", error);
    let listed = admin.list_transactions(filter).await.map_err(|error| failed(&error))?;
    if let Some(error) = listed.failed.values().next() {
        return Err(failed(error));
    }
    let ids: Vec<&str> = listed.found.iter().map(|listed| listed.transactional_id.as_str()).collect();
    // The listing lacks the coordinators, which only the descriptions have.
    let described = admin.describe_transactions(ids).await;
    let coordinator = |id: &str| described.get(id)?.as_ref().ok()?.coordinator;
    let rows = listed.found.iter().map(|transaction| {
        let coordinator =
            coordinator(&transaction.transactional_id).map_or_else(|| "-1".to_owned(), |node| node.to_string());
        vec![
            transaction.transactional_id.clone(),
            coordinator,
            transaction.producer_id.to_string(),
            transaction.state.clone(),
        ]
    });
    printed.table(&["TransactionalId", "Coordinator", "ProducerId", "TransactionState"], &rows.collect::<Vec<_>>());
    Ok(())
}

/// Prints the state of one transactional id as a table with one row.
async fn describe(admin: &Admin, id: &str, printed: &mut Printed) -> Result<(), Failure> {
    let now_ms = Clock::system().now_ms();
    for outcome in admin.describe_transactions([id]).await.into_values() {
        let transaction = outcome.map_err(|error| {
            failed(&format!("Failed to describe transaction state of transactional-id `{id}`"), &error)
        })?;
        let or_none = |value: Option<i64>| value.map_or_else(|| "None".to_owned(), |value| value.to_string());
        // Kafka's tool prints the partitions in the order of a Java hash map.
        let partitions: Vec<String> =
            java::partitions(transaction.partitions).iter().map(ToString::to_string).collect();
        let row = vec![
            transaction.coordinator.unwrap_or(-1).to_string(),
            id.to_owned(),
            transaction.producer_id.to_string(),
            transaction.producer_epoch.to_string(),
            transaction.state,
            transaction.timeout_ms.to_string(),
            or_none(transaction.start_time_ms),
            or_none(transaction.start_time_ms.map(|start| now_ms - start)),
            partitions.join(","),
        ];
        let header = [
            "CoordinatorId",
            "TransactionalId",
            "ProducerId",
            "ProducerEpoch",
            "TransactionState",
            "TransactionTimeoutMs",
            "CurrentTransactionStartTimeMs",
            "TransactionDurationMs",
            "TopicPartitions",
        ];
        printed.table(&header, &[row]);
    }
    Ok(())
}

/// Prints the producers that the partition's leader knows. `broker` is the value of `--broker-id`, which must name that
/// leader, because `Admin::describe_producers` cannot query a follower.
async fn producers(
    admin: &Admin,
    key: &TopicPartition,
    broker: Option<i32>,
    printed: &mut Printed,
) -> Result<(), Failure> {
    // A failed lookup leaves the leader unknown, which matters only with `--broker-id`.
    let leader = admin.describe_topics([&*key.topic]).await.remove(&*key.topic);
    let leader = leader.and_then(Result::ok).and_then(|topic| {
        topic
            .partitions
            .iter()
            .find(|partition| partition.partition == key.partition)
            .and_then(|partition| partition.leader)
    });
    if broker.is_some() && broker != leader {
        return Err(Failure::new(format!("--broker-id: only the leader of {key} can be queried; remove the flag")));
    }

    // There is one outcome, for the one partition.
    for outcome in admin.describe_producers([key.clone()]).await.into_values() {
        let found = outcome
            .map_err(|error| failed(&format!("Failed to describe producers for partition {key} on leader"), &error))?;
        // An unknown coordinator epoch is shown as -1, and a producer without an open transaction has `None`.
        let rows = found.into_iter().map(|producer| {
            vec![
                producer.producer_id.to_string(),
                producer.producer_epoch.to_string(),
                producer.coordinator_epoch.unwrap_or(-1).to_string(),
                producer.last_sequence.to_string(),
                producer.last_timestamp_ms.to_string(),
                producer.transaction_start_offset.map_or_else(|| "None".to_owned(), |offset| offset.to_string()),
            ]
        });
        let header = [
            "ProducerId",
            "ProducerEpoch",
            "LatestCoordinatorEpoch",
            "LastSequence",
            "LastTimestamp",
            "CurrentTransactionStartOffset",
        ];
        printed.table(&header, &rows.collect::<Vec<_>>());
    }
    Ok(())
}

impl Abort {
    /// Aborts the transaction that starts at `--start-offset`, or that of the named producer.
    async fn run(&self, admin: &Admin) -> Result<(), Failure> {
        let partition = TopicPartition::new(self.topic.as_str(), self.partition);
        let abort = match (self.start_offset, self.producer_id) {
            // `beginning_at` finds the open transaction in the partition's producer state.
            (Some(offset), _) => beginning_at(admin, &partition, offset)
                .await
                .map_err(|error| {
                    failed(&format!("Failed to validate producer state for partition {partition}"), &error)
                })?
                .ok_or_else(|| {
                    Failure::new(format!(
                        "Could not find any open transactions starting at offset {offset} on partition {partition}"
                    ))
                })?,
            (None, Some(producer_id)) => {
                let missing = |flag: &str| Failure::new(format!("Missing required argument --{flag}"));
                // A negative coordinator epoch becomes 0, the first one, so the broker's check of that epoch still
                // applies.
                AbortTransaction {
                    partition,
                    producer_id,
                    producer_epoch: self.producer_epoch.ok_or_else(|| missing("producer-epoch"))?,
                    coordinator_epoch: self.coordinator_epoch.ok_or_else(|| missing("coordinator-epoch"))?.max(0),
                }
            }
            (None, None) => {
                return Err(Failure::new(
                    "The transaction to abort must be identified either with --start-offset (for brokers on 3.0 or above) \
                     or with --producer-id, --producer-epoch, and --coordinator-epoch (for older brokers)",
                ));
            }
        };
        admin.abort_transaction(&abort).await.map_err(|error| {
            failed(
                &format!("Failed to abort the transaction of producer {} in {}", abort.producer_id, abort.partition),
                &error,
            )
        })
    }
}

impl FindHanging {
    /// Prints the open transactions that no coordinator tracks, and whose producer has not written for the maximum
    /// timeout.
    async fn run(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        if self.topic.is_none() && self.broker_id.is_none() {
            return Err(Failure::new(
                "The `find-hanging` command requires either --topic or --broker-id to limit the scope of the search",
            ));
        }
        if self.partition.is_some() && self.topic.is_none() {
            return Err(Failure::new("The --partition argument requires --topic to be provided"));
        }

        let now_ms = Clock::system().now_ms();
        let longest_ms = self.max_transaction_timeout.saturating_mul(MS_PER_MINUTE);
        let partitions = self.partitions(admin).await?;
        let (hanging, failed) = admin.find_hanging_transactions(partitions, now_ms, longest_ms).await?;
        if let Some((key, error)) = failed.into_iter().next() {
            return Err(Failure::new(format!("Failed to describe producers of {key}: {}", message(&error))));
        }

        let rows = hanging.into_iter().map(|OpenTransaction { partition, producer }| {
            vec![
                partition.topic.to_string(),
                partition.partition.to_string(),
                producer.producer_id.to_string(),
                producer.producer_epoch.to_string(),
                producer.coordinator_epoch.unwrap_or(-1).to_string(),
                producer.transaction_start_offset.unwrap_or(-1).to_string(),
                producer.last_timestamp_ms.to_string(),
                ((now_ms - producer.last_timestamp_ms) / MS_PER_MINUTE).to_string(),
            ]
        });
        let header = [
            "Topic",
            "Partition",
            "ProducerId",
            "ProducerEpoch",
            "CoordinatorEpoch",
            "StartOffset",
            "LastTimestamp",
            "Duration(min)",
        ];
        printed.table(&header, &rows.collect::<Vec<_>>());
        Ok(())
    }

    /// The partitions to search: those of `--topic` or of all topics, narrowed by `--partition` or `--broker-id`.
    async fn partitions(&self, admin: &Admin) -> Result<Vec<TopicPartition>, Failure> {
        if let (Some(topic), Some(partition)) = (&self.topic, self.partition) {
            return Ok(vec![TopicPartition::new(topic.as_str(), partition)]);
        }
        let include_internal = true;
        let topics = client_commands::topics::named_or_all(admin, self.topic.as_slice(), include_internal).await?;
        let mut keys = Vec::new();
        for (name, outcome) in admin.describe_topics(topics).await {
            let described = outcome.map_err(|error| failed("Failed to describe topics", &error))?;
            let selected = described.partitions.iter();
            let selected =
                selected.filter(|partition| self.broker_id.is_none_or(|broker| partition.replicas.contains(&broker)));
            keys.extend(selected.map(|partition| TopicPartition::new(name.as_str(), partition.partition)));
        }
        Ok(keys)
    }
}
