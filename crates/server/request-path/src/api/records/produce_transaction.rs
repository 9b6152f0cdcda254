//! The transaction of a Produce request: who writes, and whether its partitions are part of it (KIP-98, KIP-890).
//!
//! Behaviour: the batches say whether a request is transactional, not the request; without a transactional id that the client may
//! write under, or with batches of several producers, nothing of it is written. A partition in which the transaction is open needs
//! no question. For the others the coordinator is asked, and its answer comes with a guard without which the log takes no
//! first batch.
//! Version notes: 11+ TRANSACTION_ABORTABLE; 12+ writing to a partition adds it to the transaction.

use std::collections::HashMap;

use batch::BatchView;
use security::{Operation, Resource};
use storage::VerificationGuard;
use transactions::{Partitions, Producer};
use types::{ErrorCode, Str};
use wire::produce_request::PartitionData;
use wire::{ProduceRequest, Records};

use super::produce::Door;
use crate::api::transactions::inclusion::{Inclusion, include};
use crate::request::Context;

/// A partition of a request: the indexes of its topic and its own.
type Place = (usize, usize);

/// What was found of a request's transaction.
#[derive(Debug, Default)]
pub(super) struct Verified {
    guards: HashMap<Place, Result<VerificationGuard, ErrorCode>>,
}

impl Verified {
    /// The guard that the partition's records go with, if they need one.
    pub(super) fn guard(&self, place: Place) -> Result<Option<VerificationGuard>, ErrorCode> {
        self.guards.get(&place).copied().transpose()
    }
}

/// Does a request write in a transaction?
pub(super) fn is_transactional(request: &ProduceRequest) -> bool {
    let mut partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    partitions.any(|data| first_batch(data).is_some_and(|batch| batch.is_transactional()))
}

/// Verifies the transaction of a request. An error is for all its partitions. `before_waiting` runs before a
/// coordinator is asked.
pub(super) async fn verify(
    context: &Context,
    request: &ProduceRequest,
    doors: &[Door],
    before_waiting: impl FnOnce(),
) -> Result<Verified, ErrorCode> {
    let Some(transactional_id) = &request.transactional_id else {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    };
    if !context.allows(Operation::Write, Resource::transactional_id(transactional_id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    let inclusion = Inclusion::of_produce(context.version());
    let mut producer = None;
    let mut verified = Verified::default();
    let mut asked = Partitions::new();
    let mut open = Vec::new();
    for (topic_index, (topic, door)) in request.topic_data.iter().zip(doors).enumerate() {
        for (partition_index, data) in topic.partition_data.iter().enumerate() {
            let Some(batch) = first_batch(data).filter(|batch| batch.is_transactional()) else { continue };
            let writer = Producer { id: batch.producer_id(), epoch: batch.producer_epoch() };
            if *producer.get_or_insert(writer) != writer {
                return Err(ErrorCode::InvalidProducerIdMapping);
            }
            // What cannot be written is refused by whoever would write it.
            let Ok(topic) = door else { continue };
            let Some(partition) = topic.partition(data.index) else { continue };
            let place = (topic_index, partition_index);
            match partition.begin_verification((writer.id, writer.epoch), batch.base_sequence(), inclusion.adds()) {
                Ok(None) => {}
                Ok(Some(guard)) => {
                    let name = Str::from(topic.name());
                    asked.entry(name.clone()).or_default().insert(data.index);
                    open.push((place, name, partition.clone(), batch.base_sequence(), guard));
                }
                Err(code) => {
                    verified.guards.insert(place, Err(code));
                }
            }
        }
    }
    if let (Some(producer), false) = (producer, open.is_empty()) {
        before_waiting();
        let included = include(&context.node, transactional_id, producer, asked, inclusion).await;
        for (place, name, partition, sequence, guard) in open {
            let result = match included.code(&name, partition.number()) {
                // The coordinator may have held the question until the markers of the transaction before were written, and a marker
                // ends every guard. The new transaction has an epoch of its own, which fences whatever came between.
                ErrorCode::None if inclusion.adds() => {
                    partition.begin_verification((producer.id, producer.epoch), sequence, true).transpose()
                }
                ErrorCode::None => Some(Ok(guard)),
                code => Some(Err(told(code, inclusion))),
            };
            if let Some(result) = result {
                verified.guards.insert(place, result);
            }
        }
    }
    Ok(verified)
}

/// Producers know the errors of a partition, not those of a coordinator: on this one they try again, without asking for the
/// metadata first.
fn told(code: ErrorCode, inclusion: Inclusion) -> ErrorCode {
    match code {
        ErrorCode::ConcurrentTransactions if inclusion.adds() => code,
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
        code => code,
    }
}

fn first_batch(data: &PartitionData) -> Option<BatchView<'_>> {
    match &data.records {
        Some(Records::Bytes(records)) => BatchView::parse(records).ok(),
        _ => None,
    }
}
