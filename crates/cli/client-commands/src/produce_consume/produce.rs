//! `vltava produce TOPIC`: lines become records. Files are read twice: first to check them, and then to send them.
//!
//! A record's *position* is its number in the input, counted from 1. The *progress* is a saved checkpoint of the
//! positions that are written, from which the same command continues after a failure.

mod arrivals;
mod check;
mod limits;
mod placement;
mod progress;
mod records;
mod resume;
mod run;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use config::text::Content;
use futures_util::FutureExt;
use terminal::connect::settings::{self, Settings};
use terminal::connect::{Connect, DEFAULT_TIMEOUT_MS, block_on_workers};
use terminal::exit::Failure;
use terminal::output::{Report, counted};
use terminal::pairs::{self, default, set};
use terminal::parse;
use terminal::stop::Stop;
use vltava_client::{Acks, ProducerConfig};

use self::check::Checked;
use self::limits::Limits;
use self::placement::Placement;
use self::progress::Progress;
pub(super) use self::records::Origin;
use self::records::Records;
use self::resume::Resumption;
use self::run::Run;
use super::cells::{DUMPED_NULL, Escape};
use super::charset::{self, Charset};
use super::columns::{ColumnFlags, Mapping};
use super::lines::{Framing, Reader, STANDARD_INPUT, Source};
use super::positions::Positions;
use super::registry::{Encoding, Registry, SchemaFlags};
use super::sending::{Sending, Written};
use super::template::unescaped;

/// The progress is shown and saved after this many records.
pub(super) const PROGRESS: u64 = 10_000;

/// Names of codecs.
pub const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Produce records to a topic, one per line of standard input or of files.
#[derive(Debug, Args)]
#[command(after_help = "Files are checked first: if a record has an error, none is sent. Standard input and pipes
are sent as they arrive. If sending a file is interrupted or killed, the same command continues.

Examples:
  echo hello | vltava produce orders
  vltava produce orders orders.jsonl                      each line is a value, such as JSON
  vltava produce orders --csv orders.csv --key-column id  each row becomes a JSON object
  vltava produce orders --csv orders.csv --schema order.avsc --dry-run
  vltava produce orders --schema order.avsc orders.jsonl   JSON values become Avro
  vltava produce orders --json-values orders.json         an array of values, or values on several lines
  vltava produce orders --csv dump.tsv --escape backslash   a dump of PostgreSQL or MySQL
  echo customer-7:NULL | vltava produce orders --key-separator : --null NULL   a tombstone
  vltava produce orders --key-separator : < keys-and-values.txt
  vltava produce orders --key customer-7 --header trace=7f3a --partition 2 message.txt
  vltava produce orders --json-lines records.jsonl        lines such as {\"key\": \"k\", \"value\": \"v\", \"headers\": {\"a\": \"1\"}}
  vltava produce copy export.jsonl --json-lines --ignore-partitions   the output of `consume --json`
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
    /// Do not send the first N records, or ranges such as 1-899,905-1200, or those in @FILE. After a failure, the message
    /// has the value that continues without duplicates.
    #[arg(long, value_name = "N", value_parser = Positions::parse_flag)]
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
    /// The encoding of text without a byte-order mark, such as windows-1250 or utf-16le [default: utf-8].
    #[arg(long, value_name = "NAME", value_parser = charset::parse)]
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
    /// The hash that gives a key its partition [default: murmur2, or that of the keys in a compacted topic].
    #[arg(long, value_name = "HASH", conflicts_with = "partition")]
    partitioner: Option<Placement>,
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
    /// The result of the pass that only checks the records.
    checked: Checked,
    /// The records that the user or an earlier run has left out of this one.
    skipped: Positions,
    written: Written,
    failure: Option<Failure>,
    /// True if the same command would continue.
    has_progress: bool,
    /// True if it stopped before the end of its input.
    is_unfinished: bool,
    is_interrupted: bool,
}

impl Produce {
    /// Runs the command.
    pub fn run(mut self) -> Result<ExitCode, Failure> {
        // With `--topic`, the first positional argument is a file.
        match self.first_word.take() {
            Some(topic) if self.topic.is_empty() => self.topic = topic,
            file => drop(self.files.splice(..0, file.map(PathBuf::from))),
        }
        types::validate_topic_name(&self.topic).map_err(|error| Failure::new(terminal::visible(&error.to_string())))?;
        if self.whole_files && self.files.is_empty() {
            return Err(Failure::usage("--whole-files needs the names of files"));
        }
        if let Some(key) = self.key.as_ref().filter(|_| self.csv) {
            terminal::warn(&format!(
                "every row gets the key '{key}', because --key is a text and not a column; --key-column names one"
            ));
        }
        if self.files.is_empty() && self.topic.contains('.') && Path::new(&self.topic).is_file() {
            terminal::warn(&format!(
                "{0} is the topic, and standard input is read; for the file, run `vltava produce TOPIC {0}`",
                self.topic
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
        report.set("uncertain", outcome.written.is_uncertain);
        if let Some(failure) = &outcome.failure {
            report.set("error", failure.to_string());
        }

        let advice = done.map(|done| resume::advice(&self, &outcome, &done));
        let printed = report.print(self.connect.json)?;
        // A failure prints its message, and decides the exit code.
        let code = outcome.failure.map_or(printed, Failure::report);
        if let Some(advice) = &advice {
            terminal::note(advice);
        }
        Ok(code)
    }

    /// The records that another run must skip. `None` if it need not run, or can start from the beginning.
    fn done(&self, outcome: &Outcome) -> Option<Positions> {
        let mut done = outcome.skipped.clone();
        done.add_all(&outcome.written.positions);
        // Typed input cannot be read again. `is_uncertain` means that a record may be written without an
        // acknowledgement.
        let is_typed = self.files.is_empty() && std::io::stdin().is_terminal();
        (outcome.is_unfinished && !is_typed && (done.count() > 0 || outcome.written.is_uncertain)).then_some(done)
    }

    /// The producer's configuration. `--compression` and `--timeout-ms` override the settings, except those of `--set`.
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
            // This placeholder passes that check.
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

    /// Runs all passes: checks the files, registers the schemas, takes over an earlier run's progress, sends the
    /// records, and saves the progress. A failure of the check or of the sending is in the outcome, so that its counts
    /// are reported.
    async fn check_and_send(&self) -> Result<Outcome, Failure> {
        let settings = self.registry.settings(&self.connect, &self.set)?;
        let config = self.config(&settings)?;
        // With `is_patient`, a missing topic is waited for. It means that the user has set a timeout, either
        // `timeout_ms` or a client property such as `max.block.ms`.
        let mut sending = Sending::new(config.clone(), self.topic.clone(), settings.is_patient)?;

        // Without acknowledgements, no record is known to be written.
        let can_resume = !self.has_stream() && config.acks != Acks::None;
        let brokers = &config.client.bootstrap_servers;
        // There is also no progress if a file is unreadable, if no directory is writable, or if a running command holds
        // the checkpoint's lock.
        let mut progress = can_resume.then(|| Progress::open(brokers, &self.topic, &self.files)).flatten();
        // The schema ids of the key and the value in an unfinished run. This run must use them too, because it would
        // not recognize that run's records in the topic with a newer schema.
        let mut schemas = None;
        if let Some(progress) = &progress {
            schemas = resume::earlier_schemas(self, &sending.admin(), progress).await;
        }
        // A dry run only reads the progress, so it is dropped here.
        if progress.take_if(|_| self.dry_run).is_some_and(|progress| progress.is_saved()) {
            terminal::note("an earlier run with these files did not finish; its command continues it");
        }

        // `encoding` has the schemas of the key and the value, if the flags name any.
        let mut encoding = self.schemas.encoding(&settings, &self.topic, schemas.unwrap_or_default()).await?;
        let reader = self.reader(&encoding, config.max_request_size);

        let mut outcome = Outcome { skipped: self.skip_records.clone().unwrap_or_default(), ..Outcome::default() };
        // These are the topic's rules for sizes, keys and timestamps. For standard input, `Run` looks them up when
        // needed.
        let mut limits = None;
        if self.dry_run || !self.files.is_empty() {
            limits = Some(Limits::of(&sending.admin(), &self.topic, &config).await);
        }

        // `stop` listens for Ctrl-C, SIGTERM and SIGHUP. A dry run has none, so a signal ends it at once.
        let mut stop = (!self.dry_run).then(|| Stop::new()?.with_hangup()).transpose()?;
        if let Some(limits) = &limits {
            // The limits are unknown if the topic's configuration cannot be read, and the check then omits them.
            limits.warn_if_unknown(self.dry_run);
            // Only a dry run has to predict whether a missing topic would be created.
            let of_topic = if self.dry_run { limits.check_topic() } else { Ok(()) };
            let mut records = Records::new(self, &encoding);
            outcome.checked = check::run(&self.source(), &reader, &mut records, limits, stop.as_mut());
            outcome.failure = outcome.checked.failure().or(of_topic.err().map(Failure::new));
            if outcome.failure.is_some() {
                return Ok(outcome);
            }
        }

        // Only a dry run has no `stop`. It ends here, and `register` then only checks whether the registry would accept
        // the schemas.
        let is_dry_run = stop.is_none();
        let Some(mut stop) = stop else { return encoding.register(&self.topic, is_dry_run).await.map(|()| outcome) };
        // `finish` gives the work a grace period after a signal, and returns `None` if that is not enough.
        stop.finish(encoding.register(&self.topic, is_dry_run)).await.unwrap_or_else(|| Err(interrupted()))?;

        if let Some(progress) = &mut progress {
            progress.checkpoint.schemas = encoding.ids();
            // `skipped` keeps the value of `--skip-records`. `done` starts from it, and gains the acknowledged records.
            progress.checkpoint.skipped.clone_from(&outcome.skipped);
            progress.checkpoint.done.clone_from(&outcome.skipped);
            let resumption = Resumption {
                flags: self,
                admin: sending.admin(),
                client: &config.client,
                reader: &reader,
                records: Records::new(self, &encoding),
                is_compacted: limits.as_ref().is_some_and(|limits| limits.is_compacted),
            };
            // If this run continues an earlier one, it adds that run's records to `done`, also those that it finds in
            // the topic. In a compacted topic, a record also counts as written if a later one with its key is found.
            stop.finish(resumption.run(progress)).await.unwrap_or_else(|| Err(interrupted()))?;
            outcome.skipped.clone_from(&progress.checkpoint.done);
        }

        let mut records = Records::new(self, &encoding);
        records.skip(outcome.skipped.clone());
        let mut run = Run { flags: self, config: &config, sending: &mut sending, limits, progress, has_begun: false };
        // `sent` is `Ok(true)` at the end of the input, and `Ok(false)` after a signal.
        let sent = run.send(reader, records, &mut stop).await;
        // `has_begun` is true if this run has saved a checkpoint.
        let Run { progress, has_begun, .. } = run;
        // This waits for the records in flight. `settled` is the first failure among them.
        let (written, settled) = sending.finish(&mut stop).await;
        terminal::end_progress();

        outcome.is_unfinished = !matches!(sent, Ok(true)) || settled.is_err();
        if let Some(mut progress) = progress {
            if !outcome.is_unfinished {
                progress.delete();
            } else if has_begun && !written.is_uncertain {
                // Every record has a known outcome, so the next run need not search the topic. `unlisted_from` has the
                // offsets at which such a search would start.
                progress.checkpoint.done.add_all(&written.positions);
                progress.checkpoint.unlisted_from.clear();
                progress.save();
            } else if has_begun {
                // Some records may be in the topic without an acknowledgement, so the next run searches it from the
                // last checkpoint. `acknowledged` is its fallback if it cannot.
                progress.checkpoint.acknowledged.clone_from(&progress.checkpoint.done);
                progress.checkpoint.acknowledged.add_all(&written.positions);
                progress.save();
            }
            outcome.has_progress = has_begun && progress.is_saved();
        }

        outcome.written = written;
        // Ctrl-C is the usual end of a pipe, but it leaves a file incomplete.
        let is_redirected = self.files.is_empty() && Path::new("/dev/stdin").is_file();
        let has_file = is_redirected || self.files.iter().any(|path| path.is_file());
        // `asked` is ready if a signal has arrived.
        outcome.is_interrupted = stop.asked().now_or_never().is_some() || matches!(sent, Ok(false));
        let interruption = matches!(sent, Ok(false) if has_file).then(interrupted);
        outcome.failure = sent.err().or(settled.err()).or(interruption);
        Ok(outcome)
    }

    /// Whether an input can be read only once.
    fn has_stream(&self) -> bool {
        self.files.is_empty() || self.files.iter().any(|path| check::is_stream(path))
    }

    fn source(&self) -> Source {
        let is_typed = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        match (self.files.is_empty(), self.whole_files) {
            (true, _) => Source::Input { prompt: is_typed && !self.csv && !self.json_values },
            (false, true) => Source::Whole(self.files.clone()),
            (false, false) => Source::Files(self.files.clone()),
        }
    }

    /// The reader that splits the input into records: CSV rows, JSON values or lines.
    fn reader(&self, encoding: &Encoding, max_request_size: usize) -> Reader {
        // Lines must be JSON if the value has a schema, or if a flag names a column. They are then read as `Text`,
        // which also accepts CR as a line end.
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
        Reader { framing, charset: self.encoding, is_raw: self.schemas.raw, blank_warning, max_request_size }
    }

    /// How columns or JSON members become the key, the timestamp and the value, with the types from the schemas.
    fn mapping(&self, encoding: &Encoding) -> Mapping {
        let [key, value] = encoding.tables();
        let mut flags = self.columns.clone();
        let has_escapes = flags.notation.escape == Some(Escape::Backslash);
        // With `--escape backslash`, null is `\N` unless `--null` says otherwise.
        flags.notation.null = self.null.clone().or_else(|| has_escapes.then(|| DUMPED_NULL.to_owned()));
        Mapping { flags, key, value }
    }

    /// The name of the input with this index, for messages.
    fn name_of(&self, file: usize) -> String {
        self.files.get(file).map_or_else(|| STANDARD_INPUT.to_owned(), |path| path.display().to_string())
    }
}

fn interrupted() -> Failure {
    Failure::new("interrupted")
}
