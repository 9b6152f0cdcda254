//! Sends the failure detector's probes for one target, on a connection that carries nothing else.
//!
//! A target is the listener of another broker or controller. The detector ticks once per probe interval.

use replica_manager::peers::{Address, Connection, PeerError, Role, SOFTWARE_NAME};
use types::ErrorCode;
use wire::{Api, ApiVersionsRequest, ProbeRequest, ProbeResponse};

use super::FailureDetector;
use super::machine::{Input, TIMEOUT, Target, UNREACHABLE};
use crate::kraft::ActiveController;

/// After this many intervals without a response a new connection is tried too, because the old one may be half-open.
const REDIAL: u32 = 2;
/// The intervals between attempts once a target has failed for a whole timeout.
const BACKOFF: u32 = 3;

impl FailureDetector {
    /// Probes a target once per tick, and passes the responses to the detector's state machine (`step`), which infers a
    /// failure from their absence. The detector stops this task when it no longer has the target.
    ///
    /// The constants count probe intervals. `TIMEOUT` is the failure timeout. `UNREACHABLE` is four times as long, and
    /// limits the wait for one response.
    pub(super) async fn probe_forever(&self, target: Target) {
        let mut connection_kept = None;
        let mut failures = 0u32;
        loop {
            let sent = self.clock.monotonic();
            // Created before the probe, so that a tick during a slow probe is not missed.
            let next_tick = self.ticked.notified();
            let result = tokio::select! {
                biased;
                result = self.probe(target, connection_kept.take()) => result,
                () = self.after_intervals(UNREACHABLE) => Err(PeerError::TimedOut),
            };

            match result {
                Ok((connection, response)) => {
                    connection_kept = Some(connection);
                    failures = 0;
                    // A response of the active controller can grant this broker a lease, without which it may not
                    // acknowledge writes. The lease counts from `sent`, and starts only when this node has applied the
                    // metadata up to the offset that the grant names.
                    let published = self.cluster.published_offset();
                    self.renew_ack_lease(|grants| grants.responded(target, sent, &response, published));
                    self.step(Input::Responded { target, sent, response });
                }
                // The peer runs Apache Kafka or has the detector turned off, so its silence will mean nothing. If it is
                // the controller, it grants no leases, so the lease gets no end.
                Err(PeerError::Unsupported(_)) => {
                    self.renew_ack_lease(|grants| grants.unsupported(target));
                    self.step(Input::Unsupported(target));
                    // A starting broker waits until each other broker has probed it or has turned out to take no part.
                    self.contacted.notify_one();
                }
                // The pause is long, because each attempt costs the peer a failed authentication or an audit log line.
                Err(PeerError::Misconfigured(_)) => tasks::sleep(self.interval * UNREACHABLE).await,
                // Other errors are not reported to the state machine, which notices the missing responses itself. There
                // is at most one probe per interval, so `failures` can be compared with `TIMEOUT`.
                Err(_) if failures >= TIMEOUT => tasks::sleep(self.interval * BACKOFF).await,
                Err(_) => failures += 1,
            }
            next_tick.await;
        }
    }

    /// Returns at the tick that is nearest to the end of this many intervals. A timer for each probe would cost
    /// system calls.
    async fn after_intervals(&self, intervals: u32) {
        let earliest = self.clock.monotonic() + self.interval * intervals - self.interval / 2;
        while self.clock.monotonic() < earliest {
            self.ticked.notified().await;
        }
    }

    /// Sends one probe, on the connection of the previous one if possible. Returns the connection that has responded.
    async fn probe(&self, target: Target, kept: Option<Connection>) -> Result<(Connection, ProbeResponse), PeerError> {
        let on_new = async {
            let connection = self.peers.connect(target.role, &self.address_of(target)?).await?;
            self.exchange(target, connection).await
        };
        // A connection whose SASL session is about to end is replaced.
        let Some(connection) = kept.filter(|connection| !connection.is_expiring()) else { return on_new.await };
        let redial = async {
            self.after_intervals(REDIAL).await;
            on_new.await
        };
        // A failed second connection does not end the wait on the first.
        tokio::select! {
            biased;
            result = self.exchange(target, connection) => result,
            Ok(responded) = redial => Ok(responded),
        }
    }

    /// One probe and its response. Both travel in a tagged field of ApiVersions.
    async fn exchange(&self, target: Target, mut peer: Connection) -> Result<(Connection, ProbeResponse), PeerError> {
        // `At` means that another node is the active controller.
        let follows = matches!(self.kraft.active().get(), ActiveController::At { .. });
        // A voter returns the stamp of the controller's last response. A majority of such stamps confirms to the
        // controller that it is still active and may grant leases.
        let stamp = self.grants.lock().probe_stamp(self.clock.monotonic(), target, follows);
        let mut probe = ProbeRequest { cluster_id: self.cluster_id.clone(), ..self.machine.lock().request(target) };
        probe.set_lease_stamp_ms(stamp);
        let mut request = ApiVersionsRequest {
            client_software_name: SOFTWARE_NAME.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            ..Default::default()
        };
        request.set_probe(&probe);
        let unsupported = PeerError::Unsupported(Api::ApiVersions);
        if !peer.is_vltava() {
            return Err(unsupported);
        }
        // A peer that does not know the tagged field responds without it.
        let Ok(response) = peer.ask(&request).await?.probe() else {
            return Err(unsupported);
        };
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => Ok((peer, response)),
            ErrorCode::UnsupportedVersion => Err(unsupported),
            code => Err(PeerError::Misconfigured(code.to_string())),
        }
    }

    /// The address of the target's inter-broker listener or controller listener, depending on its role.
    fn address_of(&self, Target { role, node, .. }: Target) -> Result<Address, PeerError> {
        let image = self.cluster.image();
        let listeners = self.settings.listeners();
        let address = match self.kraft.active().get() {
            _ if role == Role::Broker => return Address::of_broker(&image, node, &listeners.inter_broker_name),
            ActiveController::At { id, address, .. } if id == node => Some(address),
            // A static quorum uses the addresses of `controller.quorum.voters`, whatever a controller registers.
            _ if self.cluster.kraft_version() == 0 => {
                self.kraft.contacts().into_iter().find(|contact| contact.id == node).map(|contact| contact.address)
            }
            _ => {
                image.controllers().get(&node).zip(listeners.controller_names.first()).and_then(|(controller, name)| {
                    let endpoint = controller.endpoints.iter().find(|endpoint| endpoint.listener == **name)?;
                    Some(Address { host: endpoint.host.clone(), port: endpoint.port })
                })
            }
        };
        address.ok_or_else(|| PeerError::Unreachable(format!("node {node} has no known controller listener")))
    }
}
