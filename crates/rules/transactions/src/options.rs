//! `TransactionOptions`: the settings of a coordinator, with Kafka's defaults, and the limits of what it keeps in
//! memory.

/// The settings of a coordinator.
#[derive(Clone, Debug, PartialEq)]
pub struct TransactionOptions {
    /// `transaction.max.timeout.ms`: a producer that requests a longer timeout is rejected.
    pub max_timeout_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`: a transaction is aborted at the first multiple of
    /// this after its deadline. The default of 1 aborts it at the deadline itself; a broker passes its setting.
    pub abort_interval_ms: i64,
    /// `transactional.id.expiration.ms`: how long an unused transactional id is remembered.
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: how often unused ids are looked for.
    pub expiration_check_interval_ms: i64,
    /// The finalised level of the feature `transaction.version`.
    pub transaction_version: i16,
    /// `max.message.bytes` of the transaction topic: the size limit of one record.
    pub max_record_bytes: usize,
    /// Transactional ids in one partition of the transaction topic; more are rejected with POLICY_VIOLATION.
    pub max_transactional_ids: usize,
    /// The memory limit for the transactional ids of all coordinators, with the partitions of open transactions. A
    /// request that would exceed it fails with POLICY_VIOLATION.
    pub max_bytes: usize,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long a request waits for the previous transaction to complete,
    /// before it fails with CONCURRENT_TRANSACTIONS.
    pub hold_ms: i64,
    /// The maximum number of such waiting requests for one transactional id. Further ones fail at once.
    pub max_held: usize,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        TransactionOptions {
            max_timeout_ms: 900_000,
            abort_interval_ms: 1,
            id_expiration_ms: 7 * 24 * 3_600_000,
            expiration_check_interval_ms: 3_600_000,
            transaction_version: 2,
            // Kafka's default `max.message.bytes` is 1 MiB plus the 12 bytes of a batch's offset and length.
            max_record_bytes: 1_048_588,
            max_transactional_ids: 1_000_000,
            max_bytes: 1024 * 1024 * 1024,
            hold_ms: 100,
            max_held: 16,
        }
    }
}
