//! The passes of `vltava consume` over its records: one that prints them as they arrive, one that holds them first, and
//! one that learns the columns of a CSV file.

use std::time::Duration;

use terminal::exit::Failure;
use terminal::stop::Stop;
use vltava_client::{Consumer, ConsumerConfig};

use super::held::Held;
use super::output::Printer;
use super::{Consume, Selector, show_progress};
use crate::produce_consume::delivery::Delivery;
use crate::produce_consume::open_transactions;
use crate::produce_consume::reading::{self, Commits, Ends, Outcome};

/// Held records are written to standard output in pieces of about this size.
const WRITE_BYTES: usize = 1 << 20;

impl Consume {
    /// Prints the selected records, in the passes that the flags need. With a group, it also commits their offsets.
    /// `transaction_timeout` is `None` if the command does not wait for open transactions.
    pub(super) async fn print_all(
        &self,
        consumer: Consumer,
        config: ConsumerConfig,
        transaction_timeout: Option<Duration>,
        selector: &mut Selector,
        printer: &mut Printer,
    ) -> Result<Outcome, Failure> {
        let max_poll_interval = config.max_poll_interval;
        let commits = self.group_to_join(&config).map(|_| Commits { delivery: Delivery::Read, max_poll_interval });
        if let Some(timeout) = transaction_timeout.filter(|_| self.follow || self.last.is_some()) {
            let admin = consumer.admin().clone();
            let partitions = self.partitions(&admin).await?;
            if self.follow {
                // The command has no end to reach, so this only reports why it prints nothing.
                drop(tokio::spawn(async move {
                    let _ = open_transactions::wait(admin, partitions, Duration::MAX).await;
                }));
            } else {
                // The last records are counted from the end, so they are not known before this.
                open_transactions::wait(admin, partitions, timeout).await?;
            }
        }
        if self.current && self.from.is_none() {
            super::held::check_whole(consumer.admin(), self.partitions(consumer.admin()).await?).await?;
        }
        // This moves the consumer to its first record. `ends` says where the reading stops.
        let (consumer, mut ends) = self.begin(consumer, config.clone(), transaction_timeout, selector).await?;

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
