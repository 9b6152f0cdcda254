//! `vltava produce TOPIC`: lines become records.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use super::json;
use super::line_format::{LineFormat, Outgoing};
use super::lines::{self, Source};
use super::sending::Sending;
use super::stop::Stop;
use super::template::unescaped;
use crate::connect::{Connect, block_on_workers, default, set};
use crate::exit::Failure;
use crate::output::{Report, terminal};
use crate::parse;

/// So often the progress is shown, in records.
pub(super) const PROGRESS: u64 = 10_000;

/// Names of codecs.
pub(crate) const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

/// Produce records to a topic, one per line of standard input or of files.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  echo hello | vltava produce orders
  vltava produce orders --key-separator : < keys-and-values.txt
  vltava produce orders --key customer-7 --header trace=7f3a --partition 2 message.txt
  vltava produce orders --json-lines records.jsonl        lines such as {\"key\": \"k\", \"value\": \"v\", \"headers\": {\"a\": \"1\"}}
  vltava consume orders --json | vltava produce copy --json-lines
  vltava produce photos --whole-files *.jpg               each file is one record")]
pub(crate) struct Produce {
    #[command(flatten)]
    connect: Connect,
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
    /// Each line starts with a key, followed by this separator: \\t, or any text.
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
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The timestamp for records that do not have one.
    #[arg(long, value_name = "TIME", value_parser = parse::timestamp)]
    timestamp: Option<i64>,
    /// The compression codec.
    #[arg(long, value_name = "CODEC", value_parser = CODECS)]
    compression: Option<String>,
    /// A producer property; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse::pair)]
    set: Vec<(String, String)>,
}

impl Produce {
    pub(crate) fn run(self) -> Result<ExitCode, Failure> {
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

    async fn send_all(self) -> Result<(String, u64, Option<Failure>), Failure> {
        let mut pairs = self.connect.pairs()?;
        if let Some(timeout_ms) = self.connect.timeout_ms {
            default(&mut pairs, "max.block.ms", &timeout_ms.to_string());
        }
        default(&mut pairs, "max.block.ms", "15000");
        if let Some(codec) = &self.compression {
            set(&mut pairs, "compression.type", codec);
        }
        self.set.iter().for_each(|(key, value)| set(&mut pairs, key, value));
        let mut sending = Sending::new(pairs, self.topic.clone(), |error| self.connect.explain(error))?;
        let mut stop = Stop::new()?;
        let failed = self.send_lines(&mut sending, &mut stop).await.err();
        let (written, settled) = sending.end(&mut stop).await;
        terminal::end_progress();
        Ok((self.topic, written, failed.or(settled.err())))
    }

    async fn send_lines(&self, sending: &mut Sending, stop: &mut Stop) -> Result<(), Failure> {
        let format = LineFormat {
            key: self.key_separator.is_some(),
            key_separator: self.key_separator.clone().unwrap_or_default(),
            headers: self.header_separator.is_some(),
            headers_delimiter: self.header_separator.clone().unwrap_or_default(),
            null_marker: self.null.clone(),
            ..LineFormat::default()
        };
        let source = match (self.files.is_empty(), self.whole_files) {
            (true, _) => Source::Input { prompt: std::io::stdin().is_terminal() && std::io::stdout().is_terminal() },
            (false, true) => Source::Whole(self.files.clone()),
            (false, false) => Source::Files(self.files.clone()),
        };
        let mut lines = lines::read(source)?;
        let mut number = 0;
        loop {
            let line = tokio::select! {
                biased;
                () = stop.asked() => return Ok(()),
                line = lines.recv() => line,
            };
            let Some(line) = line else { return Ok(()) };
            let line = line.map_err(Failure::new)?;
            number += 1;
            let record = match (self.whole_files, self.json_lines) {
                (true, _) => Outgoing { value: Some(line), ..Outgoing::default() },
                (false, true) => json::to_record(&line).map_err(|why| Failure::new(format!("line {number}: {why}")))?,
                (false, false) => format.record(&line, number).map_err(Failure::new)?,
            };
            sending.send(&self.completed(record), stop).await?;
            if number.is_multiple_of(PROGRESS) {
                terminal::progress(&format!("{number} records sent"));
            }
        }
    }

    /// The record with what all records have.
    fn completed(&self, mut record: Outgoing) -> Outgoing {
        record.key = record.key.or_else(|| self.key.as_ref().map(|key| key.clone().into_bytes()));
        let headers = self.header.iter().map(|(name, value)| (name.clone(), Some(value.clone().into_bytes())));
        record.headers.extend(headers);
        record.partition = record.partition.or(self.partition);
        record.timestamp_ms = record.timestamp_ms.or(self.timestamp);
        record
    }
}
