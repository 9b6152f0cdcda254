//! The two shapes of stateful code: `Machine` for protocols, `Ledger` for state that is rebuilt from its own log.
//!
//! Both are pure: time is an argument, effects are values. A driver in the broker owns the clock, the log and the
//! sockets; a simulator can drive the same code under a seed. `SharedMap` is what they keep large state in, `Timers` what they are to do
//! later.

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

/// A protocol: it reacts to inputs and to the passing of time, and says what shall be done.
pub trait Machine {
    /// What can happen to it.
    type Input;
    /// What it wants done.
    type Output;

    /// Takes one input at a moment and appends what follows to `out`, in the order in which it must be carried out.
    fn step(&mut self, now: Now, input: Self::Input, out: &mut Vec<Self::Output>);

    /// The moment (on the monotonic clock of `Now`) by which the machine wants to be stepped with its tick input.
    fn deadline(&self) -> Option<Duration>;
}
