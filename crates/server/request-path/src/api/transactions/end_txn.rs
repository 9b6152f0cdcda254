//! EndTxn (26), versions 0–5: a transaction commits or aborts (KIP-98, KIP-890).
//!
//! Behaviour: the response is sent when the decision is durable, and the markers are written afterwards. Version notes:
//! 2+ PRODUCER_FENCED; 5+ the client uses version 2 of transactions: the epoch is bumped, and the response has the
//! producer id and epoch for the next transaction. A commit with a diskless topic that has
//! `vltava.diskless.direct=never` also waits for its markers, because a restore from the object store would abort it
//! without them.
//! Authorization: Write on the transactional id.

use std::time::Duration;

use broker_state::node::Node;
use security::{Operation, Resource};
use transactions::{Command, EndTransaction, Producer, TransactionState};
use types::{ErrorCode, TRANSACTION_STATE};
use wire::{EndTxnRequest, EndTxnResponse};

use super::ask;
use crate::request::Context;

/// After this time without its markers, a commit fails with a retriable error.
const MARKER_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn handle(context: Context, request: EndTxnRequest) -> EndTxnResponse {
    // AddOffsetsToTxn gives a librdkafka connection a short idle timeout, because that client can hang before EndTxn.
    // EndTxn has arrived, so the usual timeout applies again.
    context.session.set_may_hang(false);
    let version = context.version();
    let result = if context.allows(Operation::Write, Resource::transactional_id(&request.transactional_id)) {
        // If the epoch is bumped but has reached its maximum, the coordinator needs an unused producer id.
        // `ask_producer` submits the command without one, and again with one if the coordinator requests it.
        let command = |fresh_producer_id| {
            Command::End(EndTransaction {
                transactional_id: request.transactional_id.clone(),
                producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
                committed: request.committed,
                // This is the client's `transaction.version`. From 2 on, each transaction bumps the epoch.
                client_version: if version >= 5 { 2 } else { 0 },
                fresh_producer_id,
            })
        };
        match ask::ask_producer(&context.node, &request.transactional_id, command).await {
            Ok(producer) if request.committed => {
                markers_stored(&context.node, &request.transactional_id).await.map(|()| producer)
            }
            result => result,
        }
    } else {
        Err(ErrorCode::TransactionalIdAuthorizationFailed)
    };
    match result {
        Ok(producer) => {
            EndTxnResponse { producer_id: producer.id, producer_epoch: producer.epoch, ..EndTxnResponse::default() }
        }
        Err(code) => {
            // Before version 2, PRODUCER_FENCED becomes INVALID_PRODUCER_EPOCH.
            EndTxnResponse { error_code: ask::known_since(code, version, 2).code(), ..EndTxnResponse::default() }
        }
    }
}

/// Waits for the commit markers, if the transaction has a topic whose acknowledgements promise that the records are in
/// the object store.
async fn markers_stored(node: &Node, transactional_id: &str) -> Result<(), ErrorCode> {
    // Without the write-ahead log in the object store, no topic is diskless.
    let Some(wal) = &node.broker().wal else { return Ok(()) };
    // The number of partitions maps the transactional id to its coordinator.
    let partitions = node.cluster.image().topic(TRANSACTION_STATE).map_or(1, |topic| topic.partitions.len());
    let deadline = tasks::now() + MARKER_TIMEOUT;
    loop {
        // The subscription precedes the check, so that markers which finish in between are not missed.
        let finished = node.broker().markers.finished.notified();
        // The ledger is the coordinator's state. A transaction stays in PrepareCommit until its markers are written.
        // The result is `None` unless the coordinator is loaded on this broker.
        let waits = node.broker().transactions.look_at(transactional_id, partitions, |ledger, _| {
            let prepared = ledger
                .transaction(transactional_id)
                .filter(|transaction| transaction.state == TransactionState::PrepareCommit);
            Some(prepared.is_some_and(|prepared| prepared.partitions.keys().any(|topic| wal.commits_in_bucket(topic))))
        });
        if !waits.ok_or(ErrorCode::NotCoordinator)? {
            return Ok(());
        }
        // The decision is durable already, so the client gets an error that makes it retry.
        tasks::timeout_at(deadline, finished).await.ok_or(ErrorCode::CoordinatorNotAvailable)?;
    }
}
