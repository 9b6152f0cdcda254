//! Exactly-once delivery (KIP-618): a source's records and their offsets are written in one transaction.

use std::time::Duration;

use connect_api::{Error, Result};
use tokio::time::Instant;
use vltava_client::{Acks, Delivery, Producer, ProducerConfig};

use super::Client;
use super::host::Start;
use super::sender::Sent;
use super::source::{Notice, PendingOffsets, Shared, delivered};
use crate::stores::log::{transaction_error, write_entries};

/// The records of one transaction whose offsets are kept for the task's `delivered`. It gets `None` for further ones.
const MAX_TRACKED_RECORDS: usize = 128 * 1024;

/// When a transaction ends: `transaction.boundary`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Boundary {
    Poll,
    Interval(Duration),
    Connector,
}

impl Boundary {
    fn of(start: &Start) -> Boundary {
        const INTERVAL: &str = "transaction.boundary.interval.ms";
        match start.common.text("transaction.boundary") {
            "connector" => Boundary::Connector,
            "interval" if start.common.get(INTERVAL).is_some() => Boundary::Interval(start.common.millis(INTERVAL)),
            "interval" => Boundary::Interval(start.environment.settings.commit_interval),
            _ => Boundary::Poll,
        }
    }
}

/// Makes the task's transactional producer, which fences the previous one.
pub(super) async fn producer(start: &Start, mut config: ProducerConfig) -> Result<Producer> {
    let settings = &start.environment.settings;
    let spec = &start.spec;
    let owner = &start.control.owner;
    let id = settings.transactional_id(&spec.connector, spec.task);
    config.transactional_id = Some(id.clone());
    config.idempotence = true;
    config.acks = Acks::All;

    // A transaction stays open for the whole interval, so the default timeout is extended by it.
    let has_timeout =
        settings.client_properties(Client::Producer, &spec.properties).contains_key("transaction.timeout.ms");
    if let (Boundary::Interval(interval), false) = (Boundary::of(start), has_timeout) {
        config.transaction_timeout += interval;
    }

    let producer = Producer::new(config).map_err(Error::fatal)?;
    // The owner has the producers of the connector's previous tasks fenced. Before and after InitProducerId, it checks
    // that no newer task has this transactional id.
    owner.before_init_transactions().await?;
    if let Err(error) = producer.init_transactions().await {
        let error = transaction_error(&error);
        // If the error is a denial of the transactional id, this adds which ACL is missing.
        return Err(super::denial::explain_transactions(error, &id, &producer.admin(), &start.control.monitor).await);
    }
    owner.after_init_transactions().await?;
    Ok(producer)
}

/// An open transaction.
struct Transaction {
    began: Instant,
    offsets: PendingOffsets,
    /// The batches that have a ticket, each with the number of its records and their deliveries, if those are kept.
    /// A ticket is the source's number for a batch, which it gets back when the batch is delivered and when it is
    /// stored.
    tickets: Vec<(u64, usize, Vec<Option<Delivery>>)>,
    /// The number of records in the batches with a ticket.
    tracked: usize,
    records: usize,
    /// The bytes that were sent since the producer was last flushed.
    unflushed_bytes: usize,
}

pub(super) struct ExactlyOnce {
    boundary: Boundary,
    shared: Shared,
    open: Option<Transaction>,
    /// A transaction has begun and is not known to have ended.
    needs_abort: bool,
    /// No batch has arrived yet.
    is_new: bool,
}

impl ExactlyOnce {
    pub fn new(start: &Start, shared: Shared) -> ExactlyOnce {
        ExactlyOnce { boundary: Boundary::of(start), shared, open: None, needs_abort: false, is_new: true }
    }

    /// Whether a transaction is open that only the connector may end.
    pub fn waits_for_connector(&self) -> bool {
        self.boundary == Boundary::Connector && self.open.is_some()
    }

    /// When the open transaction is due.
    pub fn deadline(&self) -> Option<Instant> {
        let Boundary::Interval(interval) = self.boundary else { return None };
        Some(self.open.as_ref()?.began + interval)
    }

    /// Begins a transaction unless one is open.
    pub fn begin(&mut self) -> Result<()> {
        if self.open.is_none() {
            self.shared.producer.begin_transaction().map_err(|error| transaction_error(&error))?;
            let began = Instant::now();
            let offsets = PendingOffsets::default();
            self.open =
                Some(Transaction { began, offsets, tickets: Vec::new(), tracked: 0, records: 0, unflushed_bytes: 0 });
            self.needs_abort = true;
        }
        Ok(())
    }

    /// Adds a batch to the open transaction, and commits if that is due. The producer has already taken its records,
    /// and `sent` has their deliveries and the batch's source offsets.
    pub async fn add(&mut self, sent: Sent) -> Result<()> {
        // The caller calls `begin` only for a batch that is not empty, so an empty one may find no transaction.
        let Some(open) = &mut self.open else { return Ok(()) };
        open.records += sent.count();
        // The gauge `active` counts the records that are not committed yet. `sample_active` enters its value into the
        // average and the maximum.
        self.shared.control.metrics.active.set(open.records as i64);
        self.shared.control.metrics.sample_active();
        open.offsets.add(sent.offsets);

        // `commit` reports to the source where each record of a batch with a ticket was written. Beyond the limit, it
        // reports only their number, which bounds the memory.
        if let Some(ticket) = sent.ticket {
            let count = sent.deliveries.len();
            open.tracked += count;
            open.tickets.push((
                ticket,
                count,
                if open.tracked <= MAX_TRACKED_RECORDS { sent.deliveries } else { Vec::new() },
            ));
        }

        let is_due = match self.boundary {
            Boundary::Poll => true,
            Boundary::Interval(interval) => open.began.elapsed() >= interval,
            // Offsets without records, such as a heartbeat's, must not leave a transaction open.
            Boundary::Connector => sent.ends_transaction || open.records == 0,
        };
        // A first batch without records carries the task's starting position. It is committed at once, because after a
        // crash without that position, the task would start at a later one.
        let is_start = std::mem::take(&mut self.is_new) && open.records == 0 && sent.ticket.is_some();
        if is_due || is_start {
            return self.commit().await;
        }

        // Flushing the producer bounds the memory of a long transaction.
        open.unflushed_bytes += sent.bytes;
        if open.unflushed_bytes > self.shared.max_bytes_in_flight {
            open.unflushed_bytes = 0;
            self.shared.producer.flush().await;
        }
        // This waits for the batch's writes to the dead letter queue, which are part of the transaction, and fails if
        // one has failed.
        self.shared.errors.flush().await
    }

    /// Commits the open transaction, if there is one.
    pub async fn commit(&mut self) -> Result<()> {
        let Some(mut open) = self.open.take() else { return Ok(()) };
        let metrics = self.shared.control.metrics.clone();
        let began = Instant::now();
        self.write_offsets_and_commit(&mut open).await.inspect_err(|_| metrics.add_commit_failure())?;
        metrics.add_commit(began);
        metrics.written.add(open.records as u64);
        metrics.active.set(0);
        metrics.sample_active();

        // The source learns where the records of each batch were written, and then that all batches are stored. A
        // record has `None` if it was dropped, or if its offset is not known.
        let last_ticket = open.tickets.last().map(|(ticket, ..)| *ticket);
        for (ticket, count, deliveries) in open.tickets {
            let mut records = Vec::with_capacity(deliveries.len());
            for delivery in deliveries {
                records.push(match delivery {
                    Some(delivery) => delivery.await.ok().as_ref().and_then(delivered),
                    None => None,
                });
            }
            self.shared.notify(match records.len() == count {
                true => Notice::Delivered(ticket, records),
                false => Notice::DeliveredUntracked(ticket, count),
            });
        }
        if let Some(ticket) = last_ticket {
            self.shared.notify(Notice::Stored(ticket));
        }
        Ok(())
    }

    /// Adds the source offsets to the transaction, and commits it.
    async fn write_offsets_and_commit(&mut self, open: &mut Transaction) -> Result<()> {
        let changes = open.offsets.take();
        let store = &self.shared.offsets.store;
        let unsupported = || Error::fatal("exactly-once sources need a distributed worker");
        // A standalone worker keeps its offsets in a file, which no transaction can cover.
        let (topic, entries) = store.records(&changes).ok_or_else(unsupported)?;
        // This stores the differences that the task has reported between its source and the copy in Kafka. It must
        // precede the commit, because a restart does not find those before the committed offsets again.
        self.shared.control.monitor.store_differences().await?;
        // For a connector with an offsets topic of its own, this removes deleted offsets from the worker's store, and
        // `after_primary_write` copies the new ones there.
        store.before_primary_write(&changes).await?;
        write_entries(&self.shared.producer, topic, &entries).await?;
        self.shared.producer.commit_transaction().await.map_err(|error| transaction_error(&error))?;
        self.needs_abort = false;
        // This makes the task's next lookup of an offset read the store first.
        self.shared.offsets.written();
        store.after_primary_write(&changes).await;
        // This waits for the remaining dead letters.
        self.shared.errors.flush().await
    }

    /// Aborts a transaction that has not ended, so that it does not block consumers until its timeout.
    pub async fn abort(&mut self) {
        if std::mem::take(&mut self.needs_abort)
            && let Err(error) = self.shared.producer.abort_transaction().await
        {
            self.shared.errors.warn(&error.to_string(), "cannot abort the transaction");
        }
    }
}
