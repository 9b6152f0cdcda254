//! `vltava groups redrive GROUP`: the flags and the output of a redrive. The crate `redrive` does the work.
//!
//! A *dead letter* is a record in the dead letter topic that points to a record which the share group gave up on.

use std::process::ExitCode;

use activity::denial::Denial;
use clap::Args;
use redrive::{Error, MAX_RECORD_BYTES, Options, Outcome, Stop};
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted, explain};
use terminal::pairs::{default, set};
use types::TopicPartition;
use vltava_client::ProducerConfig;

/// Send the dead letters of a share group back to their topics.
#[derive(Debug, Args)]
#[command(
    after_help = "Each record is appended to its original partition with its key, value and headers, so every group that
reads the topic receives it again. The next run continues after the last dead letter that was sent.

Examples:
  vltava groups redrive workers                  count the dead letters
  vltava groups redrive workers --execute"
)]
pub(crate) struct Redrive {
    /// The share group.
    group: String,
    /// The dead letter topic [default: the group's errors.deadletterqueue.topic.name].
    #[arg(long)]
    topic: Option<String>,
    /// Send at most this many records.
    #[arg(short = 'n', long, value_name = "RECORDS")]
    count: Option<u64>,
    /// If the original record is gone, send the dead letter's copy of its key and value, without the application's headers.
    #[arg(long)]
    use_copies: bool,
    /// Skip dead letters whose record cannot be restored, instead of stopping there.
    #[arg(long)]
    skip_missing: bool,
    /// Skip the dead letter at this position of the dead letter topic. Repeat the flag for more letters.
    #[arg(long, value_name = "PARTITION:OFFSET", value_parser = parse_position)]
    skip: Vec<(i32, i64)>,
    /// Trust the offset in a dead letter that has neither a topic id nor a copy, as Apache Kafka writes it.
    #[arg(long)]
    allow_unverified: bool,
    /// Also send to compacted topics, where a record replaces any newer value of its key.
    #[arg(long)]
    allow_compacted: bool,
    /// Also send to this topic, in which the group has no offsets. Repeat the flag for more topics.
    #[arg(long, value_name = "TOPIC")]
    allow_topic: Vec<String>,
    /// Send the records. Without this flag, they are only counted.
    #[arg(long)]
    execute: bool,
}

fn parse_position(text: &str) -> Result<(i32, i64), &'static str> {
    let parsed = text.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    parsed
        .filter(|(partition, offset)| *partition >= 0 && *offset >= 0)
        .ok_or("expected PARTITION:OFFSET, such as 0:17")
}

impl Redrive {
    pub(crate) fn run(self, connect: &Connect) -> Result<ExitCode, Failure> {
        let options = Options {
            group: self.group,
            topic: self.topic,
            count: self.count,
            use_copies: self.use_copies,
            skip_missing: self.skip_missing,
            skip: self.skip,
            allow_unverified: self.allow_unverified,
            allow_compacted: self.allow_compacted,
            allow_topics: self.allow_topic,
            execute: self.execute,
        };
        let outcome = block_on(send(connect, &options))?;
        Ok(summarize(outcome, options.execute).print(connect.json)?)
    }
}

/// Runs the redrive, which sends the records of a share group's dead letters back to their original partitions.
async fn send(connect: &Connect, options: &Options) -> Result<Outcome, Failure> {
    // The empty list adds no overrides to the user's client settings.
    let mut settings = connect.settings(&[])?;
    // Whatever the user's settings say, a redrive writes with `acks=all` and without transactions.
    set(&mut settings.pairs, "acks", "all");
    set(&mut settings.pairs, "transactional.id", "");
    // Unless the user has set them, the producer's size limits are raised, so that the topic's own limit decides
    // whether a record fits.
    for key in ["max.request.size", "buffer.memory"] {
        default(&mut settings.pairs, key, &MAX_RECORD_BYTES.to_string());
    }
    let (config, warnings) =
        ProducerConfig::from_properties(settings.pairs.clone()).map_err(|error| connect.explain(&error))?;
    settings.warn(&warnings);
    let admin = settings.admin(config.client.clone())?;
    let mut warn = |error: &Error| terminal::warn(&format!("skipped: {}", text(error)));
    redrive::run(&admin, config, options, &mut warn).await.map_err(|error| failure(&error))
}

/// A denial also gets the command that grants the permission.
fn failure(error: &Error) -> Failure {
    if let Error::Denied { operation, kind, name, .. } = error {
        terminal::denials::add(Denial::new(*operation, *kind, name));
    }
    Failure::new(text(error))
}

/// A dead letter's headers can contain control characters.
fn text(error: &Error) -> String {
    terminal::visible(&match error {
        Error::Admin { action, error } => format!("{action}: {}", explain(error)),
        other => other.to_string(),
    })
}

/// The report of a run. Each of `outcome.stops` is a partition of the dead letter topic in which the run could not
/// continue.
/// Unless `is_executed`, `outcome.sent` counts the records that would be sent.
fn summarize(outcome: Outcome, is_executed: bool) -> Report {
    let mut report = Report::new();
    for Stop { partition, offset, error } in outcome.stops {
        let mut message = failure(&error).to_string();
        // `offset` is that of the dead letter. It is `None` if the stop is a failure to store the run's progress.
        if let Some(offset) = offset.filter(|_| error.is_denial()) {
            // An ACL is missing. `--skip` is not suggested, because it would drop a record that can be sent after the
            // grant.
            message = format!("stopped at offset {offset}: {message}");
        } else if let Some(offset) = offset {
            // `is_missing` means that the original record cannot be restored, or that its topic rejects it.
            let all = if error.is_missing() { ", and --skip-missing without all that cannot be restored" } else { "" };
            let number = partition.partition;
            message =
                format!("stopped at offset {offset}: {message}; --skip {number}:{offset} continues without it{all}");
        }
        // `refuse` records a failure, which makes the exit code 1.
        report.refuse("partition", partition, Failure::new(message));
    }

    let mut table = Table::new(&["TOPIC", "PARTITION", "RECORDS"]);
    let mut rows = Vec::new();
    for (TopicPartition { topic, partition }, records) in &outcome.sent {
        table.row([topic.to_string(), partition.to_string(), records.to_string()]);
        rows.push(json!({ "topic": **topic, "partition": partition, "records": records }));
    }
    report.table(&table, "no records to send");

    let total: u64 = outcome.sent.values().sum();
    match (total, is_executed) {
        (0, _) => {}
        (_, true) => report.line(format!("{} sent", counted(total, "record"))),
        (_, false) => report.line("nothing was changed: add --execute to send these records"),
    }
    if outcome.skipped > 0 {
        report.line(format!("{} skipped", counted(outcome.skipped, "dead letter")));
    }

    // These are the fields of the JSON output.
    report.set("partitions", Value::Array(rows));
    report.set("records", total);
    report.set("skipped", outcome.skipped);
    report.set("executed", is_executed);
    report
}
