//! `kafka-console-share-consumer`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Parser};
use client_commands::produce_consume::delivery::Delivery;
use client_commands::produce_consume::sharing::{self, Acknowledgement};
use terminal::exit::Failure;
use terminal::pairs::{self, Pairs, default, set};
use terminal::{login_file, parse};
use vltava_client::{ShareConsumer, ShareConsumerConfig, ShareRecord};

use super::arguments::connect;
use super::console_consumer::{Formatting, summary};
use super::printed::Printed;

/// The default group id and client id.
const DEFAULT_ID: &str = "console-share-consumer";

/// Print the records of a topic as a member of a share group.
#[derive(Debug, Parser)]
pub(crate) struct ConsoleShareConsumer {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// The topic.
    #[arg(long)]
    topic: String,
    /// The share group [default: console-share-consumer].
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Exit after this many records.
    #[arg(long, value_name = "RECORDS", allow_hyphen_values = true)]
    max_messages: Option<i64>,
    /// Exit if no record arrives for this many milliseconds.
    #[arg(long, value_name = "MS", allow_hyphen_values = true, value_parser = parse::millis::<i64>)]
    timeout_ms: Option<i64>,
    /// Reject each record instead of accepting it.
    #[arg(long, conflicts_with = "release")]
    reject: bool,
    /// Release each record instead of accepting it.
    #[arg(long)]
    release: bool,
    /// Reject a record that cannot be formatted instead of exiting.
    #[arg(long)]
    reject_message_on_error: bool,
    /// A file with consumer properties.
    #[arg(long, value_name = "FILE", alias = "consumer-config")]
    command_config: Option<PathBuf>,
    /// A consumer property; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair, action = ArgAction::Append, alias = "consumer-property")]
    command_property: Vec<(String, String)>,
    #[command(flatten)]
    formatting: Formatting,
    /// Report the consumer's shutdown on standard output.
    #[arg(long)]
    enable_systest_events: bool,
}

impl ConsoleShareConsumer {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        // The formatter escapes control characters if standard output is a terminal.
        let formatter = self.formatting.formatter()?.for_standard_output();
        // A negative count or timeout means no limit.
        let count = self.max_messages.and_then(|count| u64::try_from(count).ok());
        let mut pairs = properties(&self.bootstrap_server, self.command_config.clone(), &self.command_property)?;
        if let (Some(group), Some(other)) = (self.group.as_deref(), pairs::value(&pairs, "group.id"))
            && group != other
        {
            return Err(Failure::new(format!("--group is '{group}' but `group.id` is '{other}': remove one of them")));
        }

        // `default` sets a key only if the user's properties lack it.
        default(&mut pairs, "group.id", self.group.as_deref().unwrap_or(DEFAULT_ID));
        default(&mut pairs, "client.id", DEFAULT_ID);
        if count.is_some() {
            // In this mode, a fetch acquires no more records than it requests, instead of whole batches. Other members
            // cannot get an acquired record, even if this consumer exits before it prints it.
            default(&mut pairs, "share.acquire.mode", "record_limit");
        }

        let mut consumer = ShareConsumer::new(config(pairs)?)?;
        consumer.subscribe([&self.topic]);

        let timeout = self.timeout_ms.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis);
        // `sharing::run` calls `is_idle` after each empty poll, and ends if it returns true. It acknowledges each
        // record as `print` says.
        let is_idle = async |_: &ShareConsumer, idle: Duration| Ok(timeout.is_some_and(|timeout| idle >= timeout));
        let print = async |record: &ShareRecord, output: &mut Vec<u8>| {
            let before = output.len();
            let printed = formatter.print_delivery(record, Some(record.delivery_count()), output);
            // After an error, no part of the record stays in the output.
            match printed.inspect_err(|_| output.truncate(before)) {
                Ok(()) if self.reject => Ok(Acknowledgement::Reject),
                Ok(()) if self.release => Ok(Acknowledgement::Release),
                Ok(()) => Ok(Acknowledgement::Accept),
                Err(reason) if self.reject_message_on_error => {
                    terminal::error(&format!("Error processing message, rejecting this message: {reason}"));
                    Ok(Acknowledgement::Reject)
                }
                Err(reason) => Err(Failure::new(reason)),
            }
        };
        // `summary` makes the closing lines, such as the number of processed records.
        Ok(summary(sharing::run(consumer, count, Delivery::Written, is_idle, print).await?, self.enable_systest_events))
    }
}

/// The properties of `--command-config` and `--command-property`, without a default client id.
pub(super) fn properties(server: &str, file: Option<PathBuf>, more: &[(String, String)]) -> Result<Pairs, Failure> {
    let no_controller = None;
    let mut pairs = connect(Some(server.to_owned()), no_controller, file).pairs()?;
    // `vltava` is the default client id, which the caller replaces with that of its tool.
    pairs.retain(|(key, value)| !(key == "client.id" && value == "vltava"));
    for (key, value) in more.iter().filter(|(key, _)| key != "bootstrap.servers") {
        set(&mut pairs, key, value);
    }
    // Without a login in the properties, this adds that of the JAAS file that `KAFKA_OPTS` names.
    login_file::add_to_client(&mut pairs)?;
    Ok(pairs)
}

pub(super) fn config(pairs: Pairs) -> Result<ShareConsumerConfig, Failure> {
    let (config, warnings) = ShareConsumerConfig::from_properties(pairs)?;
    for warning in warnings.iter() {
        terminal::warn(&warning.to_string());
    }
    Ok(config)
}
