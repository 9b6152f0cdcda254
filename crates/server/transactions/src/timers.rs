//! `Timer`: what a coordinator of transactions is to do when its time has come.

use types::Str;

/// All that it is to do.
pub(crate) type Timers = machine::Timers<Timer>;

/// What happens when the time has come.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The open transaction of this id is past its time-out.
    TimeOut(Str),
    /// The markers of this id's prepared transaction are ordered again, because the coordinator has just started.
    Markers(Str),
    /// Who waits for this id's transaction to be finished has waited long enough.
    Held(Str),
    /// Unused transactional ids are removed.
    Expiration,
}
