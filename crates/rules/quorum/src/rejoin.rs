//! A controller that has lost its log takes a new directory id, and then replaces its earlier identity as a voter.
//!
//! Raft assumes that a voter keeps its votes and the records that it has acknowledged. KIP-853 keeps that assumption
//! true by making a new disk a new replica. A log can also be lost while the disk keeps its id, so this replica checks
//! for itself. Under its new id it has promised nothing, and needs no special rule.
//!
//! ```text
//! new directory id ─▶ catch up as an observer ─▶ ApiVersions: the earlier identity no longer answers at its address
//!                                             ─▶ RemoveRaftVoter ─▶ AddRaftVoter
//! ```
//!
//! One change would not do: the earlier identity may return, and form a majority of the old voters that has no member
//! in common with one of the new voters. The follower requests both changes, so any leader can make them, also Apache
//! Kafka's. `controller.quorum.auto.join.enable` requests the addition even if no voter had this node's id.

use std::hash::{DefaultHasher, Hash, Hasher};

use state_machine::Now;
use types::{ErrorCode, NodeId, Str, Uuid};

use crate::eligibility::Completeness;
use crate::endpoints::Destination;
use crate::io::{Alarm, Output};
use crate::log_view::RecoveredLog;
use crate::message::{AddVoterRequest, RemoveVoterRequest, Request};
use crate::quorum::Quorum;
use crate::replica::ReplicaKey;
use crate::role::Role;

impl Quorum {
    /// Takes a new directory id at startup, unless the log is known to be the one that the present id has always had.
    pub(crate) fn check_directory_id(&mut self, log: &RecoveredLog) {
        // Formatting leaves an identity or the initial voters beside an empty log. Without both, the log's directory
        // has been removed or emptied.
        let is_formatted = log.identity.is_some() || self.is_listed_with_directory();
        let is_lost = log.has_lost_records(&self.options) || (log.end_offset == 0 && !is_formatted);
        // Other static voters count too, because their quorum may have become dynamic since the file was written.
        let is_alone = !self.membership.is_dynamic() && self.voters().is_only(&self.options.local);
        if is_lost && self.options.can_become_voter && !is_alone {
            self.renew_directory_id();
        }
    }

    /// Notes that the cluster has records, which a replica that has started with an empty log may once have had.
    pub(crate) fn learn_of_records(&mut self) {
        if self.eligibility.completeness != Completeness::New {
            return;
        }
        self.eligibility.completeness = Completeness::CatchingUp;
        // An initial voter that has missed the first election may have been formatted again with its old id.
        if self.is_listed_with_directory() {
            self.renew_directory_id();
        }
    }

    /// Returns true if the voter set names this replica's directory id, which a static one does not.
    pub(crate) fn is_listed_with_directory(&self) -> bool {
        self.voters().get(self.options.local.id).is_some_and(|voter| voter.key == self.options.local)
    }

    fn renew_directory_id(&mut self) {
        // A canary is a deliberate bug that only tests turn on.
        if types::canary::planted("directory-id-kept") {
            return;
        }
        // The seed is random for each process.
        let half = |index: u8| {
            let mut hasher = DefaultHasher::new();
            (self.options.seed, self.options.local, index).hash(&mut hasher);
            u128::from(hasher.finish())
        };
        self.options.local.directory_id = Some(Uuid::from_random((half(0) << 64 | half(1)).to_be_bytes()));
    }

    /// The next request with which this follower becomes a voter, and its destination; `None` if it need not become one.
    pub(crate) fn join_request(&self) -> Option<(Destination, Request)> {
        let Role::Follower(follower) = &self.role else { return None };
        // `rejects_leader` is true for a leader whose log is unrelated to the local one.
        if self.is_voter() || !self.membership.is_dynamic() || !self.options.can_become_voter || self.rejects_leader() {
            return None;
        }
        let leader = self.leader_destination()?;
        let cluster_id = Some(self.options.cluster_id.clone());
        match self.voters().get(self.options.local.id) {
            // Until then, the voter set may be one of the past.
            Some(_) if !follower.has_caught_up => None,
            Some(earlier) if follower.absent_voter == Some(earlier.key) => {
                Some((leader, Request::RemoveVoter(RemoveVoterRequest { cluster_id, voter: earlier.key })))
            }
            Some(earlier) => Some((self.voter_destination(earlier.key.id)?, Request::ApiVersions)),
            None if self.is_rejoining || self.options.auto_join => {
                let request = AddVoterRequest {
                    cluster_id,
                    voter: self.options.local,
                    endpoints: self.options.endpoints.clone(),
                    // This replica sends no fetch until it has the response, and the commit may need its fetch.
                    ack_when_committed: false,
                    timeout_ms: self.options.request_timeout_ms.clamp(0, i64::from(i32::MAX)) as i32,
                };
                Some((leader, Request::AddVoter(request)))
            }
            None => None,
        }
    }

    /// Makes the next step of joining due at once, if there is one. Only a step that has failed waits for the timer.
    pub(crate) fn continue_joining(&mut self, now: Now) {
        if self.join_request().is_some()
            && let Role::Follower(follower) = &mut self.role
        {
            follower.update_deadline = now.monotonic;
        }
    }

    /// Handles the result of the request to the earlier identity's address: who has answered there, if it has said so.
    /// Two running nodes with one id must not take the vote from each other in turn.
    pub(crate) fn on_earlier_identity(
        &mut self,
        now: Now,
        responder: Result<Option<ReplicaKey>, ErrorCode>,
        out: &mut Vec<Output>,
    ) -> bool {
        let earlier = self.voters().get(self.options.local.id).map(|voter| voter.key);
        let (Some(earlier), Role::Follower(follower)) = (earlier, &mut self.role) else { return true };
        if earlier == self.options.local {
            return true;
        }
        if responder.is_ok_and(|responder| responder.is_none_or(|responder| responder == earlier)) {
            out.push(Output::Alarm(Alarm::CannotJoin(
                format!("voter {earlier} has this node's id, and still runs").into(),
            )));
            return true;
        }
        follower.absent_voter = Some(earlier);
        // This is stored, because nothing else would show after a restart that this node was a voter.
        self.is_rejoining = true;
        self.continue_joining(now);
        true
    }

    /// Handles an AddRaftVoter or RemoveRaftVoter response. The log shows whether the change was made.
    /// Returns false to start the retry backoff.
    pub(crate) fn on_join_response(
        &mut self,
        from: NodeId,
        error: ErrorCode,
        message: Option<Str>,
        out: &mut Vec<Output>,
    ) -> bool {
        // A further attempt asks the earlier identity again.
        if let Role::Follower(follower) = &mut self.role {
            follower.absent_voter = None;
        }
        match (error, message) {
            // The errors here mean that another change is in progress, or that this one has already been made.
            (
                ErrorCode::None | ErrorCode::RequestTimedOut | ErrorCode::DuplicateVoter | ErrorCode::VoterNotFound,
                _,
            ) => true,
            (ErrorCode::NotLeaderOrFollower | ErrorCode::BrokerNotAvailable, _) => false,
            (ErrorCode::InvalidRequest, Some(message)) => {
                out.push(Output::Alarm(Alarm::CannotJoin(message)));
                true
            }
            (ErrorCode::ClusterAuthorizationFailed, _) => {
                let reason = "its principal lacks Alter on the cluster: add the principal to super.users";
                out.push(Output::Alarm(Alarm::CannotJoin(reason.into())));
                true
            }
            (error, _) => self.unexpected(from, error, out),
        }
    }

    /// Ends a replacement once the addition is committed, so that an operator can remove this voter for good.
    pub(crate) fn end_rejoin_if_committed(&mut self) {
        if self.is_rejoining {
            let committed = self.membership.voters_before(self.history.committed.end_offset);
            self.is_rejoining = !committed.is_some_and(|voters| voters.contains(&self.options.local));
        }
    }
}
