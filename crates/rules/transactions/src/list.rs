//! ListTransactions (66), versions 0-2: the transactional ids of this partition, filtered by state, producer id and
//! duration (version 1). The pattern of version 2 is matched by the driver.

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
    /// Only those that have been open for longer, in milliseconds; `None` for all.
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
