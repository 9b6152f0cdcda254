//! `vltava consume TOPIC…`: records become lines.

mod chosen;
mod held;
mod output;
mod patterns;
mod printing;
mod selector;
mod share;
mod unseen;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use terminal::connect::settings::Settings;
use terminal::connect::{Connect, DEFAULT_TIMEOUT_MS, block_on_workers, warn_while_unreachable};
use terminal::exit::Failure;
use terminal::output::{partition_range, time};
use terminal::pairs::{self, default, set};
use terminal::parse;
use types::{ErrorCode, TopicPartition};
use vltava_client::{Admin, AdminError, Consumer, ConsumerConfig, IsolationLevel, OffsetSpec, ShareRecord};

use self::chosen::Chosen;
use self::output::{Form, Printer};
pub(super) use self::selector::Selector;
use super::produce::PROGRESS;
use super::reading::{Ends, Outcome};
use super::registry::Registry;
use super::sharing::Acknowledgement;
use super::template::Template;
use super::{last, open_transactions};

/// Consume records from topics.
#[derive(Debug, Args)]
#[command(after_help = "Without --follow, the command stops at the current end of each partition. With a group, it
commits only the records that it has printed, and in a pipe only those that were read.

Fields are key and value, with a JSON path such as value.items[*].sku, and header.NAME, partition,
offset and timestamp; value[\"unit price\"] has a name with spaces or dots. A filter tests them with
== != < <= > >=, contains, matches and exists, and combines tests with and, or, not and parentheses.
In --fields, value.* stands for all members, `value.total as total` renames a field, and
integer(key) prints a binary integer as a number.

It prints only committed records, and waits for open transactions. To print the records of open
and aborted ones too, add --set isolation.level=read_uncommitted.

Examples:
  vltava consume orders                                   all existing records
  vltava consume orders --follow                          new records only
  vltava consume orders --last 10                         the last 10 records of each partition
  vltava consume '^orders-.*' --from 15m                  the last 15 minutes of all matching topics
  vltava consume orders --from 2026-01-31T12:00:00 --to 2026-01-31T13:00:00 --json
  vltava consume orders --partition 0 --from 4711 --count 1
  vltava consume orders --long                            with times, positions, keys and headers
  vltava consume orders --filter 'value.total > 100 and header.source == \"web\"'
  vltava consume orders --key customer-7 --last 1         the newest record of a key
  vltava consume prices --current                         the newest record of each key
  vltava consume orders --fields 'key,value.total as total'   as JSON
  vltava consume orders --fields 'key,timestamp,value.*' --csv > orders.csv   add --spreadsheet for Excel
  vltava consume orders --format '%p:%o %k=%s\\n'
  vltava consume orders --registry http://localhost:8081   Avro, Protobuf and JSON Schema as JSON
  vltava consume orders --group billing --follow
  vltava consume jobs --share --group workers --count 1    take one record from a queue")]
pub struct Consume {
    /// The topics. A name that starts with ^ is a regular expression for the topics that exist at the start.
    #[arg(required_unless_present = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// A topic, as in Kafka's tools; may be repeated.
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Only this partition; may be repeated.
    #[arg(short, long, conflicts_with = "group", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Vec<i32>,
    /// Where to start: earliest, latest, an offset, a time, today, an age such as 15m, or -N for the last N records.
    /// A group's committed offsets take precedence.
    #[arg(long, value_name = "POINT", value_parser = start, allow_hyphen_values = true)]
    from: Option<Point>,
    /// The same as --from earliest.
    #[arg(long, conflicts_with_all = ["from", "last"])]
    from_beginning: bool,
    /// Start with the last N records of each partition, or with its last N that match. With --key, print the key's
    /// newest N.
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "to", "group"])]
    last: Option<usize>,
    /// Print only the records before this offset, time or age, or before latest.
    #[arg(long, value_name = "POINT", value_parser = point, allow_hyphen_values = true, conflicts_with = "follow")]
    to: Option<Point>,
    /// Exit after this many records.
    #[arg(short = 'n', long, value_name = "RECORDS")]
    count: Option<u64>,
    /// Print only the records that match this expression, as in the console; may be repeated.
    #[arg(long, value_name = "EXPRESSION", conflicts_with_all = ["group", "share"])]
    filter: Vec<String>,
    /// Print only the records with this key.
    #[arg(short, long, value_name = "TEXT", allow_hyphen_values = true, conflicts_with_all = ["group", "share"])]
    key: Option<String>,
    /// Print the records of all partitions in the order of their timestamps.
    #[arg(long, conflicts_with_all = ["follow", "group", "share"])]
    sort: bool,
    /// Print only the newest record of each key, and no deleted key: the state of a compacted topic.
    #[arg(long, conflicts_with_all = ["follow", "group", "share", "last"])]
    current: bool,
    /// Consume as a member of this group, and commit the offsets of printed records.
    #[arg(short, long, value_name = "ID")]
    group: Option<String>,
    /// Join --group as a share group, and acknowledge each printed record. Without --follow, the command stops when the
    /// group has no lag, or after five seconds without a record.
    #[arg(long, conflicts_with_all = ["partition", "last", "to"])]
    share: bool,
    /// With --share: how printed records are acknowledged [default: accept].
    #[arg(long, value_name = "TYPE", requires = "share", conflicts_with_all = ["partition", "last", "to"])]
    ack: Option<Acknowledgement>,
    /// Keep waiting for new records. Starts at the latest offset unless --from is given.
    #[arg(short, long)]
    follow: bool,
    /// Use the read_committed isolation level, which is the default, even if a profile or a file sets another.
    #[arg(long)]
    committed: bool,
    /// Stop before an open transaction, and leave out the committed records after it [default: wait up to two minutes,
    /// or for --timeout-ms].
    #[arg(long, conflicts_with_all = ["follow", "share"])]
    no_wait: bool,
    /// Output format of each record: %t topic, %p partition, %o offset, %T time in ms, %d time as a date, %k key, %s
    /// value, %h headers, %K and %S lengths of key and value; `\n`, `\t`, `\0`, `\xHH`.
    #[arg(long, value_name = "FORMAT", value_parser = Template::parse, conflicts_with = "json")]
    format: Option<Template>,
    /// Print each record on one line with its time, partition, offset, key and headers.
    #[arg(short, long, conflicts_with_all = ["format", "json", "fields", "csv"])]
    long: bool,
    /// Print these fields, separated by commas, as one JSON object for each record. A value that is JSON stays JSON.
    #[arg(long, alias = "columns", value_name = "FIELDS", conflicts_with = "format")]
    fields: Option<String>,
    /// Print CSV with a header [default fields: partition,offset,timestamp,key,value].
    #[arg(long, conflicts_with_all = ["format", "json"])]
    csv: bool,
    /// Write the CSV for a spreadsheet: with a byte-order mark, and an apostrophe before text that would run as a formula.
    #[arg(long, requires = "csv")]
    spreadsheet: bool,
    #[command(flatten)]
    registry: Registry,
    /// Do not decode keys and values that are in the Schema Registry's wire format, except for a filter's JSON paths.
    #[arg(long)]
    raw: bool,
    /// Print and filter the bytes of a key or a value that cannot be decoded, instead of failing.
    #[arg(long)]
    keep_undecoded: bool,
    /// A consumer property; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = parse::setting)]
    set: Vec<(String, String)>,
    // It is last, because its heading in the help continues over the fields behind it.
    #[command(flatten)]
    connect: Connect,
}

/// What decoded keys and values are for. It decides whether a registry that the user has not named may decode them.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Purpose {
    /// Whole records. In a pipe they may be on their way to another topic, so only a named registry decodes them.
    Records,
    /// The parts of a record that `--fields`, `--csv` or `--long` print.
    Fields,
    /// The input of a filter.
    Filter,
}

/// How much the command depends on decoding a key or a value that seems to have a schema.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Need {
    /// It is not decoded.
    Nothing,
    /// Its bytes may take its place.
    IfPossible,
    /// It is printed or tested as a whole. Only the bytes of a `long`, which often look like the wire format, may take
    /// its place.
    Whole,
    /// A path selects its members, which its bytes do not have.
    Members,
}

impl Need {
    fn of(is_decoded: bool, has_path: bool, keeps_undecoded: bool) -> Need {
        match (is_decoded, keeps_undecoded, has_path) {
            (false, _, _) => Need::Nothing,
            (true, true, _) => Need::IfPossible,
            (true, false, false) => Need::Whole,
            (true, false, true) => Need::Members,
        }
    }
}

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Point {
    Offset(i64),
    Spec(OffsetSpec),
    /// This number of records before the end. [`Consume::run`] turns it into `--last`.
    Last(usize),
}

impl Point {
    fn time_ms(self) -> Option<i64> {
        if let Point::Spec(OffsetSpec::Timestamp(ms)) = self { Some(ms) } else { None }
    }
}

/// Parses `--from`, which also takes `-N` for the last N records.
fn start(text: &str) -> Result<Point, String> {
    let count = text.strip_prefix('-').and_then(|count| count.parse().ok());
    count.map_or_else(|| point(text), |count| Ok(Point::Last(count)))
}

/// Numbers are offsets here, unless they are too large to be: then they are milliseconds since 1970.
fn point(text: &str) -> Result<Point, String> {
    // This is in September 2001.
    const FIRST_TIME_MS: i64 = 1_000_000_000_000;
    match text.parse::<i64>() {
        Ok(offset) if (0..FIRST_TIME_MS).contains(&offset) => Ok(Point::Offset(offset)),
        _ => parse::offset_spec(text).map(Point::Spec).map_err(|_| {
            "expected earliest, latest, an offset, milliseconds since 1970, a time such as 2026-01-31T12:00:00 or an \
             age such as 15m"
                .to_owned()
        }),
    }
}

impl Consume {
    /// Runs the command.
    pub fn run(mut self) -> Result<ExitCode, Failure> {
        self.normalize()?;
        let filter = selector::filter(&self.filter, self.key.as_deref())?;
        let form = self.form()?;
        let settings = self.registry.settings(&self.connect, &self.set)?;
        self.topics = patterns::expand(&settings, &self.topics)?;

        // The selector decides which records match the filter, and the printer formats them.
        let mut selector = Selector::new(filter, &settings, self.raw, self.keep_undecoded)?;
        let mut printer = Printer::new(form, &settings, self.raw, self.keep_undecoded)?;
        let outcome = block_on_workers(async {
            if !self.share {
                return self.read(&settings, &mut selector, &mut printer).await;
            }
            // A share group delivers records only once, so no first pass has collected the CSV columns.
            let is_surveyed = false;
            printer.print_header(is_surveyed)?;
            let mut count = 0;
            // The closure prints a record, and returns the type with which that record is acknowledged.
            let print = async |record: &ShareRecord, output: &mut Vec<u8>| {
                show_progress(&mut count);
                printer
                    .print(record, Some(record.delivery_count()), output)
                    .await
                    .map(|()| self.ack.unwrap_or_default())
            };
            self.read_shared(&settings, print).await
        });

        // The progress lines are erased before an error is printed.
        selector.end_progress();
        if terminal::output_is_file() {
            terminal::end_progress();
        }
        outcome?;
        selector.note_if_none_matched();
        printer.finish();
        Ok(ExitCode::SUCCESS)
    }

    /// Replaces the flags that stand for others, and rejects a selection that cannot have records.
    fn normalize(&mut self) -> Result<(), Failure> {
        self.topics.append(&mut self.topic);
        patterns::check_names(&self.topics)?;
        if self.from_beginning {
            self.from = Some(Point::Spec(OffsetSpec::Earliest));
        }
        if let Some(Point::Last(count)) = self.from {
            if self.to.is_some() || self.group.is_some() || self.share {
                return Err(Failure::usage("--from -N means --last N, which excludes --to, --group and --share"));
            }
            if self.current {
                return Err(Failure::usage("--from -N means --last N, which excludes --current"));
            }
            self.from = None;
            self.last = Some(count);
        }

        match (self.from, self.to) {
            (Some(Point::Offset(from)), Some(Point::Offset(to))) if to < from => {
                return Err(Failure::usage(format!("--to {to} is before --from {from}")));
            }
            (Some(Point::Spec(OffsetSpec::Timestamp(from))), Some(Point::Spec(OffsetSpec::Timestamp(to))))
                if to < from =>
            {
                let [from, to] = [from, to].map(time::format);
                return Err(Failure::usage(format!("--to is {to}, which is before --from, {from}")));
            }
            _ => {}
        }
        // `--last 0 --follow` is useful, because it prints the records that arrive later.
        if self.count == Some(0) || (self.last == Some(0) && !self.follow) {
            terminal::warn("a count of 0 prints nothing; omit the flag to print all records");
        }
        Ok(())
    }

    /// The output format that the flags select. The default is the value and a line feed.
    fn form(&self) -> Result<Form, Failure> {
        let chosen = |fields: &str| Chosen::parse(fields, self.spreadsheet);
        Ok(match (&self.fields, &self.format) {
            (fields, _) if self.csv => Form::Csv(chosen(fields.as_deref().unwrap_or(output::USUAL_FIELDS))?),
            (Some(fields), _) => Form::JsonFields(chosen(fields)?),
            _ if self.long => Form::Long,
            _ if self.connect.json => Form::Json,
            (None, Some(template)) => Form::Template(template.clone()),
            (None, None) => Form::Template(Template::parse("%s\\n").map_err(Failure::new)?),
        })
    }

    /// Reads and prints the records with an ordinary consumer, with or without a group.
    async fn read(
        &self,
        settings: &Settings,
        selector: &mut Selector,
        printer: &mut Printer,
    ) -> Result<Outcome, Failure> {
        let config = self.config(settings)?;
        let consumer = Consumer::new(config.clone())?;
        // If the user has set a timeout (`is_patient`), the command waits that long for the cluster, and says why.
        if settings.is_patient {
            warn_while_unreachable(consumer.admin());
        }

        let commits = self.group_to_join(&config).is_some();
        if !commits && config.group_id.is_some() {
            terminal::warn(
                "with --partition, --last, --from, --to or a filter, the group in `group.id` is not joined and gets no commits",
            );
        }
        if !commits && !self.follow && self.from == Some(Point::Spec(OffsetSpec::Latest)) {
            terminal::warn("--from latest prints nothing without --follow");
        }

        let waits = config.isolation_level == IsolationLevel::ReadCommitted && !self.no_wait;
        let timeout = settings.timeout_ms.map_or(open_transactions::DEFAULT_TIMEOUT, Duration::from_millis);
        let outcome = self.print_all(consumer, config, waits.then_some(timeout), selector, printer).await?;
        // An interrupted lookup fails, because its incomplete output would look like a complete one.
        if outcome.is_interrupted && self.is_lookup() && !self.follow && !commits {
            return Err(Failure::new("interrupted before all records were printed"));
        }
        Ok(outcome)
    }

    /// True for the forms that look something up or export it.
    fn is_lookup(&self) -> bool {
        let is_formatted = self.fields.is_some() || self.csv || self.long || self.format.is_some() || self.connect.json;
        is_formatted || self.is_filtered() || self.last.is_some() || self.sort || self.current
    }

    fn is_filtered(&self) -> bool {
        self.key.is_some() || !self.filter.is_empty()
    }

    /// The consumer's configuration: the settings from profiles, files and `--set`, merged with the flags.
    fn config(&self, settings: &Settings) -> Result<ConsumerConfig, Failure> {
        let mut pairs = settings.pairs.clone();
        default(&mut pairs, "default.api.timeout.ms", &DEFAULT_TIMEOUT_MS.to_string());
        // `--last` seeks to its own start offsets, so it does not start at the end even with `--follow`.
        let reset = match (self.from, self.follow) {
            (Some(Point::Spec(OffsetSpec::Latest)), _) | (None, true) if self.last.is_none() => "latest",
            _ => "earliest",
        };
        let flags = [
            ("default.api.timeout.ms", settings.timeout_ms.map(|ms| ms.to_string())),
            // Only the command commits, and only for records that it has printed.
            ("enable.auto.commit", Some("false".to_owned())),
            ("isolation.level", Some("read_committed".to_owned())),
            ("group.id", self.group.clone()),
            ("auto.offset.reset", Some(reset.to_owned())),
        ];

        let has = |pairs: &[(String, String)], key: &str| pairs::value(pairs, key).is_some();
        // `--set` overrides every flag. Other sources count only where no flag was given.
        let is_overridden = |key: &str| match key {
            _ if has(&self.set, key) => true,
            "isolation.level" => !self.committed && has(&settings.pairs, key),
            // An application's file often has `latest`, with which this command would print nothing.
            // So only `-X` on the command line counts for this key.
            "auto.offset.reset" => self.from.is_none() && has(&self.connect.setting, key),
            _ => false,
        };
        for (key, value) in flags.into_iter().filter(|(key, _)| !is_overridden(key)) {
            if let Some(value) = &value {
                set(&mut pairs, key, value);
            }
        }

        let (config, warnings) =
            ConsumerConfig::from_properties(pairs).map_err(|error| self.connect.explain(&error))?;
        settings.warn(&warnings);
        Ok(config)
    }

    /// The group of `--group`, or that of `group.id` unless the flags exclude a group.
    fn group_to_join<'a>(&self, config: &'a ConsumerConfig) -> Option<&'a str> {
        config.group_id.as_deref().filter(|_| self.group.is_some() || !self.selects_records())
    }

    /// True if a flag chooses the partitions or the records, which a group would choose itself.
    fn selects_records(&self) -> bool {
        // A group can start at either end of the log, through `auto.offset.reset`.
        let is_an_end = matches!(self.from, None | Some(Point::Spec(OffsetSpec::Earliest | OffsetSpec::Latest)));
        !is_an_end
            || self.to.and_then(Point::time_ms).is_some()
            || self.last.is_some()
            || !self.partition.is_empty()
            || self.is_filtered()
            || self.sort
            || self.current
    }

    /// Subscribes or assigns the consumer, and moves it to its first record. Also returns the conditions that end the
    /// reading. `selector` decides which records match the filter, which `--last` needs to count them.
    async fn begin(
        &self,
        mut consumer: Consumer,
        config: ConsumerConfig,
        transaction_timeout: Option<Duration>,
        selector: &mut Selector,
    ) -> Result<(Consumer, Ends), Failure> {
        let partitions = self.partitions(consumer.admin()).await?;
        let mut ends = Ends { count: self.count, transaction_timeout, ..Ends::default() };

        // Timestamps need not be in order, so the command reads to the end and skips each record outside `times_ms`.
        // With `--follow`, a time only says where to start.
        let [from_ms, to_ms] =
            [self.from, self.to].map(|point| point.and_then(Point::time_ms).filter(|_| !self.follow));
        ends.times_ms = from_ms.or(to_ms).map(|_| from_ms.unwrap_or(i64::MIN)..to_ms.unwrap_or(i64::MAX));

        if let Some(group) = self.group_to_join(&config) {
            if to_ms.is_some() {
                let words = "--to: with a time, a group would commit the later records that lie between the printed \
                     ones. Stop at an offset or with --count, or omit --group";
                return Err(Failure::usage(words));
            }
            if self.selects_records() {
                let words = "--from: a group resumes from its committed offsets; only earliest and latest are \
                     allowed, and they apply when it has none. Use `vltava groups reset-offsets` to change its offsets";
                return Err(Failure::usage(words));
            }
            find_coordinator(&consumer, group).await?;
            consumer.subscribe(self.topics.clone())?;
        } else if let Some(count) = self.last {
            consumer.assign(partitions.clone())?;
            // The search for the last records runs backwards from the current end offsets, with a consumer of its own.
            let end_offsets = consumer.end_offsets(partitions.clone()).await?;
            for (partition, start) in last::start_offsets(config, &end_offsets, count, selector).await? {
                consumer.seek(&partition, start)?;
            }
            // A partition ends before its entry in `offsets`, and one without an entry has no such end.
            ends.offsets = if self.follow { BTreeMap::new() } else { end_offsets };
        } else {
            consumer.assign(partitions.clone())?;
            self.seek(&mut consumer, &partitions).await?;
        }

        match self.to {
            Some(Point::Offset(offset)) => {
                // An end beyond the log would never be reached.
                let end_offsets = ends.look_up(&consumer, partitions).await?;
                ends.offsets = end_offsets.into_iter().map(|(partition, end)| (partition, end.min(offset))).collect();
            }
            Some(Point::Spec(OffsetSpec::Earliest)) => {
                ends.offsets = partitions.iter().map(|partition| (partition.clone(), 0)).collect();
            }
            // `at_present_end` stops each partition at the end offset that it has when it is first read.
            Some(Point::Spec(_) | Point::Last(_)) | None => ends.at_present_end = !self.follow,
        }

        Ok((consumer, ends))
    }

    /// The partitions of the topics. Fails if one does not exist.
    /// With `--partition`, only those of each topic.
    async fn partitions(&self, admin: &Admin) -> Result<Vec<TopicPartition>, Failure> {
        let mut partitions = Vec::new();
        for (topic, outcome) in admin.describe_topics(self.topics.clone()).await {
            let existing: Vec<i32> = outcome
                .map_err(|error| Failure::from(error).about(&topic))?
                .partitions
                .iter()
                .map(|partition| partition.partition)
                .collect();
            // `describe_topics` sorts the partitions by number.
            if let Some(missing) = self.partition.iter().find(|partition| existing.binary_search(partition).is_err()) {
                let range = partition_range(existing.len());
                return Err(Failure::new(format!("{topic} has no partition {missing}: {range}")));
            }
            let chosen = if self.partition.is_empty() { existing } else { self.partition.clone() };
            partitions.extend(chosen.into_iter().map(|partition| TopicPartition::new(topic.as_str(), partition)));
        }
        Ok(partitions)
    }

    /// Goes to `--from`, or to the end of a partition that is shorter: from beyond it the consumer would start over.
    async fn seek(&self, consumer: &mut Consumer, partitions: &[TopicPartition]) -> Result<(), Failure> {
        let from = self.offsets(consumer, partitions, self.from).await?;
        let end_specs = from.keys().map(|partition| (partition.clone(), OffsetSpec::Latest));
        let mut highest_end = 0;
        for (partition, end) in consumer.admin().list_offsets(end_specs, IsolationLevel::ReadUncommitted).await {
            // Without a known end, the start offset is not limited.
            let end = end?.offset.unwrap_or(i64::MAX);
            highest_end = highest_end.max(end);
            consumer.seek(&partition, from[&partition].min(end))?;
        }
        if let Some(Point::Offset(offset)) = self.from
            && offset > highest_end
        {
            terminal::warn(&format!(
                "--from {offset} is beyond the highest end offset, {highest_end}; starting at the end"
            ));
        }
        Ok(())
    }

    /// Where each partition begins; those that begin at an end are left to the consumer.
    async fn offsets(
        &self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
        point: Option<Point>,
    ) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        let all = || partitions.iter().cloned();
        Ok(match point {
            None | Some(Point::Spec(OffsetSpec::Earliest | OffsetSpec::Latest) | Point::Last(_)) => BTreeMap::new(),
            Some(Point::Offset(offset)) => all().map(|partition| (partition, offset)).collect(),
            Some(Point::Spec(OffsetSpec::Timestamp(ms))) => {
                let found = consumer.offsets_for_times(all().map(|partition| (partition, ms))).await?;
                if !self.follow && found.values().flatten().all(|listed| listed.offset.is_none()) {
                    terminal::warn(&format!("no record is as recent as {}", time::format(ms)));
                }
                let mut ends = consumer.end_offsets(all()).await?;
                let start_of = |(partition, listed): (TopicPartition, Option<vltava_client::ListedOffset>)| {
                    // If no record is that recent, start at the end, where the next one will be.
                    let offset = listed.and_then(|listed| listed.offset).or_else(|| ends.remove(&partition));
                    (partition, offset.unwrap_or(0))
                };
                found.into_iter().map(start_of).collect()
            }
            // The brokers resolve any other spec. A partition for which they have no offset is left to the consumer.
            Some(Point::Spec(spec)) => {
                let listed = consumer
                    .admin()
                    .list_offsets(all().map(|partition| (partition, spec)), IsolationLevel::ReadUncommitted)
                    .await;
                let listed = listed.into_iter().map(|(partition, outcome)| Ok((partition, outcome?.offset)));
                let listed: Result<Vec<_>, Failure> = listed.collect();
                listed?.into_iter().filter_map(|(partition, offset)| Some((partition, offset?))).collect()
            }
        })
    }
}

/// Counts a record. Progress is shown only if the records go to a file.
fn show_progress(count: &mut u64) {
    *count += 1;
    if count.is_multiple_of(PROGRESS) && terminal::output_is_file() {
        terminal::progress(&format!("{count} records read"));
    }
}

/// Fails if the group has no coordinator within the timeout. A consumer would wait for one forever.
async fn find_coordinator(consumer: &Consumer, group: &str) -> Result<(), Failure> {
    // An OffsetFetch for no partitions returns nothing, but needs the coordinator. `after` is the time that has passed,
    // and `last` is the error of the last attempt.
    let (after, last) = match consumer.admin().list_group_offsets(group, Some(&[])).await {
        Err(AdminError::TimedOut { after, last, .. }) => (after, last),
        // No broker has returned metadata before the timeout.
        Err(AdminError::Request(error)) if error.is_retriable() => return Err(AdminError::Request(error).into()),
        // Any other error is left to the consumer.
        _ => return Ok(()),
    };
    let advice = match last.as_ref().and_then(|error| error.code()) {
        Some(ErrorCode::CoordinatorNotAvailable) => {
            ". The topic __consumer_offsets has no leader or cannot be created: check that the cluster has at least \
             `offsets.topic.replication.factor` brokers"
        }
        _ => "",
    };
    let cause = last.map(|error| format!(" ({error})")).unwrap_or_default();
    let message = format!("the coordinator of the group {group} was not available within {after:?}{cause}{advice}");
    Err(Failure::new(terminal::visible(&message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_are_offsets_words_and_times() {
        assert_eq!(point("7"), Ok(Point::Offset(7)));
        assert_eq!(point("latest"), Ok(Point::Spec(OffsetSpec::Latest)));
        assert_eq!(point("1700000000000"), Ok(Point::Spec(OffsetSpec::Timestamp(1_700_000_000_000))));
        assert_eq!(point("1970-01-02"), Ok(Point::Spec(OffsetSpec::Timestamp(86_400_000))));
        assert!(point("soon").is_err() && point("-1").is_err());
        assert_eq!(start("-5"), Ok(Point::Last(5)));
        assert!(
            ["15m", "-1h", "PT15M"].map(start).iter().all(|it| matches!(it, Ok(Point::Spec(OffsetSpec::Timestamp(_)))))
        );
    }
}
