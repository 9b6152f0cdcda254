//! Prints the records of a share group. A record is acknowledged only after it is delivered; all other records
//! are released. While records wait for a slow reader, their locks are renewed.

use std::time::Duration;

use clap::ValueEnum;
use terminal::exit::Failure;
use terminal::stop::Stop;
use tokio::time::Instant;
use vltava_client::{ShareConsumer, ShareRecord};

use super::delivery::{Batch, Delivered, Delivery, Writing};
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
    let is_paced = delivery.is_paced()?;

    let work = async {
        while !outcome.idle && !outcome.unread && count.is_none_or(|count| outcome.printed < count) {
            let left = count.and_then(|count| usize::try_from(count - outcome.printed).ok()).unwrap_or(usize::MAX);
            let mut batch = Batch::default();
            let mut printed = Vec::new();
            let next = async {
                // The records of other leaders would wait inside the consumer, where their locks cannot be renewed.
                let records = match is_paced {
                    true => consumer.poll_one_leader(left).await?,
                    false => consumer.poll_at_most(left, POLL).await?,
                };
                // A fetch may acquire more records than it requests, and those beyond `left` are released without being
                // printed.
                for record in records.into_iter().take(left) {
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

            let delivered = deliver(batch.deliver(delivery)?, printed, &mut consumer, &mut stop).await?;
            outcome.unread = delivered.has_reader_left;
            outcome.printed += delivered.count as u64;
            if delivered.count > 0 {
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

/// Acknowledges the printed records as they are delivered, and releases the others at the end.
async fn deliver(
    mut writing: Writing,
    mut printed: Vec<(Acknowledgement, ShareRecord)>,
    consumer: &mut ShareConsumer,
    stop: &mut Stop,
) -> Result<Delivered, Failure> {
    let total = printed.len();
    let mut renewed_at = Instant::now();
    while let Some(lock_timeout) = printed.first().map(|(_, record)| record.lock_timeout()) {
        let delivered = writing.wait(stop).await?;
        let acknowledged = total - printed.len();
        printed.drain(..delivered.count - acknowledged).for_each(acknowledge);
        if !delivered.is_pending {
            printed.clear();
        } else if renewed_at.elapsed() >= lock_timeout / 3 {
            printed.iter().for_each(|(_, record)| record.renew());
            renewed_at = Instant::now();
        }
        // The records are already printed, so a failed commit is only a warning. They may be delivered again.
        if let Some(Err(error)) = stop.finish(consumer.commit()).await {
            terminal::warn(&error.to_string());
        }
        if printed.is_empty() {
            return Ok(delivered);
        }
    }
    Ok(Delivered::default())
}

fn acknowledge((acknowledgement, record): (Acknowledgement, ShareRecord)) {
    match acknowledgement {
        Acknowledgement::Accept => record.accept(),
        Acknowledgement::Release => record.release(),
        Acknowledgement::Reject => record.reject(),
    }
}
