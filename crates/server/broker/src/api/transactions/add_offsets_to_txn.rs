//! AddOffsetsToTxn (25), versions 0–4: the offsets of a group will be committed in a transaction.
//!
//! Behaviour: the partition of the offsets topic that holds the group becomes part of the transaction. Clients
//! send this request before they look for the group's coordinator, so it creates the topic if necessary.
//! Version notes: 2+ PRODUCER_FENCED. Authorization: Write on the transactional id, Read on the group.
//!
//! After this request, librdkafka may wait for a cached group coordinator whose handle it has destroyed, for example in
//! a new bootstrap. It looks again only when one of its connections opens or closes. So its connection has a short idle
//! timeout until EndTxn. A client that was merely slow reconnects, and its transaction continues.

use coordinators::coordinator::partition_of;
use request_path::api::transactions::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use transactions::{AddPartitions, Command, Partitions, Producer};
use types::{CONSUMER_OFFSETS, ErrorCode, Str};
use wire::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use crate::api::topics::auto_create::auto_create;

pub(crate) async fn handle(context: Context, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let code = match add(&context, request).await {
        Ok(()) => ErrorCode::None,
        // Before version 2, PRODUCER_FENCED becomes INVALID_PRODUCER_EPOCH.
        Err(code) => ask::known_since(code, context.version(), 2),
    };
    // This turns on the short idle timeout for librdkafka.
    context.session.set_may_hang(code.is_none() && super::needs_librdkafka_workarounds(&context));
    AddOffsetsToTxnResponse { error_code: code.code(), ..AddOffsetsToTxnResponse::default() }
}

/// Authorizes the request, and adds the group's partition of the offsets topic to the transaction.
async fn add(context: &Context, request: AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    if !context.allows(Operation::Write, Resource::transactional_id(&request.transactional_id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    if !context.allows(Operation::Read, Resource::group(&request.group_id)) {
        return Err(ErrorCode::GroupAuthorizationFailed);
    }

    let number = partition_of(&request.group_id, offsets_partitions(context).await?);
    // `client_version` is the transaction version (KIP-890). It is 0, because clients of version 2, which bumps the
    // epoch in each transaction, do not send this request.
    let command = Command::AddPartitions(AddPartitions {
        transactional_id: request.transactional_id.clone(),
        producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
        client_version: 0,
        partitions: Partitions::from([(Str::from_static(CONSUMER_OFFSETS), [number].into())]),
    });
    // `ask` submits the command to the transaction coordinator, and waits for the result.
    ask::ask(&context.node, &request.transactional_id, command).await.map(|_| ())
}

/// The number of partitions that the offsets topic has, or will have once it can be created.
async fn offsets_partitions(context: &Context) -> Result<usize, ErrorCode> {
    let existing = || context.node.cluster.image().topic(CONSUMER_OFFSETS).map(|topic| topic.partitions.len());
    // `auto_create` returns this code if the outcome of the creation is unknown. After any other failure, the
    // configured number of partitions applies.
    if existing().is_none() && auto_create(context, CONSUMER_OFFSETS).await == ErrorCode::LeaderNotAvailable {
        // The topic may exist without this broker knowing, and the transaction's markers would then skip it.
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    Ok(existing().unwrap_or_else(|| context.node.settings.get_int("offsets.topic.num.partitions") as usize))
}
