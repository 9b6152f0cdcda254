//! EndTxn (26), versions 0–5: a transaction commits or aborts (KIP-98, KIP-890).
//!
//! Behaviour: answered when the decision is safe; the partitions hear of it afterwards. Version notes: 2+ PRODUCER_FENCED; 5+ the
//! client speaks version 2 of transactions: the epoch goes up, and the answer says who writes from here on.
//! Authorization: Write on the transactional id.

use security::{Operation, Resource};
use transactions::{Command, EndTransaction, Producer};
use types::ErrorCode;
use wire::{EndTxnRequest, EndTxnResponse};

use super::ask;
use crate::request::Context;

pub(crate) async fn handle(context: Context, request: EndTxnRequest) -> EndTxnResponse {
    context.session.set_may_hang(false);
    let version = context.version();
    let result = if context.allows(Operation::Write, Resource::transactional_id(&request.transactional_id)) {
        let command = |fresh_producer_id| {
            Command::End(EndTransaction {
                transactional_id: request.transactional_id.clone(),
                producer: Producer { id: request.producer_id, epoch: request.producer_epoch },
                committed: request.committed,
                client_version: if version >= 5 { 2 } else { 0 },
                fresh_producer_id,
            })
        };
        ask::ask_producer(&context.node, &request.transactional_id, command).await
    } else {
        Err(ErrorCode::TransactionalIdAuthorizationFailed)
    };
    match result {
        Ok(producer) => {
            EndTxnResponse { producer_id: producer.id, producer_epoch: producer.epoch, ..EndTxnResponse::default() }
        }
        Err(code) => {
            EndTxnResponse { error_code: ask::known_since(code, version, 2).code(), ..EndTxnResponse::default() }
        }
    }
}
