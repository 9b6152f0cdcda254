//! `kafka-console-producer`.

use std::io::IsTerminal;
use std::path::PathBuf;

use clap::{ArgAction, Parser};
use client_commands::produce_consume::line_format::LineFormat;
use client_commands::produce_consume::lines::{self, Source, Unread};
use client_commands::produce_consume::produce::CODECS;
use client_commands::produce_consume::sending::Sending;
use config::text::Content;
use terminal::exit::Failure;
use terminal::pairs::{default, properties, set};
use terminal::stop::Stop;
use terminal::{login_file, parse};
use vltava_client::ProducerConfig;

use super::arguments::connect;
use super::printed::Printed;

/// Write the lines of standard input to a topic.
#[derive(Debug, Parser)]
pub(crate) struct ConsoleProducer {
    /// The server to connect to.
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// The topic.
    #[arg(long)]
    topic: String,
    /// A file with producer properties.
    #[arg(long, value_name = "FILE", alias = "producer.config")]
    command_config: Option<PathBuf>,
    /// A producer property; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair, action = ArgAction::Append, alias = "producer-property")]
    command_property: Vec<(String, String)>,
    /// A line reader property: parse.key, key.separator, parse.headers, headers.delimiter, headers.separator,
    /// headers.key.separator, ignore.error, null.marker; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::untrimmed_pair, action = ArgAction::Append, alias = "property")]
    reader_property: Vec<(String, String)>,
    /// A file with line reader properties.
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
    /// The line reader class. Only org.apache.kafka.tools.LineMessageReader is supported.
    #[arg(long, value_name = "CLASS", default_value = LINE_READER)]
    line_reader: String,
    /// Wait for each record to be acknowledged before sending the next.
    #[arg(long)]
    sync: bool,
    /// The compression codec; gzip if the flag has no value.
    #[arg(long, value_name = "CODEC", num_args = 0..=1, default_missing_value = "gzip", value_parser = CODECS)]
    compression_codec: Option<String>,
    /// Batch size in bytes.
    #[arg(long, value_name = "BYTES")]
    batch_size: Option<String>,
    /// Batch size in bytes, if --batch-size is not given.
    #[arg(long, value_name = "BYTES")]
    max_partition_memory_bytes: Option<String>,
    /// Maximum number of retries for a batch.
    #[arg(long, value_name = "TIMES")]
    message_send_max_retries: Option<String>,
    /// Delay before a retry, in milliseconds.
    #[arg(long, value_name = "MS")]
    retry_backoff_ms: Option<String>,
    /// How long a batch waits for more records (linger.ms).
    #[arg(long, value_name = "MS")]
    timeout: Option<String>,
    /// The required acks: -1 or all, 0, 1.
    #[arg(long, value_name = "ACKS", allow_hyphen_values = true)]
    request_required_acks: Option<String>,
    /// Request timeout, in milliseconds.
    #[arg(long, value_name = "MS")]
    request_timeout_ms: Option<String>,
    /// Interval between metadata refreshes, in milliseconds.
    #[arg(long, value_name = "MS")]
    metadata_expiry_ms: Option<String>,
    /// How long a send may block for buffer memory or metadata, in milliseconds.
    #[arg(long, value_name = "MS")]
    max_block_ms: Option<String>,
    /// Buffer memory for unsent records, in bytes.
    #[arg(long, value_name = "BYTES")]
    max_memory_bytes: Option<String>,
    /// Size of the socket send buffer.
    #[arg(long, value_name = "BYTES")]
    socket_buffer_size: Option<String>,
}

const LINE_READER: &str = "org.apache.kafka.tools.LineMessageReader";
/// The default `linger.ms` of Kafka's tool.
const LINGER_MS: &str = "1000";

impl ConsoleProducer {
    /// Sends each line of standard input as a record, until the input ends or a stop signal arrives. It has no output,
    /// so the returned buffer of lines to print is empty.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        if self.line_reader != LINE_READER && self.line_reader != "kafka.tools.ConsoleProducer$LineMessageReader" {
            return Err(Failure::new(format!(
                "--line-reader {}: custom Java classes are not supported",
                self.line_reader
            )));
        }

        let format = self.format()?;
        let no_controller = None;
        // `connect` only collects the connection options. `connection.pairs` reads the file, and adds the server.
        let connection = connect(Some(self.bootstrap_server.clone()), no_controller, self.command_config.clone());
        let mut pairs = self.pairs(connection.pairs()?);
        // Without a login in the properties, this adds that of the JAAS file that `KAFKA_OPTS` names.
        login_file::add_to_client(&mut pairs)?;
        // `explain` names the flag in the error if the invalid key came from a flag.
        let (config, warnings) = ProducerConfig::from_properties(pairs).map_err(|error| connection.explain(&error))?;
        for warning in warnings.iter() {
            terminal::warn(&warning.to_string());
        }

        let max_request_size = config.max_request_size;
        // A send waits for a missing topic even if the brokers will not create it, instead of failing early.
        let waits_for_missing_topic = true;
        let mut sending = Sending::new(config, self.topic.clone(), waits_for_missing_topic)?;
        let prompt = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        // With `Content::Bytes`, a blank line is a record too. Only JSON input skips blank lines and warns of them.
        // A line that is too long for `max_request_size` arrives as `Unread::TooLong`.
        let no_blank_warning = None;
        let mut lines = lines::read(Source::Input { prompt }, Content::Bytes, no_blank_warning, max_request_size)?;
        // `Stop` listens for SIGINT, SIGTERM and SIGHUP. After one of them, the calls that take it wait only briefly
        // for the cluster.
        let mut stop = Stop::new()?;

        // The loop yields the failure that has ended it, or `None` at the end of the input and after a stop signal.
        let failed = loop {
            let line = tokio::select! {
                biased;
                () = stop.asked() => break None,
                line = lines.recv() => line,
            };
            let Some(line) = line else { break None };

            // The outer error is that of reading the line, and the inner one that of parsing it. A line that is too
            // long fails like a rejected record, and the other errors end the tool.
            let sent = match line.map(|line| format.record(&line.bytes, line.number)) {
                Ok(Ok(record)) => sending.send(&record, &mut stop).await,
                Err(Unread::TooLong(reason)) => Err(Failure::new(reason)),
                Ok(Err(reason)) | Err(Unread::Failed(reason)) => break Some(Failure::new(reason)),
            };
            // Without --sync, a record that fails does not stop the others, as in Kafka's tool.
            // With it, `settle` waits for the record's acknowledgement.
            let settled = match (sent, self.sync) {
                (Ok(()), true) => sending.settle(&mut stop).await,
                (outcome, _) => outcome,
            };
            match settled {
                Ok(()) => {}
                Err(failure) if self.sync => break Some(failure),
                Err(failure) => terminal::error(&failure.to_string()),
            }
        };

        // This waits for the records in flight, also after a failure. Their count is not printed.
        let (_, settled) = sending.end(&mut stop).await;
        match failed {
            Some(failure) => Err(failure),
            None => settled.map(|()| Printed::new()),
        }
    }

    /// The producer's properties: those of the file, then `--command-property`, then the flags. `--bootstrap-server` is
    /// never overridden.
    fn pairs(&self, mut pairs: Vec<(String, String)>) -> Vec<(String, String)> {
        for (key, value) in &self.command_property {
            if key != "bootstrap.servers" {
                set(&mut pairs, key, value);
            }
        }
        // `vltava` is the default client id of all commands, and this tool has its own.
        pairs.retain(|(key, value)| !(key == "client.id" && value == "vltava"));
        default(&mut pairs, "client.id", "console-producer");

        let batch = self.batch_size.as_ref().or(self.max_partition_memory_bytes.as_ref());
        let flags = [
            ("compression.type", self.compression_codec.as_ref()),
            ("batch.size", batch),
            ("retries", self.message_send_max_retries.as_ref()),
            ("retry.backoff.ms", self.retry_backoff_ms.as_ref()),
            ("linger.ms", self.timeout.as_ref()),
            ("acks", self.request_required_acks.as_ref()),
            ("request.timeout.ms", self.request_timeout_ms.as_ref()),
            ("metadata.max.age.ms", self.metadata_expiry_ms.as_ref()),
            ("max.block.ms", self.max_block_ms.as_ref()),
            ("buffer.memory", self.max_memory_bytes.as_ref()),
            ("send.buffer.bytes", self.socket_buffer_size.as_ref()),
        ];
        for (key, value) in flags.into_iter().filter_map(|(key, value)| Some((key, value?))) {
            // "-1" is the old way to say "all".
            set(&mut pairs, key, if key == "acks" && value == "-1" { "all" } else { value });
        }
        default(&mut pairs, "linger.ms", LINGER_MS);
        pairs
    }

    /// How a line is split into headers, key and value. `--reader-property` overrides the file.
    fn format(&self) -> Result<LineFormat, Failure> {
        let mut properties = match &self.reader_config {
            Some(file) => properties(file)?,
            None => Vec::new(),
        };
        for (key, value) in self.reader_property.iter() {
            set(&mut properties, key, value);
        }

        let mut format = LineFormat::default();
        for (key, value) in properties {
            let is_true = value.trim().eq_ignore_ascii_case("true");
            match key.as_str() {
                "parse.key" => format.key = is_true,
                "key.separator" => format.key_separator = value,
                "parse.headers" => format.headers = is_true,
                "headers.delimiter" => format.headers_delimiter = value,
                "headers.separator" => format.headers_separator = value,
                "headers.key.separator" => format.headers_key_separator = value,
                "ignore.error" => format.ignore_error = is_true,
                "null.marker" => format.null_marker = Some(value),
                // Kafka's line reader has this property, but here `--topic` decides.
                "topic" => {}
                other => terminal::warn(&format!("unknown --reader-property {other}")),
            }
        }
        format.check().map_err(Failure::new)?;
        Ok(format)
    }
}
