//! Transactions as a ledger: one `TransactionCoordinator` per partition of `__transaction_state` (KIP-98, KIP-360,
//! KIP-890).
//!
//! ```text
//!              AddPartitions              End                     MarkersWritten
//!   Empty ───────────────────▶ Ongoing ─────────▶ PrepareCommit ──────────────────▶ CompleteCommit ─┐
//!     ▲                         ▲   │ End, time-out, InitProducerId                                 │
//!     │                         │   └───────────▶ PrepareAbort  ──────────────────▶ CompleteAbort  ─┤
//!     │                         └─────────────── AddPartitions ─────────────────────────────────────┤
//!     └───────────────────────────────────────── InitProducerId ────────────────────────────────────┘
//! ```
//!
//! A transaction's outcome is final once its Prepare record is committed. This crate does not write the markers to the
//! partitions: the ledger orders them (`Answer::WriteMarkers`, to `state_machine::DRIVER`), and the driver reports when they
//! are written (`Command::MarkersWritten`). A coordinator that starts orders the markers of every prepared transaction.
//!
//! The durable state is the newest record of each transactional id. `Soft` has the state that is only in memory:
//! deadlines, requests that wait for a transaction to complete, and each producer's previous epoch.
//!
//! A timeout or a successor fences a producer by bumping its epoch. In version 2, a producer that then aborts its
//! already aborted transaction learns the new epoch and continues. After a restart, the coordinator resends the markers
//! of prepared transactions. Open transactions continue with their remaining time, but at least 3 s, in which the
//! producer finds the new coordinator.

mod add_partitions;
mod command;
mod coordinator;
mod describe;
mod end;
mod expire;
mod fence;
mod hold;
mod init_producer_id;
mod list;
mod markers;
mod options;
mod record;
mod soft;
mod state;
mod timers;
mod transaction;

pub use add_partitions::{AddPartitions, VerifiedPartition, VerifyPartitions};
pub use command::{Answer, Command};
pub use coordinator::TransactionCoordinator;
pub use end::EndTransaction;
pub use init_producer_id::InitProducerId;
pub use list::{ListTransactions, ListedTransaction};
pub use markers::{Ending, MarkerOrder, MarkersWritten};
pub use options::TransactionOptions;
pub use record::{CodecError, TransactionRecord};
pub use soft::Soft;
pub use state::TransactionState;
pub use transaction::{Partitions, Producer, Transaction};

/// The records and responses of one decision of the coordinator.
pub type Decision = state_machine::Decision<TransactionRecord, Answer>;
