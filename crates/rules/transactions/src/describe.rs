//! DescribeTransactions (65): the state of one transactional id (KIP-664).

use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::Answer;
use crate::coordinator::DecisionContext;

impl DecisionContext<'_> {
    pub(crate) fn describe(&mut self, ticket: Ticket, transactional_id: &Str) {
        let described = match self.transaction(transactional_id) {
            _ if transactional_id.is_empty() => Err(ErrorCode::InvalidRequest),
            None => Err(ErrorCode::TransactionalIdNotFound),
            Some(transaction) => Ok(Box::new(transaction.clone())),
        };
        self.answer(ticket, Answer::Described(described));
    }
}
