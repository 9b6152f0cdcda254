//! How a node reaches the active controller: directly if that is this node, otherwise over the network.
//!
//! Heartbeats, AlterPartition and everything else use separate connections, so that none waits behind another. A
//! request is sent again when the controller changes, so the controller can receive it twice.

mod local;
mod messages;
pub mod report_tag;

pub use local::{ActiveController, Decided, LocalQuorum};

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use metadata::{Answer, Command};
use replica_manager::cluster::MetadataCache;
use replica_manager::peers::{Address, PeerError, Peers, Pool, Role};
use runtime::{Permit, Random};
use tasks::BoxFuture;
use types::{Backoff, ErrorCode, Offset};
use wire::Request;

/// Forwarded requests in flight.
const MAX_FORWARDED: usize = 16;
/// The backoff before a request goes to the same controller again. It doubles up to the maximum.
const FIRST_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(100);

/// The connection to the active controller, which may be on this node.
#[derive(Debug)]
pub struct ControllerLink {
    /// This node's side of the metadata quorum, which knows the active controller and reaches the local one.
    kraft: Box<dyn LocalQuorum>,
    cluster: MetadataCache,
    heartbeats: Pool,
    alter_partition: Pool,
    forwarding: Pool,
    /// `request.timeout.ms`.
    timeout: Duration,
    random: Random,
}

/// Where a request for the controller went.
pub enum Routed<T> {
    /// This node is the active controller, and the caller handles the request itself.
    Here,
    Response(T),
}

/// One attempt to reach a remote controller. `Ok(None)` means that it is not the active one.
type Attempt<'a, T> = BoxFuture<'a, Result<Option<T>, PeerError>>;

impl ControllerLink {
    pub fn new(
        kraft: Box<dyn LocalQuorum>,
        cluster: MetadataCache,
        peers: &Peers,
        timeout: Duration,
    ) -> ControllerLink {
        let pool = |connections| Pool::new(peers.clone(), Role::Controller, connections);
        ControllerLink {
            kraft,
            cluster,
            heartbeats: pool(1),
            alter_partition: pool(1),
            forwarding: pool(MAX_FORWARDED),
            timeout,
            random: peers.random.clone(),
        }
    }

    /// Submits a command to this node's own controller. It returns when this node's metadata cache shows its effect, so
    /// a new topic is usable when its creator learns of it. The offset is that of the metadata with the effect.
    /// `memory` is the request's part of the memory budget, which is held until the controller has decided.
    pub async fn ask_here(&self, command: Command, memory: Option<Arc<Permit>>) -> Result<(Answer, Offset), ErrorCode> {
        let (answer, offset) = self.kraft.ask_controller(command, memory).await?;
        // Once the quorum's driver has stopped, nothing more is published.
        tokio::select! {
            biased;
            () = self.cluster.reached(offset) => {}
            _ = self.kraft.active().wait_for(|active| *active == ActiveController::Stopped) => {}
        }
        Ok((answer, offset))
    }

    /// Submits a command to the active controller, within `request.timeout.ms`. It must be one that `messages` can
    /// encode for a remote controller.
    pub async fn ask(&self, command: Command) -> Result<Answer, ErrorCode> {
        self.ask_within(self.timeout, command).await
    }

    /// The same with another timeout.
    pub async fn ask_within(&self, timeout: Duration, command: Command) -> Result<Answer, ErrorCode> {
        let pool = match command {
            Command::ReplaceBroker(..) | Command::ReplaceIntactBroker(..) => &self.heartbeats,
            Command::BrokerHeartbeat(_) | Command::HeartbeatWithLogs(..) => &self.heartbeats,
            Command::AlterPartition(_) => &self.alter_partition,
            _ => &self.forwarding,
        };
        let command = &command;
        let attempts = async {
            loop {
                match self
                    .route(|address| Box::pin(async move { messages::call(pool, &address, command).await }))
                    .await?
                {
                    Routed::Response(answer) => return Ok(answer),
                    // `None`: the node's own commands are not charged to the memory budget of client requests.
                    Routed::Here => match self.kraft.ask_controller(command.clone(), None).await {
                        // This node has resigned meanwhile. The next iteration finds its successor.
                        Err(ErrorCode::NotController) => tasks::sleep(FIRST_BACKOFF).await,
                        decided => return decided.map(|(answer, _)| answer),
                    },
                }
            }
        };
        tasks::timeout(timeout, attempts).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    /// Sends a request to the active controller, unless that is this node, within `request.timeout.ms`.
    /// `is_not_controller` recognizes a response with NOT_CONTROLLER, after which the request is sent again.
    pub async fn send<R: Request>(
        &self,
        request: &R,
        is_not_controller: fn(&R::Response) -> bool,
    ) -> Result<Routed<R::Response>, ErrorCode> {
        self.send_counting(request, is_not_controller, &AtomicUsize::new(0)).await
    }

    /// The same, and counts the attempts. One that has failed may still have taken effect.
    pub async fn send_counting<R: Request>(
        &self,
        request: &R,
        is_not_controller: fn(&R::Response) -> bool,
        attempts: &AtomicUsize,
    ) -> Result<Routed<R::Response>, ErrorCode> {
        let attempt = |address: Address| -> Attempt<'_, R::Response> {
            attempts.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move {
                Ok(Some(self.forwarding.ask(&address, request).await?).filter(|response| !is_not_controller(response)))
            })
        };
        tasks::timeout(self.timeout, self.route(attempt)).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    /// Repeats an attempt until the active controller responds, or this node is the active controller. Fails with
    /// BROKER_NOT_AVAILABLE if this node's quorum has stopped, and with UNSUPPORTED_VERSION if the controller supports
    /// no common version of the request. The caller limits the time.
    async fn route<'a, T>(&self, attempt: impl Fn(Address) -> Attempt<'a, T>) -> Result<Routed<T>, ErrorCode> {
        let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
        loop {
            let active = self.kraft.active().wait_for(|active| *active != ActiveController::Unknown).await;
            let address = match &active {
                ActiveController::At { address, .. } => address.clone(),
                ActiveController::Here(_) => return Ok(Routed::Here),
                // The wait above excludes `Unknown`.
                ActiveController::Unknown | ActiveController::Stopped => return Err(ErrorCode::BrokerNotAvailable),
            };
            // `replaced` completes when another controller is elected, which ends both the attempt and the backoff.
            // `Unknown` does not count, because it names no successor yet.
            let replaced = || self.kraft.active().wait_for(|now| *now != active && *now != ActiveController::Unknown);
            let result = tokio::select! {
                biased;
                result = attempt(address) => result,
                _ = replaced() => continue,
            };
            match result {
                Ok(Some(response)) => return Ok(Routed::Response(response)),
                // The node is not the active controller any more, or not yet.
                Ok(None) => {}
                Err(PeerError::Unsupported(_)) => return Err(ErrorCode::UnsupportedVersion),
                Err(error) => tracing::debug!(%error, "a request to the active controller failed"),
            }
            // The backoff starts again for a new controller.
            if tasks::timeout(backoff.next_delay(self.random.next_u64()), replaced()).await.is_some() {
                backoff.reset();
            }
        }
    }
}
