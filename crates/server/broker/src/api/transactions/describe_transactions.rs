//! DescribeTransactions (65), version 0: the current state of transactional ids (KIP-664).
//!
//! Behaviour: partitions of topics that the client may not describe are omitted. That includes the offsets topic.
//! Authorization: Describe on each transactional id, Describe on each topic.

use request_path::api::transactions::ask;
use request_path::request::Context;
use security::{Operation, Resource};
use transactions::{Answer, Command, Transaction};
use types::{ErrorCode, Str};
use wire::describe_transactions_response::{Topic, TransactionState};
use wire::{DescribeTransactionsRequest, DescribeTransactionsResponse};

use crate::api::once::once;
use crate::api::together::{AT_ONCE, together};

pub(crate) async fn handle(context: Context, request: DescribeTransactionsRequest) -> DescribeTransactionsResponse {
    // Each id is described once, and up to `AT_ONCE` of them concurrently.
    let named = once(&request.transactional_ids, |id| id.as_str());
    let mut transaction_states = Vec::with_capacity(named.len());
    for chunk in named.chunks(AT_ONCE) {
        let descriptions: Vec<_> = chunk.iter().map(|&id| describe(&context, id.clone())).collect();
        transaction_states.extend(together(descriptions).await);
    }
    DescribeTransactionsResponse { transaction_states, ..DescribeTransactionsResponse::default() }
}

async fn describe(context: &Context, transactional_id: Str) -> TransactionState {
    match find(context, &transactional_id).await {
        Ok(transaction) => described(context, transactional_id, &transaction),
        Err(code) => TransactionState { transactional_id, error_code: code.code(), ..TransactionState::default() },
    }
}

/// Authorizes the id, and requests its state from its coordinator on this broker.
async fn find(context: &Context, transactional_id: &Str) -> Result<Box<Transaction>, ErrorCode> {
    if !context.allows(Operation::Describe, Resource::transactional_id(transactional_id)) {
        return Err(ErrorCode::TransactionalIdAuthorizationFailed);
    }
    match ask::ask(&context.node, transactional_id, Command::Describe(transactional_id.clone())).await? {
        Answer::Described(found) => found,
        _ => Err(ask::UNEXPECTED),
    }
}

/// Converts a transaction for the response, without the topics that the client may not describe.
fn described(context: &Context, transactional_id: Str, transaction: &Transaction) -> TransactionState {
    let topics = transaction.partitions.iter();
    let topics = topics.filter(|(topic, _)| context.allows(Operation::Describe, Resource::topic(topic)));
    let topics = topics.map(|(topic, numbers)| Topic {
        topic: topic.clone(),
        partitions: numbers.iter().copied().collect(),
        ..Topic::default()
    });
    TransactionState {
        transactional_id,
        transaction_state: Str::from_static(transaction.state.name()),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.start_ms,
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics: topics.collect(),
        ..TransactionState::default()
    }
}
