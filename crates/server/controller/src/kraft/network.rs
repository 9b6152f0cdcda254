//! The quorum's requests to other controllers. Each runs in a task of its own and posts its result to the driver.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorum::message::{self, FetchedRecords, LogSummary, Request, Response};
use quorum::{Destination, Input};
use replica_manager::peers::{Address, LostBrokers, PeerError, Peers, Pool, Role, SOFTWARE_NAME};
use types::{ErrorCode, NodeId};
use wire::{Api, Records};

use super::tagged::TaggedConnection;
use super::{ActiveController, Kraft, QuorumMessage, fetched};

/// The quorum has one request in flight to a node, but requests of its earlier roles can still be parked there.
const MAX_IN_FLIGHT: usize = 16;
/// New connections that are tried when the leader closes one. A process that ends closes its listener a moment later.
const PROBES: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(2);

/// The result of the last request to a voter or bootstrap server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The voter's id; negative for a bootstrap server.
    pub id: NodeId,
    pub address: Address,
    /// Why the request failed.
    pub problem: Option<PeerError>,
}

impl Contact {
    /// Does the problem last until an operator changes a setting?
    pub fn is_misconfigured(&self) -> bool {
        matches!(self.problem, Some(PeerError::Misconfigured(_)))
    }
}

impl fmt::Display for Contact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.id {
            ..0 => write!(f, "bootstrap server {}: ", self.address)?,
            id => write!(f, "voter {id} at {}: ", self.address)?,
        }
        match &self.problem {
            Some(problem) => write!(f, "{problem}"),
            None => f.write_str("reachable"),
        }
    }
}

/// Sends the quorum's requests.
pub(super) struct Network {
    kraft: Kraft,
    pool: Pool,
    lost: LostBrokers,
    timeout: Duration,
}

impl Network {
    pub(super) fn new(kraft: Kraft, peers: Peers, lost: LostBrokers, timeout: Duration) -> Network {
        Network { kraft, pool: Pool::new(peers, Role::Controller, MAX_IN_FLIGHT), lost, timeout }
    }

    /// Sends a request in the background. The quorum always gets a result, which it matches by `correlation`.
    pub(super) fn send(self: &Arc<Network>, correlation: u64, to: Destination, request: Request) {
        let network = self.clone();
        tasks::spawn(async move {
            let address = Address { host: to.host, port: to.port };
            // `ask` stores here the summary of its log that the peer attaches to its response.
            let mut sender = None;
            let asked = tasks::timeout(network.timeout, network.ask(&address, &request, &mut sender)).await;
            let result = asked.unwrap_or(Err(PeerError::TimedOut));
            let problem = problem_of(&request, &result);
            let reply = result.unwrap_or_else(|error| match error {
                PeerError::Unsupported(_) => Err(ErrorCode::UnsupportedVersion),
                _ => Err(ErrorCode::BrokerNotAvailable),
            });
            // To the quorum, a misconfigured peer is simply unreachable. The stored `Contact` has the reason for
            // operators.
            let is_misconfigured = matches!(problem, Some(PeerError::Misconfigured(_)))
                || matches!(reply, Err(ErrorCode::ClusterAuthorizationFailed));
            let reply = if is_misconfigured { Err(ErrorCode::BrokerNotAvailable) } else { reply };
            network
                .kraft
                .post(QuorumMessage::Response(Input::Response { from: to.id, correlation, result: reply }, sender));
            network.note(Contact { id: to.id, address, problem }, is_misconfigured).await;
        });
    }

    /// One request on a pooled connection. The outer error is the connection's, and the inner one is the response's
    /// top-level error. `received` gets the peer's log summary.
    async fn ask(
        &self,
        address: &Address,
        request: &Request,
        received: &mut Option<LogSummary>,
    ) -> Result<Result<Response, ErrorCode>, PeerError> {
        let mut lease = self.pool.lease(address).await?;
        self.kraft.status().requests_sent.add(1);
        let mut peer = TaggedConnection { plain: &mut lease.connection, own: self.kraft.log_summary(), received };
        let response = exchange(&mut peer, request).await;
        let transferred = lease.connection.take_transferred();
        self.kraft.status().bytes_sent.add(transferred.sent);
        self.kraft.status().bytes_received.add(transferred.received);
        // After a failure the connection may have a request in flight, so it does not return to the pool.
        let response = response?;
        self.kraft.status().responses_received.add(1);
        self.pool.release(lease);
        Ok(response)
    }

    /// Stores the result of a request, warns of a new serious problem, and checks whether a closed connection means
    /// that the leader is dead.
    async fn note(&self, contact: Contact, is_misconfigured: bool) {
        let previous = self.kraft.0.contacts.lock().insert(contact.id, contact.clone());
        let is_serious = is_misconfigured || matches!(contact.problem, Some(PeerError::Malformed(_)));
        // While the node starts, the start-up reports the contacts.
        if is_serious && previous.as_ref() != Some(&contact) && self.kraft.status().report().has_caught_up {
            tracing::warn!("cannot use {contact}");
        }
        match contact.problem {
            // `lost` is the set of brokers whose process seems to have ended. This one has responded.
            None => self.lost.found(contact.id),
            Some(problem @ (PeerError::Closed | PeerError::Refused)) => self.probe_leader(contact.id, problem).await,
            Some(_) => {}
        }
    }

    /// If the node is the leader, tests whether its process has ended, so that the election can start at once. Its
    /// port then refuses connections, or a proxy in front of it accepts each connection and closes it.
    async fn probe_leader(&self, node: NodeId, mut problem: PeerError) {
        let ActiveController::At { id, epoch, address } = self.kraft.active().get() else { return };
        if id != node {
            return;
        }
        // The leader may be a broker too. `false` notes only a closed connection. `true` below notes that new ones fail
        // as well, so that the next active controller fences the broker.
        self.lost.lost(id, false);
        for attempt in 0..PROBES {
            if problem == PeerError::Refused {
                break;
            }
            tasks::sleep(PROBE_INTERVAL * attempt).await;
            match tasks::timeout(self.timeout, self.pool.lease(&address)).await {
                // A new connection works, so the leader is alive.
                Some(Ok(lease)) => return self.pool.release(lease),
                Some(Err(error)) => problem = error,
                // A timeout does not show that the process has ended.
                None => return,
            }
        }
        if matches!(problem, PeerError::Refused | PeerError::Closed) {
            self.lost.lost(id, true);
            self.kraft.leader_lost(id, epoch);
        }
    }
}

/// What an operator should know about a failed request; `None` after a success or an error that is part of the
/// protocol.
fn problem_of(request: &Request, result: &Result<Result<Response, ErrorCode>, PeerError>) -> Option<PeerError> {
    let code = match result {
        Err(error) => return Some(error.clone()),
        Ok(Err(code)) => *code,
        // A Vote response has the error of its partition inside.
        Ok(Ok(Response::Vote(vote))) => vote.error,
        Ok(Ok(_)) => return None,
    };
    let is_static =
        matches!(request, Request::Vote(vote) if vote.voter.is_some_and(|voter| voter.directory_id.is_none()));
    let text = match code {
        ErrorCode::InconsistentClusterId => {
            "it belongs to another cluster: format all nodes with the same cluster id, or correct \
             controller.quorum.voters or controller.quorum.bootstrap.servers"
        }
        // In a dynamic quorum no setting causes this, and the state machine explains it.
        ErrorCode::InvalidVoterKey if is_static => {
            "the node at this address has a different node id than in the voter list: use the same \
             controller.quorum.voters on all nodes"
        }
        // A controller also rejects other principals until it has loaded the ACLs, so this can pass.
        ErrorCode::ClusterAuthorizationFailed => {
            let text = "this node's principal lacks ClusterAction there: add the principal to super.users";
            return Some(PeerError::Unreachable(text.to_owned()));
        }
        _ => return None,
    };
    Some(PeerError::Misconfigured(text.to_owned()))
}

/// Sends one request in the highest common version. The outer error is the connection's, and the inner one is the
/// response's top-level error.
///
/// `peer.ask` also exchanges summaries of the two metadata logs in a tagged field, by which a node recognizes an
/// unrelated log. `peer.plain` is the same connection, for the APIs that carry no summary.
async fn exchange(
    peer: &mut TaggedConnection<'_>,
    request: &Request,
) -> Result<Result<Response, ErrorCode>, PeerError> {
    Ok(match request {
        // Pre-vote needs version 2. An older peer would take the request for a real vote.
        Request::Vote(vote) if vote.pre_vote && peer.version(Api::Vote)? < 2 => Err(ErrorCode::UnsupportedVersion),
        Request::Vote(body) => message::VoteResponse::from_wire(&peer.ask(body.to_wire()).await?).map(Response::Vote),
        Request::BeginQuorumEpoch(body) => {
            let response = peer.ask(body.to_wire()).await?;
            message::BeginQuorumEpochResponse::from_wire(&response).map(Response::BeginQuorumEpoch)
        }
        Request::EndQuorumEpoch(body) => {
            let response = peer.ask(body.to_wire()).await?;
            message::EndQuorumEpochResponse::from_wire(&response).map(Response::EndQuorumEpoch)
        }
        Request::Fetch(body) => fetch(peer, body).await?,
        Request::FetchSnapshot(body) => {
            let response = peer.ask(body.to_wire()).await?;
            message::FetchSnapshotResponse::from_wire(&response).map(Response::FetchSnapshot)
        }
        // The responses to AddVoter and RemoveVoter keep their error code inside, so they have no inner error.
        Request::AddVoter(body) => {
            let response = peer.plain.ask(&body.to_wire(peer.version(Api::AddRaftVoter)?)).await?;
            Ok(Response::AddVoter(message::AddVoterResponse::from_wire(&response)))
        }
        Request::RemoveVoter(body) => {
            Ok(Response::RemoveVoter(message::RemoveVoterResponse::from_wire(&peer.plain.ask(&body.to_wire()).await?)))
        }
        Request::UpdateVoter(body) => {
            message::UpdateVoterResponse::from_wire(&peer.ask(body.to_wire()).await?).map(Response::UpdateVoter)
        }
        Request::ApiVersions => {
            let response = peer.plain.ask(&api_versions_request()).await?;
            message::ApiVersionsResponse::from_wire(&response).map(Response::ApiVersions)
        }
        // Only clients send this request. The quorum never does.
        Request::DescribeQuorum => Err(ErrorCode::InvalidRequest),
    })
}

/// Asks which node answers at an address, and which kraft.version levels it supports.
pub(crate) fn api_versions_request() -> wire::ApiVersionsRequest {
    wire::ApiVersionsRequest {
        client_software_name: SOFTWARE_NAME.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}

/// Fetches from the leader. The batches are checked here, so that corrupt ones never reach the driver.
async fn fetch(
    peer: &mut TaggedConnection<'_>,
    request: &message::FetchRequest,
) -> Result<Result<Response, ErrorCode>, PeerError> {
    let version = peer.version(Api::Fetch)?;
    let response = peer.ask(request.to_wire(version)).await?;
    let (mut response, records) = match message::FetchResponse::from_wire(response, version) {
        Ok(read) => read,
        Err(code) => return Ok(Err(code)),
    };
    if let Some(Records::Bytes(bytes)) = records {
        let batches = fetched::decode(&bytes).map_err(PeerError::Malformed)?.batches;
        if !batches.is_empty() {
            response.records = FetchedRecords::Received(batches);
        }
    }
    Ok(Ok(Response::Fetch(response)))
}
