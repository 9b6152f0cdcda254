//! The transaction coordinator in a host: its ledger, and its records in the batches of the transaction topic.
//!
//! The *host* is the runtime of one partition's coordinator. The *ledger* is the state machine that the log's records
//! rebuild, and `Soft` is the state that is only in memory. An *order* is a side effect that the ledger requests once
//! its records are committed, here the writing of transaction markers.

use std::sync::Arc;

use batch::{BatchBuilder, BatchError, BatchView, Compression, Records};
use bytes::Bytes;
use state_machine::limits::{self, Limit, Rejections};
use state_machine::{Now, Ticket};
use storage::Origin;
use transactions::{Answer, Command, Soft, TransactionCoordinator, TransactionOptions, TransactionRecord};
use types::ErrorCode;

use super::host::Host;
use super::hosted::{Hosted, Terms};
use super::markers::MarkerWriter;

impl Hosted for TransactionCoordinator {
    type Options = TransactionOptions;
    type World = Arc<MarkerWriter>;
    type Counts = ();

    const HOLDS: &'static str = "transactions";
    const BATCH_LIMIT: &'static Limit = &limits::TRANSACTION_RECORDS;

    /// These commands only read, so they need no replicas.
    fn takes_below_min_isr(command: &Command) -> bool {
        matches!(command, Command::Describe(_) | Command::List(_))
    }

    /// The response of a coordinator that is unloaded.
    fn gone() -> Answer {
        Answer::Done(ErrorCode::NotCoordinator)
    }

    fn resume(
        &self,
        options: TransactionOptions,
        world: &Arc<MarkerWriter>,
        rejections: &Rejections,
        now: Now,
    ) -> Soft {
        TransactionCoordinator::resume(self, options, now)
            // All transaction coordinators of the node share one total of their memory use.
            .with_total(world.remembered())
            .with_rejections(rejections.clone())
    }

    fn abandon(soft: &mut Soft, code: ErrorCode) -> Vec<(Ticket, Answer)> {
        soft.abandon(code)
    }

    /// No command needs repeating after a failed append, because the ledger orders the markers again when it resumes.
    fn unfinished(_: &mut Soft) -> Option<Command> {
        None
    }

    fn set_options(soft: &mut Soft, options: TransactionOptions) {
        soft.set_options(options);
    }

    /// Applies the topic's batch size limit, and returns its compression.
    /// As in Kafka, the limit applies before the compression.
    fn follow_topic(soft: &mut Soft, max_batch_bytes: usize, compression: Option<Compression>) -> Compression {
        soft.follow_topic(max_batch_bytes);
        compression.unwrap_or(Compression::NONE)
    }

    fn encode(
        records: &[TransactionRecord],
        _: &Terms,
        compression: Compression,
        now_ms: i64,
    ) -> Result<(Bytes, Origin), String> {
        // The log assigns the base offset at the append.
        let mut builder = BatchBuilder::new(0).compression(compression);
        for record in records {
            let (key, value) = record.to_bytes().map_err(|error| error.to_string())?;
            builder.append(now_ms, Some(&key), value.as_deref(), &[]);
        }
        let batch = builder.build().map_err(|error| error.to_string())?;
        // The transaction version matters only for markers, which this topic does not get.
        Ok((batch, Origin::Coordinator { transaction_version: 0 }))
    }

    /// The transaction records in one batch of `__transaction_state`. A record whose key or value cannot be decoded is
    /// logged and skipped, because it must not make all transactions of the partition unusable. Fails only if the batch
    /// itself, or the framing of its records, is malformed.
    fn decode(batch: &Bytes) -> Result<Vec<TransactionRecord>, BatchError> {
        // Unlike `parse`, `parse_stored` also accepts the header of an older record format.
        let header = *BatchView::parse_stored(batch)?.header();
        // A control batch has no state of a transactional id.
        if header.is_control() {
            return Ok(Vec::new());
        }
        let mut decoded = Vec::with_capacity(header.count().max(0) as usize);
        for record in Records::new(batch)? {
            let record = record?;
            // A null value is a tombstone. A null key is read as an empty one.
            match TransactionRecord::from_bytes(record.key.unwrap_or_default(), record.value) {
                Ok(read) => decoded.push(read),
                Err(error) => {
                    let offset = record.offset;
                    tracing::warn!(offset, %error, "skipped an unreadable record in __transaction_state");
                }
            }
        }
        Ok(decoded)
    }

    /// Any decision may have changed the state that is only in memory, so a failed append always rebuilds it.
    fn leaves_soft_alone(_: &[TransactionRecord]) -> bool {
        false
    }

    /// There are no counters. This only publishes the coordinator's memory use to the others.
    fn count(&self, soft: &mut Soft, (): &()) {
        self.share_usage(soft);
    }

    /// Hands the order to the node's marker writer, once the transaction's Prepare record is committed.
    fn carry_out(host: &Arc<Host<TransactionCoordinator>>, order: Answer) {
        if let Answer::WriteMarkers(order) = order {
            host.world().accept(host, order);
        }
    }
}
