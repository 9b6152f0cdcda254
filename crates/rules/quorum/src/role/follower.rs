//! Follower: fetches from the leader, one request at a time, and applies the responses to its log.
//!
//! Fetched records are appended and fsynced before the next fetch (rule 2 of `persist.rs`). A response may instead
//! require a truncation or a snapshot download. After the fetch timeout a voter becomes prospective. An observer looks
//! for the leader through the bootstrap servers.

use std::time::Duration;

use state_machine::Now;
use types::{ErrorCode, NodeId, Offset};

use crate::batches::Batches;
use crate::checkpoint::SnapshotId;
use crate::endpoints::Destination;
use crate::io::{Alarm, Output};
use crate::leadership::{Handling, LeaderReport};
use crate::log_view::{EpochEnd, SnapshotInfo};
use crate::message::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, FetchResponse, FetchSnapshotRequest, FetchSnapshotResponse,
    FetchedRecords, Request, Response, SnapshotBytes, UpdateVoterRequest, UpdateVoterResponse,
};
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;
use crate::voters::VoterSet;

/// The state of a follower.
#[derive(Clone, Debug)]
pub(crate) struct Follower {
    /// When the fetch timeout of a voter expires.
    pub(crate) fetch_deadline: Duration,
    /// When the follower next checks its own entry in the voter set.
    pub(crate) update_deadline: Duration,
    /// Whether a fetch from this leader has succeeded within the fetch timeout. If so, the follower grants no
    /// pre-votes. A failover clears it.
    pub(crate) has_fetched: bool,
    /// Whether the log has reached this leader's high watermark.
    pub(crate) has_caught_up: bool,
    /// The earlier identity of this node, once it was found not to run (`rejoin.rs`).
    pub(crate) absent_voter: Option<ReplicaKey>,
    /// Whether the leader knows this replica's listeners and versions. Used only with kraft.version 0.
    pub(crate) leader_is_updated: bool,
    /// The snapshot download in progress, if any. The follower does not fetch records during a download.
    pub(crate) download: Option<Download>,
}

/// A snapshot download in progress.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Download {
    pub(crate) id: SnapshotId,
    /// The number of bytes received.
    pub(crate) position: i64,
}

impl Quorum {
    /// Runs the follower's timers, and sends its next request.
    pub(crate) fn poll_follower(&mut self, now: Now, out: &mut Vec<Output>) {
        let Role::Follower(follower) = &mut self.role else { return };
        // An observer stays in this role, and may be a voter in a candidate's log.
        let has_timed_out = follower.fetch_deadline <= now.monotonic;
        follower.has_fetched &= !has_timed_out;
        let is_update_due = follower.update_deadline <= now.monotonic;
        if self.shutting_down {
            return;
        }
        let is_voter = self.is_voter();
        // No election starts while a downloaded snapshot is replacing the log.
        if self.starts_elections() && has_timed_out && self.installing.is_none() {
            self.become_prospective(now, out);
            return;
        }
        if is_update_due {
            self.poll_membership(now, is_voter, out);
        }
        self.fetch_from_leader(now, out);
    }

    /// Periodically sends UpdateRaftVoter if this voter's entry is out of date, or requests to become a voter.
    fn poll_membership(&mut self, now: Now, is_voter: bool, out: &mut Vec<Output>) {
        let Role::Follower(follower) = &self.role else { return };
        // The voter set is dynamic with kraft.version 1, which stores it in the log. With 0 the log cannot show what
        // the leader knows, so each leader gets one update.
        let dynamic = self.membership.is_dynamic();
        let is_updated = follower.leader_is_updated;
        let voters = self.membership.voters();
        let local = self.options.local_voter();
        let request = if is_voter {
            let needed = if dynamic { voters.needs_update(&local) } else { !is_updated };
            self.leader_destination().filter(|_| needed).map(|leader| (leader, self.update_request()))
        } else {
            self.join_request()
        };

        // `send` returns false while the peer has a request in flight or is in its retry backoff.
        // If a needed request could not be sent, the deadline stays expired, so the next poll tries again.
        let is_done = request.is_none_or(|(to, request)| self.send(now, to, |_| request, out));

        let next = now.after_ms(self.options.update_voter_ms());
        if let Role::Follower(follower) = &mut self.role
            && is_done
        {
            follower.update_deadline = next;
        }
    }

    fn update_request(&self) -> Request {
        Request::UpdateVoter(UpdateVoterRequest {
            cluster_id: Some(self.options.cluster_id.clone()),
            epoch: self.election.epoch,
            voter: self.options.local,
            endpoints: self.options.endpoints.clone(),
            kraft_version: self.options.kraft_version,
        })
    }

    pub(crate) fn leader_destination(&self) -> Option<Destination> {
        let leader_id = self.election.leader_id?;
        self.leader_endpoints.of(&self.options.listener).map(|endpoint| Destination::at(leader_id, endpoint))
    }

    /// Fetches from the leader, or from the bootstrap servers if the leader does not respond.
    fn fetch_from_leader(&mut self, now: Now, out: &mut Vec<Output>) {
        let Some(leader) = self.leader_destination() else { return };
        if self.heartbeat_deadline().is_some_and(|deadline| deadline <= now.monotonic) {
            // The next fetch waits for an fsync. Meanwhile a heartbeat, a fetch at the durable offset, shows that both
            // sides are alive.
            self.send_heartbeat(now, leader, out);
        } else if self.is_failing_over(now) {
            // The leader was reported as lost or has resigned. A probe is a fetch that the leader does not park, so it
            // shows at once whether the leader still leads.
            self.probe(now, vec![leader], out);
            // A voter learns of the new leader from the election.
            if !self.is_voter() {
                self.fetch_from_bootstrap(now, out);
            }
        } else if self.connections.has_timed_out(leader.id, now.monotonic) {
            // Forget the request, so that the next fetch can go to the leader again.
            self.connections.reset(leader.id);
            self.fetch_from_bootstrap(now, out);
        } else if self.connections.is_backing_off(leader.id, now.monotonic) {
            self.fetch_from_bootstrap(now, out);
        } else if self.may_fetch() && !self.connections.any_in_flight(now.monotonic) {
            // `may_fetch` is false while a required fsync or a snapshot installation is pending. One request at a time
            // ensures that no offset is fetched twice.
            let download = match &self.role {
                Role::Follower(follower) => follower.download,
                _ => None,
            };
            match download {
                Some(download) => self.send(now, leader, |quorum| quorum.fetch_snapshot_request(download), out),
                None => self.send(now, leader, Quorum::fetch_request, out),
            };
        }
    }

    fn fetch_snapshot_request(&self, download: Download) -> Request {
        Request::FetchSnapshot(FetchSnapshotRequest {
            cluster_id: Some(self.options.cluster_id.clone()),
            replica: self.options.local,
            epoch: self.election.epoch,
            id: download.id,
            position: download.position,
            max_bytes: self.options.fetch_snapshot_max_bytes,
        })
    }

    /// Restarts the fetch timer after a successful response from the leader.
    pub(crate) fn reset_fetch_timer(&mut self, now: Now) {
        // A live leader ends the short failover timers, the extension of election timers for slow writes, and the
        // finding that the leader's log is unrelated.
        self.end_failover();
        self.write_times.end_election();
        self.history.rejected_epoch = None;
        self.stands_back_until = Duration::ZERO;
        let deadline = now.after_ms(self.options.fetch_timeout_ms);
        if let Role::Follower(follower) = &mut self.role {
            follower.fetch_deadline = deadline;
            follower.has_fetched = true;
        }
    }

    /// Applies a Fetch response. Returns false if it brought no progress, which starts the retry backoff.
    pub(crate) fn on_fetch_response(
        &mut self,
        now: Now,
        from: NodeId,
        response: FetchResponse,
        out: &mut Vec<Output>,
    ) -> bool {
        // Observers get no EndQuorumEpoch: this error is how they learn that the leader has resigned.
        let is_from_leader = self.election.leader_id == Some(from) && response.leader.epoch == self.election.epoch;
        if is_from_leader && response.error == ErrorCode::NotLeaderOrFollower && !self.is_voter() {
            // The wait staggers the elections of voters, so an observer needs none.
            let wait_ms = 0;
            self.on_leader_resigned(now, from, wait_ms);
        }

        // The common handling adopts the response's leader and epoch, and deals with the errors that any request can
        // get. `unexpected` raises an alarm for the operator and returns false.
        match self.handle_common_response(now, from, response.error, &response.leader, out) {
            Handling::Done(made_progress) => return made_progress,
            Handling::ForRole if response.error.is_none() && matches!(self.role, Role::Follower(_)) => {}
            Handling::ForRole => return self.unexpected(from, response.error, out),
        }
        if self.failover.is_some() {
            // A failover lasts from the suspected loss of the leader until a live one is found. Meanwhile the follower
            // sends Fetch even during a snapshot download, and the response replaces that download.
            self.drop_download(out);
        }

        let made_progress = if let Some(end) = response.diverging {
            self.truncate_to_divergence(end, out)
        } else if let Some(id) = response.snapshot {
            self.begin_download(id, out)
        } else {
            self.apply_records(now, response.records, response.high_watermark, out)
        };

        if made_progress {
            self.reset_fetch_timer(now);
        }
        made_progress
    }

    /// Truncates the log to the diverging epoch, but never below the high watermark.
    /// Returns false if the leader's response is rejected.
    fn truncate_to_divergence(&mut self, end: EpochEnd, out: &mut Vec<Output>) -> bool {
        // `end` is the leader's end of that epoch. The offset is the lower of both logs' ends of it, or the end of an
        // earlier local epoch if this log lacks it.
        let end_offset = self.log.truncation_for(end);
        let high_watermark = self.history.committed.end_offset;
        if end.end_offset < 0 || end_offset < high_watermark {
            // A leader that contradicts committed records has an unrelated log. This replica rejects it until the epoch
            // changes or a fetch succeeds.
            self.history.rejected_epoch = Some(self.election.epoch);
            out.push(Output::Alarm(Alarm::TruncationBelowHighWatermark { end_offset, high_watermark }));
            return false;
        }
        // The same fetch would get the same response, so it must not count as progress.
        if end_offset >= self.log.end_offset() {
            out.push(Output::Alarm(Alarm::DivergenceWithoutTruncation));
            return false;
        }

        self.log.truncate(end_offset);
        self.membership.truncate(end_offset);
        // This has the end offset of the last fsync request. The log may grow to it again, and then needs a new fsync.
        self.sync_requested = None;
        out.push(Output::Truncate { end_offset });
        true
    }

    /// Appends the fetched records and updates the high watermark.
    /// Returns false if the records do not continue the log.
    fn apply_records(
        &mut self,
        now: Now,
        records: FetchedRecords,
        high_watermark: Option<Offset>,
        out: &mut Vec<Output>,
    ) -> bool {
        let voters_offset = self.membership.voters_offset();
        // A response without batches can still advance the high watermark.
        if let FetchedRecords::Received(batches) = records
            && let Some(end_offset) = batches.end_offset()
        {
            if !batches.continue_log(self.log.end_offset(), self.log.last_epoch(), self.election.epoch) {
                out.push(Output::Alarm(Alarm::InvalidRecords { end_offset: self.log.end_offset() }));
                return false;
            }
            self.append_fetched(batches, end_offset, out);
        }

        if let Some(high_watermark) = high_watermark {
            if self.log.end_offset() >= high_watermark {
                // Once the log is durable up to here, a replica that may have lost records is free of its voting
                // restrictions.
                self.eligibility.caught_up_at = Some(high_watermark);
                self.note_caught_up(now);
            }
            // The leader's high watermark can be ahead of the records that this replica has.
            self.commit(high_watermark.min(self.log.end_offset()), out);
        }
        if self.membership.voters_offset() != voters_offset {
            self.continue_joining(now);
        }
        true
    }

    fn note_caught_up(&mut self, now: Now) {
        if let Role::Follower(follower) = &mut self.role
            && !follower.has_caught_up
        {
            follower.has_caught_up = true;
            self.continue_joining(now);
        }
    }

    /// Records the batches in the view of the log, applies their control records, and has the driver append them.
    fn append_fetched(&mut self, batches: Batches, end_offset: Offset, out: &mut Vec<Output>) {
        self.learn_of_records();
        for batch in &batches.batches {
            self.log.append(batch.epoch, batch.last_offset + 1);
            for (offset, record) in (batch.base_offset..=batch.last_offset).zip(&batch.control) {
                self.membership.record(offset, record);
            }
        }
        assert_eq!(self.log.end_offset(), end_offset, "all batches were appended");
        out.push(Output::Append(batches));
    }

    /// Starts to download the snapshot that the leader offers, if it is valid and ahead of the local log.
    /// Returns false if it is rejected.
    fn begin_download(&mut self, id: SnapshotId, out: &mut Vec<Output>) -> bool {
        let committed = self.history.committed.end_offset;
        let is_valid = id.end_offset > 0 && id.epoch >= 0 && id.epoch <= self.election.epoch;
        if !is_valid || id.end_offset < committed || !self.log.is_behind(id) {
            out.push(Output::Alarm(Alarm::InvalidSnapshot(id)));
            return false;
        }
        if let Role::Follower(follower) = &mut self.role {
            follower.download = Some(Download { id, position: 0 });
            self.learn_of_records();
            out.push(Output::BeginSnapshot(id));
        }
        true
    }

    /// Stores a chunk of the snapshot, and requests the installation after the last one. Returns false if the response
    /// brought no progress, which starts the retry backoff.
    pub(crate) fn on_fetch_snapshot_response(
        &mut self,
        now: Now,
        from: NodeId,
        response: FetchSnapshotResponse,
        out: &mut Vec<Output>,
    ) -> bool {
        match self.handle_common_response(now, from, response.error, &response.leader, out) {
            Handling::Done(made_progress) => return made_progress,
            Handling::ForRole => {}
        }

        // Without a download the response is obsolete, which is no reason to back off.
        let Role::Follower(follower) = &mut self.role else { return true };
        let Some(download) = follower.download else { return true };
        // A received response has either `Received` or, as after an error, no bytes.
        let SnapshotBytes::Received(bytes) = response.bytes else {
            return self.abandon_download(now, from, response.error, out);
        };

        let next_position = download.position.saturating_add(bytes.len() as i64);
        let is_valid = response.error.is_none()
            && response.id == Some(download.id)
            && response.position == download.position
            && next_position <= response.size
            && !bytes.is_empty();
        if !is_valid {
            return self.abandon_download(now, from, response.error, out);
        }

        out.push(Output::AppendSnapshot { id: download.id, position: download.position, bytes });
        if next_position == response.size {
            follower.download = None;
            self.installing = Some(download.id);
            out.push(Output::InstallSnapshot(download.id));
        } else {
            follower.download = Some(Download { position: next_position, ..download });
        }

        self.reset_fetch_timer(now);
        true
    }

    /// Aborts the download after `SNAPSHOT_NOT_FOUND` or an invalid response. The replica then sends a Fetch again.
    /// Returns false for an invalid response.
    fn abandon_download(&mut self, now: Now, from: NodeId, error: ErrorCode, out: &mut Vec<Output>) -> bool {
        self.drop_download(out);
        // The leader has deleted the snapshot but is alive, and the next Fetch names a newer one.
        if error == ErrorCode::SnapshotNotFound {
            self.reset_fetch_timer(now);
            return true;
        }
        self.unexpected(from, error, out)
    }

    fn drop_download(&mut self, out: &mut Vec<Output>) {
        if let Role::Follower(follower) = &mut self.role
            && let Some(download) = follower.download.take()
        {
            out.push(Output::AbandonSnapshot(download.id));
        }
    }

    /// Continues from a downloaded snapshot that has replaced the log. `kraft_version` and `voters` are the values in
    /// it.
    pub(crate) fn on_snapshot_installed(
        &mut self,
        now: Now,
        snapshot: SnapshotInfo,
        kraft_version: i16,
        voters: Option<VoterSet>,
        out: &mut Vec<Output>,
    ) {
        assert_eq!(self.installing, Some(snapshot.id), "only the snapshot that was downloaded is installed");
        self.installing = None;
        self.log.replaced_by(snapshot);
        // The snapshot's values count as written at the last offset that it covers.
        self.membership.replaced_by(snapshot.id.end_offset - 1, kraft_version, voters);
        self.sync_requested = None;
        self.commit(snapshot.id.end_offset, out);
        // The leader may have been lost during the installation.
        // Restarting the fetch timer would then cancel the failover.
        if self.failover.is_none() {
            self.reset_fetch_timer(now);
        }
    }

    /// Handles a downloaded snapshot that the driver found invalid. The follower fetches again after the retry backoff.
    pub(crate) fn on_snapshot_rejected(&mut self, now: Now, id: SnapshotId, out: &mut Vec<Output>) {
        if self.installing == Some(id) {
            self.installing = None;
            out.push(Output::Alarm(Alarm::InvalidSnapshot(id)));
            if let Some(leader_id) = self.election.leader_id {
                self.connections.back_off(leader_id, now.monotonic);
            }
        }
    }

    /// Handles an UpdateRaftVoter response. Returns false to start the retry backoff.
    pub(crate) fn on_update_response(
        &mut self,
        now: Now,
        from: NodeId,
        response: &UpdateVoterResponse,
        out: &mut Vec<Output>,
    ) -> bool {
        match self.handle_common_response(now, from, response.error, &response.leader, out) {
            Handling::Done(made_progress) => return made_progress,
            Handling::ForRole => {}
        }
        match response.error {
            // A leader that does not support the update cannot use it, so it is not repeated either.
            ErrorCode::None | ErrorCode::UnsupportedVersion => {
                self.reset_fetch_timer(now);
                self.leader_needs_no_update()
            }
            // Another change is pending, the epoch has no committed record yet, or this voter has just been removed. The
            // next membership check decides again.
            ErrorCode::RequestTimedOut | ErrorCode::VoterNotFound => true,
            error => self.unexpected(from, error, out),
        }
    }

    /// Stops the updates to this leader with kraft.version 0. Returns true, so that no retry backoff starts.
    pub(crate) fn leader_needs_no_update(&mut self) -> bool {
        if let Role::Follower(follower) = &mut self.role {
            follower.leader_is_updated = true;
        }
        true
    }

    /// Handles BeginQuorumEpoch. `request.voter` is the node id and directory id of the intended recipient. If they are
    /// not this replica's, it returns INVALID_VOTER_KEY, but still follows the leader. The response names the leader's
    /// address on `listener`, on which the request arrived. An `Err` is a top-level error, without epoch and leader.
    pub(crate) fn on_begin_epoch(
        &mut self,
        now: Now,
        listener: &str,
        request: BeginQuorumEpochRequest,
        out: &mut Vec<Output>,
    ) -> Result<Response, ErrorCode> {
        if !self.is_this_cluster(&request.cluster_id) {
            return Err(ErrorCode::InconsistentClusterId);
        }

        let respond = |quorum: &Quorum, error| {
            Ok(Response::BeginQuorumEpoch(BeginQuorumEpochResponse { error, leader: quorum.leader_hint(listener) }))
        };

        // This node is a sole voter, and the request has an older epoch and another directory id. So the node was
        // reformatted as a quorum of its own. Its epoch must not reach the sender, where it would depose the leader.
        if self.is_from_foreign_quorum(&request.voter, request.epoch) {
            out.push(Output::Alarm(Alarm::ForeignLeader { leader_id: request.leader_id, epoch: request.epoch }));
            return Err(ErrorCode::InvalidRequest);
        }
        if request.epoch < self.election.epoch {
            return respond(self, ErrorCode::FencedLeaderEpoch);
        }
        if request.leader_id < 0 {
            return Err(ErrorCode::InvalidRequest);
        }

        // Version 0 of the request has no endpoints.
        let endpoints = if request.endpoints.is_empty() {
            self.membership.voters().endpoints(request.leader_id)
        } else {
            request.endpoints
        };

        // `on_leader_report` makes this replica follow the sender, which is both the reporting peer and the leader. It
        // returns a conflict if the epoch already has another leader, if the sender has this node's id, or if this
        // replica is the sole voter and has committed records on its own.
        let leader_id = Some(request.leader_id);
        let report = self.on_leader_report(now, request.leader_id, leader_id, request.epoch, endpoints, out);
        if report == LeaderReport::Conflict {
            return Err(ErrorCode::InvalidRequest);
        }

        let error =
            if self.is_addressed_to_local(&request.voter) { ErrorCode::None } else { ErrorCode::InvalidVoterKey };
        respond(self, error)
    }
}
