//! ListTransactions (66), versions 0-2: the transactional ids of one partition of `__transaction_state`, filtered by
//! state, producer id and duration (version 1). The broker's request handler matches the pattern of version 2.

use std::collections::BTreeSet;

use state_machine::Ticket;
use types::Str;

use crate::coordinator::DecisionContext;
use crate::{Answer, Transaction, TransactionState};

/// A ListTransactions request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListTransactions {
    /// Only those in one of these states; `None` for all.
    pub states: Option<BTreeSet<TransactionState>>,
    /// Only those of one of these producer ids; empty for all.
    pub producer_ids: BTreeSet<i64>,
    /// Only those whose latest transaction began longer ago, in milliseconds, even if it has ended; `None` for all. An
    /// id that has not begun one has the start time -1, and so passes.
    pub longer_than_ms: Option<i64>,
}

impl ListTransactions {
    /// Whether the transaction passes all filters.
    fn matches(&self, transaction: &Transaction, now_ms: i64) -> bool {
        let age_ms = now_ms.saturating_sub(transaction.start_ms);
        self.states.as_ref().is_none_or(|states| states.contains(&transaction.state))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&transaction.producer.id))
            && self.longer_than_ms.is_none_or(|threshold_ms| age_ms > threshold_ms)
    }
}

/// A transactional id in a list.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedTransaction {
    /// The id.
    pub transactional_id: Str,
    /// Its present producer id.
    pub producer_id: i64,
    /// The transaction's state.
    pub state: TransactionState,
}

impl DecisionContext<'_> {
    /// Responds with the matching transactional ids. `ticket` identifies the request that gets the response, and
    /// `durable` is the state that the partition's records describe.
    pub(crate) fn list(&mut self, ticket: Ticket, command: &ListTransactions) {
        let mut listed = Vec::new();
        for (id, transaction) in &self.durable.transactions {
            if command.matches(transaction, self.now.wall_ms) {
                listed.push(ListedTransaction {
                    transactional_id: id.clone(),
                    producer_id: transaction.producer.id,
                    state: transaction.state,
                });
            }
        }
        self.answer(ticket, Answer::Listed(Ok(listed)));
    }
}
