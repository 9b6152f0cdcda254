//! Transactions as a Ledger: one `TransactionCoordinator` per partition of `__transaction_state` (KIP-98, KIP-360, KIP-890).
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
//! A transaction is decided when its Prepare record is committed: from then on nothing can change how it ends, only finish it. The
//! markers that tell the partitions are not written here: the ledger orders them (`Answer::WriteMarkers`, to
//! `machine::DRIVER`), and hears when they are there (`Command::MarkersWritten`). A coordinator that starts orders those of every
//! transaction that was prepared.
//!
//! Durable is one record a transactional id, its newest. `Soft` is what need not survive: deadlines, who waits for a transaction to
//! be finished, and the epoch that a producer had before its present one.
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

/// What a turn of the coordinator decides.
pub type Decision = machine::Decision<TransactionRecord, Answer>;
