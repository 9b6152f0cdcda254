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
use crate::produce_consume::reading::{self, Ends, Outcome};

const WRITE_BYTES: usize = 1 << 20;
/// A transaction's marker is written a moment after its commit, and most transactions are short.
const STABLE_POLL: Duration = Duration::from_millis(100);
const MAX_STABLE_POLLS: u32 = 20;

impl Consume {
    pub(super) async fn print_all(
        &self,
        consumer: Consumer,
        config: ConsumerConfig,
        selector: &mut Selector,
        printer: &mut Printer,
    ) -> Result<Outcome, Failure> {
        let commits = self.group_to_join(&config).is_some();
        if config.isolation_level == IsolationLevel::ReadCommitted && self.is_lookup() {
            let wait = await_open_transactions(consumer.admin().clone(), self.partitions(consumer.admin()).await?);
            // A follower would miss the records that arrive during the wait.
            if self.follow { drop(tokio::spawn(wait)) } else { wait.await }
        }
        let (consumer, mut ends) = self.begin(consumer, config.clone(), selector).await?;

        // A key moves to another partition when the topic grows.
        let newest = self.last.filter(|_| self.key.is_some() && !self.follow);
        if let Some(held) = Held::new(self.current, newest, self.sort) {
            return print_held(consumer, ends, held, selector, printer).await;
        }
        let is_surveyed = printer.needs_survey() && !commits && !self.follow;
        if is_surveyed {
            // Both passes end at the same offsets.
            if ends.at_present_end {
                reading::look_for_ends(&consumer, &mut ends).await?;
            }
            survey(&consumer, config, ends.clone(), selector, printer).await?;
        }

        printer.print_header(is_surveyed)?;
        let is_filtered = self.is_filtered();
        let mut count = 0;
        reading::run_selected(consumer, ends, commits, async |record, output| {
            if !is_filtered {
                show_progress(&mut count);
            } else if !selector.accepts(record).await? {
                return Ok(false);
            }
            printer.print(record, None, output).await.map(|()| true)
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
    let outcome = reading::run_selected(surveyor, ends, false, async |record, _| {
        let is_match = selector.accepts(record).await?;
        if is_match {
            printer.survey(record).await?;
        }
        Ok(is_match)
    });
    complete(outcome.await?)?;
    selector.restart();
    Ok(())
}

async fn print_held(
    consumer: Consumer,
    mut ends: Ends,
    mut held: Held,
    selector: &mut Selector,
    printer: &mut Printer,
) -> Result<Outcome, Failure> {
    let count = ends.count.take().map_or(usize::MAX, |count| count as usize);
    let outcome = reading::run_selected(consumer, ends, false, async |record, _| {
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

    printer.print_header(true)?;
    let mut stop = Stop::new()?;
    let mut output = Vec::new();
    for (number, record) in (1..).zip(&records) {
        printer.print(record, None, &mut output).await?;
        if output.len() >= WRITE_BYTES || number == records.len() {
            let is_read = tokio::select! {
                biased;
                () = stop.asked() => return Ok(Outcome { is_interrupted: true, ..outcome }),
                is_read = reading::write(std::mem::take(&mut output)) => is_read?,
            };
            if !is_read {
                break;
            }
        }
    }
    Ok(outcome)
}

/// A part of the records would give a wrong result.
fn complete(outcome: Outcome) -> Result<Outcome, Failure> {
    if outcome.is_interrupted { Err(Failure::new("interrupted before all records were read")) } else { Ok(outcome) }
}

/// An open transaction hides all later records of its partition. This waits a moment for it, and then warns.
async fn await_open_transactions(admin: Admin, partitions: Vec<TopicPartition>) {
    let written = end_offsets(&admin, partitions, IsolationLevel::ReadUncommitted).await;
    for attempt in 1.. {
        let stable = end_offsets(&admin, written.keys().cloned().collect(), IsolationLevel::ReadCommitted).await;
        let hidden = stable.iter().find(|(partition, end)| written.get(partition).is_some_and(|offset| offset > end));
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
