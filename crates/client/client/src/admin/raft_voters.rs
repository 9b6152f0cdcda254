//! Adds and removes voters of the metadata quorum (KIP-853).

use types::{ErrorCode, NodeId, Uuid};
use wire::add_raft_voter_request::Listener;
use wire::{AddRaftVoterRequest, RemoveRaftVoterRequest};

use super::rounds::{Call, Route, is_controller_retry, key_result};
use super::{Admin, AdminError, only};
use crate::join_all::Boxed;

/// A voter's listener: its name, host and port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoterEndpoint {
    /// The listener's name.
    pub name: String,
    /// The host name or IP address.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Admin {
    /// Adds a controller to the voters, like Java's `Admin.addRaftVoter`. The controller must have caught up with the
    /// leader.
    ///
    /// The client retries after a leader election. The retry fails with DUPLICATE_VOTER if the first request took
    /// effect.
    pub async fn add_raft_voter(
        &self,
        voter_id: NodeId,
        voter_directory_id: Uuid,
        endpoints: &[VoterEndpoint],
    ) -> Result<(), AdminError> {
        self.add_raft_voter_boxed(voter_id, voter_directory_id, endpoints).await
    }

    /// The body of the public method, boxed so that it is compiled once, in this crate.
    fn add_raft_voter_boxed<'a>(
        &'a self,
        voter_id: NodeId,
        voter_directory_id: Uuid,
        endpoints: &'a [VoterEndpoint],
    ) -> Boxed<'a, Result<(), AdminError>> {
        Box::pin(async move {
            const CALL: &str = "add_raft_voter";
            // This is the call's timeout, capped at `request.timeout.ms`.
            let timeout_ms = self.broker_timeout_ms();
            // `build` gets the keys of one request and the request's version. This call has no keys of its own, so it
            // uses the single key `()`, whose result `only` extracts.
            let build = |_: &[()], _| {
                let listeners = endpoints.iter().map(|endpoint| Listener {
                    name: (&endpoint.name).into(),
                    host: (&endpoint.host).into(),
                    port: endpoint.port,
                    ..Listener::default()
                });
                // Without a cluster id, the leader skips the check that the request is meant for its cluster.
                Ok(AddRaftVoterRequest {
                    cluster_id: None,
                    timeout_ms,
                    voter_id,
                    voter_directory_id,
                    listeners: listeners.collect(),
                    ..AddRaftVoterRequest::default()
                })
            };

            // `rounds` sends the request that `build` makes, retries the error codes that `call` selects, and returns a
            // result for each key. A broker forwards the request to the active controller. `key_result` gives its last
            // argument if the error code is 0, and otherwise the error.
            let call = Call::new(CALL, is_quorum_leader_change);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| {
                vec![((), key_result(response.error_code, response.error_message.as_ref(), ()))]
            });
            only(CALL, outcome.await)
        })
    }

    /// Removes a controller from the voters, like Java's `Admin.removeRaftVoter`.
    ///
    /// The client retries after a leader election. The retry fails with VOTER_NOT_FOUND if the first request took
    /// effect.
    pub async fn remove_raft_voter(&self, voter_id: NodeId, voter_directory_id: Uuid) -> Result<(), AdminError> {
        self.remove_raft_voter_boxed(voter_id, voter_directory_id).await
    }

    fn remove_raft_voter_boxed(&self, voter_id: NodeId, voter_directory_id: Uuid) -> Boxed<'_, Result<(), AdminError>> {
        Box::pin(async move {
            const CALL: &str = "remove_raft_voter";
            let build = |_: &[()], _| {
                // Without a cluster id, the leader skips the check that the request is meant for its cluster.
                Ok(RemoveRaftVoterRequest {
                    cluster_id: None,
                    voter_id,
                    voter_directory_id,
                    ..RemoveRaftVoterRequest::default()
                })
            };

            let call = Call::new(CALL, is_quorum_leader_change);
            let outcome = self.rounds(call, Route::Controller, [()], build, |_, response| {
                vec![((), key_result(response.error_code, response.error_message.as_ref(), ()))]
            });
            only(CALL, outcome.await)
        })
    }
}

/// Returns true if a voter change should be retried. A leader that resigns fails its pending change with
/// NOT_LEADER_OR_FOLLOWER.
fn is_quorum_leader_change(code: ErrorCode) -> bool {
    code == ErrorCode::NotLeaderOrFollower || is_controller_retry(code)
}
