//! Handles Fetch and FetchSnapshot on the leader, and tracks the progress of the fetching replicas.
//!
//! A fetch with nothing to return is parked until the log grows, the high watermark advances or `max_wait_ms` expires.
//! A follower with a lower high watermark than the leader gets an immediate response (KIP-1166).

use std::time::Duration;

use state_machine::{Now, Ticket};
use types::{ErrorCode, Offset, Str};

use crate::checkpoint::SnapshotId;
use crate::io::Output;
use crate::log_view::Position;
use crate::message::{
    FetchRequest, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse, FetchedRecords, Response, SnapshotBytes,
};
use crate::options::MAX_WAITING_FETCHES;
use crate::quorum::Quorum;
use crate::role::Role;

/// A parked fetch.
#[derive(Clone, Debug)]
pub(crate) struct WaitingFetch {
    ticket: Ticket,
    listener: Str,
    pub(crate) request: FetchRequest,
    pub(crate) deadline: Duration,
}

impl Quorum {
    /// Handles a Fetch that arrived on `listener`: counts its acknowledgement, and responds or parks it. `ticket`
    /// identifies the request in its response. `out` collects the I/O for the caller to perform.
    pub(crate) fn on_fetch(
        &mut self,
        now: Now,
        ticket: Ticket,
        listener: Str,
        request: FetchRequest,
        out: &mut Vec<Output>,
    ) {
        if let Some(error) = self.validate_fetch(&request) {
            out.push(Output::Respond { ticket, response: Err(error) });
            return;
        }

        let deadline = now.after_ms(i64::from(request.max_wait_ms));
        let fetch = WaitingFetch { ticket, listener, request, deadline };
        // This fails unless this replica is the leader of the request's epoch and is not shutting down.
        if let Some(error) = self.leader_request_error(fetch.request.epoch) {
            self.fail_fetch(fetch, error, out);
            return;
        }
        // Another node uses this leader's node id. It gets no records, and its offset must not count.
        if fetch.request.replica.id == self.options.local.id {
            self.fail_fetch(fetch, ErrorCode::UnknownServerError, out);
            return;
        }

        // The fetch offset acknowledges records only if the replica's log equals the leader's up to there.
        if self.log.position_of(fetch.request.fetch_offset, fetch.request.last_fetched_epoch) == Position::Valid {
            self.count_fetch(now, &fetch.request, out);
        }

        // Instead of records, the response can tell the replica where its log diverges and must be truncated, or which
        // snapshot to fetch.
        let response = self.fetch_response(&fetch.listener, &fetch.request);
        // The high watermark is an update if the request carries a lower one. A request before v18 has no such field
        // and counts as carrying `i64::MAX`, so the high watermark is never an update for it.
        let has_update = response.records != FetchedRecords::Nothing
            || response.diverging.is_some()
            || response.snapshot.is_some()
            || response.high_watermark.is_some_and(|known| fetch.request.high_watermark < known);
        match &mut self.role {
            Role::Leader(leader)
                if !has_update && fetch.request.max_wait_ms > 0 && leader.waiting.len() < MAX_WAITING_FETCHES =>
            {
                leader.waiting.push(fetch);
            }
            _ => out.push(Output::Respond { ticket, response: Ok(Response::Fetch(response)) }),
        }
    }

    /// Returns the top-level error of an invalid fetch.
    fn validate_fetch(&self, request: &FetchRequest) -> Option<ErrorCode> {
        if !self.is_this_cluster(&request.cluster_id) {
            return Some(ErrorCode::InconsistentClusterId);
        }
        let negative = request.max_wait_ms < 0 || request.fetch_offset < 0 || request.last_fetched_epoch < 0;
        // A replica cannot have a record of an epoch that it has not reached.
        if negative || request.last_fetched_epoch > request.epoch { Some(ErrorCode::InvalidRequest) } else { None }
    }

    /// Records the fetch offset as an acknowledgement: all earlier records are durable on that replica.
    fn count_fetch(&mut self, now: Now, request: &FetchRequest, out: &mut Vec<Output>) {
        let check_quorum_ms = self.options.check_quorum_ms();
        let leader_end = self.log.end_offset();
        let Role::Leader(leader) = &mut self.role else { return };
        // A fetcher with a negative id is not a replica, so it has no progress to track.
        if request.replica.id < 0 {
            return;
        }
        // A new voter that was restarted as a broker does not fsync until it has read its own addition.
        let sender_voters = self.eligibility.sender_voters.as_ref();
        let is_unaware = sender_voters.is_some_and(|voters| !voters.contains(&request.replica.id));
        if !is_unaware || !self.membership.voters().contains(&request.replica) {
            leader.progress_of(&request.replica, now).fetched(now, request.fetch_offset, leader_end);
        }
        // The leader resigns unless a majority fetches within the check-quorum timeout.
        leader.count_for_quorum(&request.replica, now, check_quorum_ms);
        // A fetch shows that the election is over, so the slow writes measured during it no longer extend timers.
        self.write_times.end_election();
        self.update_high_watermark(out);
    }

    /// Builds the response to a fetch from the current state.
    fn fetch_response(&self, listener: &str, request: &FetchRequest) -> FetchResponse {
        let log_start_offset = self.log.start_offset();
        // The hint names the leader, its epoch and its address on this listener.
        let mut response = FetchResponse::empty(ErrorCode::None, self.leader_hint(listener), log_start_offset);
        response.high_watermark = self.leader_high_watermark();
        match self.log.position_of(request.fetch_offset, request.last_fetched_epoch) {
            Position::Diverging(end) => response.diverging = Some(end),
            // The replica's log is empty, or the log no longer has the records that continue it.
            Position::Snapshot(id) => response.snapshot = Some(id),
            Position::Valid if request.fetch_offset < self.log.end_offset() => {
                response.records =
                    FetchedRecords::ReadFrom { offset: request.fetch_offset, max_bytes: request.max_bytes };
            }
            Position::Valid => {}
        }
        response
    }

    /// The high watermark of this leader's epoch; `None` until a record of that epoch is committed.
    fn leader_high_watermark(&self) -> Option<Offset> {
        match &self.role {
            Role::Leader(leader) => leader.high_watermark,
            _ => None,
        }
    }

    /// Completes the parked fetches for which `is_due` returns true.
    pub(crate) fn complete_parked_fetches(&mut self, is_due: impl Fn(&WaitingFetch) -> bool, out: &mut Vec<Output>) {
        let Role::Leader(leader) = &mut self.role else { return };
        // Usually none is due, and this check avoids rebuilding the list.
        if !leader.waiting.iter().any(&is_due) {
            return;
        }
        let (due, rest): (Vec<WaitingFetch>, Vec<WaitingFetch>) =
            std::mem::take(&mut leader.waiting).into_iter().partition(is_due);
        leader.waiting = rest;
        for fetch in due {
            let response = self.fetch_response(&fetch.listener, &fetch.request);
            out.push(Output::Respond { ticket: fetch.ticket, response: Ok(Response::Fetch(response)) });
        }
    }

    /// Responds with a partition-level error and the known leader, so that the replica can redirect its fetch.
    pub(crate) fn fail_fetch(&self, fetch: WaitingFetch, error: ErrorCode, out: &mut Vec<Output>) {
        let response = FetchResponse::empty(error, self.leader_hint(&fetch.listener), self.log.start_offset());
        out.push(Output::Respond { ticket: fetch.ticket, response: Ok(Response::Fetch(response)) });
    }

    /// Handles FetchSnapshot. The request counts for check-quorum, because it shows that the follower is alive.
    pub(crate) fn on_fetch_snapshot(
        &mut self,
        now: Now,
        listener: &str,
        request: &FetchSnapshotRequest,
    ) -> Result<Response, ErrorCode> {
        if !self.is_this_cluster(&request.cluster_id) {
            return Err(ErrorCode::InconsistentClusterId);
        }
        if request.max_bytes <= 0 {
            return Err(ErrorCode::InvalidRequest);
        }

        // The bootstrap checkpoint, which formatting writes, is never replicated.
        let size = self.log.snapshot_size(request.id).filter(|_| request.id != SnapshotId::BOOTSTRAP);
        let has_local_id = request.replica.id == self.options.local.id;
        let error = match (self.leader_request_error(request.epoch), size) {
            (Some(error), _) => error,
            // Another node uses this leader's node id.
            (None, _) if has_local_id => ErrorCode::UnknownServerError,
            (None, None) => ErrorCode::SnapshotNotFound,
            (None, Some(size)) if request.position < 0 || request.position >= size => ErrorCode::PositionOutOfRange,
            (None, Some(_)) => ErrorCode::None,
        };

        let mut response = FetchSnapshotResponse::empty(error, self.leader_hint(listener));
        if error.is_none() {
            response.id = Some(request.id);
            response.size = size.unwrap_or(0);
            response.position = request.position;
            // The driver, which does the I/O, reads the bytes from the file.
            response.bytes = SnapshotBytes::Read { max_bytes: request.max_bytes };
            let check_quorum_ms = self.options.check_quorum_ms();
            if let Role::Leader(leader) = &mut self.role {
                leader.count_for_quorum(&request.replica, now, check_quorum_ms);
            }
        }
        Ok(Response::FetchSnapshot(response))
    }
}
