//! The active controller tests whether it reaches the listeners of the other controllers. A follower opens its own
//! connections, so a closed port shows only in the next election, or when that controller leads.

use std::time::Duration;

use quorum::message::ApiVersionsResponse;
use replica_manager::peers::{Address, PeerError, Role};
use types::NodeId;

use super::Fitness;
use crate::kraft::{ActiveController, api_versions_request};

const INTERVAL: Duration = Duration::from_secs(60);
/// The pause after an election, and after a failed test.
const SHORT_INTERVAL: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A controller that runs, and that does not answer at its address.
#[derive(Clone, Debug)]
pub struct UnreachableController {
    pub id: NodeId,
    pub address: Address,
    pub error: PeerError,
}

impl Fitness {
    /// The failures of the last test. It is empty unless this node is the active controller.
    pub fn unreachable_controllers(&self) -> Vec<UnreachableController> {
        let mut all = self.unreachable.lock().clone();
        // A controller without a recent fitness report has stopped, and is reported as down instead.
        all.retain(|controller| self.table.has_recent_report(controller.id, self.clock.monotonic()));
        all
    }

    /// Runs the tests whenever this node is the active controller, and discards their result when it resigns.
    pub(super) async fn test_listeners(&self) {
        loop {
            self.kraft.active().wait_for(|active| matches!(active, ActiveController::Here(_))).await;
            tokio::select! {
                biased;
                _ = self.kraft.active().wait_for(|active| !matches!(active, ActiveController::Here(_))) => {}
                () = self.keep_testing() => {}
            }
            self.unreachable.lock().clear();
        }
    }

    /// Periodically connects to each other controller that runs, and stores the failures. Every running node sends the
    /// active controller fitness reports, which say whether it can work, so a recent report shows that it runs.
    async fn keep_testing(&self) {
        let mut pause = SHORT_INTERVAL;
        loop {
            tasks::sleep(pause).await;
            let mut failures = Vec::new();
            for (id, address) in self.controllers() {
                if !self.table.has_recent_report(id, self.clock.monotonic()) {
                    continue;
                }
                let tested = tasks::timeout(CONNECT_TIMEOUT, self.test_listener(id, &address)).await;
                if let Err(error) = tested.unwrap_or(Err(PeerError::TimedOut)) {
                    failures.push(UnreachableController { id, address, error });
                }
            }
            pause = if failures.is_empty() { INTERVAL } else { SHORT_INTERVAL };
            *self.unreachable.lock() = failures;
        }
    }

    async fn test_listener(&self, id: NodeId, address: &Address) -> Result<(), PeerError> {
        let mut connection = self.peers.connect(Role::Controller, address).await?;
        let response = ApiVersionsResponse::from_wire(&connection.ask(&api_versions_request()).await?);
        match response.ok().and_then(|response| response.responder) {
            Some(other) if other.id != id => Err(PeerError::Misconfigured(format!("node {} answers there", other.id))),
            _ => Ok(()),
        }
    }
}
