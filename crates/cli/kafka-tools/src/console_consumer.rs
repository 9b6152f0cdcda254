//! `kafka-console-consumer`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args, Parser};
use client_commands::produce_consume::reading::{self, Ends, Outcome};
use runtime::Random;
use terminal::connect::warn_while_unreachable;
use terminal::exit::Failure;
use terminal::pairs::{default, properties, set};
use terminal::{login_file, parse};
use types::TopicPartition;
use vltava_client::{Consumer, ConsumerConfig};

use super::arguments::connect;
use super::formatter::Formatter;
use super::printed::Printed;

/// Print the records of topics.
#[derive(Debug, Parser)]
pub(crate) struct ConsoleConsumer {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// The topic.
    #[arg(long, conflicts_with = "include", required_unless_present = "include")]
    topic: Option<String>,
    /// A regular expression that selects the topics.
    #[arg(long, value_name = "REGEX")]
    include: Option<String>,
    /// The partition to consume. Starts at its end unless --offset or --from-beginning is given.
    #[arg(long, requires = "topic", conflicts_with = "group")]
    partition: Option<i32>,
    /// Where to start in the partition: earliest, latest or an offset.
    #[arg(long, requires = "partition", conflicts_with = "from_beginning", allow_hyphen_values = true)]
    offset: Option<String>,
    /// Start at the earliest offset if the group has no committed offset.
    #[arg(long)]
    from_beginning: bool,
    /// The group id [default: a generated unique id].
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Exit after this many records.
    #[arg(long, value_name = "RECORDS")]
    max_messages: Option<u64>,
    /// Exit if no record arrives for this many milliseconds.
    #[arg(long, value_name = "MS", allow_hyphen_values = true, value_parser = parse::millis::<i64>)]
    timeout_ms: Option<i64>,
    /// read_uncommitted or read_committed.
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// A file with consumer properties.
    #[arg(long, value_name = "FILE", alias = "consumer.config")]
    command_config: Option<PathBuf>,
    /// A consumer property; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair, action = ArgAction::Append, alias = "consumer-property")]
    command_property: Vec<(String, String)>,
    #[command(flatten)]
    formatting: Formatting,
    /// Skip a record that cannot be formatted instead of exiting.
    #[arg(long)]
    skip_message_on_error: bool,
    /// Report the consumer's shutdown on standard output.
    #[arg(long)]
    enable_systest_events: bool,
}

impl ConsoleConsumer {
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let formatter = self.formatting.formatter()?.for_standard_output();
        let config = self.config()?;
        // A group commits its offsets unless that was turned off, and then only for the records that were printed.
        let commits = config.auto_commit && self.partition.is_none();
        // So `reading::run` commits, and the consumer's own auto commit stays off.
        let mut consumer = Consumer::new(ConsumerConfig { auto_commit: false, ..config })?;
        warn_while_unreachable(consumer.admin());
        self.begin(&mut consumer)?;
        // A negative `--timeout-ms` means no timeout.
        let ends = Ends {
            count: self.max_messages,
            idle: self.timeout_ms.and_then(|ms| u64::try_from(ms).ok()).map(Duration::from_millis),
            ..Ends::default()
        };

        let skips = self.skip_message_on_error;
        let outcome = reading::run(consumer, ends, commits, async move |record, output| {
            // After an error, the output is cut back to this length, so that no part of the record is printed.
            let before = output.len();
            match formatter.print(record, output) {
                Ok(()) => Ok(()),
                Err(reason) if skips => {
                    output.truncate(before);
                    terminal::error(&format!("Error processing message, skipping this message: {reason}"));
                    Ok(())
                }
                Err(reason) => {
                    output.truncate(before);
                    Err(Failure::new(reason))
                }
            }
        })
        .await?;
        Ok(summary(outcome, self.enable_systest_events))
    }

    /// Subscribes to the topics, or with `--partition` assigns that partition and seeks to the start offset.
    fn begin(&self, consumer: &mut Consumer) -> Result<(), Failure> {
        let (Some(topic), Some(number)) = (&self.topic, self.partition) else {
            match (&self.topic, &self.include) {
                (Some(topic), _) => consumer.subscribe([topic.clone()])?,
                (None, Some(pattern)) => consumer.subscribe_pattern(pattern)?,
                (None, None) => return Err(Failure::new("Exactly one of --include/--topic is required.")),
            }
            return Ok(());
        };

        let partition = TopicPartition::new(topic.as_str(), number);
        consumer.assign([partition.clone()])?;
        let word = self.offset.as_deref().map(str::to_ascii_lowercase);
        match (word.as_deref(), self.from_beginning) {
            (Some("earliest"), _) | (None, true) => consumer.seek_to_beginning(&[partition])?,
            (Some("latest"), _) | (None, false) => consumer.seek_to_end(&[partition])?,
            (Some(text), _) => {
                let offset = text.parse().ok().filter(|offset: &i64| *offset >= 0).ok_or_else(|| {
                    Failure::new(format!(
                        "The provided offset value '{text}' is incorrect. Valid values are 'earliest', 'latest', or a \
                         non-negative long."
                    ))
                })?;
                consumer.seek(&partition, offset)?;
            }
        }
        Ok(())
    }

    /// The consumer's configuration: the file, then `--command-property`, then the flags and the defaults of Kafka's
    /// tool.
    fn config(&self) -> Result<ConsumerConfig, Failure> {
        // Unlike some admin tools, this one has no `--bootstrap-controller`.
        let no_controller = None;
        let connection = connect(Some(self.bootstrap_server.clone()), no_controller, self.command_config.clone());
        let mut pairs = connection.pairs()?;
        for (key, value) in &self.command_property {
            // `--bootstrap-server` takes precedence.
            if key != "bootstrap.servers" {
                set(&mut pairs, key, value);
            }
        }
        // Without a login in the properties, this adds that of the JAAS file that `KAFKA_OPTS` names.
        login_file::add_to_client(&mut pairs)?;

        let given = |pairs: &[(String, String)], key: &str| {
            pairs.iter().find(|(name, _)| name == key).map(|(_, value)| value.clone())
        };
        if let Some(reset) =
            given(&pairs, "auto.offset.reset").filter(|reset| self.from_beginning && reset != "earliest")
        {
            return Err(Failure::new(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={reset}', please remove one option"
            )));
        }
        // `default` sets a key only if it is not set yet, whereas `set` replaces its value.
        default(&mut pairs, "auto.offset.reset", if self.from_beginning { "earliest" } else { "latest" });

        if let Some(level) = &self.isolation_level {
            set(&mut pairs, "isolation.level", level);
        }
        // `vltava` is the default client id of all commands, and this tool has its own.
        pairs.retain(|(key, value)| !(key == "client.id" && value == "vltava"));
        default(&mut pairs, "client.id", "console-consumer");

        match (&self.group, given(&pairs, "group.id")) {
            (Some(group), Some(other)) if *group != other => {
                return Err(Failure::new(format!(
                    "The group ids provided in different places (directly using '--group', via '--command-property', or via \
                     '--command-config') do not match. Detected group ids: '{group}', '{other}'"
                )));
            }
            (Some(group), _) => set(&mut pairs, "group.id", group),
            (None, Some(_)) => {}
            (None, None) => {
                // This group is never used again, so its offsets would only be clutter.
                set(&mut pairs, "group.id", &format!("console-consumer-{}", Random::system().next_u64() % 100_000));
                default(&mut pairs, "enable.auto.commit", "false");
            }
        }

        // `explain` rewords an error about `bootstrap.servers` so that it names the flag.
        let (config, warnings) = ConsumerConfig::from_properties(pairs).map_err(|error| connection.explain(&error))?;
        for warning in warnings.iter() {
            terminal::warn(&warning.to_string());
        }
        Ok(config)
    }
}

/// The flags that select and configure a formatter.
#[derive(Debug, Args)]
pub(super) struct Formatting {
    /// The class name of one of Kafka's message formatters.
    #[arg(long, value_name = "CLASS", default_value = super::formatter::DEFAULT)]
    formatter: String,
    /// A formatter property: print.timestamp, print.key, print.offset, print.epoch, print.partition, print.headers,
    /// print.value, print.delivery, key.separator, line.separator, headers.separator, null.literal, *.deserializer; may
    /// be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::untrimmed_pair, action = ArgAction::Append, alias = "property")]
    formatter_property: Vec<(String, String)>,
    /// A file with formatter properties.
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// The class name of one of Kafka's deserializers, for keys.
    #[arg(long, value_name = "CLASS")]
    key_deserializer: Option<String>,
    /// The class name of one of Kafka's deserializers, for values.
    #[arg(long, value_name = "CLASS")]
    value_deserializer: Option<String>,
}

impl Formatting {
    /// The selected formatter. `--formatter-property` overrides the file, and the deserializer flags override both.
    pub(super) fn formatter(&self) -> Result<Formatter, Failure> {
        let mut properties = match &self.formatter_config {
            Some(file) => properties(file)?,
            None => Vec::new(),
        };
        for (key, value) in self.formatter_property.iter() {
            set(&mut properties, key, value);
        }
        let deserializers =
            [("key.deserializer", &self.key_deserializer), ("value.deserializer", &self.value_deserializer)];
        for (key, class) in deserializers {
            if let Some(class) = &class {
                set(&mut properties, key, class);
            }
        }
        Formatter::new(&self.formatter, &properties).map_err(Failure::new)
    }
}

/// The last lines of a console consumer.
pub(super) fn summary(outcome: Outcome, enable_systest_events: bool) -> Printed {
    let mut printed = Printed::new();
    if outcome.idle {
        printed.error("No record arrived within --timeout-ms");
    }
    // The reader of standard output has closed it, or has taken nothing more after Ctrl-C.
    if outcome.unread {
        printed.error("Unable to write to standard out, closing consumer.");
    }
    printed.error(format!("Processed a total of {} messages", outcome.printed));
    if enable_systest_events {
        printed.line("shutdown_complete");
    }
    printed
}
