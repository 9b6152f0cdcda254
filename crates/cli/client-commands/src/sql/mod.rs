//! `vltava sql`: a query over topics, once or after each step of time. The crate `topic-sql` runs it.

mod into;
mod output;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgGroup, Args};
use record_filter::Filter;
use terminal::connect::settings::Settings;
use terminal::connect::{Connect, block_on_workers};
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use terminal::parse;
use terminal::stop::Stop;
use topic_sql::{Cluster, ErrorKind, Event, Limits, Options, Point, Run, Schedule, Task};

use self::output::{Form, Output};
use crate::manifests::ConnectFlags;
use crate::schemas::connection::{self, Registry};

/// Query topics with SQL, once or continuously.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").required(true).args(["query", "file", "describe"]))]
#[command(
    after_help = r#"The dialect is SQLite's. Each topic is a table, and "TOPIC@latest" has each key's last value. The
columns are the fields of the values, and _key, _value, _timestamp, _partition, _offset and _headers.
`->>` reads a nested value. For times there are ago('15m'), epoch_ms('2026-01-31 12:00'),
duration('5s'), time_bucket('1h', _timestamp) and iso_time(_timestamp).

With --every, the query runs after each step over the last --window. _new marks the newest step's
records, and :start and :end are the window's bounds.

Examples:
  vltava sql --describe orders                                      the columns
  vltava sql 'SELECT * FROM orders LIMIT 10'
  vltava sql 'SELECT product, sum(cents) FROM "shop-sales" GROUP BY 1' --from 1h
  vltava sql 'SELECT _key, price FROM "prices@latest"' --csv > prices.csv
  vltava sql -f fraud.sql --every 1s --window 7s                    prints until Ctrl-C
  vltava sql -f fraud.sql --every 1s --window 7s --into suspects    creates a connector"#
)]
pub struct Sql {
    /// One SELECT statement.
    #[arg(allow_hyphen_values = true, value_parser = statement)]
    query: Option<String>,
    /// Read the statement from this file; - reads standard input.
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Show a topic's columns and their types.
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["every", "csv"])]
    describe: Option<String>,
    /// Where to start: earliest, an offset, a time, today, or an age such as 15m [default: earliest, or now with
    /// --every].
    #[arg(long, value_name = "POINT", value_parser = point, allow_hyphen_values = true)]
    from: Option<Point>,
    /// Where to stop: before this offset, time or age.
    #[arg(long, value_name = "POINT", value_parser = point, allow_hyphen_values = true, conflicts_with = "every")]
    to: Option<Point>,
    /// Only this partition of each topic; may be repeated.
    #[arg(short, long, conflicts_with = "into", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Read only the records of each topic that match this expression, as in `consume`; may be repeated.
    #[arg(long, value_name = "EXPRESSION", conflicts_with = "into")]
    filter: Vec<String>,
    /// Read this column as text, whatever its values are; may be repeated.
    #[arg(long, value_name = "COLUMN")]
    text: Vec<String>,
    /// Skip and count the records with a value that cannot be read, instead of failing.
    #[arg(long)]
    skip_errors: bool,
    /// Print CSV with a header.
    #[arg(long, conflicts_with_all = ["json", "into"])]
    csv: bool,
    /// Write the CSV for a spreadsheet: with a byte-order mark, and an apostrophe before text that would run as a formula.
    #[arg(long, requires = "csv")]
    spreadsheet: bool,
    /// Run the query after each step of this length, such as 1s or 5m.
    #[arg(long, value_name = "DURATION", value_parser = parse::duration)]
    every: Option<i64>,
    /// With --every: how far back each run reads [default: one step].
    #[arg(long, value_name = "DURATION", value_parser = parse::duration, requires = "every")]
    window: Option<i64>,
    /// With --every: how long after its end a step runs. A record that arrives by then counts in the step of its
    /// timestamp [default: 1s].
    #[arg(long, value_name = "DURATION", value_parser = parse::duration, requires = "every")]
    delay: Option<i64>,
    /// With --every: report a row only when its condition begins, that is, if the previous step had no row with the
    /// same _key.
    #[arg(long, requires = "every")]
    alert: bool,
    /// With --every: exit after this many rows.
    #[arg(short = 'n', long, value_name = "ROWS", requires = "every", conflicts_with = "into")]
    count: Option<std::num::NonZeroU64>,
    /// With --every: create a connector that writes the rows to this topic as JSON.
    #[arg(long, value_name = "TOPIC", requires = "every")]
    into: Option<String>,
    /// The connector's name [default: its topic's].
    #[arg(long, requires = "into")]
    name: Option<String>,
    /// Replace the connector's query if it exists. It continues at its next step.
    #[arg(long, requires = "into")]
    replace: bool,
    /// The memory for the inner sides of joins and for @latest tables [default: 512MiB].
    #[arg(long, value_name = "SIZE", value_parser = parse::bytes, conflicts_with = "into")]
    max_memory: Option<usize>,
    /// How much a run may write to temporary files in TMPDIR [default: 4GiB].
    #[arg(long, value_name = "SIZE", value_parser = parse::bytes, conflicts_with = "into")]
    max_disk: Option<usize>,
    #[command(flatten)]
    registry: Registry,
    #[command(flatten)]
    worker: ConnectFlags,
    #[command(flatten)]
    connect: Connect,
}

/// Parses the statement's argument, which may start with `--`, as an SQL comment does. A comment needs a line break
/// before the statement, so a single line that starts with `-` is rejected as a misspelt flag.
fn statement(text: &str) -> Result<String, String> {
    match text.starts_with('-') && !text.contains('\n') {
        true => Err("this is neither a flag of the command nor a statement".to_owned()),
        false => Ok(text.to_owned()),
    }
}

/// Numbers are offsets, as in `consume`, unless they are too large to be.
fn point(text: &str) -> Result<Point, String> {
    // As a time in milliseconds, this is in September 2001.
    const FIRST_TIME_MS: i64 = 1_000_000_000_000;
    match text.parse::<i64>() {
        _ if text == "earliest" => Ok(Point::Offset(0)),
        Ok(offset) if (0..FIRST_TIME_MS).contains(&offset) => Ok(Point::Offset(offset)),
        _ => parse::timestamp(text).map(Point::Time).map_err(|_| {
            "expected earliest, an offset, a time such as 2026-01-31T12:00:00 or an age such as 15m".to_owned()
        }),
    }
}

impl Sql {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let schedule = self.schedule()?;
        let options = self.options()?;
        // The empty list means that the command adds no client properties of its own.
        let settings = self.registry.settings(&self.connect, &[])?;
        block_on_workers(async {
            if let Some(topic) = &self.describe {
                return self.describe(&settings, options, topic).await;
            }
            let text = self.statement()?;
            match (schedule, &self.into) {
                (Some(schedule), Some(topic)) => {
                    self.create_connector(&settings, options, text, &schedule, topic).await
                }
                // A standing query runs again after each step of time, until it is stopped.
                (Some(schedule), None) => self.print(&settings, options, Task::Standing(text, schedule)).await,
                (None, _) => self.print(&settings, options, Task::Once(text)).await,
            }
        })
    }

    fn statement(&self) -> Result<String, Failure> {
        match &self.file {
            Some(file) => terminal::input::parsed(file, terminal::input::document),
            None => Ok(self.query.clone().unwrap_or_default()),
        }
    }

    /// When the query runs. `None` without `--every`, for a query that runs once.
    fn schedule(&self) -> Result<Option<Schedule>, Failure> {
        let Some(every_ms) = self.every else { return Ok(None) };
        let from_ms = match self.from {
            None => None,
            Some(Point::Time(time_ms)) => Some(time_ms),
            // This is `earliest`. In a schedule, the time 0 stands for that of the topics' first record.
            Some(Point::Offset(0)) => Some(0),
            Some(Point::Offset(_)) => return Err(Failure::usage("with --every, --from is earliest, a time or an age")),
        };
        let delay_ms = self.delay.unwrap_or(Schedule::DEFAULT_DELAY_MS);
        // A position is where an earlier run has ended, and this command resumes none.
        let schedule =
            Schedule { every_ms, window_ms: self.window.unwrap_or(every_ms), delay_ms, from_ms, position: None };
        schedule.check().map_err(Failure::usage)?;
        Ok(Some(schedule))
    }

    /// Which records the query reads, and within which limits.
    fn options(&self) -> Result<Options, Failure> {
        // An offset and a time cannot be compared, so only bounds of the same kind are checked.
        if let (Some(Point::Time(from)), Some(Point::Time(to))) | (Some(Point::Offset(from)), Some(Point::Offset(to))) =
            (self.from, self.to)
            && to < from
        {
            return Err(Failure::usage("--to is before --from"));
        }

        // A record is read only if it matches all expressions. `require_expression` parses one and adds it.
        let mut filter = Filter::default();
        for expression in &self.filter {
            filter.require_expression(expression).map_err(|error| Failure::usage(error).about("--filter"))?;
        }

        let mut limits = Limits::default();
        limits.memory_bytes = self.max_memory.map_or(limits.memory_bytes, |bytes| bytes as u64);
        limits.disk_bytes = self.max_disk.map_or(limits.disk_bytes, |bytes| bytes as u64);
        // Values are converted to their schemas' types (no `has_untyped_json`). A value that does not fit its use, such
        // as text in a sum, is an error and does not count as null (no `tolerates_invalid_values`).
        // `waits_through_outages` affects only a query with `--every`, which then waits for an unavailable partition or
        // registry instead of failing.
        Ok(Options {
            // With `--every`, the schedule has the start. Offset 0 is `earliest`, which is no bound.
            from: self.from.filter(|from| self.every.is_none() && *from != Point::Offset(0)),
            to: self.to,
            has_untyped_json: false,
            partitions: self.partition.clone(),
            filter,
            tolerates_invalid_values: false,
            text_columns: self.text.clone(),
            skips_errors: self.skip_errors,
            is_alert: self.alert,
            waits_through_outages: true,
            limits,
        })
    }

    /// Starts the task with the caller's credentials. The returned run yields its events.
    fn start(&self, settings: &Settings, options: Options, task: Task) -> Result<Run, Failure> {
        // Without a named registry, the query tries that of a local cluster, which may not exist.
        let registry = connection::named(settings)?.or_else(|| connection::unnamed(settings));
        // A mask hides parts of records from a caller. This command shows all that its credentials can read.
        let cluster = Cluster { admin: self.connect.admin()?, registry, masks: None };
        // A background query would get only the CPU time that the rest of the machine leaves.
        let is_background = false;
        Run::start(cluster, options, task, is_background).map_err(explain)
    }

    /// Prints a topic's columns, their types, and whether `SELECT *` includes them.
    async fn describe(&self, settings: &Settings, options: Options, topic: &str) -> Result<ExitCode, Failure> {
        let mut run = self.start(settings, options, Task::Describe(topic.to_owned()))?;
        let mut table = Table::new(&["COLUMN", "TYPE", "IN *"]);
        let mut described = Vec::new();
        while let Some(event) = run.next().await.map_err(explain)? {
            match event {
                Event::Table { mut columns, .. } => {
                    // The fields of the values are moved before the columns that every topic has, such as `_key`,
                    // because a user looks for those.
                    let common = columns.iter().filter(|column| column.field.is_none()).count();
                    columns.rotate_left(common);
                    for column in columns {
                        table.row([
                            column.name.as_str(),
                            column.described_type().as_str(),
                            if column.is_hidden { "no" } else { "yes" },
                        ]);
                        let kind = column.kind.name();
                        let meaning = column.meaning();
                        described.push(serde_json::json!({
                            "name": column.name, "type": kind, "meaning": meaning, "hidden": column.is_hidden,
                        }));
                    }
                }
                Event::Warning(text) | Event::Waiting(text) => terminal::warn(&terminal::visible(&text)),
                _ => {}
            }
        }

        let mut report = Report::new();
        report.table(&table, "");
        report.set("columns", described);
        Ok(report.print(self.connect.json)?)
    }

    /// Runs the query and prints its rows, until the result ends or a stop signal arrives.
    async fn print(&self, settings: &Settings, options: Options, task: Task) -> Result<ExitCode, Failure> {
        let form = if self.spreadsheet {
            Form::Spreadsheet
        } else if self.csv {
            Form::Csv
        } else if self.connect.json {
            Form::Json
        } else {
            Form::Table
        };
        let is_standing = self.every.is_some();
        let mut output = Output::new(form, self.every, self.count.map(Into::into));
        let mut stop = Stop::new()?;
        let mut run = self.start(settings, options, task)?;

        let outcome = tokio::select! {
            outcome = output.print_all(&mut run) => outcome,
            // A signal is the normal end of a standing query. Any other query fails, because its incomplete result
            // would look like a complete one.
            () = stop.asked() => is_standing.then_some(()).ok_or_else(|| Failure::new("interrupted before the last row")),
        };
        output.end_progress();
        // `finish` waits for the query to stop, unless a second signal arrives or the grace period ends.
        stop.finish(run.stop()).await;
        outcome.map(|()| ExitCode::SUCCESS)
    }
}

/// Converts a query's error into a failure that names the flags that can avoid it.
fn explain(error: topic_sql::Error) -> Failure {
    let remedy = match error.kind {
        _ if error.lacks_registry() => "; give --registry",
        _ if error.is_latest_too_large() => "; raise --max-memory",
        ErrorKind::Record => "; --text COLUMN reads a column as text, and --skip-errors skips and counts such records",
        ErrorKind::Deleted => "; run the query again, with a --from that is well within the topic's retention",
        ErrorKind::Memory => "; select fewer records with --from or a shorter --window, or raise --max-memory",
        ErrorKind::Disk => "; select fewer records or columns, or raise --max-disk",
        _ => "",
    };
    Failure::new(terminal::visible(&format!("{error}{remedy}")))
}
