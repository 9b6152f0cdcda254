//! The types through which threads hand over work on the path of a record. They do no I/O.
//!
//! | Type | From | To |
//! |---|---|---|
//! | [`WriteQueue`] | the thread that writes a log | the requests that queued batches |
//! | [`Published`] | the thread that changes a log | its readers |
//! | [`Waiters`], [`Precedence`] | the thread that changes a partition | delayed fetches, and back |
//! | [`OffsetWaiters`] | the thread that moves the high watermark | delayed produce requests |
//! | [`SyncRequests`] | requests | the thread that fsyncs a log, and back |
//! | [`SyncTurns`] | logs that need an fsync | the threads of their log directory |
//!
//! In this crate's tests, `primitives` swaps the locks and atomics for those of the model checker shuttle, which runs
//! the same code in every interleaving with up to three preemptions.
//! Each check also runs with a bug planted in that code, and must find it.

#[cfg(test)]
mod checker;
mod offset_waiters;
mod precedence;
mod primitives;
mod published;
mod sync_requests;
mod sync_turns;
mod waiters;
mod wakers;
mod write_queue;

pub use offset_waiters::OffsetWaiters;
pub use precedence::Precedence;
pub use published::{Offsets, Published};
pub use sync_requests::SyncRequests;
pub use sync_turns::{Next, SyncTurns};
pub use waiters::{Entered, Waiter, Waiters, WatchKey};
pub use write_queue::{Outcome, WriteQueue, WriteTicket};

/// `types::Offset`.
type Offset = i64;
