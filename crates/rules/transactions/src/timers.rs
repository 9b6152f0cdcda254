//! `Timer`: the scheduled work of a transaction coordinator.

use types::Str;

/// All timers of a coordinator.
pub(crate) type Timers = state_machine::Timers<Timer>;

/// The action of a timer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The open transaction of this id is past its timeout.
    TimeOut(Str),
    /// The markers of this id's prepared transaction are ordered again, because the coordinator has just started.
    Markers(Str),
    /// The requests that wait for this id's transaction to complete have timed out.
    Held(Str),
    /// Unused transactional ids are removed.
    Expiration,
}
