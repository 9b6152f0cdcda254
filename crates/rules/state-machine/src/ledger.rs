//! `Ledger`: a replicated state machine that is rebuilt from its log.
//!
//! `decide` reads the state and returns the records to write and the responses to send. It changes no durable state.
//! Only `apply` does, both live and on replay. The driver appends the records, applies them, and sends the responses
//! after the records are committed.
//!
//! The ledger's soft state (`Soft`) is the part that is only in memory: sessions, waiting requests and timers. `decide`
//! may change it. A failed append does not rebuild the ledger from its log. A coordinator's driver has not applied the
//! records yet: it fails the responses, resets the soft state and continues after a backoff. The controller's driver
//! applies records before it appends them. If the disk is full it rolls them back and rejects the changes; any other
//! write error stops the node.

use std::time::Duration;

use types::ErrorCode;

use crate::Now;

/// A ticket identifies a request that awaits its response. The driver assigns tickets and never reuses one.
pub type Ticket = u64;

/// The driver's own ticket, which no request gets. A response to it is an order: a side effect that the driver runs
/// once all earlier records are committed, and never if they are not.
pub const DRIVER: Ticket = 0;

/// The result of a command: records to write, and responses to send once those records are committed.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<Record, Answer> {
    /// The records to append atomically, in this order. May be empty.
    pub records: Vec<Record>,
    /// The responses, each with its request's ticket. A delayed request gets its response in a later decision.
    pub answers: Vec<(Ticket, Answer)>,
}

impl<Record, Answer> Default for Decision<Record, Answer> {
    fn default() -> Self {
        Decision { records: Vec::new(), answers: Vec::new() }
    }
}

impl<Record, Answer> Decision<Record, Answer> {
    /// A decision without records or responses.
    pub fn nothing() -> Self {
        Decision::default()
    }

    /// One response and no records.
    pub fn answer(ticket: Ticket, answer: Answer) -> Self {
        Decision { records: Vec::new(), answers: vec![(ticket, answer)] }
    }

    /// Records to write, and one response to send after their commit.
    pub fn write(records: Vec<Record>, ticket: Ticket, answer: Answer) -> Self {
        Decision { records, answers: vec![(ticket, answer)] }
    }

    /// Appends the records and responses of another decision.
    pub fn and(mut self, other: Self) -> Self {
        self.records.extend(other.records);
        self.answers.extend(other.answers);
        self
    }
}

/// A ledger is a replicated state machine: its durable state changes only by applying the records of its log, so
/// replaying the log rebuilds it.
pub trait Ledger {
    /// One entry of the log.
    type Record;
    /// A request to the ledger.
    type Command;
    /// The response to a command.
    type Answer;
    /// The soft state, which is kept only in memory and is not rebuilt from the log.
    type Soft;

    /// Handles a command. It reads the durable state, but never changes it.
    fn decide(
        &self,
        soft: &mut Self::Soft,
        now: Now,
        ticket: Ticket,
        command: Self::Command,
    ) -> Decision<Self::Record, Self::Answer>;

    /// Applies one record, live or on replay. Records are applied in log order.
    fn apply(&mut self, record: &Self::Record);

    /// The monotonic time at which the driver must call `expire`, if any.
    fn deadline(&self, soft: &Self::Soft) -> Option<Duration>;

    /// Handles expired timers. Calling it early is harmless.
    fn expire(&self, soft: &mut Self::Soft, now: Now) -> Decision<Self::Record, Self::Answer>;

    /// Turns a response into an error with `code`, because its records could not be written or the ledger is moving to
    /// another node.
    fn refuse(answer: Self::Answer, code: ErrorCode) -> Self::Answer;
}

/// Rebuilds a ledger from its records.
pub fn replay<'r, L: Ledger + Default>(records: impl IntoIterator<Item = &'r L::Record>) -> L
where
    L::Record: 'r,
{
    let mut ledger = L::default();
    for record in records {
        ledger.apply(record);
    }
    ledger
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default, PartialEq, Debug)]
    struct Counter(i64);

    impl Ledger for Counter {
        type Record = i64;
        type Command = i64;
        type Answer = Result<i64, ErrorCode>;
        type Soft = ();

        fn decide(&self, (): &mut (), _: Now, ticket: Ticket, by: i64) -> Decision<i64, Self::Answer> {
            Decision::write(vec![by], ticket, Ok(self.0 + by))
        }

        fn apply(&mut self, record: &i64) {
            self.0 += record;
        }

        fn deadline(&self, (): &()) -> Option<Duration> {
            None
        }

        fn expire(&self, (): &mut (), _: Now) -> Decision<i64, Self::Answer> {
            Decision::nothing()
        }

        fn refuse(_: Self::Answer, code: ErrorCode) -> Self::Answer {
            Err(code)
        }
    }

    #[test]
    fn applied_live_equals_replayed() {
        let mut live = Counter::default();
        let mut log = Vec::new();
        for (ticket, by) in [3, -1, 40].into_iter().enumerate() {
            let decision = live.decide(&mut (), Now::default(), ticket as Ticket, by);
            decision.records.iter().for_each(|record| live.apply(record));
            log.extend(decision.records);
        }
        assert_eq!(live, Counter(42));
        assert_eq!(replay::<Counter>(&log), live);
    }
}
