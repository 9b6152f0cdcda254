//! Which records of transactions are seen.

/// Which records of transactions are seen: `isolation.level`. The numbers are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
#[repr(i8)]
pub enum IsolationLevel {
    /// All of them.
    #[default]
    ReadUncommitted = 0,
    /// Those of committed transactions, up to the first one that is still open.
    ReadCommitted = 1,
}
