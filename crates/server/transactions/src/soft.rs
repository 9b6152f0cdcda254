//! `Soft`: what a coordinator keeps in memory only: deadlines, who waits, and the epochs before the present ones.

use std::collections::BTreeMap;

use machine::limits::Rejections;
use machine::{Now, Share, Ticket, Total};
use types::{ErrorCode, Str};

use crate::hold::Held;
use crate::timers::{Timer, Timers};
use crate::{Answer, TransactionOptions};

/// What need not survive the coordinator. Made by `TransactionCoordinator::resume`.
#[derive(Debug)]
pub struct Soft {
    pub(crate) options: TransactionOptions,
    pub(crate) timers: Timers,
    /// Requests that wait for a transaction to be finished, at most `max_held` an id.
    pub(crate) held: BTreeMap<Str, Vec<Held>>,
    /// The epoch that a producer had before its present one, where it may still say so: a retry whose answer was lost
    /// (KIP-360). At most one entry a transactional id.
    pub(crate) last_epochs: BTreeMap<Str, i16>,
    /// About what the transactions that are here take, as a part of what those of all coordinators do.
    pub(crate) bytes: Share,
    pub(crate) rejections: Rejections,
    /// The id at which an unfinished search for expired ids continues.
    pub(crate) expiry_cursor: Str,
}

impl Soft {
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

    /// Counts what is here with what other coordinators have, so that the limit holds for all of them together.
    #[must_use]
    pub fn with_total(mut self, total: &Total) -> Soft {
        self.bytes.move_to(total);
        self
    }

    /// Notes there what is rejected at a limit.
    #[must_use]
    pub fn with_rejections(mut self, rejections: Rejections) -> Soft {
        self.rejections = rejections;
        self
    }

    /// Applies the transaction topic's own limit.
    pub fn follow_topic(&mut self, max_batch_bytes: usize) {
        self.options.max_record_bytes = max_batch_bytes;
    }

    /// Changes the settings; timers that run keep their time.
    pub fn set_options(&mut self, options: TransactionOptions) {
        self.options = options;
    }

    /// Answers all who wait with this code, because the partition moves away or its log failed. The soft state is done with
    /// afterwards: make a new one with `TransactionCoordinator::resume`.
    pub fn abandon(&mut self, code: ErrorCode) -> Vec<(Ticket, Answer)> {
        self.timers = Timers::default();
        let held = std::mem::take(&mut self.held).into_values().flatten();
        held.map(|held| (held.ticket, held.command.refused(code))).collect()
    }

    /// How many requests wait for an answer.
    pub fn waiting(&self) -> usize {
        self.held.values().map(Vec::len).sum()
    }
}
