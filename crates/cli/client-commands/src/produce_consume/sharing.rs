//! Prints the records of a share group. A record is acknowledged only after it is delivered; all other records
//! are released.

use std::time::Duration;

use clap::ValueEnum;
use terminal::exit::Failure;
use terminal::stop::Stop;
use tokio::time::Instant;
use vltava_client::{ShareConsumer, ShareRecord};

use super::delivery::{Batch, Delivery};
use super::reading::{Outcome, POLL};

/// How a printed record is acknowledged.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum Acknowledgement {
    /// The record is processed.
    #[default]
    Accept,
    /// The record is delivered again, up to the group's delivery limit.
    Release,
    /// The record is not delivered again, and goes to the group's dead letter topic if there is one.
    Reject,
}

/// Prints until `count` records, Ctrl-C, or `is_idle`, which is called after each empty poll with the time since the
/// last record or change of the assignment.
/// `print` appends a record to the output, and returns how to acknowledge it.
pub async fn run(
    mut consumer: ShareConsumer,
    count: Option<u64>,
    delivery: Delivery,
    mut is_idle: impl AsyncFnMut(&ShareConsumer, Duration) -> Result<bool, Failure>,
    mut print: impl AsyncFnMut(&ShareRecord, &mut Vec<u8>) -> Result<Acknowledgement, Failure>,
) -> Result<Outcome, Failure> {
    // A stop signal is a normal end here, so `is_interrupted` stays false.
    let mut outcome = Outcome { printed: 0, idle: false, unread: false, is_interrupted: false };
    // `stop.asked()` completes on a stop signal. `stop.finish` gives work a grace period after one, and returns `None`
    // if that is not enough.
    let mut stop = Stop::new()?;
    let mut last_activity = Instant::now();
    let mut assigned_before = 0;

    let work = async {
        while !outcome.idle && !outcome.unread && count.is_none_or(|count| outcome.printed < count) {
            let left = count.and_then(|count| usize::try_from(count - outcome.printed).ok()).unwrap_or(usize::MAX);
            let mut batch = Batch::default();
            let mut printed = Vec::new();
            let next = async {
                // The poll waits for up to `POLL`. A fetch may acquire more records than it requests, and those beyond
                // `left` are released without being printed.
                for record in consumer.poll_at_most(left, POLL).await?.into_iter().take(left) {
                    printed.push((print(&record, &mut batch.text).await?, record));
                    batch.end_record();
                }
                if printed.is_empty() {
                    let assigned = consumer.assignment().len();
                    if std::mem::replace(&mut assigned_before, assigned) != assigned {
                        last_activity = Instant::now();
                    }
                    outcome.idle = is_idle(&consumer, last_activity.elapsed()).await?;
                }
                Ok::<(), Failure>(())
            };

            let result = tokio::select! {
                biased;
                () = stop.asked() => break,
                result = next => result,
            };

            let delivered = batch.deliver(delivery, &mut stop).await?;
            outcome.unread = delivered.has_reader_left;
            printed.truncate(delivered.count);
            if !printed.is_empty() {
                outcome.printed += printed.len() as u64;
                printed.into_iter().for_each(acknowledge);
                // The records are already printed, so a failed commit is only a warning. They may be delivered again.
                if let Some(Err(error)) = stop.finish(consumer.commit()).await {
                    terminal::warn(&error.to_string());
                }
                last_activity = Instant::now();
            }
            // An error counts only here, so that the records before it are still written and acknowledged.
            result?;
        }
        Ok::<(), Failure>(())
    };

    let result = work.await;
    match stop.finish(consumer.close()).await {
        Some(Ok(())) => {}
        Some(Err(error)) => terminal::warn(&error.to_string()),
        None => terminal::warn("the cluster did not respond: the last printed records may be delivered again"),
    }
    result.map(|()| outcome)
}

fn acknowledge((acknowledgement, record): (Acknowledgement, ShareRecord)) {
    match acknowledgement {
        Acknowledgement::Accept => record.accept(),
        Acknowledgement::Release => record.release(),
        Acknowledgement::Reject => record.reject(),
    }
}
