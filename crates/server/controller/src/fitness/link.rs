//! Sends this node's fitness report to the controllers, on connections that carry nothing else. The report lists the
//! problems that keep the node from working, so that the active controller can move its leaderships elsewhere.
//!
//! A fit node reports to the active controller. A node with a problem reports to all of them, because its metadata
//! thread may be blocked and then does not learn of an election.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use replica_manager::peers::{Address, Connection, PeerError, Role, SOFTWARE_NAME};
use tokio_util::sync::{CancellationToken, DropGuard};
use types::{Backoff, ErrorCode, NodeId};
use wire::{Api, ApiVersionsRequest, FitnessData};

use super::{Fitness, LIFETIME, Verdict};
use crate::kraft::ActiveController;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A connection without a response for this long is replaced. The controller's copy of the last report is valid for
/// longer (`LIFETIME`).
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_250);
/// The pause after a rejection, which each attempt would repeat.
const REJECTED_BACKOFF: Duration = Duration::from_secs(10);

impl Fitness {
    /// Keeps one sender task for each controller that needs the report. Dropping a task's guard stops it.
    pub(super) async fn report_forever(self: Arc<Self>) {
        let mut senders = BTreeMap::<(NodeId, Address), DropGuard>::new();
        loop {
            // `checked` is notified after each self-check, which produces this node's report.
            let checked = self.checked.notified();
            let active = self.kraft.active().get();
            if matches!(active, ActiveController::Here(_)) {
                // This node is the active controller, so it handles its own report without a connection.
                self.learn(self.id, &self.receive(self.id, (**self.own.load()).clone()));
            }
            let targets = self.targets(&active);
            senders.retain(|(id, address), _| targets.get(id) == Some(address));
            for target in targets {
                senders.entry(target.clone()).or_insert_with(|| self.clone().spawn_sender(target));
            }
            tokio::select! {
                biased;
                () = checked => {}
                _ = self.kraft.active().wait_for(|now| *now != active) => {}
            }
        }
    }

    /// The controllers that get the report. The verdict is the last response of the active controller, and `LIFETIME`
    /// is how long such a response counts.
    fn targets(&self, active: &ActiveController) -> BTreeMap<NodeId, Address> {
        let verdict = self.verdict.load();
        let mut targets = self.controllers();
        // While the node is fit and gets responses, it reports only to the controller that sends them. Otherwise it
        // tries all controllers, early enough to find the active one before the verdict expires.
        if self.own.load().problems.is_empty() && verdict.is_younger(LIFETIME / 2, self.clock.monotonic()) {
            targets.retain(|id, _| verdict.source.is_some_and(|(source, ..)| source == *id));
        }
        if let ActiveController::At { id, address, .. } = active {
            targets.insert(*id, address.clone());
        }
        targets
    }

    /// The other controllers. A static quorum uses the addresses in the settings, whatever a controller registers.
    pub(super) fn controllers(&self) -> BTreeMap<NodeId, Address> {
        let mut all = BTreeMap::new();
        if self.cluster.kraft_version() == 0 {
            let voters = self.settings.quorum_voters().into_iter();
            all.extend(voters.map(|voter| (voter.id, Address { host: voter.host.into(), port: voter.port })));
        }
        let listener = self.settings.listeners().controller_names.first();
        for (&id, controller) in self.cluster.image().controllers().iter() {
            if let Some(endpoint_of_listener) =
                controller.endpoints.iter().find(|endpoint| listener.is_some_and(|name| endpoint.listener == **name))
            {
                all.entry(id).or_insert_with(|| Address {
                    host: endpoint_of_listener.host.clone(),
                    port: endpoint_of_listener.port,
                });
            }
        }
        all.remove(&self.id);
        all
    }

    /// Starts the task that reports to one controller. It ends when the guard is dropped.
    fn spawn_sender(self: Arc<Self>, (controller, address): (NodeId, Address)) -> DropGuard {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        tasks::spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = self.send_forever(controller, &address) => {}
            }
        });
        guard
    }

    /// Sends the report to one controller after each self-check.
    async fn send_forever(&self, controller: NodeId, address: &Address) {
        let mut kept = None;
        let mut backoff = Backoff::constant(REJECTED_BACKOFF);
        loop {
            let checked = self.checked.notified();
            match self.send(address, kept.take()).await {
                Ok((connection, response)) => {
                    kept = Some(connection);
                    self.learn(controller, &response);
                }
                Err(PeerError::Unsupported(_) | PeerError::Misconfigured(_)) => {
                    tasks::sleep(backoff.next_delay(self.peers.random.next_u64())).await
                }
                // The next report opens a new connection.
                Err(_) => {}
            }
            checked.await;
        }
    }

    /// Sends the report in a tagged field of ApiVersions, on the connection `kept` from the last report if there is
    /// one. Returns the connection for the next report, and the response. An error closes the connection. After
    /// `Unsupported` and `Misconfigured`, the caller also pauses.
    async fn send(&self, address: &Address, kept: Option<Connection>) -> Result<(Connection, FitnessData), PeerError> {
        // A connection whose SASL session is about to end is replaced.
        let mut peer = match kept.filter(|peer| !peer.is_expiring()) {
            Some(peer) => peer,
            None => {
                let connected = tasks::timeout(CONNECT_TIMEOUT, self.peers.connect(Role::Controller, address)).await;
                connected.ok_or(PeerError::TimedOut)??
            }
        };
        let unsupported = PeerError::Unsupported(Api::ApiVersions);
        // A controller that runs Apache Kafka does not know the report.
        if !peer.is_vltava() {
            return Err(unsupported);
        }
        let mut request = ApiVersionsRequest {
            client_software_name: SOFTWARE_NAME.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        // `own` is the result of the latest self-check. The controller rejects a report with another cluster's id.
        let report = FitnessData::of([(&self.id, &*self.own.load_full())]);
        request.set_fitness(&FitnessData { cluster_id: self.cluster_id.clone(), ..report });
        let response = tasks::timeout(RESPONSE_TIMEOUT, peer.ask(&request)).await.ok_or(PeerError::TimedOut)??;
        // The controller's response is in a tagged field too. If that cannot be read, the controller does not support
        // reports.
        let response = response.fitness().map_err(|_| unsupported)?;
        match ErrorCode::from_code(response.error_code) {
            // These two errors are temporary, so the connection is kept, and `learn` ignores the response. A standby
            // controller may become active, and one that has just started rejects all but super users for a moment.
            ErrorCode::None | ErrorCode::NotController | ErrorCode::ClusterAuthorizationFailed => Ok((peer, response)),
            code => Err(PeerError::Misconfigured(code.to_string())),
        }
    }

    /// Stores a controller's response as the verdict, unless it is an error or comes from a deposed controller.
    fn learn(&self, controller: NodeId, response: &FitnessData) {
        let known = self.verdict.load();
        let now = self.clock.monotonic();
        let epoch = response.controller_epoch;
        // A controller whose metadata thread is blocked still considers itself active.
        let is_deposed = known.is_younger(LIFETIME, now) && known.source.is_some_and(|(_, latest, _)| epoch < latest);
        if response.error_code != ErrorCode::None.code() || is_deposed {
            return;
        }
        // The same thread may be unable to announce the resignation, so this voter starts the election itself.
        if response.is_resigning && controller != self.id && self.kraft.status().report().is_voter {
            self.kraft.leader_lost(controller, epoch);
        }
        // The response lists only nodes with problems. `has_fit_peer` means that another active broker is free of this
        // node's worst problem.
        let mut others = response.reports();
        others.remove(&self.id);
        self.verdict.store(Arc::new(Verdict {
            source: Some((controller, epoch, now)),
            others,
            has_fit_peer: response.has_fit_peer,
            committed_offset: Some(response.committed_offset),
        }));
    }
}
