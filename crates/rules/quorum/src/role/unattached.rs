//! Unattached: no leader is known, or none that can be reached.
//!
//! The replica discovers the leader by fetching from the bootstrap servers, one at a time. It can grant its vote.
//! If it starts elections, it becomes prospective when no leader is elected within the election timeout.

use std::time::Duration;

use state_machine::Now;
use types::NodeId;

use crate::endpoints::Destination;
use crate::io::Output;
use crate::message::{FetchRequest, Request};
use crate::quorum::Quorum;
use crate::role::Role;

/// The state of an unattached replica.
#[derive(Clone, Debug)]
pub(crate) struct Unattached {
    /// When the replica becomes prospective; `None` if it starts no elections.
    pub(crate) election_deadline: Option<Duration>,
}

impl Quorum {
    /// Runs the election timer, and looks for the leader.
    pub(crate) fn poll_unattached(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.starts_elections() && !self.shutting_down {
            let Role::Unattached(Unattached { election_deadline }) = self.role else { return };
            match election_deadline {
                // No election starts while a downloaded snapshot is replacing the log.
                Some(deadline) if deadline <= now.monotonic && self.installing.is_none() => {
                    self.become_prospective(now, out);
                    return;
                }
                Some(_) => {}
                None => {
                    // This replica was an observer until the voter set changed.
                    let deadline = self.election_deadline(now);
                    self.role = Role::unattached(Some(deadline));
                }
            }
        }
        self.fetch_from_bootstrap(now, out);
    }

    /// Fetches from a random bootstrap server that is ready, unless a request is in flight.
    pub(crate) fn fetch_from_bootstrap(&mut self, now: Now, out: &mut Vec<Output>) {
        // Just after the loss of a leader, all servers get a fetch at once, so that an unresponsive one causes no
        // delay.
        if self.is_failing_over(now) {
            self.probe(now, self.bootstrap_servers(), out);
            return;
        }
        // `may_fetch` is false while an fsync or a snapshot installation is pending. One request at a time ensures that
        // no offset is fetched twice.
        if !self.may_fetch() || self.connections.any_in_flight(now.monotonic) {
            return;
        }

        let servers = self.bootstrap_servers();
        // A server is ready if it is not in its retry backoff.
        let ready: Vec<&Destination> =
            servers.iter().filter(|server| self.connections.is_ready(server.id, now.monotonic)).collect();
        if ready.is_empty() {
            return;
        }

        let index = self.random.below(ready.len() as u64) as usize;
        if let Some(server) = ready.get(index) {
            self.send(now, (*server).clone(), Quorum::fetch_request, out);
        }
    }

    /// Sends a fetch with `max_wait_ms` 0 to each server that is ready. The first successful response ends the
    /// failover, and the other responses are ignored.
    pub(crate) fn probe(&mut self, now: Now, servers: Vec<Destination>, out: &mut Vec<Output>) {
        if self.may_fetch() {
            for server in servers {
                self.send(now, server, |quorum| Request::Fetch(quorum.fetch_with_wait(0)), out);
            }
        }
    }

    /// Returns the configured bootstrap servers, the static voters and the voters in the log, without this replica.
    /// The log's voters count because those in the configuration may all have been replaced since this node started.
    fn bootstrap_servers(&self) -> Vec<Destination> {
        // This replica's address on `listener`, the controller listener to which the quorum's requests are sent.
        let own = self.options.endpoints.of(&self.options.listener);
        // Configured bootstrap servers have artificial negative ids, so only the address identifies this replica among
        // them.
        let is_own = |server: &Destination| {
            let same_address = own.is_some_and(|own| own.host == server.host && own.port == server.port);
            server.id == self.options.local.id || same_address
        };

        let mut servers: Vec<Destination> =
            self.options.bootstrap_servers.iter().filter(|server| !is_own(server)).cloned().collect();

        let voters = self.membership.voters();
        let listener = &self.options.listener;
        let static_voters = &self.options.static_voters;
        // A voter without an address on that listener is skipped.
        let known = voters.ids().filter_map(|id| voters.destination(id, listener)).filter(|server| !is_own(server));
        // Either address of a voter can be outdated. Each peer has one request and one backoff, so the configured
        // address counts as a further bootstrap server.
        let free_ids = (NodeId::MIN..=-2).rev().skip(self.options.bootstrap_servers.len());
        let configured = static_voters.ids().filter_map(|id| static_voters.destination(id, listener));
        let configured = configured.filter(|server| !is_own(server)).zip(free_ids);
        for server in known.chain(configured.map(|(server, id)| Destination { id, ..server })) {
            if !servers.iter().any(|listed| listed.host == server.host && listed.port == server.port) {
                servers.push(server);
            }
        }
        servers
    }

    pub(crate) fn fetch_request(&self) -> Request {
        Request::Fetch(self.fetch_with_wait(self.options.fetch_max_wait_ms))
    }

    /// A fetch from the log end offset, which the leader may park for `max_wait_ms`.
    pub(crate) fn fetch_with_wait(&self, max_wait_ms: i32) -> FetchRequest {
        FetchRequest {
            cluster_id: Some(self.options.cluster_id.clone()),
            replica: self.options.local,
            epoch: self.election.epoch,
            fetch_offset: self.log.end_offset(),
            last_fetched_epoch: self.log.last_epoch(),
            high_watermark: self.committed.unwrap_or(types::NO_OFFSET),
            max_wait_ms,
            max_bytes: self.options.fetch_max_bytes,
        }
    }
}
