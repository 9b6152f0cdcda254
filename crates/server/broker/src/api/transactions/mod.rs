//! Transactions: who may write, and what is open. The APIs that every transaction calls are in `request-path`.

pub(crate) mod add_offsets_to_txn;
pub(crate) mod describe_transactions;
pub(crate) mod init_producer_id;
pub(crate) mod list_transactions;
