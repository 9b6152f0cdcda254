//! `TransactionState`: the states of a transaction, with Kafka's codes and names.

/// The state of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TransactionState {
    /// The producer has an epoch and no transaction yet.
    Empty,
    /// The transaction has partitions, and its outcome is not decided.
    Ongoing,
    /// The commit is decided, but not all markers are written yet.
    PrepareCommit,
    /// The abort is decided, but not all markers are written yet.
    PrepareAbort,
    /// It has committed.
    CompleteCommit,
    /// It was aborted.
    CompleteAbort,
    /// The transactional id is being removed. Kafka keeps this in memory; here removing takes one step.
    Dead,
    /// A producer is being fenced. Kafka keeps this in memory; here fencing takes one step.
    PrepareEpochFence,
}

impl TransactionState {
    /// Every state, in the order of the numbers.
    pub const ALL: [TransactionState; 8] = [
        TransactionState::Empty,
        TransactionState::Ongoing,
        TransactionState::PrepareCommit,
        TransactionState::PrepareAbort,
        TransactionState::CompleteCommit,
        TransactionState::CompleteAbort,
        TransactionState::Dead,
        TransactionState::PrepareEpochFence,
    ];

    /// The number in the log.
    pub fn code(self) -> i8 {
        self as i8
    }

    /// The state with this number.
    pub fn from_code(code: i8) -> Option<TransactionState> {
        TransactionState::ALL.get(usize::try_from(code).ok()?).copied()
    }

    /// The name in responses.
    pub fn name(self) -> &'static str {
        match self {
            TransactionState::Empty => "Empty",
            TransactionState::Ongoing => "Ongoing",
            TransactionState::PrepareCommit => "PrepareCommit",
            TransactionState::PrepareAbort => "PrepareAbort",
            TransactionState::CompleteCommit => "CompleteCommit",
            TransactionState::CompleteAbort => "CompleteAbort",
            TransactionState::Dead => "Dead",
            TransactionState::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// The state with this name.
    pub fn from_name(name: &str) -> Option<TransactionState> {
        TransactionState::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether the outcome is decided, but not all markers are written yet.
    pub fn is_prepared(self) -> bool {
        matches!(self, TransactionState::PrepareCommit | TransactionState::PrepareAbort)
    }

    /// Has it ended?
    pub fn is_complete(self) -> bool {
        matches!(self, TransactionState::CompleteCommit | TransactionState::CompleteAbort)
    }

    /// Nothing is open: the transactional id may expire.
    pub(crate) fn is_idle(self) -> bool {
        self == TransactionState::Empty || self.is_complete()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_and_names_round_trip() {
        for (number, state) in TransactionState::ALL.into_iter().enumerate() {
            assert_eq!(state.code(), number as i8);
            assert_eq!(TransactionState::from_code(state.code()), Some(state));
            assert_eq!(TransactionState::from_name(state.name()), Some(state));
        }
        assert_eq!(TransactionState::from_code(8), None);
        assert_eq!(TransactionState::from_code(-1), None);
        assert_eq!(TransactionState::from_name("ongoing"), None);
    }
}
