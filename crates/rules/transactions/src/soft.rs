//! `Soft`: the state that a coordinator keeps only in memory: deadlines, waiting requests and previous epochs.

use std::collections::BTreeMap;

use state_machine::limits::Rejections;
use state_machine::{Now, Share, Ticket, Total};
use types::{ErrorCode, Str};

use crate::hold::Held;
use crate::timers::{Timer, Timers};
use crate::{Answer, TransactionOptions};

/// The soft state: state that is not in the log, and is lost when the coordinator moves.
/// `TransactionCoordinator::resume` creates it.
#[derive(Debug)]
pub struct Soft {
    pub(crate) options: TransactionOptions,
    pub(crate) timers: Timers,
    /// Requests that wait for a transaction to complete, at most `max_held` for each id.
    pub(crate) held: BTreeMap<Str, Vec<Held>>,
    /// Each producer's previous epoch, while a retry after a lost response may still carry it (KIP-360). There is at
    /// most one entry for each transactional id.
    pub(crate) last_epochs: BTreeMap<Str, i16>,
    /// The approximate memory of this coordinator's transactions, as its part of the total of all coordinators.
    pub(crate) bytes: Share,
    /// The recent rejections at a limit, shared with the code that reports them.
    pub(crate) rejections: Rejections,
    /// The id at which an unfinished search for expired ids continues.
    pub(crate) expiry_cursor: Str,
}

impl Soft {
    /// Schedules the first search for expired transactional ids. The memory and the rejections are counted for this
    /// coordinator alone until `with_total` and `with_rejections` share them.
    pub(crate) fn new(options: TransactionOptions, now: Now) -> Soft {
        let mut timers = Timers::default();
        timers.schedule(Timer::Expiration, now.after_ms(options.expiration_check_interval_ms));
        Soft {
            options,
            timers,
            held: BTreeMap::new(),
            last_epochs: BTreeMap::new(),
            bytes: Share::default(),
            rejections: Rejections::default(),
            expiry_cursor: Str::EMPTY,
        }
    }

    /// Counts this coordinator's memory in a shared total, so that the limit applies to all coordinators together.
    #[must_use]
    pub fn with_total(mut self, total: &Total) -> Soft {
        self.bytes.move_to(total);
        self
    }

    /// Records the rejections at a limit in `rejections`.
    #[must_use]
    pub fn with_rejections(mut self, rejections: Rejections) -> Soft {
        self.rejections = rejections;
        self
    }

    /// Limits the size of a record to the largest batch that the transaction topic accepts.
    pub fn follow_topic(&mut self, max_batch_bytes: usize) {
        self.options.max_record_bytes = max_batch_bytes;
    }

    /// Changes the settings; timers that run keep their time.
    pub fn set_options(&mut self, options: TransactionOptions) {
        self.options = options;
    }

    /// Fails all waiting requests with this code, because the partition moves away or its log failed. The soft state is
    /// unusable afterwards: create a new one with `TransactionCoordinator::resume`.
    pub fn abandon(&mut self, code: ErrorCode) -> Vec<(Ticket, Answer)> {
        self.timers = Timers::default();
        let held = std::mem::take(&mut self.held).into_values().flatten();
        held.map(|held| (held.ticket, held.command.refused(code))).collect()
    }

    /// How many requests wait for a response.
    pub fn waiting(&self) -> usize {
        self.held.values().map(Vec::len).sum()
    }
}
