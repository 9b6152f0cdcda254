//! At-least-once delivery: a source's offsets are stored after Kafka has acknowledged all earlier records.
//!
//! A task of its own waits for the acknowledgements in the order of the batches, so that the source keeps polling.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{ErrorKind, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use vltava_client::Producer;

use super::control::until;
use super::errors::BadRecord;
use super::sender::{Sent, located, send_failure, without_restart};
use super::source::{Notice, PendingOffsets, Shared, delivered};
use crate::stall::{KAFKA_STALL_TIMEOUT, Stall};

/// What a record and a batch in flight cost besides their keys and values.
const RECORD_OVERHEAD_BYTES: usize = 64;
const BATCH_OVERHEAD_BYTES: usize = 1024;
/// The wait before a failed write of offsets is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

enum Job {
    /// The permit stands for the batch's bytes in flight, until the batch is acknowledged.
    Batch(Sent, Option<OwnedSemaphorePermit>),
    /// A request to store the offsets. Dropping the sender signals its end.
    Flush(oneshot::Sender<()>),
}

/// The handle of the task's poll loop. Failures arrive as [`Notice::Failed`].
pub(super) struct AtLeastOnce {
    jobs: mpsc::UnboundedSender<Job>,
    /// One permit per byte.
    in_flight: Arc<Semaphore>,
    max_bytes: usize,
    producer: Producer,
    metrics: Arc<crate::metrics::TaskMetrics>,
    _acknowledger: AbortOnDropHandle<()>,
}

impl AtLeastOnce {
    /// `interval` is how long the offsets of delivered records may wait before they are stored.
    pub fn new(interval: Duration, shared: Shared) -> AtLeastOnce {
        let (jobs, queue) = mpsc::unbounded_channel();
        let metrics = shared.control.metrics.clone();
        let producer = shared.producer.clone();
        // A semaphore grants at most `u32::MAX` permits at once.
        let max_bytes = shared.max_bytes_in_flight.clamp(1, u32::MAX as usize);
        let acknowledger = Acknowledger {
            shared,
            interval,
            offsets: PendingOffsets::default(),
            ticket: None,
            due: None,
            is_new: true,
            failed_stores: Stall::default(),
        };
        let _acknowledger = AbortOnDropHandle::new(tokio::spawn(acknowledger.run(queue)));
        AtLeastOnce {
            jobs,
            in_flight: Arc::new(Semaphore::new(max_bytes)),
            max_bytes,
            producer,
            metrics,
            _acknowledger,
        }
    }

    /// Takes the next batch. It waits while too many bytes are in flight.
    pub async fn add(&self, sent: Sent) {
        // `active` is the number of unacknowledged records. `sample_active` enters it into its average and maximum.
        self.metrics.active.add(sent.count() as i64);
        self.metrics.sample_active();
        // A batch above the limit takes all permits, because it could never get more.
        let weight =
            (sent.bytes + sent.deliveries.len() * RECORD_OVERHEAD_BYTES + BATCH_OVERHEAD_BYTES).min(self.max_bytes);
        let permit = self.in_flight.clone().acquire_many_owned(weight as u32).await.ok();
        // The acknowledger reports its failures as notices, so a failed send needs no handling here.
        let _ = self.jobs.send(Job::Batch(sent, permit));
    }

    /// Waits until the offsets of all batches are stored, or that has failed.
    pub async fn flush(&self) {
        let (done, flushed) = oneshot::channel();
        let _ = self.jobs.send(Job::Flush(done));
        // The flush of the producer ends its `linger.ms`.
        let _ = tokio::join!(self.producer.flush(), flushed);
    }
}

struct Acknowledger {
    shared: Shared,
    interval: Duration,
    /// The offsets and the last ticket of the batches that are delivered but not stored.
    /// A ticket is the source's number for a batch, which it gets back when the batch is delivered and when it is
    /// stored.
    offsets: PendingOffsets,
    ticket: Option<u64>,
    /// When the offsets are stored next.
    due: Option<Instant>,
    /// No batch has arrived yet.
    is_new: bool,
    failed_stores: Stall,
}

impl Acknowledger {
    /// Handles the jobs in order, and stores the offsets when they are due.
    async fn run(mut self, mut jobs: mpsc::UnboundedReceiver<Job>) {
        let outputs = self.shared.outputs.clone();
        loop {
            // `outputs.watch` reports the task as stalled while the acknowledgements take too long.
            let (outcome, flushed) = tokio::select! {
                biased;
                () = until(self.due) => (self.store().await, None),
                job = jobs.recv() => match job {
                    Some(Job::Batch(sent, _permit)) => (outputs.watch(self.acknowledge(sent)).await, None),
                    Some(Job::Flush(done)) => (self.store().await, Some(done)),
                    None => return,
                },
            };
            if let Err(error) = outcome {
                // The batches before the failed one are delivered. The first error is the one to report.
                let _ = self.store().await;
                self.shared.notify(Notice::Failed(error));
                // The caller of `flush` continues only now, so it finds the notice.
                drop(flushed);
                return self.watch_later_batches(jobs).await;
            }
        }
    }

    /// After a failure, the producer still writes the later batches. Their offsets are never stored.
    async fn watch_later_batches(&self, mut jobs: mpsc::UnboundedReceiver<Job>) {
        while let Some(job) = jobs.recv().await {
            let Job::Batch(sent, _) = job else { continue };
            for delivery in sent.deliveries.into_iter().flatten() {
                if delivery.await.is_ok() {
                    self.shared.control.note_records_to_repeat();
                }
            }
        }
    }

    /// Waits for the acknowledgements of a batch, and adds its source offsets to those that wait to be stored. An error
    /// fails the task.
    async fn acknowledge(&mut self, sent: Sent) -> Result<()> {
        // This counts only the records that the producer has taken.
        let count = sent.count();
        let mut written = 0;
        let mut outcome = Ok(());
        // For a batch with a ticket, the source learns each record's partition and offset. A position is `None` if the
        // record was not written, or if the broker has reported no offset, as with `acks=0`.
        let mut positions = Vec::with_capacity(if sent.ticket.is_some() { sent.deliveries.len() } else { 0 });
        for (index, delivery) in sent.deliveries.into_iter().enumerate() {
            let mut position = None;
            // A record that was dropped before it reached the producer has no delivery.
            if let Some(delivery) = delivery {
                match delivery.await {
                    Ok(metadata) => {
                        position = delivered(&metadata);
                        written += 1;
                    }
                    // After the first error that fails the task, the rest of the batch is awaited only to count
                    // `written`.
                    Err(_) if outcome.is_err() => {}
                    Err(error) => {
                        // `originals` has the records as the task returned them, but only if the report of a rejected
                        // one needs them. `BadRecord::Sent` stands for a record that was not kept.
                        let record = sent.originals.get(index).map_or(BadRecord::Sent, BadRecord::Polled);
                        // `located` adds the batch's position in the source to the message.
                        let failure = located(send_failure(&error), &sent.offsets);
                        // If `errors.tolerance` covers the failure, `tolerate` skips the record, and sends it to the
                        // dead letter queue if there is one. Otherwise `without_restart` makes a bad record's error
                        // fatal, because each restart would write the records before it again.
                        outcome = self.shared.errors.tolerate(failure, record).await.map_err(without_restart);
                    }
                }
            }
            if sent.ticket.is_some() {
                positions.push(position);
            }
        }

        if outcome.is_ok() {
            // The records that went to the dead letter queue must be in Kafka before the batch's offsets are stored.
            outcome = self.shared.errors.flush().await;
        }
        // The offsets of this batch are not stored, so a restart writes these records again.
        if outcome.is_err() && written > 0 {
            self.shared.control.note_records_to_repeat();
        }
        outcome?;

        self.shared.control.metrics.written.add(written);
        self.shared.control.metrics.active.add(-(count as i64));
        self.shared.control.metrics.sample_active();
        self.offsets.add(sent.offsets);

        if let Some(ticket) = sent.ticket {
            self.ticket = Some(ticket);
            self.shared.notify(Notice::Delivered(ticket, positions));
        }

        if std::mem::take(&mut self.is_new) && count == 0 && self.ticket.is_some() {
            // A first batch without records only carries the task's starting position, which is stored at once. After
            // a crash without it, the task would start at a later position.
            self.due = Some(Instant::now());
        } else if self.due.is_none() && (self.ticket.is_some() || !self.offsets.is_empty()) {
            self.due = Some(Instant::now() + self.interval);
        }
        Ok(())
    }

    /// Stores the pending offsets, and passes the last ticket to the source. After a retriable error, it returns `Ok`
    /// and schedules another attempt.
    async fn store(&mut self) -> Result<()> {
        let changes = self.offsets.take();
        let metrics = &self.shared.control.metrics;
        if !changes.is_empty() {
            let began = Instant::now();
            let monitor = &self.shared.control.monitor;
            let writing = async {
                // The source may have reported that the copy in Kafka differs from its data. Those reports are stored
                // first, because a restart from the new offsets would not find the differences again.
                monitor.store_differences().await?;
                self.shared.offsets.store.write(&changes).await
            };
            if let Err(error) =
                monitor.watch(KAFKA_STALL_TIMEOUT, "the write of its offsets does not return", writing).await
            {
                metrics.add_commit_failure();
                self.offsets.add(changes);
                if error.kind != ErrorKind::Retriable {
                    self.shared.control.note_records_to_repeat();
                    return Err(error.context("cannot store the source offsets"));
                }
                self.shared.errors.warn(&error.message, "cannot store the source offsets; retrying");
                monitor.failed(&mut self.failed_stores, "it cannot store its offsets", &error.message);
                self.due = Some(Instant::now() + RETRY_DELAY);
                return Ok(());
            }
            // This makes the task's next lookup of an offset read the store first.
            self.shared.offsets.written();
            self.failed_stores.succeeded();
            metrics.add_commit(began);
        }

        self.due = None;
        if let Some(ticket) = self.ticket.take() {
            self.shared.notify(Notice::Stored(ticket));
        }
        Ok(())
    }
}
