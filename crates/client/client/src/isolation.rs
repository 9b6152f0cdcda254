//! The isolation level of reads.

/// Controls which transactional records a read returns (`isolation.level`). The discriminants are the protocol's
/// values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
#[repr(i8)]
pub enum IsolationLevel {
    /// Returns all records, including those of open and aborted transactions.
    #[default]
    ReadUncommitted = 0,
    /// Returns non-transactional and committed records, up to the first open transaction (the last stable offset).
    ReadCommitted = 1,
}
