//! Records the clients' operations and finds anomalies in them. The checks and their names follow Jepsen's Kafka
//! workload.
//!
//! ```text
//!  clients ─▶ Recorder ─▶ History ─▶ check ─▶ Finding { LostWrite, "…" }
//! ```
//!
//! Every value is written once. An operation whose response was lost may or may not have taken effect. Write cycles
//! (G0) are not checked, because Kafka's transactions let other producers write in between.

mod check;
mod cycles;
mod polls;
mod recorder;
#[cfg(test)]
mod tests;

use std::fmt;

pub use check::check;
pub use recorder::{Recorder, Recording};

/// A topic partition: the topic's name and the partition's index.
pub type Place = (String, i32);

/// A logical time, from one counter that all clients share.
pub type Moment = u64;

/// The result of an operation, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The operation took effect.
    Done,
    /// The operation did not take effect, and never will.
    Failed,
    /// The response was lost.
    Unknown,
}

/// One thing that a client did within an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The client wrote a value.
    Send {
        /// The partition.
        place: Place,
        /// The record's value.
        value: u64,
        /// The offset, if the broker has returned it.
        offset: Option<i64>,
    },
    /// The client read these records, in this order.
    Poll(Vec<(Place, i64, u64)>),
    /// The client's position may have changed, through a new assignment or a seek.
    Moved,
}

/// An operation of a client: a transaction, or a single step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The client. A restarted client gets a new number.
    pub process: usize,
    /// When it began.
    pub began: Moment,
    /// When it ended.
    pub ended: Moment,
    /// When the client first requested the commit. `None` outside a transaction, or if it never requested one.
    pub commit_began: Option<Moment>,
    /// The client's steps.
    pub steps: Vec<Step>,
    /// How it ended.
    pub outcome: Outcome,
}

/// All operations, in the order in which they began.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History(pub Vec<Operation>);

/// The kinds of anomaly, under Jepsen's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Anomaly {
    /// One offset has two values.
    InconsistentOffsets,
    /// One value has two offsets.
    Duplicate,
    /// An acknowledged value was never read, although a later one was.
    LostWrite,
    /// An acknowledged value is missing at the end.
    Unseen,
    /// A `read_committed` consumer saw an aborted value (G1a).
    AbortedRead,
    /// A reader saw a value before the commit of its transaction began.
    PrecommittedRead,
    /// A consumer skipped a record between two polls.
    PollSkip,
    /// The same within a poll.
    IntPollSkip,
    /// A consumer's offset went back between two polls.
    NonmonotonicPoll,
    /// The same within a poll.
    IntNonmonotonicPoll,
    /// A client's later operation wrote before its earlier one.
    NonmonotonicSend,
    /// The same within an operation.
    IntNonmonotonicSend,
    /// Transactions have read each other's writes (G1c).
    Cycle,
}

impl Anomaly {
    /// Jepsen's name.
    pub fn name(self) -> &'static str {
        match self {
            Anomaly::InconsistentOffsets => "inconsistent-offsets",
            Anomaly::Duplicate => "duplicate",
            Anomaly::LostWrite => "lost-write",
            Anomaly::Unseen => "unseen",
            Anomaly::AbortedRead => "aborted-read",
            Anomaly::PrecommittedRead => "precommitted-read",
            Anomaly::PollSkip => "poll-skip",
            Anomaly::IntPollSkip => "int-poll-skip",
            Anomaly::NonmonotonicPoll => "nonmonotonic-poll",
            Anomaly::IntNonmonotonicPoll => "int-nonmonotonic-poll",
            Anomaly::NonmonotonicSend => "nonmonotonic-send",
            Anomaly::IntNonmonotonicSend => "int-nonmonotonic-send",
            Anomaly::Cycle => "G1c",
        }
    }
}

/// One occurrence of an anomaly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The kind of anomaly.
    pub anomaly: Anomaly,
    /// The position and the observation, as text.
    pub what: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.anomaly.name(), self.what)
    }
}
