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
    Batch(Sent, Option<OwnedSemaphorePermit>),
    Flush(oneshot::Sender<()>),
}

/// The loop's side. Failures arrive as [`Notice::Failed`].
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
    pub fn new(interval: Duration, shared: Shared) -> AtLeastOnce {
        let (jobs, queue) = mpsc::unbounded_channel();
        let metrics = shared.control.metrics.clone();
        let producer = shared.producer.clone();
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
        self.metrics.active.add(sent.count() as i64);
        self.metrics.sample_active();
        let weight =
            (sent.bytes + sent.deliveries.len() * RECORD_OVERHEAD_BYTES + BATCH_OVERHEAD_BYTES).min(self.max_bytes);
        let permit = self.in_flight.clone().acquire_many_owned(weight as u32).await.ok();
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
    offsets: PendingOffsets,
    ticket: Option<u64>,
    due: Option<Instant>,
    /// No batch has arrived yet.
    is_new: bool,
    failed_stores: Stall,
}

impl Acknowledger {
    async fn run(mut self, mut jobs: mpsc::UnboundedReceiver<Job>) {
        let outputs = self.shared.outputs.clone();
        loop {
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

    async fn acknowledge(&mut self, sent: Sent) -> Result<()> {
        let count = sent.count();
        let mut written = 0;
        let mut outcome = Ok(());
        let mut records = Vec::with_capacity(if sent.ticket.is_some() { sent.deliveries.len() } else { 0 });
        for (index, delivery) in sent.deliveries.into_iter().enumerate() {
            let mut position = None;
            if let Some(delivery) = delivery {
                match delivery.await {
                    Ok(metadata) => {
                        position = delivered(&metadata);
                        written += 1;
                    }
                    // The rest of the batch only shows whether records were written.
                    Err(_) if outcome.is_err() => {}
                    Err(error) => {
                        let record = sent.originals.get(index).map_or(BadRecord::Sent, BadRecord::Polled);
                        let failure = located(send_failure(&error), &sent.offsets);
                        outcome = self.shared.errors.tolerate(failure, record).await.map_err(without_restart);
                    }
                }
            }
            if sent.ticket.is_some() {
                records.push(position);
            }
        }

        if outcome.is_ok() {
            outcome = self.shared.errors.flush().await;
        }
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
            self.shared.notify(Notice::Delivered(ticket, records));
        }

        if std::mem::take(&mut self.is_new) && count == 0 && self.ticket.is_some() {
            // This is the task's starting position. After a crash without it, the task would start at a later one.
            self.due = Some(Instant::now());
        } else if self.due.is_none() && (self.ticket.is_some() || !self.offsets.is_empty()) {
            self.due = Some(Instant::now() + self.interval);
        }
        Ok(())
    }

    async fn store(&mut self) -> Result<()> {
        let changes = self.offsets.take();
        let metrics = &self.shared.control.metrics;
        if !changes.is_empty() {
            let began = Instant::now();
            let monitor = &self.shared.control.monitor;
            let writing = async {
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
