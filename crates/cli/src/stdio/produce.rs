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

/// Write records to a topic: each line of standard input or of files is one.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  echo hello | vltava produce orders
  vltava produce orders --key-separator : < lines-of-key-and-value
  vltava produce orders --key customer-7 --header trace=7f3a --partition 2 message.txt
  vltava produce orders --json-lines records.jsonl        lines such as {\"key\": \"k\", \"value\": \"v\", \"headers\": {\"a\": \"1\"}}
  vltava consume orders --json | vltava produce copy --json-lines
  vltava produce photos --whole-files *.jpg               each file is one record")]
pub(crate) struct Produce {
    #[command(flatten)]
    connect: Connect,
    /// The topic.
    topic: String,
    /// Files in place of standard input.
    files: Vec<PathBuf>,
    /// Each file is one record.
    #[arg(long, requires = "files", conflicts_with_all = ["json_lines", "key_separator", "header_separator"])]
    whole_files: bool,
    /// Lines are JSON: key, value, headers, partition, timestamp_ms; all may be left out. What `vltava consume --json` prints is such a line.
    #[arg(long, conflicts_with_all = ["key_separator", "header_separator", "null"])]
    json_lines: bool,
    /// Lines begin with a key, and this is behind it: \\t, or any text.
    #[arg(long, value_name = "TEXT", value_parser = unescaped)]
    key_separator: Option<String>,
    /// Lines begin with headers as name:value,name:value, and this is behind them.
    #[arg(long, value_name = "TEXT", value_parser = unescaped)]
    header_separator: Option<String>,
    /// Keys and values that are this text are null.
    #[arg(long, value_name = "TEXT")]
    null: Option<String>,
    /// The key of all records that have none of their own.
    #[arg(long, value_name = "TEXT")]
    key: Option<String>,
    /// A header of all records; may be given again.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse::pair)]
    header: Vec<(String, String)>,
    /// The partition of all records that name none.
    #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// The time of all records that have none.
    #[arg(long, value_name = "TIME", value_parser = parse::timestamp)]
    timestamp: Option<i64>,
    /// How records are packed.
    #[arg(long, value_name = "CODEC", value_parser = CODECS)]
    compression: Option<String>,
    /// A setting of Kafka's producer; may be given again.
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
