//! The passes of `vltava consume` over its records: one that prints them as they arrive, one that holds them first, and
//! one that learns the columns of a CSV file.

use std::collections::BTreeMap;
use std::time::Duration;

use terminal::exit::Failure;
use terminal::stop::Stop;
use types::TopicPartition;
use vltava_client::{Admin, Consumer, ConsumerConfig, IsolationLevel, OffsetSpec};

use super::held::Held;
use super::output::Printer;
use super::{Consume, Selector, show_progress};
use crate::produce_consume::delivery::Delivery;
use crate::produce_consume::reading::{self, Commits, Ends, Outcome};

/// Held records are written to standard output in pieces of about this size.
const WRITE_BYTES: usize = 1 << 20;
/// A transaction's marker is written a moment after its commit, and most transactions are short.
const STABLE_POLL: Duration = Duration::from_millis(100);
const MAX_STABLE_POLLS: u32 = 20;

impl Consume {
    /// Prints the selected records, in the passes that the flags need. With a group, it also commits their offsets.
    pub(super) async fn print_all(
        &self,
        consumer: Consumer,
        config: ConsumerConfig,
        selector: &mut Selector,
        printer: &mut Printer,
    ) -> Result<Outcome, Failure> {
        let max_poll_interval = config.max_poll_interval;
        let commits = self.group_to_join(&config).map(|_| Commits { delivery: Delivery::Read, max_poll_interval });
        // A lookup is a command that filters, sorts or formats records. It reads only committed ones by default, so an
        // open transaction would silently shorten its result.
        if config.isolation_level == IsolationLevel::ReadCommitted && self.is_lookup() {
            let wait = await_open_transactions(consumer.admin().clone(), self.partitions(consumer.admin()).await?);
            // With `--follow`, the command would miss the records that arrive during the wait, so it waits in the
            // background.
            if self.follow { drop(tokio::spawn(wait)) } else { wait.await }
        }
        if self.current && self.from.is_none() {
            super::held::check_whole(consumer.admin(), self.partitions(consumer.admin()).await?).await?;
        }
        // This moves the consumer to its first record. `ends` says where the reading stops.
        let (consumer, mut ends) = self.begin(consumer, config.clone(), selector).await?;

        // With `--key`, `--last N` selects the key's newest N records across all partitions, because a key moves to
        // another partition when the topic grows.
        let newest = self.last.filter(|_| self.key.is_some() && !self.follow);
        // With `--current` (the newest record of each key), `newest` or `--sort`, all records are read before any is
        // printed.
        if let Some(held) = Held::new(self.current, newest, self.sort) {
            return print_held(consumer, ends, held, selector, printer).await;
        }

        // A survey is a first pass that collects the members of the values, which become the CSV columns of `value.*`.
        // A group or `--follow` cannot read twice.
        let is_surveyed = printer.needs_survey() && commits.is_none() && !self.follow;
        if is_surveyed {
            // `at_present_end` ends a partition at the end offset that it has when it is first read. Both passes must
            // end at the same offsets, so they are stored in `ends` here.
            if ends.at_present_end {
                reading::look_for_ends(&consumer, &mut ends).await?;
            }
            survey(&consumer, config, ends.clone(), selector, printer).await?;
        }

        // Only CSV has a header. If it needs a survey and had none, it is printed later, with the first record's
        // members.
        printer.print_header(is_surveyed)?;
        let is_filtered = self.is_filtered();
        let mut count = 0;
        // The closure returns whether it has printed the record. With a filter, the selector shows the progress.
        reading::run_selected(consumer, ends, commits, async |record, output| {
            if !is_filtered {
                show_progress(&mut count);
            } else if !selector.accepts(record).await? {
                return Ok(false);
            }
            // Only the records of a share group have a delivery count.
            let delivery_count = None;
            printer.print(record, delivery_count, output).await.map(|()| true)
        })
        .await
    }
}

/// Reads the records that `consumer` is about to read, because the header must have the members of all of them.
async fn survey(
    consumer: &Consumer,
    config: ConsumerConfig,
    ends: Ends,
    selector: &mut Selector,
    printer: &mut Printer,
) -> Result<(), Failure> {
    let mut surveyor = Consumer::new(config)?;
    surveyor.assign(consumer.assignment())?;
    for (partition, position) in consumer.positions() {
        surveyor.seek(&partition, position.offset)?;
    }
    let commits = None;
    let outcome = reading::run_selected(surveyor, ends, commits, async |record, _| {
        let is_match = selector.accepts(record).await?;
        if is_match {
            printer.survey(record).await?;
        }
        // Matches count toward `--count` as in the printing pass, so both passes see the same records.
        Ok(is_match)
    });
    complete(outcome.await?)?;
    // The printing pass counts the records that are read and matched from zero.
    selector.restart();
    Ok(())
}

/// Reads all records into `held`, which sorts them or keeps the newest ones, and then prints its result.
async fn print_held(
    consumer: Consumer,
    mut ends: Ends,
    mut held: Held,
    selector: &mut Selector,
    printer: &mut Printer,
) -> Result<Outcome, Failure> {
    // `--count` limits the result, and not the reading.
    let count = ends.count.take().map_or(usize::MAX, |count| count as usize);
    let commits = None;
    let outcome = reading::run_selected(consumer, ends, commits, async |record, _| {
        // `false` reports that the record was not printed.
        held.add(record, selector.accepts(record).await?).map(|()| false)
    });
    let outcome = complete(outcome.await?)?;
    let mut records = held.finish();
    records.truncate(count);
    if printer.needs_survey() {
        for record in &records {
            printer.survey(record).await?;
        }
    }

    // All columns are known, so a CSV header need not wait for the first record.
    let is_surveyed = true;
    printer.print_header(is_surveyed)?;
    // `stop.asked()` completes on Ctrl-C or SIGTERM.
    let mut stop = Stop::new()?;
    let mut output = Vec::new();
    // Only the records of a share group have a delivery count.
    let delivery_count = None;
    for (number, record) in (1..).zip(&records) {
        printer.print(record, delivery_count, &mut output).await?;
        if output.len() >= WRITE_BYTES || number == records.len() {
            // The write returns false if the reader of the pipe has closed it.
            let has_reader = tokio::select! {
                biased;
                () = stop.asked() => return Ok(Outcome { is_interrupted: true, ..outcome }),
                has_reader = reading::write(std::mem::take(&mut output)) => has_reader?,
            };
            if !has_reader {
                break;
            }
        }
    }
    Ok(outcome)
}

/// Fails if the reading was interrupted, because a part of the records would give a wrong result.
fn complete(outcome: Outcome) -> Result<Outcome, Failure> {
    if outcome.is_interrupted { Err(Failure::new("interrupted before all records were read")) } else { Ok(outcome) }
}

/// An open transaction hides all later records of its partition. This waits a moment for it, and then warns.
async fn await_open_transactions(admin: Admin, partitions: Vec<TopicPartition>) {
    // The wait ends when each last stable offset has reached the high watermark that is read here.
    let high_watermarks = end_offsets(&admin, partitions, IsolationLevel::ReadUncommitted).await;
    for attempt in 1.. {
        let stable =
            end_offsets(&admin, high_watermarks.keys().cloned().collect(), IsolationLevel::ReadCommitted).await;
        let hidden =
            stable.iter().find(|(partition, end)| high_watermarks.get(partition).is_some_and(|offset| offset > end));
        let Some((partition, offset)) = hidden else { return };
        if attempt == MAX_STABLE_POLLS {
            return terminal::warn(&format!(
                "an open transaction hides the records of {partition} from offset {offset}; --set \
                 isolation.level=read_uncommitted prints them, and aborted ones too"
            ));
        }
        tokio::time::sleep(STABLE_POLL).await;
    }
}

/// A partition that does not respond is left out, because the reading reports it.
async fn end_offsets(
    admin: &Admin,
    partitions: Vec<TopicPartition>,
    isolation: IsolationLevel,
) -> BTreeMap<TopicPartition, i64> {
    let specs: Vec<_> = partitions.into_iter().map(|partition| (partition, OffsetSpec::Latest)).collect();
    let listed = admin.list_offsets(specs, isolation).await;
    listed.into_iter().filter_map(|(partition, listed)| Some((partition, listed.ok()?.offset?))).collect()
}
