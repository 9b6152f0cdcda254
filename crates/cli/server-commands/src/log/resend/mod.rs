//! `vltava log resend [PATH…]`: produces the records that brokers saved before a truncation, each once.
//!
//! `locations` finds and reads the copies, `saved` decides which of their batches are due, `merge` makes one log of a
//! partition's copies, and `destination` stores its records together with the `progress`.
//!
//! A copy is a directory with such records, and with the broker's note about the truncation. A batch is due if the
//! cluster has lost it and it is committed. The progress, which says what has been sent, is kept in the cluster. A copy
//! is marked when its own progress file says so too. `Listed::noted` reads a number from the note, and
//! `Listed::sent_before` reads the mark: the offset before which the records were sent to a topic, or 0.

mod destination;
mod locations;
mod merge;
mod progress;
mod saved;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use runtime::Clock;
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted};
use terminal::pairs::{default, set};
use types::TopicPartition;
use vltava_client::{Admin, ProducerConfig};

use self::destination::{Target, Writer};
use self::locations::{Listing, Locations};
use self::merge::{Counts, Destination};
use self::progress::Progress;
use self::saved::{Listed, Saved};

/// Produce truncated records again, with their keys, values, headers and timestamps.
#[derive(Debug, Args)]
#[command(
    after_help = "Without a path, the command finds and reads the copies on all brokers. The cluster remembers what
was sent, so each record is sent once, from whichever copy and in however many runs. Records of
aborted and open transactions are left out. While a broker is down, the command sends what the
others have, deletes nothing, and fails: run it again when the broker is back.

Examples:
  vltava log resend --dry-run                         count the saved records of all topics
  vltava log resend --only orders --delete            send those of a topic, and delete their copies
  vltava log resend --only orders --topic recovered   send them to another topic
  vltava log resend --only totals --discard           delete the copies of a topic without sending
  vltava log resend /data                             read the copies in a log directory"
)]
pub(super) struct Resend {
    #[command(flatten)]
    connect: Connect,
    /// Log directories of this machine, or the copies in them, instead of all brokers.
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Only the copies of these topics, separated by commas.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    only: Vec<String>,
    /// Send to this topic instead of the original partitions.
    #[arg(long)]
    topic: Option<String>,
    /// Also send to compacted topics, where a record replaces any newer value of its key.
    #[arg(long)]
    allow_compacted: bool,
    /// Also send copies that are older than the cluster's memory of what was sent (offsets.retention.minutes).
    #[arg(long)]
    allow_old: bool,
    /// Also send records of which it is unknown whether the topic already has them.
    #[arg(long)]
    allow_duplicates: bool,
    /// Keep the progress only in the copies, which needs no group and no transaction. Another broker's copies would
    /// be sent again, so send each partition's from one broker only.
    #[arg(long, requires = "paths")]
    local_progress: bool,
    /// Also take the brokers' copies of records that the partition may still have.
    #[arg(long, conflicts_with = "paths")]
    unconfirmed: bool,
    /// Then delete each copy whose records have all been sent.
    #[arg(long, conflicts_with = "paths")]
    delete: bool,
    /// Send nothing, and delete the copies of the topics of --only. Their records are lost.
    #[arg(long, requires = "only", conflicts_with_all = ["paths", "delete", "topic"])]
    discard: bool,
    /// Count the records, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// What became of one copy.
struct Row {
    copy: Listed,
    records: u64,
    is_deleted: bool,
}

/// The state of one execution of the command.
struct Run<'a> {
    options: &'a Resend,
    admin: &'a Admin,
    locations: Locations<'a>,
    /// Every broker has listed its copies.
    is_complete: bool,
    /// The cluster may have forgotten the progress of a copy that was made before this time.
    expired_before_ms: i64,
    report: Report,
    rows: Vec<Row>,
}

impl Resend {
    pub(super) fn run(self) -> Result<ExitCode, Failure> {
        let local = (!self.paths.is_empty()).then(|| locations::in_directories(&self.paths)).transpose()?;
        let report = block_on(self.execute(local))?;
        Ok(report.print(self.connect.json)?)
    }

    /// Sends or discards the selected copies, topic by topic. `local` has the copies in the paths of the command line,
    /// and without it the brokers list theirs.
    async fn execute(&self, local: Option<Listing>) -> Result<Report, Failure> {
        let (admin, config) = self.clients()?;
        let locations = Locations(&admin);
        let Listing { copies, missing } = match local {
            Some(listing) => listing,
            None => locations.on_brokers().await?,
        };

        let mut report = Report::new();
        let advice = if self.delete { "no copy is deleted until then" } else { "no record is sent twice" };
        for (broker, reason) in &missing {
            let message = format!(
                "cannot list its copies, which may have further records: {reason}; run the command again when that is \
                 corrected ({advice})"
            );
            // `refuse` records a failure, which makes the exit code 1. The run continues with the copies that were
            // found.
            report.refuse("broker", broker, message);
        }

        let is_complete = missing.is_empty();
        let expired_before_ms = Clock::system().now_ms().saturating_sub(destination::retention_ms(&admin).await);
        let mut run =
            Run { options: self, admin: &admin, locations, is_complete, expired_before_ms, report, rows: Vec::new() };
        for (topic, copies) in self.select(copies) {
            if self.discard {
                run.discard(copies).await;
            } else if let Err(error) = run.send_topic(&config, &topic, &copies).await {
                for copy in copies.iter() {
                    run.report.refuse("copy", copy, &error);
                }
            }
        }
        Ok(run.finish())
    }

    /// The admin client, and the configuration for each topic's producer.
    fn clients(&self) -> Result<(Admin, ProducerConfig), Failure> {
        let mut settings = self.connect.settings(&[])?;
        // The user's settings must not weaken delivery. `Writer::start` chooses the transactional id for each topic.
        set(&mut settings.pairs, "acks", "all");
        set(&mut settings.pairs, "enable.idempotence", "true");
        set(&mut settings.pairs, "transactional.id", "");
        // A batch that the topic once accepted may have been compressed.
        default(&mut settings.pairs, "compression.type", "zstd");
        // The producer's size limits are raised, so that only the topic's own limit decides whether a record fits.
        for key in ["max.request.size", "buffer.memory"] {
            default(&mut settings.pairs, key, &redrive::MAX_RECORD_BYTES.to_string());
        }

        let (config, warnings) =
            ProducerConfig::from_properties(settings.pairs.clone()).map_err(|error| self.connect.explain(&error))?;
        settings.warn(&warnings);
        Ok((settings.admin(config.client.clone())?, config))
    }

    /// The copies that the flags select, by topic.
    fn select(&self, copies: Vec<Listed>) -> BTreeMap<String, Vec<Listed>> {
        let mut topics: BTreeMap<String, Vec<Listed>> = BTreeMap::new();
        for copy in copies {
            let topic = copy.partition.topic.to_string();
            if !self.only.is_empty() && !self.only.contains(&topic) {
                continue;
            }
            // An unconfirmed copy was made without proof that the records are lost. A local copy has no broker, and is
            // taken anyway, because the operator has named its path.
            if copy.is_unconfirmed && copy.broker.is_some() && !self.unconfirmed {
                terminal::warn(&format!(
                    "{copy} is left out, because the partition may still have its records; --unconfirmed includes it"
                ));
                continue;
            }
            topics.entry(topic).or_default().push(copy);
        }
        topics
    }
}

impl Run<'_> {
    async fn discard(&mut self, copies: Vec<Listed>) {
        for copy in copies {
            let is_deleted = self.delete(&copy).await;
            self.rows.push(Row { copy, records: 0, is_deleted });
        }
    }

    /// Returns true if the copy is gone.
    async fn delete(&mut self, copy: &Listed) -> bool {
        if self.options.dry_run {
            return false;
        }
        let result = self.locations.delete(copy).await;
        result.map_err(|error| self.report.refuse("copy", copy, error)).is_ok()
    }

    /// Sends the copies of one topic, partition by partition. An error applies to all of them, while the failures of
    /// single copies go into the report.
    async fn send_topic(&mut self, config: &ProducerConfig, topic: &str, copies: &[Listed]) -> Result<(), Failure> {
        let options = self.options;
        let admin = self.admin;
        let discard = format!("`vltava log resend --only {topic} --discard` deletes the copies");
        if types::is_internal(topic) || topic == types::CLUSTER_METADATA {
            terminal::warn(&format!("topic {topic} is left out, because it is internal; {discard}"));
            return Ok(());
        }
        // This is true of a Streams repartition topic and of a dead-letter topic.
        if options.topic.is_none() && destination::is_written_again(admin, topic).await {
            terminal::warn(&format!(
                "topic {topic} is left out, because its application writes these records again when it processes its \
                 input; --topic sends them to another topic, and {discard}"
            ));
            return Ok(());
        }

        let destination_topic = options.topic.as_deref().unwrap_or(topic);
        if !options.allow_compacted {
            destination::check_not_compacted(admin, destination_topic).await?;
        }
        let keeps_partition = options.topic.is_none();
        // The topic id serves to reject the copies of a deleted topic. `None` skips that check with `--topic`, and with
        // a path, by which the operator has chosen a copy that may come from another cluster.
        let current_topic_id =
            if keeps_partition && options.paths.is_empty() { destination::topic_id(admin, topic).await? } else { None };
        let is_local = options.local_progress;
        // The writer is this topic's producer. It must start before any progress is read, because that ends the
        // transaction that an earlier run has left open.
        let writer =
            if options.dry_run { None } else { Some(Writer::start(admin, config.clone(), topic, is_local).await?) };

        let mut partitions: BTreeMap<&TopicPartition, Vec<&Listed>> = BTreeMap::new();
        for copy in copies {
            // A copy whose note has no topic id passes the check.
            if copy.topic_id().zip(current_topic_id.as_deref()).is_some_and(|(saved, current)| saved != current) {
                let message = format!(
                    "it belongs to a deleted topic of the same name: --topic sends its records to another topic, and \
                     {discard}"
                );
                self.report.refuse("copy", copy, message);
            } else {
                partitions.entry(&copy.partition).or_default().push(copy);
            }
        }
        for (origin, copies) in partitions {
            // `seen` caches the progress that is stored in the cluster, and `sent` counts records for the progress
            // line.
            let target = Target {
                admin,
                writer: writer.as_ref(),
                origin,
                topic: destination_topic,
                keeps_partition,
                is_local,
                seen: RefCell::default(),
                sent: Cell::new(0),
            };
            self.send_partition(&target, &copies).await;
        }
        Ok(())
    }

    /// Sends the copies of one partition, marks them and, with `--delete`, deletes those that are proven to be sent.
    async fn send_partition(&mut self, target: &Target<'_>, listed: &[&Listed]) {
        let (copies, are_all_read) = self.scan(listed).await;
        let result = match self.check_progress(target, &copies).await {
            Ok(()) => merge::send(&self.locations, target, target.topic, &copies, self.options.allow_duplicates).await,
            Err(error) => Err(error),
        };
        terminal::end_progress();
        let counts = match result {
            Ok(counts) => counts,
            Err(error) => {
                for copy in copies.iter() {
                    self.report.refuse("copy", &copy.listed, &error);
                }
                return;
            }
        };

        // The progress in the cluster expires, but a mark does not. An unmarked copy may later need the mark of another
        // copy to show that its records were sent, so none is deleted unless all are known, read and marked.
        let are_all_marked = self.mark(target.topic, &copies, &counts).await;
        let proven = proven_sent(&copies, &counts);
        let may_delete = self.options.delete && self.is_complete && are_all_read && are_all_marked;
        for ((copy, counts), is_proven) in copies.into_iter().zip(counts).zip(proven) {
            warn_about(&copy, &counts);
            let is_deleted = may_delete && is_proven && self.delete(&copy.listed).await;
            self.rows.push(Row { copy: copy.listed, records: counts.sent, is_deleted });
        }
    }

    /// Fails if the records could be sent a second time, because their progress cannot be stored or may have expired.
    async fn check_progress(&self, target: &Target<'_>, copies: &[Saved]) -> Result<(), Failure> {
        if self.options.dry_run {
            return Ok(());
        }
        if target.is_local {
            // Writing each copy's current mark again proves, before any record is sent, that its progress can be
            // stored.
            for listed in copies.iter().map(|copy| &copy.listed) {
                self.locations.mark(listed, target.topic, listed.sent_before(target.topic)).await?;
            }
            return Ok(());
        }
        if self.options.allow_old {
            return Ok(());
        }

        // Replicas that saved the same records were truncated to the same offset.
        // A marked copy of the same truncation restores the progress.
        let is_marked = |copy: &Saved| {
            let mut replicas =
                copies.iter().filter(|other| other.listed.noted("truncated.to") == copy.listed.noted("truncated.to"));
            replicas.any(|replica| replica.listed.sent_before(target.topic) > 0)
        };
        for copy in copies {
            // `epochs` has the leader epochs of the first and the last batch. A copy without batches sends nothing.
            let Some((epoch, _)) = copy.epochs else { continue };
            // The range starts at 0, because `noted` returns -1 if the note has no time.
            let is_old = (0..self.expired_before_ms).contains(&copy.listed.noted("time.ms"));
            // An empty progress means either that nothing was sent, or that the progress has expired.
            if is_old && !is_marked(copy) && target.progress(epoch).await? == Progress::default() {
                return Err(Failure::new(format!(
                    "{} is older than offsets.retention.minutes, so the cluster may have forgotten that another \
                     broker's copy of its records was sent; if none was, add --allow-old",
                    copy.listed
                )));
            }
        }
        Ok(())
    }

    /// Returns the copies to send, and whether all could be read.
    async fn scan(&mut self, listed: &[&Listed]) -> (Vec<Saved>, bool) {
        let mut copies = Vec::new();
        let mut failed = BTreeSet::new();
        for &copy in listed {
            match Saved::scan(&self.locations, copy).await {
                Ok(saved) => copies.push(saved),
                Err(error) => {
                    self.report.refuse("copy", copy, error);
                    failed.insert(copy.broker);
                }
            }
        }
        // The broker's other copies of the partition may depend on the one that failed.
        copies.retain(|copy| !failed.contains(&copy.listed.broker));

        // A neighbour is a copy that the operator has not named. It is sent only if it shares a transaction with a
        // named one.
        let is_wanted = |copy: &Saved| {
            let mut named = copies.iter().filter(|copy| !copy.listed.is_neighbour);
            !copy.listed.is_neighbour || named.any(|other| other.is_continued_by(copy) || copy.is_continued_by(other))
        };
        let wanted: Vec<bool> = copies.iter().map(is_wanted).collect();
        let mut copies: Vec<Saved> =
            copies.into_iter().zip(wanted).filter(|(_, is_wanted)| *is_wanted).map(|(copy, _)| copy).collect();

        // A transaction that one copy leaves open gets its outcome from the copy that continues it.
        saved::link(&mut copies);
        if self.options.allow_duplicates {
            // `drop_guess` makes the records due that are left out only because the partition probably still has them.
            for copy in &mut copies {
                copy.drop_guess();
            }
        }
        (copies, failed.is_empty())
    }

    /// Stores in each copy how far it has been sent. Returns false if that has failed for one of them.
    async fn mark(&mut self, topic: &str, copies: &[Saved], counts: &[Counts]) -> bool {
        let mut are_all_marked = true;
        for (copy, counts) in copies.iter().zip(counts) {
            // `counts.next` is the offset after the copy's last due record.
            let is_outdated = !self.options.dry_run && counts.next > copy.listed.sent_before(topic);
            if is_outdated && let Err(error) = self.locations.mark(&copy.listed, topic, counts.next).await {
                self.report.refuse("copy", &copy.listed, format!("it is sent, but cannot be marked as sent: {error}"));
                are_all_marked = false;
            }
        }
        are_all_marked
    }

    /// Completes the report with a table, a summary line and the fields of the JSON document.
    fn finish(self) -> Report {
        let Run { options, mut report, rows, .. } = self;
        let total: u64 = rows.iter().map(|row| row.records).sum();
        let deleted = rows.iter().filter(|row| row.is_deleted).count();
        let table = if options.paths.is_empty() { by_partition(&rows) } else { by_copy(&rows) };
        report.table(&table, "no records were sent");

        let records = counted(total, "record");
        let summary = match (options.dry_run, options.discard) {
            (true, true) => format!("copies that would be deleted: {}", rows.len()),
            (true, false) => format!("{records} would be sent"),
            (false, _) if options.discard || options.delete => {
                format!("{records} sent; copies deleted: {deleted} of {}", rows.len())
            }
            (false, _) if options.paths.is_empty() => format!("{records} sent; add --delete to delete the copies"),
            (false, _) => format!("{records} sent; delete each copy on every broker that has it"),
        };
        if !rows.is_empty() {
            report.line(summary);
        }

        report.set("executed", !options.dry_run);
        report.set("copies", rows.iter().map(Row::to_json).collect::<Vec<_>>());
        report.set("records", total);
        report
    }
}

impl Row {
    fn to_json(&self) -> Value {
        let Listed { partition, path, broker, .. } = &self.copy;
        json!({
            "topic": partition.topic.to_string(), "partition": partition.partition, "records": self.records,
            "path": path.display().to_string(), "broker": broker, "deleted": self.is_deleted,
        })
    }
}

/// For each copy, whether a successful run has proven that it is no longer needed.
///
/// A copy may leave out records on the guess that the partition still has them (see `Saved::skips_on_a_guess`). Then
/// all copies stay, because the others have the markers of its transactions. A copy is also needed while it has
/// undecided records, whose transaction has no marker.
fn proven_sent(copies: &[Saved], counts: &[Counts]) -> Vec<bool> {
    let has_guess = copies.iter().any(Saved::skips_on_a_guess);
    counts.iter().map(|count| !has_guess && count.undecided == 0).collect()
}

/// Warns of the records that were not sent: those left out on a guess, missing from the copy, or without a marker.
fn warn_about(saved: &Saved, counts: &Counts) {
    let copy = &saved.listed;
    if saved.skips_on_a_guess() {
        terminal::warn(&format!(
            "sent only the transactions in {copy} that the next copy commits, because the partition probably has its \
             other records; an earlier version made the copy, so that is not certain. --delete keeps the partition's \
             copies, --allow-duplicates sends the other records, and --discard deletes the copies"
        ));
    }

    let omitted_bytes = copy.noted("omitted.bytes");
    if omitted_bytes > 0 {
        terminal::warn(&format!("{copy} lacks its last {omitted_bytes} bytes"));
    }
    if counts.undecided > 0 {
        terminal::warn(&format!(
            "left out {} in {copy}, because no copy has the transaction's marker; --delete keeps this copy, and \
             --discard deletes it",
            counted(counts.undecided, "record")
        ));
    }
}

/// One row for each copy, for a run on local paths.
fn by_copy(rows: &[Row]) -> Table {
    let mut table = Table::new(&["TOPIC", "PARTITION", "RECORDS", "COPY"]);
    for Row { copy, records, .. } in rows {
        let partition = &copy.partition;
        table.row([
            partition.topic.to_string(),
            partition.partition.to_string(),
            records.to_string(),
            copy.to_string(),
        ]);
    }
    table
}

/// One row for each partition, with the totals of its copies on all brokers.
fn by_partition(rows: &[Row]) -> Table {
    let mut partitions: BTreeMap<&TopicPartition, Vec<&Row>> = BTreeMap::new();
    for row in rows.iter() {
        partitions.entry(&row.copy.partition).or_default().push(row);
    }

    let mut table = Table::new(&["TOPIC", "PARTITION", "RECORDS", "BROKERS", "COPIES", "DELETED"]);
    for (partition, rows) in partitions {
        let brokers: BTreeSet<_> = rows.iter().filter_map(|row| row.copy.broker).collect();
        table.row([
            partition.topic.to_string(),
            partition.partition.to_string(),
            rows.iter().map(|row| row.records).sum::<u64>().to_string(),
            brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
            rows.len().to_string(),
            rows.iter().filter(|row| row.is_deleted).count().to_string(),
        ]);
    }
    table
}
