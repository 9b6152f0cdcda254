//! Sends the dead letters of a share group (KIP-1191) back to their partitions, for the CLI and the console.
//!
//! A dead letter lacks the application's headers, and often no key or value, so the original record is read again.
//! Progress is the committed offset of a consumer group. It moves past a dead letter only after the record is stored.
//! No record is sent twice: one run works at a time (`lock.rs`), and looks for what a killed one has sent (`marks.rs`).

mod error;
mod letter;
mod lock;
mod log_end;
mod marks;
mod progress;
mod reader;
mod run;
mod sender;

pub use error::{Error, Mismatch};
pub use letter::Letter;
pub use progress::{Pending, pending, progress_group};
pub use run::{Options, Outcome, Stop, dead_letter_topic, run};
pub use sender::MAX_RECORD_BYTES;
