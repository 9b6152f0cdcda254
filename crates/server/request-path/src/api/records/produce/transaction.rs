//! A step of Produce: verifies that the producer's transaction includes each partition (KIP-98, KIP-890).
//!
//! The batches say whether a request is transactional. If it has no transactional id that the client may write under,
//! or has batches of several producers, nothing of it is written.
//!
//! A partition in which the transaction is already open needs no verification. For the others, the broker queries the
//! coordinator. A positive response gives the partition a guard, without which the log rejects a transaction's first
//! batch.
//!
//! Version notes: 11+ TRANSACTION_ABORTABLE; 12+ writing to a partition adds it to the transaction.

use std::sync::Arc;

use batch::BatchView;
use replica_manager::partition::Partition;
use security::{Operation, Resource};
use storage::VerificationGuard;
use transactions::{Partitions, Producer};
use types::{ErrorCode, Str};
use wire::produce_request::PartitionData;
use wire::{ProduceRequest, Records};

use super::authorize::{AuthorizedTopic, AuthorizedTopics};
use super::order::RequestOrder;
use super::results::Position;
use crate::api::transactions::inclusion::{Inclusion, include};
use crate::request::Context;

/// The topics of a request whose transaction is verified, or that has none.
pub(super) struct Verified {
    pub(super) topics: AuthorizedTopics,
    pub(super) guards: Guards,
}

/// The results of the partitions that needed a verification, sorted by position. A `Position` has the indexes of the
/// topic and the partition in the request.
#[derive(Default)]
pub(super) struct Guards(Vec<(Position, Result<VerificationGuard, ErrorCode>)>);

impl Guards {
    /// `Ok(None)` if the partition's batch needs no guard.
    pub(super) fn of(&self, position: Position) -> Result<Option<VerificationGuard>, ErrorCode> {
        match self.0.binary_search_by_key(&position, |(position, _)| *position) {
            Ok(index) => self.0[index].1.map(Some),
            Err(_) => Ok(None),
        }
    }
}

/// A partition about which the coordinator is queried.
struct Unverified {
    position: Position,
    topic: Str,
    partition: Arc<Partition>,
    base_sequence: i32,
    guard: VerificationGuard,
}

/// Verifies the request's transaction, if it has one. An error of the whole request replaces the result of every topic.
pub(super) async fn verify_transaction(
    context: &Context,
    request: &ProduceRequest,
    mut topics: AuthorizedTopics,
    order: &mut RequestOrder<'_>,
) -> Verified {
    if !is_transactional(request) {
        return Verified { topics, guards: Guards::default() };
    }

    // The box keeps the state of this wait out of the future of every Produce request.
    let result = Box::pin(verify(context, request, &topics, order)).await;
    match result {
        Ok(guards) => Verified { topics, guards },
        Err(code) => {
            topics.fill(Err(code));
            Verified { topics, guards: Guards::default() }
        }
    }
}

fn is_transactional(request: &ProduceRequest) -> bool {
    let has_transactional_batch = |data: &PartitionData| transactional_batch(data).is_some();
    request.topic_data.iter().any(|topic| topic.partition_data.iter().any(has_transactional_batch))
}

/// The partition's first batch, if it is transactional.
#[inline]
fn transactional_batch(data: &PartitionData) -> Option<BatchView<'_>> {
    let Some(Records::Bytes(records)) = &data.records else { return None };
    BatchView::parse(records).ok().filter(|batch| batch.is_transactional())
}

/// Queries the coordinator once for all partitions that need a verification.
/// An error applies to all partitions of the request.
async fn verify(
    context: &Context,
    request: &ProduceRequest,
    topics: &[AuthorizedTopic],
    order: &mut RequestOrder<'_>,
) -> Result<Guards, ErrorCode> {
    // Without an id, there is nothing that an ACL could authorize.
    let Some(transactional_id) = &request.transactional_id else {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    };
    if !context.allows(Operation::Write, Resource::transactional_id(transactional_id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }

    // The request's version decides whether the coordinator adds the partitions, or only checks that the client has
    // added them.
    let inclusion = Inclusion::of_produce(context.version());
    let mut guards = Guards::default();
    // This puts the errors of single partitions into `guards`, in the order of their positions.
    let (producer, unverified) = begin_verifications(request, topics, inclusion, &mut guards)?;
    let Some(producer) = producer.filter(|_| !unverified.is_empty()) else { return Ok(guards) };

    let mut asked = Partitions::new();
    for entry in &unverified {
        asked.entry(entry.topic.clone()).or_default().insert(entry.partition.number());
    }
    // The connection's later requests must not overtake this one while it waits, or their batches would be appended
    // out of sequence.
    order.block_later_requests();
    // `include` queries the transaction's coordinator, on this broker or another, and has a code for each partition.
    let included = include(&context.node, transactional_id, producer, asked, inclusion).await;

    for entry in unverified {
        let code = included.code(&entry.topic, entry.partition.number());
        // A partition that needs no guard after all gets no entry.
        if let Some(result) = entry.finish(code, producer, inclusion).transpose() {
            guards.0.push((entry.position, result));
        }
    }
    guards.0.sort_unstable_by_key(|(position, _)| *position);
    Ok(guards)
}

/// Returns the request's producer, and the partitions in which its transaction is not open yet. Adds the partitions'
/// errors to `guards`.
fn begin_verifications(
    request: &ProduceRequest,
    topics: &[AuthorizedTopic],
    inclusion: Inclusion,
    guards: &mut Guards,
) -> Result<(Option<Producer>, Vec<Unverified>), ErrorCode> {
    let mut producer = None;
    let mut unverified = Vec::new();

    for (topic_index, (topic_data, topic)) in request.topic_data.iter().zip(topics).enumerate() {
        for (partition_index, data) in topic_data.partition_data.iter().enumerate() {
            let Some(batch) = transactional_batch(data) else { continue };
            let writer = Producer { id: batch.producer_id(), epoch: batch.producer_epoch() };
            // All transactional batches of a request must come from one producer.
            if *producer.get_or_insert(writer) != writer {
                return Err(ErrorCode::InvalidProducerIdMapping);
            }

            // The next step rejects the batches of a topic with an error, and those of a partition that is not on this
            // broker.
            let Ok(topic) = topic else { continue };
            let Some(partition) = topic.partition(data.index) else { continue };

            let position = Position { topic: topic_index, partition: partition_index };
            let base_sequence = batch.base_sequence();
            match partition.begin_verification((writer.id, writer.epoch), base_sequence, inclusion.adds()) {
                // The transaction is already open in this partition, or the verification is turned off.
                Ok(None) => {}
                Ok(Some(guard)) => {
                    let topic = Str::from(topic.name());
                    unverified.push(Unverified { position, topic, partition, base_sequence, guard });
                }
                Err(code) => guards.0.push((position, Err(code))),
            }
        }
    }
    Ok((producer, unverified))
}

impl Unverified {
    /// The partition's guard, given the coordinator's response.
    fn finish(
        &self,
        code: ErrorCode,
        producer: Producer,
        inclusion: Inclusion,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        match code {
            // The coordinator may have waited for the markers of the previous transaction, and a marker invalidates
            // every guard. A new guard is safe, because this transaction has an epoch of its own, which fences whatever
            // came in between.
            ErrorCode::None if inclusion.adds() => {
                let adds_partition = true;
                self.partition.begin_verification((producer.id, producer.epoch), self.base_sequence, adds_partition)
            }
            ErrorCode::None => Ok(Some(self.guard)),
            code => Err(partition_error(code, inclusion)),
        }
    }
}

/// Producers do not expect a coordinator's errors from a partition. They retry NOT_ENOUGH_REPLICAS without a Metadata
/// request.
fn partition_error(code: ErrorCode, inclusion: Inclusion) -> ErrorCode {
    match code {
        // A client that relies on the broker to add its partitions expects this error from Produce.
        ErrorCode::ConcurrentTransactions if inclusion.adds() => code,
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
        code => code,
    }
}
