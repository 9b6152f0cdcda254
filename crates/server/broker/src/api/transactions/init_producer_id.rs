//! InitProducerId (22), versions 0–5: an id and epoch for an idempotent or transactional producer (KIP-98, KIP-360).
//!
//! Behaviour: without a transactional id every request gets a new id with epoch 0, from a block that the controller
//! allocated, so ids are never reused. With one, its coordinator responds. A transaction that is still open is aborted
//! first, and the request waits for that. An empty transactional id is INVALID_REQUEST.
//! Version notes: 3+ a producer may send its current id and epoch, to recover; 4+ PRODUCER_FENCED.
//! Authorization: IdempotentWrite on the cluster, or Write on any topic; Write on the transactional id.
//! Skipped: version 6 (two-phase commit, KIP-939), which Kafka has not finished either; requests for it are rejected.

use request_path::api::transactions::ask;
use request_path::request::Context;
use security::{Operation, Resource, ResourceType};
use transactions::{Command, InitProducerId, Producer};
use types::ErrorCode;
use wire::{InitProducerIdRequest, InitProducerIdResponse};

pub(crate) async fn handle(context: Context, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let result = match allowed(&context, &request) {
        Ok(()) => producer(&context, request).await,
        Err(code) => Err(code),
    };
    let (code, producer) = match result {
        Ok(producer) => (ErrorCode::None, producer),
        // Before version 4, PRODUCER_FENCED becomes INVALID_PRODUCER_EPOCH.
        Err(code) => (ask::known_since(code, context.version(), 4), Producer { id: -1, epoch: -1 }),
    };
    InitProducerIdResponse {
        error_code: code.code(),
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        ..InitProducerIdResponse::default()
    }
}

/// Checks the permissions and the request's fields.
fn allowed(context: &Context, request: &InitProducerIdRequest) -> Result<(), ErrorCode> {
    match &request.transactional_id {
        Some(id) if !context.allows(Operation::Write, Resource::transactional_id(id)) => {
            Err(ErrorCode::TransactionalIdAuthorizationFailed)
        }
        // Unlike `allows`, `would_allow` does not treat a denial as a rejection, because the second permission also
        // suffices.
        None if !context.would_allow(Operation::IdempotentWrite, Resource::CLUSTER)
            && !context.allows_any(Operation::Write, ResourceType::Topic) =>
        {
            Err(ErrorCode::ClusterAuthorizationFailed)
        }
        // Only a broken client sends an id without an epoch, or an epoch without an id.
        _ if (request.producer_id == -1) != (request.producer_epoch == -1) => Err(ErrorCode::InvalidRequest),
        // Both flags belong to the two-phase commit.
        _ if request.enable2_pc || request.keep_prepared_txn => Err(ErrorCode::UnsupportedVersion),
        _ => Ok(()),
    }
}

/// Returns the id and the epoch that the producer must use.
async fn producer(context: &Context, request: InitProducerIdRequest) -> Result<Producer, ErrorCode> {
    let Some(transactional_id) = request.transactional_id else {
        let id = context.node.broker().producer_ids.next(&context.node.cluster).await?;
        return Ok(Producer { id, epoch: 0 });
    };
    if transactional_id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }

    // A producer that recovers from an error sends its current id and epoch, and any other sends -1. The coordinator
    // compares them with its own, so that a fenced producer cannot take the transactional id back.
    let expected = Producer { id: request.producer_id, epoch: request.producer_epoch };
    // `ask_producer` runs the command on the transaction coordinator. It supplies an unused producer id, which is
    // needed for a new transactional id, and when the epochs of the old producer id are used up.
    let command = |fresh_producer_id| {
        Command::InitProducerId(InitProducerId {
            transactional_id: transactional_id.clone(),
            timeout_ms: request.transaction_timeout_ms,
            expected: (expected.id != -1).then_some(expected),
            fresh_producer_id,
        })
    };
    ask::ask_producer(&context.node, &transactional_id, command).await
}
