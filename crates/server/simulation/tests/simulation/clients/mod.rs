//! Scripted clients. They recover from failures as real clients do, and record their responses in the history.

pub(super) mod admin;
mod classic;
pub(super) mod committer;
mod consumer;
pub(super) mod operator;
pub(super) mod reader;
mod routes;
pub(super) mod sharer;
mod transactor;
mod watcher;
mod writer;

pub(super) use classic::Classic;
pub(super) use consumer::Consumer;
pub(super) use transactor::Transactor;
pub(super) use watcher::Watcher;
pub(super) use writer::{Writer, key_of, produce};

use std::collections::BTreeMap;
use std::time::Duration;

use runtime::Random;
use types::{ErrorCode, NodeId};

use super::connection::{Broken, Connection};
use super::history::SharedHistory;
use super::network::Network;
use super::script::Deed;
use routes::Routes;
pub(super) use routes::{Routed, Target};

/// How long a client retries before it gives up.
pub(super) const DELIVERY: Duration = Duration::from_secs(120);

/// A client that runs its steps one at a time.
pub(super) trait Worker: Send + 'static {
    /// Runs one step. `seed` decides the details.
    fn work(&mut self, seed: u64, deed: Deed) -> impl Future<Output = ()> + Send;
}

/// The state of every client: its name, its connections and the shared history.
pub(super) struct Client {
    pub(super) name: String,
    pub(super) history: SharedHistory,
    /// A batch with a wrong CRC fails the fetch, and not the run.
    pub(super) expects_corruption: bool,
    network: Network,
    connections: BTreeMap<NodeId, Connection>,
    routes: Routes,
    random: Random,
    /// A request got no response, so it may still reach the broker.
    has_loose_ends: bool,
}

impl Client {
    pub(super) fn new(name: &str, network: &Network, history: &SharedHistory) -> Client {
        let (network, history) = (network.clone(), history.clone());
        Client {
            name: name.to_owned(),
            history,
            expects_corruption: false,
            network,
            connections: BTreeMap::new(),
            routes: Routes::default(),
            random: Random::seeded(0),
            has_loose_ends: false,
        }
    }

    /// Uses this seed for all further decisions.
    pub(super) fn reseed(&mut self, seed: u64) {
        self.random = Random::seeded(seed);
    }

    /// A random number below `limit`.
    pub(super) fn below(&self, limit: u64) -> u64 {
        self.random.next_u64() % limit.max(1)
    }

    /// The connection to a broker. Opens one if there is none.
    async fn connected(&mut self, broker: NodeId) -> Result<&mut Connection, Broken> {
        if !self.connections.contains_key(&broker) {
            let random = Random::seeded(self.random.next_u64());
            let Some(connection) = Connection::open(&self.network, broker, &self.name, random) else {
                self.routes.forget(broker);
                tasks::sleep(Duration::from_millis(100)).await;
                return Err(Broken);
            };
            self.connections.insert(broker, connection);
        }
        self.connections.get_mut(&broker).ok_or(Broken)
    }

    /// Closes the connection to a broker. Requests that were sent on it may still arrive.
    fn hang_up(&mut self, broker: NodeId) {
        self.connections.remove(&broker);
        self.routes.forget(broker);
    }

    /// Sends a request once, to the broker that is responsible for it.
    pub(super) async fn ask<R: Routed>(&mut self, version: i16, request: &R) -> Result<R::Response, Broken> {
        self.pipeline(version, std::slice::from_ref(request)).await.pop().ok_or(Broken)
    }

    /// Sends requests for one target without waiting in between. Returns the responses that arrived, in order.
    pub(super) async fn pipeline<R: Routed>(&mut self, version: i16, requests: &[R]) -> Vec<R::Response> {
        let target = requests[0].target();
        let Ok(broker) = self.route(&target).await else { return Vec::new() };
        let coordinator = R::reads_group().then(|| self.history.lock().coordinator_of(&target));
        let mut responses = self.exchange(broker, version, requests).await;
        // As in Kafka, a deposed coordinator serves reads from old state until it learns of its successor. The group
        // checks do not hold for such responses, so they are lost on the way.
        if let Some(before) = coordinator
            && (before.is_some_and(|it| it.0 != broker) || before != self.history.lock().coordinator_of(&target))
        {
            self.hang_up(broker);
            responses.clear();
        }
        responses.iter().for_each(|response| self.follow::<R>(&target, response));
        responses
    }

    async fn exchange<R: wire::Request>(&mut self, broker: NodeId, version: i16, requests: &[R]) -> Vec<R::Response> {
        let mut responses = Vec::new();
        let Ok(connection) = self.connected(broker).await else { return responses };
        let numbers: Vec<i32> = requests.iter().map(|request| connection.send(version, request)).collect();
        for number in numbers {
            let Ok(response) = connection.receive::<R>(number, version).await else { break };
            responses.push(response);
        }
        if responses.len() < requests.len() {
            self.has_loose_ends = true;
            self.hang_up(broker);
        }
        responses
    }

    /// The client's wall clock, for the timestamps of its records.
    pub(super) fn now_ms(&self) -> i64 {
        self.history.lock().now_ms()
    }

    /// Whether a request has got no response since the last call.
    pub(super) fn take_loose_ends(&mut self) -> bool {
        std::mem::take(&mut self.has_loose_ends)
    }

    /// Waits a little, as clients do before they try again.
    pub(super) async fn back_off(&self) {
        tasks::sleep(Duration::from_millis(20 + self.below(100))).await;
    }

    /// Notes something for the trace.
    pub(super) fn note(&self, what: impl FnOnce() -> String) {
        self.history.lock().note(&self.name, what());
    }
}

/// Whether the error is retriable.
pub(super) fn is_passing(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::RequestTimedOut
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::KafkaStorageError
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::InconsistentTopicId
            | ErrorCode::BrokerNotAvailable
            | ErrorCode::NotController
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
    )
}

/// The error with this number.
pub(super) fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number)
}
