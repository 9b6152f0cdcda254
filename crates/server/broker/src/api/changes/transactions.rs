//! The open transactions that InitProducerId aborts. WriteTxnMarkers is in `request-path`.
//!
//! A tool terminates a transaction with the same request as a producer that starts, so both are recorded if they find
//! an open one.

use activity_reports::changes::kind;
use request_path::request::{Context, PendingChanges};
use transactions::TransactionState;
use types::TRANSACTION_STATE;
use wire::InitProducerIdRequest;

use super::Administrative;

impl Administrative for InitProducerIdRequest {
    fn describe(&self, context: &Context, pending: &mut PendingChanges) {
        // A producer that sends its producer id aborts its own transaction, which is not recorded.
        let Some(id) = self.transactional_id.as_deref().filter(|_| self.producer_id == -1) else { return };
        let Some(producer_id) = open_producer_id(context, id) else { return };
        // `pending` collects entries for the history. A request with a single change uses the empty key.
        if let Some(change) = pending.change("", "abort", kind::TRANSACTION, id) {
            change.set("producer", Some(producer_id.to_string()), None);
        }
    }

    fn settle(response: &Self::Response, pending: &mut PendingChanges) {
        pending.settle_all(response.error_code);
    }
}

/// The producer id of the open transaction of a transactional id. Returns `None` if there is none, or if its
/// coordinator is not loaded on this node.
fn open_producer_id(context: &Context, id: &str) -> Option<i64> {
    let partition_count = context.node.cluster.image().topic(TRANSACTION_STATE)?.partitions.len();
    context.node.broker().transactions.look_at(id, partition_count, |ledger, _| {
        ledger
            .transaction(id)
            .filter(|transaction| transaction.state == TransactionState::Ongoing)
            .map(|transaction| transaction.producer.id)
    })
}
