//! `kafka-verifiable-share-consumer`: a share consumer for system tests, which prints its events as JSON lines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::{Parser, ValueEnum};
use client_commands::produce_consume::reading::write;
use runtime::Clock;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::pairs::set;
use terminal::stop::Stop;
use types::{Offset, TopicPartition};
use vltava_client::{ConfigChange, ConfigResource, ConfigResourceKind, Execution, ShareConsumer, ShareRecord};

use super::arguments::connect;
use super::console_share_consumer::{config, properties};
use super::printed::{Printed, failure};

const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// Read a topic in a share group, and print the consumer's events as JSON.
#[derive(Debug, Parser)]
pub(crate) struct VerifiableShareConsumer {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// The topic.
    #[arg(long)]
    topic: String,
    /// The share group.
    #[arg(long, value_name = "ID")]
    group_id: String,
    /// Exit after this many acknowledgements.
    #[arg(long, value_name = "RECORDS", allow_hyphen_values = true)]
    max_messages: Option<i64>,
    /// Print each record.
    #[arg(long)]
    verbose: bool,
    /// Every mode waits for the acknowledgements of a poll before the next one.
    #[arg(long, value_name = "MODE", default_value = "auto", value_parser = ["auto", "sync", "async"], ignore_case = true)]
    acknowledgement_mode: String,
    /// The acknowledgements, selected by the offset modulo their number. After a renewal, the next one applies.
    #[arg(long, value_name = "TYPE,…", value_delimiter = ',', ignore_case = true)]
    ack_pattern: Vec<Acknowledgement>,
    /// Set the group's `share.auto.offset.reset` first.
    #[arg(long, value_name = "STRATEGY")]
    offset_reset_strategy: Option<String>,
    /// A file with client properties.
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Acknowledgement {
    Accept,
    Release,
    Reject,
    Renew,
}

type Offsets = BTreeSet<Offset>;
/// The number of acknowledgements of each type.
type Counts = BTreeMap<String, usize>;

impl VerifiableShareConsumer {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        // A pattern with only renewals would never finish a record.
        let only_renews = self.ack_pattern.iter().all(|kind| *kind == Acknowledgement::Renew);
        if !self.ack_pattern.is_empty() && (only_renews || self.acknowledgement_mode.eq_ignore_ascii_case("auto")) {
            return Err(Failure::new(
                "--ack-pattern needs a type besides renew, and --acknowledgement-mode sync or async",
            ));
        }

        let mut pairs = properties(&self.bootstrap_server, self.command_config.clone(), &[])?;
        set(&mut pairs, "group.id", &self.group_id);
        let mut consumer = ShareConsumer::new(config(pairs)?)?;
        let mut stop = Stop::new()?;
        print("startup_complete", json!({})).await?;
        let mut result = tokio::select! {
            result = self.consume(&mut consumer) => result,
            () = stop.asked() => Ok(()),
        };

        let shutdown = async {
            let requested = print("shutdown_requested", json!({})).await;
            consumer.close().await.unwrap_or_else(|error| terminal::warn(&error.to_string()));
            requested.and(print("shutdown_complete", json!({})).await)
        };
        // The shutdown also runs after an error. `finish` returns `None` if a second signal or the end of the grace
        // period cuts it short, which is no failure.
        result = result.and(stop.finish(shutdown).await.unwrap_or(Ok(())));
        result.map(|()| Printed::new())
    }

    async fn set_offset_reset(&self, strategy: String) -> Result<(), Failure> {
        let no_controller = None;
        let admin = connect(Some(self.bootstrap_server.clone()), no_controller, self.command_config.clone()).admin()?;
        let group = ConfigResource::new(ConfigResourceKind::Group, self.group_id.as_str());
        let changes = vec![ConfigChange::set("share.auto.offset.reset", strategy.clone())];
        for result in admin.alter_configs([(group, changes)], Execution::Apply).await.into_values() {
            result.map_err(failure)?;
        }
        print("offset_reset_strategy_set", json!({ "offsetResetStrategy": strategy })).await
    }

    /// Polls, prints and acknowledges records until `--max-messages` acknowledgements have succeeded. A negative count
    /// means no limit.
    async fn consume(&self, consumer: &mut ShareConsumer) -> Result<(), Failure> {
        if let Some(strategy) = self.offset_reset_strategy.as_ref().filter(|strategy| !strategy.is_empty()) {
            self.set_offset_reset(strategy.to_lowercase()).await?;
        }
        consumer.subscribe([&self.topic]);
        let mut left = self.max_messages.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
        // Renewed records stay for another round.
        let mut records = Vec::new();
        let mut round = 0;
        while left > 0 {
            if records.is_empty() {
                records = consumer.poll(POLL_TIMEOUT).await?;
                round = 0;
                continue;
            }
            self.print_records(&records).await?;
            left = left.saturating_sub(self.acknowledge(consumer, &mut records, round).await?);
            round += 1;
        }
        Ok(())
    }

    /// Prints one event with the records' offsets by partition, and with `--verbose` also one for each record.
    async fn print_records(&self, records: &[ShareRecord]) -> Result<(), Failure> {
        let text = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        let mut offsets = BTreeMap::<i32, Offsets>::new();
        for record in records {
            let partition = record.partition.partition;
            offsets.entry(partition).or_default().insert(record.offset);
            if self.verbose {
                let fields = json!({
                    "key": text(&record.key), "value": text(&record.value),
                    "topic": self.topic, "partition": partition, "offset": record.offset,
                });
                print("record_data", fields).await?;
            }
        }
        let partitions: Vec<Value> = offsets.iter().map(|(number, offsets)| self.summary(*number, offsets)).collect();
        print("records_consumed", json!({ "count": records.len(), "partitions": partitions })).await
    }

    /// Acknowledges the records as `--ack-pattern` says, and prints one event for each partition. Only the renewed
    /// records stay in `records`: a renewal extends the acquisition lock, so they need another acknowledgement.
    /// `round` counts their earlier rounds, and moves them on to the pattern's next type.
    /// Returns the number of successful acknowledgements, including the renewals.
    async fn acknowledge(
        &self,
        consumer: &mut ShareConsumer,
        records: &mut Vec<ShareRecord>,
        round: usize,
    ) -> Result<usize, Failure> {
        let mut sent = BTreeMap::<TopicPartition, (Offsets, Counts)>::new();
        for record in std::mem::take(records) {
            // An empty pattern gives no index, and every record is then accepted.
            let index = (record.offset as usize + round).checked_rem(self.ack_pattern.len());
            let kind = index.map_or(Acknowledgement::Accept, |index| self.ack_pattern[index]);
            let (offsets, counts) = sent.entry(record.partition.clone()).or_default();
            offsets.insert(record.offset);
            *counts.entry(format!("{kind:?}").to_uppercase()).or_default() += 1;
            match kind {
                Acknowledgement::Accept => record.accept(),
                Acknowledgement::Release => record.release(),
                Acknowledgement::Reject => record.reject(),
                Acknowledgement::Renew => {
                    record.renew();
                    records.push(record);
                }
            }
        }

        // The commit sends the acknowledgements. Its error has a code for each partition that has failed.
        let errors = consumer.commit().await.err().map(|error| error.partitions).unwrap_or_default();
        let mut total = 0;
        for (key, (offsets, counts)) in sent {
            let error = errors.get(&key);
            let summary = self.summary(key.partition, &offsets);
            let mut fields = json!({ "count": offsets.len(), "partitions": [summary], "success": error.is_none() });
            match error {
                Some(code) => fields["error"] = json!(code.name()),
                None if self.ack_pattern.is_empty() => {}
                None => fields["ackTypeCounts"] = json!(counts),
            }
            total += if error.is_none() { offsets.len() } else { 0 };
            print("offsets_acknowledged", fields).await?;
        }
        Ok(total)
    }

    fn summary(&self, partition: i32, offsets: &Offsets) -> Value {
        json!({ "topic": self.topic, "partition": partition, "count": offsets.len(), "offsets": offsets })
    }
}

/// Prints one event as a line of JSON. It fails if standard output is closed, so that no record is accepted without
/// its event.
async fn print(name: &str, mut fields: Value) -> Result<(), Failure> {
    fields["timestamp"] = json!(Clock::system().now_ms());
    fields["name"] = json!(name);
    // On a terminal, `terminal::json` escapes the control characters that JSON allows in strings.
    let line = terminal::json(fields.to_string()) + "\n";
    if write(line.into_bytes()).await? { Ok(()) } else { Err(Failure::new("standard output is closed")) }
}
