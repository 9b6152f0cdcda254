//! Requests that wait for the previous transaction to complete.
//!
//! A producer that has ended its transaction begins the next one at once, often before the markers of the first are
//! written. Kafka rejects that with CONCURRENT_TRANSACTIONS, and the producer retries after a backoff. Here the request
//! waits, and is decided in the step that completes the transaction, so both records are written together. It waits at
//! most `hold_ms`, because the client's request timeout is unknown, and later responses on its connection wait with it.

use state_machine::Ticket;
use types::{ErrorCode, Str};

use crate::Command;
use crate::coordinator::DecisionContext;
use crate::timers::Timer;

/// A request that waits.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) ticket: Ticket,
    pub(crate) command: Command,
}

impl DecisionContext<'_> {
    /// Lets a request wait until the transaction of this id is finished. `ticket` identifies the request for its later
    /// response. It fails with CONCURRENT_TRANSACTIONS instead if `max_held` requests of this id wait already, or if
    /// waiting is turned off.
    pub(crate) fn hold(&mut self, ticket: Ticket, transactional_id: &Str, command: Command) {
        // `soft` is the coordinator's in-memory state, which is not replicated.
        let options = &self.soft.options;
        // `detached` copies the id, so that the key does not keep the request's buffer alive.
        let held = self.soft.held.entry(transactional_id.detached()).or_default();
        if held.len() >= options.max_held || options.hold_ms <= 0 {
            // Do not leave behind the entry that the lookup has just created.
            if held.is_empty() {
                self.soft.held.remove(transactional_id.as_str());
            }
            self.answer(ticket, command.refused(ErrorCode::ConcurrentTransactions));
            return;
        }

        // The requests of one id share the deadline of the first. When that timer fires, `stop_holding` fails them.
        if held.is_empty() {
            let until = self.now.after_ms(options.hold_ms);
            self.soft.timers.schedule(Timer::Held(transactional_id.detached()), until);
        }
        held.push(Held { ticket, command });
    }

    /// Decides the waiting requests of this id, whose transaction has completed.
    pub(crate) fn release_held(&mut self, transactional_id: &Str) {
        let Some(held) = self.soft.held.remove(transactional_id.as_str()) else { return };
        self.soft.timers.cancel(Timer::Held(transactional_id.clone()));
        for Held { ticket, command } in held {
            self.decide(ticket, command);
        }
    }

    /// Fails the waiting requests of this id after `hold_ms`.
    pub(crate) fn stop_holding(&mut self, transactional_id: &Str) {
        let Some(held) = self.soft.held.remove(transactional_id.as_str()) else { return };
        for Held { ticket, command } in held {
            self.answer(ticket, command.refused(ErrorCode::ConcurrentTransactions));
        }
    }
}
