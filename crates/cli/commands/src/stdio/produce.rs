//! `vltava produce TOPIC`: lines become records. Files are read twice: first to check them, and then to send them.

mod check;
mod limits;
mod records;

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
use terminal::output::{Report, counted};
use terminal::pairs::{self, default, set};
use terminal::parse;
use terminal::stop::Stop;
use vltava_client::ProducerConfig;

use self::check::Checked;
use self::limits::Limits;
pub(super) use self::records::Origin;
use self::records::Records;
use super::charset::Charset;
use super::columns::{ColumnFlags, Mapping};
use super::lines::{Framing, Reader, STANDARD_INPUT, Source};
use super::positions::Positions;
use super::registry::{Encoding, Registry, SchemaFlags};
use super::sending::{Sending, Written};
use super::template::unescaped;

/// So often the progress is shown, in records.
pub(super) const PROGRESS: u64 = 10_000;

/// For a younger record, the topic's retention is not looked up.
const RECENT_MS: i64 = 3_600_000;

/// A longer list of the written records would not fit a message.
const MAX_LISTED_RANGES: usize = 300;

/// Names of codecs.
pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Produce records to a topic, one per line of standard input or of files.
#[derive(Debug, Args)]
#[command(after_help = "Files are checked first: if a record has an error, none is sent. Standard input and pipes
are sent as they arrive.

Examples:
  echo hello | vltava produce orders
  vltava produce orders orders.jsonl                      each line is a value, such as JSON
  vltava produce orders --csv orders.csv --key-column id  each row becomes a JSON object
  vltava produce orders --csv orders.csv --schema order.avsc --dry-run
  vltava produce orders --schema order.avsc orders.jsonl   JSON values become Avro
  vltava produce orders --json-values orders.json         an array of values, or values on several lines
  vltava produce orders --key-separator : < keys-and-values.txt
  vltava produce orders --key customer-7 --header trace=7f3a --partition 2 message.txt
  vltava produce orders --json-lines records.jsonl        lines such as {\"key\": \"k\", \"value\": \"v\", \"headers\": {\"a\": \"1\"}}
  vltava consume orders --committed --json | vltava produce copy --json-lines --ignore-partitions
  vltava produce photos --whole-files *.jpg               each file is one record")]
pub struct Produce {
    /// The topic.
    #[arg(value_name = "TOPIC", required_unless_present = "topic")]
    first_word: Option<String>,
    /// Read these files instead of standard input.
    files: Vec<PathBuf>,
    /// The topic, as in Kafka's tools.
    #[arg(long, default_value = "", hide_default_value = true)]
    topic: String,
    /// Check the input, and send nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not send the first N records. After a failure, the message has the value that continues without duplicates.
    #[arg(long, value_name = "N", value_parser = Positions::parse)]
    skip_records: Option<Positions>,
    /// Send each file as one record.
    #[arg(long, conflicts_with_all = ["json_lines", "key_separator", "header_separator", "encoding"])]
    whole_files: bool,
    /// Each line describes a whole record, as `vltava consume --json` prints it: key, value, headers, partition and
    /// timestamp_ms. An ordinary JSON Lines file needs no flag.
    #[arg(long, conflicts_with_all = ["key_separator", "header_separator", "null"])]
    json_lines: bool,
    /// Read JSON values, which may span lines. Each is a record, and so is each item of an outermost array.
    #[arg(long, conflicts_with_all = ["whole_files", "key_separator", "header_separator"])]
    json_values: bool,
    /// Read CSV with a header. Each row is a JSON object whose values are text, or have the types of the schema.
    #[arg(long, conflicts_with_all = ["whole_files", "json_lines", "json_values", "key_separator", "header_separator"])]
    csv: bool,
    /// The encoding of the text, such as windows-1250 or latin1 [default: UTF-8 or UTF-16, and for CSV and JSON
    /// otherwise windows-1252].
    #[arg(long, value_name = "NAME", value_parser = Charset::parse)]
    encoding: Option<Charset>,
    /// Ignore the partitions in JSON lines, as when the topic has fewer partitions than their source.
    #[arg(long, requires = "json_lines")]
    ignore_partitions: bool,
    /// Each line starts with a key, followed by this separator: `\t`, or any text.
    #[arg(long, value_name = "TEXT", value_parser = unescaped)]
    key_separator: Option<String>,
    /// Each line starts with headers as name:value,name:value, followed by this separator.
    #[arg(long, value_name = "TEXT", value_parser = unescaped)]
    header_separator: Option<String>,
    /// Send keys, values and cells that equal this text as null, such as NA.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    null: Option<String>,
    /// The key for records that do not have one.
    #[arg(short, long, value_name = "TEXT")]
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
    columns: ColumnFlags,
    #[command(flatten)]
    schemas: SchemaFlags,
    #[command(flatten)]
    registry: Registry,
    // It is last, because its heading in the help continues over the fields behind it.
    #[command(flatten)]
    connect: Connect,
}

/// What a run has done.
#[derive(Default)]
struct Outcome {
    checked: Checked,
    written: Written,
    failure: Option<Failure>,
    /// True if it stopped before the end of its input.
    is_unfinished: bool,
}

impl Produce {
    /// Runs the command.
    pub fn run(mut self) -> Result<ExitCode, Failure> {
        match self.first_word.take() {
            Some(topic) if self.topic.is_empty() => self.topic = topic,
            file => drop(self.files.splice(..0, file.map(PathBuf::from))),
        }
        if self.whole_files && self.files.is_empty() {
            return Err(Failure::usage("--whole-files needs the names of files"));
        }
        if let Some(key) = self.key.as_ref().filter(|_| self.csv) {
            terminal::warn(&format!(
                "every row gets the key '{key}', because --key is a text and not a column; --key-column names one"
            ));
        }

        let outcome = block_on_workers(self.check_and_send())?;
        let mut report = Report::new();
        report.line(match self.dry_run {
            true => format!("{}: {} checked, none written", self.topic, counted(outcome.checked.records, "record")),
            false => format!("{}: {} written", self.topic, counted(outcome.written.count, "record")),
        });
        report.set("topic", self.topic.as_str());
        report.set("written", outcome.written.count);
        report.set("checked", outcome.checked.records);
        report.set("invalid", outcome.checked.invalid);
        let done = self.done(&outcome);
        report.set("skip_records", done.as_ref().map(Positions::to_string));
        outcome.failure.iter().for_each(|failure| report.set("error", failure.to_string()));

        let printed = report.print(self.connect.json)?;
        let code = outcome.failure.map_or(printed, Failure::report);
        done.iter().for_each(|done| terminal::note(&how_to_continue(done, outcome.written.is_uncertain)));
        Ok(code)
    }

    /// The records that another run must skip. `None` if it need not run, or can start from the beginning.
    fn done(&self, outcome: &Outcome) -> Option<Positions> {
        let mut done = self.skip_records.clone().unwrap_or_default();
        outcome.written.positions.ranges().iter().for_each(|range| done.add(range.clone()));
        let is_typed = self.files.is_empty() && std::io::stdin().is_terminal();
        (outcome.is_unfinished && !is_typed && !done.ranges().is_empty()).then_some(done)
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

    async fn check_and_send(&self) -> Result<Outcome, Failure> {
        let settings = self.registry.settings(&self.connect, &self.set)?;
        let config = self.config(&settings)?;
        let mut encoding = self.schemas.encoding(&settings, &self.topic).await?;
        let mut sending = Sending::new(config.clone(), self.topic.clone(), settings.is_patient)?;
        let reader = self.reader(&encoding, config.max_request_size);
        let source = self.source();

        let mut outcome = Outcome::default();
        let mut limits = None;
        if self.dry_run || !self.files.is_empty() {
            let limits = limits.insert(Limits::of(&sending.admin(), &self.topic, &config).await);
            if let Some(cause) = limits.unknown.as_ref().filter(|_| self.dry_run) {
                terminal::warn(&format!("the topic's limits are not checked: {cause}"));
            }
            outcome.checked = check::run(&source, &reader, &mut Records::new(self, &encoding), limits, self.dry_run);
            outcome.failure = outcome.checked.failure();
            if outcome.failure.is_some() {
                return Ok(outcome);
            }
        }
        encoding.register(&self.topic, self.dry_run).await?;
        if self.dry_run {
            return Ok(outcome);
        }

        let mut stop = Stop::new()?;
        let sent = self.send(reader, Records::new(self, &encoding), &mut sending, (limits, &config), &mut stop).await;
        let (written, settled) = sending.finish(&mut stop).await;
        terminal::end_progress();
        outcome.written = written;
        outcome.is_unfinished = !matches!(sent, Ok(true)) || settled.is_err();
        // Ctrl-C is the usual end of a pipe, but it leaves a file incomplete.
        let interruption = matches!(sent, Ok(false) if !self.files.is_empty()).then(|| Failure::new("interrupted"));
        outcome.failure = sent.err().or(settled.err()).or(interruption);
        Ok(outcome)
    }

    /// Returns false if it was interrupted.
    async fn send(
        &self,
        reader: Reader,
        mut records: Records<'_>,
        sending: &mut Sending,
        (mut limits, config): (Option<Limits>, &ProducerConfig),
        stop: &mut Stop,
    ) -> Result<bool, Failure> {
        let mut lines = reader.spawn(self.source())?;
        let old_times = 0..Clock::system().now_ms() - RECENT_MS;
        let mut count = 0_u64;
        loop {
            let line = tokio::select! {
                biased;
                () = stop.asked() => return Ok(false),
                line = lines.recv() => line,
                failure = sending.failure() => return Err(failure),
            };
            let Some(line) = line else { return Ok(true) };
            let Some((record, _)) = records.next(line.map_err(Failure::new)?).map_err(Failure::new)? else { continue };
            count += 1;
            let creation = if count == 1 { stop.finish(sending.creation_warning()).await.flatten() } else { None };
            sending.position = records.position;
            sending.send(&record, stop).await?;
            creation.iter().for_each(|warning| terminal::warn(warning));
            if let Some(timestamp_ms) = record.timestamp_ms.filter(|time| old_times.contains(time)) {
                if limits.is_none() {
                    limits = stop.finish(Limits::of(&sending.admin(), &self.topic, config)).await;
                }
                limits.iter().for_each(|limits| limits.warn_of_expiry(timestamp_ms));
            }
            if count.is_multiple_of(PROGRESS) {
                terminal::progress(&format!("{count} records sent"));
            }
        }
    }

    fn source(&self) -> Source {
        let is_typed = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        match (self.files.is_empty(), self.whole_files) {
            (true, _) => Source::Input { prompt: is_typed && !self.csv && !self.json_values },
            (false, true) => Source::Whole(self.files.clone()),
            (false, false) => Source::Files(self.files.clone()),
        }
    }

    fn reader(&self, encoding: &Encoding, max_request_size: usize) -> Reader {
        let is_json = self.json_lines || encoding.encodes("value") || self.columns.names_columns();
        let content = if is_json { Content::Text } else { Content::Bytes };
        let framing = if self.csv {
            Framing::Csv(Box::new(self.mapping(encoding)))
        } else if self.json_values {
            Framing::JsonValues
        } else if self.key_separator.is_some() || self.header_separator.is_some() {
            Framing::SeparatedLines(content)
        } else {
            Framing::Lines(content)
        };
        // `consume` prints a tombstone as a blank line.
        let blank_warning = (!self.json_lines)
            .then_some("blank lines are skipped; to copy tombstones, use `consume --json` and `produce --json-lines`");
        Reader { framing, charset: self.encoding.unwrap_or_default(), blank_warning, max_request_size }
    }

    fn mapping(&self, encoding: &Encoding) -> Mapping {
        let [key, value] = encoding.tables();
        let mut flags = self.columns.clone();
        flags.notation.null.clone_from(&self.null);
        Mapping { flags, key, value }
    }

    fn name_of(&self, file: usize) -> String {
        self.files.get(file).map_or_else(|| STANDARD_INPUT.to_owned(), |path| path.display().to_string())
    }
}

fn how_to_continue(done: &Positions, is_uncertain: bool) -> String {
    let start = "To continue, run the command again on the same input with --skip-records";
    if done.ranges().len() > MAX_LISTED_RANGES {
        let first = done.ranges().first().filter(|it| *it.start() == 1).map_or(0, |it| *it.end());
        return format!(
            "{start} {first}. That repeats some later records; with --json, `skip_records` lists all written ones."
        );
    }
    let doubt = if is_uncertain { " Records without an acknowledgement may then be written twice." } else { "" };
    format!("{start} {done}{}{doubt}", if is_uncertain { "." } else { "" })
}
