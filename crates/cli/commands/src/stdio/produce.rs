//! `vltava produce TOPIC`: lines become records.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use config::text::Content;
use runtime::Clock;
use terminal::connect::settings::{self, Settings};
use terminal::connect::{Connect, DEFAULT_TIMEOUT_MS, block_on_workers};
use terminal::exit::Failure;
use terminal::output::{Report, time};
use terminal::pairs::{self, default, set};
use terminal::parse;
use terminal::stop::Stop;
use vltava_client::ProducerConfig;

use super::json;
use super::line_format::{LineFormat, Outgoing};
use super::lines::{self, Framing, Line, Source};
use super::registry::{Encoding, Registry, SchemaFlags};
use super::sending::Sending;
use super::template::unescaped;

/// So often the progress is shown, in records.
pub(super) const PROGRESS: u64 = 10_000;

/// For a younger record, the topic's retention is not looked up.
const RECENT_MS: i64 = 3_600_000;

/// Names of codecs.
pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Produce records to a topic, one per line of standard input or of files.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  echo hello | vltava produce orders
  vltava produce orders --key-separator : < keys-and-values.txt
  vltava produce orders --key customer-7 --header trace=7f3a --partition 2 message.txt
  vltava produce orders --json-lines records.jsonl        lines such as {\"key\": \"k\", \"value\": \"v\", \"headers\": {\"a\": \"1\"}}
  vltava consume orders --json | vltava produce copy --json-lines --ignore-partitions
  vltava produce orders --schema order.avsc orders.jsonl   JSON values become Avro
  vltava produce orders --json-values orders.json         an array of values, or values on several lines
  vltava produce orders --csv orders.csv                  each row becomes a JSON object
  vltava produce photos --whole-files *.jpg               each file is one record")]
pub struct Produce {
    /// The topic.
    topic: String,
    /// Read these files instead of standard input.
    files: Vec<PathBuf>,
    /// Send each file as one record.
    #[arg(long, requires = "files", conflicts_with_all = ["json_lines", "key_separator", "header_separator"])]
    whole_files: bool,
    /// Parse each line as JSON with the optional fields key, value, headers, partition and timestamp_ms. `vltava
    /// consume --json` prints this format.
    #[arg(long, conflicts_with_all = ["key_separator", "header_separator", "null"])]
    json_lines: bool,
    /// Read JSON values, which may span lines. Each is a record, and so is each item of an outermost array.
    #[arg(long, conflicts_with_all = ["whole_files", "key_separator", "header_separator"])]
    json_values: bool,
    /// Read CSV with a header. Each row is a JSON object whose values are text, or have the types of the schema.
    #[arg(long, conflicts_with_all = ["whole_files", "json_lines", "json_values", "key_separator", "header_separator", "null"])]
    csv: bool,
    /// Ignore the partitions in JSON lines, as when the topic has fewer partitions than their source.
    #[arg(long, requires = "json_lines")]
    ignore_partitions: bool,
    /// Each line starts with a key, followed by this separator: `\t`, or any text.
    #[arg(long, value_name = "TEXT", value_parser = unescaped)]
    key_separator: Option<String>,
    /// Each line starts with headers as name:value,name:value, followed by this separator.
    #[arg(long, value_name = "TEXT", value_parser = unescaped)]
    header_separator: Option<String>,
    /// Send keys and values that equal this text as null.
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// The key for records that do not have one.
    #[arg(long, value_name = "TEXT")]
    key: Option<String>,
    /// Add this header to every record; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::pair)]
    header: Vec<(String, String)>,
    /// The partition for records that do not specify one.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The timestamp for records that do not have one.
    #[arg(long, value_name = "TIME", value_parser = parse::timestamp)]
    timestamp: Option<i64>,
    /// The compression codec.
    #[arg(long, value_name = "CODEC", value_parser = CODECS)]
    compression: Option<String>,
    /// A producer property; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse::setting)]
    set: Vec<(String, String)>,
    #[command(flatten)]
    schemas: SchemaFlags,
    #[command(flatten)]
    registry: Registry,
    // It is last, because its heading in the help continues over the fields behind it.
    #[command(flatten)]
    connect: Connect,
}

impl Produce {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let as_json = self.connect.json;
        let (topic, written, failed) = block_on_workers(async { self.send_all().await })?;
        let mut report = Report::new();
        report.line(format!("{topic}: {written} {} written", if written == 1 { "record" } else { "records" }));
        report.set("topic", topic);
        report.set("written", written);
        match failed {
            None => Ok(report.print(as_json)?),
            Some(failure) => {
                report.set("error", failure.to_string());
                report.print(as_json)?;
                Ok(failure.report())
            }
        }
    }

    fn config(&self, settings: &Settings) -> Result<ProducerConfig, Failure> {
        let mut pairs = settings.pairs.clone();
        let is_set = |key: &str| self.set.iter().any(|(name, _)| name == key);
        let mut overrides = Vec::new();
        overrides.extend(self.compression.clone().map(|codec| ("compression.type".to_owned(), codec)));
        overrides.extend(settings.timeout_ms.map(|ms| ("max.block.ms".to_owned(), ms.to_string())));
        overrides.retain(|(key, _)| !is_set(key));
        settings::overlay(&mut pairs, overrides);
        default(&mut pairs, "max.block.ms", &DEFAULT_TIMEOUT_MS.to_string());
        // The library rejects a delivery timeout below the request timeout, so both are set after its check.
        let given_ms = pairs::value(&pairs, "delivery.timeout.ms").and_then(|ms| ms.parse().ok());
        let delivery_ms = settings.timeout_ms.filter(|_| !is_set("delivery.timeout.ms")).or(given_ms);
        if delivery_ms.is_some() {
            set(&mut pairs, "delivery.timeout.ms", &i32::MAX.to_string());
        }
        let (mut config, warnings) =
            ProducerConfig::from_properties(pairs).map_err(|error| self.connect.explain(&error))?;
        settings.warn(&warnings);
        if let Some(timeout) = delivery_ms.map(Duration::from_millis) {
            config.client.request_timeout = config.client.request_timeout.min(timeout);
            config.delivery_timeout = timeout.max(config.client.request_timeout + config.linger);
        }
        Ok(config)
    }

    async fn send_all(self) -> Result<(String, u64, Option<Failure>), Failure> {
        let settings = self.registry.settings(&self.connect, &self.set)?;
        let config = self.config(&settings)?;
        let max_request_size = config.max_request_size;
        let encoding = self.schemas.encoding(&settings, &self.topic).await?;
        let mut sending = Sending::new(config, self.topic.clone(), settings.is_patient)?;
        let mut stop = Stop::new()?;
        let failed = self.send_lines(&mut sending, &encoding, max_request_size, &mut stop).await.err();
        let (written, settled) = sending.end(&mut stop).await;
        terminal::end_progress();
        Ok((self.topic, written, failed.or(settled.err())))
    }

    async fn send_lines(
        &self,
        sending: &mut Sending,
        encoding: &Encoding,
        max_request_size: usize,
        stop: &mut Stop,
    ) -> Result<(), Failure> {
        if let Some(key) = self.key.as_ref().filter(|_| self.csv) {
            terminal::warn(&format!("every row gets the key '{key}', because --key is a text and not a column"));
        }
        let format = LineFormat {
            key: self.key_separator.is_some(),
            key_separator: self.key_separator.clone().unwrap_or_default(),
            headers: self.header_separator.is_some(),
            headers_delimiter: self.header_separator.clone().unwrap_or_default(),
            null_marker: self.null.clone(),
            ..LineFormat::default()
        };
        let is_typed = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        let source = match (self.files.is_empty(), self.whole_files) {
            (true, _) => Source::Input { prompt: is_typed && !self.csv && !self.json_values },
            (false, true) => Source::Whole(self.files.clone()),
            (false, false) => Source::Files(self.files.clone()),
        };
        // `consume` prints a tombstone as a blank line.
        let blank_warning = (!self.json_lines)
            .then_some("blank lines are skipped; to copy tombstones, use `consume --json` and `produce --json-lines`");
        let mut lines = lines::read_framed(source, self.framing(encoding), blank_warning, max_request_size)?;
        let mut expiry = Expiry::new();
        let mut number = 0_u64;
        loop {
            let line = tokio::select! {
                biased;
                () = stop.asked() => return Ok(()),
                line = lines.recv() => line,
                failure = sending.failure() => return Err(failure),
            };
            let Some(line) = line else { return Ok(()) };
            let line = line.map_err(Failure::new)?;
            if line.number == 1 {
                self.warn_of_other_form(&line);
            }
            let is_blank = line.bytes.trim_ascii().is_empty();
            let record = match self.record(&format, encoding, line) {
                // A blank line has no separator, so it is no record.
                Err(_) if is_blank && (format.key || format.headers) => continue,
                record => record?,
            };
            number += 1;
            let creation = if number == 1 { stop.finish(sending.creation_warning()).await.flatten() } else { None };
            sending.send(&record, stop).await?;
            creation.iter().for_each(|warning| terminal::warn(warning));
            if let Some(timestamp_ms) = record.timestamp_ms.filter(|time| (0..expiry.checked_from_ms).contains(time)) {
                stop.finish(expiry.check(sending, timestamp_ms)).await;
            }
            if number.is_multiple_of(PROGRESS) {
                terminal::progress(&format!("{number} records sent"));
            }
        }
    }

    fn framing(&self, encoding: &Encoding) -> Framing {
        let content = if self.json_lines || encoding.encodes("value") { Content::Text } else { Content::Bytes };
        if self.csv {
            Framing::Csv(encoding.cell_kinds())
        } else if self.json_values {
            Framing::JsonValues
        } else if self.key_separator.is_some() || self.header_separator.is_some() {
            Framing::SeparatedLines(content)
        } else {
            Framing::Lines(content)
        }
    }

    /// Warns if the first line of an input shows that its lines are not records.
    fn warn_of_other_form(&self, first: &Line) {
        if self.whole_files || self.csv || self.json_values {
            return;
        }
        let file = self.files.get(first.file);
        let name = file.map_or_else(|| "standard input".to_owned(), |file| file.display().to_string());
        let has_separator = self.key_separator.is_some() || self.header_separator.is_some();
        let is_csv = |extension: &std::ffi::OsStr| ["csv", "tsv"].iter().any(|it| extension.eq_ignore_ascii_case(it));
        let start = first.bytes.trim_ascii();
        let is_open = matches!(
            start,
            [b'{' | b'['] | [b'{', b'"', .., b',' | b'{' | b'['] | [b'[', b'{'] | [b'[', b'{', b'"', .., b',']
        );
        if is_open {
            terminal::warn(&format!(
                "{name} looks like JSON that spans lines, but each line is a record; --json-values sends each value, \
                 and --whole-files each file"
            ));
        } else if !has_separator && file.and_then(|file| file.extension()).is_some_and(is_csv) {
            terminal::warn(&format!("each line of {name} is a record, also a header; --csv sends the rows as JSON"));
        }
    }

    /// The record of a line. If there are several files, an error names the file.
    fn record(&self, format: &LineFormat, encoding: &Encoding, line: Line) -> Result<Outgoing, Failure> {
        let (number, file) = (line.number, self.files.get(line.file).filter(|_| self.files.len() > 1));
        let record = match (self.whole_files, self.json_lines) {
            (true, _) => Ok(Outgoing { value: Some(line.bytes), ..Outgoing::default() }),
            (false, true) => json::to_record(&line.bytes, encoding).map_err(|why| format!("line {number}: {why}")),
            (false, false) => format.record(&line.bytes, number),
        };
        let encode = |record| encoding.apply(self.completed(record)).map_err(|why| format!("line {number}: {why}"));
        record
            .and_then(encode)
            .map_err(|why| Failure::new(file.map_or_else(|| why.clone(), |it| format!("{}: {why}", it.display()))))
    }

    /// The record with what all records have.
    fn completed(&self, mut record: Outgoing) -> Outgoing {
        record.key = record.key.or_else(|| self.key.as_ref().map(|key| key.clone().into_bytes()));
        let headers = self.header.iter().map(|(name, value)| (name.clone(), Some(value.clone().into_bytes())));
        record.headers.extend(headers);
        record.partition = record.partition.filter(|_| !self.ignore_partitions).or(self.partition);
        record.timestamp_ms = record.timestamp_ms.or(self.timestamp);
        record
    }
}

/// Warns once of records that are older than the topic's retention, because the broker soon deletes them.
struct Expiry {
    now_ms: i64,
    /// A record of this time or a later one needs no warning.
    checked_from_ms: i64,
}

impl Expiry {
    fn new() -> Expiry {
        let now_ms = Clock::system().now_ms();
        Expiry { now_ms, checked_from_ms: now_ms - RECENT_MS }
    }

    async fn check(&mut self, sending: &Sending, timestamp_ms: i64) {
        self.checked_from_ms = sending.retention_ms().await.map_or(0, |retention_ms| self.now_ms - retention_ms);
        if timestamp_ms < self.checked_from_ms {
            self.checked_from_ms = 0;
            terminal::warn(&format!(
                "a record has the time {}, which is older than the topic's `retention.ms`, so it may be deleted within \
                 minutes",
                time::format(timestamp_ms)
            ));
        }
    }
}
