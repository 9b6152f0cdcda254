//! The two patterns for stateful code: `Machine` for protocols, and `Ledger` for state that is rebuilt from its own
//! log.
//!
//! Neither does I/O: time is an argument, and effects are return values. A driver in the broker owns the clock, the log
//! and the sockets, and a seeded simulator can drive the same code. They keep large state in a `SharedMap`, and
//! deadlines in `Timers`.

mod ledger;
pub mod limits;
mod time;
mod timers;
mod total;

pub use ledger::{DRIVER, Decision, Ledger, Ticket, replay};
pub use time::Now;
pub use timers::Timers;
pub use total::{Share, Total, for_newcomers};
pub use types::SharedMap;

use std::time::Duration;

/// A protocol state machine. It reacts to inputs and timeouts, and returns the actions for its driver to perform.
pub trait Machine {
    /// An event that the machine handles.
    type Input;
    /// An action for the driver.
    type Output;

    /// Handles one input, and appends the resulting actions to `out` in the order in which they must be performed.
    fn step(&mut self, now: Now, input: Self::Input, out: &mut Vec<Self::Output>);

    /// The monotonic time by which the driver must step the machine with its tick input.
    fn deadline(&self) -> Option<Duration>;
}
