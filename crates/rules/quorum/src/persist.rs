//! The durability rules of the quorum.
//!
//! 1. The epoch, vote and leader are in `quorum-state` before any message that depends on them is sent: `Persist`
//!    precedes that message in the outputs.
//! 2. A voter, or a replica that may become one, fetches only when its whole log is durable, because the fetch offset
//!    is the acknowledgement. Meanwhile its heartbeats repeat the durable offset (`slow_disks.rs`). A voter's fetch
//!    counts only once it knows that it is a voter.
//! 3. A leader counts only the durable part of its own log. It may send records to followers earlier, which is safe and
//!    saves the latency of one fsync.
//!
//! So every offset below the high watermark is durable on a majority of the voters, even with a single voter.
//!
//! `LogSynced` is valid only in the epoch that requested the fsync, because the log may be truncated and rewritten
//! between epochs. Within an epoch no truncation follows a requested fsync: rule 2 delays the fetch that could cause
//! one.

use types::{LeaderEpoch, Offset};

use crate::io::Output;
use crate::quorum::Quorum;
use crate::role::Role;
use crate::state::QuorumState;

impl Quorum {
    /// Requests a write of `quorum-state` if the election state differs from the one last requested. The quorum does no
    /// I/O itself: its caller executes the outputs in `out` in their order.
    pub(crate) fn persist(&mut self, out: &mut Vec<Output>) {
        // With a dynamic voter set (kraft.version 1) the voters are in the log, so only format 0 of the file lists
        // them.
        let dynamic = self.membership.is_dynamic();
        let state = QuorumState {
            epoch: self.election.epoch,
            leader_id: self.election.leader_id,
            voted: self.election.voted,
            data_version: if dynamic { 1 } else { 0 },
            voters: if dynamic { Vec::new() } else { self.membership.voters().ids().collect() },
        };

        if self.persisted.as_ref() == Some(&state) {
            return;
        }

        self.persisted = Some(state.clone());
        match out.last_mut() {
            // No output follows the previous `Persist`, so nothing depends on its state and one write is enough.
            Some(Output::Persist(last)) => *last = state,
            _ => out.push(Output::Persist(state)),
        }
    }

    /// Returns true if this replica must fsync its log before each fetch.
    pub(crate) fn must_sync(&self) -> bool {
        self.options.can_become_voter || self.is_voter()
    }

    /// Returns true if no snapshot installation or required fsync is pending.
    /// During an installation a downloaded snapshot is about to replace the log.
    pub(crate) fn may_fetch(&self) -> bool {
        self.installing.is_none() && (!self.must_sync() || self.log.synced_end_offset() == self.log.end_offset())
    }

    /// Requests an fsync, at most once per log end offset and epoch.
    pub(crate) fn request_sync(&mut self, out: &mut Vec<Output>) {
        let end_offset = self.log.end_offset();
        let epoch = self.election.epoch;
        let is_durable = self.log.synced_end_offset() >= end_offset;
        if is_durable || !self.must_sync() || self.sync_requested == Some((end_offset, epoch)) {
            return;
        }
        self.sync_requested = Some((end_offset, epoch));
        out.push(Output::Sync { end_offset, epoch });
    }

    /// Handles `Input::LogSynced`: the log is durable up to `end_offset`, by an fsync that was requested in `epoch`.
    pub(crate) fn on_log_synced(&mut self, end_offset: Offset, epoch: LeaderEpoch, out: &mut Vec<Output>) {
        if epoch != self.election.epoch {
            return;
        }
        self.log.synced(end_offset);
        // The leader's own durable offset counts towards the high watermark (rule 3).
        if matches!(self.role, Role::Leader(_)) {
            self.leader_log_is_durable(out);
        }
    }

    /// Emits `Commit` if the high watermark has advanced.
    pub(crate) fn commit(&mut self, high_watermark: Offset, out: &mut Vec<Output>) {
        assert!(high_watermark <= self.log.end_offset(), "the high watermark must not exceed the log end offset");
        if self.committed.is_none_or(|committed| committed < high_watermark) {
            self.committed = Some(high_watermark);
            // `history.committed` pairs the offset with its epoch, and also covers commits before the last restart.
            // `position_at` finds no epoch if neither the log nor the latest snapshot has the record before the offset.
            if let Some(position) = self.log.position_at(high_watermark) {
                self.history.committed = self.history.committed.max(position);
            }
            out.push(Output::Commit { high_watermark });
        }
    }
}
