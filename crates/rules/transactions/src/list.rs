//! ListTransactions (66), versions 0-2: the transactional ids of this partition, filtered by state, producer id and
//! duration (version 1). The pattern of version 2 is matched by the driver.

use std::collections::BTreeSet;

use state_machine::Ticket;
use types::Str;

use crate::coordinator::DecisionContext;
use crate::{Answer, TransactionState};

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
        let now_ms = self.now.wall_ms;
        let listed = self.durable.transactions.iter().filter(|(_, it)| {
            command.states.as_ref().is_none_or(|states| states.contains(&it.state))
                && (command.producer_ids.is_empty() || command.producer_ids.contains(&it.producer.id))
                && command.longer_than_ms.is_none_or(|least| now_ms.saturating_sub(it.start_ms) > least)
        });
        let listed = listed.map(|(id, it)| ListedTransaction {
            transactional_id: id.clone(),
            producer_id: it.producer.id,
            state: it.state,
        });
        let listed = listed.collect();
        self.answer(ticket, Answer::Listed(Ok(listed)));
    }
}
